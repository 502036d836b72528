"""Changes of the primary, read ahead of their replication.

A copy may take longer than the primary keeps its history. So the changes are read from before its
snapshot on, all over one connection, and wait until the copy is here. And etcd sends each revision by
itself: those that wait become one command.
"""

from __future__ import annotations

import struct
import tempfile
import threading
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from types import TracebackType
from typing import IO, Final

from etcdwire.changes.rows import Row, decode_rows, encode_rows
from raftkv.replication.source import Source
from raftkv.replication.tasks import spawn

ROWS_TOGETHER: Final = 1000
BYTES_TOGETHER: Final = 256 << 10
"""The same for what comes from the file."""
NEAR_BYTES: Final = 16 << 20
"""So much is kept in memory, and what comes after it in a file."""
SIZE_MAX: Final = 1 << 30
"""Beyond it the primary is not read until all of the file is taken."""
Changes = tuple[int, list[Row]]
"""Cluster, and rows of whole revisions."""
_HEAD: Final = struct.Struct(">QI")
"""Cluster, and the size of its rows."""


class Backlog:
    """Reads changes ahead; a context manager."""

    def __init__(self, source: Source, start_revision: int, folder: Path) -> None:
        """``source`` is used by the backlog alone."""
        self._source = source
        self._start_revision = start_revision
        self._folder = folder
        self._file: IO[bytes] | None = None
        """Made once it is needed. Without a name: it goes with this process."""
        self._has_changed = threading.Condition()
        self._near: deque[Changes] = deque()
        """What came before all that is in the file."""
        self._near_bytes = 0
        self._read_at = self._written_at = 0
        self._is_over = False
        self._error: Exception | None = None

    def __enter__(self) -> Backlog:  # noqa: PYI034 - Self needs Python 3.11
        self._reader = spawn("backlog", self._read)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.stop()
        self._reader.join()
        self._error = None  # its traceback leads back here, and to the last rows (ADR 17)
        self._source.client.close()
        if self._file is not None:
            self._file.close()

    def stop(self) -> None:
        """End it soon, and who waits for changes; from any thread."""
        with self._has_changed:
            self._is_over = True
            self._has_changed.notify_all()
        self._source.break_off()

    def _read(self) -> None:
        """Read until it is stopped, or something goes wrong."""
        try:
            for cluster_id, rows in self._source.changes(self._start_revision):
                if rows:
                    self._keep(cluster_id, rows)
        except Exception as error:  # noqa: BLE001 - who takes the changes hears of it
            self._error = error
        self.stop()

    def _keep(self, cluster_id: int, rows: list[Row]) -> None:
        with self._has_changed:
            if not self._written_at and self._near_bytes < NEAR_BYTES:
                self._near.append((cluster_id, rows))
                self._near_bytes += _measure(rows)
                self._has_changed.notify_all()
                return
        encoded = encode_rows(rows)
        data = _HEAD.pack(cluster_id, len(encoded)) + encoded
        with self._has_changed:
            self._has_changed.wait_for(lambda: self._is_over or self._written_at < SIZE_MAX)
            if self._file is None:
                self._file = tempfile.TemporaryFile(dir=self._folder)  # noqa: SIM115 - see __exit__
            self._file.seek(self._written_at)
            self._file.write(data)
            self._written_at += len(data)
            self._has_changed.notify_all()

    def demand(self) -> None:
        """Find out early whether there will be changes.

        Raises:
            Exception: what ``changes`` would raise.
        """
        if self._error is not None:
            raise self._error

    def changes(self) -> Iterator[Changes]:
        """(cluster, rows of whole revisions) as ``Source.changes`` has them, from the beginning on.

        Raises:
            Exception: what ended the reading, after all that was read.
        """
        while (found := self._take()) is not None:
            yield found
        self.demand()

    def _take(self) -> Changes | None:
        with self._has_changed:
            self._has_changed.wait_for(lambda: self._near or self._written_at or self._is_over)
            if self._near:
                return self._take_near()
            if not self._written_at or self._file is None:
                return None
            cluster_id, rows = self._take_filed(self._file)
            if self._read_at == self._written_at:
                self._file.truncate(0)
                self._read_at = self._written_at = 0
                self._has_changed.notify_all()
        return cluster_id, list(decode_rows(rows))

    def _take_filed(self, file: IO[bytes]) -> tuple[int, bytes]:
        file.seek(self._read_at)
        end = min(self._written_at, self._read_at + BYTES_TOGETHER)
        together: list[bytes] = []
        cluster_id = 0
        while self._read_at < end:
            sender_id, size = _HEAD.unpack(file.read(_HEAD.size))
            if together and sender_id != cluster_id:
                break
            cluster_id = sender_id
            together.append(file.read(size))
            self._read_at += _HEAD.size + size
        return cluster_id, b"".join(together)

    def _take_near(self) -> Changes:
        cluster_id, rows = self._near.popleft()
        together = list(rows)
        while self._near and len(together) < ROWS_TOGETHER and self._near[0][0] == cluster_id:
            together += self._near.popleft()[1]
        self._near_bytes -= _measure(together)
        return cluster_id, together


def _measure(rows: list[Row]) -> int:
    return sum(len(row) for _, row in rows)
