"""Writes to a repository: snapshots, segments, and the records in which writers agree."""

import io
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO

from etcdwire.changes.rows import Row, revision_of
from etcdwire.changes.segments import (
    Segment,
    SegmentBuilder,
    SegmentError,
    Span,
    add_leases,
    decode_segment,
    name_segment,
)
from kvbackup.errors import (
    BackupError,
    ColdError,
    DeniedError,
    RetiredKeyError,
    UnreadableError,
)
from kvbackup.repository import catalogue, layout
from kvbackup.repository.branch_points import (
    Loss,
    Start,
    name_loss,
    name_start,
)
from kvbackup.repository.catalogue import UNKNOWN
from kvbackup.repository.histories import (
    find_end_s,
    has_branch_point,
    is_before,
    make_branch,
    name_history,
    parse_history,
    read_cluster,
)
from kvbackup.repository.inventory import Inventory
from kvbackup.repository.layout import BEGUN, CHECKSUM, ORIGIN, PLACE, SEQUENCE, Kind
from kvbackup.repository.lineage import Lineage, format_lineage, parse_lineage
from kvbackup.repository.ownership import (
    list_snapshots,
)
from kvbackup.repository.reading import NEWEST, WIDEST, Reader, hash_pieces, widen
from kvbackup.repository.writers import KeyState
from kvbackup.storage.encrypted import is_encrypted
from kvbackup.storage.interface import read_pieces
from kvclient.archive.chain import find_end


class Writer(Reader):
    """With a key, all new objects are encrypted.

    Old keys only read, so a writer is given none: it must see whether the current key alone opens the
    backups.
    """

    _replaced: Sequence[str] = ()
    """The segments that the last join has made redundant."""
    _claimed = ""
    """The history that this writer has claimed, once others can see its objects."""
    _has_adopted_key = False

    @property
    def encrypts(self) -> bool:
        return bool(self._storage.suffix)

    def adopt_key(self, *, is_new: bool) -> None:
        """Make this writer's key the current one. Writers that have adopted another one then stop."""
        state = self._records.compare_key()
        self._has_adopted_key = True
        if state is KeyState.OTHER and not is_new:  # it has changed since the command began
            self.demand_current_key()
        if state in (KeyState.OTHER, KeyState.PLAIN):
            self._records.write_key()
        elif state is KeyState.UNKNOWN and (is_new or self.encrypts):
            with suppress(DeniedError):  # these credentials may be for snapshots only
                self._records.write_key()

    def compare_key(self) -> KeyState:
        """Compare this writer's key with the one that the writers have agreed on."""
        return self._records.compare_key()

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

    def begin(self, history: str, start: Start | None = None) -> bool:
        """Make a history known, with its start if it has none. Return whether it is the cluster's latest."""
        folders = self.list_folders()
        is_latest = not find_end_s(history, folders)
        if "-" in history:
            if start and is_latest and history not in self.branch_points.starts:
                self.record_start(history, start)
            begun = f"{self._changes}/{history}/{BEGUN}"  # releases before 0.6 look for this one
            if not folders.get(history) and begun not in self._listed:
                self._storage.write(begun, history.encode())
        return is_latest

    def find_later(self, history: str) -> str:
        """Return the cluster's latest history, if a writer has recorded one after this. It lists no segments."""
        starts = self._records.read_branch_points().starts
        return _find_latest(read_cluster(history), starts) if find_end_s(history, starts) else ""

    def find_start(self, history: str) -> int:
        """Return the revision from which a history's archive continues; 0 if none is recorded."""
        return self._records.read_branch_points().starts.get(history, Start(0)).revision

    def list_earlier_ends(self, history: str) -> dict[str, int]:
        """Return the last revision of each earlier history whose branch point no name records."""
        if "-" not in history:
            return {}
        found = self._take_inventory(WIDEST)
        known, ends = {history, *found.folders}, {}
        for one, segments in found.folders.items():
            if is_before(one, history) and not has_branch_point(one, known):
                saved = (base.revision for base in found.bases if base.history == one)
                ends[one] = max([find_end(segments), *saved])
        return ends

    def record_start(self, history: str, start: Start) -> None:
        self._records.write_point(name_start(history, start))

    def record_loss(self, history: str, loss: Loss) -> None:
        self._records.write_point(name_loss(history, loss))

    def find_branch(self, cluster_id: int) -> str:
        """Return the latest branch of a cluster; empty if it has only its first history."""
        return _find_latest(f"{cluster_id:x}", self.list_folders()).partition("-")[2]

    def choose_next_branch(self, cluster_id: int, ended: str) -> str:
        """Return the branch after one that has ended. Another writer may have begun it already."""
        with suppress(BackupError):  # changes are spooled while the storage is away
            if find_end_s(name_history(cluster_id, ended), self.list_folders()):
                return self.find_branch(cluster_id)
        return make_branch(ended, int(time.time()), 0)

    def find_snapshot_end(self, history: str) -> tuple[int, Lineage | None]:
        """Return the revision of a history's latest snapshot or 0, and its latest recorded lineage."""
        found = self._take_inventory(NEWEST)
        bases = self._list_bases(found, widen(NEWEST))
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
            metadata[CHECKSUM] = hash_pieces(read_pieces(stream))
        size_bytes = stream.seek(0, io.SEEK_END)
        stream.seek(0)
        pieces = self.meter.count(read_pieces(stream), "uploaded", size_bytes)
        self._storage.upload(snapshot_id, pieces, size_bytes, metadata)
        return snapshot_id

    def remove_snapshot(self, snapshot_id: str) -> None:
        self._storage.delete([snapshot_id])

    def _announce(self, name: str, history: str) -> dict[str, str]:
        """Claim a new snapshot's history. Return the metadata that sorts it after all others."""
        try:
            found = self._take_inventory(NEWEST)
        except DeniedError:  # credentials that only write still get their backup
            return {}
        self._claim(found, history, 0)
        last = max((one.sequence for one in found.bases), default=0)
        return {SEQUENCE: str(last + 1)} if layout.read_second(name) <= last else {}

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


def _find_latest(cluster: str, histories: Iterable[str]) -> str:
    known = ((parse_history(name), name) for name in histories)
    own = [(one.begun_s, name) for one, name in known if one and one.cluster == cluster]
    return max(own, default=(0, ""))[1]


def _list_rows(segment: Segment, span: Span) -> list[Row]:
    return [row for row in segment.rows() if span.first <= revision_of(row) <= span.last]
