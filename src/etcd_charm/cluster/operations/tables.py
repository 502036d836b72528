"""Tables of transitions, and the work that an operation can forbid."""

import enum
from collections.abc import Mapping
from typing import Final, TypeVar

from etcd_charm.cluster.conditions import Code
from etcdwire.data_classes import frozen

Phase = TypeVar("Phase", bound=enum.Enum)
Event = TypeVar("Event", bound=enum.Enum)

Transitions = Mapping[Phase, Mapping[Event, Phase]]
"""For each phase, the events that end it and where each leads. Of several events, the first counts."""


def find_event(
    table: Transitions[Phase, Event], phase: Phase, happened: Mapping[Event, object]
) -> Event | None:
    """Return the event that ends a phase now. Events that the phase does not list have no effect."""
    return next((event for event in table[phase] if happened.get(event)), None)


class Work(enum.Enum):
    """What the charm does at other times."""

    OPERATION = "starting a restore or a rebuild"
    BACKUP_JOB = "scheduled snapshots, and restore drills"
    CLIENT_WRITE = "actions that write keys or create users"
    ACCESS_REPAIR = "comparing users and roles with the record"
    DEAD_REMOVAL = "removing dead members"
    ARCHIVER_CHANGE = "starting the archiver, or changing its settings"
    HISTORY = "adding changes or snapshots to the cluster's history in the bucket"
    SERVICE_REPORT = "describing the cluster beside an error of this unit"
    ROLLOUT = "upgrading further units"


ROUTINE: Final = frozenset(
    {Work.OPERATION, Work.BACKUP_JOB, Work.CLIENT_WRITE, Work.ACCESS_REPAIR, Work.DEAD_REMOVAL}
)
"""What needs members that stay as they are."""


@frozen
class Operation:
    """An operation of the whole application, as the rest of the charm sees it."""

    name: str
    code: Code
    summary: str
    """The application's status meanwhile."""
    forbidden: frozenset[Work]
