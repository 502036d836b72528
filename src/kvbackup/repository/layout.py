"""The names of objects in a repository.

    etcd-snapshot-TIME.tar.gz             a manual snapshot
    scheduled/etcd-snapshot-TIME.tar.gz   and daily/, triggered/: see ``Kind``
    changes/HISTORY/FIRST-LAST.changes    a segment; see ``histories``
    changes/HISTORY/begun                 makes a history known that has no segments yet
    changes/writers/                      the current cluster, key and history; see ``writers``

Encrypted objects have the suffix ``.enc``. A snapshot's ID is its whole name in the storage. Its metadata
says where in which history it was taken. No object is ever moved.
"""

import calendar
import enum
import re
import time
from functools import lru_cache
from typing import Final, NamedTuple
from urllib.parse import quote

from kvbackup.repository.histories import name_history
from kvbackup.storage.encrypted import ENCRYPTED

CHANGES: Final = "changes"
BEGUN: Final = "begun"
WRITERS: Final = "writers"
SNAPSHOT_PREFIX: Final = "etcd-snapshot-"
SNAPSHOT_SUFFIX: Final = ".tar.gz"
CHECKSUM: Final = "sha256"
"""Metadata of a plain snapshot. An encrypted one authenticates itself."""
PLACE: Final = "place"
"""Metadata: see ``format_place``."""
ORIGIN: Final = "origin"
"""Metadata: see ``format_origin``. Releases before 0.4 neither write nor read it."""
SEQUENCE: Final = "sequence-v1"
"""Metadata of a snapshot whose name sorts before an earlier one's: see ``Base.sequence``."""
LINEAGE: Final = "lineage-v1"
"""Metadata: see ``lineage``. Releases before 0.5 neither write nor read it."""
_STAMP: Final = "%Y-%m-%d-%H.%M.%S"
_DATED: Final = re.compile(SNAPSHOT_PREFIX + r"(\d{4}(?:-\d\d){3}(?:\.\d\d){2})\.tar\.gz")


class Kind(enum.Enum):
    """Why a snapshot was taken. The value is its folder in the repository."""

    MANUAL = ""
    SCHEDULED = "scheduled"
    DAILY = "daily"
    """By the charm's default schedule."""
    TRIGGERED = "triggered"
    """Because the archive needed a new base."""


class Dated(NamedTuple):
    """A snapshot that still has the name and the folder that it was given."""

    second: int
    snapshot_id: str
    kind: Kind


def name_snapshot(second: int) -> str:
    return f"{SNAPSHOT_PREFIX}{time.strftime(_STAMP, time.gmtime(second))}{SNAPSHOT_SUFFIX}"


def is_snapshot(name: str) -> bool:
    return name.removesuffix(ENCRYPTED).endswith(SNAPSHOT_SUFFIX)


@lru_cache(maxsize=4096)  # each listing asks for every name many times
def read_second(name: str) -> int:
    """Return when a snapshot was taken, by its name or ID; 0 if it was renamed."""
    match = _DATED.fullmatch(name.rpartition("/")[2].removesuffix(ENCRYPTED))
    try:
        return calendar.timegm(time.strptime(match[1], _STAMP)) if match else 0
    except ValueError:
        return 0


def is_dated(name: str) -> bool:
    """Whether a snapshot has the name that it was given."""
    return bool(read_second(name))


def parse_dated(snapshot_id: str, folder: str) -> Dated | None:
    """Return what an ID says; `None` for a file that somebody has renamed, moved or added."""
    parent, second = snapshot_id.rpartition("/")[0], read_second(snapshot_id)
    kind = next((kind for kind in Kind if parent == join(folder, kind.value)), None)
    return Dated(second, snapshot_id, kind) if second and kind else None


def join(*parts: str) -> str:
    """Join the parts of a name, and leave out empty ones."""
    return "/".join(filter(None, parts))


def find_folder(snapshot_id: str) -> str:
    """Return the folder of the repository that a snapshot was written to, by its name alone."""
    folder = snapshot_id.rpartition("/")[0]
    parent, _, last = folder.rpartition("/")
    return parent if parent and any(last == kind.value for kind in Kind) else folder


def format_origin(folder: str, kind: Kind) -> str:
    """Return what tells a daily snapshot of `etcd` from a manual one of `etcd/daily`.

    It begins with its version. It leaves out the repository's parents, which a copy changes.
    """
    name = quote(folder.rpartition("/")[2], errors="surrogateescape")
    return f"1/{name}/{kind.name.lower()}"


def format_place(cluster_id: int, first: int, last: int, branch: str = "") -> str:
    """Return the place of a snapshot that was taken at one of two revisions, or between them."""
    return f"{name_history(cluster_id, branch)}/{first}/{last}" if cluster_id and first else ""
