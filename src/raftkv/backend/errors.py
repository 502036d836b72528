"""Errors of the backend."""

from __future__ import annotations

from typing import Final

DAMAGE_EXIT_CODE: Final = 3
"""Of a child process that has met a ``CorruptionError``."""


class StorageError(Exception):
    """The disk or the file system refused; the daemon stops and keeps the files."""


class NoSpaceError(StorageError):
    """The disk is full. The whole transaction is gone: its rows must be written again."""


class CorruptionError(StorageError):
    """Bytes are not what was written; the daemon stops and keeps the files."""


class OverwrittenError(StorageError):
    """A writer that did not know of a reader may have used its pages again."""
