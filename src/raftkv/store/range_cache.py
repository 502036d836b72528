"""Cache of answers to repeated ranges.

Clients list the same prefix over and over (confd, dashboards, controllers that start). Putting the
rows of a thousand keys together costs half a millisecond each time; whether one of the keys that
changed since lies in the range costs much less. Only answers at the present revision are kept.

Thousands may wait for one lock, or observe one election, and all look at its keys after the same
change. They share one list of these keys.
"""

from __future__ import annotations

from collections import OrderedDict
from operator import itemgetter
from typing import Final

from etcdwire.messages import RangeRequest
from raftkv.store import limits
from raftkv.store.index import Origin, bounds_of
from raftkv.store.mvcc import KeyValueStore

_Question = tuple[bytes, bytes, int, bool, bool]
_ORIGIN_BYTES: Final = 100
"""About what one takes in a list, and an empty list as well."""


class RangeCache:
    """The answers of a store, without headers."""

    __slots__ = ("_bodies", "_lists", "_lists_bytes", "_lists_revision", "_size_bytes", "_store")

    def __init__(self) -> None:
        self._store: KeyValueStore | None = None
        self._bodies: OrderedDict[_Question, tuple[int, bytes]] = OrderedDict()
        """(revision at which it was true, body), the one used last at the end."""
        self._size_bytes = 0
        self._lists: dict[tuple[bytes, bytes], list[Origin]] = {}
        """By range, all of one revision."""
        self._lists_bytes = self._lists_revision = 0

    def _follow(self, store: KeyValueStore) -> None:
        """Begin anew: at first, and when a snapshot took the place of all rows."""
        self._store = store
        self._bodies.clear()
        self._size_bytes = self._lists_revision = 0

    def list_by_age(self, store: KeyValueStore, key: bytes, range_end: bytes) -> list[Origin]:
        """The keys that exist in a range, the first that was created first; not to be changed.

        Raises:
            RequestError: nothing may be read now.
        """
        store.check_revision(0)
        if store is not self._store:
            self._follow(store)
        is_known = self._lists_revision == store.revision
        found = self._lists.get((key, range_end)) if is_known else None
        if found is None:
            if not is_known or self._lists_bytes > limits.CACHE_BYTES_MAX:
                self._lists, self._lists_bytes, self._lists_revision = {}, 0, store.revision
            found = sorted(store.index.origins(key, range_end), key=itemgetter(1))
            self._lists[key, range_end] = found
            self._lists_bytes += len(key) + len(range_end) + (1 + len(found)) * _ORIGIN_BYTES
        return found

    def find(self, store: KeyValueStore, request: RangeRequest) -> bytes | None:
        """The answer, if it is kept and still true; of a range neither filtered nor sorted."""
        if store is not self._store:
            self._follow(store)
        question = _question(request)
        known = self._bodies.get(question)
        if known is None or request.revision > 0:
            return None
        revision, body = known
        if revision != store.revision:
            if not _is_unchanged_since(store, revision, request.key, request.range_end):
                del self._bodies[question]
                self._size_bytes -= _count_bytes(question, body)
                return None
            self._bodies[question] = (store.revision, body)
        self._bodies.move_to_end(question)
        return body

    def keep(self, request: RangeRequest, body: bytes) -> None:
        """Remember an answer of the store that was asked last, put together just now."""
        store, question = self._store, _question(request)
        size = _count_bytes(question, body)
        if (
            store is None
            or request.revision > 0
            or len(body) < limits.CACHED_BYTES_MIN
            or size > limits.CACHE_BYTES_MAX // 4
            or question in self._bodies
        ):
            return
        self._bodies[question] = (store.revision, body)
        self._size_bytes += size
        while self._size_bytes > limits.CACHE_BYTES_MAX:
            oldest, (_, its_body) = self._bodies.popitem(last=False)
            self._size_bytes -= _count_bytes(oldest, its_body)


def _count_bytes(question: _Question, body: bytes) -> int:
    """The ends of a range may be longer than all that lies between them."""
    return len(question[0]) + len(question[1]) + len(body)


def _is_unchanged_since(store: KeyValueStore, revision: int, key: bytes, range_end: bytes) -> bool:
    """Whether the store's recent changes prove that a range is as it was at an earlier revision."""
    recent = store.recent
    # A full queue may have dropped the first changes of its oldest revision.
    if not recent or recent[0][0] + (len(recent) == recent.maxlen) > revision + 1:
        return False
    first, end = bounds_of(key, range_end)
    for changed_at, name in reversed(recent):
        if changed_at <= revision:
            return True
        if name >= first and (end is None or name < end):
            return False
    return True


def _question(request: RangeRequest) -> _Question:
    return (
        request.key,
        request.range_end,
        request.limit,
        request.keys_only,
        request.count_only,
    )
