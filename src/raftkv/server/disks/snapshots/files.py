"""Snapshots of all that is applied, written to files by processes of their own."""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

from raftkv.server.disks.snapshots.writers import DamageError, WriterError, Writers
from raftkv.server.disks.writing.store_files import MOVED, Commit, StoreFiles

SPACE_EVERY_S: Final = 0.5
"""How often a snapshot that waits for a commit looks whether the disk is full."""


class SnapshotFiles:
    """Lets a process read the store's files as one state."""

    def __init__(
        self,
        files: StoreFiles,
        when_committed: Commit,
        writers: Writers,
        damaged: Callable[[Exception], None] = lambda _: None,
    ) -> None:
        """``damaged`` is called when a process finds the store damaged."""
        self._damaged = damaged
        self._files = files
        self._when_committed = when_committed
        self._writers = writers

    async def check(self) -> bytes:
        """Have them compared with their checksums; otherwise as ``write``."""
        return await self.write("check")

    async def write(self, verb: str, *targets: Path) -> bytes:
        """Run a writer (``raftkv.snapshot``) on them; what it printed.

        Should another store take their place meanwhile, it writes again: it may have read of both.

        Raises:
            WriterError, OSError: it could not do its work.
        """
        while True:
            await self._await_commit()
            if self._files.watch.change:
                raise WriterError(MOVED)
            reading = _Reading(self._files)
            try:
                printed = await self._writers.run(verb, self._files.directory, *targets)
            except WriterError as error:
                if not reading.is_over:
                    if isinstance(error, DamageError) and self._files.is_in_place():
                        self._damaged(error)
                    raise
            else:
                if not self._files.is_in_place():
                    raise WriterError(MOVED)
                if not reading.is_over:
                    return printed
            finally:
                reading.release()
            for target in targets:
                await asyncio.to_thread(target.unlink, missing_ok=True)

    async def export_moved(self, target: Path) -> None:
        """Export the open store, wherever it is now. The target's directory must be empty.

        Raises:
            WriterError, OSError: as ``write``.
        """
        await self._demand_own_rows()
        await self._await_commit()
        await asyncio.to_thread(self._files.link_into, target.parent)
        with closing(self._files.open_view()):  # see ``_Reading``
            await self._writers.run("export", target.parent, target)
        await self._demand_own_rows()

    async def _demand_own_rows(self) -> None:
        if await asyncio.to_thread(self._files.is_overwritten):
            raise WriterError("the database was overwritten: use another member, or a backup")

    async def _await_commit(self) -> None:
        """Wait until the files have all that is applied now.

        Raises:
            OSError: the disk is full, so that may never be.
            WriterError: the store takes no more commits.
        """
        committed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._when_committed(partial(committed.set_result, None))
        while True:
            await asyncio.wait([committed], timeout=SPACE_EVERY_S)
            if committed.done():
                return
            if self._files.watch.change:
                await self._demand_own_rows()
            if self._files.thread.failure is not None:
                raise WriterError(str(self._files.thread.failure))
            if self._files.thread.is_out_of_space:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


class _Reading:
    """One process that reads the files.

    A view of our own keeps the pages of the present state and of all later ones. That of the process
    counts only if it finds our lock file, and whoever cleans ``/dev/shm`` may have removed that.
    """

    def __init__(self, files: StoreFiles) -> None:
        self.is_over = False
        """Other files took their place."""
        self._view = files.open_view()
        self._release = files.read(self._replaced)

    def release(self) -> None:
        if not self.is_over:
            self._view.close()
        self._release()

    def _replaced(self) -> None:
        self._view.close()
        self.is_over = True
