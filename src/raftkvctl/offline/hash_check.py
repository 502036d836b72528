"""Checking a snapshot's hash on another core, while its rows are read."""

from __future__ import annotations

import os
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Event

from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.snapshot.source import check_hash, compare_hash, database_bytes
from raftkvctl.options import UsageError


class HashCheck:
    """A check under way. Nothing that was made of the file may stay unless ``finish`` returns."""

    def __init__(self, path: Path, opened: int, result: Future[None] | None) -> None:
        self._path, self._opened, self._result = path, opened, result
        self._before = os.fstat(opened)

    def poll(self) -> None:
        """Raise ``DamagedDatabaseError`` if the hash is already known to differ."""
        if self._result is not None and self._result.done():
            self._result.result()

    def finish(self) -> None:
        """Wait for the result. It says nothing of the rows if the file has changed meanwhile.

        Raises:
            DamagedDatabaseError: the hash differs.
            UsageError: the file has changed.
        """
        now, before = os.fstat(self._opened), self._before
        is_written = (now.st_size, now.st_mtime_ns) != (before.st_size, before.st_mtime_ns)
        if is_written or (self._result is not None and self._is_replaced_by_damaged()):
            raise UsageError(
                f"{self._path} changed while it was read: use a file that nobody writes"
            )
        if self._result is not None:
            self._result.result()

    def _is_replaced_by_damaged(self) -> bool:
        """A newer snapshot may take the name at any time, and be the one that was read."""
        try:
            if not os.path.samestat(self._path.stat(), self._before):
                check_hash(self._path)
        except FileNotFoundError:
            return False
        except DamagedDatabaseError:
            return True
        return False


@contextmanager
def checking_hash(path: Path, *, is_skipped: bool = False) -> Iterator[HashCheck]:
    """If the block fails and the hash differs, the hash is reported: it explains the failure."""
    has_ended = Event()
    with path.open("rb") as file, ThreadPoolExecutor(1) as threads:
        if not is_skipped and database_bytes(path) == os.fstat(file.fileno()).st_size:
            check_hash(path)  # there is none, and this says what to do
        result = None if is_skipped else threads.submit(compare_hash, file, has_ended.is_set)
        try:
            yield HashCheck(path, file.fileno(), result)
        except UsageError:
            raise
        except Exception:
            if result is not None:
                result.result()
            raise
        finally:
            has_ended.set()
