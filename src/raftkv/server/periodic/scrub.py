"""The scrub: now and then all members hash their keys at one revision, and the leader compares.

The time of a member's last finished scrub is the modification time of ``member/scrubbed``, so a restart
does not postpone the next one. A compaction makes a scrub begin again or end. Once that has cost a whole
interval, the member keeps the compacted rows until its scrub is done, unless the quota needs their room.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from etcdwire.errors import RequestError
from raftkv.api.interfaces import Consensus, Executor
from raftkv.api.waiters import OwnWaiter
from raftkv.replica.codecs.commands import CommandKind
from raftkv.replica.inputs import Scrubbed
from raftkv.replica.members.levels import SCRUBS
from raftkv.replica.state.local import LocalState
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.server.disks.member_store import MemberStore
from raftkv.server.process.steady_clock import monotonic_ms
from raftkv.server.settings.config import Config
from raftkv.store.upkeep.hashes import KeyValueHash

HOLD_PERCENT: Final = 95
"""Of the quota: with more in use, compacted rows are not kept for a scrub."""
_NOTE: Final = "scrubbed"
_LOG: Final = logging.getLogger("raftkv.periodic")


class Scrubber:
    """Asks for scrubs as leader, and takes part in them."""

    def __init__(
        self,
        config: Config,
        consensus: Consensus,
        state: ReplicatedState,
        local: LocalState,
        store: MemberStore,
        report: Callable[[Scrubbed], None],
        thread: Executor,
    ) -> None:
        self._config, self._consensus, self._state, self._local = config, consensus, state, local
        self._store, self._report, self._thread = store, report, thread
        self._note = store.files.member / _NOTE
        self._finished_ms = monotonic_ms() - self._read_age_ms()
        self._ask_at_ms = self._finished_ms + self._config.scrub_ms
        self._scrub = self._local.scrub
        self._rows: KeyValueHash | None = None

    def _read_age_ms(self) -> int:
        try:
            return max(int((time.time() - self._note.stat().st_mtime) * 1000), 0)
        except OSError:
            self._touch()
            return 0

    def _touch(self) -> None:
        with suppress(OSError):  # the next start only scrubs at another time
            self._note.touch()

    def tick(self) -> None:
        """Ask for a scrub if one is due, and read some rows of one under way."""
        now_ms = monotonic_ms()
        every_ms = self._config.scrub_ms
        may_ask = (
            self._consensus.leader_id == self._consensus.member_id
            and self._consensus.membership.level >= SCRUBS
        )
        if may_ask and every_ms and now_ms >= self._ask_at_ms and self._rows is None:
            self._ask_at_ms = now_ms + every_ms
            self._consensus.propose(bytes((CommandKind.SCRUB,)), OwnWaiter())
        if self._local.scrub != self._scrub:
            self._scrub = self._local.scrub
            self._ask_at_ms = now_ms + every_ms
            self._begin(is_overdue=now_ms - self._finished_ms > 1.5 * every_ms)
        if self._rows is not None:
            self._read(self._rows)

    def _begin(self, *, is_overdue: bool) -> None:
        self._end()
        kv, revision = self._state.kv, self._scrub[1]
        if revision and revision >= kv.compact_revision:
            self._rows = KeyValueHash(kv, revision)
            if is_overdue:
                self._rows.hold()

    def _read(self, rows: KeyValueHash) -> None:
        if self._store.used_bytes() * 100 >= self._config.quota_bytes * HOLD_PERCENT:
            rows.release()
        try:
            if not rows.is_of(self._state.kv):
                self._end()  # a snapshot took the place of all rows
            elif rows.step():
                self._end()
                self._report(Scrubbed(self._scrub[0], rows.compact_revision, rows.value))
                self._finished_ms = monotonic_ms()
                self._thread.submit(self._touch, lambda _: None)
                _LOG.info("scrubbed the rows of revision %d", rows.revision)
        except RequestError:
            self._end()  # compacted meanwhile

    def _end(self) -> None:
        rows, self._rows = self._rows, None
        if rows is not None:
            rows.release()
