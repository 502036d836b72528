"""The store's files while a member runs: one owner for who writes, who reads and what takes over.

::

    OPEN ──defragment──► COPYING ──all copied──► SWAPPING ──replace──► OPEN
                                any of them ──replace, by a snapshot──► OPEN
"""

from __future__ import annotations

import enum
import logging
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Final

from etcdwire.errors import ApiError, Code, UnavailableError
from raftkv.anchors import Anchor
from raftkv.api.measures.counters import Histogram
from raftkv.backend import schema
from raftkv.backend.checksums import Corrections
from raftkv.backend.directory import remove
from raftkv.backend.environment import Environment, View
from raftkv.backend.errors import StorageError
from raftkv.backend.index_building import prepare_index
from raftkv.server.disks.checks.clean_stop import note_clean_stop
from raftkv.server.disks.directory.data_dir import StoreView, exchange_stores
from raftkv.server.disks.directory.file_watch import FileWatch
from raftkv.server.disks.writing.threads import INTERRUPTED, FlushBatch, FlushThread
from raftkv.server.process.large_files import end_in_background
from raftkv.server.process.pace import Pace

_LOG: Final = logging.getLogger("raftkv.store")
_BUSY: Final = UnavailableError(Code.UNAVAILABLE, "etcdserver: defragmentation is under way")
MOVED: Final = "the data directory was moved or replaced while the member runs"
_MOVED: Final = UnavailableError(Code.UNAVAILABLE, f"raftkv: {MOVED}")
Defragmented = Callable[[ApiError | None], None]
Commit = Callable[[Callable[[], None]], None]
"""Writes all that is in memory, and calls what it is given once that is durable."""


class Stage(enum.Enum):
    """What is being done with the files."""

    OPEN = "rows are written"
    COPYING = "rows are written, to a copy too as far as that has come"
    SWAPPING = "the copy has the last commit: nothing is written until it took over"


class StoreFiles:
    """Environment, view and writing thread of one member; no other object keeps them."""

    def __init__(
        self,
        environment: Environment,
        view: StoreView,
        notify_fd: int,
        durations: Histogram,
        list_other_anchors: Callable[[], Iterable[Anchor]] = tuple,
    ) -> None:
        self.watch = FileWatch(lambda: (self._environment.anchor, *list_other_anchors()))
        self.member = environment.directory.parent
        """The member's directory: other stores take the present one's place by renaming."""
        self._environment = environment
        self.view = view
        self._notify_fd = notify_fd
        self._durations = durations
        self.thread = FlushThread(environment, notify_fd, durations)
        self._stage = Stage.OPEN
        self._readers: dict[object, Callable[[], None]] = {}
        self._copy = self.member / "store.defrag"
        self._defragmented: Defragmented | None = None
        """Who asked for the copy that is under way."""
        self._when_unread: Callable[[], None] | None = None
        self._obsolete: list[Callable[[], None]] = []
        """Former files, until the exchange of names is durable."""
        self.used_bytes = environment.used_bytes()
        """As of the last commit."""

    @property
    def directory(self) -> Path:
        """Where the files lie, for processes that read them."""
        return self.member / "store"

    @property
    def committed_revision(self) -> int:
        """Of the commit that ``used_bytes`` belongs to."""
        return self.view.view.number(schema.META_REVISION)

    def size_bytes(self) -> int:
        """Size of the data file."""
        return self._environment.size_bytes()

    def is_in_place(self) -> bool:
        """Whether ``directory`` has these files; it may have a restored store by now."""
        return self.watch.is_in_place() and self._environment.is_in_place()

    def is_overwritten(self) -> bool:
        """Whether another process wrote into the open data file, so that its rows are lost."""
        return self._environment.anchor.is_overwritten()

    def link_into(self, directory: Path) -> None:
        """See ``Environment.link_into``."""
        self._environment.link_into(directory)

    def close(self) -> None:
        """Finish what was submitted, and close."""
        self.thread.abandon_twin()
        self.view.view.close()  # or none of the commits that wait could use a page again
        self.thread.stop()
        is_in_place = self.is_in_place()
        self._environment.close()
        if is_in_place and self.thread.failure is None and not self.thread.is_out_of_space:
            note_clean_stop(self.member)

    # --- writing ----------------------------------------------------------------------------

    @property
    def takes_rows(self) -> bool:
        """Whether rows may be submitted now."""
        return self._stage is not Stage.SWAPPING

    def submit(self, batch: FlushBatch) -> None:
        """Write these rows."""
        if batch.is_anew:
            self._end_defragmentation(INTERRUPTED)  # its copy is given up with the rows
        self.thread.submit(batch)

    def correct_checksums(self, corrections: Corrections) -> None:
        """Take what a check of the present files has found."""
        self._environment.correct_checksums(corrections)

    def committed(self) -> None:
        """A transaction ended: see it, and let the next ones use the pages that nobody reads."""
        self._environment.clear_dead_readers()  # first: they may have all places in the lock file
        self.view.view.renew()
        self.used_bytes = self._environment.used_bytes()

    def _drop_obsolete(self) -> None:
        """This waits for no commit: on a full disk none comes before their room is free."""
        obsolete, self._obsolete = self._obsolete, []
        for drop in obsolete:
            end_in_background(drop)

    # --- reading ----------------------------------------------------------------------------

    def read(self, replaced: Callable[[], None]) -> Callable[[], None]:
        """Keep the files in place until what is returned is called.

        Should others take their place all the same, ``replaced`` is called once they are open: who
        was reading starts again.
        """
        reader = object()
        self._readers[reader] = replaced

        def release() -> None:
            self._readers.pop(reader, None)
            if not self._readers and self._when_unread is not None:
                then, self._when_unread = self._when_unread, None
                then()

        return release

    def open_view(self) -> View:
        """A view of what is committed now; to be closed before ``replaced`` returns."""
        return self._environment.view()

    # --- other files ------------------------------------------------------------------------

    def replace(self, directory: Path) -> None:
        """Go on with the store in ``directory``, which takes the place of the present one.

        1. What was submitted is written, then the thread ends: its files have one state.
        2. The names are exchanged.
        3. The new files are opened, with a thread of their own. That makes the names durable; then
           the former files go.
        4. Readers of the former files, and the requester of a copy, are notified.

        Raises:
            StorageError: the present store is not in its place; what is there has not been changed.
        """
        if not self.is_in_place():
            raise StorageError(f"{self.member}: {MOVED}")
        if directory != self._copy:
            self.thread.abandon_twin()
        self.view.view.close()
        self.thread.stop()
        self.thread.close()
        self._environment.anchor.release()
        exchange_stores(self.member, directory)
        former = self._environment
        self._environment = Environment(self.directory)
        if directory != self._copy:
            prepare_index(self._environment)
        self.view = StoreView(self._environment.view())
        self.thread = FlushThread(
            self._environment, self._notify_fd, self._durations, renamed=self._drop_obsolete
        )
        self.thread.start()
        self.thread.wake()
        self._stage, self._when_unread = Stage.OPEN, None
        self.used_bytes = self._environment.used_bytes()
        readers, self._readers = self._readers, {}
        for replaced in readers.values():
            replaced()
        self._obsolete.append(partial(_drop, former, self.member / "store.old"))
        self._end_defragmentation(None if directory == self._copy else INTERRUPTED)

    def defragment(self, pace: Pace, commit: Commit, done: Defragmented) -> None:
        """Copy the files without their free pages, follow their writes, let the copy take over."""
        if self._stage is not Stage.OPEN:
            done(_BUSY)
            return
        if not self.is_in_place():
            done(_MOVED)
            return
        self._stage = Stage.COPYING
        self._defragmented = done
        self.thread.copy_to(self._copy, pace, partial(self._copied, commit))

    def _copied(self, commit: Commit, is_complete: bool) -> None:  # noqa: FBT001 - a callback
        """The copy has every row, or there is none any more."""
        if not is_complete:
            self._stage, self._when_unread = Stage.OPEN, None
            self._end_defragmentation(_MOVED if self.watch.change else self.thread.twin_error)
        elif self._readers:
            self._when_unread = partial(self._copied, commit, is_complete=True)
        else:
            commit(self._take_over)
            self._stage = Stage.SWAPPING

    def _take_over(self) -> None:
        """The last commit is in both.

        Unless the copy that it was for is lost, which ``_copied`` has heard or hears of. The next one
        may have every row already, but none of them for good.
        """
        if self._stage is not Stage.SWAPPING or not self.thread.has_complete_twin:
            return
        if not self.watch.is_in_place():
            self.thread.abandon_twin()
            return
        before = self.size_bytes()
        self.replace(self._copy)
        _LOG.info("defragmented: %d bytes before, %d after", before, self.size_bytes())

    def _end_defragmentation(self, error: ApiError | None) -> None:
        done, self._defragmented = self._defragmented, None
        if done is not None:
            done(error)


def _drop(former: Environment, directory: Path) -> None:
    """Some milliseconds for each gigabyte that was read."""
    former.close()
    remove(directory)
