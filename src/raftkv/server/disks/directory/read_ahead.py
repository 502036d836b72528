"""Reading a store's file into the kernel's cache at a start.

LMDB is told not to read ahead, which suits requests. But then a start that reads all rows waits for the
disk at every page, and so do the first million requests to a large store.
"""

from __future__ import annotations

import os
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

SMALL_BYTES: Final = 16 << 20
"""Smaller files are read in no time."""
MEMORY_PART: Final = 2
"""A file may take one in so many bytes of the machine's memory: a larger one would push itself out."""
PIECE_BYTES: Final = 1 << 20


def read_ahead(path: Path) -> threading.Thread | None:
    """Read a file in a thread, if that is of use; nobody has to wait for it."""
    memory_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    if not SMALL_BYTES <= path.stat().st_size <= memory_bytes // MEMORY_PART:
        return None
    thread = threading.Thread(target=_read, args=(path,), name="raftkv-read-ahead", daemon=True)
    thread.start()
    return thread


def _read(path: Path) -> None:
    piece = bytearray(PIECE_BYTES)
    # Whoever needs a page that cannot be read will say so.
    with suppress(OSError), path.open("rb", buffering=0) as file:
        while file.readinto(piece):
            pass
