"""Counting proposals and reads that end without a result: for the metrics, and for ``raftkvctl diagnose``."""

from __future__ import annotations

from typing import Final

from raftkv.api.measures.counters import Metrics
from raftkv.api.waiters import OwnWaiter
from raftkv.replica.effects import Rejected, Rejection
from raftkv.server.consensus.notifications import notify_rejected

_ANSWERS: Final = Rejection.INVALID_CHANGE, Rejection.TRANSFER_FAILED
"""Neither a write nor a read has failed. A learner's promotion is refused until it has caught up."""


def notify_failed(rejection: Rejected, metrics: Metrics) -> None:
    """Tell the waiters that there is no result, and count them."""
    waiters = () if rejection.reason in _ANSWERS else rejection.waiters
    if rejection.is_proposal:  # the member proposes its own again, and no client waits for them
        metrics.proposals_failed += sum(not isinstance(one, OwnWaiter) for one in waiters)
    else:
        metrics.reads_failed += len(waiters)
    notify_rejected(rejection)
