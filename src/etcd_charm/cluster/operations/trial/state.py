"""The phases of a staged engine on one unit.

A check that fails says something about the build only if the machine and the network were sound. Otherwise
the trial is postponed, and runs again once the cause is gone.
"""

import enum
from collections.abc import Mapping
from typing import Final

from etcd_charm.cluster.operations.tables import Transitions, Work
from etcdwire.data_classes import frozen

RETRIES: Final = 3
"""Each trial restarts the member twice. After so many more, a person decides."""


class Phase(enum.Enum):
    """How far the staged build is."""

    CURRENT = "the member runs it"
    STAGED = "it waits for this unit's turn"
    ON_TRIAL = "a hook has started it as the member, and has no verdict yet"
    POSTPONED = "its trial was interrupted by a cause outside the build"
    FAILED = "it has failed, and the previous build runs"
    IRREVERSIBLE = "it has failed and stays, because the previous build refuses the data"


class Event(enum.Enum):
    """What moves the build to its next phase."""

    STAGED = "a charm, a resource or an option brings another build"
    TURN = "it is this unit's turn, and no cause of an interruption is left"
    PASSED = "all checks have passed"
    REFUSES_DATA = "a check has failed, and the previous build does not start any more"
    STOPPED_BY_HAND = "a person has stopped the member during its trial"
    INTERRUPTED_TOO_OFTEN = "a check has failed for an outside cause, and no retry is left"
    INTERRUPTED = "a check has failed for an outside cause"
    COMPILED_FAILED = "the compiled wheel has failed a check, and the interpreted one is next"
    CHECK_FAILED = "the build has failed a check"
    RESUMED = "an operator has run resume-refresh"


TRANSITIONS: Final[Transitions[Phase, Event]] = {
    Phase.CURRENT: {Event.STAGED: Phase.STAGED},
    Phase.STAGED: {Event.TURN: Phase.ON_TRIAL},
    Phase.ON_TRIAL: {
        Event.PASSED: Phase.CURRENT,
        Event.REFUSES_DATA: Phase.IRREVERSIBLE,
        Event.STOPPED_BY_HAND: Phase.STAGED,
        Event.INTERRUPTED_TOO_OFTEN: Phase.FAILED,
        Event.INTERRUPTED: Phase.POSTPONED,
        Event.COMPILED_FAILED: Phase.STAGED,
        Event.CHECK_FAILED: Phase.FAILED,
    },
    Phase.POSTPONED: {Event.TURN: Phase.ON_TRIAL, Event.STAGED: Phase.STAGED},
    Phase.FAILED: {Event.RESUMED: Phase.STAGED, Event.STAGED: Phase.STAGED},
    Phase.IRREVERSIBLE: {Event.STAGED: Phase.STAGED},
}
FORBIDDEN: Final[Mapping[Phase, frozenset[Work]]] = {
    Phase.FAILED: frozenset({Work.ROLLOUT}),
    Phase.IRREVERSIBLE: frozenset({Work.ROLLOUT}),
}


class Cause(enum.Enum):
    """What can fail a check although the build is sound. The unit's state and databag store the names."""

    DATA_DISK = "the data disk was full"
    ROOT_DISK = "the root disk had too little free space"
    NETWORK = "the member could not reach a quorum"


@frozen
class Verdict:
    """What the checks of a build have shown."""

    failure: str = ""
    cause: Cause | None = None
    """What else was wrong when a check failed."""
    is_irreversible: bool = False
    is_stopped_by_hand: bool = False


@frozen
class Upgrade:
    """The engine that a machine starts, and the one that it is to start.

    A build has the same name on every machine.
    """

    current: str = ""
    current_version: str = ""
    staged: str = ""
    staged_version: str = ""
    is_on_trial: bool = False
    """A hook has started the staged build, and was cut short before its verdict."""
    failure: str = ""
    """Why the staged build has failed here."""
    attempt: int = 0
    """In which attempt it did: see `Refresh`."""
    is_rollback: bool = False
    """The staged build is older than the current one."""
    postponed_by: Cause | None = None

    @property
    def is_pending(self) -> bool:
        """Whether the staged build is not known to work here yet."""
        return self.staged != self.current or self.is_on_trial

    @property
    def phase(self) -> Phase:
        """The phase that these fields stand for."""
        if self.is_on_trial:
            return Phase.ON_TRIAL
        if self.failure:
            return Phase.FAILED if self.is_pending else Phase.IRREVERSIBLE
        if not self.is_pending:
            return Phase.CURRENT
        return Phase.POSTPONED if self.postponed_by else Phase.STAGED

    def forbids(self, work: Work) -> bool:
        """Whether this unit keeps all units from some work."""
        return work in FORBIDDEN.get(self.phase, ())
