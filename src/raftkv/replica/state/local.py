"""The state that differs between members. Entries update it, but their results never depend on it."""

from __future__ import annotations

from etcdwire.messages import TxnRequest
from etcdwire.usual_txn import UsualTxn
from raftkv.auth.tokens import SimpleTokens
from raftkv.replica import limits
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.values import Index
from raftkv.watch.feed import Feed
from raftkv.watch.history_v2 import HistoryV2
from raftkv.watch.hub import Watcher, WatchHub


class LocalState:
    """One member's watchers, tokens, counters and caches. It outlives an installed snapshot."""

    def __init__(self, state: ReplicatedState) -> None:
        self.store_host = state.kv.host
        self.tokens = SimpleTokens()
        self.hub = WatchHub(state.read_row)
        self.must_end_watches = False
        """Whether the watched history has ended, because of a new copy or a retirement."""
        self.detached_watchers: list[Watcher] = []
        """Removed from the hub so that they see nothing of a new copy, but not yet ended."""
        self.feed: Feed | None = None
        self.history_v2 = HistoryV2(state.tree.index)
        self.counts_v2: dict[tuple[str, bool], int] = {}
        self.scrub = (Index(0), 0)
        """The index and revision of the last scrub command for the current store."""
        self.decoded_txns: dict[bytes, TxnRequest | UsualTxn] = {}

    def open_feed(self, revision: int) -> Feed:
        """Return the change feed. If there is none, start one after this revision."""
        self.feed = self.feed or Feed(revision)
        return self.feed

    def cache_txn(self, command: bytes, request: TxnRequest | UsualTxn) -> None:
        """Spare a proposed transaction its second decoding. Do not change it afterwards."""
        if len(self.decoded_txns) >= limits.EXPECTED_MAX:
            self.decoded_txns.clear()  # some proposals are never applied
        self.decoded_txns[command] = request

    def count_v2(self, action: str, *, is_success: bool) -> None:
        counted = (action, is_success)
        self.counts_v2[counted] = self.counts_v2.get(counted, 0) + 1
