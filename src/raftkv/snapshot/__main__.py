"""Work on snapshots for a member that goes on, in a process of its own.

``python -m raftkv.snapshot export STORE FILE``  write one in etcd's form, for clients
``python -m raftkv.snapshot spool STORE FILE``   write one in our own form, for a member
``python -m raftkv.snapshot pages STORE FILE``   the same, for one that can open our files
``python -m raftkv.snapshot unpack FILE STORE``  verify one of a member and make a backend of it
``python -m raftkv.snapshot check STORE``        check the pages, the rows' checksums and the index
``python -m raftkv.snapshot salvage STORE FILE`` as ``export``, even if it is damaged
``python -m raftkv.snapshot seal FILE``          check a copy of etcd's database, and append its hash

A gigabyte is seconds of computing, which the member's loop and its clients must not feel. ``spool``
and ``pages`` print what they have written as JSON, and ``check`` the corrections for unknown checksums.
What went wrong stands in the last line of standard error. The exit code is then 1, or 3 for damage.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from raftkv.backend.checking import check_everything
from raftkv.backend.errors import DAMAGE_EXIT_CODE, CorruptionError, StorageError
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.snapshot.between_members import spool_file, spool_pages, unpack_file
from raftkv.snapshot.copies import seal_copy
from raftkv.snapshot.export import export_file, reading

NICE: Final = 10
"""The member itself and other programs have priority."""


def _tell(position: tuple[int, int]) -> None:
    print(json.dumps(dict(zip(("index", "term"), position, strict=True))))


def _check(store: Path) -> None:
    with reading(store) as view:
        corrections = check_everything(store, view)
    print(json.dumps({table.name: value for table, value in corrections.items()}))


_VERBS: Final[dict[str, Callable[..., object]]] = {
    "check": _check,
    "salvage": partial(export_file, is_checked=False),
    "export": export_file,
    "spool": lambda store, target: _tell(spool_file(store, target)),
    "pages": lambda store, target: _tell(spool_pages(store, target)),
    "unpack": unpack_file,
    "seal": seal_copy,
}


def main() -> int:
    """Do it; the exit code."""
    verb, *paths = sys.argv[1:]
    os.nice(NICE)
    try:
        _VERBS[verb](*map(Path, paths))
    except (StorageError, DamagedDatabaseError, OSError, ValueError) as error:
        print(error, file=sys.stderr)
        return DAMAGE_EXIT_CODE if isinstance(error, CorruptionError) else 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
