"""The phases of a restore.

One unit, the restorer, has prepared and verified the new data before anything stops. On a busy machine a
hook waits for minutes in Juju's queue, so members serve until all units have heard of the restore. Then only
short hooks lie between the first stop and the swap.

Only the restorer says how its restore ended, also while it leaves: it may have swapped, and served writes,
after whatever its peers last read of it. The Juju leader then ends the restore. After `RESTORED` it records
the new token. The other units now hold another cluster's data, so they set it aside and join. After `FAILED`
the token stays, and they start on the data that they have.
"""

import enum
from typing import Final

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.names import UnitName
from etcd_charm.cluster.operations.tables import ROUTINE, Operation, Transitions, Work
from etcdwire.data_classes import frozen


class Phase(enum.Enum):
    """How far one unit is."""

    READY = "the restorer has verified the new data, beside the present data"
    STOPPING = "the restorer has told the other units to stop"
    SWAPPED = "the new data is in place and is being read: nobody can cancel the restore any more"
    RESTORED = "the new data serves"
    FAILED = "the previous data stays, or is back"

    UNAWARE = "another unit has not read of the restore"
    GATHERED = "another unit has read of it, and still serves"
    STOPPED = "another unit's member is stopped, and does not start at boot"


class Event(enum.Enum):
    """What moves a unit to its next phase."""

    REMOVED = "the restorer is leaving"
    CANCELLED = "an operator has cancelled the restore"
    STOPPED_BY_HAND = "a person has stopped the restorer's member since the restore began"
    TIMED_OUT = "some unit has not taken part in time"
    ALL_STOPPED = "all other members are stopped, or their units are gone"
    ALL_GATHERED = "all units that stay have read of the restore"
    UNABLE = "the restorer is paused, or lacks storage or free space"
    SERVES = "the member serves the new data"
    DOES_NOT_START = "the member does not start on the new data"
    UNDONE = "the action was cut short before any data had moved"

    CALLED = "the member runs, and has to stop"
    DOWN = "the member does not run"
    RUNS = "the member runs"


_GIVING_UP: Final = dict.fromkeys(
    (Event.REMOVED, Event.CANCELLED, Event.STOPPED_BY_HAND, Event.TIMED_OUT, Event.UNABLE),
    Phase.FAILED,
)
RESTORER: Final[Transitions[Phase, Event]] = {
    Phase.READY: {
        **_GIVING_UP,
        Event.ALL_STOPPED: Phase.SWAPPED,
        Event.ALL_GATHERED: Phase.STOPPING,
    },
    Phase.STOPPING: {**_GIVING_UP, Event.ALL_STOPPED: Phase.SWAPPED},
    Phase.SWAPPED: {
        Event.SERVES: Phase.RESTORED,
        Event.DOES_NOT_START: Phase.FAILED,
        Event.UNDONE: Phase.FAILED,
    },
    Phase.RESTORED: {},
    Phase.FAILED: {},
}
OTHERS: Final[Transitions[Phase, Event]] = {
    Phase.UNAWARE: {
        Event.CALLED: Phase.STOPPED,
        Event.DOWN: Phase.STOPPED,
        Event.RUNS: Phase.GATHERED,
    },
    Phase.GATHERED: {Event.CALLED: Phase.STOPPED, Event.DOWN: Phase.STOPPED},
    Phase.STOPPED: {Event.CALLED: Phase.STOPPED, Event.RUNS: Phase.GATHERED},
}
FORBIDDEN: Final = ROUTINE | {Work.ARCHIVER_CHANGE, Work.SERVICE_REPORT}


@frozen
class Restore:
    """A restore under way: the unit that has the new data ready, and its cluster's token."""

    restore_id: str
    unit: UnitName
    token: str
    gathers: bool = False
    """Members stop when all units have heard of the restore; earlier charms stop at once."""
    ordered_s: int = 0
    """When the operator asked for it; 0 where an earlier charm recorded it."""
    is_cancelled: bool = False
    """An operator gave it up on another unit: this one does, unless it has swapped its data."""

    @property
    def operation(self) -> Operation:
        """What it means for the rest of the charm."""
        return Operation("restore", Code.RESTORING, f"{self.unit} restores a snapshot", FORBIDDEN)


@frozen
class RestoreStep:
    """The phase that a unit has published."""

    restore_id: str
    phase: Phase


@frozen
class RestoreFacts:
    """The last restore that this machine prepared. It does not store the phase `STOPPING`."""

    restore_id: str = ""
    phase: Phase | None = None
    problem: str = ""
    is_unrecorded: bool = False
    """It has swapped, ended or not, and the application still has the previous token."""

    @property
    def has_succeeded(self) -> bool:
        """Whether the restored data serves."""
        return self.phase is Phase.RESTORED

    @property
    def has_failed(self) -> bool:
        """Whether it has ended with the previous data."""
        return self.phase is Phase.FAILED
