"""Temporary snapshot files, and their removal after a crash."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Final

EXPORT_PREFIX: Final = "export-"
"""For a client."""
SPOOL_PREFIX: Final = "spool-"
"""For another member."""
INCOMING_PREFIX: Final = "incoming-"
"""Of another member."""
INCOMING_KEPT_S: Final = 3600.0


def remove_leftovers(member: Path) -> None:
    """Delete what an earlier run could not; what came of a snapshot may be continued for a while."""
    for pattern in (f"{EXPORT_PREFIX}*", f"{SPOOL_PREFIX}*"):
        for path in member.glob(pattern):
            path.unlink(missing_ok=True)
    for path in member.glob(f"{INCOMING_PREFIX}*"):
        if path.stat().st_mtime < time.time() - INCOMING_KEPT_S:
            path.unlink(missing_ok=True)
