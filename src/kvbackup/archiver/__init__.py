"""Copies the change feed of a cluster into a repository, or into a plain folder."""
