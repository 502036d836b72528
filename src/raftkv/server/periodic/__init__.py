"""The tasks that a member runs on a timer."""
