"""What a member does with a write: one table of member mode and command class.

The table covers what only this member knows. Alarms and the standby phase are replicated, so the
state machine enforces them: this member may not have applied the latest of them yet. Logins and
the member's own upkeep are never held (``server.disks.pressure.held_writes``).
"""

from __future__ import annotations

import enum
from functools import cache
from typing import Final


class Mode(enum.Flag):
    """What limits a member's writes; several may apply."""

    NORMAL = 0
    OVER_QUOTA = enum.auto()
    DISK_FULL = enum.auto()
    AWAITING_COPY = enum.auto()
    """The cluster is new and is about to copy its keys from a primary."""
    BACKLOG = enum.auto()
    """Too many rows wait for a slow disk."""
    STALLED = enum.auto()
    """Too much waits in memory for the store's full disk."""
    LOG_STALLED = enum.auto()
    """Too much waits in memory for the log's full disk."""


class Write(enum.Enum):
    """The class of a command."""

    GROWS = enum.auto()
    """Adds data: a put, a lease."""
    OTHER = enum.auto()
    """A deletion, a compaction, a change of users. An operator needs these to free space."""
    REPLICATED = enum.auto()
    """Entries that the leader sends to this follower."""


class Verdict(enum.IntEnum):
    """From the mildest to the strictest."""

    ACCEPT = enum.auto()
    HOLD = enum.auto()
    REFUSE = enum.auto()


_ACCEPT, _HOLD, _REFUSE = Verdict
_TABLE: Final = {
    # Columns: GROWS, OTHER, REPLICATED.
    Mode.OVER_QUOTA: (_REFUSE, _ACCEPT, _ACCEPT),
    Mode.DISK_FULL: (_REFUSE, _ACCEPT, _ACCEPT),
    # A deletion would report that no key exists, and users and compactions come from the primary.
    Mode.AWAITING_COPY: (_REFUSE, _REFUSE, _ACCEPT),
    Mode.BACKLOG: (_HOLD, _HOLD, _ACCEPT),
    Mode.STALLED: (_HOLD, _HOLD, _HOLD),
    Mode.LOG_STALLED: (_ACCEPT, _ACCEPT, _REFUSE),
}
NORMAL: Final = Mode.NORMAL
"""For hot paths: a module constant is faster to look up than an enum's member."""


@cache
def judge(modes: Mode, write: Write) -> Verdict:
    """Return the strictest verdict of the modes that apply."""
    verdicts = (row[write.value - 1] for mode, row in _TABLE.items() if mode in modes)
    return max(verdicts, default=_ACCEPT)
