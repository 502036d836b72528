"""Snapshots for clients: written by a process of their own, then read from its file."""

from __future__ import annotations

import asyncio
import hashlib
import logging
import os
import tempfile
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from etcdwire.errors import ApiError, Code
from raftkv.api.interfaces import SnapshotSource
from raftkv.server.disks.directory.file_watch import FileWatch
from raftkv.server.disks.snapshots.files import SnapshotFiles
from raftkv.server.disks.snapshots.leftovers import EXPORT_PREFIX
from raftkv.server.disks.snapshots.writers import WriterError
from raftkv.server.process.large_files import remove

CHUNK_BYTES: Final = 256 << 10
CHUNKS_AHEAD: Final = 4
_SCRATCH: Final = "/var/tmp"  # noqa: S108 - for a private directory; /tmp is often in memory
_LOG: Final = logging.getLogger("raftkv.snapshots")
Deliver = Callable[[SnapshotSource | ApiError], None]


class FileSnapshot:
    """A finished snapshot being read (``api.interfaces.SnapshotSource``): the database, then its hash.

    The file has no name any more: whatever becomes of us, it leaves nothing behind. A thread reads
    and hashes ahead, so that the loop never waits for the disk.
    """

    def __init__(self, path: Path) -> None:
        self._file = path.open("rb", buffering=0)
        path.unlink()
        self._digest = hashlib.sha256()
        self._has_ended = False
        self.size_bytes = os.fstat(self._file.fileno()).st_size + self._digest.digest_size
        self._reader = ThreadPoolExecutor(1, "raftkv-export")
        self._ahead = deque(self._reader.submit(self._read) for _ in range(CHUNKS_AHEAD))

    @property
    def is_ready(self) -> bool:
        return self._ahead[0].done()

    def when_ready(self, then: Callable[[], None]) -> None:
        asyncio.wrap_future(self._ahead[0]).add_done_callback(lambda _: then())

    def next_chunk(self) -> bytes | None:
        """The next piece, None at the end."""
        self._ahead.append(self._reader.submit(self._read))
        return self._ahead.popleft().result()

    def _read(self) -> bytes | None:
        if self._has_ended:
            return None
        piece = self._file.read(CHUNK_BYTES)
        if piece:
            self._digest.update(piece)
            return piece
        self._has_ended = True
        return self._digest.digest()

    def close(self) -> None:
        """Let go of the file."""
        self._reader.submit(self._file.close)
        self._reader.shutdown(wait=False)


class Exports:
    """All exports under way; one is written at a time."""

    def __init__(self, member: Path, snapshots: SnapshotFiles, watch: FileWatch) -> None:
        self._watch = watch
        self._member = member
        self._snapshots = snapshots
        self._turn = asyncio.Semaphore(1)
        self._tasks: set[asyncio.Task[None]] = set()
        self._number = 0

    def start(self, deliver: Deliver) -> Callable[[], object]:
        """Write all that is applied now, and hand it over; returns what gives it up."""
        task = asyncio.get_running_loop().create_task(self._run(deliver))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task.cancel

    async def _run(self, deliver: Deliver) -> None:
        async with self._turn:
            found: SnapshotSource | ApiError
            try:
                found = await self._export() or await self._export_moved()
            except (OSError, WriterError) as error:
                found = ApiError(Code.UNAVAILABLE, f"raftkv: cannot write a snapshot: {error}")
        if isinstance(found, ApiError):
            _LOG.warning("%s", found)
        deliver(found)

    async def _export(self) -> FileSnapshot | None:
        """Write into the member's directory; None if its files have moved."""
        if not await asyncio.to_thread(self._watch.is_in_place):
            return None
        self._number += 1
        target = self._member / f"{EXPORT_PREFIX}{os.getpid()}-{self._number}"
        try:
            await self._snapshots.write("export", target)
            return await asyncio.to_thread(FileSnapshot, target)
        except (OSError, WriterError):
            if self._watch.is_in_place():
                raise
            return None
        finally:
            remove(target)

    async def _export_moved(self) -> FileSnapshot:
        parent = _SCRATCH if "TMPDIR" not in os.environ and os.access(_SCRATCH, os.W_OK) else None
        with tempfile.TemporaryDirectory(prefix="raftkv-", dir=parent) as scratch:
            target = Path(scratch) / "snapshot"
            await self._snapshots.export_moved(target)
            return FileSnapshot(target)

    def close(self) -> None:
        """Stop what is being written."""
        for task in self._tasks:
            task.cancel()
