"""Starting and stopping the follower thread, as this member's role demands."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from etcdwire.errors import NO_LEADER, ApiError, Code, RequestError
from raftkv.api.host import FollowingProgress
from raftkv.api.v3.lock import Observation
from raftkv.api.v3.standby import NOT_HERE
from raftkv.api.v3.watch import WatchStream
from raftkv.replica.members.levels import MARKED_STOPS, STANDBYS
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
from raftkv.server.chores import OwnWaiter
from raftkv.server.disks import data_dir
from raftkv.server.disks.snapshots.leftovers import SPOOL_PREFIX
from raftkv.server.following.course import LargeRevisions
from raftkv.server.following.proposals import DISK_FULL, LoopHost
from raftkv.server.following.status import Progress
from raftkv.server.settings.config import Config
from raftkv.store.v2.tree import FIRST_INDEX
from raftkv.values import NO_MEMBER

if TYPE_CHECKING:
    from raftkv.server.following.follower import Follower
    from raftkv.server.following.lookout import Lookout
    from raftkv.server.following.room import Room
    from raftkv.server.following.switch import Switch
    from raftkv.server.peers.peers import Peers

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


class StandbyHost(LoopHost, Protocol):
    """A member that may belong to a standby."""

    config: Config
    peers: Peers


class Following:
    """This member's part; asked once per tick."""

    def __init__(self, host: StandbyHost, clock: Callable[[], float] = time.monotonic) -> None:
        self._host = host
        self._clock = clock
        self._threads: tuple[Follower, Lookout] | None = None
        self._term = 0
        """In which they were started: what they have read counts in no other."""
        self._was_retired = False
        """At the last tick. A standby may be promoted and retire before the next one."""
        self._switch: Switch | None = None
        """The last promotion that was asked for."""
        self._handing_over = (0, 0.0)
        """Number of the present handing over to another cluster, and when it was first seen."""
        self.progress = Progress(self._clock())
        self._large = LargeRevisions()
        self._is_asked = bool(host.config.follow.endpoints)
        self._obstacle = ""
        """See ``_find_obstacle``."""

    def tick(self) -> None:
        """Follow while this member leads a standby; go on where nobody took over."""
        self._watch_handing_over()
        self.await_copy()
        is_wanted = self._is_wanted()
        is_retired = self._host.machine.standby.phase == Phase.RETIRED
        if (
            not is_wanted
            or self._term != self._host.term
            or (is_retired and not self._was_retired)
        ):
            self.stop()
        self._was_retired = is_retired
        if is_wanted and not self._threads:
            from raftkv.server.following.follower import Follower  # noqa: PLC0415 - for few members
            from raftkv.server.following.lookout import Lookout  # noqa: PLC0415

            host, settings = self._host, self._host.config.follow
            member = data_dir.paths(host.config)[0]
            self.progress, self._term = Progress(self._clock()), host.term
            spool = member / f"{SPOOL_PREFIX}copy"
            ask_room = partial(self._ask_room, is_brief=True)
            self._threads = (
                Follower(host, settings, spool, self.progress, self._large, ask_room=ask_room),
                Lookout(host, settings, member / f"{SPOOL_PREFIX}users", self.progress),
            )
            for thread in self._threads:
                thread.start()
        self._note_obstacle()

    def await_copy(self) -> None:
        """Refuse reads until a copy begins. Call it after each step: whatever is applied ends that."""
        if self.is_beginning:
            self._host.machine.await_copy()

    def stop(self) -> None:
        """End what runs."""
        if self._threads is not None:
            for thread in self._threads:
                thread.stop()
            self._threads, self.progress = None, Progress(self._clock())

    def report(self) -> FollowingProgress | None:
        """See ``api.host.Host.following_progress``."""
        progress, revision = self.progress, self._host.machine.kv.revision
        if self._threads is None and not progress.problem:
            return None
        now_s = self._clock()
        lag_s = progress.lag_s(now_s, revision)
        state = self._host.machine.standby
        has_switched = state.phase == Phase.FOLLOWING and bool(state.token)
        problem = progress.find_problem(now_s, has_switched=has_switched)
        problem = problem or (DISK_FULL if self._host.is_disk_full else "")
        return FollowingProgress(progress.source_revision, lag_s, problem, progress.is_promoting)

    def switch_over(self, done: Callable[[ApiError | float], None], *, is_rehearsal: bool) -> None:
        """See ``api.host.Host``."""
        refusal = find_promotion_refusal(self.state)
        if self._is_asked and self.state.phase == Phase.RETIRED:
            refusal = NO_COPY_YET.copy()  # after a promotion by force both would take writes
        if refusal is None and self._obstacle:
            refusal = RequestError(
                Code.FAILED_PRECONDITION, f"raftkv: not promoted: {self._obstacle}"
            )
        # The next tick replaces those of a former term, by a lookout that would end this switch's stop.
        if refusal is not None or self._threads is None or self._term != self._host.term:
            done(refusal or NOT_HERE.copy())
            return
        if self._switch is not None and self._switch.is_alive():
            done(UNDER_WAY.copy())
            return
        from raftkv.server.following.lookout import Lookout  # noqa: PLC0415 - see ``tick``
        from raftkv.server.following.switch import Switch  # noqa: PLC0415

        settings, progress = self._host.config.follow, self.progress
        spool = data_dir.paths(self._host.config)[0] / f"{SPOOL_PREFIX}switch"
        lookout = Lookout(self._host, settings, spool, progress)
        self._switch = Switch(
            self._host,
            lookout,
            progress,
            done,
            ask_room=self._ask_room,
            outdated=self._host.peers.list_below(MARKED_STOPS),
            is_rehearsal=is_rehearsal,
        )
        self._switch.start()

    def _ask_room(self, *, is_brief: bool = False) -> Room:
        from raftkv.server.following.room import ask_room  # noqa: PLC0415 - see ``tick``

        return ask_room(self._host, lambda: self._host.peers.peer_context, is_brief=is_brief)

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
        return StandbyState(Phase.COPYING, other=",".join(self._host.config.follow.endpoints))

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
        if self._threads is None:
            self.progress = Progress(self._clock())
            self.progress.error = obstacle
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
