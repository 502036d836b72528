"""Writing the log and the store without blocking the event loop."""
