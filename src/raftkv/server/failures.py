"""Counting the proposals that end without a result: for the metrics, and for ``raftkvctl diagnose``."""

from __future__ import annotations

from typing import Final

from raftkv.api.audit.calls import AuditedExpiry
from raftkv.api.measures.figures import Figures
from raftkv.replica.effects import Rejected
from raftkv.server.answers import notify_rejected
from raftkv.server.chores import OwnWaiter

_ROUTINE: Final = OwnWaiter, AuditedExpiry
"""The member proposes these again by itself, and no client waits for them."""


def notify_failed(rejection: Rejected, figures: Figures) -> None:
    """Tell the waiters that there is no result, and count the writes among them."""
    if rejection.is_proposal:
        figures.proposals_failed += sum(not isinstance(one, _ROUTINE) for one in rejection.waiters)
    notify_rejected(rejection)
