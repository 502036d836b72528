"""Comparison of all rows with the primary's, after a time in which it may have been replaced.

The revision that comes again on a new connection shows most other histories, but not all: a heartbeat,
or the last step of a script, is the same in both.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, TypeVar

from etcdwire import messages as m
from etcdwire.changes.rows import REVISION_SHIFT, key_of, origin_of
from etcdwire.errors import COMPACTED, ApiError
from etcdwire.protobuf import Message, decode
from kvclient import KvClientError, RequestError
from kvclient.archive.histories import Evidence, Verdict, compare_histories
from kvclient.archive.phases import read_status
from kvclient.errors import is_compacted
from raftkv.replication.backoff import Backoff
from raftkv.replication.proposals import NotAppliedError, Target, ask_loop
from raftkv.replication.source import Source
from raftkv.replication.state import State
from raftkv.replication.tasks import Replication
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.upkeep.hashes import KeyValueHash

PAUSE_S: Final = 0.2
PAUSE_MAX_S: Final = 60.0
ANSWER_S: Final = 1800.0
"""For a hash the primary reads all its rows, and one page may bring all its data over a slow link."""
PAGE_KEYS: Final = 1000
COUNT_KEYS: Final = 10_000
"""Counted in one turn of the loop: some milliseconds."""
SEARCH_ROWS: Final = 1000
SEARCH_BYTES: Final = 4 << 20
"""The same for rows that are read."""
BOUNDS_BYTES_MAX: Final = 400_000
"""The first key and the end of a range fit into any server's request limit."""
_ALL: Final = b"\0"
_HASH: Final = b"/etcdserverpb.Maintenance/HashKV"
_RANGE: Final = b"/etcdserverpb.KV/Range"
_Answer = TypeVar("_Answer", bound=Message)
T = TypeVar("T")
_Misfit = tuple[bytes, int, bytes | None]
"""A key, the revision of its change, and the row that it had before, if it existed."""
_LOG: Final = logging.getLogger("raftkv.following")


def _read_store(
    target: Target, read: Callable[[KeyValueStore], T], is_over: Callable[[], bool]
) -> T:
    """Read in one turn of the loop. Raises ``NotAppliedError`` if the rows are gone, or it is over."""

    def attempt() -> list[T]:
        try:
            return [read(target.replicated.kv)]
        except ApiError:
            return []

    found = ask_loop(target, attempt)
    if not found or is_over():
        raise NotAppliedError("the rows here have changed, or it was stopped")
    return found[0]


def count_keys_here(target: Target, revision: int) -> int:
    """Count the standby's keys at a revision, one slice in each turn of the loop."""

    def count_slice(first: bytes, kv: KeyValueStore) -> tuple[int, bytes | None]:
        kv.check_revision(revision)
        return kv.count_from(first, _ALL, revision, COUNT_KEYS)

    total = 0
    key: bytes | None = _ALL
    while key is not None:
        count, key = _read_store(target, partial(count_slice, key), lambda: False)
        total += count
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
    target: Target, after: int, revision: int, is_over: Callable[[], bool]
) -> Iterator[_Misfit]:
    """Changes, between two revisions, that do not follow on what the standby had of their keys.

    Then a deletion is missing, or the change is of another history, which the present keys do not show. And
    the index of a member of an earlier release counts on from the former version.
    """
    end = revision + 1 << REVISION_SHIFT

    def search_slice(first: int, kv: KeyValueStore) -> tuple[_Misfit | None, int]:
        if kv.refusal is not None or kv.compact_revision > after:
            raise COMPACTED.copy()
        size_bytes = 0
        for count, (row_id, row) in enumerate(kv.rows.scan(first)):
            if row_id >= end or count >= SEARCH_ROWS or size_bytes >= SEARCH_BYTES:
                return None, row_id
            previous_id = kv.previous_id(key_of(row), row_id)
            previous = kv.rows.get(previous_id) if previous_id else None
            if not _follows_on(row_id, row, previous):
                return (key_of(row), row_id >> REVISION_SHIFT, previous), row_id + 1
            size_bytes += len(row) + len(previous or b"")
        return None, end

    next_id = after + 1 << REVISION_SHIFT
    while next_id < end:
        misfit, next_id = _read_store(target, partial(search_slice, next_id), is_over)
        if misfit is not None:
            yield misfit


def _compare(
    revision: int, ours: object, header: m.ResponseHeader | None, theirs: object
) -> Verdict:
    """A member that served ``revision`` has it, whatever its header says."""
    latest = max(header.revision if header else 0, revision)
    source = Evidence(revision=latest, content=theirs)
    return compare_histories(Evidence(revision=revision, content=ours), source)


def verify(
    target: Target, source: Source, replication: Replication, number: int, epoch: int
) -> None:
    """Compare a copy with the primary until the result is known, or the epoch is over."""

    def is_over() -> bool:
        return replication.stopped.is_set() or replication.state.epoch != epoch

    comparison = Comparison(target, source, is_over, ANSWER_S)
    backoff, pause_s = Backoff(2 * PAUSE_S, PAUSE_MAX_S), PAUSE_S
    with source.client:
        while not (replication.stopped.wait(pause_s) or is_over()):
            began_s = time.monotonic()
            if began_s < replication.state.trusted_at_s:
                continue  # the repeated revision reveals most forks for free
            try:
                verdict = comparison.run()
            except (KvClientError, NotAppliedError, OSError) as error:
                _LOG.debug("comparing with the primary: %s", error)
                source.recover(error)
                pause_s = backoff.fail(time.monotonic(), took_s=time.monotonic() - began_s)
                continue
            if verdict.is_verified:
                replication.send(State.verified, epoch)
            elif not is_over():
                _LOG.warning("the primary %s", verdict.reason)
                replication.report_fork(number, f"the primary {verdict.reason}")
            return


class Comparison:
    """Gathers the evidence that decides whether the primary has the standby's history."""

    def __init__(
        self, target: Target, source: Source, is_over: Callable[[], bool], answer_s: float
    ) -> None:
        """``answer_s``: how long a hash or a page of keys may take to arrive."""
        self._target = target
        self._source = source
        self._is_over = is_over
        self._answer_s = answer_s

    def run(self) -> Verdict:
        """Return a verdict other than unknown.

        Raises:
            NotAppliedError: the two have different compactions at the moment, or ``is_over`` said so.
        """
        source, target = self._source, self._target
        compacted = max(ask_loop(target, lambda: target.replicated.kv.compact_revision), 0)
        if compacted > 1 and not source.has_compacted(compacted - 1):
            return compare_histories(Evidence(oldest=compacted), Evidence(oldest=compacted - 1))
        if read_status(source.client) is None:
            return self._compare_keys(compacted)  # an etcd may take no writes while it hashes
        if source.find_compacted(compacted) > compacted:
            raise NotAppliedError("a compaction is not here yet")
        ours = self._hash_here()
        theirs = self._ask(_HASH, m.HashKVRequest(ours.revision), m.HashKVResponse)
        # A compaction at revision 1 removes no row, so no poll finds it and no hash shows it.
        if max(theirs.compact_revision, 1) != max(ours.compact_revision, 1):
            raise NotAppliedError("a compaction came between")
        return _compare(ours.revision, ours.value, theirs.header, theirs.hash)

    def _ask(self, path: bytes, request: Message, response: type[_Answer]) -> _Answer:
        """Ask only the member that has just answered: several would share the time, and each read all."""
        client = self._source.client
        endpoint = client.preferred_endpoint
        return client.call(path, request, response, endpoint=endpoint, timeout_s=self._answer_s)

    def _compare_keys(self, compacted: int) -> Verdict:
        """Compare all keys of the current revision, page by page.

        Each request names the end of its page, because etcd counts all keys up to the end.
        """
        revision = ask_loop(self._target, lambda: self._target.replicated.kv.revision)
        first = _ALL
        while True:
            ours, end = self._read_page(first, revision)
            bound = end if len(first) + len(end) <= BOUNDS_BYTES_MAX else _ALL
            request = m.RangeRequest(first, bound, len(ours) + 1, revision)
            page = self._ask(_RANGE, request, m.RangeResponse)
            theirs = [one for one in page.kvs if end == _ALL or one.key < end]
            verdict = _compare(revision, ours, page.header, theirs)
            if verdict.is_forked:
                return verdict
            if end == _ALL:
                break
            first = end
        # Changes since the break may have overwritten every key that differed. The primary's own
        # history can have misfits too: ``etcdctl migrate`` writes over and beside a key's rows.
        for key, changed, row in find_misfits(self._target, compacted, revision, self._is_over):
            ours = [decode(m.KeyValue, row)] if row else []
            before = _compare(revision, ours, None, self._read_key(key, changed - 1))
            if before.is_forked:
                return before
        return verdict

    def _read_key(self, key: bytes, revision: int) -> list[m.KeyValue] | str:
        """A compacted revision cannot explain a misfit, so it equals no list of rows."""
        try:
            return self._ask(_RANGE, m.RangeRequest(key, revision=revision), m.RangeResponse).kvs
        except RequestError as error:
            if not is_compacted(error):
                raise
            return "compacted"

    def _read_page(self, first: bytes, revision: int) -> tuple[list[m.KeyValue], bytes]:
        """Return the standby's keys from ``first`` on, and the end of their range."""

        def read(kv: KeyValueStore) -> tuple[list[bytes], bytes]:
            kv.check_revision(revision)
            keys, row_ids, rest = kv.index.page(first, _ALL, revision, PAGE_KEYS)
            rows = kv.rows.get_many(row_ids, SEARCH_BYTES - 1)
            return rows, keys[len(rows)] if len(rows) < len(keys) else rest or _ALL

        rows, end = _read_store(self._target, read, self._is_over)
        return [decode(m.KeyValue, row) for row in rows], end

    def _hash_here(self) -> KeyValueHash:
        """Compute ``HashKV`` of the current revision, one slice in each turn of the loop."""
        work = _read_store(self._target, lambda kv: KeyValueHash(kv, kv.revision), self._is_over)

        def step(kv: KeyValueStore) -> bool:
            if not work.is_of(kv):
                raise COMPACTED.copy()
            return work.step()

        while not _read_store(self._target, step, self._is_over):
            pass
        return work
