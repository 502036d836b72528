"""A member's part in replication, on the event loop: it runs the tasks while it leads a standby."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from etcdwire.errors import ApiError, Code, RequestError
from raftkv.api.admission import Mode
from raftkv.api.interfaces import FollowingProgress
from raftkv.api.v3.standby import NOT_HERE
from raftkv.api.waiters import OwnWaiter
from raftkv.replica.members.levels import STANDBYS
from raftkv.replica.state.standby import (
    COPY_INCOMPLETE,
    HOLDS_DATA,
    Phase,
    StandbyCommand,
    StandbyOp,
    StandbyState,
    encode_standby,
    find_promotion_refusal,
)
from raftkv.replication.disk_space import ask_disks
from raftkv.replication.full_copy import LargeRevisions
from raftkv.replication.proposals import DISK_FULL, Target
from raftkv.replication.role import StandbyRole
from raftkv.replication.settings import FollowSettings
from raftkv.replication.state import Stage, State
from raftkv.replication.tasks import Replication, spawn
from raftkv.values import Member

HAND_OVER_S: Final = 30.0
"""A primary that was asked to stop for its standby waits so long."""
UNDER_WAY: Final = RequestError(
    Code.FAILED_PRECONDITION,
    "raftkv: this standby is being promoted already, or a dry run goes on: see its status",
)
NO_COPY_YET: Final = RequestError(
    Code.FAILED_PRECONDITION,
    "raftkv: this cluster has retired, and has no copy of the one that it follows yet: see its status",
)
NOT_ASKED: Final = (
    "nothing new arrives: {}, which leads this standby, was started without --follow"
)
NOT_STARTED: Final = "it begins once all members of this standby have started"
_LOG: Final = logging.getLogger("raftkv.following")


class Standby:
    """Any member's part: a primary also uses it, to resume after an abandoned promotion."""

    def __init__(
        self,
        target: Target,
        settings: FollowSettings,
        spool: Path,
        is_disk_full: Callable[[Member], bool | None],
        list_outdated: Callable[[], Sequence[str]],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """``spool`` is the prefix of temporary files. For ``list_outdated``, see ``Promotion``."""
        self._target, self._settings, self._spool, self._clock = target, settings, spool, clock
        self.role = StandbyRole(target.consensus, target.replicated, settings.endpoints)
        self._ask_disks = partial(ask_disks, target, is_disk_full)
        self._list_outdated = list_outdated
        self.replication = Replication(State.begin(clock()))
        self._term: int | None = None
        """The term of the running tasks: what they have read counts in no other."""
        self._was_retired = False
        """At the last tick. A standby may be promoted and retire before the next one."""
        self._promotion: threading.Thread | None = None
        self._handing_over = (0, 0.0)
        """The number of the current handover to another cluster, and when it was first seen."""
        self._large = LargeRevisions()
        self._is_asked = bool(settings.endpoints)
        self._obstacle = ""
        """See ``_find_obstacle``."""

    def tick(self) -> None:
        """Start or stop the tasks, as this member's role demands."""
        self._watch_handing_over()
        self.await_copy()
        is_wanted = self._is_wanted()
        is_retired = self._target.replicated.standby.phase == Phase.RETIRED
        has_retired, self._was_retired = is_retired and not self._was_retired, is_retired
        if not is_wanted or self._term != self._target.consensus.term or has_retired:
            self.stop()
        if is_wanted and self._term is None:
            self._start()
        self._note_obstacle()

    def _start(self) -> None:
        from raftkv.replication.poller import MetadataPoller  # noqa: PLC0415 - few members need it
        from raftkv.replication.replicator import Replicator  # noqa: PLC0415

        self.replication, self._term = (
            Replication(State.begin(self._clock())),
            self._target.consensus.term,
        )
        given = self._target, self._settings, self.replication
        ask = partial(self._ask_disks, is_brief=True)
        spawn("replicator", Replicator(*given, Path(f"{self._spool}copy"), self._large, ask).run)
        spawn("poller", MetadataPoller(*given, Path(f"{self._spool}users")).run)

    def await_copy(self) -> None:
        """Refuse reads until a copy begins. Call it after each step: whatever is applied ends that."""
        if self.role.is_beginning:
            self._target.local.store_host.refusal = COPY_INCOMPLETE

    def stop(self) -> None:
        """Stop the tasks."""
        if self._term is not None:
            self.replication.stop()
            self.replication, self._term = Replication(State.begin(self._clock())), None

    def report(self) -> FollowingProgress | None:
        state, replicated, now_s = self.replication.state, self._target.replicated, self._clock()
        if self._term is None and not state.problem:
            return None
        has_switched = replicated.standby.phase == Phase.FOLLOWING and replicated.standby.token > 0
        problem = state.describe_problem(now_s, has_switched=has_switched)
        problem = problem or (DISK_FULL if Mode.DISK_FULL in self._target.admission.mode else "")
        lag_s = state.measure_lag_s(now_s, replicated.kv.revision)
        return FollowingProgress(state.lag.revision, lag_s, problem, state.stage is not Stage.IDLE)

    def switch_over(self, done: Callable[[ApiError | float], None], *, is_rehearsal: bool) -> None:
        refusal = find_promotion_refusal(self.state)
        if self._is_asked and self.state.phase == Phase.RETIRED:
            refusal = NO_COPY_YET.copy()  # after a promotion by force both would take writes
        if refusal is None and self._obstacle:
            text = f"raftkv: not promoted: {self._obstacle}"
            refusal = RequestError(Code.FAILED_PRECONDITION, text)
        # The next tick replaces a former term's tasks, and the new poller would resume the primary.
        if refusal is not None or self._term != self._target.consensus.term:
            done(refusal or NOT_HERE.copy())
            return
        if self._promotion is not None and self._promotion.is_alive():
            done(UNDER_WAY.copy())
            return
        from raftkv.replication.poller import MetadataPoller  # noqa: PLC0415 - see ``_start``
        from raftkv.replication.promotion import Promotion  # noqa: PLC0415

        spool = Path(f"{self._spool}switch")
        promotion = Promotion(
            self._target,
            MetadataPoller(self._target, self._settings, self.replication, spool),
            done,
            ask_disks=self._ask_disks,
            outdated=self._list_outdated(),
            is_rehearsal=is_rehearsal,
        )
        self._promotion = spawn("promotion", promotion.run)

    def _watch_handing_over(self) -> None:
        target = self._target
        state = target.replicated.standby
        if (
            state.phase != Phase.HANDING_OVER
            or target.consensus.leader_id != target.consensus.member_id
        ):
            return
        number, since_s = self._handing_over
        now_s = self._clock()
        if state.number != number:
            self._handing_over = (state.number, now_s)
        elif now_s - since_s > HAND_OVER_S:
            _LOG.warning("%s did not take over in time: taking writes again", state.other)
            self._handing_over = (state.number, now_s)
            command = StandbyCommand(StandbyOp.GO_ON, state.number)
            target.consensus.propose(encode_standby(command), OwnWaiter())

    @property
    def state(self) -> StandbyState:
        return self.role.state

    def _is_wanted(self) -> bool:
        target = self._target
        if not self._is_asked or target.consensus.leader_id != target.consensus.member_id:
            return False
        state = target.replicated.standby
        if target.consensus.membership.level < STANDBYS or state.phase == Phase.HANDING_OVER:
            return False
        return state.phase != Phase.PRIMARY or self.role.is_new

    def _find_obstacle(self) -> str:
        """Why this leader follows nobody although its cluster is a standby, or is to be one."""
        target = self._target
        state = target.replicated.standby
        if target.consensus.leader_id != target.consensus.member_id:
            return ""
        if not self._is_asked:
            is_standby = state.phase in (Phase.COPYING, Phase.FOLLOWING)
            return NOT_ASKED.format(target.name) if is_standby else ""
        if self.role.is_new:
            return NOT_STARTED if target.consensus.membership.level < STANDBYS else ""
        has_own_data = state.phase == Phase.PRIMARY and not state.promoted_at
        return HOLDS_DATA.message if has_own_data else ""

    def _note_obstacle(self) -> None:
        obstacle = self._find_obstacle()
        if obstacle == self._obstacle:
            return
        self._obstacle = obstacle
        if self._term is None:
            self.replication = Replication(State.begin(self._clock(), obstacle))
        if obstacle:
            _LOG.log(logging.INFO if self.role.is_beginning else logging.WARNING, "%s", obstacle)
