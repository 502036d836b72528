"""Expiry of v2 keys: the leader proposes its time whenever a TTL has run out.

A read barrier first proves that it still led at that time. A stalled leader may have been replaced,
and its clock must not expire keys that were written by its successor's.

Many keys expire in consecutive slices. All members apply an entry at the same time, so one that took
seconds would cost them their leader.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import field
from functools import partial

from etcdwire.data_classes import changeable
from raftkv.api.audit.calls import Auditor
from raftkv.api.barrier import ReadBarrier
from raftkv.api.interfaces import Consensus
from raftkv.api.scheduler import Scheduler
from raftkv.replica.codecs.commands import encode_expire
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.server.periodic.tasks import SingleProposal


@changeable
class V2Expiry:
    """Proposes one slice at a time."""

    consensus: Consensus
    state: ReplicatedState
    barrier: ReadBarrier
    auditor: Auditor
    scheduler: Scheduler
    now_ms: Callable[[], int]
    _proposal: SingleProposal = field(default_factory=SingleProposal)

    def tick(self) -> None:
        if self.consensus.leader_id != self.consensus.member_id or self._proposal.is_pending:
            return
        due_ms, now_ms = self.state.tree.next_expiry_ms, self.now_ms()
        if due_ms and due_ms <= now_ms:
            self._proposal.is_pending = True
            expire = partial(self._expire, now_ms, self.consensus.term)
            self.barrier.wait(expire, lambda _: self._proposal.finish())

    def _expire(self, now_ms: int, term: int) -> None:
        self._proposal.finish()
        if (self.consensus.leader_id, self.consensus.term) != (self.consensus.member_id, term):
            return
        end_ms = self.state.tree.find_slice_end_ms(now_ms)

        def applied(result: object) -> None:
            self.auditor.log_expired(result)
            if end_ms < now_ms and isinstance(result, list):  # otherwise done, or refused
                self.scheduler.call_later(0, self.tick)

        self._proposal.propose(self.consensus, encode_expire(end_ms), applied)
