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
from kvbackup.errors import (
    PLAIN_TERMS,
    BackupError,
    ColdError,
    DeniedError,
    RetiredKeyError,
    Terms,
    UnreadableError,
)
from kvbackup.progress import Meter
from kvbackup.repository import catalogue, layout
from kvbackup.repository.bases import Base
from kvbackup.repository.catalogue import UNKNOWN, Folders, Present, Restorable
from kvbackup.repository.histories import (
    find_end_s,
    list_shared,
    make_branch,
    name_history,
    parse_history,
    read_cluster,
)
from kvbackup.repository.inventory import Inventory, make_inventory, read_snapshots
from kvbackup.repository.layout import BEGUN, CHANGES, CHECKSUM, ORIGIN, PLACE, SEQUENCE, Kind
from kvbackup.repository.lineage import Lineage, format_lineage, parse_lineage
from kvbackup.repository.order import LastWrite
from kvbackup.repository.ownership import (
    Survey,
    find_repository,
    list_repositories,
    list_snapshots,
)
from kvbackup.repository.planning import list_distinct
from kvbackup.repository.retention import (
    Retention,
    find_window_end,
    list_expired_segments,
    list_expired_snapshots,
    select_bases,
    select_needed,
)
from kvbackup.repository.writers import KeyState, WriterRecords
from kvbackup.storage.encrypted import EncryptedStorage, is_encrypted
from kvbackup.storage.interface import Entry, Storage, read_pieces

__all__ = [
    "LOOKED_AT",
    "NEWEST",
    "Repository",
    "find_repository",
    "list_repositories",
    "list_snapshots",
    "shorten",
]

LOOKED_AT: Final = 20
"""The catalogue has at least so many of the newest snapshots. Each one costs a request."""
NEWEST: Final = Retention(LOOKED_AT)
READ_AHEAD_BYTES: Final = 32 << 20
"""Of segments that are downloaded at once, and so held in memory."""


class Repository:
    """The snapshots and segments in one folder of a storage.

    With a key, all new objects are encrypted. Old keys only read, so a writer is given none: it must
    see whether the current key alone opens the backups. Methods raise ``BackupError``.
    """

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
        self._replaced: list[str] = []
        self._listed: dict[str, Entry] = {}
        """The segments, as they were last listed."""
        self._records = WriterRecords(storage, folder, key)
        self._claimed = ""
        """The history that this writer has claimed, once others can see its objects."""
        self._has_adopted_key = False

    @property
    def encrypts(self) -> bool:
        return bool(self._storage.suffix)

    def list_snapshots(
        self, retention: Retention = NEWEST, present: Present = UNKNOWN
    ) -> list[Entry]:
        """Return the snapshots, the latest first."""
        return self._take_inventory(retention, running=present.cluster).snapshots

    def find_highest_revision(self, retention: Retention = NEWEST) -> int:
        """Return the highest revision that any cluster here is known to have reached."""
        return max(self._take_inventory(retention).revisions.values(), default=0)

    def find_snapshot_end(self, history: str) -> tuple[int, Lineage | None]:
        """Return the revision of a history's latest snapshot or 0, and its latest recorded lineage."""
        found = self._take_inventory(NEWEST)
        bases = self._list_bases(found, _widen(NEWEST))
        continued = catalogue.list_continued(bases, found.folders, UNKNOWN, found.order)
        revisions = (one.base.revision for one in continued if one.history == history)
        own = (one.snapshot_id for one in found.bases if one.history == history)
        texts = (self._storage.read_metadata(one).get(layout.LINEAGE, "") for one in own)
        return max(revisions, default=0), next(filter(None, map(parse_lineage, texts)), None)

    def claim(self, history: str, revision: int) -> None:
        """Record that a history is the current one. Its cluster is running, and has this revision."""
        if history != self._claimed or next(iter(self._records.read_order()), history) != history:
            self._claim(self._take_inventory(NEWEST), history, revision)

    def _claim(self, found: Inventory, history: str, revision: int) -> None:
        cluster, order = read_cluster(history), found.order
        is_stored = any(end and read_cluster(one) == cluster for one, end in order.ends.items())
        ends = {history: 0, **found.revisions}
        ends[history] = max(ends[history], revision)
        # A cluster without a backup must not settle a doubt between two that have one.
        if set(order.clusters) - {cluster} and (is_stored or not order.rivals):
            with suppress(DeniedError):  # some storages never replace an object
                self._records.write_order(ends)
        self._claimed = history if is_stored else ""

    def adopt_key(self, *, is_new: bool) -> None:
        """Make this writer's key the current one. Writers that have adopted another one then stop."""
        state = self._records.compare_key()
        if state in (KeyState.OTHER, KeyState.PLAIN):
            self._records.write_key()
        elif state is KeyState.UNKNOWN and (is_new or self.encrypts):
            with suppress(DeniedError):  # these credentials may be for snapshots only
                self._records.write_key()
        self._has_adopted_key = True

    def is_key_retired(self) -> bool:
        """Whether the writers have agreed on another key."""
        return self._records.compare_key() is KeyState.OTHER

    def demand_current_key(self) -> None:
        """Raise ``RetiredKeyError`` if the key has changed since this writer adopted it."""
        if self._has_adopted_key and self._records.compare_key() in (
            KeyState.OTHER,
            KeyState.PLAIN,
        ):
            raise RetiredKeyError(
                f"the key of {self.terms.snapshot.format(self.folder)} has changed, so this command "
                f"stops writing: {self.terms.set_key}, and run it again"
            )

    def choose_name(self, second: int) -> str:
        """Return a snapshot's name that is free, also in nested repositories: they may share a folder."""
        taken = {
            layout.read_second(one.name) for one in list_snapshots(self._storage, self.folder)
        }
        while second in taken:
            second += 1
        return layout.name_snapshot(second)

    def add_snapshot(
        self,
        name: str,
        stream: IO[bytes],
        kind: Kind,
        place: str = "",
        lineage: Lineage | None = None,
    ) -> str:
        """Upload a packed snapshot and return its ID. See ``layout.format_place``."""
        snapshot_id = layout.join(self.folder, kind.value, name) + self._storage.suffix
        metadata = {PLACE: place} if place else {}
        metadata[ORIGIN] = layout.format_origin(self.folder, kind)
        if lineage:
            metadata[layout.LINEAGE] = format_lineage(lineage)
        self.demand_current_key()
        if place:
            metadata |= self._announce(name, place.partition("/")[0])
        if not self.encrypts:
            metadata[CHECKSUM] = _hash(read_pieces(stream))
        size_bytes = stream.seek(0, io.SEEK_END)
        stream.seek(0)
        pieces = self.meter.count(read_pieces(stream), "uploaded", size_bytes)
        self._storage.upload(snapshot_id, pieces, size_bytes, metadata)
        return snapshot_id

    def _announce(self, name: str, history: str) -> dict[str, str]:
        """Claim a new snapshot's history. Return the metadata that sorts it after all others."""
        try:
            found = self._take_inventory(NEWEST)
        except DeniedError:  # credentials that only write still get their backup
            return {}
        self._claim(found, history, 0)
        last = max((one.sequence for one in found.bases), default=0)
        return {SEQUENCE: str(last + 1)} if layout.read_second(name) <= last else {}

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
        If the storage refuses that, nothing is written: it would keep every change twice.
        """
        self._storage.delete(self._replaced)
        self._replaced = []
        segments = [(path.name, decode_segment(path.read_bytes())) for path in paths]
        builder = SegmentBuilder(segments[0][1].header.cluster_id)
        leases: dict[int, int] = {}
        for _, segment in segments:
            builder.join(segment)
            add_leases(leases, segment.leases)
        joined = name_segment(builder.first, builder.last)
        self.write_segment(history, joined, builder.finish(leases))
        self._replaced = [self._name_segment(history, one) for one, _ in segments if one != joined]

    def begin(self, history: str) -> bool:
        """Make a history known. Return whether it is the cluster's latest."""
        folders = self.list_folders()
        if history not in folders and "-" in history:
            self._storage.write(f"{self._changes}/{history}/{BEGUN}", history.encode())
        return not find_end_s(history, folders)

    def find_branch(self, cluster_id: int) -> str:
        """Return the latest branch of a cluster; empty if it has only its first history."""
        known = ((parse_history(name), name) for name in self.list_folders())
        own = [
            (one.begun_s, name) for one, name in known if one and one.cluster == f"{cluster_id:x}"
        ]
        return max(own, default=(0, ""))[1].partition("-")[2]

    def choose_next_branch(self, cluster_id: int, ended: str) -> str:
        """Return the branch after one that has ended. Another writer may have begun it already."""
        with suppress(BackupError):  # changes are spooled while the storage is away
            if find_end_s(name_history(cluster_id, ended), self.list_folders()):
                return self.find_branch(cluster_id)
        return make_branch(ended, int(time.time()), 0)

    def list_folders(self) -> Folders:
        listed = {one.name: one for one in self._storage.list_objects(self._changes)}
        self._listed = listed
        return catalogue.group_segments(listed, self._changes)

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

    def list_segments(self, history: str) -> dict[Span, str]:
        """Return the names of a history's segments by their revisions."""
        return catalogue.gather_segments(history, self.list_folders())

    def _take_inventory(
        self, retention: Retention, named: str = "", running: str | None = None
    ) -> Inventory:
        survey, folders = Survey(self._storage, self.folder), self.list_folders()
        snapshots = read_snapshots(
            survey, self.folder, folders, _widen(retention), int(time.time()), named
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

    def list_continued(
        self, retention: Retention = NEWEST, snapshot_id: str = "", present: Present = UNKNOWN
    ) -> list[Restorable]:
        """Return the catalogue: see ``catalogue.list_continued``. It includes a named snapshot."""
        found = self._take_inventory(retention, snapshot_id, present.cluster)
        bases = self._list_bases(found, _widen(retention), snapshot_id)
        return catalogue.list_continued(bases, found.folders, present, found.order)

    def list_restorable(
        self, retention: Retention = NEWEST, present: Present = UNKNOWN
    ) -> list[Restorable]:
        """Return the snapshots that changes follow, as ``list_distinct`` leaves them."""
        return list_distinct(self.list_continued(retention, present=present))

    def prune_snapshots(
        self, newest_id: str, retention: Retention, report: Callable[[str], None] = lambda _: None
    ) -> list[str]:
        """Delete the snapshots that have expired with a new one. Report each ID, and return all."""
        continued = self.list_continued(retention) if retention.window_s else []

        def is_covered(earlier: str, later: str) -> bool:
            cover = catalogue.find_cover(continued, earlier, later)
            with suppress(ColdError):  # in doubt both stay
                return cover is not None and self.has_key(cover) and self._opens(later)
            return False

        found = self._take_inventory(retention)
        expired = list_expired_snapshots(
            found.ids, self.folder, newest_id, retention, is_covered, bases=found.bases
        )
        now_s = find_window_end(found.bases, layout.read_second(newest_id))
        needed = select_needed(found.bases, found.folders, retention, now_s)
        expired = [one for one in expired if one not in needed]
        for snapshot_id in expired:
            self._storage.delete([snapshot_id])
            report(snapshot_id)
        return expired

    def prune_segments(self, present: str, retention: Retention) -> list[str]:
        """Delete and return the segments that no kept snapshot needs. ``present``: the cluster's history."""
        found = self._take_inventory(retention, running=read_cluster(present))
        expired = list_expired_segments(self._list_bases(found, retention), found.folders, present)
        self._storage.delete(expired)
        return expired

    def find_other_key(self) -> UnreadableError | None:
        """Return why the key does not open the newest snapshot, or failing that the newest segment."""
        for name in self._list_newest():
            with suppress(ColdError):
                is_locked = is_encrypted(name) and not self._opens(name)
                return self._storage.refuse_key(name) if is_locked else None
        return None

    def _list_newest(self) -> Iterator[str]:
        yield from [one.name for one in self.list_snapshots() if layout.is_dated(one.name)][:1]
        own = {name for segments in self.list_folders().values() for name in segments.values()}
        if found := [one for one in self._storage.list_objects(self._changes) if one.name in own]:
            yield max(found, key=lambda entry: (entry.modified_at, entry.name)).name

    def _opens(self, name: str) -> bool:
        return dict(self._storage.try_key([name]))[name]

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


def _widen(retention: Retention) -> Retention:
    return replace(retention, count=max(retention.count, LOOKED_AT))


def _hash(pieces: Iterable[bytes], write: Callable[[bytes], object] = len) -> str:
    digest = hashlib.sha256()
    for piece in pieces:
        digest.update(piece)
        write(piece)
    return digest.hexdigest()


def _list_rows(segment: Segment, span: Span) -> list[Row]:
    return [row for row in segment.rows() if span.first <= revision_of(row) <= span.last]
