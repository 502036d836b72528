"""Giving up leadership when the own disk is much slower than the others'.

A leader whose sync does not come back at all gives up in the core (``raft.roles.stalls``). One
whose disk is merely slow does not hold up writes while the others are a majority without it; but it
does as soon as one of them is gone, so leadership moves off it while all is well. What it knows of
another's disk is the time from an append to its acknowledgement, which has the network in it: so the
other one's disk is never thought faster than it is.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping, Sequence
from statistics import median
from typing import Final

from raftkv.api.interfaces import Consensus, PeerHealth, list_reachable
from raftkv.api.measures.counters import Metrics
from raftkv.api.waiters import OwnWaiter
from raftkv.server.process.steady_clock import monotonic_ms
from raftkv.values import NO_MEMBER, MemberId

WINDOW_ELECTIONS: Final = 10
"""It must be so for this many election timeouts: a concurrent compaction is over by then."""
REST_ELECTIONS: Final = 300
"""Having handed over, it does not do so again for this long."""
FLOOR_DIVISOR: Final = 20
"""Syncs shorter than this part of an election timeout are never slow."""
FACTOR: Final = 4
"""So many times faster must the other one be."""
SAMPLES_MIN: Final = 8
_LOG: Final = logging.getLogger("raftkv.periodic")


class SlowDisk:
    """Compares a leader's syncs with its followers' acknowledgements."""

    def __init__(self, election_ms: int) -> None:
        self._election_ms = election_ms
        self._slow_since_ms = 0
        self._rests_until_ms = 0

    def step(
        self, now_ms: int, own_s: Sequence[float], others_s: Mapping[MemberId, Sequence[float]]
    ) -> MemberId:
        """Return the member that should lead instead; ``NO_MEMBER`` to stay.

        Args:
            now_ms: of a clock that never jumps.
            own_s: how long this leader's latest syncs took.
            others_s: the latest acknowledgements of voters that are well.
        """
        usual_s = {i: median(s) for i, s in others_s.items() if len(s) >= SAMPLES_MIN}
        best = min(usual_s, key=usual_s.__getitem__, default=NO_MEMBER)
        if (
            best == NO_MEMBER
            or len(own_s) < SAMPLES_MIN
            or (own := median(own_s)) * 1000 < self._election_ms / FLOOR_DIVISOR
            or own < FACTOR * usual_s[best]
        ):
            self._slow_since_ms = 0
            return NO_MEMBER
        self._slow_since_ms = self._slow_since_ms or now_ms
        is_long = now_ms - self._slow_since_ms >= WINDOW_ELECTIONS * self._election_ms
        if not is_long or now_ms < self._rests_until_ms:
            return NO_MEMBER
        self._slow_since_ms = 0
        self._rests_until_ms = now_ms + REST_ELECTIONS * self._election_ms
        return best


def leave_slow_disk(
    policy: SlowDisk, consensus: Consensus, peers: PeerHealth, metrics: Metrics
) -> None:
    """As leader, transfer leadership to the voter that the policy chooses."""
    if consensus.leader_id != consensus.member_id:
        return
    voters = list_reachable(consensus, peers).intersection(consensus.membership.voters)
    own_s = list(metrics.log_syncs)
    # Acknowledgements from before a stall say nothing about a voter that is overdue now.
    overdue_before_s = time.monotonic() - median(own_s or [0]) / FACTOR
    others_s = {
        i: metrics.peer(i).appends
        for i in voters
        if not 0 < metrics.peer(i).append_sent_at < overdue_before_s
    }
    to = policy.step(monotonic_ms(), own_s, others_s)
    if to != NO_MEMBER:
        _LOG.warning(
            "syncs of the log take %.0f ms here, %s acknowledges in %.0f ms: transferring leadership",
            median(own_s) * 1000, consensus.membership.members[to].name or f"{to:x}",
            median(metrics.peer(to).appends) * 1000,
        )  # fmt: skip
        consensus.transfer_leadership(to, OwnWaiter())
