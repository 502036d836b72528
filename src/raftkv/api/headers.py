"""The header of a v3 response."""

from __future__ import annotations

from etcdwire.hot import HeaderEncoder
from etcdwire.messages import ResponseHeader
from raftkv.api.interfaces import Consensus
from raftkv.replica.state.replicated import CurrentStore


class ResponseHeaders:
    """Makes headers with the current term and, by default, the store's revision."""

    def __init__(self, consensus: Consensus, store: CurrentStore) -> None:
        self._consensus, self._store = consensus, store
        self._encoder = HeaderEncoder(consensus.cluster_id, consensus.member_id)

    def make(self, revision: int | None = None) -> ResponseHeader:
        consensus = self._consensus
        revision = self._store().revision if revision is None else revision
        return ResponseHeader(consensus.cluster_id, consensus.member_id, revision, consensus.term)

    def encode(self, revision: int | None = None) -> bytes:
        """Return the header as the first field of a response."""
        revision = self._store().revision if revision is None else revision
        return self._encoder.encode(revision, self._consensus.status.term)
