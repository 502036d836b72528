"""Why a member cannot use its data, and which repairs the charm has made."""

import enum

from etcdwire.data_classes import frozen


class Cause(enum.Enum):
    """The faults that a fresh copy of the data cures. The values are raftkvd's."""

    DAMAGED = "damaged"
    DIVERGED = "diverged"
    OUTDATED = "outdated"
    EMPTY = "empty"


_SUMMARIES = {
    Cause.DAMAGED: "its data is damaged",
    Cause.DIVERGED: "its data differs from the majority's",
    Cause.OUTDATED: "its data is an outdated copy",
    Cause.EMPTY: "its data is gone",
}


@frozen
class Damage:
    """A fault in a member's data."""

    cause: Cause
    detail: str = ""

    def __str__(self) -> str:
        return _SUMMARIES[self.cause]


@frozen
class Repairs:
    """The repair history of one machine."""

    is_under_way: bool = False
    started_s: tuple[tuple[int, int], ...] = ()
    """The ID of each member that was replaced here recently, and when its repair started."""

    @property
    def last_s(self) -> int:
        """When the last repair started, once it is complete; else 0."""
        return 0 if self.is_under_way else max((at_s for _, at_s in self.started_s), default=0)


@frozen
class AccessRepair:
    """The last time that the charm undid a change to its users, its roles or authentication."""

    at_s: int
    drift: str
