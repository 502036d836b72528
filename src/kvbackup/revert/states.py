"""Earlier states of keys, from the cluster or from archived changes."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator, Sequence
from operator import attrgetter
from pathlib import Path
from typing import Final, Protocol

from etcdwire import messages as m
from etcdwire.changes.rows import revision_of
from etcdwire.changes.segments import Moment
from etcdwire.errors import Code
from etcdwire.protobuf import decode
from kvbackup.repository.planning import Point
from kvbackup.revert.difference import TXN_BYTES_MAX, TXN_OPERATIONS_MAX
from kvbackup.revert.live_history import (
    ALL_KEYS,
    find_compacted,
    is_within,
    list_keys,
    read_changes,
    read_header,
    read_rows,
)
from kvbackup.revert.noted_times import NotedTimes, find_archived
from kvclient import Client, Member, RequestError
from kvclient.archive import ArchiveError
from kvclient.archive.chain import find_begin
from kvclient.archive.folder import History, list_spans
from kvclient.archive.histories import Evidence, compare_histories
from kvclient.archive.phases import read_part
from kvclient.archive.recognition import has_other_keys

DAMAGED: Final = "move the damaged file away to use what comes after it"


class Past(Protocol):
    """The keys of a range at one revision."""

    @property
    def unknown(self) -> Iterable[bytes]:
        """Keys that have changed since, and of which nobody knows what they were."""

    @property
    def is_live_history(self) -> bool:
        """Whether its revisions are the cluster's. A backup may have other changes with the same ones."""

    def list_keys(self, key: bytes, end: bytes) -> Iterator[m.KeyValue]:
        """All keys in order, maybe without values."""

    def read_rows(self, keys: Sequence[bytes]) -> dict[bytes, m.KeyValue]:
        """Those of some keys that existed, with values."""


class LivePast:
    """A revision that is not compacted."""

    unknown = ()

    def __init__(self, client: Client, revision: int, *, is_live_history: bool = True) -> None:
        self.is_live_history = is_live_history
        self._client = client
        self._revision = revision

    def list_keys(self, key: bytes, end: bytes) -> Iterator[m.KeyValue]:
        """All keys in order, without values."""
        return list_keys(self._client, key, end, self._revision)

    def read_rows(self, keys: Sequence[bytes]) -> dict[bytes, m.KeyValue]:
        """Those of some keys that existed, with values."""
        return read_rows(self._client, keys, self._revision)


class ArchivedPast:
    """A revision that only the archive knows. It says what each key was that has changed since."""

    is_live_history = True

    def __init__(
        self, client: Client, history: History, revision: int, now: int, span: tuple[bytes, bytes]
    ) -> None:
        """Read the changes of a range (its first key and its end) up to the present revision.

        Raises:
            ArchiveError: a change between the revision and now is in neither place.
        """
        self._client = client
        self._now = now
        self._rows: dict[bytes, m.KeyValue | None] = {}
        self._changed: set[bytes] = set()
        self.unknown: set[bytes] = set()
        archived = (event for event, _ in read_archived(history, *span))
        for event in archived:
            self._take(event, revision)
        for event in read_changes(client, *span, history.last_revision + 1, now):
            self._take(event, revision)
        for key in self._rows.keys() - self._changed:
            del self._rows[key]

    def recall(self, revision: int, compacted: int) -> None:
        """Read those of the unknown keys that the cluster's last compaction has left as they were."""
        keys = sorted(self.unknown)
        for at in range(0, len(keys), TXN_OPERATIONS_MAX):
            rows = read_rows(self._client, keys[at : at + TXN_OPERATIONS_MAX], compacted)
            for key, row in rows.items():
                if row.mod_revision <= revision:
                    self._rows[key] = row
                    self.unknown.remove(key)

    def _take(self, event: m.Event, revision: int) -> None:
        row = event.kv or m.KeyValue()
        if row.mod_revision <= revision:
            self._rows[row.key] = None if event.type else row
        elif row.key not in self._changed:
            self._changed.add(row.key)
            if row.key not in self._rows:
                self._rows[row.key] = None
                if row.version != 1:  # it was there before the archive begins
                    self.unknown.add(row.key)

    def list_keys(self, key: bytes, end: bytes) -> Iterator[m.KeyValue]:
        """All keys in order: those that have not changed are what they are now."""
        present = list_keys(self._client, key, end, self._now)
        same = (row for row in present if row.key not in self._rows)
        changed = sorted((row for row in self._rows.values() if row), key=attrgetter("key"))
        return heapq.merge(same, changed, key=attrgetter("key"))

    def read_rows(self, keys: Sequence[bytes]) -> dict[bytes, m.KeyValue]:
        """Those of some keys that existed, with values.

        Of keys that others change only now the archive has nothing: they were what they are at ``_now``.
        """
        same = [key for key in keys if key not in self._rows]
        changed = {key: row for key in keys if (row := self._rows.get(key))}
        return changed | read_rows(self._client, same, self._now)


def find_past(
    client: Client,
    connect: Callable[[Member], Client],
    folder: Path,
    point: Point,
    span: tuple[bytes, bytes],
) -> tuple[int, Past]:
    """The revision that is meant, and what a range was then, from whoever still knows it.

    Raises:
        ArchiveError: nobody does.
    """
    key, end = span
    history = open_history(folder)
    revision = point.revision
    header = read_header(client, key)
    now = header.revision
    compacted = find_compacted(client, key, now)
    if point.second or revision < compacted:
        demand_same(client, history, folder, header, compacted, (key, end))
    if point.second:
        revision = find_archived(history, NotedTimes(client, connect), point.second)
    if revision >= compacted:
        return revision, LivePast(client, revision)
    if revision < history.revision:
        raise ArchiveError(
            f"revision {revision} is older than {folder}, which begins at revision "
            f"{history.revision + 1}"
        )
    history.demand(revision)
    demand_rest(history, compacted)
    past = ArchivedPast(client, history, revision, now, (key, end))
    past.recall(revision, compacted)
    return revision, past


def demand_rest(history: History, compacted: int) -> None:
    """Refuse an archive that ends before the history of the cluster begins.

    Raises:
        ArchiveError: changes between the two are lost.
    """
    if compacted > history.last_revision:
        raise ArchiveError(
            f"{history.describe_end()}, and the cluster has compacted all up to {compacted}: what "
            "was changed between them is missing. If an archiver runs, try again in some seconds"
        )


def demand_same(
    client: Client,
    history: History,
    folder: Path,
    header: m.ResponseHeader,
    compacted: int,
    span: tuple[bytes, bytes],
) -> None:
    """Refuse the archive of another history. A former primary's is right: its changes are here, too.

    The ID of a cluster does not tell: one that was restored, or began again, may have kept its own.
    Where no archived key is left to compare, a successor is known by the revision that it took over at.
    ``span`` is the range that is asked for: who may read nothing else compares its keys.

    Raises:
        ArchiveError: the cluster has another history, as after a restore.
    """
    demand_rest(history, compacted)
    last, has_id = history.last_revision, history.cluster_id == header.cluster_id
    newest = _find_newest(history, folder)
    is_behind = last > header.revision
    try:
        here = {} if is_behind else read_rows(client, list(newest), last)
    except RequestError as error:
        if not has_id or error.code != Code.PERMISSION_DENIED:
            raise
        here = newest
    archive = Evidence(revision=last, content=newest)
    if (
        compare_histories(archive, Evidence(revision=header.revision, content=here)).is_forked
        or not (newest or has_id or read_part(client).promoted_at == last)
        or has_other_keys(client, folder, until=last)
        or has_other_keys(client, folder, lambda key: is_within(key, *span), last)
    ):
        whose = (
            f"{folder} is of this cluster before it was restored, or began again"
            if has_id
            else f"{folder} is of cluster {history.cluster_id:x}, and {header.cluster_id:x} answers"
        )
        raise ArchiveError(
            f"{whose}, which does not have its revision {last}: name the folder of this one"
        )


def _find_newest(history: History, folder: Path) -> dict[bytes, m.KeyValue]:
    """Some keys that were there at the end of an archive, of those that were written last.

    An archiver may have added segments since that end was read.
    """
    last = history.last_revision
    spans = [span for span in list_spans(folder) if history.revision < span.last <= last]
    rows: dict[bytes, m.KeyValue] = {}
    count = 1
    while not rows and count < 2 * len(spans):  # the last segments may have deletions only
        after = max(spans[-min(count, len(spans))].first - 1, history.revision)
        for event, _ in read_archived(History(folder, after), *ALL_KEYS):
            row = event.kv or m.KeyValue()
            if row.mod_revision > last:
                break
            rows.pop(row.key, None)
            if not event.type:
                rows[row.key] = row
        count *= 2
    found: dict[bytes, m.KeyValue] = {}
    size = 0
    for key in reversed(rows):
        size += len(rows[key].value)
        if found and (size > TXN_BYTES_MAX or len(found) == TXN_OPERATIONS_MAX):
            break
        found[key] = rows[key]
    return found


def open_history(folder: Path) -> History:
    """The newest changes of a folder, as far back as none is missing.

    Raises:
        ArchiveError: there are none.
    """
    spans = list_spans(folder)
    if not spans:
        raise ArchiveError(f"{folder} has no segments of changes")
    return History(folder, find_begin(spans) - 1)


def read_archived(history: History, key: bytes, end: bytes) -> Iterator[tuple[m.Event, Moment]]:
    """The archived changes of a range, and when each was seen."""
    after = history.revision
    for segment in history.segments(history.last_revision, DAMAGED):
        moments = iter(segment.moments)
        moment = next(moments)
        for row in segment.rows():
            revision = revision_of(row)
            while revision > moment.revision:
                moment = next(moments)
            if revision > after:
                kv = decode(m.KeyValue, row[1])
                if is_within(kv.key, key, end):
                    yield m.Event(row[0] & 1, kv), moment
        after = segment.header.last
