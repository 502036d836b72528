"""Archived changes in a bucket: one folder for each cluster, one object for each segment.

Names say revisions, so that two units that archive the same write the same object or one that
overlaps. A snapshot says in its object where in which history it is: that, and the names, tell what
can be restored without a look into any object.

A cluster that has lost changes in a rebuild keeps its id and uses their revisions again. Its folder is
then set aside under the time, and with it the snapshots from before: later changes continue none.
"""

import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.interfaces.buckets import CHANGES, ENCRYPTED
from etcd_charm.workload.backups import encryption
from etcd_charm.workload.engines.interface import SnapshotEntry, SnapshotStore
from etcdwire.changes.rows import Row, revision_of
from etcdwire.changes.segments import (
    HEADER_BYTES,
    Header,
    SegmentBuilder,
    SegmentError,
    Span,
    decode_header,
    decode_segment,
    join_leases,
    name_segment,
    parse_name,
)
from etcdwire.data_classes import frozen
from kvclient.archive.chain import find_chain
from kvclient.archive.folder import list_spans
from kvclient.archive.times import format_time

LOOKED_AT: Final = 20
"""The newest snapshots: each one costs a question."""
ENDED: Final = "ended"
"""An object that stays in a folder that was set aside, also where that has no segments."""
UNFINISHED: Final = "unfinished"
"""An object that is there until all segments are: who finds it moves the rest."""


def name_history(cluster_id: int) -> str:
    """Return the name of a cluster's folder; one that was set aside has a time behind it."""
    return f"{cluster_id:x}"


@frozen
class Base:
    """A snapshot that changes may continue."""

    snapshot_id: str
    made_at: str
    cluster_id: int
    revision: int
    last_revision: int
    """It was taken at one of these or between them."""
    history: str
    """The folder of the changes that continue it."""

    @property
    def is_set_aside(self) -> bool:
        """Whether its cluster has lost changes since, and has others at the same revisions."""
        return self.history != name_history(self.cluster_id)

    def is_state_at(self, second: int, changes: Path) -> bool:
        """Whether a time lies between the snapshot and the first later change in a folder.

        The changes alone do not know that: the snapshot's own revision may be older than they are.

        Raises:
            NeedsOperator: the segment with that change is damaged.
        """
        span = next((one for one in list_spans(changes) if one.last > self.revision), None)
        if span is None or self.made_at > format_time(second):
            return False
        name = name_segment(*span)
        try:
            moments = decode_segment((changes / name).read_bytes()).moments
        except SegmentError as error:
            raise NeedsOperator(f"{name} {error}") from error
        first = next(moment for moment in moments if moment.revision > self.revision)
        return first.second >= second and not first.is_late


@frozen
class Restorable:
    """What a restore may name: every revision from a snapshot to the end of the archive."""

    base: Base
    chain: tuple[Span, ...]
    segments: Mapping[Span, str]
    """The names in its folder, as they were listed. One that is joined stays until the next join."""

    @property
    def last_revision(self) -> int:
        """The end."""
        return self.chain[-1].last if self.chain else self.base.revision


def continue_base(base: Base, segments: Mapping[Span, str]) -> Restorable:
    """Return a snapshot with those segments of its folder that continue it."""
    return Restorable(base, tuple(find_chain(segments, base.revision)), segments)


def _read_base(entry: SnapshotEntry, place: str, ends: Iterable[tuple[int, str]]) -> Base | None:
    """Return a snapshot that says where it is; see `format_place` and `_list_ends`."""
    words = place.split("/")
    if len(words) != len(("cluster", "from", "to")):
        return None
    cluster, first, last = words
    later = (
        f"{name}.{second}"
        for second, name in ends
        if name == cluster and entry.made_at <= format_time(second)
    )
    history = next(later, cluster)
    return Base(str(entry.path), entry.made_at, int(cluster, 16), int(first), int(last), history)


class ArchiveStore:
    """The changes and snapshots of one application."""

    def __init__(self, objects: SnapshotStore, folder: str, key: str = "") -> None:
        self._objects = objects
        self._folder = folder
        self._key = key
        self._salt = os.urandom(encryption.SALT_BYTES)
        self._replaced: list[str] = []

    def _name(self, history: str) -> str:
        return f"{self._folder}/{CHANGES}/{history}"

    def put(self, history: str, name: str, data: bytes) -> None:
        """Copy a segment of a cluster (see `name_history`) there, encrypted where there is a key.

        Raises:
            NeedsOperator: it did not get there.
        """
        if self._key:
            mark = os.urandom(encryption.MARK_BYTES)
            data = b"".join(encryption.encrypt((data,), self._key, self._salt, mark))
        self._objects.write(self._name_object(history, name), data)

    def _name_object(self, history: str, name: str) -> str:
        return f"{self._name(history)}/{name}{ENCRYPTED if self._key else ''}"

    def put_joined(self, history: str, paths: Iterable[Path]) -> None:
        """Copy segments that follow each other there as one, in the place of many.

        Those that it replaces go the next time: a restore may be reading them.

        Raises:
            NeedsOperator: it did not get there.
        """
        segments = [(path.name, decode_segment(path.read_bytes())) for path in paths]
        builder = SegmentBuilder(segments[0][1].header.cluster_id)
        leases: dict[int, int] = {}
        names = []
        for name, segment in segments:
            builder.join(segment)
            leases = join_leases(leases, segment.leases)
            names.append(self._name_object(history, name))
        joined = name_segment(builder.first, builder.last)
        self.put(history, joined, builder.finish(leases))
        self._objects.remove(self._replaced)
        self._replaced = [one for one in names if one != self._name_object(history, joined)]

    def list_segments(self, cluster_id: int) -> dict[Span, str]:
        """Return the names of a cluster's segments by their revisions."""
        return self.list_history(name_history(cluster_id))

    def list_history(self, history: str) -> dict[Span, str]:
        """The same for any folder, also one that was set aside."""
        folder = self._name(history)
        return {
            span: f"{folder}/{name}"
            for name in self._objects.list_names(folder)
            if (span := parse_name(name.removesuffix(ENCRYPTED)))
        }

    def list_bases(self, count: int = LOOKED_AT, snapshot_id: str = "") -> list[Base]:
        """Return those of the newest snapshots that say where they are, the newest first.

        With an id that snapshot is among them, however old it is.
        """
        listed = self._objects.list_snapshots(self._folder)
        entries = [*listed[:count], *(e for e in listed[count:] if str(e.path) == snapshot_id)]
        ends = self._list_ends()
        found = [_read_base(one, self._objects.read_place(str(one.path)), ends) for one in entries]
        return [base for base in found if base is not None]

    def _list_ends(self) -> list[tuple[int, str]]:
        """Return when folders were set aside and whose they were, the first one first."""
        names = self._objects.list_names(f"{self._folder}/{CHANGES}")
        parts = {name.partition("/")[0].partition(".") for name in names}
        return sorted((int(second), cluster) for cluster, _, second in parts if second.isdigit())

    def list_aside(self, history: str) -> list[str]:
        """Return the folders that a cluster's changes were set aside in, the first one first."""
        return [f"{name}.{second}" for second, name in self._list_ends() if name == history]

    def has_other_changes(
        self, segments: Mapping[Span, str], folder: Path, spans: Sequence[Span]
    ) -> bool:
        """Whether segments in the bucket have other changes than some of a folder.

        The last two segments that overlap, and can be read, are compared.
        """
        there = sorted(segments.items(), reverse=True)
        pairs = (
            (own, span, name)
            for own in reversed(spans)
            for span, name in there
            if span.first <= own.last and own.first <= span.last
        )
        for own, span, name in pairs:
            ((_, data),) = self._objects.read_all((name,))
            both = Span(max(own.first, span.first), min(own.last, span.last))
            with suppress(NeedsOperator, SegmentError):  # of another key, or damaged
                ours = _read_changes((folder / name_segment(*own)).read_bytes(), both)
                return ours != _read_changes(self._open(name, data), both)
        return False

    def list_restorable(self, kept: int = 0, snapshot_id: str = "") -> list[Restorable]:
        """Return what changes continue, by snapshot, the newest first.

        ``kept``: for how many snapshots changes are kept.
        """
        bases = self.list_bases(max(kept, LOOKED_AT), snapshot_id)
        segments = {name: self.list_history(name) for name in {base.history for base in bases}}
        found = [continue_base(base, segments[base.history]) for base in bases]
        return [one for one in found if one.last_revision > one.base.revision]

    def has_changes_of(self, found: Restorable, second: int) -> bool:
        """Whether the archive shows that a snapshot may have changes of a second, or later ones.

        The snapshot's own time does not tell: it is in whole seconds, and by the bucket's clock.
        """
        last = found.base.last_revision
        for span, name in found.segments.items():
            if not span.first <= last <= span.last:
                continue
            with suppress(NeedsOperator, SegmentError):  # joined meanwhile, or of a former key
                ((_, data),) = self._objects.read_all((name,))
                moments = decode_segment(self._open(name, data)).moments
                own = next(moment for moment in moments if moment.revision >= last)
                return own.second >= second and not own.is_late
        return False

    def has_key(self, found: Restorable) -> bool:
        """Whether the key opens a snapshot, and the first and the last encrypted changes after it."""
        base = found.base
        later = [found.segments[span] for span in found.chain if span.last > base.revision]
        closed = [name for name in later if name.endswith(ENCRYPTED)]
        return all(map(self._has_key, (base.snapshot_id, *closed[:1], *closed[-1:])))

    def _has_key(self, name: str) -> bool:
        if not name.endswith(ENCRYPTED):
            return True
        start = self._objects.read_start(name, encryption.HEADER_BYTES)
        return not encryption.has_another_key(start, self._key)

    def read_end(self, found: Restorable) -> Header:
        """Return what the last segment that continues a snapshot says of itself.

        Raises:
            NeedsOperator: it is damaged, or there is another key.
        """
        name = found.segments[found.chain[-1]]
        ((_, data),) = self._objects.read_all((name,))
        return _decode(name, self._open(name, data))

    def fetch(
        self, found: Restorable, target: Path, *, revision: int = 0, second: int = 0
    ) -> None:
        """Write segments to a folder, up to one that reaches a revision or a second, or all.

        The archiver goes on meanwhile: a segment may be gone that was there, and a joined one has it.

        Raises:
            NeedsOperator: one is damaged, or there is another key.
        """
        reached = 0
        while True:
            segments = self.list_history(found.base.history)
            chain = find_chain(segments, max(found.base.revision, reached))
            names = [segments[span] for span in chain if span.last > reached]
            try:
                is_spare = bool(names) and not reached and chain[0].last == found.base.revision
                if is_spare and not self._has_key(names[0]):
                    del names[0]  # the snapshot has its changes, and a newer key
                for name, data in self._objects.read_all(names):
                    opened = self._open(name, data)
                    header = _decode(name, opened)
                    (target / Path(name).name.removesuffix(ENCRYPTED)).write_bytes(opened)
                    if 0 < revision <= header.last or 0 < second <= header.last_second:
                        return
                    reached = header.last
            except NeedsOperator:
                if self.list_history(found.base.history).keys() >= set(chain):
                    raise
            else:
                return

    def _open(self, name: str, data: bytes) -> bytes:
        if not name.endswith(ENCRYPTED):
            return data
        if not self._key:
            raise NeedsOperator(f"{name} is encrypted: set the option snapshot-key to its secret")
        try:
            return b"".join(encryption.decrypt((data,), self._key))
        except encryption.DecryptionError as error:
            raise NeedsOperator(f"{name} {error}") from error

    def drop_outdated(self, cluster_id: int, kept: int) -> None:
        """Delete the changes that none of the newest so many snapshots needs.

        All changes of the present cluster stay as long as it has no snapshot.
        """
        bases = self.list_bases(kept)
        oldest = {name_history(cluster_id): 0}
        for base in bases:  # the last one of each cluster is the oldest
            oldest[base.history] = base.revision
        first_at = min((base.made_at for base in bases), default="")
        folder = f"{self._folder}/{CHANGES}"
        outdated = []
        for name in self._objects.list_names(folder):
            history, _, file = name.removesuffix(ENCRYPTED).partition("/")
            _, _, ended = history.partition(".")
            span = parse_name(file)
            if ended:
                is_outdated = span is not None and format_time(int(ended)) < first_at
            else:
                is_outdated = span is not None and span.last < oldest.get(history, span.last + 1)
            if is_outdated:
                outdated.append(f"{folder}/{name}")
        self._objects.remove(outdated)

    def set_aside(self, cluster_id: int, second: int) -> str:
        """Keep the changes of a cluster that has lost some of them; return where.

        Its snapshots from before go with them: they may have what was lost.
        """
        history = f"{name_history(cluster_id)}.{second}"
        self._objects.write(f"{self._name(history)}/{UNFINISHED}", format_time(second).encode())
        self._move_aside(history)
        return history

    def finish_setting_aside(self) -> bool:
        """Go on where `set_aside` was interrupted, on any unit; whether it was."""
        names = self._objects.list_names(f"{self._folder}/{CHANGES}")
        parts = (name.partition("/") for name in names)
        unfinished = sorted(history for history, _, file in parts if file == UNFINISHED)
        for history in unfinished:
            self._move_aside(history)
        return bool(unfinished)

    def _move_aside(self, history: str) -> None:
        cluster, _, second = history.partition(".")
        target = self._name(history)
        self._objects.write(f"{target}/{ENDED}", format_time(int(second)).encode())
        self._objects.move(self._name(cluster), target)
        self._objects.remove((f"{target}/{UNFINISHED}",))

    def read_newest(self, cluster_id: int, revision: int) -> list[Row]:
        """Return the rows of the last archived revision; none if no segment with it can be opened.

        Raises:
            NeedsOperator: the bucket does not answer.
        """
        segments = self.list_segments(cluster_id)
        names = [name for span, name in segments.items() if span.last == revision]
        for name, data in self._objects.read_all(names):
            with suppress(NeedsOperator, SegmentError):  # of another key, or damaged
                return decode_segment(self._open(name, data)).read_last()
        return []


def _read_changes(data: bytes, span: Span) -> list[Row]:
    rows = decode_segment(data).rows()
    return [row for row in rows if span.first <= revision_of(row) <= span.last]


def _decode(name: str, data: bytes) -> Header:
    try:
        return decode_header(data[:HEADER_BYTES])
    except SegmentError as error:
        raise NeedsOperator(f"{name} {error}") from error
