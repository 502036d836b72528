"""The phases of a rebuild.

Each unit stops its member and publishes where its log ends. The Juju leader names the survivor, which starts
once as the only member. The others then find that they are not on the list: they set their data aside and
join. Until they have seen the list they stay stopped, because together they may be a majority of the previous
one.

A unit that is in the model and does not answer may hold a fresher log, so the rebuild waits until it answers
or is removed by force. It may also be serving: the unit that ordered the rebuild may merely be cut off.
"""

import enum
from dataclasses import dataclass
from typing import Final

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.names import UnitName
from etcd_charm.cluster.operations.tables import ROUTINE, Operation, Transitions, Work
from etcdwire.data_classes import frozen


class Phase(enum.Enum):
    """How far one unit is."""

    UNAWARE = "the unit has not taken part yet"
    REFUSED = "the unit sees a quorum, and its member goes on serving"
    STOPPED = "the member is stopped, and the end of its log is known"
    REBUILT = "the survivor serves alone"
    FAILED = "the survivor does not start"


class Event(enum.Enum):
    """What moves a unit to its next phase."""

    QUORUM = "the cluster answers this unit through a quorum"
    NO_QUORUM = "it does not, and no election is likely to change that"
    SERVES = "the survivor has started alone"
    DOES_NOT_START = "it has not"


UNITS: Final[Transitions[Phase, Event]] = {
    Phase.UNAWARE: {Event.QUORUM: Phase.REFUSED, Event.NO_QUORUM: Phase.STOPPED},
    Phase.REFUSED: {Event.NO_QUORUM: Phase.STOPPED},
    Phase.STOPPED: {Event.SERVES: Phase.REBUILT, Event.DOES_NOT_START: Phase.FAILED},
    Phase.REBUILT: {},
    Phase.FAILED: {},
}


class Stage(enum.Enum):
    """How far the Juju leader is."""

    COMPARING = "it waits for the end of every log"
    CHOSEN = "it has named the survivor"
    DONE = "the survivor was started alone"
    CALLED_OFF = "all members start again on the data that they have"


class Finding(enum.Enum):
    """What moves the Juju leader to its next stage."""

    REFUSAL = "a unit sees a quorum"
    LEAVING = "the leader is leaving, and Juju shows it no more logs"
    NO_LOG = "all units have answered, and none has a log"
    ALL_STOPPED = "all units have answered"
    SURVIVOR_GONE = "the survivor was removed by force"
    SURVIVOR_STARTED = "the survivor was started. Even a failed start may have removed the others"


LEADER: Final[Transitions[Stage, Finding]] = {
    Stage.COMPARING: {
        Finding.REFUSAL: Stage.CALLED_OFF,
        Finding.LEAVING: Stage.CALLED_OFF,
        Finding.NO_LOG: Stage.CALLED_OFF,
        Finding.ALL_STOPPED: Stage.CHOSEN,
    },
    Stage.CHOSEN: {Finding.SURVIVOR_GONE: Stage.CALLED_OFF, Finding.SURVIVOR_STARTED: Stage.DONE},
    Stage.DONE: {},
    Stage.CALLED_OFF: {},
}
FORBIDDEN: Final = ROUTINE | {Work.HISTORY}
"""The branch of the history that the survivor continues is not recorded yet."""


@dataclass(frozen=True, slots=True, order=True)
class LogPosition:
    """The end of a member's log: who has the highest has every write that was acknowledged."""

    term: int = 0
    index: int = 0


@frozen
class Rebuild:
    """A rebuild under way, and the survivor once it is known."""

    rebuild_id: str
    unit: UnitName = UnitName("")
    units: frozenset[UnitName] = frozenset()
    """Who was in the model when it was ordered; empty if an earlier charm ordered it."""
    term: int = 0
    """The last term in the survivor's log before it continued alone."""
    ordered_s: int = 0
    """When the operator asked for it; 0 where an earlier charm recorded it."""

    @property
    def stage(self) -> Stage:
        """How far it is while it is under way."""
        return Stage.CHOSEN if self.unit else Stage.COMPARING

    @property
    def operation(self) -> Operation:
        """What it means for the rest of the charm."""
        summary = "rebuilding from the freshest survivor"
        return Operation("rebuild", Code.REBUILDING, summary, FORBIDDEN)


@frozen
class RebuildFailure:
    """Why the last rebuild was called off, and when."""

    reason: str
    at_s: int


@frozen
class RebuildStep:
    """The phase that a unit has published."""

    rebuild_id: str
    phase: Phase
    position: LogPosition = LogPosition()
    is_left_behind: bool = False
    """The previous rebuild has given this log up."""


@frozen
class RebuildFacts:
    """This machine's part in the last rebuild that stopped its member."""

    rebuild_id: str = ""
    phase: Phase = Phase.UNAWARE
    position: LogPosition = LogPosition()
    stopped_for: tuple[str, ...] = ()
    """The rebuilds that this unit has taken part in since it last started its member."""
    outlived: str = ""
    """The last rebuild after which a quorum listed the member of this data, on whichever machine."""
