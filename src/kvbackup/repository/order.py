"""Decides which of a repository's states is later. Pure.

Restores, verification, drills, listings and retention all take their order from here.

| between | the later one |
|---|---|
| snapshots of one history | has the higher revision, or else the higher ``Base.sequence`` |
| histories of one cluster | is the later branch |
| clusters | is the one that the caller runs, or else the one that was written last |

Writers record which cluster that is, and where each history ended at that moment. A history that has
grown since shows a writer that left no record: an earlier release, or a late upload. Only then do clocks
count, and only if the writers' clocks agree with the storage's.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import field
from itertools import takewhile
from typing import Final, NamedTuple

from etcdwire.data_classes import frozen
from kvbackup.repository.bases import Base
from kvbackup.repository.histories import History, find_end_s, parse_history, read_cluster
from kvbackup.repository.layout import is_dated, read_second
from kvclient.archive.times import format_time

UPLOAD_S: Final = 3600
"""An object that the storage got so much later than its writer says is taken for a copy."""


class LastWrite(NamedTuple):
    """When a cluster was last written to the repository, by two clocks."""

    written_s: int
    stored_at: str

    @property
    def is_copy(self) -> bool:
        return self.stored_at > format_time(self.written_s + UPLOAD_S)

    def is_after(self, other: LastWrite) -> bool:
        """Whether one clock says so, and the other does not contradict it."""
        if self.is_copy and other.is_copy:
            return self.written_s > other.written_s
        return self > other and self.stored_at >= other.stored_at


@frozen
class Order:
    """The order of a repository's clusters, histories and snapshots."""

    clusters: tuple[str, ...] = ()
    """The latest first."""
    ends: Mapping[str, int] = field(default_factory=dict)
    """The last stored revision of each known history; 0 if it has neither snapshots nor changes."""
    rivals: tuple[str, ...] = ()
    """The clusters that may have been written last, if the repository cannot tell."""

    def _rank(self, history: str) -> tuple[int, bool, int]:
        own = parse_history(history) or History(history)
        age = (*self.clusters, own.cluster).index(own.cluster)
        return -age, not own.aside_s, own.aside_s or own.begun_s

    def sort_histories(self, histories: Iterable[str]) -> list[str]:
        """Return histories, the latest first."""
        return sorted(histories, key=self._rank, reverse=True)

    def list_later(self, history: str) -> list[str]:
        """Return the histories after one, the latest first."""
        own = self._rank(history)
        return self.sort_histories(one for one in self.ends if self._rank(one) > own)

    def sort_bases(self, bases: Iterable[Base]) -> list[Base]:
        """Return snapshots, the latest first. A renamed one comes first among those of its revision."""
        return sorted(
            bases,
            key=lambda one: (self._rank(one.history), one.revision, one.sequence or math.inf),
            reverse=True,
        )

    def sort_ids(self, ids: Iterable[str], bases: Sequence[Base]) -> list[str]:
        """Return snapshots, the latest first. One that is no base keeps the position of its name."""
        dated = [one for one in self.sort_bases(bases) if is_dated(one.snapshot_id)]
        known = {one.snapshot_id: one.sequence for one in dated}
        by_name = sorted(ids, key=lambda one: known.get(one, read_second(one)), reverse=True)
        return rearrange(by_name, list(known))


NO_ORDER: Final = Order()


def find_order(
    ends: Mapping[str, int],
    recorded: Mapping[str, int],
    date: Callable[[str], LastWrite],
    running: str | None = None,
) -> Order:
    """Return the order of a repository.

    Args:
        ends: the last stored revision of each history.
        recorded: the same as the last writer saw it, the latest history first.
        date: gives a cluster's last write. It is called only where the record does not decide.
        running: the cluster that the caller knows to be the current one.
    """
    known = [read_cluster(one) for one in recorded]
    stored = {read_cluster(one) for one, end in ends.items() if end}
    unrecorded = (one for one, end in ends.items() if end > recorded.get(one, 0))
    grown = {
        read_cluster(one)
        for one in unrecorded
        if not find_end_s(one, recorded) or one not in recorded
    }
    begun = takewhile(lambda one: one not in stored, known)
    first: list[str] = []
    rivals: list[str] = []
    if grown.difference(known[:1]):
        first = sorted(grown.union([one for one in known if one in stored][:1]))
    if len(first) > 1:
        dates = {one: date(one) for one in first}
        first.sort(key=dates.__getitem__, reverse=True)
        rivals = [one for one in first if not dates[first[0]].is_after(dates[one])]
    clusters = filter(None, (running, *begun, *first, *known, *sorted(map(read_cluster, ends))))
    is_certain = len(rivals) <= 1 or running in stored
    return Order(
        tuple(dict.fromkeys(clusters)),
        {**dict.fromkeys(recorded, 0), **ends},
        () if is_certain else tuple(rivals),
    )


def rearrange(names: Sequence[str], ordered: Sequence[str]) -> list[str]:
    """Put some of the names into a given order. The others stay where they are."""
    moved = set(names).intersection(ordered)
    waiting = (one for one in ordered if one in moved)
    return [next(waiting) if one in moved else one for one in names]
