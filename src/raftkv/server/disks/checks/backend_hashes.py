"""Checksums of all replicated rows, in slices: what ``Hash`` answers."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

from raftkv.backend import schema
from raftkv.backend.environment import View
from raftkv.backend.schema import Table
from raftkv.server.disks import limits
from raftkv.server.disks.writing.store_files import Commit, StoreFiles
from raftkv.store.upkeep.checksum import crc32c

Answer = Callable[[int], None]


class BackendHashes:
    """One checksum at a time; all who ask while one is made share the next."""

    def __init__(
        self,
        files: StoreFiles,
        when_committed: Commit,
        call_later: Callable[[float, Callable[[], None]], object],
    ) -> None:
        self._files = files
        self._when_committed = when_committed
        self._call_later = call_later
        self._waiting: list[Answer] = []
        """Theirs may be made of the present commit."""
        self._run: _Run | None = None

    @property
    def is_running(self) -> bool:
        """Whether one is being made."""
        return self._run is not None

    def ask(self, answer: Answer) -> None:
        """Call this with the checksum of all that is applied now, or of something later."""
        self._when_committed(partial(self._ask_committed, answer))

    def _ask_committed(self, answer: Answer) -> None:
        self._waiting.append(answer)
        if not self.is_running:
            self._begin()

    def _begin(self) -> None:
        answers, self._waiting = self._waiting, []
        self._run = _Run(self._files.open_view(), answers)
        self._run.release = self._files.read(self._begin_anew)
        self._step(self._run)

    def _begin_anew(self) -> None:
        """Another store took the place of the one that is being read."""
        assert self._run is not None
        self._run.view.close()
        self._waiting = self._run.answers + self._waiting
        self._begin()

    def _step(self, run: _Run) -> None:
        if run is not self._run:
            return
        if run.read_slice():
            self._call_later(0, partial(self._step, run))
            return
        run.view.close()
        self._run = None
        run.release()
        for answer in run.answers:
            answer(run.crc)
        if self._waiting and not self.is_running:
            self._begin()


class _Run:
    """One checksum under way."""

    def __init__(self, view: View, answers: list[Answer]) -> None:
        self.view = view
        self.answers = answers
        self.crc = 0
        self.release: Callable[[], None] = lambda: None
        self._rows = _replicated_rows(view)

    def read_slice(self) -> bool:
        """Take some more rows; whether there may be others."""
        parts: list[bytes] = []
        size = 0
        for row in self._rows:
            parts.append(row)
            size += len(row)
            if len(parts) >= limits.HASH_SLICE_ROWS or size >= limits.HASH_SLICE_BYTES:
                self.crc = crc32c(b"".join(parts), self.crc)
                return True
        self.crc = crc32c(b"".join(parts), self.crc)
        return False


def _replicated_rows(view: View) -> Iterator[bytes]:
    """All but ``meta``. Nodes of v2 count by their order, which is that of their creation: their
    numbers depend on when a member was restarted, because it goes on from the highest one in use.
    """
    for table in schema.REPLICATED:
        if table is Table.META:
            continue
        for place, (key, row) in enumerate(view.scan(table), 1):
            name = place.to_bytes(8, "big") if table is Table.V2 else key
            yield bytes((table,)) + name + row
