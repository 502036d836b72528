"""The change feed: every change of a cluster as rows, for standbys and archivers.

A raftkvd serves its stored rows (``pull_changes``). An etcd needs a watch over all keys. Each stream
repeats the reader's last revision. That can reveal another history, and it makes the cluster refuse if
a compaction has removed deletions that the reader lacks.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Generator, Iterator
from typing import Final

from etcdwire import messages as m
from etcdwire.changes.events import read_rows
from etcdwire.changes.rows import Row, lease_of, revision_of, rows_of
from etcdwire.protobuf import decode, encode
from kvclient.archive.changes import pull_changes
from kvclient.client import Client
from kvclient.connections.connection import Connection
from kvclient.errors import RequestError
from kvclient.following import where_now
from kvclient.watches import NEEDS_LEADER, CompactedError, Cursor, Watch

ALL_KEYS: Final = b"\0"
_RANGE: Final = b"/etcdserverpb.KV/Range"
Batch = tuple[list[Row], set[int]]
"""Whole revisions, and the leases that they name. An empty batch is a sign of life."""


class FeedCursor(Cursor):
    """A position in the feed. It turns the messages of a watch into rows."""

    taken: Batch = ([], set())
    """The last batch."""
    needs_leases = False
    cluster_id = 0
    """The sender of the current stream, or 0: etcd's gRPC proxy may name none at first."""

    def __init__(self, revision: int, range_end: bytes = ALL_KEYS) -> None:
        """``revision`` is the last one that the reader has."""
        super().__init__(ALL_KEYS, range_end, revision + 1)

    def request(self) -> bytes:
        """Return the message that opens the watch. Another cluster may have the address by now."""
        self.cluster_id = 0
        return super().request()

    def can_begin_there(self, error: CompactedError, version: str) -> bool:  # noqa: ARG002 - see ``Cursor``
        """Never: any server may have copied that revision from an old etcd, without its deletions."""
        return False

    def reach(self, revision: int) -> None:
        """Ignore progress notifications: only rows move this cursor."""

    def see_cluster(self, cluster_id: int) -> None:
        """Record who sends the stream."""
        self.cluster_id = cluster_id

    def take(self, body: bytes, endpoint: str = "") -> m.WatchResponse | None:
        """Take one message of a watch. A result means that ``taken`` is new.

        Raises:
            TooManyChangesError: an etcd has deleted more than a million keys at once.
        """
        if not self.cluster_id and (header := decode(m.WatchResponse, body).header):
            self.see_cluster(header.cluster_id)
        found = None if self._fragments else read_rows(body)
        if found is not None:  # nearly all messages, in a third of the time
            return m.WatchResponse() if self.take_rows(*found) else None
        next_revision = self.next_revision
        self.next_revision -= 1  # keeps the repeated revision
        try:
            answer = super().take(body, endpoint)
        finally:
            self.next_revision = next_revision
        events = answer.events if answer else []
        leases = {event.kv.lease for event in events if event.kv and event.kv.lease}
        self.take_rows(list(rows_of(events)), leases)
        return answer

    def take_rows(self, rows: list[Row], leases: set[int]) -> bool:
        """Make whole revisions the last batch, and return whether there are any."""
        self.taken = (rows, leases) if rows else ([], set())
        if rows:
            self.next_revision = revision_of(rows[-1]) + 1
        return bool(rows)


class ChangeFeed(Watch):
    """Reads the feed into a cursor: ``answers`` reconnects, and ``read`` uses one connection."""

    cursor: FeedCursor

    def __init__(
        self, client: Client, cursor: FeedCursor, dial: Callable[[], Connection] | None = None
    ) -> None:
        """``dial`` opens connections in the client's place."""
        super().__init__(client, ALL_KEYS, ALL_KEYS)
        self.cursor = cursor
        self._own_dial = dial
        self._dials_count = 0
        """Since the last response."""

    def read(self, *, can_pull: bool) -> Generator[tuple[int, list[Row]], None, None]:
        """Yield (cluster ID, rows of whole revisions) until ``close``, or until the connection breaks.

        Raises:
            RequestError: the cluster refuses, for example because it has compacted the revision.
            Unavailable: the connection broke. The next one may lead to another history.
        """
        with contextlib.closing(self._client):
            for answer in self._pull() if can_pull else super()._stream():
                if answer is not None:
                    yield self.cursor.cluster_id, self.cursor.taken[0]

    def _stream(self) -> Iterator[m.WatchResponse | None]:
        # The refusal comes from an etcd, or is due to rights, an expired login or a compaction.
        with contextlib.suppress(RequestError):
            yield from self._pull()
        if self._is_over:
            return
        try:
            yield from super()._stream()
        except RequestError as error:
            if not isinstance(error, CompactedError):
                with contextlib.suppress(RequestError):
                    yield from self._pull()  # a cluster that retires also ends watches that lag
            raise

    def _pull(self) -> Iterator[m.WatchResponse]:
        cursor, dial = self.cursor, self._own_dial or self._dial_current
        for cluster_id, rows in pull_changes(self._client, cursor.next_revision - 1, dial):
            if self._is_over:
                return
            self._dials_count = 0
            cursor.see_cluster(cluster_id)
            leases = {lease_of(row[1]) for row in rows} if cursor.needs_leases else set()
            cursor.take_rows(rows, leases - {0})
            yield m.WatchResponse()

    def _dial(self, limit_s: float) -> Connection:
        self._dials_count = 0
        return self._own_dial() if self._own_dial else super()._dial(limit_s)

    def _dial_current(self) -> Connection:
        """Connect to a member that a quorum confirms: another one may have missed a full copy.

        Once all endpoints have failed, any member will do. It may have a lost cluster's last changes.
        """
        client = self._client
        self._dials_count += 1
        self._metadata = client.metadata()
        connection = client.dial()
        self.cursor.endpoint = connection.endpoint
        if self._dials_count <= len(client.endpoints) + 1:
            request, metadata = encode(where_now(ALL_KEYS)), (*self._metadata, *NEEDS_LEADER)
            try:
                with contextlib.suppress(RequestError):  # a retired cluster refuses after the wait
                    connection.unary(_RANGE, request, client.share_s, metadata)
            except BaseException:
                connection.close()
                raise
        return connection
