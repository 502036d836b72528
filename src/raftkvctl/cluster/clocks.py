"""Members whose clock is or was wrong: their samples get the time of the others."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from operator import attrgetter
from typing import Final

from etcdwire.own_services.samples import MemberSample
from raftkvctl.cluster.diagnosis import CLOCK_WRONG, GAP_MS, MemberHistory, Problem

WRONG_CLOCK_MS: Final = 5000
SYNCHRONISED_MS: Final = 600_000
"""A machine that starts with a wrong clock has the right time after so long."""
SAME_START_MS: Final = 1000
_ENDED: Final = attrgetter("ended_ms")


def find_usual_clock(members: Sequence[MemberHistory]) -> int:
    """By how many milliseconds most members' clocks are ahead of who asks, who decides a tie."""
    told = sorted(one.ahead_ms for one in members if one.ahead_ms is not None)
    return min(told[(len(told) - 1) // 2], told[len(told) // 2], key=abs) if told else 0


def compare_clocks(members: Sequence[MemberHistory], now_ms: int) -> list[Problem]:
    """Name the clocks that differ from most others', and give their samples the time of these."""
    usual_ms = find_usual_clock(members)
    found = []
    for member in members:
        ahead_ms = member.ahead_ms - usual_ms if member.ahead_ms is not None else 0
        if abs(ahead_ms) < WRONG_CLOCK_MS:
            _correct_starts(member.samples)
            continue
        text = f"it is {abs(ahead_ms) / 1000:.0f} s {'ahead' if ahead_ms > 0 else 'behind'}"
        found.append(Problem(CLOCK_WRONG, member.name, "", now_ms, now_ms, text, 1))
        _correct_wrong(member.samples, ahead_ms, now_ms)
    return found


def _correct_wrong(samples: list[MemberSample], ahead_ms: int, now_ms: int) -> None:
    """Give the samples of a clock that is wrong now the right time.

    Before it was set, or the member started, it was right or just as wrong: whichever leaves the
    shorter absence.
    """
    present, earlier = _split_present(samples, now_ms + ahead_ms)
    since_ms = present[0].ended_ms - present[0].interval_ms - ahead_ms if present else now_ms
    away_ms = since_ms + SAME_START_MS - (earlier[-1].ended_ms if earlier else 0)
    if away_ms < 0 and away_ms + ahead_ms < 0:  # neither fits
        was_right = any(sample.clock_jump_ms for sample in samples)
    else:
        was_right = away_ms >= 0 and not 0 <= away_ms + ahead_ms < away_ms
    since_set = _list_since_set(samples, ahead_ms, now_ms)
    is_restarted = since_set and not any(one.clock_jump_ms for one in present)
    for sample in since_set if is_restarted else present if was_right else samples:
        sample.ended_ms -= ahead_ms
    samples.sort(key=_ENDED)


def _list_since_set(samples: list[MemberSample], ahead_ms: int, now_ms: int) -> list[MemberSample]:
    """Those since the clock was set, also of later runs; none unless it was set once, by its error."""
    jumps = [one for one in samples if abs(one.clock_jump_ms) >= WRONG_CLOCK_MS]
    if len(jumps) != 1 or abs(jumps[0].clock_jump_ms - ahead_ms) >= WRONG_CLOCK_MS:
        return []
    (jump,) = jumps
    began_ms = jump.ended_ms - jump.clock_jump_ms - jump.uptime_ms
    return [
        one
        for one in samples
        if jump.ended_ms <= one.ended_ms <= now_ms + ahead_ms + GAP_MS
        and abs(one.ended_ms - one.uptime_ms - began_ms) >= SAME_START_MS
    ]


def _split_present(
    samples: Sequence[MemberSample], own_ms: int
) -> tuple[list[MemberSample], list[MemberSample]]:
    """Those since the member started or its clock was set, which shows ``own_ms``; and the others."""
    first = bisect_left(samples, own_ms - GAP_MS, key=_ENDED)
    end = bisect_right(samples, own_ms + GAP_MS, key=_ENDED)
    for last in reversed(samples[first:end]):  # a clock that went back had this time before
        began_ms = last.ended_ms - last.uptime_ms
        parts: tuple[list[MemberSample], list[MemberSample]] = [], []
        for one in samples:
            parts[abs(one.ended_ms - one.uptime_ms - began_ms) >= SAME_START_MS].append(one)
        if parts[0][-1].ended_ms <= own_ms + GAP_MS:
            return parts
    return [], list(samples)


def _correct_starts(samples: list[MemberSample]) -> None:
    """Give the first samples of a run the time that its clock was set to soon after."""
    jumps = (one for one in samples if one.clock_jump_ms and one.uptime_ms <= SYNCHRONISED_MS)
    for jump in sorted(jumps, key=attrgetter("uptime_ms")):
        began_ms = jump.ended_ms - jump.clock_jump_ms - jump.uptime_ms
        for one in samples:
            is_of_run = abs(one.ended_ms - one.uptime_ms - began_ms) < SAME_START_MS
            if is_of_run and one.uptime_ms < jump.uptime_ms:
                one.ended_ms += jump.clock_jump_ms
    samples.sort(key=_ENDED)
