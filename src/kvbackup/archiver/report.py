"""What an archiver tells its supervisor, in a file of its home folder."""

import json
from pathlib import Path
from typing import Final

from etcdwire.data_classes import frozen

REPORT: Final = "report.json"
SPOOL: Final = "changes"
"""Beside the report: segments that wait for their upload, in a folder for each history."""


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


def read_report(home: Path) -> ArchiveReport:
    """Return the last report of the archiver in a folder."""
    try:
        return ArchiveReport(**json.loads((home / REPORT).read_text()))
    except (OSError, ValueError, TypeError):
        return ArchiveReport()
