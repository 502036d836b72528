"""Whether a member's process still works on the files in its data directory."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

KINDS: Final = {".wal": "wal/*.wal", "/data.mdb": "store*/data.mdb", "/db": "snap/db"}
"""How the paths of each engine's log and database end, and where they belong below `member`."""


def are_displaced(pid: str, data: Path) -> bool:
    """Whether a process has a log or a database open, and none of those is the one in the directory."""
    targets = dict(_list_descriptors(pid))
    for ending, pattern in KINDS.items():
        held = _list_inodes(link for link, target in targets.items() if target.endswith(ending))
        if held and not held & _list_inodes(data.glob(f"member/{pattern}")):
            return True
    return False


def _list_descriptors(pid: str) -> Iterator[tuple[Path, str]]:
    with suppress(OSError):  # the process has ended
        for link in Path("/proc", pid, "fd").iterdir():
            with suppress(OSError):
                yield link, str(link.readlink()).removesuffix(" (deleted)")


def _list_inodes(files: Iterable[Path]) -> set[tuple[int, int]]:
    inodes = set()
    for file in files:
        with suppress(OSError):
            found = file.stat()
            inodes.add((found.st_dev, found.st_ino))
    return inodes
