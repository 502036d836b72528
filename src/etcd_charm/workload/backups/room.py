"""Room for snapshots on the disk of the data: the member's own writes come first."""

import io
import shutil
from pathlib import Path
from typing import IO, TYPE_CHECKING

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.disk import DISK_FULL_BYTES
from etcd_charm.cluster.errors import NeedsOperator

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

MEMBER_BYTES = 2 * DISK_FULL_BYTES
"""Stay free: the member may begin a segment of its log, and the disk still does not count as full."""
BUFFER_BYTES = 1 << 20
"""The disk is asked once for so many bytes."""


def demand_room(folder: Path, needed_bytes: int) -> None:
    """Refuse to write so much to the disk of the data, unless the member keeps its room.

    Raises:
        NeedsOperator: says how much room there is.
    """
    free = shutil.disk_usage(folder).free
    if free < needed_bytes + MEMBER_BYTES:
        raise NeedsOperator(
            Code.BACKUP_FAILING,
            f"the disk of the data has {free >> 20} MiB free; the snapshot may need "
            f"{needed_bytes >> 20} MiB, and {MEMBER_BYTES >> 20} MiB have to stay for the member",
        )


class _SparingFile(io.FileIO):
    def write(self, data: "ReadableBuffer", /) -> int:
        folder = Path(self.name).parent
        if shutil.disk_usage(folder).free < memoryview(data).nbytes + MEMBER_BYTES:
            raise NeedsOperator(
                Code.BACKUP_FAILING,
                f"no room for the snapshot in {folder.parent}: the member has its data on that "
                f"disk, and {MEMBER_BYTES >> 20} MiB have to stay for it",
            )
        return super().write(data)


def open_sparing(path: Path, data: Path | None = None) -> IO[bytes]:
    """Open a file of unknown size in a temporary folder; a write that takes the member's room fails.

    ``data``: the member's directory, where the file may be on another disk.

    Raises:
        NeedsOperator: from `write` and `close`.
    """
    if data is not None and not (
        data.exists() and data.stat().st_dev == path.parent.stat().st_dev
    ):
        return path.open("wb")
    return io.BufferedWriter(_SparingFile(path, "wb"), BUFFER_BYTES)
