"""A log file, with etcd's rotation. Only the thread of a ``QueuedHandler`` touches it.

It is no handler itself: at the end of a process, ``logging`` would wait for its disk.
"""

from __future__ import annotations

import gzip
import os
import re
import shutil
import time
from collections.abc import Callable
from datetime import datetime, timezone
from pathlib import Path
from typing import Final

from raftkv.server.settings.log_settings import Rotation

_STAMP: Final = r"-\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d\.\d{3}"


class LogFile:
    """It is opened for each line, so it follows a file that somebody else rotates."""

    def __init__(self, path: str, rotation: Rotation | None, warn: Callable[[str], None]) -> None:
        self._path, self._rotation, self._warn = Path(path).absolute(), rotation, warn
        self._problem = ""

    def write(self, line: bytes) -> bool:
        """Return whether it was written."""
        reported, self._problem = self._problem, ""
        try:
            if self._rotation is not None:
                self._rotate(self._rotation, len(line))
            with self._path.open("ab") as file:
                file.write(line)
        except (OSError, ValueError) as error:
            self._problem = getattr(error, "strerror", "") or str(error)
            if self._problem != reported:
                self._warn(
                    f"cannot write the log {self._path}: {self._problem}; "
                    "its lines go to standard error meanwhile"
                )
        return not self._problem

    def _rotate(self, rotation: Rotation, more_bytes: int) -> None:
        path = self._path
        if not path.is_file():
            path.parent.mkdir(parents=True, exist_ok=True)
        elif path.stat().st_size + more_bytes > rotation.size_bytes:
            now = datetime.now(timezone.utc).astimezone(
                None if rotation.is_local_time else timezone.utc
            )
            stamp = now.strftime("%Y-%m-%dT%H-%M-%S.%f")[:-3]
            backup = path.rename(path.with_name(f"{path.stem}-{stamp}{path.suffix}"))
            self._prune(rotation)
            if rotation.compresses and backup.exists():
                _compress(backup)

    def _prune(self, rotation: Rotation) -> None:
        path = self._path
        pattern = re.compile(rf"{re.escape(path.stem)}{_STAMP}{re.escape(path.suffix)}(\.gz)?")
        names = sorted(filter(pattern.fullmatch, os.listdir(path.parent)), reverse=True)  # noqa: PTH208 - names
        for number, backup in enumerate(map(path.with_name, names), 1):
            is_old = 0 < rotation.age_s < time.time() - backup.stat().st_mtime
            if is_old or 0 < rotation.backups_count < number:
                backup.unlink()


def _compress(backup: Path) -> None:
    with backup.open("rb") as source, gzip.open(f"{backup}.gz", "wb") as target:
        shutil.copyfileobj(source, target)
    backup.unlink()
