"""A member's quota: how much of it is live data, and compacting early so that history never fills it.

Each member decides for its own quota, and proposes the same command as automatic compaction does. Members
tell each other which revisions their readers still need (``HistoryNote``).
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from typing import Final

from raftkv.api.catch_ups import CatchUps
from raftkv.api.interfaces import Consensus
from raftkv.raft.messages import HistoryNote
from raftkv.replica.codecs.commands import CommandKind, encode_compact
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import Phase
from raftkv.server.disks.member_store import MemberStore
from raftkv.server.peers.peers import Peers
from raftkv.server.periodic.alarms import CLEAR_PERCENT
from raftkv.server.periodic.tasks import SingleProposal
from raftkv.server.process.steady_clock import monotonic_ms
from raftkv.server.settings.config import Config
from raftkv.store.upkeep.early_compaction import RecentWrites, Retention, choose_revision
from raftkv.store.upkeep.history_size import HistorySize
from raftkv.values import NO_MEMBER, MemberId

PRESSURE_PERCENT: Final = 60
"""Of the quota: from here on all history is measured at once, however long that takes."""
CALM_SLICE_S: Final = 0.0005
"""Spent on measuring in each tick; it covers about a thousand writes a second."""
PRESSED_SLICE_S: Final = 0.003
OVERDRAFT_BYTES_MIN: Final = 256 << 20
"""History may exceed the quota by this or by the quota itself, until its compaction has freed the pages."""
NOTE_EVERY_MS: Final = 500
_NO_NOTE: Final = HistoryNote(0, 0)
_LOG: Final = logging.getLogger("raftkv.quota")


class Quota:
    """Measures history, and compacts it under pressure."""

    def __init__(
        self,
        config: Config,
        consensus: Consensus,
        state: ReplicatedState,
        store: MemberStore,
        peers: Peers,
        catch_ups: CatchUps,
        list_needed: Callable[[int], list[int]],
    ) -> None:
        """``list_needed`` returns the uncompacted revisions from which local readers continue."""
        self._config, self._consensus, self._state = config, consensus, state
        self._store, self._peers, self._catch_ups = store, peers, catch_ups
        self._list_needed = list_needed
        self._reset()

    def _reset(self) -> None:
        """Forget everything: revisions have another meaning in another store."""
        self._history = HistorySize(self._state.kv)
        self._retention = Retention(
            self._config.compaction_mode, self._config.compaction_retention
        )
        self._recent = RecentWrites()
        self.live_bytes = self._store.used_bytes()
        """About what a compaction of all history would leave."""
        self._has_settled = self._is_live_beyond = False
        self._is_measuring, self._proposal = False, SingleProposal()
        self._early_revision = 0
        self._needed: dict[MemberId, tuple[int, int]] = {}
        """The oldest revision that each peer's readers need, and until when that holds."""
        self._note_at_ms = 0

    @property
    def _is_on(self) -> bool:
        config = self._config
        return config.early_compaction and config.compaction_retention > 0

    @property
    def is_exceeded(self) -> bool:
        """Whether more is in use than the quota allows, and no early compaction is about to end that.

        A standby gets that compaction from its primary, or makes it as soon as it is promoted.
        """
        quota = self._config.quota_bytes
        excess = self._store.used_bytes() - quota
        return excess > 0 and (
            self._is_live_beyond or not self._is_on or excess > max(quota, OVERDRAFT_BYTES_MIN)
        )

    @property
    def is_history_shortened(self) -> bool:
        """Whether an early compaction has removed revisions that the retention would still keep."""
        return self._early_revision > self._retention.expired

    def receive_note(self, sender: MemberId, note: HistoryNote) -> None:
        self._needed[sender] = note.needed_revision, monotonic_ms() + 4 * NOTE_EVERY_MS
        if note.early_revision <= self._state.kv.compact_revision:
            self._early_revision = max(self._early_revision, note.early_revision)

    def tick(self) -> None:
        """Measure some history, and compact if that is due."""
        now_ms = monotonic_ms()
        if not self._history.is_of(self._state.kv):
            self._reset()
        if self._state.kv.refusal is not None:  # a standby is being filled
            self.live_bytes = self._store.used_bytes()
            return
        self._retention.follow(now_ms, self._state.kv.revision)
        self._recent.follow(now_ms, self._store.files.committed_revision, self._store.used_bytes())
        if now_ms >= self._note_at_ms:
            self._note_at_ms = now_ms + NOTE_EVERY_MS
            self._needed = {peer: one for peer, one in self._needed.items() if one[1] > now_ms}
            early = self._early_revision if self.is_history_shortened else 0
            needed = self._list_needed(self._state.kv.compact_revision)
            note = HistoryNote(min(needed, default=0), early)
            if note != _NO_NOTE:
                self._peers.tell_history(note)
        is_pressed = self._store.used_bytes() * 100 >= self._config.quota_bytes * PRESSURE_PERCENT
        if not (is_pressed and self._is_on):
            self._measure(CALM_SLICE_S)
        elif not self._is_measuring:
            self._is_measuring = True
            self._catch_ups.add(self._relieve)

    def _measure(self, for_s: float) -> bool:
        """Return whether all history is measured that the bytes in use include."""
        store, history = self._store, self._history
        until, end_s = store.files.committed_revision, time.monotonic() + for_s
        while not (is_done := history.measure(until)) and time.monotonic() < end_s:
            pass
        is_settled = store.flushing.has_forgotten_all  # else compacted rows would count as live
        if is_settled or not self._has_settled:
            self.live_bytes = max(store.files.used_bytes - history.estimate_bytes(until), 0)
        if is_settled and is_done:
            self._is_live_beyond = self.live_bytes >= self._config.quota_bytes
        self._has_settled |= is_settled
        return is_done

    def _relieve(self) -> bool:
        """Measure one slice and decide; return whether more is to be measured."""
        self._is_measuring = False
        if not self._history.is_of(self._state.kv) or not self._is_on:
            return False
        self._is_measuring = not self._measure(PRESSED_SLICE_S)
        is_primary = self._state.standby.phase == Phase.PRIMARY
        if (
            is_primary
            and self._store.flushing.has_forgotten_all
            and self._consensus.leader_id != NO_MEMBER
        ):
            self._compact()
        return self._is_measuring

    def _compact(self) -> None:
        used, quota = self._store.used_bytes(), self._config.quota_bytes
        limit = quota * CLEAR_PERCENT // 100 if self._state.alarms.is_full else quota
        if self._proposal.is_pending or not choose_revision(
            self._history, used, limit, 0, self._recent
        ):
            return
        compacted = self._state.kv.compact_revision
        elsewhere = [
            revision for revision, _ in self._needed.values() if revision >= max(compacted, 1)
        ]
        needed = min([*self._list_needed(compacted), *elsewhere], default=0)
        revision = choose_revision(self._history, used, limit, needed, self._recent)
        if revision <= compacted:
            return

        def note(result: object) -> None:
            if not isinstance(result, Exception):  # another member may have been faster
                self._early_revision = revision
                _LOG.info(
                    "compacted early up to revision %d: %d of %d bytes were in use",
                    revision,
                    used,
                    quota,
                )

        command = encode_compact(revision, CommandKind.MEMBER_COMPACT)
        self._proposal.propose(self._consensus, command, note)
