"""Time limits for work on a snapshot. They grow with its size."""

from pathlib import Path
from typing import Final

SLOWEST_BYTES_PER_S: Final = 1 << 20
"""A limit is there to end a program that hangs, not one on a slow disk."""


def extend_limit(base_s: float, path: Path) -> float:
    """Return a time limit, plus the time to work through a file or a folder."""
    files = path.rglob("*") if path.is_dir() else [path]
    return base_s + sum(one.stat().st_size for one in files if one.is_file()) / SLOWEST_BYTES_PER_S
