"""The archiver of a unit: ``python -m etcd_charm.workload.archiver CHARM-DIRECTORY``.

One thread follows the cluster and writes segments to a folder here; the other brings them into the
bucket, oldest first, and deletes them here. So a bucket that is away for hours costs nothing but
room, of which there is a limit; then the changes wait in the cluster's own history. Who was the
leader brings what is left and ends.

That may be long after a rebuild, which has used the same revisions for other changes. So after a
start, a failure or a quiet time, the folders here are first compared with the bucket; and from then
on as long as the bucket is ahead of them.
"""

import contextlib
import json
import math
import shutil
import signal
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import asdict, replace
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Final

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.workload.admin import Admin
from etcd_charm.workload.archives.service import ORDER, REPORT, SPOOL, read_order, read_report
from etcd_charm.workload.archives.store import ArchiveStore, Base, continue_base, name_history
from etcd_charm.workload.backups.object_store import ObjectStore
from etcd_charm.workload.engines.interface import ArchiveReport, Archiving
from etcd_charm.workload.machine import charm_metrics, host
from etcd_charm.workload.machine.paths import Paths
from etcdwire.changes.rows import Row
from etcdwire.changes.segments import SegmentError, Span, decode_segment, name_segment
from etcdwire.data_classes import frozen
from etcdwire.messages import RangeRequest
from kvclient import Client, KvClientError, RequestError
from kvclient.archive import ArchiveError
from kvclient.archive.chain import find_end
from kvclient.archive.collector import Collector, Look
from kvclient.archive.errors import DivergedError
from kvclient.archive.folder import drop_partial, list_spans, write_segment
from kvclient.archive.following import Following, look_at_any

END: Final = "end"
"""The last revision that went from here to the bucket."""
NEWEST: Final = "newest"
"""The last of the segments that went: the cluster is known by it while the bucket is away."""
KNOWN: Final = "known"
"""The cluster's archives that had been set aside when a folder here was begun."""
LOST: Final = "lost"
"""Beside the folders: the last one whose revisions the bucket has with other changes."""
JOINED: Final = 64
JOINED_BYTES: Final = 32 << 20
"""So many segments, or so large ones, become one."""
SPOOL_BYTES_MAX: Final = 1 << 30
FREE_BYTES_MIN: Final = 1 << 30
"""Of the disk, which the engine may need."""
NO_ROOM: Final = f"the disk of {{}} has less than {FREE_BYTES_MIN >> 30} GiB free: make room there"
PAUSE_S: Final = 5.0
PAUSE_MAX_S: Final = 60.0
CARE_S: Final = 3600.0
"""Between two looks for changes that no snapshot needs."""
LACKING_S: Final = 60.0
"""Between two looks for a snapshot while there is none."""
QUIET_S: Final = 60.0
"""After so long without a segment for the bucket, another archiver may have been there."""


@frozen
class Loss:
    """A cluster has lost archived changes."""

    cluster_id: int
    moves: int
    """``Archiver._moves`` when it was compared: after a further one it is compared again."""


class Archiver:
    """Two threads and the folder between them."""

    def __init__(
        self,
        order: Archiving,
        store: ArchiveStore,
        home: Path,
        admin: Admin,
        show: Callable[[int], None] = lambda _: None,
    ) -> None:
        """``show`` gets the second until which every change is in the bucket, now and then."""
        self._show = show
        self._kept_s = 0
        """Until then every change is here, or in the bucket."""
        self._order = order
        self._store = store
        self._home = home
        self._tls = admin.tls
        self._is_over = threading.Event()
        self._has_news = threading.Event()
        self._following: Following | None = None
        self._report = read_report(home)
        """As it stands in the file, so that what the process before has said is taken back."""
        self._cluster_id = 0
        self._loss: Loss | None = None
        """No changes are taken until the lost ones are set aside."""
        self._first = 0
        """Since this revision no change is missing."""
        self._retired_at = 0
        """The revision of a cluster that has retired, once it has told all that it will."""
        self._moves = self._begun_at = 0
        """How many folders were given up: until now, and when the cluster was compared."""
        self._moving = threading.RLock()
        """No folder is given up while it is compared with the cluster."""
        self._is_compared = False
        """Whether the folders were compared with the bucket since the start, and its last failure."""
        self._ends: dict[Path, int] = {}
        """Where the bucket ended when each folder was compared."""
        self._sent_s = -math.inf
        """When the last segment went to the bucket."""
        self._sent: set[Path] = set()
        """Segments that are here and went to the bucket with this order's key."""
        self._look_s = 0.0
        self._lacks_room = False
        self._is_broken = False

    def stop(self) -> None:
        """End soon; what was taken is written first."""
        self._is_over.set()
        self._has_news.set()
        if self._following is not None:
            self._following.stop()

    def run(self) -> bool:
        """Archive until ``stop``, or until nothing is left where nothing new is taken.

        Returns whether that was all: if not, a thread has ended by a mistake of this program.
        """
        following = threading.Thread(target=self._follow)
        if self._order.collects:
            following.start()
        try:
            self._serve()
        finally:
            self.stop()
            if self._order.collects:
                following.join()
        return not self._is_broken

    def _serve(self) -> None:
        pause_s = PAUSE_S
        while not self._is_over.is_set():
            self._has_news.clear()
            try:
                self._bring()
                self._care()
            except NeedsOperator as need:
                self._is_compared = False
                self._tell(str(need))
                self._is_over.wait(pause_s)
                pause_s = min(pause_s * 2, PAUSE_MAX_S)
                continue
            pause_s = PAUSE_S
            if not self._order.collects:
                return
            self._has_news.wait(PAUSE_S if self._report.problem else PAUSE_MAX_S)

    def _bring(self) -> None:
        """Copy all that is new here into the bucket."""
        kept_s = self._kept_s
        loss = self._loss
        if (loss or not self._is_compared) and self._store.finish_setting_aside():
            self._is_compared = False
            self._begin_anew()
        if loss is not None:
            self._set_aside(loss)
        for folder, spans in self._find_waiting().items():
            for span in spans:
                if not self._is_over.is_set():
                    name = name_segment(*span)
                    self._store.put(folder.name, name, (folder / name).read_bytes())
                    host.write_file(folder / END, str(span.last), mode=0o600)
                    self._sent.add(folder / name)
                    self._sent_s = time.monotonic()
            if not self._is_over.is_set():
                self._join(folder)
        if self._following is not None or not self._order.collects:
            self._tell(NO_ROOM.format(self._home) if self._lacks_room else "")
        if kept_s and self._order.collects and not self._is_over.is_set():
            self._show(kept_s)

    def _find_waiting(self) -> dict[Path, list[Span]]:
        """The segments that may go to the bucket now, by folder."""
        while True:
            waiting = {one: _list_waiting(one) for one in sorted((self._home / SPOOL).glob("*"))}
            doubted = (one for one, spans in waiting.items() if self._is_doubted(one, spans))
            if not any(map(self._leave_former, doubted)):
                self._is_compared = True
                return waiting

    def _is_doubted(self, folder: Path, waiting: list[Span]) -> bool:
        """Whether the bucket may have another history than a folder."""
        if not (self._is_compared and waiting):
            return not self._is_compared
        is_quiet = time.monotonic() - self._sent_s >= QUIET_S
        return is_quiet or waiting[0].first <= self._ends.get(folder, 0)

    def _set_aside(self, loss: Loss) -> None:
        """Begin another archive for a cluster whose history is not the archived one any more."""
        folder = self._home / SPOOL / name_history(loss.cluster_id)
        if loss.moves == self._moves and not self._leave_former(folder):
            self._note_known(folder)  # so that it joins the rest, whoever moves that
            history = self._store.set_aside(loss.cluster_id, int(time.time()))
            self._move(folder, folder.with_name(history))
        self._loss = None

    def _leave_former(self, folder: Path) -> bool:
        """Give a folder up if the bucket has gone on with another history; whether it has."""
        if "." in folder.name or not folder.exists():  # set aside already
            return False
        history, known = folder.name, folder / KNOWN
        if known.exists():  # earlier charms wrote none
            names = known.read_text().split()
            aside = (one for one in self._store.list_aside(history) if one not in names)
            history = next((one for one in aside if not folder.with_name(one).exists()), history)
        waiting, there = _list_waiting(folder), self._store.list_history(history)
        self._ends[folder] = find_end(there)
        if self._store.has_other_changes(there, folder, waiting):
            lost = self._home / LOST
            shutil.rmtree(lost, ignore_errors=True)
            self._move(folder, lost)
            text = f"the bucket has other changes from revision {waiting[0].first} on: see {lost}"
            print(text, file=sys.stderr, flush=True)
            return True
        if history != folder.name:
            self._move(folder, folder.with_name(history))
        return history != folder.name

    def _move(self, folder: Path, target: Path) -> None:
        """Give a folder up."""
        with self._moving:
            if folder.exists():
                folder.rename(target)
            self._begin_anew()

    def _begin_anew(self) -> None:
        """Have changes taken from where the bucket ends now."""
        with self._moving:
            self._moves += 1
            if (following := self._following) is not None:
                following.stop()
        self._look_s = 0.0

    def _join(self, folder: Path) -> None:
        """Replace many small objects by a large one: a restore asks for each, and so does a list.

        Those of a former order stay as they are: they may have the key of an earlier snapshot.
        """
        end = _read_end(folder)
        spans = [span for span in list_spans(folder) if span.last <= end]
        paths = [folder / name_segment(*span) for span in spans]
        is_due = len(paths) >= JOINED or sum(path.stat().st_size for path in paths) >= JOINED_BYTES
        is_whole = all(two.first == one.last + 1 for one, two in pairwise(spans))
        own = [path for path in paths if path in self._sent]
        if is_due and is_whole and len(own) > 1:
            with contextlib.suppress(SegmentError):  # damaged here, and whole in the bucket
                self._store.put_joined(folder.name, own)
        if paths and (is_due or not is_whole or not self._order.collects):
            for path in paths:
                path.replace(folder / NEWEST)
            self._sent.difference_update(paths)

    def _care(self) -> None:
        """Drop what no snapshot needs, and see whether there is one that the changes continue."""
        now_s = time.monotonic()
        if now_s < self._look_s or not self._cluster_id:
            return
        self._store.drop_outdated(self._cluster_id, self._order.kept)
        segments = self._store.list_segments(self._cluster_id)
        found = (continue_base(base, segments) for base in self._list_bases())
        continued = [one for one in found if one.last_revision >= self._first - 1]
        has_one = bool(continued) and self._store.has_key(continued[0])
        self._write(replace(self._report, lacks_snapshot=not has_one))
        self._look_s = now_s + (CARE_S if has_one else LACKING_S)

    def _list_bases(self) -> list[Base]:
        """The snapshots in the bucket that the cluster's changes may continue, the newest first."""
        history = name_history(self._cluster_id)
        return [base for base in self._store.list_bases() if base.history == history]

    def _tell(self, problem: str) -> None:
        """Report what keeps changes from the bucket, and since when."""
        since_s = (self._report.since_s or int(time.time())) if problem else 0
        self._write(replace(self._report, since_s=since_s, problem=problem))

    def _write(self, report: ArchiveReport) -> None:
        if report != self._report:
            self._report = report
            host.write_file(self._home / REPORT, json.dumps(asdict(report)), mode=0o600)

    def _follow(self) -> None:
        self._is_broken = True
        try:
            self._follow_on()
            self._is_broken = False
        finally:
            self.stop()

    def _follow_on(self) -> None:
        while not self._is_over.is_set():
            if self._loss is not None:
                self._is_over.wait(PAUSE_S)
                continue
            try:
                with Client(self._order.urls, tls=self._tls) as client:
                    self._collect(client)
            except (KvClientError, ArchiveError, NeedsOperator, OSError) as error:
                self._following, self._lacks_room = None, False
                if isinstance(error, DivergedError):
                    self._loss = Loss(self._cluster_id, self._begun_at)
                    self._has_news.set()
                self._tell(str(error))
                self._is_over.wait(PAUSE_S)

    def _collect(self, client: Client) -> None:
        """Take changes until they end. A cluster that has retired is asked for its last ones once."""
        self._cluster_id, look, retirement = look_at_any(client)
        if retirement is not None and look.revision == self._retired_at:
            raise retirement
        with self._moving:
            self._begun_at = self._moves
            self._following = self._begin(client, look)
        self._has_news.set()
        if self._is_over.is_set():  # ``stop`` did not know it yet
            return
        try:
            self._following.run()
        except RequestError:
            self._retired_at = look.revision if retirement is not None else 0
            raise

    def _begin(self, client: Client, look: Look) -> Following:
        """Go on where the bucket and this machine end. A restored cluster is another one."""
        folder = self._home / SPOOL / name_history(self._cluster_id)
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        drop_partial(folder)
        self._note_known(folder)
        end = self._find_end(client, folder)
        first = max((end or look.revision) + 1, 2)

        def keep(name: str, data: bytes) -> None:
            while not self._has_room(folder) and not self._is_over.is_set():
                if not self._lacks_room:
                    self._lacks_room = True
                    self._has_news.set()
                self._is_over.wait(PAUSE_S)
            self._lacks_room = False
            write_segment(folder, name, data)
            self._has_news.set()

        collector = Collector(first, self._cluster_id, age_s=self._order.age_s)
        collector.newest = self._read_newest(folder, end)
        cluster_id, look, _ = look_at_any(client)  # the bucket may have got later changes since
        collector.see(cluster_id, look)
        self._first = first

        def report(text: str) -> None:
            print(text, file=sys.stderr, flush=True)
            self._first = collector.next_revision
            self._look_s = 0.0

        return Following(client, collector, keep, report, self._note)

    def _note_known(self, folder: Path) -> None:
        """Write down which archives of its cluster are set aside by now, unless that was done.

        Raises:
            NeedsOperator: the bucket does not answer, and the folder is new.
        """
        if (folder / KNOWN).exists():
            return
        try:
            names = self._store.list_aside(folder.name)
        except NeedsOperator:
            if not (list_spans(folder) or _read_end(folder)):
                raise
        else:
            host.write_file(folder / KNOWN, " ".join(names), mode=0o600)

    def _note(self, _: int, second: int) -> None:
        self._kept_s = second

    def _find_end(self, client: Client, folder: Path) -> int:
        """The last revision that is archived, by changes or by a snapshot; 0 if there is none.

        Raises:
            NeedsOperator: only the bucket knows, and it does not answer.
        """
        own = max(find_end(list_spans(folder)), _read_end(folder))
        try:
            end = max(own, find_end(self._store.list_segments(self._cluster_id)))
            # A leader may have died before its first segment, and after a snapshot.
            return end or _overlap(
                client, max((b.revision for b in self._list_bases()), default=0)
            )
        except NeedsOperator:
            if not own:
                raise
            return own

    def _read_newest(self, folder: Path, end: int) -> list[Row]:
        """The rows of the last archived revision, by which a cluster is known again.

        Raises:
            NeedsOperator: only the bucket has them, and it does not answer.
        """
        names = [name_segment(*span) for span in list_spans(folder) if span.last == end]
        for name in (*names, NEWEST):
            with contextlib.suppress(SegmentError, FileNotFoundError):
                segment = decode_segment((folder / name).read_bytes())
                if segment.header.last == end:
                    return segment.read_last()
        return self._store.read_newest(self._cluster_id, end) if end else []

    def _has_room(self, folder: Path) -> bool:
        size = sum(file.stat().st_size for file in self._home.glob(f"{SPOOL}/*/*"))
        return size < SPOOL_BYTES_MAX and shutil.disk_usage(folder).free > FREE_BYTES_MIN


def _overlap(client: Client, revision: int) -> int:
    """The revision before a snapshot's if the cluster has both, else the snapshot's.

    With the snapshot's last change in the archive, a restore sees whether both are of one history.
    """
    if revision <= 1:
        return revision
    try:
        for one in (revision - 1, revision):
            client.range(RangeRequest(b"\0", revision=one, count_only=True))
    except RequestError:
        return revision
    return revision - 1


def _read_end(folder: Path) -> int:
    """The last revision that went from a folder to the bucket."""
    mark = folder / END
    return int(mark.read_text()) if mark.exists() else 0


def _list_waiting(folder: Path) -> list[Span]:
    """The segments of a folder that are still to go to the bucket."""
    end = _read_end(folder)
    return [span for span in list_spans(folder) if span.last > end]


def main() -> None:
    """Run as a service."""
    paths = Paths(charm=Path(sys.argv[1]))
    order = read_order(paths.archive / ORDER)
    store = ArchiveStore(ObjectStore(order.bucket), order.folder, order.key)
    show = partial(charm_metrics.show_archive, paths)
    archiver = Archiver(order, store, paths.archive, Admin(paths), show)
    signal.signal(signal.SIGTERM, lambda *_: archiver.stop())
    if not archiver.run():
        sys.exit(1)


if __name__ == "__main__":
    main()
