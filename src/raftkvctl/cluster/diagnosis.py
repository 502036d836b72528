"""Diagnosis: from recorded samples to problems, causes and remedies."""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import field, replace
from itertools import chain
from operator import attrgetter
from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.messages import ResponseHeader
from etcdwire.own_services.samples import TIMED_OUT, UNACKNOWLEDGED_MS, MemberSample
from etcdwire.own_services.standby import StandbyStatusResponse, is_stop_mark
from raftkvctl.cluster.causes import (
    BEHIND,
    CERTIFICATE,
    CLIENTS,
    CLOCK,
    CONNECTIONS,
    CORRUPT,
    DATABASE_FULL,
    DISK_FULL,
    DISK_SLOW,
    FILLING,
    HANDING_OVER,
    LATE_ANSWERS,
    LINK,
    MEMORY,
    NO_FILES,
    NO_LEADER,
    NOT_FOLLOWING,
    OTHER_PROGRAMS,
    OWN_WORK,
    REMOVED,
    RESTART,
    RETIRED,
    STOLEN_CPU,
    STOOD_STILL,
    STOPPED,
    THROTTLED,
    UNCLEAR,
    UNREACHABLE,
    UNRECORDED,
    UPLINK,
    WATCHES,
    WORKER_LOST,
    Cause,
    Found,
)
from raftkvctl.cluster.links import (
    DELAYED,
    LATE_US,
    NO_HEARTBEAT,
    STANDSTILL_US,
    UNSEEN_US,
    Links,
    find_usual,
    is_throttled,
)

SLOW_SYNC_US: Final = 50_000
LONG_SYNC_US: Final = 500_000
HUNG_COMMIT_US: Final = 10_000_000
HUNG_WORKER_US: Final = 5_000_000
"""No load on the member explains a worker that is so much later."""
CLOGGED_US: Final = 2_000_000
"""Of a round trip: no distance explains that, only a queue."""
STOLEN: Final = 100
WAITING: Final = 300
MEMORY_WAITING: Final = 50
BUSY: Final = 800
BULK_BYTES_PER_S: Final = 10_000_000
BULK_ANSWER_BYTES: Final = 256 << 10
"""Sent for each range. Bytes are not counted by method: they may be a snapshot's or a watch's."""
UNEXPLAINED_US: Final = 500_000
"""Of a pause, beyond all that a member worked or waited for: more than the counters may be off."""
NEW_WATCHERS: Final = 5000
NEW_CONNECTIONS_PER_S: Final = 50
"""Of TLS each costs milliseconds of a core."""
SHOWN_CONNECTIONS_PER_S: Final = 10
"""Beside another cause: a member that lacks a core accepts few, however many wait."""
WAITING_THREADS: Final = 4
"""So many may wait while a limit of processor time holds, and the wait of each is counted."""
BEHIND_MS: Final = 10_000
"""A standby that keeps up is behind by less than a second."""
GAP_MS: Final = 15_000
"""What comes again after a shorter pause is the same problem."""
INTERVAL_MS: Final = 6000
"""A member that is not late takes a sample within so long."""
LOST_MS: Final = 4000
"""A gap in which a sample is missing."""
DAY_MS: Final = 86_400_000
"""A sample takes the place of the one that was so much earlier."""
_ENDED: Final = attrgetter("ended_ms")
_ALARM: Final = re.compile(r"memberID:(\d+) alarm:(NOSPACE|CORRUPT)")
UNKNOWN_ABSENCE: Final = "no sample is left of when it stopped"


@changeable
class Problem:
    """One cause at one member, for some time."""

    cause: Cause
    member: str
    other: str
    began_ms: int
    ended_ms: int
    evidence: str
    worst: float
    """How bad the evidence is; it is of the worst interval."""
    leader_changes: int = 0
    failed: int = 0
    last_reason: str = ""
    """For causes where no reason is worse than another: ``evidence`` is the first one."""

    @property
    def seen(self) -> str:
        """The evidence, and the last reason if that is another."""
        is_other = self.last_reason not in ("", self.evidence)
        return f"{self.evidence}; most recently: {self.last_reason}" if is_other else self.evidence

    @property
    def rank(self) -> int:
        """That of its cause; but a little want of memory explains no member that was away."""
        is_mild = self.cause is MEMORY and self.worst < WAITING
        return DISK_SLOW.rank if is_mild else self.cause.rank

    @property
    def title(self) -> str:
        """What happened."""
        return self.cause.title.format(member=self.member, other=self.other)

    @property
    def remedy(self) -> str:
        """What to do."""
        return self.cause.remedy.format(member=self.member, other=self.other)


@changeable
class MemberHistory:
    """Samples of one member, the oldest first."""

    name: str
    member_id: int
    samples: list[MemberSample] = field(default_factory=list)
    ahead_ms: int | None = None
    """Of the clock of who asks, or behind it if negative; None if it did not tell."""
    part: StandbyStatusResponse = field(default_factory=StandbyStatusResponse)
    """Whether its cluster follows another one or has retired, at present: no sample says that."""
    is_just_started: bool = False
    """Whether all its samples are from before its start."""
    errors: Sequence[str] = ()
    """Those of its present status, if it leads: others may not know that an alarm has ended."""
    led: set[int] = field(default_factory=set)
    """The ends of the intervals in which it heard of a leader anew, be that the former one."""


def find_problems(
    members: Sequence[MemberHistory], alarms: Iterable[Problem] = ()
) -> list[Problem]:
    """Everything unusual, the most likely cause first; ``alarms`` are those of ``find_alarms``."""
    names = {member.member_id: member.name for member in members}
    links = Links(names, {member.member_id: member.samples for member in members})
    problems = [problem for member in members for problem in _join(member, links)]
    problems = _join_shared(chain(problems, _find_uplinks(problems, len(members)), alarms))
    for problem in problems:
        _add_effects(problem, members)
    return sorted(problems, key=lambda p: (p.rank, p.cause.rank, p.began_ms - p.ended_ms))


def correct_leader_changes(members: Sequence[MemberHistory]) -> None:
    """Leave each election in the first sample that shows its result.

    A member counts when it hears of a leader: that may be again, or long after the others.
    """
    for member in members:
        led_term, counts_first = 0, False
        member.led = {one.ended_ms for one in member.samples if one.leader_changes}
        for one in member.samples:
            if one.uptime_ms <= one.interval_ms:  # version 1 counts the first leader of a run
                counts_first = not one.version
            if counts_first and one.leader_changes:
                one.leader_changes, counts_first = one.leader_changes - 1, False
            if one.term == led_term:
                one.leader_changes = 0
            if one.leader_id:
                led_term = one.term
    firsts: dict[int, MemberSample] = {}
    for one in sorted((one for member in members for one in member.samples), key=_ENDED):
        if one.leader_id:
            firsts.setdefault(one.term, one)
        if (first := firsts.get(one.term, one)) is not one:
            first.leader_changes = max(first.leader_changes, one.leader_changes)
            one.leader_changes = 0


def correct_alarms(members: Sequence[MemberHistory]) -> None:
    """Leave out alarms that the best informed member did not have at that time.

    One that was away or is cut off does not know that an alarm has ended.
    """
    led = [[one for one in member.samples if one.leader_id and one.version] for member in members]
    for member, own in zip(members, led, strict=True):
        for one in member.samples:
            if not (one.is_database_full or one.is_corrupt or one.is_stopped):
                continue
            told = [_list_witnesses(other, one) for other in (member, *members)]
            if not any(term for (term, _), _ in told):  # without a leader no alarm begins or ends
                led_ms = max(_find_last_ms(samples, one) for samples in led)
                if led_ms > _find_last_ms(own, one) + GAP_MS:
                    told += [_list_witnesses(it, replace(one, ended_ms=led_ms)) for it in members]
            best = max(told, key=lambda pair: pair[0])[1]  # among equals its own
            one.is_database_full &= any(other.is_database_full for other in best)
            one.is_corrupt &= any(other.is_corrupt for other in best)
            one.is_stopped &= any(other.is_stopped for other in best)


def _find_last_ms(samples: Sequence[MemberSample], until: MemberSample) -> int:
    """When the last of some samples ended that are not later than one; or 0."""
    at = bisect_right(samples, until.ended_ms, key=_ENDED)
    return samples[at - 1].ended_ms if at else 0


def _list_witnesses(
    member: MemberHistory, sample: MemberSample
) -> tuple[tuple[int, bool], list[MemberSample]]:
    """How well a member was informed in the last seconds of a sample, and its own samples of those."""
    first = bisect_right(member.samples, sample.ended_ms - INTERVAL_MS, key=_ENDED)
    last = bisect_left(member.samples, sample.ended_ms, key=_ENDED)
    near = [
        one
        for one in member.samples[first : last + 1]
        if one.ended_ms - one.interval_ms <= sample.ended_ms and one.version >= sample.version
    ]
    ranks = [
        (one.term, one.leader_id == member.member_id)
        for one in near
        # A later one with a later term may be of a member that was paused.
        if one.leader_id and (one.ended_ms <= sample.ended_ms or one.term == sample.term)
    ]
    return max(ranks, default=(0, False)), near


def find_new_starts(members: Sequence[MemberHistory], now_ms: int) -> list[Problem]:
    """Restarts that no sample tells of yet."""
    text = "it has only just started"
    return [
        Problem(RESTART, one.name, "", min(one.samples[-1].ended_ms, now_ms), now_ms, text, 1)
        for one in members
        if one.is_just_started and one.samples
    ]


def find_alarms(members: Sequence[MemberHistory], now_ms: int) -> Iterator[Problem]:
    """Alarms that are on, for the time that no sample tells of yet."""
    for one in members:
        last_ms = one.samples[-1].ended_ms if one.samples and not one.is_just_started else now_ms
        for member_id, kind in _ALARM.findall(" ".join(one.errors)):
            cause = DATABASE_FULL if kind == "NOSPACE" else CORRUPT
            cause = STOPPED if is_stop_mark(int(member_id)) else cause
            yield Problem(
                cause, one.name, "", min(last_ms, now_ms), now_ms, "writes were refused", 1
            )


def look_at_part(members: Sequence[MemberHistory], now_ms: int) -> list[Problem]:
    """What is wrong now with a standby, and that a cluster hands over or has retired."""

    def rank(member: MemberHistory) -> tuple[int, bool, int]:
        header = member.part.header or ResponseHeader()
        return header.raft_term, member.part.is_reader, header.revision

    best = max(members, key=rank)  # one that is cut off may not know the latest
    part, found = best.part, []

    def add(cause: Cause, evidence: str, lasted_ms: int = 0) -> None:
        found.append(
            Problem(cause, best.name, part.other, now_ms - lasted_ms, now_ms, evidence, 1)
        )

    if part.phase == "retired":
        add(RETIRED, f"{part.other} took over" if part.other else "it names no successor")
    if part.phase == "handing-over":
        add(HANDING_OVER, f"{part.other} is being promoted")
    if part.phase == "copying":
        add(FILLING, part.error or f"its primary is {part.other}")
    elif part.error:
        add(NOT_FOLLOWING, part.error, part.lag_ms)
    elif part.phase == "following" and part.lag_ms >= BEHIND_MS:
        add(BEHIND, f"its data is {part.lag_ms / 1000:.0f} s old", part.lag_ms)
    return found


def _join_shared(problems: Iterable[Problem]) -> list[Problem]:
    """What all members have noted, once."""
    found: list[Problem] = []
    for problem in sorted(problems, key=lambda p: p.began_ms):
        same = next((p for p in reversed(found) if p.cause is problem.cause), None)
        if same and problem.cause.is_shared and problem.began_ms <= same.ended_ms + GAP_MS:
            same.ended_ms = max(same.ended_ms, problem.ended_ms)
        else:
            found.append(problem)
    return found


def _join(member: MemberHistory, links: Links) -> list[Problem]:
    """Intervals with the same cause as one problem."""
    usual_sync_us = find_usual([one.sync_mean_us for one in member.samples if one.syncs])
    open_ones: dict[tuple[Cause, str], Problem] = {}
    found: list[Problem] = []
    former: MemberSample | None = None
    for sample in member.samples:
        if former is not None and _lacks_next(former, sample.interval_ms, member.samples):
            former = None
        leads = former is not None and all(
            one.leader_id and (one.leader_id, one.term) == (member.member_id, sample.term)
            for one in (former, sample)
        )
        between = list(_look_between(sample, former, is_first=sample is member.samples[0]))
        has_slept = any(one[0] is STOOD_STILL for one in between)  # within this interval
        found_now = chain(
            between,
            _look(sample, former, usual_sync_us),
            _look_for_leader(member, sample, former),
            links.look(member.member_id, sample, leads=leads),
        )
        for one in found_now:
            cause, other, evidence, worst = one
            began_ms = sample.ended_ms - sample.interval_ms
            if (has_slept or one in between) and former is not None:
                began_ms = min(began_ms, former.ended_ms)
            if cause is UNCLEAR:  # a worker reports a pause when that is over
                began_ms = min(began_ms, sample.ended_ms - _waited_us(sample, former) // 1000)
            if evidence == TIMED_OUT:
                began_ms -= UNACKNOWLEDGED_MS
            problem = open_ones.get((cause, other))
            if problem is None or began_ms - problem.ended_ms > GAP_MS:
                problem = Problem(cause, member.name, other, began_ms, 0, evidence, worst)
                open_ones[cause, other] = problem
                found.append(problem)
            problem.began_ms, problem.ended_ms = min(problem.began_ms, began_ms), sample.ended_ms
            if worst > problem.worst:
                problem.worst, problem.evidence = worst, evidence
            if cause in (CERTIFICATE, UNREACHABLE, REMOVED):
                problem.last_reason = evidence
        former = sample
    return _join_doubts(found)


def _join_doubts(problems: Sequence[Problem]) -> list[Problem]:
    """Late answers within the time of a slow link, or at its edges, are part of that problem."""
    slow = [one for one in problems if one.cause is LINK]

    def is_joined(late: Problem) -> bool:
        for link in slow:
            beyond_ms = max(link.began_ms - late.began_ms, late.ended_ms - link.ended_ms)
            if link.other == late.other and beyond_ms < GAP_MS:
                link.began_ms = min(link.began_ms, late.began_ms)
                link.ended_ms = max(link.ended_ms, late.ended_ms)
                return True
        return False

    return [one for one in problems if not (one.cause is LATE_ANSWERS and is_joined(one))]


def _find_uplinks(problems: Sequence[Problem], members_count: int) -> Iterator[Problem]:
    """Links to all other members that are very slow at once have their leader's end in common."""
    slow = [one for one in problems if one.cause is LINK and one.worst >= CLOGGED_US]
    for last in slow:
        same = [
            one
            for one in slow
            if one.member == last.member and one.began_ms <= last.began_ms < one.ended_ms
        ]
        is_to_all = len({one.other for one in same}) >= max(members_count - 1, 2)
        if is_to_all and last is max(same, key=attrgetter("began_ms")):
            ended_ms = min(one.ended_ms for one in same)
            yield replace(last, cause=UPLINK, other="", ended_ms=ended_ms)


def _lacks_next(sample: MemberSample, interval_ms: int, samples: Sequence[MemberSample]) -> bool:
    """Whether a later day may have taken the place of the sample that came after one."""
    at_ms = sample.ended_ms + DAY_MS
    while at_ms < samples[-1].ended_ms:
        later = samples[bisect_right(samples, at_ms, key=_ENDED)]
        if later.ended_ms <= at_ms + 3 * interval_ms:  # now and then a place is skipped
            return True
        at_ms += max((later.ended_ms - at_ms) // DAY_MS, 1) * DAY_MS  # a clock may be years off
    return False


def _look_between(
    sample: MemberSample, former: MemberSample | None, *, is_first: bool
) -> Iterator[Found]:
    """What may have lasted since the former sample. No time without samples passes for quiet."""
    if sample.clock_jump_ms:  # also after a pause of a virtual machine, which stops all its clocks
        yield CLOCK, "", f"by {sample.clock_jump_ms / 1000:+.1f} s", abs(sample.clock_jump_ms)
    ran_ms = sample.uptime_ms - sample.interval_ms
    if former is None:
        if ran_ms <= 0 and not is_first:
            yield RESTART, "", UNKNOWN_ABSENCE, 0
        return
    gap_ms = sample.ended_ms - sample.interval_ms - former.ended_ms
    if abs(ran_ms - former.uptime_ms) <= 1:  # it is the next one; both are rounded
        slept_us = 1000 * (gap_ms - max(sample.clock_jump_ms, 0))
        if slept_us >= STANDSTILL_US:
            yield STOOD_STILL, "", f"it did nothing for {slept_us / 1e6:.1f} s", slept_us
        return
    if ran_ms <= max(gap_ms, 0):
        away_s = (gap_ms - ran_ms) / 1000
        yield RESTART, "", f"it was away for up to {max(away_s, 0):.0f} s", away_s
    if min(ran_ms, gap_ms) >= LOST_MS:
        yield UNRECORDED, "", f"the samples of {gap_ms / 1000:.0f} s are missing", gap_ms


def _look(
    sample: MemberSample, former: MemberSample | None, usual_sync_us: int
) -> Iterator[Found]:
    seconds = max(sample.interval_ms / 1000, 0.001)
    if sample.is_stopped:
        yield STOPPED, "", "writes were refused", 1
    if sample.is_database_full:
        yield DATABASE_FULL, "", "writes were refused", 1
    if sample.is_corrupt:
        yield CORRUPT, "", "writes were refused", 1
    if sample.connections_delayed:
        yield NO_FILES, "", "its limit of open files was reached", sample.connections_delayed
    if sample.workers_lost:
        yield WORKER_LOST, "", "any clients that it served lost their connections", 1
    if sample.is_disk_full:
        yield DISK_FULL, "", "writes were refused", 1
    if sample.memory_waiting >= MEMORY_WAITING:
        text = f"programs waited for memory {sample.memory_waiting / 10:.0f} % of the time"
        yield MEMORY, "", text, sample.memory_waiting
    is_slow = sample.sync_mean_us >= SLOW_SYNC_US or sample.sync_longest_us >= LONG_SYNC_US
    # Whoever waits for a core is late with everything, and so are syncs.
    lacks_core = max(sample.cpu_waiting, sample.throttled) >= WAITING
    lacks_core &= sample.lag_us >= sample.sync_longest_us / 2
    if sample.core_wait:
        lacks_core &= _core_wait_us(sample) >= sample.syncs * sample.sync_mean_us / 2
    is_explained = is_slow and not lacks_core
    if is_explained:
        longest = f"{sample.sync_longest_us / 1000:.0f} ms"
        took = f"took {sample.sync_mean_us / 1000:.0f} ms on average and {longest} at most"
        if not sample.syncs:
            took = f"had not ended after {longest}"
        if 0 < usual_sync_us < SLOW_SYNC_US:
            took += f" (usually {usual_sync_us / 1000:.1f} ms)"
        yield DISK_SLOW, "", f"a sync of the log {took}", sample.sync_longest_us
    found = list(_look_at_processor(sample, former, seconds))
    yield from found
    # The store's thread falls behind a busy event loop, too.
    if sample.commit_wait_us >= HUNG_COMMIT_US and not (found or is_explained):
        text = f"a commit of the store had not ended after {sample.commit_wait_us / 1e6:.0f} s"
        yield DISK_SLOW, "", text, sample.commit_wait_us
    disk_us = sample.syncs * sample.sync_mean_us + sample.disk_waiting * sample.interval_ms
    if not is_explained or _unexplained_us(sample) - disk_us >= UNEXPLAINED_US:
        is_strained = bool(found) or is_explained or sample.memory_waiting >= MEMORY_WAITING
        yield from _look_at_lateness(sample, former, is_strained=is_strained)
    if (waited_us := _waited_us(sample, former)) - sample.lag_us >= HUNG_WORKER_US:
        yield _describe_lateness(sample, waited_us)


def _look_for_leader(
    member: MemberHistory, sample: MemberSample, former: MemberSample | None
) -> Iterator[Found]:
    """A sample has the leader of its last moment. Of the first in a run only writes tell."""
    if former is None or sample.leader_id or former.leader_id:
        return
    if sample.ended_ms in member.led or sample.writes:
        yield NO_LEADER, "", "at times", 0
    else:
        yield NO_LEADER, "", "for five seconds or more", 1


def _core_wait_us(sample: MemberSample) -> int:
    return (sample.core_wait - 1) * sample.interval_ms


def _lacks_core(sample: MemberSample) -> bool:
    """Whether the member itself had to wait for a processor."""
    if not sample.core_wait:  # a former version, which notes only that some process had to wait
        return sample.cpu_waiting >= WAITING and sample.lag_us < STANDSTILL_US
    if sample.cpu_own > 2 * sample.core_wait:  # its own work is the likelier cause
        return False
    if sample.lag_us < STANDSTILL_US and sample.core_wait > DELAYED:
        return True
    return _core_wait_us(sample) >= max(sample.lag_us, LATE_US) / 2


def _waited_us(sample: MemberSample, former: MemberSample | None) -> int:
    """How late a member or its workers were. They may report a pause of all in the next sample."""
    paused_us = former.lag_us if former is not None else 0
    is_known = paused_us >= max(LATE_US, sample.worker_lag_us - 2 * UNSEEN_US)
    return max(sample.lag_us, 0 if is_known else sample.worker_lag_us)


def _unexplained_us(sample: MemberSample) -> int:
    """What is left of the longest pause if all work and waiting of the interval fell into it.

    Stolen time is a share of all cores, and may have been taken from few.
    """
    share = sample.cpu_own + sample.core_wait + 2 * sample.cpu_stolen + sample.memory_waiting
    return sample.lag_us - share * sample.interval_ms - sample.sync_longest_us


def _look_at_lateness(
    sample: MemberSample, former: MemberSample | None, *, is_strained: bool
) -> Iterator[Found]:
    """Who is stopped needs no processor, and waits for none. ``is_strained``: a cause is known."""
    waited_us = _waited_us(sample, former)
    used_us = sample.cpu_own * sample.interval_ms + sample.collection_us
    is_idle = not is_strained and used_us < sample.lag_us / 2
    is_stopped = is_idle or _unexplained_us(sample) >= UNEXPLAINED_US
    if sample.lag_us >= STANDSTILL_US and sample.core_wait and is_stopped:
        yield STOOD_STILL, "", f"it did nothing for {sample.lag_us / 1e6:.1f} s", sample.lag_us
    elif waited_us >= LATE_US and not is_strained:
        yield _describe_lateness(sample, waited_us)


def _describe_lateness(sample: MemberSample, waited_us: int) -> Found:
    is_own = sample.lag_us >= max(LATE_US, waited_us - STANDSTILL_US)
    where = "" if is_own else " in a worker process"
    return UNCLEAR, "", f"requests waited up to {waited_us / 1000:.0f} ms{where}", waited_us


def _look_at_processor(
    sample: MemberSample, former: MemberSample | None, seconds: float
) -> Iterator[Found]:
    waited_us = _waited_us(sample, former)
    late = f"requests waited up to {waited_us / 1000:.0f} ms"
    new_watchers = sample.watchers - (former.watchers if former is not None else 0)
    stolen_us = sample.cpu_stolen * sample.interval_ms
    is_stopped = sample.core_wait and sample.lag_us >= max(STANDSTILL_US, 2 * stolen_us)
    is_held_up = _lacks_core(sample) and sample.lag_us >= LATE_US / 4
    is_limited = 0 < sample.core_wait <= WAITING_THREADS * sample.throttled
    if is_throttled(sample) or (is_held_up and is_limited):
        yield THROTTLED, "", _describe_core(sample), sample.throttled
    if sample.cpu_stolen >= STOLEN and not is_stopped:
        yield STOLEN_CPU, "", f"{sample.cpu_stolen / 10:.0f} % went to others", sample.cpu_stolen
    elif former is not None and new_watchers >= NEW_WATCHERS:
        yield WATCHES, "", f"{new_watchers} more than before; {late}", waited_us
    elif sample.connections >= NEW_CONNECTIONS_PER_S * seconds and (
        sample.cpu_own + sample.core_wait >= BUSY or waited_us >= LATE_US / 4
    ):
        text = f"{sample.connections / seconds:.0f} a second; {late}"
        yield CONNECTIONS, "", text, waited_us
    elif _is_busy(sample) or _reads_in_bulk(sample, seconds):
        calls = "".join(f"{one.calls / seconds:.0f} {one.method}, " for one in sample.calls[:2])
        sent = f"{sample.sent_bytes / seconds / 1e6:.0f} MB sent"
        # No sample says what the time was spent on: calls may be cheap beside other work.
        cause = CLIENTS if _reads_in_bulk(sample, seconds) else OWN_WORK
        yield cause, "", f"per second: {calls}{sent}; {_describe_core(sample)}; {late}", waited_us
    elif is_held_up and not is_limited:
        yield OTHER_PROGRAMS, "", f"{_describe_core(sample)}; {late}", waited_us


def _describe_core(sample: MemberSample) -> str:
    """Both shares, whichever is blamed: the other may matter nearly as much."""
    missing = sample.core_wait or sample.cpu_waiting
    rate = 1000 * sample.connections // max(sample.interval_ms, 1)
    accepted = (
        f"; it accepted {rate} connections a second" if rate >= SHOWN_CONNECTIONS_PER_S else ""
    )
    return (
        f"it used {sample.cpu_own / 10:.0f} % of a core, "
        f"and a core was missing {missing / 10:.0f} % of the time{accepted}"
    )


def _is_busy(sample: MemberSample) -> bool:
    """Whether it worked nearly all the time, or most of it and else waited for a core."""
    return sample.cpu_own + min(sample.core_wait, sample.cpu_own // 2) >= BUSY


def _reads_in_bulk(sample: MemberSample, seconds: float) -> bool:
    ranges = sum(one.calls for one in sample.calls if one.method == "Range")
    return (
        ranges >= seconds
        and sample.sent_bytes >= BULK_BYTES_PER_S * seconds
        and sample.sent_bytes >= BULK_ANSWER_BYTES * ranges
    )


def list_affected(problem: Problem, members: Iterable[MemberHistory]) -> Iterator[MemberSample]:
    """The samples of all members while it lasted, and shortly after."""
    # Silence shows only once it fills an interval: the election that it caused is over by then.
    is_seen_late = problem.cause is NO_LEADER or problem.evidence.startswith(NO_HEARTBEAT)
    began_ms = problem.began_ms - (GAP_MS if is_seen_late else 0)
    for member in members:
        first = bisect_right(member.samples, began_ms, key=_ENDED)
        end = bisect_right(member.samples, problem.ended_ms + GAP_MS, key=_ENDED)
        yield from member.samples[first:end]


def _add_effects(problem: Problem, members: Iterable[MemberHistory]) -> None:
    """Count what clients felt anywhere."""
    for sample in list_affected(problem, members):
        problem.leader_changes = max(problem.leader_changes, sample.leader_changes)
        problem.failed += sample.failed


def describe(problem: Problem, clock: Callable[[int], str]) -> list[str]:
    """A problem as lines for a person."""
    title = problem.title
    if not problem.cause.title.startswith("{"):  # a name stays as it is
        title = title[0].upper() + title[1:]
    effects = []
    if problem.leader_changes:
        effects.append("a leader was elected")
    if problem.failed:
        effects.append(f"{problem.failed} writes failed")
    lines = [
        f"{clock(problem.began_ms)} to {clock(problem.ended_ms)}: {title}.",
        f"    Seen: {problem.seen}.",
    ]
    if effects:
        lines.append(f"    Meanwhile {' and '.join(effects)}.")
    return [*lines, f"    To do: {problem.remedy}."]
