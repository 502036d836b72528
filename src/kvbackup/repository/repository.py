"""A repository in a storage: it lists, writes and prunes snapshots and segments."""

import hashlib
import io
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import takewhile
from pathlib import Path
from typing import IO, Final

from etcdwire.changes.rows import Row, revision_of
from etcdwire.changes.segments import (
    Header,
    Segment,
    SegmentBuilder,
    SegmentError,
    Span,
    add_leases,
    cut_segment,
    decode_segment,
    name_segment,
)
from kvbackup.errors import PLAIN_TERMS, BackupError, Terms, UnreadableError
from kvbackup.progress import Meter
from kvbackup.repository import catalogue, layout
from kvbackup.repository.catalogue import UNKNOWN, Base, Folders, Present, Restorable
from kvbackup.repository.histories import find_end_s, parse_history
from kvbackup.repository.layout import BEGUN, CHANGES, CHECKSUM, PLACE, Kind
from kvbackup.repository.planning import list_distinct
from kvbackup.repository.retention import (
    Retention,
    list_expired_segments,
    list_expired_snapshots,
    select_bases,
)
from kvbackup.storage.encrypted import EncryptedStorage, is_encrypted
from kvbackup.storage.interface import Entry, Storage, read_pieces

LOOKED_AT: Final = 20
"""The catalogue has at least so many of the newest snapshots. Each one costs a request."""
NEWEST: Final = Retention(LOOKED_AT)


def list_snapshots(storage: Storage, folder: str = "") -> list[Entry]:
    """Return the snapshots of all repositories below a folder, the newest first."""
    found = [one for one in storage.list_objects(folder, CHANGES) if layout.is_snapshot(one.name)]
    return sorted(found, key=lambda entry: entry.name.rpartition("/")[2], reverse=True)


def list_repositories(storage: Storage, folder: str) -> list[str]:
    """Return the folders with snapshots at or below a folder, without their own subfolders."""
    found = {layout.find_folder(entry.name) for entry in list_snapshots(storage, folder)}
    return sorted(one for one in found if not any(one.startswith(f"{top}/") for top in found))


def find_repository(storage: Storage, snapshot_id: str) -> str:
    """Return the folder of a snapshot's repository. It may have been moved to a subfolder."""
    written_to = folder = layout.find_folder(snapshot_id)
    while "/" in folder and not storage.list_objects(f"{folder}/{CHANGES}"):
        folder = folder.rpartition("/")[0]
    is_found = folder == written_to or storage.list_objects(f"{folder}/{CHANGES}")
    return folder if is_found else written_to


class Repository:
    """The snapshots and segments in one folder of a storage.

    With a key, all new objects are encrypted. Methods raise ``BackupError``.
    """

    def __init__(
        self,
        storage: Storage,
        folder: str,
        key: str = "",
        terms: Terms = PLAIN_TERMS,
        meter: Meter | None = None,
    ) -> None:
        self.folder = folder
        self.terms = terms
        self.meter = meter or Meter()
        self._storage = EncryptedStorage(storage, key, terms)
        self._changes = layout.join(folder, CHANGES)
        self._replaced: list[str] = []
        self._opened: set[str] = set()
        """Objects that the key is known to fit."""

    @property
    def encrypts(self) -> bool:
        return bool(self._storage.suffix)

    def list_snapshots(self) -> list[Entry]:
        """Return the snapshots, the newest first."""
        return list_snapshots(self._storage, self.folder)

    def add_snapshot(self, name: str, stream: IO[bytes], kind: Kind, place: str = "") -> str:
        """Upload a packed snapshot and return its ID. See ``layout.format_place``."""
        snapshot_id = layout.join(self.folder, kind.value, name) + self._storage.suffix
        metadata = {PLACE: place} if place else {}
        if not self.encrypts:
            metadata[CHECKSUM] = _hash(read_pieces(stream))
        size_bytes = stream.seek(0, io.SEEK_END)
        stream.seek(0)
        pieces = self.meter.count(read_pieces(stream), "uploaded", size_bytes)
        self._storage.upload(snapshot_id, pieces, size_bytes, metadata)
        return snapshot_id

    def fetch_snapshot(self, snapshot_id: str, target: IO[bytes]) -> None:
        """Download a snapshot, decrypt it, and check that it is undamaged."""
        pieces = self.meter.count(self._storage.read(snapshot_id), "downloaded")
        checksum = _hash(pieces, target.write)
        if self._storage.read_metadata(snapshot_id).get(CHECKSUM, checksum) != checksum:
            raise UnreadableError(snapshot_id, "is damaged in the bucket: take another one")

    def write_segment(self, history: str, name: str, data: bytes) -> None:
        self._storage.write(self._name_segment(history, name), data)

    def _name_segment(self, history: str, name: str) -> str:
        return f"{self._changes}/{history}/{name}{self._storage.suffix}"

    def write_joined(self, history: str, paths: Iterable[Path]) -> None:
        """Write consecutive segments as one.

        The segments that it replaces are deleted by the next call, because a restore may be reading them.
        """
        segments = [(path.name, decode_segment(path.read_bytes())) for path in paths]
        builder = SegmentBuilder(segments[0][1].header.cluster_id)
        leases: dict[int, int] = {}
        for _, segment in segments:
            builder.join(segment)
            add_leases(leases, segment.leases)
        joined = name_segment(builder.first, builder.last)
        self.write_segment(history, joined, builder.finish(leases))
        self._storage.delete(self._replaced)
        self._replaced = [self._name_segment(history, one) for one, _ in segments if one != joined]

    def begin(self, history: str) -> bool:
        """Make a history known. Return whether it is the cluster's latest."""
        folders = self._list_folders()
        if history not in folders and "-" in history:
            self._storage.write(f"{self._changes}/{history}/{BEGUN}", history.encode())
        return not find_end_s(history, folders)

    def find_branch(self, cluster_id: int) -> str:
        """Return the latest branch of a cluster; empty if it has only its first history."""
        known = ((parse_history(name), name) for name in self._list_folders())
        own = [
            (one.begun_s, name) for one, name in known if one and one.cluster == f"{cluster_id:x}"
        ]
        return max(own, default=(0, ""))[1].partition("-")[2]

    def _list_folders(self) -> Folders:
        names = (entry.name for entry in self._storage.list_objects(self._changes))
        return catalogue.group_segments(names, self._changes)

    def list_segments(self, history: str) -> dict[Span, str]:
        """Return the names of a history's segments by their revisions."""
        return catalogue.gather_segments(history, self._list_folders())

    def _list_bases(self, retention: Retention, named: str = "") -> tuple[list[Base], Folders]:
        """Return the snapshots whose changes are kept, and a named one; only those that have a place."""
        listed = self.list_snapshots()
        ids = [entry.name for entry in listed]
        wanted = {named, *select_bases(ids, self.folder, retention, int(time.time()))}
        places = [(one, self._read_place(one.name, named)) for one in listed if one.name in wanted]
        return catalogue.list_bases(places, self._list_folders())

    def _read_place(self, snapshot_id: str, named: str) -> str:
        """Return a snapshot's place. Our access key may not read a file that somebody else has added."""
        try:
            return self._storage.read_metadata(snapshot_id).get(PLACE, "")
        except BackupError:
            if snapshot_id == named or layout.parse_dated(snapshot_id, self.folder):
                raise
            return ""

    def list_continued(
        self, retention: Retention = NEWEST, snapshot_id: str = "", present: Present = UNKNOWN
    ) -> list[Restorable]:
        """Return the catalogue: see ``catalogue.list_continued``. It includes a named snapshot."""
        wider = replace(retention, count=max(retention.count, LOOKED_AT))
        return catalogue.list_continued(*self._list_bases(wider, snapshot_id), present)

    def list_restorable(
        self, retention: Retention = NEWEST, present: Present = UNKNOWN
    ) -> list[Restorable]:
        """Return the snapshots that changes follow, as ``list_distinct`` leaves them."""
        return list_distinct(self.list_continued(retention, present=present))

    def prune_snapshots(self, newest_id: str, retention: Retention) -> list[str]:
        """Delete the snapshots that have expired with a new one, and return their IDs."""
        continued = self.list_continued(retention) if retention.window_s else []

        def is_covered(earlier: str, later: str) -> bool:
            return catalogue.is_covered(continued, earlier, later) and all(
                fits for _, fits in self._storage.try_key((earlier, later))
            )

        ids = (entry.name for entry in self.list_snapshots())
        expired = list_expired_snapshots(ids, self.folder, newest_id, retention, is_covered)
        self._storage.delete(expired)
        return expired

    def prune_segments(self, present: str, retention: Retention) -> None:
        """Delete the segments that no kept snapshot needs. ``present`` is the cluster's history."""
        self._storage.delete(list_expired_segments(*self._list_bases(retention), present))

    def find_other_key(self) -> UnreadableError | None:
        """Return why the key does not open the newest snapshot, or without one the newest segment."""
        snapshots = (one.name for one in self.list_snapshots() if layout.is_dated(one.name))
        name = next(snapshots, "")
        if not name and (segments := self._storage.list_objects(self._changes)):
            name = max(segments, key=lambda entry: (entry.modified_at, entry.name)).name
        tried = self._storage.try_key([name] if is_encrypted(name) else [])
        return None if all(fits for _, fits in tried) else self._storage.refuse_key(name)

    def has_key(self, found: Restorable) -> bool:
        """Whether the key opens a snapshot and all its changes. Some may have had another key."""
        self._opened.intersection_update(found.segments.values())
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
        names = list(filter(is_encrypted, (snapshot_id, *later)))
        if snapshot_id not in names and not layout.is_dated(snapshot_id):
            names.insert(0, snapshot_id)  # it may have lost its suffix when it was renamed
        for name, fits in self._storage.try_key([one for one in names if one not in self._opened]):
            if not fits:
                return name
            self._opened.add(name)
        return ""

    def read_segments(self, names: Iterable[str]) -> Iterator[tuple[str, Segment, bytes]]:
        """Give verified segments in order, each with its name and its plain bytes.

        Raises:
            UnreadableError: one is damaged, or has another key.
        """
        for name, data in self._storage.read_many(names):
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

    def read_newest(self, history: str, revision: int) -> list[Row]:
        """Return the rows of the last archived revision; none if its segment is unreadable."""
        for span, name in self.list_segments(history).items():
            with suppress(SegmentError):
                if span.last == revision and (segment := self.read_segment(name)):
                    return _list_rows(segment, Span(revision, revision))
        return []

    def has_other_changes(
        self, segments: Mapping[Span, str], folder: Path, spans: Sequence[Span]
    ) -> bool:
        """Whether stored segments differ from local ones. The last readable overlap decides."""
        stored = sorted(segments.items(), reverse=True)
        pairs = (
            (own, span, name)
            for own in reversed(spans)
            for span, name in stored
            if span.first <= own.last and own.first <= span.last
        )
        for own, span, name in pairs:
            both = Span(max(own.first, span.first), min(own.last, span.last))
            with suppress(SegmentError):
                if theirs := self.read_segment(name):
                    ours = decode_segment((folder / name_segment(*own)).read_bytes())
                    return _list_rows(ours, both) != _list_rows(theirs, both)
        return False


def shorten(name: str, segment: Segment, data: bytes, last: int) -> tuple[Segment, bytes]:
    """Return a segment without the revisions after one, which belong to another history."""
    if segment.header.last <= last:
        return segment, data
    try:
        data = cut_segment(segment, last)
        return decode_segment(data), data
    except SegmentError as error:
        raise UnreadableError(name, str(error)) from error


def _hash(pieces: Iterable[bytes], write: Callable[[bytes], object] = len) -> str:
    digest = hashlib.sha256()
    for piece in pieces:
        digest.update(piece)
        write(piece)
    return digest.hexdigest()


def _list_rows(segment: Segment, span: Span) -> list[Row]:
    return [row for row in segment.rows() if span.first <= revision_of(row) <= span.last]
