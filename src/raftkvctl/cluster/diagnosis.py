"""Diagnosis: from recorded samples to problems, causes and remedies."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import field
from functools import partial
from itertools import chain
from operator import attrgetter
from typing import Final

from etcdwire.data_classes import changeable, frozen
from etcdwire.messages import ResponseHeader
from etcdwire.own_services.samples import MemberSample, PeerSample
from etcdwire.own_services.standby import StandbyStatusResponse

SLOW_SYNC_US: Final = 50_000
LONG_SYNC_US: Final = 500_000
HUNG_COMMIT_US: Final = 10_000_000
LATE_US: Final = 200_000
UNSEEN_US: Final = 250_000
"""A member looks so often how late it is: a pause may have been so much longer than it noted."""
SLOW_TRIP_US: Final = 50_000
LONG_TRIP_US: Final = 200_000
FACTOR: Final = 5
"""So many times slower than usual, or than the others, is a way that has a problem."""
STOLEN: Final = 100
WAITING: Final = 300
MEMORY_WAITING: Final = 50
BUSY: Final = 800
BULK_BYTES_PER_S: Final = 10_000_000
BULK_ANSWER_BYTES: Final = 256 << 10
"""Somebody who reads so much, in answers so large, reads the same again and again."""
STANDSTILL_US: Final = 1_000_000
UNEXPLAINED_US: Final = 500_000
"""Of a pause, beyond all that a member worked or waited for: more than the counters may be off."""
NEW_WATCHERS: Final = 5000
NEW_CONNECTIONS_PER_S: Final = 50
"""Of TLS each costs milliseconds of a core."""
DELAYED: Final = 100
BEHIND_MS: Final = 10_000
"""A standby that keeps up is behind by less than a second."""
GAP_MS: Final = 15_000
"""What comes again after a shorter pause is the same problem."""
DAY_MS: Final = 86_400_000
"""A sample takes the place of the one that was so much earlier."""
_ENDED: Final = attrgetter("ended_ms")


@frozen
class Cause:
    """One kind of problem; the first ones explain the later ones."""

    rank: int
    title: str
    remedy: str
    is_shared: bool = False
    """Whether all members note the same."""


DATABASE_FULL: Final = Cause(
    -1,
    "the quota of the database was reached (alarm NOSPACE)",
    "see raftkvctl usage for what fills it; delete that, compact and defragment, or raise the quota",
    is_shared=True,
)
CORRUPT: Final = Cause(
    0,
    "the data of a member was found damaged (alarm CORRUPT)",
    "see the members' logs for which one it is, and replace it; then end the alarm",
    is_shared=True,
)
RETIRED: Final = Cause(
    0,
    "this cluster has retired, and takes no writes",
    "send clients to the cluster that took over; with its URLs in --follow this one becomes its standby",
)
HANDING_OVER: Final = Cause(
    0,
    "this cluster is handing over to its standby, and takes no writes",
    "wait: if the standby does not take over, this cluster goes on after 30 seconds",
)
NOT_FOLLOWING: Final = Cause(
    0,
    "this cluster does not follow the primary",
    "remove that cause, or wait if it copies; raftkvctl standby status shows when it follows again",
)
FILLING: Final = Cause(
    0,
    "this standby is being filled, and serves no reads",
    "wait for the copy; raftkvctl standby status shows what keeps it from ending",
)
BEHIND: Final = Cause(
    13,
    "this standby is behind its primary",
    "wait if it was away; else check the network to the primary, and this cluster's disks",
)
CERTIFICATE: Final = Cause(
    1,
    "{member} and {other} do not accept each other's certificate",
    "renew the certificate (with the charm: rotate-certificates), or set the machine's clock",
)
DISK_FULL: Final = Cause(
    2, "the disk of {member} was full", "free space, or move the data to a larger disk"
)
NO_FILES: Final = Cause(
    2,
    "{member} could not open more files, so new connections waited or were refused",
    "raise its limit (LimitNOFILE= of the service), or see raftkvctl top for who connects so often",
)
MEMORY: Final = Cause(
    3,
    "the machine of {member} had too little memory",
    "move other programs away, or give the machine more memory",
)
CLOCK: Final = Cause(
    4, "the clock of {member} was set", "check its time synchronisation: certificates depend on it"
)
CLOCK_WRONG: Final = Cause(
    4,
    "the clock of {member} differs from the others'",
    CLOCK.remedy,
)
RESTART: Final = Cause(
    5, "{member} was restarted", "see its log (journalctl) for the reason, if it was not you"
)
WORKER_LOST: Final = Cause(5, "a worker process of {member} ended", RESTART.remedy)
UNREACHABLE: Final = Cause(
    6, "{member} could not reach {other}", "start {other}, or check the network to it"
)
REMOVED: Final = Cause(
    6,
    "{member} could not reach {other}, which was removed since",
    "nothing: the cluster does without it",
)
DISK_SLOW: Final = Cause(
    7,
    "the disk of {member} was slow",
    "give the data a disk of its own, with fast syncs; look for backups and other heavy writers",
)
STOOD_STILL: Final = Cause(
    8,
    "{member} stood still",
    "find what stopped the process or its machine: a signal, a debugger, a paused virtual machine",
)
STOLEN_CPU: Final = Cause(
    8,
    "the host of {member} gave it too little processor time",
    "move the virtual machine, or reserve its processors",
)
WATCHES: Final = Cause(
    9,
    "clients opened very many watches at {member}",
    "see raftkvctl top for the client; spread clients over all members",
)
CONNECTIONS: Final = Cause(
    9,
    "clients opened very many connections to {member}",
    "let them keep their connections; see raftkvctl top for who it is",
)
CLIENTS: Final = Cause(
    10,
    "clients kept {member} busy",
    "see raftkvctl top for the client and the keys; read large ranges in pages, less often",
)
OTHER_PROGRAMS: Final = Cause(
    11,
    "other programs kept the processors of {member} busy",
    "move them away, or give the member's service a higher weight",
)
LINK: Final = Cause(
    12,
    "the network between {member} and {other} was slow or lost packets",
    "check the link, its interfaces and the load on it",
)


UNCLEAR: Final = Cause(
    13,
    "{member} was late, and it is unclear why",
    "look into its log and its machine's at that time",
)
NO_LEADER: Final = Cause(
    14,
    "{member} knew no leader, and could serve no writes",
    "start the members that are missing: more than half of them have to reach each other",
)


PROCESSOR: Final = (STOOD_STILL, STOLEN_CPU, WATCHES, CONNECTIONS, CLIENTS, OTHER_PROGRAMS)
NO_HEARTBEAT: Final = "it answered no heartbeat"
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


Found = tuple[Cause, str, str, float]
"""Cause, the other member if any, evidence, and how bad it was."""


def find_problems(members: Sequence[MemberHistory]) -> list[Problem]:
    """Everything unusual, the most likely cause first."""
    names = {member.member_id: member.name for member in members}
    late = {one.member_id: [s for s in one.samples if s.lag_us >= LATE_US] for one in members}
    problems: list[Problem] = []
    trips = _find_usual_trips(members)
    for member in members:
        problems += _join(member, _Usual(member, trips), names, late)
    busy = [one for one in problems if one.cause in PROCESSOR]
    standstills = [
        (member.name, [one for one in member.samples if one.lag_us >= STANDSTILL_US])
        for member in members
    ]
    problems = [one for one in problems if not _is_starved(one, busy, standstills)]
    problems = _join_shared(problems)
    for problem in problems:
        _add_effects(problem, members)
    return sorted(problems, key=lambda p: (p.rank, p.cause.rank, p.began_ms - p.ended_ms))


def find_new_starts(members: Sequence[MemberHistory], now_ms: int) -> list[Problem]:
    """Restarts that no sample tells of yet."""
    text = "it has only just started"
    return [
        Problem(RESTART, one.name, "", min(one.samples[-1].ended_ms, now_ms), now_ms, text, 1)
        for one in members
        if one.is_just_started and one.samples
    ]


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


def _is_starved(
    problem: Problem,
    busy: Sequence[Problem],
    standstills: Sequence[tuple[str, Sequence[MemberSample]]],
) -> bool:
    """Whether one of two members was only too late to answer or to listen, for want of a processor.

    ``standstills``: the samples in which each member noted one, in order.
    """
    causes: tuple[Cause, ...]
    if problem.evidence == NO_HEARTBEAT:
        ends, causes = [problem.other], PROCESSOR
    elif problem.cause is LINK:
        ends, causes = [problem.other, problem.member], (STOOD_STILL,)
    else:
        return False
    first_ms, last_ms = problem.began_ms - GAP_MS, problem.ended_ms + GAP_MS
    theirs = (samples for name, samples in standstills if name in ends)
    return _is_covered(problem, theirs) and any(
        one.began_ms <= last_ms
        and first_ms <= one.ended_ms
        and one.member in ends
        and one.cause in causes
        for one in busy
    )


def _is_covered(problem: Problem, standstills: Iterable[Sequence[MemberSample]]) -> bool:
    """Whether no moment of a problem is far from a standstill: a short one explains no long one."""
    spans: list[tuple[int, int]] = []
    for samples in standstills:
        first = bisect_left(samples, problem.began_ms - GAP_MS, key=_ENDED)
        end = bisect_right(samples, problem.ended_ms + GAP_MS, key=_ENDED)
        spans += [(one.ended_ms - one.interval_ms, one.ended_ms) for one in samples[first:end]]
    until_ms = problem.began_ms
    for began_ms, ended_ms in sorted(spans):
        if began_ms - GAP_MS <= until_ms:
            until_ms = max(until_ms, ended_ms + GAP_MS)
    return until_ms >= problem.ended_ms


class _Usual:
    """What a member's disk and network need in quiet times: the fastest tenth of the intervals."""

    def __init__(self, member: MemberHistory, trips: Mapping[frozenset[int], int]) -> None:
        self.sync_us = _low([one.sync_mean_us for one in member.samples if one.syncs])
        self._own_id, self._trips = member.member_id, trips

    def trip_us(self, member_id: int) -> int:
        """A round trip to a member; 0 where none was measured."""
        return self._trips.get(frozenset((self._own_id, member_id)), 0)


def _find_usual_trips(members: Sequence[MemberHistory]) -> dict[frozenset[int], int]:
    """By the two ends of a link. Only a leader measures: a new one may never have seen it fast."""
    trips: dict[frozenset[int], list[int]] = {}
    for member in members:
        for peer in chain.from_iterable(sample.peers for sample in member.samples):
            if peer.mean_us:
                ends = frozenset((member.member_id, peer.member_id))
                trips.setdefault(ends, []).append(peer.mean_us)
    return {ends: _low(values) for ends, values in trips.items()}


def _low(values: list[int]) -> int:
    return sorted(values)[len(values) // 10] if values else 0


def _join(
    member: MemberHistory,
    usual: _Usual,
    names: Mapping[int, str],
    late: Mapping[int, Sequence[MemberSample]],
) -> list[Problem]:
    """Intervals with the same cause as one problem. ``late``: the samples in which each member was."""
    open_ones: dict[tuple[Cause, str], Problem] = {}
    found: list[Problem] = []
    former: MemberSample | None = None
    for sample in member.samples:
        if former is not None and _lacks_next(former, sample.interval_ms, member.samples):
            former = None
        leads = former is not None and all(
            (one.leader_id, one.term) == (member.member_id, sample.term)
            for one in (former, sample)
        )
        has_paused = partial(_has_paused, late, sample)
        found_now = chain(
            _look_at_start(sample, former) if sample is not member.samples[0] else (),
            _look(sample, former, usual),
            _look_at_peers(sample.peers, usual, names, has_paused, leads=leads),
        )
        for cause, other, evidence, worst in found_now:
            place = (cause, other)
            problem = open_ones.get(place)
            began_ms = sample.ended_ms - sample.interval_ms
            if cause is RESTART and former is not None:  # it lasted while nothing was noted
                began_ms = min(began_ms, former.ended_ms)
            if problem is None or began_ms - problem.ended_ms > GAP_MS:
                problem = Problem(cause, member.name, other, began_ms, 0, evidence, worst)
                open_ones[place] = problem
                found.append(problem)
            problem.ended_ms = sample.ended_ms
            if worst > problem.worst:
                problem.worst, problem.evidence = worst, evidence
        former = sample
    return found


def _lacks_next(sample: MemberSample, interval_ms: int, samples: Sequence[MemberSample]) -> bool:
    """Whether a later day may have taken the place of the sample that came after one."""
    at_ms = sample.ended_ms + DAY_MS
    while at_ms < samples[-1].ended_ms:
        later = samples[bisect_right(samples, at_ms, key=_ENDED)]
        if later.ended_ms <= at_ms + 3 * interval_ms:  # now and then a place is skipped
            return True
        at_ms += max((later.ended_ms - at_ms) // DAY_MS, 1) * DAY_MS  # a clock may be years off
    return False


def _look_at_start(sample: MemberSample, former: MemberSample | None) -> Iterator[Found]:
    if sample.uptime_ms > sample.interval_ms:  # it is not the first of a run
        return
    if former is None:
        yield RESTART, "", UNKNOWN_ABSENCE, 0
    else:
        away_s = (sample.ended_ms - sample.uptime_ms - former.ended_ms) / 1000
        yield RESTART, "", f"it was away for up to {max(away_s, 0):.0f} s", away_s


def _look(
    sample: MemberSample,
    former: MemberSample | None,
    usual: _Usual,
) -> Iterator[Found]:
    seconds = max(sample.interval_ms / 1000, 0.001)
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
    if sample.clock_jump_ms:
        yield CLOCK, "", f"by {sample.clock_jump_ms / 1000:+.1f} s", abs(sample.clock_jump_ms)
    if former is not None and not (sample.leader_id or former.leader_id):
        yield NO_LEADER, "", "for longer than an election takes", 1
    is_slow = sample.sync_mean_us >= SLOW_SYNC_US or sample.sync_longest_us >= LONG_SYNC_US
    # Whoever waits for a core is late with everything, and so are syncs.
    lacks_core = sample.cpu_waiting >= WAITING and sample.lag_us >= sample.sync_longest_us / 2
    if sample.core_wait:
        lacks_core &= _core_wait_us(sample) >= sample.syncs * sample.sync_mean_us / 2
    is_explained = is_slow and not lacks_core
    if is_explained:
        longest = f"{sample.sync_longest_us / 1000:.0f} ms"
        took = f"took {sample.sync_mean_us / 1000:.0f} ms on average and {longest} at most"
        if not sample.syncs:
            took = f"had not ended after {longest}"
        text = f"a sync of the log {took} (usually {usual.sync_us / 1000:.1f} ms)"
        yield DISK_SLOW, "", text, sample.sync_longest_us
    found = list(_look_at_processor(sample, former, seconds))
    yield from found
    # The store's thread falls behind a busy event loop, too.
    if sample.commit_wait_us >= HUNG_COMMIT_US and not (found or is_explained):
        text = f"a commit of the store had not ended after {sample.commit_wait_us / 1e6:.0f} s"
        yield DISK_SLOW, "", text, sample.commit_wait_us
    if not is_explained:
        is_strained = bool(found) or sample.memory_waiting >= MEMORY_WAITING
        yield from _look_at_lateness(sample, former, is_strained=is_strained)


def _core_wait_us(sample: MemberSample) -> int:
    return (sample.core_wait - 1) * sample.interval_ms


def _lacks_core(sample: MemberSample) -> bool:
    """Whether the member itself had to wait for a processor."""
    if not sample.core_wait:  # a former version, which notes only that some process had to wait
        return sample.cpu_waiting >= WAITING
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
        where = "" if sample.lag_us >= LATE_US else " in a worker process"
        yield UNCLEAR, "", f"requests waited up to {waited_us / 1000:.0f} ms{where}", waited_us


def _look_at_processor(
    sample: MemberSample, former: MemberSample | None, seconds: float
) -> Iterator[Found]:
    waited_us = _waited_us(sample, former)
    late = f"requests waited up to {waited_us / 1000:.0f} ms"
    new_watchers = sample.watchers - (former.watchers if former is not None else 0)
    stolen_us = sample.cpu_stolen * sample.interval_ms
    is_stopped = sample.core_wait and sample.lag_us >= max(STANDSTILL_US, 2 * stolen_us)
    if sample.cpu_stolen >= STOLEN and not is_stopped:
        yield STOLEN_CPU, "", f"{sample.cpu_stolen / 10:.0f} % went to others", sample.cpu_stolen
    elif former is not None and new_watchers >= NEW_WATCHERS:
        yield WATCHES, "", f"{new_watchers} more than before; {late}", waited_us
    elif sample.connections >= NEW_CONNECTIONS_PER_S * seconds and (
        sample.cpu_own + sample.core_wait >= BUSY or waited_us >= LATE_US / 4
    ):
        text = f"{sample.connections / seconds:.0f} a second; {late}"
        yield CONNECTIONS, "", text, waited_us
    elif sample.cpu_own >= BUSY or _reads_in_bulk(sample, seconds):
        calls = "".join(f"{one.calls / seconds:.0f} {one.method}, " for one in sample.calls[:2])
        sent = f"{sample.sent_bytes / seconds / 1e6:.0f} MB sent"
        yield CLIENTS, "", f"per second: {calls}{sent}; {late}", waited_us
    elif _lacks_core(sample) and sample.lag_us >= LATE_US / 4:
        missing = sample.core_wait or sample.cpu_waiting
        share = f"a core was missing {missing / 10:.0f} % of the time"
        yield OTHER_PROGRAMS, "", f"{share}; {late}", waited_us


def _reads_in_bulk(sample: MemberSample, seconds: float) -> bool:
    ranges = sum(one.calls for one in sample.calls if one.method == "Range")
    return (
        ranges >= seconds
        and sample.sent_bytes >= BULK_BYTES_PER_S * seconds
        and sample.sent_bytes >= BULK_ANSWER_BYTES * ranges
    )


def _has_paused(
    late: Mapping[int, Sequence[MemberSample]], sample: MemberSample, peer: PeerSample
) -> bool:
    """Whether the longest round trip stands out, and one of its two ends was that late itself."""
    if peer.longest_us < FACTOR * peer.mean_us:
        return False
    near_ms = sample.interval_ms * 5 // 4  # the other's intervals end at other times
    theirs = late.get(peer.member_id, ())
    first = bisect_left(theirs, sample.ended_ms - near_ms, key=_ENDED)
    end = bisect_right(theirs, sample.ended_ms + near_ms, key=_ENDED)
    lag_us = max(one.lag_us for one in (sample, *theirs[first:end]))
    return lag_us >= max(LATE_US, peer.longest_us - UNSEEN_US)


def _look_at_peers(
    peers: Sequence[PeerSample],
    usual: _Usual,
    names: Mapping[int, str],
    has_paused: Callable[[PeerSample], bool],
    *,
    leads: bool,
) -> Iterator[Found]:
    """``leads``: this member sent heartbeats to all others the whole time."""
    for one in peers:
        other = names.get(one.member_id, f"{one.member_id:x}")
        unreachable = UNREACHABLE if one.member_id in names else REMOVED
        if "certificate" in one.trouble.lower():
            yield CERTIFICATE, other, one.trouble, 1
        elif one.trouble:
            yield unreachable, other, one.trouble, 1
        elif leads and not one.mean_us:
            yield unreachable, other, NO_HEARTBEAT, 1
        elif one.mean_us >= max(SLOW_TRIP_US, FACTOR * usual.trip_us(one.member_id)) or (
            one.longest_us >= LONG_TRIP_US
            and all(p is one or p.longest_us * FACTOR < one.longest_us for p in peers)
        ):
            if has_paused(one):
                continue
            text = (
                f"a round trip took {one.mean_us / 1000:.0f} ms on average, "
                f"{one.longest_us / 1000:.0f} ms at most"
            )
            yield LINK, other, text, one.longest_us


def _add_effects(problem: Problem, members: Iterable[MemberHistory]) -> None:
    """Count what clients felt anywhere while it lasted, and shortly after."""
    for member in members:
        first = bisect_right(member.samples, problem.began_ms, key=_ENDED)
        end = bisect_right(member.samples, problem.ended_ms + GAP_MS, key=_ENDED)
        for sample in member.samples[first:end]:
            problem.leader_changes = max(problem.leader_changes, sample.leader_changes)
            problem.failed += sample.failed


def describe(problem: Problem, clock: Callable[[int], str]) -> list[str]:
    """A problem as lines for a person."""
    title = problem.title
    if not problem.cause.title.startswith("{"):  # a name stays as it is
        title = title[0].upper() + title[1:]
    effects = []
    if problem.leader_changes:
        effects.append("the leader changed")
    if problem.failed:
        effects.append(f"{problem.failed} writes failed")
    lines = [
        f"{clock(problem.began_ms)} to {clock(problem.ended_ms)}: {title}.",
        f"    Seen: {problem.evidence}.",
    ]
    if effects:
        lines.append(f"    Meanwhile {' and '.join(effects)}.")
    return [*lines, f"    To do: {problem.remedy}."]
