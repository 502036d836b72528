"""How a member says that its log's disk has stalled (ADR 10)."""

from typing import Final

UNSOUND_S: Final = 10
"""A member is unsound once an entry has waited so long for its sync."""
LOG_SYNC_STALLED: Final = "LOG_SYNC_STALLED"
"""Programs look for this code at the start of an error in the member's status."""
UNSOUND: Final = f"{LOG_SYNC_STALLED}: an entry has waited {UNSOUND_S} s or more for the disk"
