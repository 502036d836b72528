"""Keeps the segments that a restore streams, so that a test can look at them."""

from pathlib import Path

from etcdwire.changes.segments import decode_segment, name_segment
from kvbackup.repository.catalogue import Restorable
from kvbackup.repository.planning import Point
from kvbackup.repository.repository import Repository
from kvbackup.repository.restoring import Restorer


def stream_into(
    repository: Repository, found: Restorable, folder: Path, *, revision: int = 0, second: int = 0
) -> int:
    """Return the revision at which the restore ends."""
    for part in Restorer(repository).stream(found, Point(second, revision), folder):
        if part.data:
            header = decode_segment(part.data).header
            (folder / name_segment(header.first, header.last)).write_bytes(part.data)
    return part.target
