"""History from a running cluster, since the last compaction.

All of it comes from the public v3 API, so that it works with raftkvd and with etcd.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Generator, Iterator, Sequence
from typing import Final

from etcdwire import messages as m
from etcdwire.errors import NO_SPACE, REQUEST_TOO_LARGE, TOO_MANY_OPS
from kvclient import Client, KvClientError, RequestError
from kvclient.archive.proxies import STALL_S, draw_range_end, is_proxy
from kvclient.errors import is_compacted
from kvclient.following import where_now
from kvclient.releases import defers_progress, orders_progress
from kvclient.watches import CompactedError, Cursor, Watch

PAGE_KEYS: Final = 10_000
"""Few pages: for each of them the server counts all keys that follow."""
ASK_PAUSE_S: Final = 0.05
"""Between two requests for progress: a server does not answer one while the watch is behind."""
CATCH_UP_S: Final = 0.2
"""Before the first request to an etcd that ``defers_progress``: it serves old revisions every 0.1 s."""
PAUSES_MAX: Final = 5
"""After so many of those its watch is replaced by one that waits twice as long."""
PROGRESS_S: Final = 5.0
"""Who has not answered a request for progress by then counts as one who never does."""
ALL_KEYS: Final = (b"\0", b"\0")
OVERTAKEN: Final = (
    "the cluster compacted these revisions while they were read: run the command again"
)
_TOO_LARGE: Final = (
    REQUEST_TOO_LARGE.message,
    TOO_MANY_OPS.message,
    "received message larger than max",
)


class _UnknownProxyError(Exception):
    """A watch was about to go on at a proxy that may merge it with others, or lose it."""


class _WaryCursor(Cursor):
    """Goes to members, and to one proxy that has told of progress: only ours does."""

    def __init__(
        self, client: Client, key: bytes, end: bytes, first: int, known_proxy: str
    ) -> None:
        super().__init__(key, end, first)
        self._client, self._known_proxy = client, known_proxy

    def move_to(self, endpoint: str) -> None:
        super().move_to(endpoint)
        client = self._client
        if endpoint != self._known_proxy and is_proxy(client, endpoint, client.share_s):
            raise _UnknownProxyError


def read_header(client: Client, key: bytes) -> m.ResponseHeader:
    """The header of a linearizable read, with the store's revision."""
    return client.range(where_now(key)).header or m.ResponseHeader()


def list_keys(client: Client, key: bytes, end: bytes, revision: int) -> Iterator[m.KeyValue]:
    """The keys of a range as they were at a revision, in order and without values."""
    while True:
        answer = client.range(m.RangeRequest(key, end, PAGE_KEYS, revision, keys_only=True))
        yield from answer.kvs
        if not answer.more:
            return
        key = answer.kvs[-1].key + b"\0"


def read_rows(client: Client, keys: Sequence[bytes], revision: int) -> dict[bytes, m.KeyValue]:
    """Those of some keys that existed at a revision, in as few transactions as the server takes."""
    if not keys:
        return {}
    ranges = [m.RangeRequest(key, revision=revision) for key in keys]
    request = m.TxnRequest(success=[m.RequestOp(request_range=one) for one in ranges])
    try:
        answer = client.call(b"/etcdserverpb.KV/Txn", request, m.TxnResponse)
    except RequestError as error:
        is_full = error.message == NO_SPACE.message  # etcd 3.4.16 then refuses any transaction
        if not (is_full or is_too_large(error)):
            raise
        if is_full or len(keys) == 1:  # a plain read is smaller
            return {row.key: row for one in ranges for row in client.range(one).kvs}
        half = len(keys) // 2
        return read_rows(client, keys[:half], revision) | read_rows(client, keys[half:], revision)
    found = [response.response_range or m.RangeResponse() for response in answer.responses]
    return {row.key: row for one in found for row in one.kvs}


def read_changes(
    client: Client, key: bytes, end: bytes, first: int, last: int
) -> Generator[m.Event, None, None]:
    """The changes of a range from one revision to another, in order.

    Raises:
        CompactedError: the first revision is compacted.
        KvClientError: a proxy does not pass the last ones on.
    """
    if max(first, 2) > last:  # the first revision has no change
        return
    is_proxied, catch_up_s = is_proxy(client), CATCH_UP_S
    while first <= last:
        version = client.status().version
        telling = _find_progress(client, key, version, is_proxied=is_proxied)
        if is_proxied and not telling:
            yield from _read_through_proxy(client, key, end, first, last)
            return
        # Without progress only the last revision itself shows the end, and it may be any key's.
        watched = (key, end) if telling else ALL_KEYS
        watch, pause_s = Watch(client, *watched), ASK_PAUSE_S
        watch.cursor = _WaryCursor(client, *watched, first, telling if is_proxied else "")
        if telling and defers_progress(version):
            pause_s, catch_up_s = catch_up_s, 2 * catch_up_s
            watch.until_s = time.monotonic() + PAUSES_MAX * pause_s
        try:
            with _asking_for_progress(watch, pause_s) if telling else contextlib.nullcontext():
                yield from _read_until(watch, key, end, last)
        except _UnknownProxyError:
            is_proxied = True
        first = watch.cursor.next_revision


def _read_until(watch: Watch, key: bytes, end: bytes, last: int) -> Iterator[m.Event]:
    with contextlib.closing(watch.answers()) as answers:
        for answer in answers:
            for event in answer.events:
                row = event.kv or m.KeyValue()
                if row.mod_revision <= last and is_within(row.key, key, end):
                    yield event
            if watch.cursor.next_revision > last:
                return


def _read_through_proxy(
    client: Client, key: bytes, end: bytes, first: int, last: int
) -> Iterator[m.Event]:
    """By one watch after the other, as long as each brings something: a proxy may lose any."""
    while first <= last:
        watch = Watch(client, ALL_KEYS[0], draw_range_end(), first)
        watch.until_s = time.monotonic() + max(STALL_S, client.timeout_s)
        yield from _read_until(watch, key, end, last)
        if watch.cursor.next_revision == first:
            raise KvClientError(
                f"revisions {first} to {last} do not come through the proxy, perhaps as they are "
                "outside its namespace: name the members in --endpoints, or on a slow link raise "
                "--command-timeout"
            )
        first = watch.cursor.next_revision


def _find_progress(client: Client, key: bytes, version: str, *, is_proxied: bool) -> str:
    """The endpoint, if it answers requests for progress in order: etcd's gRPC proxy drops them."""
    if not orders_progress(version):
        return ""
    watch = Watch(client, key)
    watch.until_s = time.monotonic() + PROGRESS_S
    with _asking_for_progress(watch), contextlib.closing(watch.answers()) as answers:
        has_told = any(not (is_proxied and answer.events) for answer in answers)
    return watch.cursor.endpoint if has_told else ""


def find_compacted(client: Client, key: bytes, last: int) -> int:
    """The revision of the last compaction, the oldest that can be read; 0 if there was none."""
    with contextlib.closing(read_changes(client, key, b"", 1, last)) as changes:
        try:
            next(changes, None)
        except CompactedError as error:
            return error.compact_revision
    return 0


def is_too_large(error: RequestError) -> bool:
    """Whether a server refused a transaction for its bytes, or for its number of operations."""
    return any(text in error.message for text in _TOO_LARGE)


@contextlib.contextmanager
def told_to_repeat() -> Iterator[None]:
    """For what reads a revision that a compaction may take meanwhile.

    Raises:
        KvClientError: it did; says what to do.
    """
    try:
        yield
    except KvClientError as error:
        if not is_compacted(error):
            raise
        raise KvClientError(OVERTAKEN) from None


@contextlib.contextmanager
def _asking_for_progress(watch: Watch, pause_s: float = ASK_PAUSE_S) -> Iterator[None]:
    is_over = threading.Event()

    def ask() -> None:
        while not is_over.wait(pause_s):
            watch.request_progress()

    threading.Thread(target=ask, daemon=True).start()
    try:
        yield
    finally:
        is_over.set()


def is_within(key: bytes, first: bytes, end: bytes) -> bool:
    """Whether a range has a key; without an end it is one key."""
    return key == first or (key > first and (key < end or end == b"\0"))
