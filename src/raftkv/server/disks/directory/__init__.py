"""The data directory: opening it, its owner, and its marker files."""
