"""Segments that a log needs no longer, kept for a follower that does.

A member that joins a large cluster gets the state first, which takes minutes. What is written meanwhile
is more than memory should hold, so the leader sends it from these files afterwards. They lie in a folder
of their own: the log is complete without them, and whoever opens it deletes them.

Freeing a segment can take the file system a tenth of a second, for which no write should wait: all are
moved to that folder first, and deleted by another thread.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import count, islice
from pathlib import Path
from threading import Thread
from typing import BinaryIO, Final

from raftkv.disk_answers import free_bytes, says_full
from raftkv.freeing import delete_gradually
from raftkv.log import limits
from raftkv.log.record import (
    PREFIX_BYTES,
    RawRecord,
    RecordError,
    RecordKind,
    body_bytes,
    decode_entry,
    decode_position,
    decode_record,
)
from raftkv.log.segment import segment_name
from raftkv.values import Entry

_FOLDER: Final = "kept"
_BUFFER_BYTES: Final = 1 << 20
_LOG: Final = logging.getLogger("raftkv.disk")


class KeptSegments:
    """Which segments are kept. Belongs to the thread that writes the log."""

    def __init__(self, log: Path) -> None:
        """Delete those of a former run."""
        self._folder = log / _FOLDER
        self._segments: deque[tuple[Path, int, int]] = deque()
        """(path, last index in it, bytes), without gaps."""
        self._size_bytes = 0
        _delete_in_background(self._folder.glob("*"))

    def take(self, path: Path, before: int, last: int, needed_after: int, bytes_max: int) -> None:
        """Keep a segment that the log has no use for, or delete it.

        Args:
            path: of the segment.
            before: the last index that is not in it yet.
            last: the last one that is.
            needed_after: a follower will need what comes after this one.
            bytes_max: if all segments together were larger, none is kept.
        """
        size_bytes = path.stat().st_size
        has_room = free_bytes(path.parent) > limits.ROOM_BYTES
        if self._size_bytes + size_bytes > bytes_max or not has_room:
            self.clear()
        elif (self._segments or before <= needed_after < last) and self._set_aside(path):
            self._segments.append((self._folder / path.name, last, size_bytes))
            self._size_bytes += size_bytes
            return
        self.delete(path)

    def delete(self, path: Path) -> None:
        """Delete a segment that nobody needs; at once, where the next write may need its room."""
        if free_bytes(path.parent) > limits.ROOM_BYTES and self._set_aside(path):
            _delete_in_background([self._folder / path.name])
        else:
            path.unlink()

    def _set_aside(self, path: Path) -> bool:
        """Whether there was room for the folder and another name in it: free bytes do not tell."""
        try:
            self._folder.mkdir(mode=0o700, exist_ok=True)
            path.rename(self._folder / path.name)
        except OSError as error:
            if not says_full(error):
                raise
            self.clear()
            return False
        return True

    def trim_to(self, index: int) -> None:
        """Delete those without an entry after this one."""
        while self._segments and self._segments[0][1] <= index:
            path, _, size_bytes = self._segments.popleft()
            _delete_in_background([path])
            self._size_bytes -= size_bytes

    def clear(self) -> None:
        """Delete all."""
        _delete_in_background([path for path, _, _ in self._segments])
        self._segments.clear()
        self._size_bytes = 0


def _delete_in_background(paths: Iterable[Path]) -> None:
    """What is left when the process ends goes at the next start."""
    if paths := list(paths):
        Thread(target=_delete, args=(paths,), name="raftkv-delete", daemon=True).start()


def _delete(paths: list[Path]) -> None:
    for path in paths:
        try:
            delete_gradually(path)
        except OSError as error:
            _LOG.warning("%s cannot be deleted: %s", path, error)


class LogReader:
    """Reads trimmed entries for one follower while the log is written, from another thread."""

    def __init__(self, log: Path) -> None:
        self._log = log
        self._entries: Iterator[Entry] = iter(())
        self._after = -1
        """Where they go on."""

    def read(self, after: int, until: int, bytes_enough: int, term: int) -> list[Entry]:
        """The entries of a term between two indexes, until there are enough bytes of them.

        Empty if the files do not have the first of them any more. Only the term's leader may ask, and
        only about this term: of an entry that was replaced the files have both.
        """
        if after == self._after and (found := self._take(after, until, bytes_enough, term)):
            return found
        self._entries = self._find(after)
        return self._take(after, until, bytes_enough, term)

    def _take(self, after: int, until: int, bytes_enough: int, term: int) -> list[Entry]:
        found: list[Entry] = []
        size_bytes = 0
        for entry in self._entries:
            if entry.term != term or entry.index <= after:
                continue
            if entry.index != after + 1 + len(found):
                break  # what comes before is gone
            found.append(entry)
            size_bytes += len(entry.data)
            if entry.index >= until or size_bytes >= bytes_enough:
                break
        self._after = after + len(found)
        return found

    def _find(self, after: int) -> Iterator[Entry]:
        """All entries from the segment on that may have the one after an index."""
        names = [
            path.stem for path in (*self._log.glob("*.wal"), *self._log.glob(f"{_FOLDER}/*.wal"))
        ]
        for number in sorted((int(name, 16) for name in names), reverse=True):
            opening = list(islice(self._records(number), 2))
            if len(opening) == 2 and decode_position(opening[1].body)[0] <= after:
                return self._entries_from(number)
        return iter(())

    def _entries_from(self, first: int) -> Iterator[Entry]:
        for number in count(first):
            records = self._records(number)
            if next(records, None) is None:
                return
            for record in records:
                if record.kind is RecordKind.ENTRY:
                    yield decode_entry(record.body)

    def _records(self, number: int) -> Iterator[RawRecord]:
        """Those of a segment, which may be moved meanwhile; none if it is gone."""
        name = segment_name(number)
        for path in (self._log / name, self._log / _FOLDER / name):
            with suppress(FileNotFoundError, RecordError), path.open("rb", _BUFFER_BYTES) as file:
                while record := decode_record(_read_record(file), 0):
                    yield record
                return


def _read_record(file: BinaryIO) -> bytes:
    """The bytes of the next record; behind the last one, only zeros or nothing."""
    head = file.read(PREFIX_BYTES)
    return head + file.read(body_bytes(head)) if len(head) == PREFIX_BYTES else head
