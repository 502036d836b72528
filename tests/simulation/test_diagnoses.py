"""``diagnose`` names what was planted, at its time, and nothing else; and calls no bad time quiet."""

from __future__ import annotations

import random
from itertools import pairwise
from pathlib import Path

import pytest

from raftkvctl.cluster import causes
from raftkvctl.cluster.clocks import find_usual_clock
from raftkvctl.cluster.diagnosing import (
    QUIET,
    conclude,
    list_known,
    list_notes,
    list_problems,
    select_problems,
)
from raftkvctl.cluster.diagnosis import GAP_MS, Problem
from tests.kit.sweeps import SWEEP, list_seeds
from tests.simulation.diagnoses.history import EPOCH_S, STILL, UNHEARD, Fault, History, plant

pytestmark = pytest.mark.long

SEEDS = 12 * SWEEP
SAMPLE_S = 7
"""An interval, and the longest turn that may end it."""
AWAY = STILL | UNHEARD
MEANWHILE_S = 15 + SAMPLE_S
REASONS = {
    causes.RESTART: {"down"},
    causes.STOOD_STILL: {"frozen", "asleep"},
    causes.DISK_SLOW: {"slow disk", "hung write"},
    causes.DISK_FULL: {"full disk"},
    causes.DATABASE_FULL: {"quota"},
    causes.CORRUPT: {"corrupt"},
    causes.STOPPED: {"taken over"},
    causes.LINK: {"slow link", "cut"},
    causes.UPLINK: {"slow link", "cut"},
    causes.CERTIFICATE: {"refused"},
    causes.CONNECTIONS: {"handshakes"},
    causes.OTHER_PROGRAMS: {"hogs"},
    causes.THROTTLED: {"throttled"},
    causes.CLOCK: {"clock"},
    causes.CLOCK_WRONG: {"clock"},
    causes.UNREACHABLE: {*AWAY, "added"},
    causes.REMOVED: AWAY,
    causes.NO_LEADER: AWAY,
    causes.LATE_ANSWERS: {*AWAY, "slow link", "handshakes", "hogs", "throttled"},
    causes.UNCLEAR: {"handshakes", "frozen", "hung worker"},
    causes.OWN_WORK: {"catching up"},
    causes.UNRECORDED: {"full disk", "clock"},
}
"""The faults for which a cause may be named."""
VAGUE = (causes.NO_LEADER, causes.LATE_ANSWERS, causes.UNCLEAR, causes.UNRECORDED)


class Case:
    """A history and its diagnosis."""

    def __init__(self, history: History, until_s: float) -> None:
        self.history, self.faults = history, history.faults
        self.members = history.play(until_s)
        self.missing = [one.name for one in self.members if one.ahead_ms is None]
        self.zero_ms = 1000 * EPOCH_S + find_usual_clock(self.members)
        self.now_ms = self.find_ms(history.now_s)
        self.problems = list_problems(self.members, self.now_ms)

    def find_ms(self, at_s: float) -> int:
        return self.zero_ms + int(1000 * at_s)

    def find_span(self, problem: Problem) -> tuple[float, float]:
        return (problem.began_ms - self.zero_ms) / 1000, (problem.ended_ms - self.zero_ms) / 1000

    def list_faults(self, kinds: set[str], member: int = 0) -> list[Fault]:
        return [one for one in self.faults if one.kind in kinds and member in (0, one.member)]

    def has_sure_times(self) -> bool:
        """Not if a clock was set and no sample may be left of that, or if it looks like a pause."""
        for clock in self.list_faults({"clock"}):
            is_last = clock.ended_s > self.history.now_s
            if is_last and clock.began_s > 600 and self.zero_ms > 1000 * EPOCH_S:
                return False
            if not is_last and clock.ended_s > self.history.now_s - SAMPLE_S:
                return False
            stops = self.list_faults({"down", "asleep"}, clock.member)
            if stops and (
                abs(clock.size_s) < 100 or self.list_faults({"full disk"}, clock.member)
            ):
                return False
            for one in self.list_faults(STILL, clock.member) if stops else ():
                if any(one.touches(at, at, SAMPLE_S) for at in (clock.began_s, clock.ended_s)):
                    return False
        return True

    def check_nothing_is_invented(self) -> None:
        for problem in self.problems:
            first_s, last_s = self.find_span(problem)
            reasons = [one for one in self.faults if is_reason(one, problem)]
            assert any(one.touches(first_s, last_s, SAMPLE_S) for one in reasons), problem
            # Where a member notes nothing, its interval or its absence is longer.
            reasons += self.list_faults(STILL)
            if problem.cause is causes.RESTART:
                reasons += self.list_faults({"full disk"})
            if problem.cause is causes.LINK:
                reasons += self.list_faults(REASONS[causes.LATE_ANSWERS])
            for at_s in (first_s, last_s):
                assert any(one.touches(at_s, at_s, SAMPLE_S + 2) for one in reasons), problem

    def check_elections(self) -> None:
        steps = pairwise(self.history.leaders)
        times_s = [at_s for (_, former), (at_s, one) in steps if one not in (0, former)]
        for problem in self.problems:
            first_s, last_s = self.find_span(problem)
            is_near = any(first_s - MEANWHILE_S < one < last_s + MEANWHILE_S for one in times_s)
            assert is_near or not problem.leader_changes, problem

    def check_absent_leaders(self) -> None:
        for problem in self.problems:
            if problem.cause is causes.NO_LEADER and "five seconds" in problem.evidence:
                first_s, last_s = self.find_span(problem)
                times_s = self.history.members[int(problem.member[1:])].led_s
                within = [one for one in times_s if first_s < one < last_s]
                gaps_s = (b - a for a, b in pairwise([first_s, *within, last_s]))
                assert max(gaps_s) > 4.5, problem

    def list_moments(self, fault: Fault) -> list[float]:
        """Of a fault, but for the time that no sample has yet."""
        if fault.kind in ("added", "removed", "lead"):
            return []
        moments = [fault.began_s + 0.5]
        if fault.kind != "clock" and fault.ended_s - fault.began_s > 10:
            moments = list(range(int(fault.began_s) + 6, int(fault.ended_s) - 4, 5))
        gone_s = [one.began_s for one in self.list_faults({"removed"}, fault.member)]
        return [one for one in moments if one < min([self.history.now_s, *gone_s]) - 2 * SAMPLE_S]

    def is_hidden(self, fault: Fault, at_s: float) -> bool:
        """Whether the manual allows that another fault is named in its place."""
        member = self.history.members.get(fault.member)
        is_shared = fault.kind in ("slow link", "cut", "quota", "corrupt", "taken over")
        leaders = {one for when_s, one in self.history.leaders if abs(when_s - at_s) < SAMPLE_S}
        is_unsampled = fault.kind == "asleep" and fault.ended_s > self.history.now_s - SAMPLE_S
        if member is None or self.missing or is_unsampled:
            return True
        if is_shared and (len(leaders) > 1 or not leaders <= self.history.members.keys()):
            return True
        kinds = {*STILL, "handshakes", *((*UNHEARD, "hogs", "slow link") if is_shared else ())}
        if fault.kind in ("slow disk", "slow link", "hogs"):
            kinds |= {"throttled"}
        if fault.kind == "frozen":
            kinds |= {"throttled", "hung write"}
        who = 0 if is_shared else fault.member
        if self.list_faults({"down"}, who):  # samples that were in memory only are lost
            kinds |= {"full disk"}
        first_s, last_s = (fault.began_s, fault.ended_s) if fault.kind in STILL else (at_s, at_s)
        if fault.kind == "full disk" and "full disk" in kinds:
            return True
        others = (one for one in self.list_faults(kinds, who) if one is not fault)
        return any(one.touches(first_s, last_s, 2 * SAMPLE_S) for one in others)

    def check_all_is_named(self) -> None:
        for fault in self.faults:
            named = [p for p in self.problems if is_reason(fault, p) and p.cause not in VAGUE]
            if fault.kind == "hung worker":
                named = [one for one in self.problems if "worker" in one.evidence]
            if fault.kind in STILL:
                named = [one for one in named if not one.other]
            for at_s in self.list_moments(fault):
                found = select_problems(named, self.find_ms(at_s - 2), self.find_ms(at_s))
                assert found or self.is_hidden(fault, at_s), (fault, at_s)

    def is_quiet(self, first_s: float, last_s: float) -> bool:
        span = self.find_ms(first_s), self.find_ms(last_s)
        text = conclude(self.members, list_known(self.members, *span, self.now_ms), self.missing)
        return not select_problems(self.problems, *span) and text.startswith(QUIET)

    def check_quiet_times(self) -> None:
        for fault in self.faults:
            for at_s in self.list_moments(fault):
                for before_s, after_s in ((2, SAMPLE_S), (600, SAMPLE_S), (2, 600)):
                    assert not self.is_quiet(at_s - before_s, at_s + after_s), (fault, at_s)
        if not (self.missing or self.list_faults({"removed"})):
            for at_s in range(10, int(self.history.now_s) - 10, 10):
                is_near = any(one.touches(at_s, at_s + 10, GAP_MS / 1000) for one in self.faults)
                assert is_near or self.is_quiet(at_s, at_s + 10), at_s

    def check(self) -> None:
        if any(map(self.list_moments, self.faults)):
            assert not self.is_quiet(-86_000, self.history.now_s)
        assert all(one.began_ms <= one.ended_ms <= self.now_ms + 2000 for one in self.problems)
        if self.has_sure_times():
            self.check_elections()
            self.check_absent_leaders()
            self.check_nothing_is_invented()
            self.check_all_is_named()
            self.check_quiet_times()


def is_reason(fault: Fault, problem: Problem) -> bool:
    is_of_all = problem.cause.is_shared or problem.cause is causes.NO_LEADER
    is_there = {f"m{fault.member}", str(fault.member)} & {problem.member, problem.other}
    return fault.kind in REASONS.get(problem.cause, ()) and bool(is_of_all or is_there)


def draw(seed: int, folder: Path) -> Case:
    rng = random.Random(seed)
    size, first_s = rng.choice((1, 3, 3, 3, 5)), 620 if seed % 10 == 0 else 30
    history = History(rng, size, plant(rng, size, first_s), folder)
    return Case(history, first_s + rng.uniform(80, 150))


@pytest.mark.parametrize("seed", list_seeds(SEEDS))
def test_a_history(seed: int, tmp_path: Path) -> None:
    draw(seed, tmp_path).check()


@pytest.mark.parametrize("seed", list_seeds(SEEDS // 3))
def test_no_absences_bring_an_alarm_back(seed: int, tmp_path: Path) -> None:
    rng = random.Random(seed)
    began_s, kind = rng.uniform(15, 40), rng.choice(("quota", "corrupt"))
    faults = [alarm := Fault(kind, 1, began_s, began_s + rng.choice((8, 30)))]
    for member in (1, 2, 3):
        for kind in rng.sample(("down", "cut", "frozen"), rng.choice((0, 1, 1, 2))):
            began_s = rng.uniform(20, 90)
            faults.append(Fault(kind, member, began_s, began_s + rng.choice((8, 40, 60))))
    case = Case(History(rng, 3, faults, tmp_path), 170)
    for problem in (one for one in case.problems if one.cause.is_shared):
        assert alarm.touches(*case.find_span(problem), SAMPLE_S), problem


@pytest.mark.parametrize("seed", list_seeds(SEEDS // 3))
def test_a_link_that_flaps(seed: int, tmp_path: Path) -> None:
    rng, faults, at_s = random.Random(seed), [], 20.0
    while at_s < 80:
        faults.append(cut := Fault("cut", 2, at_s, at_s + rng.uniform(2, 4.5)))
        at_s = cut.ended_s + rng.uniform(0.5, 3)
    case = Case(History(rng, 3, faults, tmp_path), 110)
    case.check_elections()
    case.check_absent_leaders()
    case.check_nothing_is_invented()


@pytest.mark.parametrize("began_s", range(30, 35))
def test_a_leader_whose_connections_time_out_was_not_reached(began_s: int, tmp_path: Path) -> None:
    faults = [Fault("swallowed", 1, began_s, began_s + 10)]
    case = Case(History(random.Random(0), 3, faults, tmp_path), 70)
    case.check_nothing_is_invented()
    unreached = [one for one in case.problems if one.cause is causes.UNREACHABLE]
    assert {one.member for one in unreached} == {"m1", "m2", "m3"}
    assert all(one.leader_changes for one in unreached)
    assert all(case.find_span(one)[0] <= began_s + 0.5 for one in unreached)


def test_a_clock_that_goes_back_in_an_absence_hides_no_restart(tmp_path: Path) -> None:
    faults = [Fault("down", 1, 57, 97), Fault("clock", 1, 89, 999, -3600)]
    case = Case(History(random.Random(0), 1, faults, tmp_path), 160)
    (problem,) = case.problems
    assert problem.cause is causes.RESTART
    assert case.find_span(problem) == pytest.approx((97, 97), abs=1)


def test_a_member_that_was_paused_is_no_witness_against_an_alarm(tmp_path: Path) -> None:
    faults = [Fault("frozen", 3, 30, 90), Fault("quota", 1, 40, 50), Fault("lead", 2, 70, 71)]
    case = Case(History(random.Random(0), 3, faults, tmp_path), 120)
    (problem,) = (one for one in case.problems if one.cause is causes.DATABASE_FULL)
    assert case.find_span(problem) == pytest.approx((40, 50), abs=SAMPLE_S)


STORIES: dict[str, list[tuple]] = {
    "a slow link after a clock went back": [("clock", 1, 30, 999, -3600), ("slow link", 2, 50, 62, 0.08)],
    "a slow link and a new leader": [("slow link", 2, 30, 999, 0.08), ("lead", 2, 60, 61)],
    "trips that outlast a heartbeat": [("slow link", 2, 30, 90, 0.28)],
    "a pause within a slow link": [("slow link", 2, 30, 100, 0.08), ("frozen", 2, 40, 43)],
    "a pause beside a slow disk": [("slow disk", 2, 30, 100, 0.08), ("frozen", 2, 50, 70)],
    "a pause beside other programs": [("hogs", 2, 30, 100, 0.08), ("frozen", 2, 50, 53)],
    "a pause of who was removed since": [("frozen", 2, 30, 33), ("removed", 2, 60, 999)],
    "a full disk of who was removed since": [("full disk", 2, 30, 45), ("removed", 2, 90, 999)],
    "a short cut of the leader": [("cut", 1, 30, 31)],
    "a follower that is refused for a while": [("refused", 2, 30, 55)],
    "a long cut of the leader": [("cut", 1, 30, 70)],
    "an election that one hears of late": [("cut", 1, 30, 80), ("full disk", 2, 78, 90)],
    "a busy follower": [("handshakes", 2, 30, 60, 1.5)],
    "a follower that hears of its leader again": [("cut", 2, 30, 50)],
    "a member that is busy without clients": [("catching up", 2, 30, 60)],
    "a hung worker": [("hung worker", 2, 30, 90)],
    "a hung worker beside other programs": [("hung worker", 2, 30, 90), ("hogs", 2, 80, 100, 0.08)],
    "a limit of processor time": [("throttled", 2, 30, 70, 0.08)],
    "a limit that no timer feels": [("throttled", 2, 30, 70, 0.002)],
    "a log write that hangs": [("hung write", 2, 30, 33)],
    "a suspended machine": [("asleep", 2, 30, 70)],
    "a suspension amid slow round trips": [("slow link", 2, 40, 47, 0.28), ("asleep", 1, 44, 84)],
    "a suspension of who is asked": [("asleep", 1, 30.6, 70.6), ("asleep", 3, 66.9, 74.9)],
    "a suspension after late answers": [("throttled", 2, 51, 63, 0.002), ("asleep", 1, 57, 97)],
    "an alarm that ends while one is cut off": [("quota", 1, 30, 45), ("cut", 2, 40, 999)],
    "an alarm that ends while the leader is cut off": [("corrupt", 1, 30, 45), ("cut", 1, 40, 100)],
    "an ended alarm, and later no quorum": [("quota", 1, 20, 35), ("cut", 2, 30, 999), ("down", 3, 70, 100)],
    "who missed an alarm's end starts alone": [("quota", 1, 20, 35), ("down", 2, 30, 75), ("down", 1, 70, 100), ("down", 3, 70, 100)],
    "who missed an alarm's end starts first": [("quota", 1, 20, 35), ("down", 2, 30, 99), ("down", 1, 70, 100), ("down", 3, 70, 100)],
    "an alarm that outlasts the quorum": [("cut", 2, 20, 999), ("quota", 1, 59, 999), ("down", 3, 60, 999)],
    "a standby that takes over": [("taken over", 1, 30, 999)],
    "damage, and later a standby": [("corrupt", 1, 30, 45), ("taken over", 1, 80, 999)],
}  # fmt: skip


@pytest.mark.parametrize("name", STORIES)
def test_a_story(name: str, tmp_path: Path) -> None:
    faults = [Fault(*one) for one in STORIES[name]]
    case = Case(History(random.Random(0), 3, faults, tmp_path), 120)
    case.check()
    known = list_known(case.members, 0, case.now_ms, case.now_ms)
    assert not any("No cause" in one for one in list_notes(case.members, known, case.problems))
