"""Counting proposals and reads that end without a result: for the metrics, and for ``raftkvctl diagnose``."""

from __future__ import annotations

from typing import Final

from raftkv.api.audit.calls import AuditedExpiry
from raftkv.api.measures.figures import Figures
from raftkv.replica.effects import Rejected, Rejection
from raftkv.server.answers import notify_rejected
from raftkv.server.chores import OwnWaiter

_ROUTINE: Final = OwnWaiter, AuditedExpiry
"""The member proposes these again by itself, and no client waits for them."""


def notify_failed(rejection: Rejected, figures: Figures) -> None:
    """Tell the waiters that there is no result, and count them."""
    if rejection.is_proposal:
        figures.proposals_failed += sum(not isinstance(one, _ROUTINE) for one in rejection.waiters)
    elif rejection.reason is not Rejection.TRANSFER_FAILED:
        figures.reads_failed += len(rejection.waiters)
    notify_rejected(rejection)
