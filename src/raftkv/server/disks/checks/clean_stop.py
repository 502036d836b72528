"""Whether the kernel's cache of the store may be believed at a start.

After a failed sync it has pages that the disk has not (``disk_answers``), so a start drops it. But then a
large store serves from the disk for minutes, at a tenth of its speed. A member that stops after all its
syncs succeeded leaves a note, which counts for the next start, and only if nobody wrote meanwhile.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from raftkv.backend.directory import DATA

_NOTE: Final = "stopped"


def note_clean_stop(member: Path) -> None:
    """The store is closed, and no sync of it failed."""
    with suppress(OSError):  # without the note a start is only slower
        (member / _NOTE).write_bytes(_describe_store(member))


def take_clean_stop(member: Path) -> bool:
    """Whether the store is as a clean stop left it; the note is gone then."""
    note = member / _NOTE
    try:
        noted = note.read_bytes()
        note.unlink()
        return noted == _describe_store(member)
    except OSError:
        return False


def _describe_store(member: Path) -> bytes:
    data = (member / "store" / DATA).stat()
    return b"%d %d %d\n" % (data.st_ino, data.st_size, data.st_mtime_ns)
