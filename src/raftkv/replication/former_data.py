"""What a new copy replaces is first kept as a snapshot, and stays if that copy could not be completed.

No question to a primary proves that it has all that is here: one that lost its data, or was restored,
soon has as many revisions again.
"""

from __future__ import annotations

import errno
import logging
import os
import queue
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from etcdwire.errors import ApiError
from raftkv.api.interfaces import SnapshotSource
from raftkv.backend.environment import RowWrite
from raftkv.backend.schema import Table
from raftkv.disk_answers import RESERVE_BYTES, free_bytes, sync
from raftkv.log.segment import sync_directory
from raftkv.replica.state.standby import Phase
from raftkv.replication.proposals import NotAppliedError, Target, ask_loop
from raftkv.replication.session import ReplicaPosition
from raftkv.snapshot.export import new_file
from raftkv.snapshot.restore import import_file

PREFIX: Final = "before-copy-"
FILES_MAX: Final = 2
"""The copy of a wrong cluster is followed by one of the right cluster, which keeps the wrong data."""
SYNC_BYTES: Final = 8 << 20
"""The syncs of the log wait for no more."""
_FULL: Final = (os.strerror(errno.ENOSPC), os.strerror(errno.EDQUOT))
_NO_ROOM: Final = "no room for a snapshot of revision %d, which a copy replaces"
_LOG: Final = logging.getLogger("raftkv.following")


class _Nowhere:
    """Takes rows and keeps none (``restore.RowWriter``)."""

    def append_rows(self, table: Table, rows: list[tuple[bytes, bytes]]) -> None:
        """Drop them."""

    def write_rows(self, rows: list[RowWrite]) -> None:
        """Drop them."""


def _has_data(position: ReplicaPosition) -> bool:
    return position.state.phase != Phase.COPYING and position.revision > 1


def demand_readable(
    position: ReplicaPosition, snapshot: Path, tell: Callable[[int], None]
) -> None:
    """Read all of a snapshot before it replaces any data: half a copy can neither be read nor promoted.

    ``tell`` is called now and then, and may end it by an exception.

    Raises:
        DamagedDatabaseError: it has a row that no standby can take.
    """
    if _has_data(position):
        import_file(snapshot, _Nowhere(), tell=tell)


def keep_former_data(
    target: Target, position: ReplicaPosition, spool: Path, coming_bytes: int
) -> None:
    """Write a snapshot of all that is here beside the copy's ``spool`` file, if that leaves room.

    Raises:
        NotAppliedError, OSError: there is room, and it could not be written.
    """
    if not _has_data(position):
        return
    member = spool.parent
    # Both are on the disk twice for a while: as an export and as this file, in the log and in the store.
    needed_bytes = 2 * (ask_loop(target, target.backend.used_bytes) + coming_bytes + RESERVE_BYTES)
    if free_bytes(member) < needed_bytes:
        _LOG.warning(_NO_ROOM, position.revision)
        return
    # An attempt that failed has left the same data: that takes no other file's place.
    ending = f"-{position.state.number}-revision-{position.revision}.db"
    older = sorted(member.glob(f"{PREFIX}*.db"), key=lambda path: path.stat().st_mtime_ns)
    destination = member / f"{PREFIX}{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}{ending}"
    if older and older[-1].name.endswith(ending):
        destination = older.pop()
    try:
        _write(target, Path(f"{spool}-former-{threading.get_ident()}"), destination)
    except (NotAppliedError, OSError) as error:
        if not any(text in str(error) for text in _FULL):  # a quota shows only now
            raise
        _LOG.warning(_NO_ROOM, position.revision)
        return
    for path in older[: 1 - FILES_MAX]:
        path.unlink(missing_ok=True)
    _LOG.warning(
        "a copy replaces all keys: revision %d is kept in %s", position.revision, destination
    )


def _write(target: Target, spool: Path, destination: Path) -> None:
    answer: queue.SimpleQueue[SnapshotSource | ApiError] = queue.SimpleQueue()
    ask_loop(target, lambda: target.backend.export_snapshot(answer.put))
    source = answer.get()
    if isinstance(source, ApiError):
        raise NotAppliedError(f"what is here stays until a snapshot of it is kept: {source}")
    try:
        with new_file(spool) as file:
            synced_bytes = 0
            while (piece := source.next_chunk()) is not None:
                file.write(piece)
                if file.tell() - synced_bytes >= SYNC_BYTES:
                    synced_bytes = file.tell()
                    sync(file.fileno())
            file.flush()
            sync(file.fileno())
        spool.replace(destination)
        sync_directory(destination.parent)
    finally:
        spool.unlink(missing_ok=True)
        ask_loop(target, source.close)
