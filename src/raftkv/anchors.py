"""Tells whether a path still leads to an open file, and whether another process wrote over it."""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

OVERWRITTEN: Final = "was overwritten"
_GONE: Final = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ESTALE})
_NOTHING: Final = (0, b"")


class Anchor:
    """The place of an open file, and some of its bytes.

    Only the file's writer changes it. Any thread may ask, and the writer never waits for that thread.
    A disk error is no evidence of a change.
    """

    def __init__(self, descriptor: int, path: Path) -> None:
        self._descriptor, self._path = descriptor, path
        self._places = [(path, os.fstat(descriptor))]
        with suppress(OSError):
            for parent in path.parents:
                self._places.append((parent, parent.stat()))
        self._marks: list[tuple[int, bytes]] = [_NOTHING, _NOTHING]
        """Offset and bytes of the latest write, and of the latest one that a check has seen."""
        self._is_released = False

    def expect(self, offset: int, data: bytes) -> None:
        """Note bytes that the file holds until ``forget``."""
        self._marks[0] = (offset, data)

    def expect_present(self, offset: int, size_bytes: int) -> None:
        """Expect the bytes that the file holds now."""
        with suppress(OSError):
            self.expect(offset, os.pread(self._descriptor, size_bytes, offset))

    def forget(self) -> None:
        """Call this before the expected bytes change."""
        self._marks = [_NOTHING, _NOTHING]

    def release(self) -> None:
        """Call this before the writer itself closes or renames the file."""
        self._is_released = True
        self.forget()

    def find_change(self) -> str:
        """Say what happened to the file; empty if nothing did. May wait for the disk."""
        change = f"{self._path} {OVERWRITTEN}" if self.is_overwritten() else self._find_move()
        return "" if self._is_released else change

    def is_overwritten(self) -> bool:
        marks = self._marks
        latest = marks[0]
        with suppress(OSError):
            # The latest write may have gone into the other process's copy already.
            for offset, data in dict.fromkeys((latest, marks[1])):
                if os.pread(self._descriptor, len(data), offset) != data:
                    return marks is self._marks
            marks[1] = latest
        return False

    def _find_move(self) -> str:
        for path, known in self._places:
            try:
                return "" if os.path.samestat(known, path.stat()) else f"{path} was replaced"
            except OSError as error:
                # A directory that root has restored is closed to us, so compare the directory itself.
                if error.errno != errno.EACCES:
                    return f"{path} was moved or deleted" if error.errno in _GONE else ""
        return ""
