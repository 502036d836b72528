"""Members whose clock is or was wrong: their samples get the time of the others.

Within one run of a member, its uptime orders the samples whatever the clock did. Runs are then put
one before the other, from the present backwards.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import accumulate, zip_longest
from operator import attrgetter
from typing import Final

from etcdwire.own_services.samples import MemberSample
from raftkvctl.cluster.causes import CLOCK_WRONG, RESTART
from raftkvctl.cluster.diagnosis import GAP_MS, MemberHistory, Problem
from raftkvctl.cluster.links import SKEW_MS

WRONG_CLOCK_MS: Final = 5000
SYNCHRONISED_MS: Final = 600_000
"""A machine that starts with a wrong clock has the right time after so long."""
SAME_START_MS: Final = 1000
LEFT_OUT: Final = "its earlier samples are left out, as its clock has gone back since"
_UPTIME: Final = attrgetter("uptime_ms")
_ENDED: Final = attrgetter("ended_ms")


def find_usual_clock(members: Sequence[MemberHistory]) -> int:
    """By how many milliseconds most members' clocks are ahead of who asks, who decides a tie."""
    told = sorted(one.ahead_ms for one in members if one.ahead_ms is not None)
    return min(told[(len(told) - 1) // 2], told[len(told) // 2], key=abs) if told else 0


def compare_clocks(members: Sequence[MemberHistory], now_ms: int) -> list[Problem]:
    """Name the clocks that differ from most others', and give their samples the time of these.

    Also name a restart of which no sample is left to tell.
    """
    usual_ms = find_usual_clock(members)
    found = []
    for member in members:
        ahead_ms = member.ahead_ms - usual_ms if member.ahead_ms is not None else 0
        if abs(ahead_ms) >= WRONG_CLOCK_MS:
            text = f"it is {abs(ahead_ms) / 1000:.0f} s {'ahead' if ahead_ms > 0 else 'behind'}"
            found.append(Problem(CLOCK_WRONG, member.name, "", now_ms, now_ms, text, 1))
        _correct_late_readings(member.samples)
        all_runs = _list_runs(member.samples)
        runs = _place_runs(all_runs, ahead_ms if abs(ahead_ms) >= SKEW_MS else 0, now_ms)
        _restore_pauses(runs)
        if len(runs) == 1 < len(all_runs) and not member.is_just_started:
            start_ms = _find_start_ms(runs[0].samples[0])
            found.append(Problem(RESTART, member.name, "", start_ms, start_ms, LEFT_OUT, 1))
        member.samples = sorted((one for run in runs for one in run.samples), key=_ENDED)
    return found


class _Run:
    """The samples between a start and a stop, all by one clock."""

    def __init__(self, samples: Sequence[MemberSample]) -> None:
        self.samples = sorted(samples, key=_UPTIME)
        self.jumps = [one for one in reversed(self.samples) if _is_set(one)]
        """The latest first."""
        self.errors_ms = list(accumulate(one.clock_jump_ms for one in self.jumps))
        """Of its last clock, if the one before each of these jumps was right."""
        self.error_ms = 0
        """The one that it is corrected by."""

    @property
    def began_ms(self) -> int:
        return self.samples[0].ended_ms - self.samples[0].interval_ms

    @property
    def ended_ms(self) -> int:
        return self.samples[-1].ended_ms


def _is_set(sample: MemberSample) -> bool:
    """Small steps long after a start make up for a drift, which earlier samples did not have."""
    least_ms = SAME_START_MS if sample.uptime_ms <= SYNCHRONISED_MS else WRONG_CLOCK_MS
    return abs(sample.clock_jump_ms) >= least_ms


def _find_start_ms(sample: MemberSample) -> int:
    return sample.ended_ms - sample.uptime_ms


def _correct_late_readings(samples: Sequence[MemberSample]) -> None:
    """A member may be held up between reading its uptime and its clock."""
    for former, one, later in zip(samples, samples[1:], samples[2:], strict=False):
        start_ms = _find_start_ms(former)
        is_between = former.uptime_ms < one.uptime_ms < later.uptime_ms and not one.clock_jump_ms
        if is_between and abs(_find_start_ms(later) - start_ms) < SAME_START_MS:
            late_ms = _find_start_ms(one) - start_ms
            one.ended_ms -= late_ms if late_ms >= SAME_START_MS else 0


def _list_runs(samples: Sequence[MemberSample]) -> list[_Run]:
    """Group samples by when the member started, and give them the last clock of their run."""
    groups: list[list[MemberSample]] = []
    starts_ms: list[int] = []  # the latest of each group
    for one in sorted(samples, key=_find_start_ms):
        if not groups or _find_start_ms(one) - starts_ms[-1] >= SAME_START_MS:
            groups.append([])
            starts_ms.append(0)
        groups[-1].append(one)
        starts_ms[-1] = _find_start_ms(one)
    jumps = [(one, group) for group in groups for one in group if one.clock_jump_ms]
    for jump, group in sorted(jumps, key=lambda pair: pair[0].uptime_ms):
        start_ms = _find_start_ms(jump) - jump.clock_jump_ms
        at = bisect_right(starts_ms, start_ms - SAME_START_MS)
        if at == len(groups) or groups[at] is group:
            continue
        earlier = [one for one in groups[at] if one.uptime_ms < jump.uptime_ms]
        if any(abs(_find_start_ms(one) - start_ms) < SAME_START_MS for one in earlier):
            groups[at][:] = [one for one in groups[at] if one.uptime_ms >= jump.uptime_ms]
            group.extend(earlier)
            _shift(earlier, jump.clock_jump_ms if _is_set(jump) else 0)
    return [_Run(group) for group in groups if group]


def _shift(samples: Sequence[MemberSample], by_ms: int) -> None:
    for sample in samples if by_ms else ():
        sample.ended_ms += by_ms


def _place_runs(runs: Sequence[_Run], ahead_ms: int, now_ms: int) -> list[_Run]:
    """Correct them, the latest first. One whose time is nowhere free is left out."""
    left, placed = sorted(runs, key=_ENDED), []
    with_jumps = [run for run in runs if run.jumps]
    known_ms = [ahead_ms, *(error for run in with_jumps for error in run.errors_ms)]
    until_ms, next_ms = now_ms + SKEW_MS, ahead_ms
    while left:
        is_known = any(abs(next_ms - one) < WRONG_CLOCK_MS for one in known_ms)
        places = [bisect_right(left, until_ms + one, key=_ENDED) for one in (next_ms, 0)]
        near = [run for at in places for run in left[max(at - 1, 0) : at + 1]]
        choices = [
            (until_ms - run.ended_ms + error_ms - GAP_MS * (error_ms == next_ms), error_ms, run)
            for run in (*near, *with_jumps)
            for error_ms in _list_errors(run, until_ms, next_ms, is_known=is_known)
        ]
        if not choices:
            break
        _, error_ms, run = min(choices, key=lambda choice: choice[0])  # the shortest absence
        del left[left.index(run, bisect_left(left, run.ended_ms, key=_ENDED))]
        with_jumps = [one for one in with_jumps if one is not run]
        run.error_ms = error_ms
        _shift(run.samples, -error_ms)
        placed.append(run)
        until_ms = run.began_ms + SKEW_MS
        next_ms = error_ms - sum(one.clock_jump_ms for one in run.jumps)
    return placed


def _list_errors(run: _Run, until_ms: int, next_ms: int, *, is_known: bool) -> list[int]:
    """How wrong the last clock of a run may have been, which was over by some time.

    ``next_ms``: the error with which the next one began. ``is_known``: the clock has that now, or
    was set by as much; else it may have come from the machine's start.
    """
    least_ms = run.ended_ms - until_ms
    errors = [0, next_ms] if is_known or least_ms > 0 else [0]
    for jump, error_ms in zip(run.jumps, run.errors_ms, strict=True):
        if least_ms > 0 or jump.uptime_ms > SYNCHRONISED_MS:
            errors.append(error_ms)
    errors = [one for one in errors if one >= least_ms]
    if not errors and run.began_ms < until_ms:  # it was set back, and no sample tells by how much
        return [least_ms + SKEW_MS]
    return errors


def _restore_pauses(runs: Sequence[_Run]) -> None:
    """Take a step forward to the right time for the end of a pause, if there is room for one.

    All clocks of a virtual machine may stop with it: they were right before.
    """
    for run, former in zip_longest(runs, runs[1:]):
        if abs(run.error_ms) >= WRONG_CLOCK_MS:
            continue
        late = [one for one in run.jumps if one.uptime_ms > SYNCHRONISED_MS]
        if any(one.clock_jump_ms < 0 for one in late):
            continue
        for jump in late:
            if former is None or former.ended_ms <= run.began_ms - jump.clock_jump_ms + SKEW_MS:
                earlier = bisect_left(run.samples, jump.uptime_ms, key=_UPTIME)
                _shift(run.samples[:earlier], -jump.clock_jump_ms)
