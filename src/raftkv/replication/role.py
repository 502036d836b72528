"""A cluster's role as its clients see it. A new cluster that is told to follow is a standby at once."""

from __future__ import annotations

from collections.abc import Sequence

from etcdwire.data_classes import changeable
from etcdwire.errors import NO_LEADER, ApiError
from raftkv.api.interfaces import Consensus
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import Phase, StandbyState, find_write_refusal
from raftkv.store.v2.tree import FIRST_INDEX
from raftkv.values import NO_MEMBER


@changeable
class StandbyRole:
    """Derived from the replicated state and this member's ``--follow``."""

    consensus: Consensus
    replicated: ReplicatedState
    endpoints: Sequence[str]

    @property
    def is_new(self) -> bool:
        """Whether nothing was written yet. v2 keys count too, because a copy would discard them."""
        replicated, state = self.replicated, self.replicated.standby
        is_unwritten = replicated.kv.revision == 1 and replicated.tree.index == FIRST_INDEX
        has_past = state.number or state.promoted_at  # one that retired by hand has no number
        return state.phase == Phase.PRIMARY and not has_past and is_unwritten

    @property
    def is_beginning(self) -> bool:
        """Whether the cluster starts its first copy as soon as its members can."""
        return bool(self.endpoints) and self.is_new

    @property
    def state(self) -> StandbyState:
        if not self.is_beginning:
            return self.replicated.standby
        return StandbyState(Phase.COPYING, other=",".join(self.endpoints))

    def find_refusal(self, *, is_ready: bool) -> ApiError | None:
        """Why this member takes no write; ``is_ready``: it has caught up since its start."""
        leader_id, refusal = self.consensus.leader_id, find_write_refusal(self.state)
        is_catching_up = (
            self.is_beginning and not is_ready and leader_id != self.consensus.member_id
        )
        if refusal is not None and (is_catching_up or leader_id == NO_MEMBER):
            return NO_LEADER.copy()  # it may have missed a promotion: the client asks another one
        return refusal
