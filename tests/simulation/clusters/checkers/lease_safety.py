"""Lease safety: no lease ends before the time that its holder was promised is over."""

from __future__ import annotations

from typing import NamedTuple

from tests.simulation.clusters.world import SECOND, Violation


class Grant(NamedTuple):
    """One lease among those that have had an ID."""

    lease_id: int
    number: int


class LeaseChecker:
    """Promises, and the first moment at which any member applied a lease's end."""

    def __init__(self) -> None:
        self._promised: dict[Grant, int] = {}
        self._ended: dict[Grant, int] = {}

    def on_promised(self, grant: Grant, until: int) -> None:
        """A grant or keep-alive was answered; times are virtual microseconds."""
        self._promised[grant] = max(until, self._promised.get(grant, 0))
        self._check(grant)

    def on_ended(self, grant: Grant, now: int) -> None:
        """A member applied the end of a lease."""
        if grant not in self._ended:
            self._ended[grant] = now
            self._check(grant)

    def _check(self, grant: Grant) -> None:
        ended, until = self._ended.get(grant), self._promised.get(grant, 0)
        if ended is not None and ended < until:
            raise Violation(
                f"lease safety: {grant} ended {(until - ended) / SECOND:.3f} s before "
                "the time that its holder was promised"
            )

    @property
    def ended_count(self) -> int:
        """Leases that ended."""
        return len(self._ended)
