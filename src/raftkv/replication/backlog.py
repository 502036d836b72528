"""The primary's changes, read ahead of their replication.

A full copy may take longer than the primary keeps its history. So the feed starts before the snapshot,
and its changes wait here. The backlog also batches the revisions that etcd sends one by one.
"""

from __future__ import annotations

import struct
import threading
from collections.abc import Iterator
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import Final

from etcdwire.changes.rows import Row, decode_rows, encode_rows
from raftkv.replication.source import Source
from raftkv.replication.tasks import spawn

BYTES_TOGETHER: Final = 256 << 10
MEMORY_BYTES: Final = 16 << 20
"""A larger backlog moves to a file without a name."""
SIZE_MAX: Final = 1 << 30
"""Beyond this size the feed is not read until the backlog is empty."""
_HEAD: Final = struct.Struct(">QI")
"""A cluster ID, and the size of its rows."""


class Backlog:
    """Reads changes ahead while it is open as a context manager."""

    def __init__(self, source: Source, start_revision: int, folder: Path) -> None:
        """``source`` is used by the backlog alone."""
        self._source, self._start_revision, self._folder = source, start_revision, folder
        self._has_changed = threading.Condition()
        self._is_over = False
        self._error: Exception | None = None
        self._begin_file()

    def _begin_file(self) -> None:
        self._file = SpooledTemporaryFile(MEMORY_BYTES, dir=str(self._folder))  # noqa: SIM115 - see __exit__
        self._read_at = self._written_at = 0

    def __enter__(self) -> Backlog:  # noqa: PYI034 - Self needs Python 3.11
        self._reader = spawn("backlog", self._read)
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        self._reader.join()
        self._error = None  # its traceback leads back here, and to the last rows (ADR 17)
        self._source.client.close()
        self._file.close()

    def stop(self) -> None:
        """End the feed soon; from any thread."""
        with self._has_changed:
            self._is_over = True
            self._has_changed.notify_all()
        self._source.break_off()

    def _read(self) -> None:
        try:
            for cluster_id, rows in self._source.changes(self._start_revision):
                if encoded := encode_rows(rows):
                    self._keep(_HEAD.pack(cluster_id, len(encoded)) + encoded)
        except Exception as error:  # noqa: BLE001 - ``changes`` raises it
            self._error = error
        self.stop()

    def _keep(self, data: bytes) -> None:
        with self._has_changed:
            self._has_changed.wait_for(lambda: self._is_over or self._written_at < SIZE_MAX)
            self._file.seek(self._written_at)
            self._file.write(data)
            self._written_at += len(data)
            self._has_changed.notify_all()

    def demand(self) -> None:
        """Raise the error that has ended the feed, if there is one."""
        if self._error is not None:
            raise self._error

    def changes(self) -> Iterator[tuple[int, list[Row]]]:
        """Yield all that ``Source.changes`` has yielded, and then raise what it has raised."""
        while True:
            with self._has_changed:
                self._has_changed.wait_for(lambda: self._written_at or self._is_over)
                if not self._written_at:
                    break
                cluster_id, rows = self._take()
            yield cluster_id, list(decode_rows(rows))
        self.demand()

    def _take(self) -> tuple[int, bytes]:
        self._file.seek(self._read_at)
        end = min(self._written_at, self._read_at + BYTES_TOGETHER)
        cluster_id, together = 0, list[bytes]()
        while self._read_at < end:
            sender_id, size = _HEAD.unpack(self._file.read(_HEAD.size))
            if together and sender_id != cluster_id:
                break
            cluster_id = sender_id
            together.append(self._file.read(size))
            self._read_at += _HEAD.size + size
        if self._read_at == self._written_at:
            self._file.close()
            self._begin_file()
            self._has_changed.notify_all()
        return cluster_id, b"".join(together)
