"""How long requests wait: long enough for a stall or an election, but not at a member that is cut off."""

from __future__ import annotations

from typing import Final

from raftkv.raft.member_state import MemberState
from raftkv.values import NO_MEMBER

SILENT_TICKS: Final = 2
"""A leader that has missed so many heartbeats may be gone."""


class Patience:
    """Each limit is in ticks. Questions are reads, and requests about leases."""

    __slots__ = ("_leaderless_ticks", "_state", "_steady_ticks")

    def __init__(self, state: MemberState) -> None:
        self._state = state
        self._leaderless_ticks = 0
        self._steady_ticks = 0
        """For so long, this member has heard its leader without a break."""

    def tick(self) -> None:
        state = self._state
        has_leader = state.leader_id != NO_MEMBER
        is_silent = state.leader_id != state.member_id and state.election_elapsed > SILENT_TICKS
        self._leaderless_ticks = 0 if has_leader else self._leaderless_ticks + 1
        self._steady_ticks = self._steady_ticks + 1 if has_leader and not is_silent else 0

    @property
    def for_proposals(self) -> int:
        """Writes that only wait for disks outlast a stall, as in etcd."""
        state, settings = self._state, self._state.settings
        is_committing = state.leader_id != NO_MEMBER and state.log.applied < state.log.last
        return settings.proposal_ticks + (2 * settings.election_ticks if is_committing else 0)

    @property
    def for_entries(self) -> int:
        """Of a read whose index is known. It may wait behind a long message."""
        state = self._state
        return self._longest if state.congested_ticks else 2 * state.settings.election_ticks

    @property
    def for_questions(self) -> int:
        """A deaf leader needs two election timeouts to step down, and the next one has to commit."""
        election_ticks = self._state.settings.election_ticks
        if self._leaderless_ticks > election_ticks:
            return self.for_entries
        if self._steady_ticks < self._longest:
            return self._longest
        return max(self.for_entries, 2 * election_ticks + 2 * SILENT_TICKS)

    @property
    def _longest(self) -> int:
        settings = self._state.settings
        return max(settings.proposal_ticks, 2 * settings.election_ticks)
