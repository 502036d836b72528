"""A member's part in replication, on the event loop: it runs the tasks while it leads a standby."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from etcdwire.errors import NO_LEADER, ApiError, Code, RequestError
from raftkv.api.admission import Mode
from raftkv.api.host import FollowingProgress
from raftkv.api.v3.lock import Observation
from raftkv.api.v3.standby import NOT_HERE
from raftkv.api.v3.watch import WatchStream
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
    find_read_refusal,
    find_write_refusal,
)
from raftkv.replication.disk_space import ask_disks
from raftkv.replication.full_copy import LargeRevisions
from raftkv.replication.proposals import DISK_FULL, LoopHost
from raftkv.replication.settings import FollowSettings
from raftkv.replication.state import Stage, State
from raftkv.replication.tasks import Replication, spawn
from raftkv.store.v2.tree import FIRST_INDEX
from raftkv.values import NO_MEMBER, Member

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
        host: LoopHost,
        settings: FollowSettings,
        spool: Path,
        is_disk_full: Callable[[Member], bool | None],
        list_outdated: Callable[[], Sequence[str]],
        clock: Callable[[], float],
    ) -> None:
        """``spool`` is the prefix of temporary files. For ``list_outdated``, see ``Promotion``."""
        self._host, self._settings, self._spool, self._clock = host, settings, spool, clock
        self._ask_disks = partial(ask_disks, host, is_disk_full)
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
        is_retired = self._host.machine.standby.phase == Phase.RETIRED
        has_retired, self._was_retired = is_retired and not self._was_retired, is_retired
        if not is_wanted or self._term != self._host.term or has_retired:
            self.stop()
        if is_wanted and self._term is None:
            self._start()
        self._note_obstacle()

    def _start(self) -> None:
        from raftkv.replication.poller import MetadataPoller  # noqa: PLC0415 - few members need it
        from raftkv.replication.replicator import Replicator  # noqa: PLC0415

        self.replication, self._term = Replication(State.begin(self._clock())), self._host.term
        given = self._host, self._settings, self.replication
        ask = partial(self._ask_disks, is_brief=True)
        spawn("replicator", Replicator(*given, Path(f"{self._spool}copy"), self._large, ask).run)
        spawn("poller", MetadataPoller(*given, Path(f"{self._spool}users")).run)

    def await_copy(self) -> None:
        """Refuse reads until a copy begins. Call it after each step: whatever is applied ends that."""
        if self.is_beginning:
            self._host.machine.await_copy()

    def stop(self) -> None:
        """Stop the tasks."""
        if self._term is not None:
            self.replication.stop()
            self.replication, self._term = Replication(State.begin(self._clock())), None

    def report(self) -> FollowingProgress | None:
        """See ``api.host.Host.following_progress``."""
        state, machine, now_s = self.replication.state, self._host.machine, self._clock()
        if self._term is None and not state.problem:
            return None
        has_switched = machine.standby.phase == Phase.FOLLOWING and bool(machine.standby.token)
        problem = state.describe_problem(now_s, has_switched=has_switched)
        problem = problem or (DISK_FULL if Mode.DISK_FULL in self._host.mode else "")
        lag_s = state.measure_lag_s(now_s, machine.kv.revision)
        return FollowingProgress(state.lag.revision, lag_s, problem, state.stage is not Stage.IDLE)

    def switch_over(self, done: Callable[[ApiError | float], None], *, is_rehearsal: bool) -> None:
        """See ``api.host.Host``."""
        refusal = find_promotion_refusal(self.state)
        if self._is_asked and self.state.phase == Phase.RETIRED:
            refusal = NO_COPY_YET.copy()  # after a promotion by force both would take writes
        if refusal is None and self._obstacle:
            text = f"raftkv: not promoted: {self._obstacle}"
            refusal = RequestError(Code.FAILED_PRECONDITION, text)
        # The next tick replaces a former term's tasks, and the new poller would resume the primary.
        if refusal is not None or self._term != self._host.term:
            done(refusal or NOT_HERE.copy())
            return
        if self._promotion is not None and self._promotion.is_alive():
            done(UNDER_WAY.copy())
            return
        from raftkv.replication.poller import MetadataPoller  # noqa: PLC0415 - see ``_start``
        from raftkv.replication.promotion import Promotion  # noqa: PLC0415

        spool = Path(f"{self._spool}switch")
        promotion = Promotion(
            self._host,
            MetadataPoller(self._host, self._settings, self.replication, spool),
            done,
            ask_disks=self._ask_disks,
            outdated=self._list_outdated(),
            is_rehearsal=is_rehearsal,
        )
        self._promotion = spawn("promotion", promotion.run)

    def _watch_handing_over(self) -> None:
        host = self._host
        state = host.machine.standby
        if state.phase != Phase.HANDING_OVER or host.leader_id != host.member_id:
            return
        number, since_s = self._handing_over
        now_s = self._clock()
        if state.number != number:
            self._handing_over = (state.number, now_s)
        elif now_s - since_s > HAND_OVER_S:
            _LOG.warning("%s did not take over in time: taking writes again", state.other)
            self._handing_over = (state.number, now_s)
            command = StandbyCommand(StandbyOp.GO_ON, state.number)
            host.propose(encode_standby(command), OwnWaiter())

    @property
    def is_beginning(self) -> bool:
        """Whether this cluster is new, and becomes a standby as soon as its members can make it one."""
        return self._is_asked and self._is_new()

    @property
    def state(self) -> StandbyState:
        """See ``api.host.Host.standby``."""
        if not self.is_beginning:
            return self._host.machine.standby
        return StandbyState(Phase.COPYING, other=",".join(self._settings.endpoints))

    def find_refusal(self, *, is_ready: bool) -> ApiError | None:
        """Why this member takes no write; ``is_ready``: it has caught up since its start."""
        host, refusal = self._host, find_write_refusal(self.state)
        is_catching_up = self.is_beginning and not is_ready and host.leader_id != host.member_id
        if refusal is not None and (is_catching_up or host.leader_id == NO_MEMBER):
            return NO_LEADER.copy()  # it may have missed a promotion: the client asks another one
        return refusal

    def _is_new(self) -> bool:
        """Keys of version 2 count, too: once a copy has begun, no snapshot can save them."""
        machine = self._host.machine
        state = machine.standby
        is_unwritten = machine.kv.revision == 1 and machine.tree.index == FIRST_INDEX
        has_past = state.number or state.promoted_at  # one that retired by hand has no number
        return state.phase == Phase.PRIMARY and not has_past and is_unwritten

    def _is_wanted(self) -> bool:
        host = self._host
        if not self._is_asked or host.leader_id != host.member_id:
            return False
        state = host.machine.standby
        if host.membership.level < STANDBYS or state.phase == Phase.HANDING_OVER:
            return False
        return state.phase != Phase.PRIMARY or self._is_new()

    def _find_obstacle(self) -> str:
        """Why this leader follows nobody although its cluster is a standby, or is to be one."""
        host = self._host
        state = host.machine.standby
        if host.leader_id != host.member_id:
            return ""
        if not self._is_asked:
            is_standby = state.phase in (Phase.COPYING, Phase.FOLLOWING)
            return NOT_ASKED.format(host.name) if is_standby else ""
        if self._is_new():
            return NOT_STARTED if host.membership.level < STANDBYS else ""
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
            _LOG.log(logging.INFO if self.is_beginning else logging.WARNING, "%s", obstacle)

    def end_stranded(self) -> None:
        """Nothing follows on what was watched: who did begins again, here or elsewhere."""
        machine = self._host.machine
        reason = machine.kv.refusal or find_read_refusal(machine.standby) or COPY_INCOMPLETE
        # Who waits for a lock is known to the hub alone.
        stranded = [*(machine.stranded or ()), *machine.hub.take_all(machine.kv.revision)]
        machine.stranded = None
        for stream in list(self._host.watch_streams):
            if isinstance(stream, WatchStream | Observation):
                stream.leave(reason)
        for watcher in stranded:
            if not isinstance(watcher.stream, WatchStream | Observation):
                watcher.stream.catch_up_later(watcher)
