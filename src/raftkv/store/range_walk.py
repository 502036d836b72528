"""A large range in small steps: what is in it, how long the answer is, then the rows.

The walk reads one revision while writes and compactions go on: the store keeps what can be seen at
that revision until the walk is closed (``Compactor.pin``).
"""

from __future__ import annotations

import heapq
import sys
from abc import ABC, abstractmethod
from array import array
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from hashlib import blake2b
from itertools import chain, islice
from operator import itemgetter
from typing import Any, Final

from etcdwire.messages import KeyValue, RangeRequest, SortOrder, SortTarget
from etcdwire.protobuf import decode
from raftkv.store import limits
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.pages import find_keys, join_rows, read_rows, size_of_rows, without_value
from raftkv.store.ranges import encode_tail, is_filtered, order_of, passes

_HEAD_BYTES: Final = 64
_Rank = Callable[[tuple[Any, int]], Any]
"""Makes an entry of a run comparable."""


def walk(store: KeyValueStore, request: RangeRequest) -> RangeWalk:
    """Begin to walk a range.

    Raises:
        RequestError: compacted or future revision.
    """
    if is_filtered(request) and not request.count_only:
        return _SortedWalk(store, request)
    return _PlainWalk(store, request)


class RangeWalk(ABC):
    """One range at one revision."""

    __slots__ = (
        "_cursor",
        "_end",
        "_is_closed",
        "_matched",
        "_request",
        "_row_ids",
        "_taken",
        "count",
        "revision",
        "size_bytes",
        "store",
    )  # fmt: skip

    def __init__(self, store: KeyValueStore, request: RangeRequest) -> None:
        """Begin; see ``walk``."""
        store.check_revision(request.revision)
        self.store = store
        self._request = request
        self.revision = request.revision if request.revision > 0 else store.revision
        self._cursor: bytes | None = request.key
        self._end = request.range_end or request.key + b"\0"
        """A range of its own also for a single key: the cursor moves on behind that one."""
        self._row_ids = array("q")
        """Of the rows in the answer, in order. A million of them are one object: forgotten at once."""
        self._taken = 0
        """Rows in the answer."""
        self._matched = 0
        """Keys that would be in the answer, were there no limit."""
        self._is_closed = False
        self.count = 0
        """Keys that exist in the range, whatever limit and filters say."""
        self.size_bytes = 0
        """Of the rows in the answer, as fields of it."""
        store.compactor.pin(self.revision)

    def close(self) -> None:
        """Let the store forget this revision."""
        if not self._is_closed:
            self._is_closed = True
            self.store.compactor.unpin(self.revision)

    def forget(self, keys_max: int) -> bool:  # noqa: ARG002 - a sorted walk has more
        """After closing, let go of what some more keys left behind; whether that were all."""
        return True

    @abstractmethod
    def measure(self, keys_max: int, bytes_max: int) -> bool:
        """Look at some more keys; whether that were all."""

    @property
    def tail(self) -> bytes:
        """What follows the rows: whether there are more, and how many in all."""
        return encode_tail(self.count, more=self._taken < self._matched)

    def pieces(self, keys_max: int, bytes_max: int) -> Iterator[bytes]:
        """The rows as fields of the answer, in pieces of so many rows or about so many bytes."""
        at = 0
        while at < len(self._row_ids):
            rows = self.store.rows.get_many(self._row_ids[at : at + keys_max], bytes_max)
            at += len(rows)
            yield join_rows(list(map(without_value, rows)) if self._request.keys_only else rows)


class _PlainWalk(RangeWalk):
    """All keys, in their order."""

    __slots__ = ("_kept", "_step_keys")
    _COUNTED = 4
    """Keys that are counted in the time in which one is taken."""

    def __init__(self, store: KeyValueStore, request: RangeRequest) -> None:
        super().__init__(store, request)
        self._kept: deque[bytes] = deque()
        """The first pieces of an answer without values; ``_row_ids`` has the rows behind them."""
        self._step_keys = sys.maxsize
        """About how many keys fill a step with their values; looking up more would be in vain."""

    def measure(self, keys_max: int, bytes_max: int) -> bool:
        request = self._request
        if request.count_only or 0 < request.limit <= self._taken:
            self._count_rest(keys_max * self._COUNTED)
        else:
            self._take(keys_max, bytes_max)
        return self._cursor is None

    def _count_rest(self, steps_max: int) -> None:
        assert self._cursor is not None
        count, self._cursor = self.store.count_from(
            self._cursor, self._end, self.revision, steps_max
        )
        self.count += count
        if not self._request.count_only:
            self._matched += count

    def _take(self, keys_max: int, bytes_max: int) -> None:
        assert self._cursor is not None
        request, store = self._request, self.store
        wanted = request.limit - self._taken if request.limit > 0 else keys_max
        wanted = min(wanted, self._step_keys)
        keys, row_ids, rest = find_keys(
            store, self._cursor, self._end, self.revision, wanted, keys_max
        )
        rows = read_rows(store, keys, row_ids, bytes_max, keys_only=request.keys_only)
        is_full = len(rows) < len(keys)
        self._cursor = keys[len(rows)] if is_full else rest
        self._step_keys = len(rows) if is_full else 2 * wanted
        self.count = self._matched = self._taken = self._taken + len(rows)
        if request.keys_only and self.size_bytes < limits.KEPT_BYTES:
            for at in range(0, len(rows), limits.KEPT_PIECE_KEYS):
                self._kept.append(join_rows(rows[at : at + limits.KEPT_PIECE_KEYS]))
                self.size_bytes += len(self._kept[-1])
        else:
            self._row_ids.extend(row_ids[: len(rows)])
            self.size_bytes += size_of_rows(rows)

    def pieces(self, keys_max: int, bytes_max: int) -> Iterator[bytes]:
        while self._kept:
            yield self._kept.popleft()
        yield from super().pieces(keys_max, bytes_max)


class _SortedWalk(RangeWalk):
    """What filters let through, sorted; each step's keys first, then all steps' merged.

    Starting a merge touches all its inputs. The runs are therefore merged in groups, and each group
    starts in a step of its own.
    """

    __slots__ = ("_groups", "_merged", "_run", "_runs", "_unread")
    _COST = 5
    """Of a key, where a plain walk's is 1: it is decoded and compared."""

    def __init__(self, store: KeyValueStore, request: RangeRequest) -> None:
        super().__init__(store, request)
        self._run: list[tuple[Any, int]] = []
        """(what to sort by, row id) of this step's keys."""
        self._runs: list[list[tuple[Any, int]]] = []
        """Of all steps; emptied while they are merged."""
        self._groups: list[Iterator[tuple[Any, int]]] = []
        self._unread: list[int] = []
        """The rest of the last page of row ids, reversed."""
        self._merged: Iterator[tuple[Any, int]] | None = None

    def measure(self, keys_max: int, bytes_max: int) -> bool:
        keys_max = max(1, keys_max // self._COST)
        if self._merged is None:
            self._gather(keys_max, bytes_max)
            return False
        limit, row_ids = self._request.limit, self._row_ids
        read = seen = 0
        for seen, (_, row_id) in enumerate(islice(self._merged, keys_max), 1):  # noqa: B007
            row_ids.append(row_id)
            self._taken += 1
            row = self.store.rows.get(row_id)
            size = size_of_rows([without_value(row) if self._request.keys_only else row])
            self.size_bytes += size
            read += len(row)
            if len(row_ids) == limit:
                return True
            if read >= bytes_max:
                return False
        return seen < keys_max

    def forget(self, keys_max: int) -> bool:
        self._merged = None
        if self._groups:
            self._groups.pop()
        while self._runs and keys_max > 0:
            keys_max -= len(self._runs.pop()) or 1
        return not self._runs and not self._groups

    def _gather(self, keys_max: int, bytes_max: int) -> None:
        is_all = self._visit(keys_max, bytes_max)
        run, self._run = self._run, []
        self._matched += len(run)
        order = order_of(self._request)
        rank: _Rank = itemgetter(0)
        if self._request.sort_target == SortTarget.VALUE:
            rank = partial(_Value, self.store)
        if order != SortOrder.NONE:
            run.sort(key=rank, reverse=order == SortOrder.DESCEND)
        if self._request.limit > 0:
            del run[self._request.limit :]
        self._runs.append(run)
        ungrouped = self._runs[len(self._groups) * limits.MERGED_RUNS :]
        if is_all or len(ungrouped) == limits.MERGED_RUNS:
            group = self._merge([_consume(one, rank) for one in ungrouped])
            self._groups.append(chain(list(islice(group, 1)), group))
        if is_all:
            self._merged = self._merge(self._groups)

    def _merge(self, inputs: list[Iterator[tuple[Any, int]]]) -> Iterator[tuple[Any, int]]:
        order = order_of(self._request)
        if order == SortOrder.NONE:
            return chain(*inputs)
        return iter(heapq.merge(*inputs, key=itemgetter(0), reverse=order == SortOrder.DESCEND))

    def _visit(self, keys_max: int, bytes_max: int) -> bool:
        """Read the next rows; return whether the range is exhausted."""
        if not self._unread and self._cursor is not None:
            page = self.store.index.page(self._cursor, self._end, self.revision, keys_max)
            self._unread, self._cursor = page[1][::-1], page[2]
            self.count += len(self._unread)
        while self._unread:
            bytes_max -= self._take(self._unread.pop())
            if bytes_max <= 0:
                break
        return not self._unread and self._cursor is None

    def _take(self, row_id: int) -> int:
        row = self.store.rows.get(row_id)
        value = decode(KeyValue, row)
        if passes(self._request, value.create_revision, value.mod_revision):
            self._run.append((self._sort_key(value), row_id))
        return len(row)

    def _sort_key(self, value: KeyValue) -> int | bytes:
        """Return a plain value, so that the garbage collector need not track a million entries."""
        match self._request.sort_target:
            case SortTarget.KEY:
                return value.key
            case SortTarget.VERSION:
                return value.version
            case SortTarget.CREATE:
                return value.create_revision
            case SortTarget.MOD:
                return value.mod_revision
        return _abbreviate(value.value)


def _consume(run: list[tuple[Any, int]], rank: _Rank) -> Iterator[tuple[Any, int]]:
    """Its entries, each forgotten as it is taken: a million at once would take long to forget."""
    run.reverse()
    while run:
        entry = run.pop()
        yield rank(entry), entry[1]


def _abbreviate(value: bytes) -> bytes:
    """Return a short value whole, and the head and digest of a longer one."""
    if len(value) <= _HEAD_BYTES:
        return value
    return value[:_HEAD_BYTES] + blake2b(value, digest_size=16).digest()


class _Value:
    """A value to compare with others, without keeping all of it.

    Values that begin alike are often the same: that is known by their digests. Only those that begin
    alike and differ are read again to be compared.
    """

    __slots__ = ("_digest", "_head", "_row_id", "store")

    def __init__(self, store: KeyValueStore, entry: tuple[bytes, int]) -> None:
        self.store = store
        abbreviated, self._row_id = entry
        self._head = abbreviated[:_HEAD_BYTES]
        self._digest = abbreviated[_HEAD_BYTES:]

    def __lt__(self, other: _Value) -> bool:
        if self._head != other._head:
            return self._head < other._head
        return self._digest != other._digest and self._whole() < other._whole()

    def __eq__(self, other: object) -> bool:
        assert isinstance(other, _Value)
        return self._head == other._head and self._digest == other._digest

    __hash__ = None  # type: ignore[assignment]

    def _whole(self) -> bytes:
        return decode(KeyValue, self.store.rows.get(self._row_id)).value
