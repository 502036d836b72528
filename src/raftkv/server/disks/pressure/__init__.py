"""Back pressure from full or slow disks."""
