"""Catching up: watches of one stream that miss the same changes share one read."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from etcdwire.changes.rows import Row, key_of
from raftkv.store.index import ROW_END, bounds_of
from raftkv.store.mvcc import Change, KeyValueStore, main_revision
from raftkv.store.txn import in_range
from raftkv.watch import limits
from raftkv.watch.hub import Interest, Watcher, WatchHub, wants


class Cohort:
    """Watchers with one interest and the first revision that they miss; and what came since.

    The events come in one answer, as clients expect who watch once.
    """

    __slots__ = ("_is_wide", "_revision", "_revisions_count", "_size_bytes", "events", "interest",
                 "is_read", "next_revision", "watchers")  # fmt: skip

    def __init__(self, interest: Interest, next_revision: int) -> None:
        self.interest = interest
        self.next_revision = next_revision
        """The first revision that was not read."""
        self.watchers: dict[int, Watcher] = {}
        self.events: list[bytes] = []
        self.is_read = False
        """Whether the events are to be sent before more is read."""
        self._is_wide = False
        """Whether its range has too many rows to ask the index for them."""
        self._revision = self._revisions_count = self._size_bytes = 0

    def read_slice(self, kv: KeyValueStore, hub: WatchHub) -> bool:
        """Read the next rows; whether they were there: what is compacted is gone."""
        if self.next_revision < kv.compact_revision:
            self.is_read = bool(self.events)
            return self.is_read
        interest = self.interest
        revision = size = 0
        for count, (row_id, row) in enumerate(self._find_rows(kv)):
            if main_revision(row_id) != revision:
                self.next_revision = revision = main_revision(row_id)
                if self._is_enough:
                    self.is_read = True
                    return True
                if count >= limits.SLICE_ROWS or size >= limits.SLICE_BYTES:
                    return True
            size += len(row)
            key = key_of(row)
            if in_range(key, interest.key, interest.range_end) and wants(interest, row_id):
                previous_id = kv.previous_id(key, row_id) if interest.wants_previous else 0
                change = Change(row_id, key, row, previous_id)
                self._add(
                    revision, hub.encode_event(change, with_previous=interest.wants_previous)
                )
        self.next_revision = max(self.next_revision, kv.revision + 1)  # it may lie in the future
        self.is_read = True
        return True

    def _find_rows(self, kv: KeyValueStore) -> Iterator[Row]:
        """Rows from the next revision on, in order; those of other keys may be among them.

        A watch of quiet keys resumes at a revision of long ago, and thousands do so at once when a member
        is lost. The index spares them the history, unless that is the shorter way.
        """
        rows_max = min(limits.INDEXED_ROWS, kv.revision - self.next_revision)
        if rows_max > 0 and not self._is_wide:
            key, end = bounds_of(self.interest.key, self.interest.range_end)
            found = [one[1] for one in islice(kv.index.versions(key, ROW_END, end), rows_max)]
            if len(found) < rows_max:
                missed = sorted(one for one in found if main_revision(one) >= self.next_revision)
                return ((row_id, kv.rows.get(row_id)) for row_id in missed)
            self._is_wide = True
        return kv.history(self.next_revision)

    def _add(self, revision: int, event: bytes) -> None:
        if revision != self._revision:
            self._revision = revision
            self._revisions_count += 1
        self._size_bytes += len(event)
        self.events.append(event)

    @property
    def _is_enough(self) -> bool:
        return (
            self._revisions_count >= limits.ANSWER_REVISIONS
            or self._size_bytes >= limits.ANSWER_BYTES
        )


class Cohorts:
    """The lagging watches of one stream. Only the first cohort holds events."""

    def __init__(self) -> None:
        self.places: dict[int, tuple[Interest, int]] = {}
        """The interest and the first missed revision, by watch ID."""
        self._by_place: dict[tuple[Interest, int], Cohort] = {}

    def add(self, watcher: Watcher) -> None:
        self.remove(watcher)
        place = self.places[watcher.watch_id] = (watcher.interest, watcher.next_revision)
        if place not in self._by_place:
            self._by_place[place] = Cohort(*place)
        self._by_place[place].watchers[watcher.watch_id] = watcher

    def remove(self, watcher: Watcher) -> None:
        if place := self.places.pop(watcher.watch_id, None):
            watchers = self._by_place[place].watchers
            del watchers[watcher.watch_id]
            if not watchers:
                del self._by_place[place]

    def clear(self) -> None:
        self.places.clear()
        self._by_place.clear()

    def first(self) -> Cohort:
        return next(iter(self._by_place.values()))

    def list_revisions(self) -> list[int]:
        return [cohort.next_revision for cohort in self._by_place.values()]

    def count_pending(self, revision: int) -> int:
        """Count the undelivered events up to a revision. An unread revision counts as one."""
        return sum(
            len(one.watchers) * (len(one.events) + max(revision + 1 - one.next_revision, 0))
            for one in self._by_place.values()
        )
