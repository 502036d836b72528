"""Whether the other voters would do better than a leader that waits for disks (ADR 10).

The leader follows one entry until it is both committed and on the leader's disk, then the newest one.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftkv.raft.member_state import MemberState
from raftkv.raft.quorum import has_quorum
from raftkv.raft.roles.progress import Progress, ProgressState
from raftkv.values import MemberId

HEAD_START_FACTOR: Final = 2
"""An entry may just miss a sync. So one of two equal disks can take twice as long as the other."""


class Stalls:
    """The entry that a leader follows, and how long it has waited."""

    __slots__ = ("_commit_ticks", "_index", "_lag_ticks", "_matched", "_state", "_stuck_ticks")

    def __init__(self, state: MemberState) -> None:
        self._state = state
        self._index = self._matched = 0
        self._commit_ticks = 0
        """Until it was committed."""
        self._lag_ticks = 0
        """Since the others have committed it without this disk."""
        self._stuck_ticks = 0
        """Since any follower came closer to it, while it is not committed."""

    def tick(self, progress: Mapping[MemberId, Progress]) -> bool:
        """Return whether the leader should give way."""
        log, settings = self._state.log, self._state.settings
        if self._index <= min(log.stable, log.commit):
            self._index = log.last
            self._commit_ticks = self._lag_ticks = self._stuck_ticks = 0
        if self._index > log.commit:
            self._commit_ticks += 1
            return self._is_stuck(progress) and self._may_others_commit(progress)
        if self._index <= log.stable:
            return False
        self._lag_ticks += 1
        head_start = min(HEAD_START_FACTOR * self._commit_ticks, settings.unsound_ticks)
        return self._lag_ticks >= max(head_start, settings.election_ticks)

    def _is_stuck(self, progress: Mapping[MemberId, Progress]) -> bool:
        """A follower that catches up would have to begin again under another leader."""
        matched = sum([min(one.match, self._index) for one in progress.values()])
        is_sending = self._state.congested_ticks > 0 or (
            not self._is_overdue and any(map(_needs_files, progress.values()))
        )
        self._stuck_ticks = 0 if is_sending or matched != self._matched else self._stuck_ticks + 1
        self._matched = matched
        return self._stuck_ticks >= self._state.settings.unsound_ticks

    def _may_others_commit(self, progress: Mapping[MemberId, Progress]) -> bool:
        """Under another leader, a voter may do well that this one does not hear or cannot supply."""
        able = [
            member
            for member, one in progress.items()
            if one.match >= self._index
            or _needs_files(one)
            or not (one.is_active or one.was_active)
        ]
        return has_quorum(self._state.voters, able)

    @property
    def _is_overdue(self) -> bool:
        return self._state.outputs.sync_wait_ticks >= self._state.settings.unsound_ticks


def _needs_files(follower: Progress) -> bool:
    """Whether it waits for a snapshot or for trimmed entries, which come from the leader's disk."""
    return follower.state is ProgressState.SNAPSHOT or follower.reading_after >= 0
