"""Checking the store against its checksums while the member serves, in a process of its own."""

from __future__ import annotations

import asyncio
import json
import logging
from typing import Final

from raftkv.backend.schema import Table
from raftkv.server.disks.snapshots.files import SnapshotFiles
from raftkv.server.disks.snapshots.writers import WriterError
from raftkv.server.disks.store_files import Commit, StoreFiles

RETRY_S: Final = 60.0
_LOG: Final = logging.getLogger("raftkv.store")


class BackgroundCheck:
    """Checks at an interval. ``SnapshotFiles`` stops the member if there is damage."""

    def __init__(
        self, files: StoreFiles, snapshots: SnapshotFiles, when_committed: Commit, every_s: float
    ) -> None:
        """With an interval of 0, only what the start has left is checked."""
        self._files = files
        self._snapshots = snapshots
        self._when_committed = when_committed
        self._every_s = every_s
        self._task: asyncio.Task[None] | None = None

    def start(self, *, is_due: bool) -> None:
        self._task = asyncio.get_running_loop().create_task(self._run(is_due=is_due))

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def _run(self, *, is_due: bool) -> None:
        if is_due:
            await self._check()
        while self._every_s:
            await asyncio.sleep(self._every_s)
            await self._check()

    async def _check(self) -> None:
        while True:
            try:
                printed = await self._snapshots.check()
                break
            except (OSError, WriterError) as error:
                _LOG.warning("cannot check the store, trying again in a minute: %s", error)
                await asyncio.sleep(RETRY_S)
        corrections = {Table[name]: value for name, value in json.loads(printed).items()}
        if corrections:
            self._files.correct_checksums(corrections)
            self._when_committed(lambda: _LOG.info("rebuilt the store's checksums"))
        else:
            _LOG.info("the store matches its checksums")
