"""What samples say of the links between members.

A round trip passes the network and the event loops of two members. The network is blamed only if
both have samples of that time, and were too prompt to account for it.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, pairwise
from operator import attrgetter
from typing import Final

from etcdwire.own_services.samples import MemberSample, PeerSample
from raftkvctl.cluster.causes import (
    CERTIFICATE,
    LATE_ANSWERS,
    LINK,
    REMOVED,
    UNREACHABLE,
    Cause,
    Found,
)

LATE_US: Final = 200_000
DELAYED: Final = 100
"""Thousandths of the time in which a member waited for a core."""
UNSEEN_US: Final = 250_000
"""A member looks so often how late it is: a pause may have been so much longer than it noted."""
SLOW_TRIP_US: Final = 50_000
LONG_TRIP_US: Final = 200_000
FACTOR: Final = 5
"""So many times slower than usual, or than the others, is a way that has a problem."""
STANDSTILL_US: Final = 1_000_000
STALLED_TRIP_US: Final = 500_000
"""So long a round trip counts even if those to all other members took as long."""
TURNS: Final = 2
"""A message may wait for so many turns of an event loop: to be read, and to be answered."""
SKEW_MS: Final = 1000
"""Clocks that differ by less are not corrected."""
NO_HEARTBEAT: Final = "it answered no heartbeat"
_ABOUT_CERTIFICATE: Final = re.compile("certificate|alert unknown ca", re.IGNORECASE)
_ENDED: Final = attrgetter("ended_ms")


def find_usual(values: Sequence[int]) -> int:
    """What a disk or a link needs in quiet times: the fastest tenth of the intervals; or 0."""
    return sorted(values)[len(values) // 10] if values else 0


def is_throttled(sample: MemberSample) -> bool:
    """Whether a limit of processor time held for long, and the member itself waited."""
    return min(sample.throttled, sample.core_wait) > DELAYED


class Links:
    """Of one cluster, from its members' names and samples by their IDs."""

    def __init__(
        self, names: Mapping[int, str], samples: Mapping[int, Sequence[MemberSample]]
    ) -> None:
        self._names = names
        self._samples = {one: _list_unbroken(own) for one, own in samples.items()}
        trips: dict[frozenset[int], list[int]] = {}
        for own_id, own in samples.items():
            for peer in chain.from_iterable(sample.peers for sample in own):
                if peer.mean_us:
                    trips.setdefault(frozenset((own_id, peer.member_id)), []).append(peer.mean_us)
        self._usual_us = {ends: find_usual(values) for ends, values in trips.items()}
        """By both ends. Only a leader measures: a new one may never have seen a link fast."""

    def look(self, own_id: int, sample: MemberSample, *, leads: bool) -> Iterator[Found]:
        """What was wrong. ``leads``: this member sent heartbeats to all others the whole time."""
        for peer in sample.peers:
            other = self._names.get(peer.member_id, f"{peer.member_id:x}")
            # A proxy lists only itself, without an ID.
            is_member = peer.member_id in self._names or not own_id
            unreachable = UNREACHABLE if is_member else REMOVED
            if _ABOUT_CERTIFICATE.search(peer.trouble):
                yield CERTIFICATE, other, peer.trouble, 1
            elif peer.trouble:
                yield unreachable, other, peer.trouble, 1
            elif leads and not peer.mean_us:
                theirs = self._list_near(peer.member_id, sample, peer)
                if all(one.lag_us < STANDSTILL_US for one in (sample, *theirs)):
                    yield unreachable, other, NO_HEARTBEAT, 1
            elif cause := self._judge_trips(own_id, sample, peer):
                text = (
                    f"a round trip took {peer.mean_us / 1000:.0f} ms on average, "
                    f"{peer.longest_us / 1000:.0f} ms at most"
                )
                yield cause, other, text, peer.longest_us

    def _judge_trips(self, own_id: int, sample: MemberSample, peer: PeerSample) -> Cause | None:
        """None if they were fast, or waited for a member whose own samples tell of that."""
        usual_us = self._usual_us.get(frozenset((own_id, peer.member_id)), 0)
        unusual_us = FACTOR * usual_us
        is_slow = peer.mean_us >= max(SLOW_TRIP_US, unusual_us)
        has_peak = peer.longest_us >= max(STALLED_TRIP_US, unusual_us) or (
            peer.longest_us >= usual_us + LONG_TRIP_US
            and all(p is peer or p.longest_us * FACTOR < peer.longest_us for p in sample.peers)
        )
        if not (is_slow or has_peak):
            return None
        own, theirs = (self._list_near(one, sample, peer) for one in (own_id, peer.member_id))
        backs = (back for one in theirs for back in one.peers if back.member_id == own_id)
        if not sample.version and any(back.trouble for back in backs):
            return None  # the first format times a trip across the time without a way back
        lags_us = [max(map(_find_lag_us, end), default=0) for end in (own, theirs)]
        held_us = TURNS * sum(lags_us)
        unseen_us = sum(max(map(_find_unseen_us, end), default=0) for end in (own, theirs))
        if peer.longest_us <= held_us + unseen_us:
            is_single = peer.longest_us >= FACTOR * peer.mean_us
            if max(lags_us) >= (LATE_US if is_single else STANDSTILL_US):
                return None
            has_peak = False
        is_beyond = has_peak or (is_slow and peer.mean_us > held_us)
        is_seen = all(_is_covered(sample, peer, end) for end in (own, theirs))
        return LINK if is_beyond and is_seen else LATE_ANSWERS

    def _list_near(
        self, member_id: int, sample: MemberSample, peer: PeerSample
    ) -> Sequence[MemberSample]:
        """A member's samples of the time in which some round trips were under way."""
        samples = self._samples.get(member_id, ())
        first = bisect_left(samples, _find_sent_ms(sample, peer) - SKEW_MS, key=_ENDED)
        last = bisect_left(samples, sample.ended_ms + SKEW_MS, key=_ENDED)
        near = samples[first : last + 1]
        return [one for one in near if one.ended_ms - one.interval_ms < sample.ended_ms + SKEW_MS]


def _list_unbroken(samples: Sequence[MemberSample]) -> list[MemberSample]:
    """Those without a suspension: an interval leaves that out, and so does not tell when it began."""
    kept = list(samples[:1])
    for former, one in pairwise(samples):
        is_next = abs(one.uptime_ms - one.interval_ms - former.uptime_ms) <= 1
        gap_us = 1000 * (one.ended_ms - one.interval_ms - former.ended_ms)
        if not (is_next and gap_us >= STANDSTILL_US):
            kept.append(one)
    return kept


def _find_sent_ms(sample: MemberSample, peer: PeerSample) -> int:
    """When the first heartbeat may have left that was answered in an interval."""
    return sample.ended_ms - sample.interval_ms - peer.longest_us // 1000


def _find_lag_us(sample: MemberSample) -> int:
    """How late a member was. Its timer may fall into step with a limit of processor time, and miss that."""
    return max(sample.lag_us, UNSEEN_US if is_throttled(sample) else 0)


def _find_unseen_us(sample: MemberSample) -> int:
    """By how much a pause may have been longer than was noted, as far as there is a sign of one."""
    if sample.lag_us >= LATE_US:
        return UNSEEN_US
    share = sample.core_wait + sample.cpu_stolen + sample.memory_waiting
    return min(
        share * sample.interval_ms + sample.collection_us + sample.sync_longest_us, UNSEEN_US
    )


def _is_covered(sample: MemberSample, peer: PeerSample, near: Sequence[MemberSample]) -> bool:
    """Whether a member has samples of all the time in which round trips were under way."""
    until_ms = _find_sent_ms(sample, peer)
    for one in near:
        if one.ended_ms - one.interval_ms <= until_ms + SKEW_MS:
            until_ms = max(until_ms, one.ended_ms)
    return until_ms >= sample.ended_ms
