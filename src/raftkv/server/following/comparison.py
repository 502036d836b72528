"""Comparison of all rows with the primary's, after a time in which it may have been replaced.

The revision that comes again on a new connection shows most other histories, but not all: a heartbeat,
or the last step of a script, is the same in both.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import zip_longest
from typing import Final, TypeVar

from etcdwire import messages as m
from etcdwire.changes.rows import REVISION_SHIFT, key_of, origin_of
from etcdwire.errors import ApiError
from etcdwire.protobuf import Message, decode
from kvclient import KvClientError, RequestError
from kvclient.archive.phases import read_status
from kvclient.errors import is_compacted
from raftkv.server.following.proposals import LoopHost, NotAppliedError, ask_loop
from raftkv.server.following.source import Source
from raftkv.server.following.status import Progress
from raftkv.store.upkeep.hashes import KeyValueHash

PAUSE_S: Final = 0.2
PAUSE_MAX_S: Final = 60.0
REST_FACTOR: Final = 10
"""After an attempt that came to nothing it rests so many times as long as that took."""
FUTILE_S: Final = 5.0
"""No promotion waits for a longer rest: a primary may compact more often than it can be compared."""
ANSWER_S: Final = 1800.0
"""For a hash the primary reads all its rows, and one page may bring all its data over a slow link."""
READ_BYTES_MAX: Final = 32 << 20
"""A larger etcd is not read: for each page it counts all keys that follow."""
PAGE_KEYS: Final = 1000
COUNT_KEYS: Final = 10_000
"""Counted in one turn of the loop: some milliseconds."""
SEARCH_ROWS: Final = 1000
SEARCH_BYTES: Final = 4 << 20
"""The same for rows that are read."""
_ALL: Final = b"\0"
_HASH: Final = b"/etcdserverpb.Maintenance/HashKV"
_RANGE: Final = b"/etcdserverpb.KV/Range"
_Answer = TypeVar("_Answer", bound=Message)
_Misfit = tuple[bytes, int, bytes | None]
"""A key, the revision of its change, and the row that it had before, if it existed."""
_LOG: Final = logging.getLogger("raftkv.following")


def count_keys_here(host: LoopHost, revision: int) -> int:
    """How many the standby has at a revision, one slice in each turn of the loop.

    Raises:
        NotAppliedError: it has that revision no more.
    """

    def count_slice(first: bytes) -> tuple[int, bytes | None] | None:
        kv = host.machine.kv
        try:
            kv.check_revision(revision)
        except ApiError:
            return None
        return kv.count_from(first, _ALL, revision, COUNT_KEYS)

    total = 0
    key: bytes | None = _ALL
    while key is not None:
        found = ask_loop(host, partial(count_slice, key))
        if found is None:
            raise NotAppliedError("the rows here have changed")
        total, key = total + found[0], found[1]
    return total


def _follows_on(row_id: int, row: bytes, previous: bytes | None) -> bool:
    """Whether a row can be the next change of a key that had this row, or did not exist."""
    if row_id & 1:
        return previous is not None
    if previous is None:  # ``etcdctl migrate`` gives a first version an earlier create revision
        return origin_of(row)[1] == 1
    created, version = origin_of(previous)
    return origin_of(row) == (created, version + 1)


def find_misfits(
    host: LoopHost, after: int, revision: int, is_over: Callable[[], bool]
) -> Iterator[_Misfit]:
    """Changes, between two revisions, that do not follow on what the standby had of their keys.

    Then a deletion is missing, or the change is of another history, which the present keys do not show. And
    the index of a member of an earlier release counts on from the former version.

    Raises:
        NotAppliedError: it has those revisions no more, or ``is_over`` said so.
    """
    end = revision + 1 << REVISION_SHIFT

    def search_slice(first: int) -> tuple[_Misfit | None, int] | None:
        kv, size_bytes = host.machine.kv, 0
        if kv.refusal is not None or kv.compact_revision > after:
            return None
        for count, (row_id, row) in enumerate(kv.rows_from(first)):
            if row_id >= end or count >= SEARCH_ROWS or size_bytes >= SEARCH_BYTES:
                return None, row_id
            previous_id = kv.previous_id(key_of(row), row_id)
            previous = kv.row(previous_id) if previous_id else None
            if not _follows_on(row_id, row, previous):
                return (key_of(row), row_id >> REVISION_SHIFT, previous), row_id + 1
            size_bytes += len(row) + len(previous or b"")
        return None, end

    next_id = after + 1 << REVISION_SHIFT
    while next_id < end:
        found = ask_loop(host, partial(search_slice, next_id))
        if found is None or is_over():
            raise NotAppliedError("the rows here have changed, or it was stopped")
        misfit, next_id = found
        if misfit is not None:
            yield misfit


class Comparison(threading.Thread):
    """Tries until it knows, or is stopped."""

    def __init__(
        self, host: LoopHost, source: Source, progress: Progress, done: Callable[[str], None]
    ) -> None:
        """``source`` is used by this thread alone. ``done`` gets the difference, empty for none."""
        super().__init__(name="raftkv-compare", daemon=True)
        self._host = host
        self._source = source
        self._progress = progress
        self._done = done
        self._is_over = threading.Event()

    def stop(self) -> None:
        """Let it end soon; from any thread."""
        self._is_over.set()

    def run(self) -> None:
        """Compare, once the last revision has shown no difference."""
        histories = Histories(self._host, self._source, self._is_over.is_set, ANSWER_S)
        pause_s, took_s = PAUSE_S, 0.0
        while not self._is_over.wait(max(pause_s, REST_FACTOR * took_s)):
            began_s = time.monotonic()
            if began_s < self._progress.compared_at_s:
                continue
            try:
                difference = histories.find_difference()
            except (KvClientError, NotAppliedError, OSError) as error:
                _LOG.debug("comparing with the primary: %s", error)
                self._source.recover(error)
                pause_s, took_s = min(2 * pause_s, PAUSE_MAX_S), time.monotonic() - began_s
                if max(pause_s, REST_FACTOR * took_s) > FUTILE_S and not self._is_over.is_set():
                    self._progress.is_comparison_futile = True
                continue
            if not self._is_over.is_set():
                self._done(difference)
            break
        self._source.client.close()


class Histories:
    """The standby's rows and the primary's."""

    def __init__(
        self, host: LoopHost, source: Source, is_over: Callable[[], bool], answer_s: float
    ) -> None:
        """``answer_s``: how long a hash or a page of keys may take to arrive."""
        self._host = host
        self._source = source
        self._is_over = is_over
        self._answer_s = answer_s

    def find_difference(self) -> str:
        """What shows that the primary has another history.

        Raises:
            NotAppliedError: both have not the same compaction at the moment, or ``is_over`` said so.
        """
        source, host = self._source, self._host
        compacted = max(ask_loop(host, lambda: host.machine.kv.compact_revision), 0)
        if compacted > 1 and not source.has_compacted(compacted - 1):
            return f"the primary still has revision {compacted - 1}, which is compacted here"
        if read_status(source.client) is None:
            return self._compare_keys(compacted)  # an etcd may take no writes while it hashes
        if source.find_compacted(compacted) > compacted:
            raise NotAppliedError("a compaction is not here yet")
        ours = self._hash_here()
        theirs = self._ask(_HASH, m.HashKVRequest(ours.revision), m.HashKVResponse)
        # One at revision 1 takes no row away, so no look finds it and no hash shows it.
        if max(theirs.compact_revision, 1) != max(ours.compact_revision, 1):
            raise NotAppliedError("a compaction came between")
        if theirs.hash == ours.value:
            return ""
        return f"the primary has another history up to revision {ours.revision}"

    def _ask(self, path: bytes, request: Message, response: type[_Answer]) -> _Answer:
        """Ask only the member that has just answered: several would share the time, and each read all."""
        client = self._source.client
        endpoint = client.preferred_endpoint
        return client.call(path, request, response, endpoint=endpoint, timeout_s=self._answer_s)

    def _compare_keys(self, compacted: int) -> str:
        """The same by reading all keys of the present revision, if the primary is small.

        Changes that have arrived since the break may have overwritten each one that differed.
        """
        if self._source.client.status().db_size_in_use_bytes > READ_BYTES_MAX:
            return ""
        revision = ask_loop(self._host, lambda: self._host.machine.kv.revision)
        pairs = zip_longest(self._read_here(revision), self._read_there(revision))
        if any(ours != theirs for ours, theirs in pairs):
            return f"the primary has other keys at revision {revision}"
        misfits = find_misfits(self._host, compacted, revision, self._is_over)
        if not all(map(self._is_there_too, misfits)):
            return f"the primary has another history up to revision {revision}"
        return ""

    def _is_there_too(self, misfit: _Misfit) -> bool:
        """Whether the primary's own history has it, so that each new copy would bring it again.

        ``etcdctl migrate`` writes its rows over and beside those that a key had.
        """
        key, revision, previous = misfit
        try:
            before = self._ask(_RANGE, m.RangeRequest(key, revision=revision - 1), m.RangeResponse)
        except RequestError as error:
            if not is_compacted(error):
                raise
            return False
        return before.kvs == ([decode(m.KeyValue, previous)] if previous else [])

    def _read_there(self, revision: int) -> Iterator[m.KeyValue]:
        key = _ALL
        while True:
            request = m.RangeRequest(key, _ALL, PAGE_KEYS, revision)
            page = self._ask(_RANGE, request, m.RangeResponse)
            yield from page.kvs
            if not page.more:
                return
            key = page.kvs[-1].key + b"\0"

    def _read_here(self, revision: int) -> Iterator[m.KeyValue]:
        def read_page(first: bytes) -> tuple[list[tuple[bytes, int]], list[bytes]] | None:
            kv = self._host.machine.kv
            try:
                kv.check_revision(revision)
            except ApiError:
                return None
            found = list(kv.visible_from(first, _ALL, revision, PAGE_KEYS))
            return found, kv.rows([row_id for _, row_id in found if row_id])

        key = _ALL
        while True:
            page = ask_loop(self._host, partial(read_page, key))
            if page is None or self._is_over():
                raise NotAppliedError("the rows here have changed, or it was stopped")
            found, rows = page
            if not found:
                return
            yield from (decode(m.KeyValue, row) for row in rows)
            key = found[-1][0] + b"\0"

    def _hash_here(self) -> KeyValueHash:
        """``HashKV`` of the present revision, one slice in each turn of the loop."""
        host = self._host
        work = ask_loop(host, lambda: KeyValueHash(host.machine.kv, host.machine.kv.revision))

        def step() -> bool | None:
            try:
                return work.step() if work.is_of(host.machine.kv) else None
            except ApiError:
                return None

        while not (is_done := ask_loop(host, step)):
            if is_done is None or self._is_over():
                raise NotAppliedError("the rows here have changed, or it was stopped")
        return work
