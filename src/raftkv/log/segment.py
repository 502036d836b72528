"""One file of the log: how it is made, read, and repaired after a torn write.

A segment is made whole under a temporary name (preallocated, head written, synced), then renamed,
then the directory is synced: a segment that exists under its name always has a head.
"""

from __future__ import annotations

import errno
import itertools
import os
import re
from pathlib import Path

from etcdwire.data_classes import frozen
from raftkv.disk_answers import says_full, sync
from raftkv.log.errors import Corruption, StorageError
from raftkv.log.record import (
    ENDS_WRITE,
    PREFIX_BYTES,
    RawRecord,
    RecordError,
    RecordKind,
    SegmentHead,
    decode_chained,
    decode_head,
    decode_record,
    find_entry_end,
)

_SUFFIX = ".wal"
_NUMBER = re.compile("[0-9a-f]{16}")
_TEMPORARY = "next.tmp"
_SCAN_WINDOW_BYTES = 64 << 20
_WIPE_BYTES = 1 << 20
_NOT_POSSIBLE = (errno.EACCES, errno.EPERM, errno.EINVAL, errno.ENOTSUP)


@frozen
class SegmentContents:
    """All good records of a segment, and where they end."""

    head: SegmentHead
    records: list[RawRecord]
    end: int
    torn_bytes: int
    """Bytes after ``end`` that an unfinished write left; 0 when it ends cleanly."""


def segment_name(number: int) -> str:
    """Return the file name of a segment; names sort like numbers."""
    return f"{number:016x}{_SUFFIX}"


def list_segments(directory: Path) -> list[Path]:
    """Return the segments in order.

    Raises:
        Corruption: one in the middle is missing.
        StorageError: the directory has another program's log.
    """
    paths = sorted(path for path in directory.iterdir() if path.suffix == _SUFFIX)
    for path in paths:
        if not _NUMBER.fullmatch(path.stem):
            raise StorageError(
                f"{path} is no log of raftkvd, perhaps one of etcd: move it away, or give another "
                "--wal-dir; nothing was changed"
            )
    for earlier, later in itertools.pairwise(paths):
        if int(later.stem, 16) != int(earlier.stem, 16) + 1:
            raise Corruption(str(directory), 0, f"segment missing after {earlier.name}")
    return paths


def sync_directory(directory: Path) -> None:
    """Make created, renamed and deleted names durable."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        sync(descriptor)
    finally:
        os.close(descriptor)


def sync_names(directory: Path) -> None:
    """Make the names in an operator's directory durable where that is possible.

    A directory that others may only enter or put files into cannot be opened. Some network file systems
    sync no directories, nor do read-only ones, such as squashfs, which may have the mount point of a disk.

    Raises:
        OSError: the disk has failed.
    """
    try:
        sync_directory(directory)
    except OSError as error:
        first = error.__cause__ or error  # whatever a sync is refused for, it is called EIO
        if not isinstance(first, OSError) or first.errno not in _NOT_POSSIBLE:
            raise


def write_fully(descriptor: int, data: bytes) -> None:
    """Write all of ``data`` at the current position; a short write goes on where it ended."""
    written = os.write(descriptor, data)
    if written == len(data):
        return
    view = memoryview(data)
    while written < len(data):
        written += os.write(descriptor, view[written:])


def create_segment(directory: Path, number: int, size_bytes: int, first: bytes) -> int:
    """Make a segment that begins with ``first``; return its descriptor, positioned after it."""
    temporary = directory / _TEMPORARY
    descriptor = os.open(temporary, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        os.posix_fallocate(descriptor, 0, max(size_bytes, len(first)))
        write_fully(descriptor, first)
        sync(descriptor)
        temporary.rename(directory / segment_name(number))
        sync_directory(directory)
    except BaseException:
        os.close(descriptor)
        temporary.unlink(missing_ok=True)  # half of it may have taken what little space there was
        raise
    return descriptor


def read_segment(path: Path, *, is_last: bool) -> SegmentContents:
    """Read a segment and check every record and the chain between them.

    Only the last segment may end in an unfinished write: each earlier one was synced before its
    successor was made. Even there, damage is refused when a later record says that the damaged
    bytes had been synced. (A bit that rots in the very last synced write cannot be distinguished from a
    torn write by the file alone; the cluster repairs it, because that entry is on a majority.)

    Raises:
        Corruption: bytes that were promised do not check out; names file and offset.
    """
    data = _read_written(path)
    records: list[RawRecord] = []
    offset = 0
    chain = 0
    while True:
        try:
            record = decode_chained(data, offset, chain)
        except RecordError as error:
            if len(whole := _add_last_hole(path, data)) > len(data):
                data = whole
                continue
            behind = find_entry_end(data, offset, chain)
            _refuse_damage(path, data, offset, str(error), is_last=is_last, behind=behind)
            torn_bytes = len(data.rstrip(b"\0")) - offset
            break
        if record is None:
            torn_bytes = _check_rest_is_empty(path, data, offset, is_last=is_last)
            break
        records.append(record)
        chain = record.crc
        offset = record.end
    if not records or records[0].kind is not RecordKind.SEGMENT:
        raise Corruption(str(path), 0, "segment has no head")
    head = decode_head(records[0].body)
    if not records[-1].ends_write:
        if not is_last:
            raise Corruption(str(path), offset, "the last write of the segment is incomplete")
        torn_bytes += offset
        offset = _drop_incomplete_write(path, records)
        torn_bytes -= offset
    if segment_name(head.number) != path.name:
        raise Corruption(str(path), 0, f"file holds segment {head.number}")
    return SegmentContents(head, records, offset, torn_bytes)


def _read_written(path: Path) -> bytes:
    """A segment without the hole at its end: most of it, when it is young.

    A file system that knows no holes says that there is none.
    """
    with path.open("rb", buffering=0) as file:
        size = file.seek(0, os.SEEK_END)
        end = written = 0
        while written < size:
            try:
                start = os.lseek(file.fileno(), written, os.SEEK_DATA)
            except OSError as error:
                if error.errno != errno.ENXIO:
                    raise
                break  # only a hole is left
            written = end = os.lseek(file.fileno(), start, os.SEEK_HOLE)
        file.seek(0)
        data = bytearray(end)
        at = 0
        while at < end:
            count = file.readinto(memoryview(data)[at:])
            if not count:
                break
            at += count
    return bytes(data)


def _add_last_hole(path: Path, data: bytes) -> bytes:
    """All of a segment. A record may end in the hole: ZFS and sparse copies store no written zeros."""
    return data.ljust(path.stat().st_size, b"\0")


def _drop_incomplete_write(path: Path, records: list[RawRecord]) -> int:
    """Remove the records of a write that was not finished; return where the rest ends."""
    while not records[-1].ends_write:
        records.pop()
        if not records:
            raise Corruption(str(path), 0, "segment holds no finished write, not even its head")
    return records[-1].end


def _check_rest_is_empty(path: Path, data: bytes, offset: int, *, is_last: bool) -> int:
    """Return the torn bytes after the end mark: pages may reach the disk out of order."""
    rest_bytes = len(data.rstrip(b"\0")) - offset
    if rest_bytes <= 0:
        return 0
    _refuse_damage(path, _add_last_hole(path, data), offset, "records missing", is_last=is_last)
    return rest_bytes


def _refuse_damage(
    path: Path, data: bytes, offset: int, reason: str, *, is_last: bool, behind: int = 0
) -> None:
    """Raise when the bytes at ``offset`` had been synced.

    Up to ``behind`` lie clients' values, which may look like records.
    """
    if not is_last:
        raise Corruption(str(path), offset, reason)
    end = min(len(data.rstrip(b"\0")) + PREFIX_BYTES, len(data))
    first = max(offset + 1, behind)
    for candidate in range(first, min(end, first + _SCAN_WINDOW_BYTES) - PREFIX_BYTES + 1):
        # Cheap tests first: a plausible kind, length and synced mark.
        if not 1 <= data[candidate + 16] & ~ENDS_WRITE <= RecordKind.ENTRY:
            continue
        length = int.from_bytes(data[candidate + 4 : candidate + 8], "little")
        if not 0 < length <= len(data) - candidate - PREFIX_BYTES:
            continue
        synced = int.from_bytes(data[candidate + 12 : candidate + 16], "little")
        if not offset < synced <= candidate:
            continue
        try:
            record = decode_record(data, candidate)
        except RecordError:
            continue
        if record is not None:
            raise Corruption(
                str(path), offset, f"{reason}; a record at {candidate} says it was synced"
            )


def repair_tail(descriptor: int, end: int, torn_bytes: int, size_bytes: int) -> int:
    """Wipe a torn tail out and preallocate again, durably, before anything new is written.

    Nothing is given back in between: on a full disk others would take it. Returns how many bytes
    of the file need no more space: fewer than ``size_bytes`` on a full disk.
    """
    for start in range(end, end + torn_bytes, _WIPE_BYTES):
        count = min(_WIPE_BYTES, end + torn_bytes - start)
        os.pwrite(descriptor, bytes(count), start)
    allocated = max(size_bytes, end)
    try:
        if not _is_allocated(descriptor, allocated):
            os.posix_fallocate(descriptor, 0, allocated)
    except OSError as error:
        if not says_full(error):
            raise
        allocated = end
    sync(descriptor)
    return allocated


def _is_allocated(descriptor: int, size_bytes: int) -> bool:
    """Whether a file has its room already: on a full disk XFS refuses to give it once more."""
    found = os.fstat(descriptor)
    return found.st_size >= size_bytes and found.st_blocks * 512 >= size_bytes
