"""Automatic compaction."""

from __future__ import annotations

import logging
from typing import Final

from raftkv.api.interfaces import Consensus
from raftkv.replica.codecs.commands import CommandKind, encode_compact
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import Phase
from raftkv.server.periodic.tasks import SingleProposal
from raftkv.server.process.steady_clock import monotonic_ms
from raftkv.server.settings.config import Config
from raftkv.store.upkeep.auto_compaction import AutoCompaction

_LOG: Final = logging.getLogger("raftkv.periodic")


class Compactor:
    """As leader, compacts the history beyond the retention."""

    def __init__(self, config: Config, consensus: Consensus, state: ReplicatedState) -> None:
        self._consensus, self._state = consensus, state
        self._policy = AutoCompaction(config.compaction_mode, config.compaction_retention)
        self._proposal = SingleProposal()

    def tick(self) -> None:
        consensus, kv = self._consensus, self._state.kv
        # A standby compacts as its primary does, and a copy gives its revisions another meaning.
        is_primary = self._state.standby.phase == Phase.PRIMARY
        decides = is_primary and consensus.leader_id == consensus.member_id
        if decides and self._proposal.is_pending:
            return
        revision = self._policy.step(monotonic_ms(), kv.revision, leads=decides)
        if revision > kv.compact_revision:
            _LOG.info("compacting up to revision %d", revision)
            self._proposal.propose(consensus, encode_compact(revision, CommandKind.MEMBER_COMPACT))
