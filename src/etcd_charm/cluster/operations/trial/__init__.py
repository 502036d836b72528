"""Trying a staged engine on one unit. `members.refresh` says which unit is next."""
