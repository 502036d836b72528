"""Wires this process's member: its parts, its services and its periodic tasks."""

from __future__ import annotations

import asyncio
import errno
import logging
import secrets
import ssl
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from etcdwire.data_classes import frozen
from etcdwire.errors import Code, RequestError
from raftkv.anchors import OVERWRITTEN
from raftkv.api.catch_ups import CatchUps
from raftkv.api.interfaces import Consensus
from raftkv.api.known_passwords import KnownPasswords
from raftkv.api.logins import JwtLogins, Logins, SimpleLogins
from raftkv.api.scheduler import Scheduler
from raftkv.api.settings import ApiSettings, Limits
from raftkv.api.turns import Turns
from raftkv.api.wiring import Api, build_api
from raftkv.auth.tokens import SimpleTokens
from raftkv.replica.members.levels import MARKED_STOPS
from raftkv.replica.state.local import LocalState
from raftkv.replica.state.machine import Machine
from raftkv.replication.proposals import Target
from raftkv.replication.role import StandbyRole
from raftkv.replication.standby import Standby
from raftkv.server.audit.log import AuditLog
from raftkv.server.consensus.admission import WriteAdmission
from raftkv.server.consensus.driver import Driver
from raftkv.server.consensus.subscribers import Subscribers
from raftkv.server.disks.directory import data_dir
from raftkv.server.disks.directory.clock_note import ClockNote
from raftkv.server.disks.directory.data_dir import Opened
from raftkv.server.disks.member_store import MemberStore
from raftkv.server.disks.snapshots.leftovers import SPOOL_PREFIX
from raftkv.server.peers.cluster_clock import ClusterClock
from raftkv.server.peers.disk_query import is_disk_full
from raftkv.server.peers.peers import Peers
from raftkv.server.peers.url_file import PeerUrlsFile
from raftkv.server.periodic.alarms import AlarmUpkeep
from raftkv.server.periodic.compactor import Compactor
from raftkv.server.periodic.leader_check import LeaderCheck
from raftkv.server.periodic.own_urls import OwnUrls
from raftkv.server.periodic.quota import Quota
from raftkv.server.periodic.scrub import Scrubber
from raftkv.server.periodic.slow_disk import SlowDisk, leave_slow_disk
from raftkv.server.periodic.systemd_status import SystemdStatus
from raftkv.server.periodic.tasks import PeriodicTasks
from raftkv.server.periodic.v2_expiry import V2Expiry
from raftkv.server.process.background import BackgroundThread
from raftkv.server.process.steady_clock import TELL_TIME_MS, monotonic_ms
from raftkv.server.samples.recorder import Recorder
from raftkv.server.settings.config import Config
from raftkv.server.startup.new_replica import make_metrics, make_replica
from raftkv.server.startup.readiness import Readiness
from raftkv.values import Member

SAMPLES_FILE: Final = "samples"
_MOVED_REMEDY: Final = (
    "This member takes no part in its cluster until it restarts. It may hold the only copy of recent "
    "writes, so run `raftkvctl snapshot save` against it first. Then stop it, put the files that it "
    "should use in place, and start it"
)
_OVERWRITTEN_REMEDY: Final = (
    "This member has lost its data, and takes no part in its cluster. Stop it. Then replace it, or "
    "restore a snapshot into an empty directory"
)
_LOG: Final = logging.getLogger("raftkv")


@frozen
class LocalMember:
    """What the daemon starts, connects to its sockets, and stops. No part refers back to it."""

    driver: Driver
    local: LocalState
    store: MemberStore
    peers: Peers
    standby: Standby
    api: Api
    readiness: Readiness
    recorder: Recorder
    scheduler: Scheduler
    threads: Sequence[BackgroundThread]
    tasks: PeriodicTasks
    systemd: SystemdStatus

    def start(self, on_files_moved: Callable[[], None]) -> None:
        self.peers.follow_membership()
        self.store.start(on_files_moved)
        self.tasks.start()
        self.recorder.start()

    def withdraw(self) -> None:
        """The files have moved: promise nothing more, but keep the data available for a snapshot."""
        reason = f"files moved: {self.store.watch.change}"
        remedy = _OVERWRITTEN_REMEDY if self.store.files.is_overwritten() else _MOVED_REMEDY
        # A copy over the log may reach the database next.
        if remedy == _OVERWRITTEN_REMEDY or reason.endswith(OVERWRITTEN):
            refusal = RequestError(Code.FAILED_PRECONDITION, f"raftkv: {reason}")
            self.local.store_host.refusal = refusal
        _LOG.error("%s. %s", reason, remedy)
        self.tasks.keep_only(self.driver.tick, self.driver.check_disk_space, self.systemd.update)
        self.recorder.may_write = False
        self.standby.stop()
        self.peers.close()
        self.driver.withdraw(reason)
        self.api.dispatcher.end_streams_except_snapshots()
        number = errno.EIO if reason.endswith(OVERWRITTEN) else errno.ESTALE
        self.systemd.announce_final(reason, number)

    def stop(self) -> None:
        """Take no more turns. Call it on the event loop."""
        self.tasks.stop()
        self.driver.stop()

    def close(self) -> None:
        """Flush everything and stop the threads, once the event loop has stopped."""
        self.scheduler.turns.stop()
        self.scheduler.catch_ups.stop()
        self.standby.stop()
        for thread in self.threads:
            thread.stop()
        self.peers.close()
        self.store.stop()
        self.recorder.stop()


# Formatted, this would exceed the length limit: see PACKED_FUNCTIONS in tests/rules/test_tidy.py.
# fmt: off
def build_member(
    config: Config, opened: Opened, loop: asyncio.AbstractEventLoop,
    peer_context: ssl.SSLContext | None, known_peers: Sequence[Member], url_file: PeerUrlsFile,
    audit_log: AuditLog | None, stop_process: Callable[[str, int], None],
) -> LocalMember:
    """``stop_process`` takes a reason and an exit code."""
    machine, metrics, folder = opened.machine, make_metrics(config, opened), data_dir.paths(config)[0]
    state, local = machine.state, machine.local
    local.tokens = SimpleTokens(config.auth_token_ttl_s * 1000)
    hashing = BackgroundThread(loop)
    reading, searching, polling = (BackgroundThread(loop, may_hang=True) for _ in range(3))
    turns, catch_ups = Turns(loop.call_soon), CatchUps(loop.call_soon)
    scheduler = Scheduler(loop.call_later, turns, catch_ups, hashing, reading, searching)

    driver = Driver(config, opened, make_replica(config, opened), loop, metrics, stop_process)
    store = MemberStore(driver, opened, driver.status, driver.note_persisted)
    writing = BackgroundThread(loop, may_hang=True, may_run=store.watch.is_in_place)
    clock = ClusterClock(driver, ClockNote(folder, writing.submit), opened)
    peers = Peers(driver, driver.status, store, clock, known_peers, peer_context, url_file)
    quota = Quota(config, driver, state, store, peers, catch_ups, lambda at: _list_needed_revisions(api, at))
    peers.on_history_note = quota.receive_note
    readiness = Readiness(driver, config.name, tuple(config.advertise_client))
    role = StandbyRole(driver, state, config.follow.endpoints)
    admission = WriteAdmission(store, quota, role, readiness, config.quota_bytes)
    standby = Standby(
        Target(loop, driver, state, local, store, admission, config.name, _make_id), config.follow,
        folder / SPOOL_PREFIX, partial(is_disk_full, peers), partial(peers.list_below, MARKED_STOPS),
    )
    recorder = Recorder(driver, state, local, metrics, admission, peers, scheduler, folder / SAMPLES_FILE)
    api: Api = build_api(
        settings=_make_settings(config), consensus=driver, machine=machine, backend=store,
        admission=admission, quota=quota, standby=standby, peers=peers, scheduler=scheduler,
        metrics=metrics, logins=_make_logins(config, driver, machine),
        passwords=KnownPasswords(secrets.token_bytes(32), hashing.submit),
        audit=audit_log, audit_search=audit_log.files if audit_log else None, samples=recorder,
        now_ms=clock.now_ms, new_lease_id=_make_id,
    )
    subscribers = Subscribers(state, local, api.watch.streams, api.lock.observers, api.http.v2.keys.waits)
    systemd = SystemdStatus(state, readiness, peers.snapshots.describe_incoming)
    driver.connect(store, peers, standby, subscribers, api.auditor, systemd.announce_ready)

    beat_ms, alarms = config.heartbeat_ms, AlarmUpkeep(driver, state, store, admission, quota, config.quota_bytes)
    tasks = PeriodicTasks(loop.call_later, (
        (beat_ms, driver.tick),
        (beat_ms, quota.tick),
        (beat_ms, V2Expiry(driver, state, api.barrier, api.auditor, scheduler, clock.now_ms).tick),
        (beat_ms, alarms.update_nospace),
        (beat_ms, alarms.clear_removed_members),
        (beat_ms, Compactor(config, driver, state).tick),
        (beat_ms, LeaderCheck(driver, api.dispatcher, api.barrier, config.election_ms).tick),
        (beat_ms, Scrubber(config, driver, state, local, store, driver.feed, writing).tick),
        (beat_ms, standby.tick),
        (beat_ms, readiness.poll),
        (beat_ms, systemd.update),
        (beat_ms, peers.check_clogging),
        (TELL_TIME_MS, peers.share_time),
        (1000, driver.check_disk_space),
        (1000, peers.replace_silent_links),
        (1000, partial(url_file.poll, polling, peers.follow_membership)),
        (1000, OwnUrls(driver, peers, config.name).tick),
        (1000, partial(leave_slow_disk, SlowDisk(config.election_ms), driver, peers, metrics)),
        (5000, partial(_expire_tokens, machine)),
        (max(config.progress_ms, beat_ms), api.watch.notify_progress),
    ))
    threads = hashing, reading, searching, polling, writing
    return LocalMember(driver, local, store, peers, standby, api, readiness, recorder, scheduler, threads, tasks, systemd)
# fmt: on


def _make_settings(config: Config) -> ApiSettings:
    limits = Limits(config.max_txn_ops, config.max_request_bytes, config.quota_bytes)
    return ApiSettings(
        config.name,
        tuple(config.advertise_client),
        limits,
        config.bcrypt_cost,
        config.lease_ttl_min_s,
        config.enable_v2,
        config.enable_gateway,
        config.strict_reconfig,
        config.new_voters_wait,
    )


def _make_logins(config: Config, consensus: Consensus, machine: Machine) -> Logins:
    if config.jwt is not None:
        return JwtLogins(lambda: machine.state.auth, config.jwt, time.time)
    tokens = machine.local.tokens
    return SimpleLogins(consensus, tokens, monotonic_ms, lambda: secrets.token_urlsafe(18))


def _list_needed_revisions(api: Api, compacted: int) -> list[int]:
    watched = api.watch.list_needed_revisions(compacted)
    return watched + api.standby.change_readers.list_needed(compacted)


def _expire_tokens(machine: Machine) -> None:
    if machine.state.auth.enabled:
        machine.local.tokens.sweep(monotonic_ms())


def _make_id() -> int:
    """Return a random positive ID that fits a signed 64-bit integer."""
    return secrets.randbits(62) + 1
