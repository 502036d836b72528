"""What an archiver tells its supervisor, in a file of its home folder."""

import json
from dataclasses import asdict
from pathlib import Path
from typing import Final

from etcdwire.data_classes import frozen

REPORT: Final = "report.json"
SPOOL: Final = "changes"
"""Beside the report: segments that wait for their upload, in a folder for each history."""
END: Final = "end"
"""In a history's folder: the last revision that went from here to the repository."""
SEEN: Final = "seen"
"""Beside it: the highest revision that the repository was seen to have, from any writer."""


@frozen
class ArchiveReport:
    """The state of the archiver."""

    since_s: int = 0
    """Since when changes do not get into the bucket; 0 if they do."""
    problem: str = ""
    lacks_snapshot: bool = False
    """Whether the bucket has no snapshot that the changes continue."""
    ended_branch: str | None = None
    """One that the cluster has left: no changes are taken until there is another."""
    requested_s: int = 0
    """When the archiver last checked the bucket, if it needs a new snapshot; otherwise 0."""
    gap_s: int = 0
    """When the archiver last found that changes are missing; 0 for never."""
    outweighed_s: int = 0
    """When it last checked, if the changes since the newest snapshot are larger than that; or 0."""


def read_report(home: Path) -> ArchiveReport:
    """Return the last report of the archiver in a folder."""
    try:
        return ArchiveReport(**json.loads((home / REPORT).read_text()))
    except (OSError, ValueError, TypeError):
        return ArchiveReport()


def encode_report(report: ArchiveReport) -> bytes:
    """Leave the newest field out while it is unset: release 0.3 ignores a report that has it."""
    fields = asdict(report)
    if not report.outweighed_s:
        del fields["outweighed_s"]
    return json.dumps(fields).encode()


def read_uploaded(home: Path, history: str) -> int:
    """Return the revision that the repository must reach; 0 if this archiver does not know."""
    marks = (home / SPOOL / history / name for name in (END, SEEN))
    return max((int(mark.read_text()) for mark in marks if mark.exists()), default=0)
