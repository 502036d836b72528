"""Restoring a snapshot on all units."""
