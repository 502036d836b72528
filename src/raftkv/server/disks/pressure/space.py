"""A reserve on each disk, given up when it is full, so that what must go on can go on.

With nothing left a member could not even roll its log to remove another member, or free space by a
compaction. So it keeps a file of a few megabytes. When the log or the backend finds the disk full,
the reserve goes, clients' writes are refused from then on, and once there is room again the
reserve is allocated again and writes are served: no restart, nothing lost.
"""

from __future__ import annotations

import contextlib
import logging
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from raftkv.disk_answers import RESERVE_BYTES, allocate, free_bytes, has_room, says_full

NAME: Final = "reserve"
LEAST_BYTES: Final = RESERVE_BYTES // 4
"""A disk with less is as good as full."""
_BLOCK_BYTES: Final = 512
"""The unit of `st_blocks`."""
_CHUNK_BYTES: Final = 1 << 20
_LOG: Final = logging.getLogger("raftkv.space")


class Space:
    """The reserves of one member."""

    def __init__(self, directories: Iterable[Path]) -> None:
        """Take the reserves; one per disk.

        Args:
            directories: where data and log lie.

        Raises:
            OSError: a disk refuses for another reason than want of space.
        """
        by_device: dict[int, Path] = {}
        for directory in directories:
            by_device.setdefault(directory.stat().st_dev, directory)
        self._files = [directory / NAME for directory in by_device.values()]
        self.is_full = not self._take()
        """Clients' writes are refused."""
        if self.is_full:
            _LOG.error("%s: the disk is full: writes are refused", self._files[0].parent)

    def _take(self) -> bool:
        """Make sure that all reserves are there; whether that was possible."""
        for file in self._files:
            try:
                _reserve(file)
            except OSError as error:
                file.unlink(missing_ok=True)
                if not says_full(error):
                    raise
                return False
        return True

    def _release(self) -> None:
        for file in self._files:
            with contextlib.suppress(OSError):
                file.unlink()

    def watch(self, *, is_out_of_space: bool) -> bool:
        """Follow what the disk threads found, once a second; whether anything changed.

        Raises:
            OSError: as above.
        """
        if is_out_of_space:
            self._release()
            if self.is_full:
                return False
            self.is_full = True
            _LOG.error("%s: the disk is full: writes are refused", self._files[0].parent)
            return True
        if not self.is_full or not self._has_room() or not self._take():
            return False
        self.is_full = False
        _LOG.info("%s: the disk has room again: writes are served", self._files[0].parent)
        return True

    def probe_full_disk(self) -> bool:
        """Whether a disk is full, also if no write has shown that yet."""
        with contextlib.suppress(OSError):  # the next write hears of it
            folders = (file.parent for file in self._files)
            # Root may have more than is called free.
            return self.is_full or any(
                free_bytes(one) < LEAST_BYTES and not has_room(one, LEAST_BYTES) for one in folders
            )
        return False

    def _has_room(self) -> bool:
        """Twice the reserve: taking it must not fill the disk at once."""
        return all(has_room(file.parent, 2 * RESERVE_BYTES) for file in self._files)


def _reserve(file: Path) -> None:
    """ZFS only checks that an allocation would fit, and stores no zeros. Random bytes take room."""
    allocate(file, RESERVE_BYTES)
    if file.stat().st_blocks * _BLOCK_BYTES < RESERVE_BYTES // 2:
        with file.open("r+b") as stream:
            for _ in range(RESERVE_BYTES // _CHUNK_BYTES):
                stream.write(os.urandom(_CHUNK_BYTES))


def make_room(directories: Iterable[Path]) -> None:
    """Before anything is opened on a disk that may be full: give the reserve up."""
    for directory in directories:
        if directory.is_dir() and not has_room(directory, LEAST_BYTES):
            (directory / NAME).unlink(missing_ok=True)
