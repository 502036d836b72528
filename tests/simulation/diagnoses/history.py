"""Some minutes of a cluster with planted faults, noted by real recorders in real files.

Raft, the network and the kernel are models. Times are seconds since the cluster began.
"""

from __future__ import annotations

import random
from collections import defaultdict, deque
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdwire.messages import AlarmType
from etcdwire.own_services.standby import STOP_MARK
from raftkv.api.admission import Mode
from raftkv.api.measures.counters import Metrics
from raftkv.api.services import new_method_counters
from raftkv.replica.state.standby import Phase
from raftkv.server.peers.peers import Peers
from raftkv.server.samples import recorder
from raftkv.server.samples.machine import MachineCounters
from raftkv.server.samples.recorder import LOOK_S, Recorder
from raftkv.server.samples.standstills import Standstills
from raftkv.store.upkeep.alarms import Alarms
from raftkv.values import MemberId
from raftkvctl.cluster.diagnosing import END_MS
from raftkvctl.cluster.diagnosis import MemberHistory

EPOCH_S = 1_797_552_000 + 4000
"""Early in a day, so that most files of samples are short."""
STEP_S = LOOK_S + 1 / 1024
"""Timers are a little late."""
ELECTION_S = 1.5
KINDS: dict[str, tuple[tuple[float, ...], tuple[float, ...]]] = {
    "down": ((1, 8, 40), (0,)),
    "frozen": ((3, 8, 40), (0,)),
    "asleep": ((8, 40), (0,)),
    "slow disk": ((12, 40), (0.08, 0.2)),
    "full disk": ((1, 12, 40), (0,)),
    "quota": ((1, 30), (0,)),
    "corrupt": ((1, 30), (0,)),
    "slow link": ((12, 70), (0.08, 0.28, 0.53)),
    "cut": ((1, 12, 70), (0,)),
    "refused": ((1, 12, 70), (0,)),
    "handshakes": ((12, 30), (0.5, 1.5)),
    "hogs": ((12, 70), (0.08,)),
    "throttled": ((12, 70), (0.002, 0.08)),
    "hung write": ((3, 8, 40), (0,)),
    "clock": ((12, 40, 9999), (-90_000, -3600, -62, -9, 9, 62, 3600, 90_000)),
    "removed": ((9999,), (0,)),
    "added": ((0,), (0,)),
    "lead": ((STEP_S,), (0,)),
}
"""How long each may last, and the seconds of a sync, a round trip, a turn or a clock's error."""
ALARMS = {
    "quota": (1, AlarmType.NOSPACE),
    "corrupt": (1, AlarmType.CORRUPT),
    "taken over": (STOP_MARK << 48, AlarmType.CORRUPT),
}
STILL = {"down", "frozen", "asleep", "removed"}
UNHEARD = {"cut", "swallowed", "refused"}
"""The others turn the certificate of a refused member away, while their own connections stand."""


@dataclass(frozen=True)
class Fault:
    kind: str
    member: int
    began_s: float
    ended_s: float
    size_s: float = 0

    def touches(self, first_s: float, last_s: float, slack_s: float = 0) -> bool:
        return self.began_s - slack_s <= last_s and first_s <= self.ended_s + slack_s


def plant(rng: random.Random, size: int, first_s: float) -> list[Fault]:
    """Few kinds at few members, so that they meet."""
    faults: dict[tuple[str, int], Fault] = {}
    kinds = [*rng.sample(list(KINDS), 3), rng.choice(("clock", "down", "frozen", "slow link"))]
    for _ in range(rng.choice((0, 1, 2, 3, 4, 6))):
        kind, member = rng.choice(kinds), min(rng.choice((1, 1, 2, 2, 3)), size)
        if size < 3 and kind in ("slow link", *UNHEARD, "removed", "added", "lead"):
            continue
        member = {"added": size + 1, "removed": 2, "clock": 1}.get(kind, member)
        lasts_s, size_s = map(rng.choice, KINDS[kind])
        began_s = round(first_s + rng.uniform(0, 70), 2)
        faults[kind, member] = Fault(kind, member, began_s, began_s + lasts_s, size_s)
    return list(faults.values())


class SteppedRecorder(Recorder):
    """Without threads and timers."""

    def __init__(self, member: Any, file: Path) -> None:
        super().__init__(
            member, member.state, member.local, member.metrics, member, member, member, file
        )
        self._standstills = Standstills(member.monotonic)
        self._due_s = member.monotonic() + LOOK_S

    def step(self, *, turns: bool, can_write: bool) -> None:
        self._standstills.beat()
        if turns:
            self._look()
        while not self._to_write.empty():
            if (write := self._to_write.get()) and can_write:
                write()

    def close(self) -> None:
        assert self._ring is not None
        assert self._times is not None
        self._ring.close()
        self._times._ring.close()


class Member:
    """What a recorder sees: its host, and that machine's clocks and counters."""

    CLOCK_BOOTTIME = 0

    def __init__(self, history: History, member_id: int) -> None:
        self.history, self.member_id = history, member_id
        self.recorder: SteppedRecorder | None = None
        self.metrics: Any = Metrics(new_method_counters())
        self.faults: dict[str, float] = {}
        """The size of each that it has now."""
        self.led_s: list[float] = []
        """The moments at which it knew a leader."""
        self.term = self.leader_id = self.accepted = self.delayed = 0
        self.slept_s = self.cpu_s = self.core_wait_s = self.turned_s = self.late_s = 0.0
        self.hung_s = self.writing_s = self.throttled_s = 0.0
        self.status = SimpleNamespace(last_index=0)
        self.mode, self.turns = Mode.NORMAL, False
        self.membership = history
        self.local = SimpleNamespace(counts_v2={}, hub=SimpleNamespace(watchers_count=0))
        self.state = SimpleNamespace(
            alarms=Alarms(),
            kv=SimpleNamespace(revision=1, compact_revision=0),
            tree=SimpleNamespace(index=0),
            standby=SimpleNamespace(number=0, promoted_at=0, phase=Phase.PRIMARY),
        )

    def monotonic(self) -> float:
        return self.clock_gettime(0) - self.slept_s

    def clock_gettime(self, _: int) -> float:
        return self.history.now_s + self.late_s

    def time(self) -> float:
        return EPOCH_S + self.clock_gettime(0) + self.faults.get("clock", 0)

    def process_time(self) -> float:
        return self.cpu_s

    def read_counters(self) -> MachineCounters:
        return MachineCounters(
            core_waits_us={"loop": 1 + int(self.core_wait_s * 1e6)},
            throttles_us={Path(): int(self.throttled_s * 1e6)},
        )

    def call_later(self, *_: object) -> None:
        """``step`` calls."""

    def trouble(self, member_id: int) -> str:
        if "down" in self.history.members[member_id].faults:
            return "Connection refused"
        return "certificate is revoked" if "refused" in self.faults else ""

    def accept(self, member_id: int) -> None:
        """Another member connects anew."""
        peers: Any = SimpleNamespace(
            metrics=self.metrics,
            membership=self.membership,
            _incoming=defaultdict(dict),
            _told={},
            _links={},
        )
        Peers.incoming_opened(peers, MemberId(member_id), (), lambda: None, None)

    def stop(self) -> None:
        if self.recorder is not None:
            self.recorder.close()
            self.recorder = None

    def step(self) -> None:
        history, faults, self.turns = self.history, self.faults, False
        self.slept_s += STEP_S * ("asleep" in faults)
        if "down" in faults:
            self.stop()
        if STILL & faults.keys():
            return
        vars(recorder).update(time=self, AcceptMetrics=self, read_counters=self.read_counters)
        if self.recorder is None:
            self.metrics, self.leader_id, self.writing_s = Metrics(new_method_counters()), 0, 0.0
            self.recorder = SteppedRecorder(self, history.folder / f"m{self.member_id}")
        self.mode = Mode.DISK_FULL if "full disk" in faults else Mode.NORMAL
        self.cpu_s += STEP_S * (0.9 if {"handshakes", "catching up"} & faults.keys() else 0.02)
        if "hung worker" in faults:
            self.hung_s += STEP_S
        elif self.hung_s:
            self.metrics.worker_lag_s, self.hung_s = self.hung_s, 0.0
        self.accepted += 100 * ("handshakes" in faults)
        self.core_wait_s += STEP_S * (0.35 if "hogs" in faults else 0.002)
        self.core_wait_s += STEP_S * 0.6 * ("throttled" in faults)
        self.throttled_s += STEP_S * 0.4 * ("throttled" in faults)
        self.late_s = history.rng.choice((0, faults.get("hogs", faults.get("throttled", 0.002))))
        self.turns = history.now_s - self.turned_s >= faults.get("handshakes", 0)
        if self.turns:
            self.turned_s = history.now_s
            self._write_log()
            self._learn_leader()
        self.recorder.step(turns=self.turns, can_write=self.mode is Mode.NORMAL)

    def _write_log(self) -> None:
        """As the log's thread does: a write that hangs is timed only when it has ended."""
        self.status.last_index += 1
        if "hung write" in self.faults:
            self.writing_s = self.writing_s or self.monotonic()
            return
        if self.writing_s:
            self.metrics.log_sync.note_peak(self.monotonic() - self.writing_s)
            self.writing_s = 0.0
        self.metrics.log_sync.observe(self.faults.get("slow disk", 0.001))

    def _learn_leader(self) -> None:
        history = self.history
        leader_id = history.leader_id if history.is_present(self.member_id) else 0
        if not UNHEARD & self.faults.keys() and history.leader_id:
            self.state.alarms = Alarms(history.alarms.active)
        if leader_id:
            self.led_s.append(history.now_s)
        if (leader_id, history.term) != (self.leader_id, self.term):
            self.leader_id, self.term = leader_id, history.term
            self.metrics.leader_changes += bool(leader_id)
            for peer in self.metrics.peers.values():
                peer.forget_unanswered()


class History:
    """A cluster, and what is done to it."""

    def __init__(self, rng: random.Random, size: int, faults: list[Fault], folder: Path) -> None:
        self.rng, self.faults, self.folder = rng, faults, folder
        self.now_s = 0.0
        self.term = self.leader_id = 1
        self.alarms = Alarms()
        self.members = {one: Member(self, one) for one in range(1, size + 1)}
        self.leaders: list[tuple[float, int]] = []
        self._starts_s = {one: rng.uniform(0, 5) for one in self.members}
        self._heard_s: dict[int, float] = defaultdict(float)
        self._beats: dict[int, deque[tuple[float, int]]] = defaultdict(deque)
        """When those left that a member has not answered, and their rounds of reads."""

    def play(self, until_s: float) -> list[MemberHistory]:
        """What the members answer at the end."""
        with pytest.MonkeyPatch.context() as patch:
            for name in ("time", "AcceptMetrics", "read_counters"):
                patch.setattr(recorder, name, None)  # each member puts its own there
            try:
                while self.now_s < until_s:
                    self._step()
                return [self._ask(member) for member in self.members.values()]
            finally:
                for member in self.members.values():
                    member.stop()

    def is_present(self, member_id: int) -> bool:
        return self.now_s - self._heard_s[member_id] < ELECTION_S

    def _ask(self, member: Member) -> MemberHistory:
        found = MemberHistory(f"m{member.member_id}", member.member_id)
        if member.recorder is not None and not STILL & member.faults.keys():
            found.ahead_ms = int(1000 * member.faults.get("clock", 0))
            found.is_just_started = member.recorder.is_just_started
            found.samples = member.recorder.read(0, END_MS)
        return found

    def _step(self) -> None:
        self.now_s += STEP_S
        for one in self.faults:
            if (
                one.kind == "added"
                and one.began_s <= self.now_s
                and one.member not in self.members
            ):
                self.members[one.member] = Member(self, one.member)
        active = [one for one in self.faults if one.began_s <= self.now_s < one.ended_s]
        for kind, alarm in ALARMS.items():
            is_on = any(one.kind == kind for one in active)
            if is_on != (alarm in self.alarms.active):
                # A planted fault keeps its times, although no alarm changes without a leader.
                told = () if self.leader_id else self.members.values()
                for alarms in (self.alarms, *(one.state.alarms for one in told)):
                    (alarms.activate if is_on else alarms.deactivate)(*alarm)
        for member_id, member in list(self.members.items()):
            was_refused, was_swallowed = (one in member.faults for one in ("refused", "swallowed"))
            member.faults = {one.kind: one.size_s for one in active if one.member == member_id}
            if was_refused and "refused" not in member.faults:
                for other in self.members.values():
                    other.accept(member_id)
            if was_swallowed and "swallowed" not in member.faults:
                self._time_out(member)
            if "removed" in member.faults:
                self.members.pop(member_id).stop()
            elif not (STILL | UNHEARD) & member.faults.keys():
                self._heard_s[member_id] = self.now_s
        self._elect()
        for member_id, member in self.members.items():
            if self.now_s >= self._starts_s.get(member_id, 0):
                member.step()
        leader = self.members.get(self.leader_id)
        for member in self.members.values():
            if leader is not None and member is not leader and self.now_s > 5:
                self._beat(leader, member)

    def _time_out(self, member: Member) -> None:
        """The kernels give up the connections of a member just when new ones can be made."""
        self._beats[member.member_id].clear()
        for other in (one for one in self.members.values() if one is not member):
            for own, to in ((member, other), (other, member)):
                own.metrics.peer(to.member_id).timeouts += 1
                own.accept(to.member_id)

    def _elect(self) -> None:
        present = [one for one in self.members if self.is_present(one)]
        wanted = [one for one in present if "lead" in self.members[one].faults]
        leader_id = 0
        if 2 * len(present) > len(self.members):
            leader_id = next(one for one in (*wanted, self.leader_id, *present) if one in present)
        if leader_id != self.leader_id:
            self.leader_id, self.term = leader_id, self.term + 1
            self._beats.clear()
        self.leaders.append((self.now_s, leader_id))

    def _beat(self, leader: Member, other: Member) -> None:
        """Send a heartbeat, and take the answers that arrive before the next."""
        peer, beats = leader.metrics.peer(other.member_id), self._beats[other.member_id]
        faults = leader.faults | other.faults
        if "down" in faults or "refused" in leader.faults:
            peer.forget_unanswered()
            beats.clear()
            return
        if leader.turns:
            peer.begin_trip(int(self.now_s), self.now_s)
            beats.append((self.now_s, int(self.now_s)))
        if "refused" in faults:
            beats.clear()
        if {*STILL, "cut", "swallowed"} & faults.keys() or not other.turns:
            return
        trip_s = faults.get("slow link", 0.001) + other.late_s + 0.08 * ("throttled" in faults)
        while beats and beats[0][0] + trip_s < self.now_s + STEP_S:
            sent_s, round_id = beats.popleft()
            took_s = peer.end_trip(round_id, max(sent_s + trip_s, self.now_s))
            if took_s is not None:
                peer.round_trip.observe(took_s)
                peer.samples.append((leader.time(), took_s))
