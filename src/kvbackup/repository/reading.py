"""Reads a repository: its listings, its catalogue, its snapshots and its segments."""

import hashlib
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import takewhile
from typing import IO, Final

from etcdwire.changes.segments import (
    Header,
    Segment,
    SegmentError,
    Span,
    cut_segment,
    decode_segment,
)
from kvbackup.errors import (
    PLAIN_TERMS,
    ColdError,
    DeniedError,
    Terms,
    UnreadableError,
)
from kvbackup.progress import Meter
from kvbackup.repository import catalogue, layout
from kvbackup.repository.bases import Base
from kvbackup.repository.branch_points import (
    BranchPoints,
    parse_branch_points,
)
from kvbackup.repository.catalogue import UNKNOWN, Folders, Present, Restorable
from kvbackup.repository.histories import (
    list_shared,
)
from kvbackup.repository.inventory import Inventory, make_inventory, read_snapshots
from kvbackup.repository.layout import (
    CHANGES,
    CHECKSUM,
    WRITERS,
)
from kvbackup.repository.order import LastWrite
from kvbackup.repository.ownership import (
    Survey,
    list_snapshots,
)
from kvbackup.repository.planning import list_distinct
from kvbackup.repository.retention import (
    Retention,
    find_window_end,
    select_bases,
    select_needed,
)
from kvbackup.repository.writers import WriterRecords
from kvbackup.storage.encrypted import EncryptedStorage, is_encrypted
from kvbackup.storage.interface import Entry, Storage

LOOKED_AT: Final = 20
"""The catalogue has at least so many of the newest snapshots. Each one costs a request."""
NEWEST: Final = Retention(LOOKED_AT)
WIDEST: Final = Retention(1000)
"""The most that the charm keeps. A repository does not record its retention."""
READ_AHEAD_BYTES: Final = 32 << 20
"""Of segments that are downloaded at once, and so held in memory."""


class Reader:
    """The snapshots and segments in one folder of a storage. Methods raise ``BackupError``."""

    def __init__(
        self,
        storage: Storage,
        folder: str,
        key: str = "",
        terms: Terms = PLAIN_TERMS,
        meter: Meter | None = None,
        old_keys: Sequence[str] = (),
    ) -> None:
        self.folder = folder
        self.terms = terms
        self.meter = meter or Meter()
        self._storage = EncryptedStorage(storage, key, terms, old_keys)
        self._changes = layout.join(folder, CHANGES)
        self._listed: dict[str, Entry] = {}
        """The segments, as they were last listed."""
        self._records = WriterRecords(storage, folder, key)
        self.branch_points = BranchPoints({}, {})
        """As they were last listed, with the segments."""

    def list_snapshots(
        self, retention: Retention = NEWEST, present: Present = UNKNOWN
    ) -> list[Entry]:
        """Return the snapshots, the latest first."""
        return self._take_inventory(retention, running=present.cluster).snapshots

    def find_highest_revision(self, retention: Retention = NEWEST) -> int:
        """Return the highest revision that any cluster here is known to have reached."""
        return max(self._take_inventory(retention).revisions.values(), default=0)

    def list_continued(
        self, retention: Retention = NEWEST, snapshot_id: str = "", present: Present = UNKNOWN
    ) -> list[Restorable]:
        """Return the catalogue: see ``catalogue.list_continued``. It includes a named snapshot."""
        found = self._take_inventory(retention, snapshot_id, present.cluster)
        bases = self._list_bases(found, widen(retention), snapshot_id)
        return catalogue.list_continued(bases, found.folders, present, found.order)

    def list_restorable(
        self, retention: Retention = NEWEST, present: Present = UNKNOWN
    ) -> list[Restorable]:
        """Return the snapshots that changes follow, as ``list_distinct`` leaves them."""
        return list_distinct(self.list_continued(retention, present=present))

    def _take_inventory(
        self, retention: Retention, named: str = "", running: str | None = None
    ) -> Inventory:
        survey, folders = Survey(self._storage, self.folder), self.list_folders()
        snapshots = read_snapshots(
            survey, self.folder, folders, widen(retention), int(time.time()), named
        )
        recorded = self._records.read_order()  # last, because writers record before they upload
        return make_inventory(snapshots, folders, recorded, self._date_segment, running)

    def _date_segment(self, name: str) -> LastWrite:
        segment = None
        with suppress(ColdError, DeniedError):
            segment = self.read_segment(name)
        second = segment.moments[-1].second if segment else 0
        return LastWrite(second, self._get_entry(name).modified_at)

    def _list_bases(self, found: Inventory, retention: Retention, named: str = "") -> list[Base]:
        """Return the snapshots whose changes are kept, and a named one; only those that have a place."""
        now_s = find_window_end(found.bases, int(time.time()))
        wanted = {named, *select_bases(found.ids, self.folder, retention, now_s)}
        wanted |= select_needed(found.bases, found.folders, retention, now_s)
        return [one for one in found.bases if one.snapshot_id in wanted]

    def list_folders(self) -> Folders:
        listed = {one.name: one for one in self._storage.list_objects(self._changes)}
        self._listed = listed
        self.branch_points = parse_branch_points(listed, layout.join(self._changes, WRITERS))
        begun: Folders = {history: {} for history in self.branch_points.starts}
        return begun | catalogue.group_segments(listed, self._changes)

    def list_segments(self, history: str) -> dict[Span, str]:
        """Return the names of a history's segments by their revisions."""
        return catalogue.gather_segments(history, self.list_folders())

    def _get_entry(self, segment: str) -> Entry:
        return self._listed.get(segment) or Entry(segment, 0, "")

    def name_missing(self, history: str, revision: int) -> str:
        """Name the segment that would have a revision. No record keeps where it began and ended."""
        shared = list_shared(history, self.list_folders())
        owner = [history, *(name for name, last in shared.items() if revision <= last)][-1]
        return f"the segment with revision {revision} in {self._changes}/{owner}"

    def weigh(self, found: Restorable) -> tuple[int, int]:
        """Return the stored bytes of a snapshot, and those of the changes after it."""
        listed = list_snapshots(self._storage, self.folder)
        changes_bytes = 0
        for span in found.chain:  # the first may begin before the snapshot
            share = min(1, (span.last - found.base.revision) / (span.last - span.first + 1))
            changes_bytes += int(share * self._get_entry(found.segments[span]).size_bytes)
        own = (one.size_bytes for one in listed if one.name == found.base.snapshot_id)
        return sum(own), changes_bytes

    def fetch_snapshot(self, snapshot_id: str, target: IO[bytes]) -> None:
        """Download a snapshot, decrypt it, and check that it is undamaged."""
        pieces = self.meter.count(self._storage.read(snapshot_id), "downloaded")
        checksum = hash_pieces(pieces, target.write)
        if self._storage.read_metadata(snapshot_id).get(CHECKSUM, checksum) != checksum:
            raise UnreadableError(snapshot_id, "is damaged in the bucket: take another one")

    def has_key(self, found: Restorable) -> bool:
        """Whether the keys open a snapshot and all its changes. Some may have had another key."""
        return not self._find_locked(found)

    def cut_to_key(self, found: Restorable) -> Restorable:
        """Leave out the changes from the first that has another key; all, if the snapshot has one."""
        locked = self._find_locked(found)
        if locked == found.base.snapshot_id:
            return replace(found, chain=())
        chain = takewhile(lambda span: found.segments[span] != locked, found.chain)
        return replace(found, chain=tuple(chain))

    def _find_locked(self, found: Restorable) -> str:
        """Return the first of a snapshot and its changes that has another key; empty if none has."""
        later = (found.segments[span] for span in found.chain if span.last > found.base.revision)
        snapshot_id = found.base.snapshot_id
        is_renamed = not layout.is_dated(snapshot_id)  # it may have lost its suffix then
        if (is_encrypted(snapshot_id) or is_renamed) and not self._opens(snapshot_id):
            return snapshot_id
        return self._storage.find_locked(list(filter(is_encrypted, later)))

    def _opens(self, name: str) -> bool:
        return dict(self._storage.try_key([name]))[name]

    def _read_ahead(self, names: Iterable[str]) -> Iterator[tuple[str, bytes]]:
        batch: list[str] = []
        size_bytes = 0
        for name in names:
            batch.append(name)
            size_bytes += self._get_entry(name).size_bytes
            if size_bytes >= READ_AHEAD_BYTES:
                yield from self._storage.read_many(batch)
                batch, size_bytes = [], 0
        yield from self._storage.read_many(batch)

    def read_segments(self, names: Iterable[str]) -> Iterator[tuple[str, Segment, bytes]]:
        """Give verified segments in order, each with its name and its plain bytes.

        Raises:
            UnreadableError: one is damaged, or has another key.
        """
        for name, data in self._read_ahead(names):
            try:
                segment = decode_segment(data)
            except SegmentError as error:
                raise UnreadableError(name, str(error)) from error
            yield name, segment, data

    def read_segment(self, name: str) -> Segment | None:
        """Return a segment; `None` if it is damaged, or has another key."""
        with suppress(UnreadableError):
            ((_, segment, _),) = self.read_segments((name,))
            return segment
        return None

    def read_end(self, found: Restorable) -> Header:
        """Return the header of the last segment that continues a snapshot."""
        ((name, segment, data),) = self.read_segments((found.segments[found.chain[-1]],))
        return shorten(name, segment, data, found.last_revision)[0].header


def shorten(name: str, segment: Segment, data: bytes, last: int) -> tuple[Segment, bytes]:
    """Return a segment without the revisions after one, which belong to another history."""
    if segment.header.last <= last:
        return segment, data
    try:
        data = cut_segment(segment, last)
        return decode_segment(data), data
    except SegmentError as error:
        raise UnreadableError(name, str(error)) from error


def widen(retention: Retention) -> Retention:
    """Return a retention that covers the catalogue as well."""
    return replace(retention, count=max(retention.count, LOOKED_AT))


def hash_pieces(pieces: Iterable[bytes], write: Callable[[bytes], object] = len) -> str:
    """Return the SHA-256 of pieces, and pass them on."""
    digest = hashlib.sha256()
    for piece in pieces:
        digest.update(piece)
        write(piece)
    return digest.hexdigest()
