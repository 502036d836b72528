"""What streams need from this member's contact with a leader."""

from __future__ import annotations

from dataclasses import field

from etcdwire.data_classes import changeable
from raftkv.api.barrier import ReadBarrier
from raftkv.api.dispatch import Dispatcher
from raftkv.api.interfaces import Consensus
from raftkv.server.process.steady_clock import monotonic_ms
from raftkv.values import NO_MEMBER


@changeable
class LeaderCheck:
    """Ends the streams that require a leader, after an election timeout without one."""

    consensus: Consensus
    dispatcher: Dispatcher
    barrier: ReadBarrier
    election_ms: int
    _seen_at_ms: int = field(default_factory=monotonic_ms)

    def tick(self) -> None:
        now_ms = monotonic_ms()
        if self.consensus.leader_id != NO_MEMBER:
            self._seen_at_ms = now_ms
            # A new watch that had to wait for this round would miss its client's next write.
            self.barrier.has_confirmed_history()
        elif now_ms - self._seen_at_ms > self.election_ms:
            self._seen_at_ms = now_ms
            self.dispatcher.end_streams_needing_leader()
