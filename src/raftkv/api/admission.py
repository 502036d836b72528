"""Which writes a member refuses before it proposes them.

The table covers what only this member knows. Alarms and the standby phase are replicated, so the
state machine enforces them: this member may not have applied the latest of them yet.
"""

from __future__ import annotations

import enum
from typing import Final


class Mode(enum.Enum):
    """What limits a member's writes. If several apply, the member reports the last one."""

    NORMAL = enum.auto()
    FULL = enum.auto()
    """The backend is above its quota, or a disk is full."""
    AWAITING_COPY = enum.auto()
    """The cluster is new and is about to copy its keys from a primary."""


class Write(enum.Enum):
    """The class of a client's command."""

    GROWS = enum.auto()
    """Adds data: a put, a lease."""
    OTHER = enum.auto()
    """A deletion, a compaction, a change of users. An operator needs these to free space."""


REFUSED: Final[dict[Mode, frozenset[Write]]] = {
    Mode.NORMAL: frozenset(),
    Mode.FULL: frozenset({Write.GROWS}),
    # A deletion would report that no key exists, and users and compactions come from the primary.
    Mode.AWAITING_COPY: frozenset(Write),
}
NORMAL: Final = Mode.NORMAL
"""For hot paths: a module constant is faster to look up than an enum's member."""
