"""A member's files. ``member_store`` connects the packages."""
