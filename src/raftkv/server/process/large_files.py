"""Closing and removing large files in a thread: it takes a tenth of a second for each gigabyte."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path

from raftkv.freeing import delete_gradually


def end_in_background(end: Callable[[], object]) -> None:
    """Run ``end``, which closes or removes large files, while the running loop goes on."""
    asyncio.get_running_loop().run_in_executor(None, end)


def remove(path: Path) -> None:
    """Remove a large file, if it is there."""
    end_in_background(partial(delete_gradually, path))
