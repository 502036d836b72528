"""Writing and searching the audit log."""
