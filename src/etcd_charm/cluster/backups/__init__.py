"""Decisions about backups: which job is due, and what the status says."""
