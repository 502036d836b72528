"""The loop around the replica: inputs in, effects out, once per turn.

Everything that arrives in one turn of the event loop (proposals, reads, peers' messages, finished
syncs) becomes one call of ``Replica.step_many``; its effects are carried out at once, and every
connection that was touched is written to once. No task and no future per request.
"""

from __future__ import annotations

import asyncio
import logging
import os
import secrets
import ssl
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final
from weakref import WeakSet

from etcdwire.errors import NO_SPACE, ApiError
from etcdwire.hot import HeaderEncoder
from raftkv.api import host
from raftkv.api.admission import NORMAL, Mode
from raftkv.api.audit.calls import audit_expired
from raftkv.api.audit.lines import AuditSink
from raftkv.api.calls import OutStream
from raftkv.api.catch_ups import CatchUps
from raftkv.api.freshness import Freshness
from raftkv.api.host import Limits, Logins, Recheckable, SnapshotSource
from raftkv.api.known_passwords import KnownPasswords
from raftkv.api.logins import JwtLogins, SimpleLogins
from raftkv.api.turns import Turns
from raftkv.api.waiters import ReadyWaiter, ResultWaiter
from raftkv.auth.tokens import SimpleTokens
from raftkv.log.errors import StorageError as LogError
from raftkv.replica.effects import Effects, InstallSnapshot, Persist, Rejected, Rejection
from raftkv.replica.inputs import (
    AskLeases,
    Input,
    Persisted,
    Propose,
    ProposeMembership,
    Read,
    SnapshotInstalled,
    Synced,
    Tick,
    TransferLeadership,
)
from raftkv.replica.leases import LeaseAsks, LeaseQuestion
from raftkv.replica.members.levels import STANDBYS
from raftkv.replica.state.standby import Phase, StandbyState
from raftkv.replica.views import FollowerProgress
from raftkv.server.answers import (
    notify_answered,
    notify_applied,
    notify_ready,
    notify_rejected,
    notify_replaced,
    notify_waiters_v2,
    notify_watchers,
)
from raftkv.server.chores import Chores, OwnWaiter, monotonic_ms
from raftkv.server.disks import data_dir
from raftkv.server.disks.clock_note import ClockNote
from raftkv.server.disks.data_dir import Opened
from raftkv.server.disks.member_store import MemberStore
from raftkv.server.disks.space import Space
from raftkv.server.disks.threads import LogThread
from raftkv.server.failures import notify_failed
from raftkv.server.following.part import Following
from raftkv.server.held_writes import HeldWrites
from raftkv.server.new_replica import make_figures, make_replica
from raftkv.server.peers.peers import Peers
from raftkv.server.process.background import BackgroundThreads
from raftkv.server.process.notify import Watchdog
from raftkv.server.process.steady_clock import ToldTime
from raftkv.server.readiness import Readiness
from raftkv.server.settings.config import Config
from raftkv.server.sockets.outbox import Outbox
from raftkv.server.successor import choose_successor
from raftkv.store.range_cache import RangeCache
from raftkv.values import (
    NO_MEMBER,
    Index,
    Member,
    MemberId,
    Membership,
    MembershipChange,
    Term,
)

SPACE_EVERY_S: Final = 1.0
_LOG: Final = logging.getLogger("raftkv")


class Driver:
    """One running member (``api.host.Host``)."""

    def __init__(
        self,
        config: Config,
        opened: Opened,
        loop: asyncio.AbstractEventLoop,
        peer_context: ssl.SSLContext | None,
        known_peers: Sequence[Member],
        stop: Callable[[str, int], None],
    ) -> None:
        self.config = config
        self.loop = loop
        self.cluster_id, self.member_id = opened.cluster_id, opened.member_id
        self.name, self.advertised_urls = config.name, tuple(config.advertise_client)
        self.enable_v2, self.enable_gateway = config.enable_v2, config.enable_gateway
        self.range_cache = RangeCache()
        self.strict_reconfig = config.strict_reconfig
        self.new_voters_wait = config.new_voters_wait
        self.limits = Limits(config.max_txn_ops, config.max_request_bytes, config.quota_bytes)
        self.figures = make_figures(config, opened)
        self.headers = HeaderEncoder(self.cluster_id, self.member_id)
        self.machine = opened.machine
        self.machine.tokens = SimpleTokens(config.auth_token_ttl_s * 1000)
        self.logins = self._make_logins()
        self.passwords: host.Passwords = KnownPasswords(secrets.token_bytes(32))
        self.auth_changes: deque[host.AuthChange] = deque()
        self.bcrypt_cost = config.bcrypt_cost
        self.lease_ttl_min_s = config.lease_ttl_min_s
        self.watch_streams: set[Recheckable] = set()
        self.streams_needing_leader: WeakSet[OutStream] = WeakSet()
        self.audit: AuditSink | None = None
        self.audit_search: host.AuditSearch | None = None
        self.samples: host.Samples | None = None
        self.turns, self.catch_ups = Turns(loop.call_soon), CatchUps(loop.call_soon)
        self.freshness = Freshness(self.read)
        self._background = threads = BackgroundThreads(loop)
        self.run_in_background = threads.run
        self.read_in_background, self.search_in_background = threads.read, threads.search
        self._clock_note = ClockNote(data_dir.paths(config)[0], threads.write)
        self._time = ToldTime(self._clock_note.resume(opened), self.read)
        self.stop = stop
        """(reason, exit code): ends the process."""
        self.replica = replica = make_replica(config, opened)
        if config.follow.endpoints:
            self.expect_standby()
        self._level = self.replica.membership.level
        self._commands: list[bytes] = []
        self._waiters: list[object] = []
        self._reads: list[object] = []
        self._questions: list[LeaseQuestion] = []
        self._inputs: list[Input] = []
        self._is_scheduled, self._held = False, HeldWrites()
        self._parked: deque[tuple[float, bytes, ResultWaiter]] = deque()
        self._notify_fd = os.eventfd(0, os.EFD_NONBLOCK)
        self._log = LogThread(
            opened.wal, self._notify_fd, self.figures.log_sync, self.figures.log_syncs
        )
        self._store = MemberStore(
            loop, opened, replica, self.figures, self._notify_fd, self._note_synced, self._fail
        )
        self.peers = Peers(self, self.replica, self._store, known_peers, peer_context)
        self._chores = Chores(self)
        self.following = Following(self)
        self._last_persisted, self._tick_due, self._out_of_touch_at = 0, 0.0, 0.0
        self.on_first_leader: Callable[[], None] = lambda: None
        self.readiness = Readiness(self)
        self.outbox = Outbox(loop)
        """Written to at the end of each turn: an answer need not wait for another one."""
        self.is_stopping = False
        self._watchdog, self._space = Watchdog(), Space(data_dir.paths(config))

    # --- life -------------------------------------------------------------------------------

    def _make_logins(self) -> Logins:
        if self.config.jwt is not None:
            return JwtLogins(self, self.config.jwt, time.time)
        return SimpleLogins(self, monotonic_ms, lambda: secrets.token_urlsafe(18))

    def start(self) -> None:
        """Start threads, timers and peer links."""
        self._log.start()
        self.loop.add_reader(self._notify_fd, self._on_disk)
        self.peers.follow_membership()
        self._tick_due = self.loop.time()
        self._tick()
        self._store.start()
        self._watch_space()

    def _tick(self) -> None:
        if self.is_stopping:
            return
        now, heartbeat_s = self.loop.time(), self.config.heartbeat_ms / 1000
        self.figures.longest_lag_s = max(self.figures.longest_lag_s, now - self._tick_due)
        if self._is_out_of_touch(now):
            self._out_of_touch_at = now
        self._tick_due = now + heartbeat_s
        self.loop.call_later(heartbeat_s, self._tick)
        self._inputs.append(Tick(monotonic_ms()))
        self._schedule()
        self._refuse_overdue()
        self._chores.tick()
        self.following.tick()
        if not self.readiness.is_over:
            self.readiness.look()
        self._watchdog.feed(now)

    def _watch_space(self) -> None:
        """Give up the reserve when a disk is full, and let what waits for space try again."""
        if self.is_stopping:
            return
        self.loop.call_later(SPACE_EVERY_S, self._watch_space)
        threads = [t for t in (self._log, self._store.files.thread) if t.is_out_of_space]
        try:
            changed = self._space.watch(is_out_of_space=bool(threads))
        except OSError as error:
            self._disk_failed(error)
            return
        if threads:
            self.drop_kept_log()
        for thread in threads:
            thread.wake()
        self._store.watch_space()
        leads, is_newly_full = self.leader_id == self.member_id, changed and self._space.is_full
        if leads and (self._store.begins_hand_over(self.loop.time()) or is_newly_full):
            self.step_down(lambda: None)  # perhaps another one has room

    def end_proposals(self) -> None:
        """Take no more turns, and end the writes under way: only so they reach the audit log."""
        self.is_stopping = True
        notify_rejected(self.replica.abandon_proposals())

    def stop_writing(self) -> None:
        """Flush everything and stop the threads; the loop must run no more turns after it."""
        self.is_stopping = True
        self.turns.stop()
        self.catch_ups.stop()
        self.following.stop()
        self._background.stop()
        self.loop.remove_reader(self._notify_fd)
        self.peers.close()
        self.drop_kept_log()
        self._log.stop()
        self._store.stop()

    def _fail(self, error: Exception) -> None:
        """End the process before anything follows from a state that must not be."""
        _LOG.error("a step failed", exc_info=error)
        self.stop(f"{type(error).__name__}: {error}: files are kept as they are", 1)

    def _disk_failed(self, error: Exception) -> None:
        """What reached the disk is unknown: only a restart, which reads the disk, can tell."""
        self.stop(f"disk failure, files are kept as they are: {error}", 1)

    def _on_disk(self) -> None:
        os.eventfd_read(self._notify_fd)
        for thread in (self._log, self._store.files.thread):
            if thread.failure is not None:
                self._disk_failed(thread.failure)
                return
        finished = self._store.files.thread.finished
        try:
            while finished:
                finished.popleft()()
        except Exception as error:  # noqa: BLE001 - what followed from this write is not done
            self._fail(error)
        persisted = self._log.persisted
        if persisted != self._last_persisted:
            self._last_persisted = persisted
            self._inputs.append(Persisted(persisted))
            # Not scheduled: what waits for this sync should not wait for another turn.
            self._turn()

    # --- the turn ---------------------------------------------------------------------------

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self.loop.call_soon(self._turn)

    def _turn(self) -> None:
        """Step the replica with everything that gathered, and carry out what it wants."""
        self._is_scheduled = False
        if self.is_stopping:
            return
        inputs = self._take_inputs()
        began = time.monotonic()
        replica, outbox = self.replica, self.outbox
        outbox.hold()
        try:
            while inputs or replica.has_deferred:
                inputs = self.carry_out(replica.step_many(inputs, may_defer=bool(inputs)))
        except Exception as error:  # noqa: BLE001 - whatever it is, half a step is done
            self._fail(error)
        finally:
            outbox.flush()
        self.figures.note_turn(time.monotonic() - began)

    def _take_inputs(self) -> list[Input]:
        inputs, self._inputs = self._inputs, []
        if self._store.files.thread.is_overloaded or self._store.is_swamped:
            now = self.loop.time()  # they are released at a later tick
            self._commands, self._waiters = self._held.hold(self._commands, self._waiters, now)
        elif self._held:
            self._commands, self._waiters = self._held.release(self._commands, self._waiters)
        if self._commands:
            # A standby's must not be passed on to a leader of whom these inputs bring the news.
            at = len(inputs) if self.standby.phase == Phase.PRIMARY else 0
            inputs.insert(at, Propose(self._commands, self._waiters))
            self._commands, self._waiters = [], []
        if self._reads:
            inputs.append(Read(self._reads))
            self._reads = []
        if self._questions:
            inputs.append(AskLeases(self._questions))
            self._questions = []
        return inputs

    def feed(self, happened: Input) -> None:
        """Take one input in the next turn."""
        self._inputs.append(happened)
        self._schedule()

    @property
    def takes_entries(self) -> bool:
        """See ``peers.PeersOwner``."""
        return not self._log.is_overloaded

    def feed_messages(self, received: list[Input]) -> None:
        """Take the messages that one peer sent together."""
        self._inputs += received
        if self._is_scheduled:
            return
        if len(received) == 1:  # somebody waits for what follows from it: now, not after others
            self._turn()
        else:
            self._schedule()

    def carry_out(self, effects: Effects) -> list[Input]:
        """Do what the replica wants; returns what follows from it at once.

        The order is decided, not chance:

        1. What followers have to write leaves first: they sync while this member does.
        2. This member's own write begins; a small one is synced here.
        3. Clients have their answers before peers get messages that no client waits for.
        4. Reads, refusals and events follow: they rest on what has been applied in this step.
        5. The log is cut after all writes, which may begin where it is cut.
        6. A snapshot takes the state's place once all answers that depend on it were sent.
        7. Peers and leader are followed last, and then this member ends if it must: who asked for
           its removal has heard of it.
        """
        self.following.await_copy()
        follow: list[Input] = []
        answers_first = effects.replies and not effects.persist
        if effects.send and not answers_first:
            self.peers.send(effects.send)  # followers sync while this member does
        if effects.persist and not self._persist_inline(effects.persist, follow):
            self._log.submit(effects.persist)
        if effects.late_results:
            audit_expired(self.audit, *effects.late_results)
        for waiters, results in effects.replies:
            notify_applied(waiters, results)
        if effects.send and answers_first:  # clients wait for these, not for what is sent
            self.outbox.flush()
            self.peers.send(effects.send)
        if effects.reads_ready:
            notify_ready(effects.reads_ready)
        if effects.membership_done:
            notify_ready(effects.membership_done)
        if effects.lease_answers:
            notify_answered(effects.lease_answers)
        for command in effects.propose:
            self.propose(command, OwnWaiter(note=lambda one: audit_expired(self.audit, one)))
        for rejection in effects.rejected:
            notify_failed(rejection, self.figures)
        self._deliver()
        if effects.trim_log_to is not None:
            self._trim(effects.trim_log_to, effects.keep_log_after)
        for read in effects.read_kept:
            self.peers.kept_log.read(read)
        for wanted in effects.send_snapshot:
            self.peers.snapshots.send(wanted)
        if effects.install_snapshot is not None:
            self._install(effects.install_snapshot)
        if effects.membership_changed:
            self.peers.follow_membership()
            self._note_level()
        if effects.leadership_changed:
            self._note_leader()
        if effects.diverged_at:
            data_dir.mark_diverged(self.config, effects.diverged_at)
            self.stop(
                f"at index {effects.diverged_at} a majority has another state than this member: "
                "its files are kept; remove it, add it again with an empty directory", 1
            )  # fmt: skip
        if effects.removed:
            self.peers.leave()
        return follow

    def _trim(self, index: Index, needed_after: Index | None) -> None:
        """Cut the log, and keep aside what a follower lacks: no more than the state itself takes."""
        keep_bytes = 0
        if needed_after is not None:
            keep_bytes = self._store.files.size_bytes()
        else:
            self.peers.kept_log.forget()
        self._log.trim(index, self.replica.log_start_term, needed_after, keep_bytes)

    def _persist_inline(self, writes: Sequence[Persist], follow: list[Input]) -> bool:
        try:
            done = self._log.write_inline(writes)
        except LogError as error:
            self._disk_failed(error)
            return True
        if done:
            self._last_persisted = self._log.persisted
            # Nothing follows from a leader's own sync alone: the next turn is early enough.
            waits = self.replica.needs_others_word
            (self._inputs if waits else follow).append(Persisted(self._last_persisted))
        return done

    def _deliver(self) -> None:
        """Pass what was applied to those who watch, and still may."""
        self._chores.follow_auth()
        if self.machine.stranded is not None:
            self.following.end_stranded()
        hub = self.machine.hub
        if hub.has_deliveries:
            notify_watchers(hub.take_deliveries())
        history = self.machine.history_v2
        if history.deliveries:
            owed, history.deliveries = history.deliveries, []
            notify_waiters_v2(owed)

    def _note_level(self) -> None:
        level = self.replica.membership.level
        if level != self._level:
            self._level = level
            _LOG.info("all members understand level %d: it is in use from now on", level)

    def _note_leader(self) -> None:
        leader = self.replica.leader_id
        _LOG.info("raft term %d, leader %x", self.replica.term, leader)
        notify_failed(Rejected(self._held.end_term(), Rejection.LEADER_CHANGED), self.figures)
        for peer in self.figures.peers.values():
            peer.forget_unanswered()
        if leader != NO_MEMBER:
            self.tell_time()
            self.figures.leader_changes += 1
            self.figures.leader_since_s = time.time()
            parked, self._parked = self._parked, deque()
            for _, command, waiter in parked:
                self.propose(command, waiter)
            if self.figures.leader_changes == 1:
                self.on_first_leader()

    # --- requests (api.host.Host) -----------------------------------------------------------

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        """Replicate a command; while there is no leader it waits for up to two elections."""
        if self.replica.leader_id == NO_MEMBER:
            deadline = self.loop.time() + 2 * self.config.election_ms / 1000
            self._parked.append((deadline, command, waiter))
            return
        self._commands.append(command)
        self._waiters.append(waiter)
        if not self._is_scheduled:
            self._is_scheduled = True
            self.loop.call_soon(self._turn)

    def propose_all(self, commands: Sequence[bytes], waiters: Sequence[ResultWaiter]) -> None:
        """See ``api.host.Host``."""
        self._commands += commands
        self._waiters += waiters
        self._schedule()

    def _refuse_overdue(self) -> None:
        now = self.loop.time()
        expired: list[object] = []
        while self._parked and self._parked[0][0] <= now:
            expired.append(self._parked.popleft()[2])
        if expired:
            notify_failed(Rejected(expired, Rejection.NO_LEADER), self.figures)
        if refused := self._held.take_refused(now):
            notify_failed(Rejected(refused, Rejection.OVERLOADED), self.figures)

    def read(self, waiter: ReadyWaiter) -> None:
        """Answer after a read round."""
        self._reads.append(waiter)
        if not self._is_scheduled:
            self._is_scheduled = True
            self.loop.call_soon(self._turn)

    def ask_lease(self, kind: LeaseAsks, lease_id: int, waiter: ResultWaiter) -> None:
        """Ask the leader; all questions of one turn share a round."""
        self._questions.append(LeaseQuestion(kind, lease_id, waiter))
        self._schedule()

    def following_progress(self) -> host.FollowingProgress | None:
        """See ``api.host.Host``."""
        return self.following.report()

    def switch_over(
        self, done: Callable[[ApiError | float], None], *, is_rehearsal: bool = False
    ) -> None:
        """See ``api.host.Host``."""
        self.following.switch_over(done, is_rehearsal=is_rehearsal)

    def new_lease_id(self) -> int:
        """See ``api.host.Host``."""
        return secrets.randbits(62) + 1

    def change_membership(self, change: MembershipChange, waiter: ReadyWaiter) -> None:
        """Propose a change."""
        self.feed(ProposeMembership(change, waiter))

    def transfer_leadership(self, to: MemberId, waiter: ReadyWaiter) -> None:
        """Hand leadership over."""
        self.feed(TransferLeadership(to, waiter))

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> None:
        """Run something later."""
        self.loop.call_later(delay_s, callback)

    @property
    def term(self) -> Term:
        """The current Raft term."""
        return self.replica.term

    @property
    def leader_id(self) -> MemberId:
        """The known leader."""
        return self.replica.leader_id

    @property
    def membership(self) -> Membership:
        """The applied membership."""
        return self.replica.membership

    @property
    def commit_index(self) -> Index:
        """The committed index."""
        return self.replica.commit_index

    @property
    def log_start(self) -> Index:
        """See ``Host``."""
        return self.replica.log_start

    @property
    def applied_index(self) -> Index:
        """The applied index."""
        return self.replica.applied_index

    @property
    def was_out_of_touch(self) -> bool:
        """See ``api.host.Host``."""
        now = self.loop.time()
        is_recent = now < self._out_of_touch_at + self.config.election_ms / 1000
        return is_recent or self._is_out_of_touch(now)

    def _is_out_of_touch(self, now: float) -> bool:
        has_hung = now - self._tick_due > self.config.heartbeat_ms / 1000
        return has_hung or self.leader_id == NO_MEMBER

    @property
    def is_learner(self) -> bool:
        """Whether this member has no vote."""
        return self.replica.is_learner

    def expect_standby(self) -> None:
        """Raise the cluster's level, so that it can follow or be followed."""
        self.replica.needed_level = STANDBYS

    @property
    def is_disk_full(self) -> bool:
        """Whether writes are refused for want of space."""
        return self._space.is_full

    def lacks_room(self) -> bool:
        """See ``api.host.Host``."""
        return self._space.lacks_room()

    @property
    def is_swamped(self) -> bool:
        """See ``following.proposals.LoopHost``."""
        return self._store.is_swamped

    @property
    def mode(self) -> Mode:
        """See ``api.host.Host``. The backend's size is that of its last commit."""
        if self.following.is_beginning:
            return Mode.AWAITING_COPY
        if self._store.files.used_bytes > self.limits.quota_bytes or self._space.is_full:
            return Mode.FULL
        return NORMAL

    def explain_mode(self) -> ApiError:
        """See ``api.host.Host``."""
        return self.following.find_refusal(is_ready=self.readiness.is_over) or NO_SPACE.copy()

    @property
    def standby(self) -> StandbyState:
        """See ``api.host.Host``."""
        return self.following.state

    @property
    def pending_proposals_count(self) -> int:
        """Batches without a result yet."""
        return self.replica.pending_count

    @property
    def now_ms(self) -> int:
        """The time of day; see ``SteadyClock``."""
        return self._time.clock.now_ms()

    def tell_time(self) -> None:
        """As leader, tell all members what time it is: a TTL of version 2 may begin on any of them."""
        self._time.clock.approach_time_of_day()
        if self.leader_id == self.member_id:
            self._time.tell(self.term, self.peers.tell_time)
        if self._time.is_shared:  # a wrong time that is only this member's shall end with it
            self._clock_note.keep(self._time.clock.find_lag())

    def follow_time(self, term: int, now_ms: int) -> None:
        """The leader has said what time it is."""
        self._time.hear(term, now_ms)

    def peer_trouble(self, member_id: MemberId) -> str:
        """See ``api.host.Host``."""
        return self.peers.trouble(member_id)

    def progress(self) -> dict[MemberId, FollowerProgress]:
        """Followers as the leader sees them."""
        return self.replica.progress()

    def size_bytes(self) -> int:
        """Size of the backend's file."""
        return self._store.files.size_bytes()

    def used_bytes(self) -> int:
        """Bytes of it in use, as of the last commit."""
        return self._store.files.used_bytes

    # --- the store's files ------------------------------------------------------------------

    def export_snapshot(
        self, deliver: Callable[[SnapshotSource | ApiError], None]
    ) -> Callable[[], object]:
        """See ``api.host.Host``."""
        return self._store.exports.start(deliver)

    def when_forgotten(self, done: Callable[[], None]) -> None:
        """See ``api.host.Host``."""
        self._store.flushing.when_forgotten(done)

    def hash_backend(self, done: Callable[[int], None]) -> None:
        """See ``api.host.Host``."""
        self._store.hashes.ask(done)

    def defragment(self, done: Callable[[ApiError | None], None]) -> None:
        """See ``api.host.Host``."""
        self._store.flushing.defragment(done)

    def _note_synced(self, index: Index) -> None:
        self.feed(Synced(index))

    def _install(self, wanted: InstallSnapshot) -> None:
        """Go on from a verified snapshot of the leader.

        The replica hears of it at once, not in the next turn: a flush in between would store its
        old applied index with the new rows.
        """
        machine = self.machine
        installed, applied, term, state = self._store.install(self.peers.snapshots.unpacked)
        seen_by_watchers = machine.kv.revision
        machine.replace(installed)
        notify_replaced(machine.hub.take_all(seen_by_watchers))
        for follow in self.carry_out(self.replica.step(SnapshotInstalled(applied, term, state))):
            self.feed(follow)
        _LOG.info("installed snapshot at index %d (wanted %d)", applied, wanted.index)
        self.peers.snapshots.installed()

    def drop_kept_log(self) -> None:
        """Delete log files that are kept for followers: their room is needed."""
        self._log.drop_kept()

    def step_down(self, done: Callable[[], None]) -> None:
        """Before a planned stop: hand leadership to the most caught-up voter, then go on."""
        successor = choose_successor(self)
        if successor == NO_MEMBER:
            done()
            return
        waiter = OwnWaiter(done)
        self.transfer_leadership(successor, waiter)
        self.loop.call_later(self.config.election_ms / 1000, waiter.finish)
