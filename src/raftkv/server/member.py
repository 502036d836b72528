"""This process's member: its parts, their wiring, and its start, heartbeat and stop."""

from __future__ import annotations

import asyncio
import logging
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
from raftkv.api.audit.lines import AuditSink
from raftkv.api.calls import OutStream
from raftkv.api.catch_ups import CatchUps
from raftkv.api.freshness import Freshness
from raftkv.api.host import Limits, Logins, Recheckable
from raftkv.api.known_passwords import KnownPasswords
from raftkv.api.logins import JwtLogins, SimpleLogins
from raftkv.api.open_streams import OpenStreams
from raftkv.api.turns import Turns
from raftkv.api.waiters import OwnWaiter
from raftkv.auth.tokens import SimpleTokens
from raftkv.raft.messages import HistoryNote
from raftkv.replica.members.levels import STANDBYS
from raftkv.replica.state.standby import StandbyState
from raftkv.server.chores import Chores, monotonic_ms
from raftkv.server.consensus.driver import Driver
from raftkv.server.disks import data_dir
from raftkv.server.disks.clock_note import ClockNote
from raftkv.server.disks.data_dir import Opened
from raftkv.server.disks.member_store import MemberStore
from raftkv.server.peers.peers import Peers
from raftkv.server.periodic.quota import Quota
from raftkv.server.periodic.scrub import Scrubbing
from raftkv.server.process.background import BackgroundThreads
from raftkv.server.process.notify import Watchdog
from raftkv.server.process.steady_clock import ToldTime
from raftkv.server.settings.config import Config
from raftkv.server.sockets.outbox import Outbox
from raftkv.server.standby import make_standby
from raftkv.server.startup.new_replica import make_metrics, make_replica
from raftkv.server.startup.readiness import Readiness
from raftkv.server.successor import choose_successor
from raftkv.store.range_cache import RangeCache
from raftkv.values import NO_MEMBER, Member, MemberId, Membership, Term
from raftkv.watch.change_readers import ChangeReaders

SPACE_EVERY_S: Final = 1.0
_LOG: Final = logging.getLogger("raftkv")


class LocalMember:
    """Implements ``api.host.Host``. What one part serves alone is bound to that part's method."""

    # The daemon sets these once it has opened their files.
    audit: AuditSink | None = None
    audit_search: host.AuditSearch | None = None
    samples: host.Samples | None = None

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
        self.loop, self.call_later = loop, loop.call_later
        self.cluster_id, self.member_id = opened.cluster_id, opened.member_id
        self.name, self.advertised_urls = config.name, tuple(config.advertise_client)
        self.enable_v2, self.enable_gateway = config.enable_v2, config.enable_gateway
        self.range_cache = RangeCache()
        self.strict_reconfig = config.strict_reconfig
        self.new_voters_wait = config.new_voters_wait
        self.limits = Limits(config.max_txn_ops, config.max_request_bytes, config.quota_bytes)
        self.metrics = make_metrics(config, opened)
        self.headers = HeaderEncoder(self.cluster_id, self.member_id)
        self.machine = opened.machine
        self.machine.tokens = SimpleTokens(config.auth_token_ttl_s * 1000)
        self.logins = self._make_logins()
        self.auth_changes: deque[host.AuthChange] = deque()
        self.bcrypt_cost = config.bcrypt_cost
        self.lease_ttl_min_s = config.lease_ttl_min_s
        self.watch_streams: set[Recheckable] = set()
        self.open_streams = OpenStreams()
        self.change_readers = ChangeReaders()
        self.streams_needing_leader: WeakSet[OutStream] = WeakSet()
        self.turns, self.catch_ups = Turns(loop.call_soon), CatchUps(loop.call_soon)
        self._replica = replica = make_replica(config, opened)
        self.replica = replica.views
        self.driver = driver = Driver(self, replica, loop)
        self.feed, self.feed_messages = driver.feed, driver.feed_messages
        self.propose, self.propose_all = driver.propose, driver.propose_all
        self.read, self.ask_lease = driver.read, driver.ask_lease
        self.change_membership = driver.change_membership
        self.transfer_leadership = driver.transfer_leadership
        self.freshness = Freshness(self.read)
        self._background = threads = BackgroundThreads(loop)
        self.run_in_background = threads.run
        self.read_in_background, self.search_in_background = threads.read, threads.search
        self.passwords = KnownPasswords(secrets.token_bytes(32), threads.run)
        self._clock_note = ClockNote(data_dir.paths(config)[0], threads.write)
        self._time = ToldTime(self._clock_note.resume(opened), self.read)
        self.follow_time = self._time.hear
        self.stop = stop
        """(reason, exit code): ends the process."""
        if config.follow.endpoints:
            self.expect_standby()
        self.store = store = MemberStore(self, opened, replica.views, driver.note_persisted)
        self.size_bytes, self.probe_full_disk = store.files.size_bytes, store.space.probe_full_disk
        self.export_snapshot, self.hash_backend = store.exports.start, store.hashes.ask
        self.when_forgotten = store.flushing.when_forgotten
        self.defragment = store.flushing.defragment
        self.peers = Peers(self, replica.views, store, known_peers, peer_context)
        self.peer_trouble, self.progress = self.peers.trouble, replica.views.progress
        self.chores, self._quota = Chores(self), Quota(self)
        self._scrubbing = Scrubbing(self, store.files.member, threads.write)
        self.following = following = make_standby(self)
        self.following_progress, self.switch_over = following.report, following.switch_over
        self._tick_due, self._out_of_touch_at = 0.0, 0.0
        self.on_first_leader: Callable[[], None] = lambda: None
        self.readiness = Readiness(self)
        self.outbox = Outbox(loop)
        """Written to at the end of each turn: an answer need not wait for another one."""
        self._watchdog = Watchdog()

    def _make_logins(self) -> Logins:
        if self.config.jwt is not None:
            return JwtLogins(self, self.config.jwt, time.time)
        return SimpleLogins(self, monotonic_ms, lambda: secrets.token_urlsafe(18))

    def start(self) -> None:
        """Start threads, timers and peer links."""
        self.peers.follow_membership()
        self._tick_due = self.loop.time()
        self._tick()
        self.store.start()
        self._watch_space()

    def _tick(self) -> None:
        if self.driver.is_stopping:
            return
        now, heartbeat_s = self.loop.time(), self.config.heartbeat_ms / 1000
        self.metrics.longest_lag_s = max(self.metrics.longest_lag_s, now - self._tick_due)
        if self._is_out_of_touch(now):
            self._out_of_touch_at = now
        self._tick_due = now + heartbeat_s
        self.loop.call_later(heartbeat_s, self._tick)
        self.driver.tick(now)
        self._quota.tick()
        self.chores.tick()
        self._scrubbing.tick()
        self.following.tick()
        if not self.readiness.is_over:
            self.readiness.look()
        self._watchdog.feed(now)

    def _watch_space(self) -> None:
        if self.driver.is_stopping:
            return
        self.loop.call_later(SPACE_EVERY_S, self._watch_space)
        is_newly_full = self.store.watch_space()
        leads = self.leader_id == self.member_id
        if leads and (self.store.begins_hand_over(self.loop.time()) or is_newly_full):
            self.step_down(lambda: None)  # perhaps another one has room

    def step_down(self, done: Callable[[], None]) -> None:
        """Before a planned stop: hand leadership to the most caught-up voter, then go on."""
        successor = choose_successor(self)
        if successor == NO_MEMBER:
            done()
            return
        waiter = OwnWaiter(done)
        self.transfer_leadership(successor, waiter)
        self.loop.call_later(self.config.election_ms / 1000, waiter.finish)

    def stop_writing(self) -> None:
        """Flush everything and stop the threads, once the driver and the loop have stopped."""
        self.turns.stop()
        self.catch_ups.stop()
        self.following.stop()
        self._background.stop()
        self.peers.close()
        self.store.stop()

    def fail(self, error: Exception) -> None:
        """End the process before anything follows from a state that must not be."""
        _LOG.error("a step failed", exc_info=error)
        self.stop(f"{type(error).__name__}: {error}: files are kept as they are", 1)

    def note_leader(self) -> None:
        """The term or the leader has changed."""
        _LOG.info("raft term %d, leader %x", self.term, self.leader_id)
        for peer in self.metrics.peers.values():
            peer.forget_unanswered()
        if self.leader_id != NO_MEMBER:
            self.tell_time()
            self.metrics.leader_changes += 1
            self.metrics.leader_since_s = time.time()
            if self.metrics.leader_changes == 1:
                self.on_first_leader()

    def tell_time(self) -> None:
        """As leader, tell all members what time it is: a TTL of version 2 may begin on any of them."""
        self._time.clock.approach_time_of_day()
        if self.leader_id == self.member_id:
            self._time.tell(self.term, self.peers.tell_time)
        if self._time.is_shared:  # a wrong time that is only this member's shall end with it
            self._clock_note.keep(self._time.clock.find_lag())

    def hear_history(self, sender: MemberId, note: HistoryNote) -> None:
        """See ``peers.PeersOwner``."""
        self._quota.hear(sender, note)

    # --- api.host.Host ----------------------------------------------------------------------

    def new_lease_id(self) -> int:
        """See ``api.host.Host``."""
        return secrets.randbits(62) + 1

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
    def was_out_of_touch(self) -> bool:
        """See ``api.host.Host``."""
        now = self.loop.time()
        is_recent = now < self._out_of_touch_at + self.config.election_ms / 1000
        return is_recent or self._is_out_of_touch(now)

    def _is_out_of_touch(self, now: float) -> bool:
        has_hung = now - self._tick_due > self.config.heartbeat_ms / 1000
        return has_hung or self.leader_id == NO_MEMBER

    def expect_standby(self) -> None:
        """Raise the cluster's level, so that it can follow or be followed."""
        self._replica.needed_level = STANDBYS

    @property
    def mode(self) -> Mode:
        """See ``api.host.Host``. The backend's size is that of its last commit."""
        store = self.store
        mode = Mode.DISK_FULL if store.space.is_full else NORMAL
        files = store.files
        if files.used_bytes > self.limits.quota_bytes and self._quota.is_exceeded:
            mode |= Mode.OVER_QUOTA
        if files.thread.is_out_of_space:
            mode |= store.stall & Mode.STALLED
        return mode | Mode.AWAITING_COPY if self.following.is_beginning else mode

    def explain_mode(self) -> ApiError:
        """See ``api.host.Host``."""
        return self.following.find_refusal(is_ready=self.readiness.is_over) or NO_SPACE.copy()

    @property
    def standby(self) -> StandbyState:
        """See ``api.host.Host``."""
        return self.following.state

    @property
    def now_ms(self) -> int:
        """The time of day; see ``SteadyClock``."""
        return self._time.clock.now_ms()

    def used_bytes(self) -> int:
        """Bytes of the backend in use, as of the last commit."""
        return self.store.files.used_bytes

    def live_bytes(self) -> int:
        """See ``api.host.Host``."""
        return self._quota.live_bytes

    @property
    def is_history_shortened(self) -> bool:
        """See ``api.host.Host``."""
        return self._quota.is_history_shortened
