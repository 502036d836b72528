"""Checks of the store's integrity: at a start, in the background, and on request."""
