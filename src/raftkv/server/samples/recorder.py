"""Takes a sample of this member every few seconds."""

from __future__ import annotations

import contextlib
import gc
import logging
import math
import queue
import re
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

from etcdwire.messages import AlarmType
from etcdwire.own_services.samples import (
    SAMPLE_VERSION,
    TIMED_OUT,
    MemberSample,
    MethodSample,
    PeerSample,
)
from etcdwire.own_services.standby import is_stop_mark
from raftkv.api.admission import Mode
from raftkv.api.interfaces import Admission, Consensus, PeerHealth
from raftkv.api.measures.counters import Histogram, Metrics
from raftkv.api.scheduler import Scheduler
from raftkv.replica.state.local import LocalState
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import Phase
from raftkv.server.samples.conditions import Conditions
from raftkv.server.samples.machine import (
    MachineCounters,
    NoFilesError,
    pair_counters,
    read_counters,
)
from raftkv.server.samples.ring import SampleRing, pack
from raftkv.server.samples.standstills import Standstills
from raftkv.server.samples.times import RevisionTimes
from raftkv.server.sockets.connection import AcceptMetrics
from raftkv.values import MemberId

TIMES_FILE: Final = "revision-times"
INTERVAL_S: Final = 5.0
LOOK_S: Final = 0.25
"""How late it is called tells how late everything else was."""
RECENT: Final = 720
"""Samples in memory, an hour: a full disk takes none."""
METHODS: Final = 4
CHARTED: Final = tuple(
    b"/etcdserverpb.KV/" + name for name in (b"Range", b"Put", b"DeleteRange", b"Txn")
)
"""The dashboard shows their latency: reads first, then writes."""
TROUBLE_CHARS: Final = 80
JUMP_MS: Final = 500
WARNING_INTERVAL_S: Final = 3600.0
_BEFORE_REASON: Final = re.compile(r".*?: (\[SSL: \w+\] )?(?=\S)")
_LOG: Final = logging.getLogger("raftkv.samples")


class OpenSync:
    """How long entries have waited for a sync at least. One that never ends is in no histogram."""

    def __init__(self) -> None:
        self._last_index = 0
        self._syncs = -1
        self._since_s: float | None = None

    def look(self, now_s: float, last_index: int, syncs: int, *, is_disk_full: bool) -> float:
        """Take the end of the log and the number of syncs that have ended; return seconds."""
        if syncs != self._syncs or is_disk_full:
            self._since_s = None
        elif self._since_s is None and last_index > self._last_index:
            self._since_s = now_s
        self._last_index, self._syncs = last_index, syncs
        return 0.0 if self._since_s is None else now_s - self._since_s


class Recorder:
    """Implements ``api.interfaces.Samples``."""

    def __init__(
        self,
        consensus: Consensus,
        state: ReplicatedState,
        local: LocalState,
        metrics: Metrics,
        admission: Admission,
        peers: PeerHealth,
        scheduler: Scheduler,
        file: Path,
        interval_s: float = INTERVAL_S,
    ) -> None:
        self._consensus, self._state, self._local, self._metrics = consensus, state, local, metrics
        self._admission, self._peers, self._scheduler = admission, peers, scheduler
        self._interval_s = interval_s
        self._recent: deque[MemberSample] = deque(maxlen=RECENT)
        self._to_write: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self.may_write = True
        self._ring: SampleRing | None = None
        self._times: RevisionTimes | None = None
        try:
            self._ring = SampleRing(file, int(interval_s * 1000))
            self._times = RevisionTimes(
                consensus, state, scheduler, file.with_name(TIMES_FILE), self._to_write.put
            )
        except OSError as error:
            _LOG.warning("samples are kept in memory only: %s", error)
        self._writer = threading.Thread(target=self._write, name="raftkv-samples", daemon=True)
        self._began_s = self._taken_s = time.monotonic()
        self._due_s = 0.0
        self._lag_s = 0.0
        self._collecting_since_s = 0.0
        self._collection_s = 0.0
        self._open_sync = OpenSync()
        self._open_commit = OpenSync()
        """The same for rows that were handed to the store's thread, and its commits."""
        self._standstills = Standstills()
        self._refusals: Conditions[str, bool] = Conditions()
        self._troubles: Conditions[MemberId, str] = Conditions()
        self._former = _Counts(self._state, self._metrics)

    def start(self) -> None:
        """Begin."""
        gc.callbacks.append(self._note_collection)
        self._writer.start()
        self._standstills.start()
        self._due_s = time.monotonic() + LOOK_S
        self._scheduler.call_later(LOOK_S, self._look)
        if self._times is not None:
            self._times.look()

    def stop(self) -> None:
        """Take no more."""
        gc.callbacks.remove(self._note_collection)
        self._to_write.put(None)
        self._standstills.stop()

    @property
    def is_just_started(self) -> bool:
        return not self._recent

    def read(self, after_ms: int, until_ms: int, limit: int | None = None) -> list[MemberSample]:
        """Samples of a time, the oldest so many in order; from any thread."""
        found = {one.ended_ms: one for one in list(self._recent)}
        if self._ring is not None:
            with contextlib.suppress(OSError):  # a disk that fails may be what is looked for
                for one in self._ring.read(after_ms, until_ms, limit):
                    found.setdefault(one.ended_ms, one)
        return [one for at, one in sorted(found.items()) if after_ms < at <= until_ms][:limit]

    def read_times_later(self) -> Callable[[], bytes]:
        return self._times.read_later() if self._times is not None else bytes

    def _write(self) -> None:
        warned_s = -math.inf
        while (write := self._to_write.get()) is not None:
            try:
                if self.may_write:
                    write()
            except OSError as error:  # on a full disk some writes succeed: those over old slots
                if time.monotonic() - warned_s >= WARNING_INTERVAL_S:
                    warned_s = time.monotonic()
                    _LOG.warning("samples are kept in memory only for now: %s", error)

    def _note_collection(self, phase: str, about: Mapping[str, Any]) -> None:
        del about
        now_s = time.monotonic()
        if phase == "start":
            self._collecting_since_s = now_s
        else:
            self._collection_s = max(self._collection_s, now_s - self._collecting_since_s)

    def _look(self) -> None:
        now_s, wall_s = time.monotonic(), time.time()
        self._lag_s = max(self._lag_s, now_s - self._due_s)
        self._note_second(wall_s)
        self._note_conditions()
        metrics = self._metrics
        is_disk_full = Mode.DISK_FULL in self._admission.mode
        sync_s = self._open_sync.look(
            now_s,
            self._consensus.status.last_index,
            metrics.log_sync.count,
            is_disk_full=is_disk_full,
        )
        rows, commits = metrics.puts + metrics.deletes, metrics.backend_commit.count
        commit_s = self._open_commit.look(now_s, rows, commits, is_disk_full=is_disk_full)
        if now_s - self._taken_s >= self._interval_s:
            sample = self._take(now_s, wall_s)
            note_disks(sample, sync_s, commit_s, self._standstills.take_longest_s())
            self._recent.append(sample)
            if self._ring is not None:
                self._to_write.put(partial(self._ring.write, sample.ended_ms, pack(sample)))
            self._taken_s = now_s
            self._lag_s = self._collection_s = metrics.worker_lag_s = 0.0
        self._due_s = time.monotonic() + LOOK_S
        self._scheduler.call_later(LOOK_S, self._look)

    def _note_conditions(self) -> None:
        alarms = self._state.alarms
        # A member above its quota refuses writes before it has raised the alarm.
        is_above = (
            self._admission.mode is Mode.OVER_QUOTA and self._state.standby.phase == Phase.PRIMARY
        )
        kinds = {kind for member_id, kind in alarms.active if not is_stop_mark(member_id)}
        self._refusals.look(
            {
                "disk": Mode.DISK_FULL in self._admission.mode,
                "quota": AlarmType.NOSPACE in kinds or is_above,
                "corrupt": AlarmType.CORRUPT in kinds,
                "stopped": alarms.is_stopped,
            }
        )
        self._troubles.look(
            {one: self._peers.trouble(one) for one in self._consensus.membership.members}
        )
        if self.is_just_started:  # members that start together wait for each other
            self._troubles.forget()

    def _note_second(self, now_s: float) -> None:
        """What a chart of the last minute shows."""
        metrics = self._metrics
        activity = metrics.activity
        if activity.is_noted(now_s):
            return
        others = [
            one for one in self._consensus.membership.members if one != self._consensus.member_id
        ]
        leads = (
            self._consensus.leader_id == self._consensus.member_id
        )  # others ask only now and then
        trips = {i: metrics.peers[i].samples for i in others if leads and i in metrics.peers}
        syncs = metrics.log_sync.count, list(metrics.log_syncs)
        activity.note(now_s, count_writes(self._state), syncs, trips)
        ranges, *writes = (metrics.methods[path] for path in CHARTED)
        metrics.traffic.note(
            int(now_s),
            ranges.started + self._local.counts_v2.get(("gets", True), 0),
            ranges.take_durations(),
            [took_s for counter in writes for took_s in counter.take_durations()],
        )
        activity.note_silence(now_s, (one for one in others if self._peers.trouble(one)))

    def _take(self, now_s: float, wall_s: float) -> MemberSample:
        metrics = self._metrics
        former, counts = self._former, _Counts(self._state, self._metrics)
        self._former, refusals = counts, self._refusals.take()
        seconds = max(now_s - self._taken_s, 0.001)
        syncs = counts.syncs - former.syncs
        jump_ms = int((counts.clock_offset_s - former.clock_offset_s) * 1000)
        calls = sorted(
            ((n - former.calls.get(path, 0), path) for path, n in counts.calls.items()),
            reverse=True,
        )
        machine, machine_before = pair_counters(counts.machine, former.machine)
        ticks = max(machine.cpu_ticks - machine_before.cpu_ticks, 1)

        def share(us: int, us_before: int) -> int:
            return min(int((us - us_before) / seconds / 1000), 1000)

        return MemberSample(
            ended_ms=int(wall_s * 1000),
            interval_ms=int(seconds * 1000),
            uptime_ms=int((now_s - self._began_s) * 1000),
            term=self._consensus.term,
            leader_id=self._consensus.leader_id,
            leader_changes=counts.leader_changes - former.leader_changes,
            failed=counts.failed - former.failed,
            syncs=syncs,
            sync_mean_us=int((counts.sync_s - former.sync_s) / syncs * 1e6) if syncs else 0,
            sync_longest_us=_take_peak_us(metrics.log_sync),
            lag_us=int(self._lag_s * 1e6),
            worker_lag_us=int(metrics.worker_lag_s * 1e6),
            workers_lost=counts.workers_lost - former.workers_lost,
            collection_us=int(self._collection_s * 1e6),
            cpu_own=int((counts.cpu_s - former.cpu_s) / seconds * 1000),
            cpu_stolen=1000 * (machine.stolen_ticks - machine_before.stolen_ticks) // ticks,
            cpu_waiting=share(machine.cpu_waiting_us, machine_before.cpu_waiting_us),
            disk_waiting=share(machine.disk_waiting_us, machine_before.disk_waiting_us),
            memory_waiting=share(machine.memory_waiting_us, machine_before.memory_waiting_us),
            received_bytes=counts.received_bytes - former.received_bytes,
            sent_bytes=counts.sent_bytes - former.sent_bytes,
            watchers=self._local.hub.watchers_count,
            calls=[
                MethodSample(path.rpartition(b"/")[2].decode(), n)
                for n, path in calls[:METHODS]
                if n
            ],
            peers=self._sample_peers(counts, former),
            is_disk_full="disk" in refusals,
            clock_jump_ms=jump_ms if abs(jump_ms) >= JUMP_MS else 0,
            compacted=counts.compacted if counts.compacted != former.compacted else 0,
            is_database_full="quota" in refusals,
            is_corrupt="corrupt" in refusals,
            is_stopped="stopped" in refusals,
            connections=counts.accepted - former.accepted,
            connections_delayed=counts.delayed - former.delayed,
            core_wait=1 + share(machine.measure_core_wait_us(machine_before), 0)
            if any(machine.core_waits_us.values())
            else 0,
            throttled=share(machine.measure_throttle_us(machine_before), 0),
            writes=max(counts.writes - former.writes, 0),
            version=SAMPLE_VERSION,
        )

    def _sample_peers(self, counts: _Counts, former: _Counts) -> list[PeerSample]:
        """The way to each other member, as the leader measures it."""
        found, troubles = [], self._troubles.take()
        for member_id in self._consensus.membership.members:
            if member_id == self._consensus.member_id:
                continue
            peer = self._metrics.peers.get(member_id)
            trips = counts.trips.get(member_id, 0) - former.trips.get(member_id, 0)
            trips_s = counts.trips_s.get(member_id, 0) - former.trips_s.get(member_id, 0)
            trouble = shorten_trouble(troubles.get(member_id, ""))
            if counts.timeouts.get(member_id, 0) > former.timeouts.get(member_id, 0):
                trouble = trouble or TIMED_OUT  # the next connection may stand at once
            mean_us = int(trips_s / trips * 1e6) if trips else 0
            longest_us = _take_peak_us(peer.round_trip) if peer is not None else 0
            found.append(PeerSample(member_id, mean_us, longest_us, trouble))
        return found


def note_disks(sample: MemberSample, sync_s: float, commit_s: float, still_s: float) -> None:
    """Add how long a sync and a commit are open, and leave out what a standstill has made long."""
    if sample.sync_longest_us <= still_s * 1e6:
        rest_us = max(sample.sync_mean_us * sample.syncs - sample.sync_longest_us, 0)
        sample.sync_mean_us = sample.sync_longest_us = rest_us // max(sample.syncs - 1, 1)
    sample.sync_longest_us = max(sample.sync_longest_us, int((sync_s - still_s) * 1e6))
    sample.commit_wait_us = max(int((commit_s - still_s) * 1e6), 0)


def shorten_trouble(text: str) -> str:
    """What a sample keeps of why a peer is not reached: the reason, if its ID and URL do not fit too."""
    found = _BEFORE_REASON.match(text) if len(text) > TROUBLE_CHARS else None
    return text[found.end() if found else 0 :][:TROUBLE_CHARS]


def _take_peak_us(durations: Histogram) -> int:
    """The longest since the last sample. Of the latest ones a busy member keeps too few for that."""
    peak_s, durations.peak = durations.peak, 0.0
    return int(peak_s * 1e6)


def count_writes(state: ReplicatedState) -> int:
    """Revisions of both versions: they only grow, unless a snapshot took their place."""
    return state.kv.revision + state.tree.index


class _Counts:
    """What only grows, at one moment."""

    def __init__(self, state: ReplicatedState, metrics: Metrics) -> None:
        self.leader_changes = max(metrics.leader_changes - 1, 0)  # the first leader is no change
        self.failed = metrics.proposals_failed
        self.writes = count_writes(state)
        self.syncs = metrics.log_sync.count
        self.sync_s = metrics.log_sync.total
        self.trips = {one: peer.round_trip.count for one, peer in metrics.peers.items()}
        self.trips_s = {one: peer.round_trip.total for one, peer in metrics.peers.items()}
        self.timeouts = {one: peer.timeouts for one, peer in metrics.peers.items()}
        self.cpu_s = time.process_time()
        self.received_bytes = metrics.received_bytes
        self.sent_bytes = metrics.sent_bytes
        self.calls = {path: counter.started for path, counter in metrics.methods.items()}
        self.clock_offset_s = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
        self.compacted = state.kv.compact_revision
        self.workers_lost = metrics.workers_lost
        self.accepted = AcceptMetrics.accepted
        self.delayed = AcceptMetrics.delayed
        self.machine: MachineCounters | None = None
        try:
            self.machine = read_counters()
        except NoFilesError:  # callers get none either
            self.delayed += 1
