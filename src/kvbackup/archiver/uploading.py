"""The archiver of a repository.

One thread follows the cluster and writes segments to a local spool. The other uploads them, oldest first,
and deletes them from the spool. So an unreachable storage costs only disk space, up to a limit. Beyond
that, the changes wait in the cluster's own history.

Each history has its folder, in the spool and in the repository, and the options name the current one. So
changes that are uploaded long after a rebuild go to the history that they were made in. A cluster may also
leave its history without a rebuild, as when its disks are rolled back. The archiver then takes no more
changes, and reports that it needs another branch. It does the same when another writer has begun one.
"""

import contextlib
import os
import shutil
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, Protocol

from etcdwire.changes.rows import Row
from etcdwire.changes.segments import SegmentError, Span, decode_segment, name_segment
from etcdwire.data_classes import frozen
from etcdwire.messages import RangeRequest
from kvbackup.archiver import spool
from kvbackup.archiver.report import (
    END,
    REPORT,
    SEEN,
    SPOOL,
    encode_report,
    read_report,
    read_uploaded,
)
from kvbackup.errors import BackupError, ColdError, RetiredKeyError
from kvbackup.repository.branch_points import Start
from kvbackup.repository.catalogue import Present, Restorable
from kvbackup.repository.forks import record_losses
from kvbackup.repository.histories import name_history, read_cluster
from kvbackup.repository.repository import Repository
from kvbackup.repository.retention import Retention
from kvbackup.storage.encrypted import is_encrypted
from kvbackup.storage.folder import write_whole
from kvclient import Client, KvClientError, RequestError
from kvclient.archive import ArchiveError
from kvclient.archive.chain import find_end
from kvclient.archive.collector import REMEDY, Collector, Look
from kvclient.archive.errors import DivergedError
from kvclient.archive.folder import drop_partial, list_spans, write_segment
from kvclient.archive.following import Following, look_at_any

NEWEST: Final = "newest"
"""The last of the segments that went: the cluster is known by it while the repository is away."""
LOST: Final = "lost"
"""Beside the folders: the last one whose revisions the repository has with other changes."""
JOINED: Final = 64
JOINED_BYTES: Final = 32 << 20
"""So many segments, or so large ones, become one."""
OUTWEIGHING_BYTES_MIN: Final = 16 << 20
"""Fewer changes are replayed in seconds, however small their snapshot is."""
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
RUNNING_S: Final = 30.0
"""A cluster that has not answered for so long may have been replaced."""
ANSWER_S: Final = 1.0
"""For a member to say whose it is. One that is down delays the beginning by as much."""


class Connect(Protocol):
    """Makes a client with the caller's credentials."""

    def __call__(self, urls: Sequence[str], *, timeout_s: float = ...) -> Client: ...


@frozen
class ArchiverOptions:
    """What an archiver does."""

    urls: tuple[str, ...]
    """Where members serve clients."""
    age_s: float
    """How old a change may be before it is in the repository."""
    retention: Retention | None = None
    """`None` deletes no changes."""
    collects: bool = True
    """Whether it takes new changes, or only uploads its spool."""
    branch: str = ""
    cluster_id: int = 0
    """Another cluster may get the address of a lost member. 0 for whichever answers."""
    shares_disk: bool = True
    """Whether a member may need the spool's disk."""
    branch_of: int = 0
    """The cluster that the branch is of: any other one gets its latest. 0 if it is for all."""


class Archiver:
    """Two threads and the spool between them."""

    def __init__(
        self,
        options: ArchiverOptions,
        repository: Repository,
        home: Path,
        connect: Connect,
        show: Callable[[int], None] = lambda _: None,
        wake: Callable[[], None] = lambda: None,
    ) -> None:
        """``show`` gets the second until which every change is in the repository, now and then.

        ``wake`` is called when the report has a request for the supervisor.
        """
        self._show = show
        self._wake = wake
        self._kept = (0, 0)
        """Up to this revision, and until this second, every change is spooled or uploaded."""
        self.archived = Span(0, 0)
        """The revisions that this process knows to be uploaded without a gap, when ``show`` is called."""
        self._options = options
        self._repository = repository
        self._home = home
        self._connect = connect
        self._is_over = threading.Event()
        self._has_news = threading.Event()
        self._following: Following | None = None
        self._report = read_report(home)
        """As it stands in the file, so that what the process before has said is taken back."""
        self._reporting = threading.Lock()
        self._begin_at = ("", 0)
        """The history whose changes are taken, and since which revision none is missing."""
        self.cluster_id = options.cluster_id
        """Of the cluster that answered last."""
        self.later_branch = ""
        """One that another writer has begun, if that has ended this archiver's."""
        self._was_away = False
        """Whether the cluster was out of sight since it was last compared with its snapshots."""
        self._claimed = ""
        """The history that the repository has been told is current."""
        self._retired_at = 0
        """The revision of a cluster that has retired, once it has told all that it will."""
        self._ends: dict[Path, int] = {}
        """Where the repository ended when a folder was compared with it, since its last failure."""
        self._sent: set[Path] = set()
        """Segments that are here and went to the repository with the current key."""
        self._cared_for = self._begin_at
        self._care_s = 0.0
        self._pruning_problem = ""
        self._allowance_bytes = OUTWEIGHING_BYTES_MIN
        """What may be uploaded before the changes are weighed against their snapshot again."""
        self._lacks_room = False
        self._is_stuck = False
        """Whether taking changes has failed, and has not caught up since: to begin again is no cure."""
        self._is_broken = False

    @property
    def options(self) -> ArchiverOptions:
        """With the branch of the cluster that answered last."""
        return self._options

    @property
    def _has_ended(self) -> bool:
        """Whether the cluster has left the branch of the options."""
        return self._report.ended_branch == self._options.branch

    def stop(self) -> None:
        """End soon; what was taken is written first."""
        self._is_over.set()
        self._has_news.set()
        if self._following is not None:
            self._following.stop()

    def run(self) -> bool:
        """Archive until ``stop``, or until nothing is left where nothing new is taken.

        Returns whether that was all: if not, a thread has ended by a mistake of this program.

        Raises:
            RetiredKeyError: another writer has changed the key.
        """
        if not self._has_ended:
            self._change_report(ended_branch=None)
        following = threading.Thread(target=self._follow)
        if self._options.collects:
            following.start()
        try:
            self._serve()
        finally:
            self.stop()
            if self._options.collects:
                following.join()
        return not self._is_broken

    def flush(self) -> None:
        """Upload the spool once, instead of ``run``.

        Raises:
            BackupError: the storage refuses.
        """
        self._upload()

    def catch_up(self) -> None:
        """Archive up to the cluster's present revision, instead of ``run``. See ``Following.catch_up``."""
        self._is_over.set()  # no thread makes room in the spool, so nothing may wait for it
        try:
            with self._connect(self._options.urls) as client:
                self._begin(client, *look_at_any(client)[:2]).catch_up()
        finally:
            self._is_over.clear()
            self._upload()

    def _serve(self) -> None:
        pause_s = PAUSE_S
        while not self._is_over.is_set():
            self._has_news.clear()
            try:
                self._notice_later_history()
                self._notice_lost_snapshot()
                self._upload()
                self._maintain()
            except RetiredKeyError:
                raise
            except BackupError as need:
                self._ends.clear()
                self._tell(str(need))
                self._is_over.wait(pause_s)
                pause_s = min(pause_s * 2, PAUSE_MAX_S)
                continue
            pause_s = PAUSE_S
            works = self._following is not None and (self._lacks_room or not self._is_stuck)
            if not self._has_ended and (works or not self._options.collects):
                self._tell(
                    NO_ROOM.format(self._home) if self._lacks_room else self._pruning_problem
                )
            if not self._options.collects:
                return
            self._has_news.wait(PAUSE_S if self._report.problem else PAUSE_MAX_S)

    def _notice_later_history(self) -> None:
        history = self._begin_at[0]
        if history and not self._has_ended and (later := self._repository.find_later(history)):
            self._give_way(later.partition("-")[2])

    def _notice_lost_snapshot(self) -> None:
        """End the branch if the cluster is behind a snapshot. The archive may end before both."""
        history = self._begin_at[0]
        if not self._was_away or not history or self._has_ended:
            return
        self._was_away = False
        try:
            saved = self._repository.find_snapshot_end(history)[0]
            with self._connect(self._options.urls) as client:
                revision = _look_at_own(client, history) if saved else 0
        except (KvClientError, BackupError):  # it delays no upload, and is tried again
            self._was_away = True
            return
        if 0 < revision < saved:
            self._end_branch(f"the cluster is at revision {revision}, and its snapshot at {saved}")

    def _note_absence(self, _reason: str = "") -> None:
        self._was_away = True

    def _give_way(self, branch: str) -> None:
        self.later_branch = branch
        self._end_branch("the bucket has a later history of this cluster")

    def _upload(self) -> None:
        """Copy all that is new here into the repository."""
        (revision, kept_s), first = self._kept, self._begin_at[1]
        self._repository.demand_current_key()
        for folder in sorted((self._home / SPOOL).glob("*")):
            waiting = spool.list_waiting(folder)
            if waiting and self._has_other_changes(folder, waiting):
                self._give_up(folder, waiting[0].first)
                continue
            if waiting or folder.name != self._claimed:
                self._claim(folder.name)
            for span in waiting:
                if self._is_over.is_set():
                    return
                name = name_segment(*span)
                self._repository.write_segment(folder.name, name, (folder / name).read_bytes())
                write_whole(folder / END, (str(span.last).encode(),))
                self._allowance_bytes -= (folder / name).stat().st_size
                self._sent.add(folder / name)
            if not self._is_over.is_set():
                self._join(folder)
        if kept_s and self._options.collects and not (self._has_ended or self._is_over.is_set()):
            self.archived = Span(first, revision)
            self._show(kept_s)

    def _claim(self, history: str) -> None:
        """Record that a history is current. A late upload of a stopped cluster's changes does not."""
        (current, first), kept_s = self._begin_at, self._kept[1]
        is_running = time.time() - kept_s <= self._options.age_s + RUNNING_S
        if history == current and is_running and not self._has_ended:
            self._claimed = ""
            with contextlib.suppress(BackupError):  # it delays no upload, and is tried again
                self._repository.claim(history, first - 1)
                self._claimed = history

    def _has_other_changes(self, folder: Path, waiting: list[Span]) -> bool:
        """Whether the repository has other changes at these revisions: they may have been taken without it."""
        if waiting[0].first > self._ends.get(folder, waiting[0].first):
            return False
        there = self._repository.list_segments(folder.name)
        is_other = self._repository.has_other_changes(there, folder, waiting)
        self._ends[folder] = find_end(there)
        return is_other

    def _give_up(self, folder: Path, revision: int) -> None:
        """Keep a folder's changes out of the repository. Nobody knows which of both the cluster has."""
        lost = self._home / LOST
        text = f"the bucket has other changes from revision {revision} on: see {lost}"
        if self._options.collects and folder.name.partition("-")[2] == self._options.branch:
            self._end_branch(text)
        else:
            _log(text)
        shutil.rmtree(lost, ignore_errors=True)
        folder.rename(lost)
        del self._ends[folder]

    def _end_branch(self, reason: str) -> None:
        """Take no more changes, and ask the supervisor for another branch."""
        _log(reason)
        self._tell(f"{reason}: waiting for another archive to begin")
        self._change_report(ended_branch=self._options.branch)
        if (following := self._following) is not None:
            following.stop()
        self._wake()

    def _join(self, folder: Path) -> None:
        """Replace many small objects by a large one: a restore asks for each, and so does a list.

        Those of an earlier process stay as they are: they may have the key of an earlier snapshot.
        """
        end = spool.read_end(folder)
        spans = [span for span in list_spans(folder) if span.last <= end]
        paths = [folder / name_segment(*span) for span in spans]
        is_due = len(paths) >= JOINED or sum(path.stat().st_size for path in paths) >= JOINED_BYTES
        is_whole = all(two.first == one.last + 1 for one, two in pairwise(spans))
        own = [path for path in paths if path in self._sent]
        for some in _split(own) if is_due and is_whole else ():
            if len(some) > 1:
                try:
                    self._repository.write_joined(folder.name, some)
                except (SegmentError, BackupError) as error:  # the repository has each of them
                    _log(f"Segments are not joined: {error}")
            self._sent.difference_update(some)
        if paths and (is_due or not is_whole or not self._options.collects):
            for path in paths:
                path.replace(folder / NEWEST)
            self._sent.difference_update(paths)

    def _maintain(self) -> None:
        """Drop what no snapshot needs, and see whether there is one that the changes continue."""
        folders = list((self._home / SPOOL).glob("*"))  # before another history is begun
        now_s, begin_at = time.monotonic(), self._begin_at
        history, first = begin_at
        if (
            not history
            or self._has_ended
            or (
                begin_at == self._cared_for and now_s < self._care_s and self._allowance_bytes >= 0
            )
        ):
            return
        if not self._repository.begin(history, Start(first - 1)):
            self._give_way(self._repository.find_branch(int(read_cluster(history), 16)))
            return
        if self._following is not None:
            self._record_losses(history)
        for folder in folders:
            if folder.name != history and not spool.list_waiting(folder):
                shutil.rmtree(folder)
        self._pruning_problem = self._prune(history)
        is_well = self._check_base(history, first) and not self._pruning_problem
        self._cared_for, self._care_s = begin_at, now_s + (CARE_S if is_well else LACKING_S)

    def _record_losses(self, history: str) -> None:
        """A failure delays no upload: the next snapshot records them too."""
        with (
            contextlib.suppress(KvClientError, BackupError),
            self._connect(self._options.urls) as client,
        ):
            record_losses(
                self._repository, history, partial(_look_at_own, client, history), client
            )

    def _prune(self, history: str) -> str:
        """Delete expired segments. A refusal is returned, so that it delays no upload."""
        retention = self._options.retention
        try:
            if retention and (deleted := self._repository.prune_segments(history, retention)):
                _log(f"Deleted expired segments: {len(deleted):,}")
        except BackupError as error:
            return str(error)
        return ""

    def _check_base(self, history: str, first: int) -> bool:
        """Request a snapshot unless the history has one of its own, with the key, and without a gap.

        ``first``: the archiver has taken every change from this revision on. Returns whether it has one.
        """
        checked_s, former = int(time.time()), self._report
        found = self._list_continued(history)
        known = read_uploaded(self._home, history)
        uploaded = max([known, *(one.archived_revision for one in found)])
        if uploaded > known:
            with contextlib.suppress(OSError):  # a full disk is reported by the other thread
                write_whole(self._home / SPOOL / history / SEEN, (str(uploaded).encode(),))
        continued = [one for one in found if one.last_revision >= max(first - 1, uploaded)]
        base = continued[0].base if continued and self._has_key(continued[0]) else None
        is_served = (
            base is not None
            and base.history == history
            and (is_encrypted(base.snapshot_id) or not self._repository.encrypts)
        )
        if found and not continued and not former.lacks_snapshot:
            self._change_report(gap_s=checked_s)
        is_outweighed = self._weigh(continued[0] if is_served else None)
        self._change_report(
            lacks_snapshot=base is None,
            requested_s=0 if is_served else checked_s,
            outweighed_s=checked_s if is_outweighed else 0,
        )
        if not is_served or former.requested_s or is_outweighed:
            self._wake()
        return is_served

    def _has_key(self, found: Restorable) -> bool:
        with contextlib.suppress(ColdError):
            return self._repository.has_key(found)
        return True  # a new snapshot would go to cold storage too

    def _weigh(self, found: Restorable | None) -> bool:
        """Return whether the changes outweigh their snapshot, and note when to look again."""
        snapshot_bytes, changes_bytes = self._repository.weigh(found) if found else (0, 0)
        limit_bytes = max(snapshot_bytes, OUTWEIGHING_BYTES_MIN)
        self._allowance_bytes = limit_bytes - changes_bytes % limit_bytes
        return changes_bytes > limit_bytes

    def _list_continued(self, history: str) -> list[Restorable]:
        """The snapshots in the repository that a history's changes may continue, the newest first."""
        found = self._repository.list_continued(present=Present(self._options.branch))
        return [one for one in found if one.history == history]

    def _tell(self, problem: str) -> None:
        """Report what keeps changes from the repository, and since when."""
        if problem != self._report.problem:
            _log(f"Archiving waits: {problem}" if problem else "Archiving goes on")
        since_s = (self._report.since_s or int(time.time())) if problem else 0
        self._change_report(since_s=since_s, problem=problem)

    def _change_report(self, **changes: Any) -> None:
        with self._reporting:
            report = replace(self._report, **changes)
            if report != self._report:
                self._report = report
                write_whole(self._home / REPORT, (encode_report(report),))

    def _follow(self) -> None:
        self._is_broken = True
        try:
            self._follow_on()
            self._is_broken = False
        finally:
            self.stop()

    def _follow_on(self) -> None:
        while not self._is_over.is_set() and not self._has_ended:
            try:
                with self._connect(self._list_urls()) as client:
                    self._collect(client)
            except DivergedError as error:
                self._end_branch(str(error).removesuffix(f": {REMEDY}"))
            except (KvClientError, ArchiveError, OSError) as error:
                self._following, self._lacks_room, self._is_stuck = None, False, True
                if not self._has_ended:
                    self._tell(str(error))
                self._is_over.wait(PAUSE_S)
        self._is_over.wait()

    def _list_urls(self) -> list[str]:
        """The URLs at which no other cluster answers; all, if that leaves none."""
        urls = self._options.urls
        with ThreadPoolExecutor(max(1, len(urls))) as pool:
            strangers = dict(zip(urls, pool.map(self._is_stranger, urls), strict=True))
        return [url for url in strangers if not strangers[url]] or list(strangers)

    def _is_stranger(self, url: str) -> bool:
        try:
            with self._connect([url], timeout_s=ANSWER_S) as client:
                return self._options.cluster_id not in (0, client.status().cluster_id)
        except KvClientError as error:
            return isinstance(error, RequestError)  # it has users of its own

    def _collect(self, client: Client) -> None:
        """Take changes until they end. A cluster that has retired is asked for its last ones once."""
        cluster_id, look, retirement = look_at_any(client)
        if self._options.cluster_id not in (0, cluster_id):
            raise ArchiveError(f"another cluster, {cluster_id:x}, answers at a member's address")
        if retirement is not None and look.revision == self._retired_at:
            raise retirement
        self.cluster_id = cluster_id
        self._following = self._begin(client, cluster_id, look)
        self._has_news.set()
        if self._is_over.is_set() or self._has_ended:  # nobody could stop it yet
            return
        try:
            self._following.run()
        except RequestError:
            self._retired_at = look.revision if retirement is not None else 0
            raise

    def _begin(self, client: Client, cluster_id: int, look: Look) -> Following:
        """Go on where the repository and this machine end. A restored cluster is another one."""
        if self._options.branch_of not in (0, cluster_id):
            branch = self._repository.find_branch(cluster_id)
            self._options = replace(self._options, branch=branch, branch_of=cluster_id)
            self._begin_at = ("", 0)
        history = name_history(cluster_id, self._options.branch)
        folder = self._home / SPOOL / history
        end = self._find_end(client, folder)
        first = max((end or look.revision) + 1, 2)

        def keep(name: str, data: bytes) -> None:
            while not self._has_room() and not self._is_over.is_set():
                if not self._lacks_room:
                    self._lacks_room = True
                    self._has_news.set()
                self._is_over.wait(PAUSE_S)
            self._lacks_room = False
            write_segment(folder, name, data)
            self._has_news.set()

        collector = Collector(first, cluster_id, age_s=self._options.age_s)
        collector.newest = self._read_newest(folder, end)
        # Then the first segment has a link, although the archive is new or has another key.
        collector.adopts_newest = not collector.newest and _overlap(client, first - 1) < first - 1
        collector.see(*look_at_any(client)[:2])  # the repository may have got later changes since
        self._begin_at = (history, first)
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        drop_partial(folder)

        def report(text: str) -> None:
            _log(text)
            self._change_report(gap_s=int(time.time()))
            self._begin_at = (history, collector.next_revision)
            self._has_news.set()

        self._note_absence()
        return Following(client, collector, keep, report, self._note, warn=self._note_absence)

    def _note(self, revision: int, second: int) -> None:
        """Take note of progress. After a pause it is shown at once: till then the status warns."""
        former_s, self._kept, self._is_stuck = self._kept[1], (revision, second), False
        if second - former_s > PAUSE_MAX_S:
            self._has_news.set()

    def _find_end(self, client: Client, folder: Path) -> int:
        """The last revision that is archived, by changes or by a snapshot; 0 if there is none.

        Raises:
            BackupError: only the repository knows, and it does not answer.
        """
        own = max(find_end(spool.list_all(folder)), spool.read_end(folder))
        try:
            if end := max(own, find_end(self._repository.list_segments(folder.name))):
                return end
            # A leader may have died before its first segment, and after a snapshot.
            revisions = (one.base.revision for one in self._list_continued(folder.name))
            saved = max(revisions, default=0)  # that snapshot's upload may be slow, or have failed
            return _overlap(client, saved or self._repository.find_start(folder.name))
        except BackupError:
            if not own:
                raise
            return own

    def _read_newest(self, folder: Path, end: int) -> list[Row]:
        """The rows of the last archived revision, by which a cluster is known again.

        Raises:
            BackupError: only the repository has them, and it does not answer.
        """
        names = [name_segment(*span) for span in spool.list_all(folder) if span.last == end]
        for name in (*names, NEWEST):
            with contextlib.suppress(SegmentError, FileNotFoundError):
                segment = decode_segment((folder / name).read_bytes())
                if segment.header.last == end:
                    return segment.read_last()
        return self._repository.read_newest(folder.name, end) if end else []

    def _has_room(self) -> bool:
        size = 0
        for parent, _, names in os.walk(self._home / SPOOL):
            for name in names:
                with contextlib.suppress(FileNotFoundError):  # it went to the repository meanwhile
                    size += Path(parent, name).stat().st_size
        reserve = FREE_BYTES_MIN if self._options.shares_disk else 0
        return size < SPOOL_BYTES_MAX and shutil.disk_usage(self._home).free > reserve


def _log(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def _look_at_own(client: Client, history: str) -> int:
    """The cluster's revision; 0 if another cluster answers than that of a history."""
    cluster_id, look, _ = look_at_any(client)
    return look.revision if f"{cluster_id:x}" == read_cluster(history) else 0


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


def _split(paths: list[Path]) -> Iterator[list[Path]]:
    """Segments that become one. That is made in memory, and a gigabyte may have waited for the repository."""
    some: list[Path] = []
    size = 0
    for path in paths:
        some.append(path)
        size += path.stat().st_size
        if size >= JOINED_BYTES:
            yield some
            some, size = [], 0
    yield some
