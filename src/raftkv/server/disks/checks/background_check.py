"""Checking the store against its checksums while the member serves, in a process of its own."""

from __future__ import annotations

import asyncio
import json
import logging
import math
import time
from typing import Final

from raftkv.backend.schema import Table
from raftkv.server.disks.checks.start_check import end_checks
from raftkv.server.disks.snapshots.files import SnapshotFiles
from raftkv.server.disks.snapshots.writers import WriterError
from raftkv.server.disks.writing.store_files import Commit, StoreFiles

RETRY_S: Final = 60.0
LOOK_EVERY_S: Final = 1.0
_LOG: Final = logging.getLogger("raftkv.store")


class BackgroundCheck:
    """Checks at an interval, and after a row was missed. ``SnapshotFiles`` stops the member if there is damage."""

    def __init__(
        self, files: StoreFiles, snapshots: SnapshotFiles, when_committed: Commit, every_s: float
    ) -> None:
        """With an interval of 0, there are no regular checks."""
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
        if self._files.watch.is_in_place():
            end_checks(self._files.member)

    async def _run(self, *, is_due: bool) -> None:
        if is_due:
            await self._check()
            end_checks(self._files.member)
        while True:
            await self._wait_until_due()
            has_missed, self._files.view.has_missed = self._files.view.has_missed, False
            await self._check()
            if has_missed:  # the files were not the cause, so it may happen again
                await asyncio.sleep(RETRY_S)

    async def _wait_until_due(self) -> None:
        due_s = time.monotonic() + (self._every_s or math.inf)
        while (left_s := due_s - time.monotonic()) > 0:
            if self._files.view.has_missed:
                return
            await asyncio.sleep(min(left_s, LOOK_EVERY_S))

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
