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
from contextlib import suppress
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
STALL_S: Final = 60.0
"""An export is given up if its file has not grown between two looks that are this far apart."""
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
        self._target = member
        """The file that was begun last."""

    def start(self, deliver: Deliver) -> Callable[[], object]:
        """Write all that is applied now, and hand it over; returns what gives it up."""
        task = asyncio.get_running_loop().create_task(self._run(deliver))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task.cancel

    async def _run(self, deliver: Deliver) -> None:
        writing = asyncio.create_task(self._write_in_turn())
        found: SnapshotSource | ApiError
        try:
            await self._wait_while_growing(writing)
            found = writing.result()
        except (OSError, WriterError) as error:
            found = ApiError(Code.UNAVAILABLE, f"raftkv: cannot write a snapshot: {error}")
            _LOG.warning("%s", found)
        finally:
            writing.cancel()  # and no wait: a hung disk keeps even a killed writer
        deliver(found)

    async def _write_in_turn(self) -> FileSnapshot:
        async with self._turn:
            return await self._export() or await self._export_moved()

    async def _wait_while_growing(self, writing: asyncio.Task[FileSnapshot]) -> None:
        """The client gets keepalives meanwhile, so it would wait for a hung disk for ever."""
        last = None
        while not (await asyncio.wait([writing], timeout=STALL_S))[0]:
            target, size_bytes = self._target, 0
            with suppress(OSError, asyncio.TimeoutError):
                size_bytes = await asyncio.wait_for(
                    asyncio.to_thread(os.path.getsize, target), STALL_S
                )
            if last == (target, size_bytes) and not writing.done():
                raise WriterError(
                    f"the disk has taken nothing for {STALL_S:g} s: ask another member"
                )
            last = target, size_bytes

    async def _export(self) -> FileSnapshot | None:
        """Write into the member's directory; None if its files have moved."""
        if not await asyncio.to_thread(self._watch.is_in_place):
            return None
        self._number += 1
        target = self._target = self._member / f"{EXPORT_PREFIX}{os.getpid()}-{self._number}"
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
            target = self._target = Path(scratch) / "snapshot"
            await self._snapshots.export_moved(target)
            return FileSnapshot(target)

    def close(self) -> None:
        """Stop what is being written."""
        for task in self._tasks:
            task.cancel()
