"""The file ``member/needs-repair``: why a member cannot go on with its own data.

Supervisors read it, and replace the member. So it is written only for what a rejoin cures: never for
permissions, a full or failing disk, a wrong flag, or data of a newer version.
"""

from __future__ import annotations

import enum
import json
import logging
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from raftkv.backend.errors import CorruptionError
from raftkv.disk_answers import sync
from raftkv.log.errors import Corruption
from raftkv.log.segment import sync_directory
from raftkv.server.disks.directory.names import NEEDS_REPAIR
from raftkv.server.settings.flags import ConfigError

VERSION: Final = 1
DAMAGE_REMEDY: Final = (
    "its files are kept as they are. Remove the member (raftkvctl member remove) and add it again "
    "with an empty directory; without other members, restore a snapshot"
)
_LOG: Final = logging.getLogger("raftkv")


class Reason(enum.Enum):
    """What is wrong with a member's data."""

    DAMAGED = "damaged"
    DIVERGED = "diverged"
    OUTDATED = "outdated"
    EMPTY = "empty"


class NeedsRepairError(ConfigError):
    """A start is refused because of the member's own data."""

    def __init__(self, reason: Reason, message: str) -> None:
        super().__init__(message)
        self.reason = reason


def record_reason(member: Path, reason: Reason, detail: str) -> None:
    """Write the file atomically. A failure is only logged: the member ends anyway."""
    path = member / NEEDS_REPAIR
    unfinished = path.with_suffix(".part")
    try:
        member.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        member.mkdir(mode=0o700, exist_ok=True)
        with unfinished.open("w") as file:
            print(
                json.dumps({"version": VERSION, "reason": reason.value, "detail": detail}),
                file=file,
            )
            file.flush()
            sync(file.fileno())
        unfinished.replace(path)
        sync_directory(member)
    except OSError as error:
        _LOG.error("cannot write %s: %s", path, error.strerror)
        with suppress(OSError):
            unfinished.unlink()


def read_reason(member: Path) -> Reason | None:
    """Return the recorded reason; None without a readable one."""
    try:
        return Reason(json.loads((member / NEEDS_REPAIR).read_bytes())["reason"])
    except (OSError, ValueError, KeyError, TypeError):
        return None


@contextmanager
def recording_reason(member: Path) -> Iterator[None]:
    """Run the checks of a start: record why they refuse it, or remove the file if they pass."""
    try:
        yield
    except NeedsRepairError as error:
        record_reason(member, error.reason, str(error))
        raise
    except (Corruption, CorruptionError) as error:
        record_reason(member, Reason.DAMAGED, str(error))
        raise
    if os.path.lexists(member / NEEDS_REPAIR):
        (member / NEEDS_REPAIR).unlink()
        sync_directory(member)
