"""Replays segments as they arrive, so that no disk has to hold them all."""

from __future__ import annotations

import struct
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO, Final, NamedTuple

from etcdwire.changes.rows import Row, revision_of
from etcdwire.changes.segments import LinkCheck, Segment, decode_segment
from kvclient.archive.errors import ArchiveError
from kvclient.archive.folder import History

_FRAME: Final = struct.Struct(">Q?Q")
"""A part in a pipe: its target, `is_latest`, and the size of its data. Both ends are of one release."""


class Part(NamedTuple):
    """A segment of a stream. A part without data ends the stream."""

    data: bytes
    target: int = 0
    """The revision to restore. It may be 0 in segments that end at or before it."""
    is_latest: bool = False
    """Whether a snapshot that is beyond the target will do."""


def write_part(pipe: IO[bytes], part: Part) -> None:
    pipe.write(_FRAME.pack(part.target, part.is_latest, len(part.data)))
    pipe.write(part.data)


def read_parts(pipe: IO[bytes]) -> Iterator[Part]:
    """Give the parts that have arrived whole."""
    while len(frame := pipe.read(_FRAME.size)) == _FRAME.size:
        target, is_latest, size_bytes = _FRAME.unpack(frame)
        if len(data := pipe.read(size_bytes)) == size_bytes:
            yield Part(data, target, is_latest)


class StreamedChanges:
    """The changes after a snapshot. The attributes are set once all rows have been read."""

    def __init__(self, parts: Iterable[Part]) -> None:
        self._parts = parts
        self.revision = 0
        self.leases: dict[int, int] = {}
        self.is_unchecked = False
        """Whether nothing has shown that the changes are of the snapshot's history."""

    def follow(self, revision: int, newest: Row, has_link: LinkCheck) -> Iterator[Row]:
        """Give the rows after a snapshot's revision; see ``History.rows``.

        Raises:
            ArchiveError: they do not lead from there to the target.
        """
        history = _StreamedHistory(self._parts, revision)
        for row in history.rows(sys.maxsize, newest, has_link):
            if not 0 < history.target < revision_of(row):
                yield row
        self.revision, self.leases = history.target, history.leases
        self.is_unchecked = history.is_unchecked and history.target > revision


class _StreamedHistory(History):
    """Makes the checks of a folder's history, in one pass."""

    def __init__(self, parts: Iterable[Part], revision: int) -> None:
        super().__init__(Path("changes"), revision)
        self._parts = parts
        self.target = 0

    def _scan(self, damaged: dict[str, str]) -> None:
        """There is no folder to list."""

    def segments(self, last: int, remedy: str = "") -> Iterator[Segment]:
        del last, remedy  # the parts say where to stop
        end, earlier = self.revision, None
        for data, target, is_latest in self._parts:
            self.target = max(target, self.revision) if is_latest else target
            if 0 < self.target < self.revision:
                self.demand(self.target)
            if not data:
                if 0 < self.target <= end:
                    return
                break
            segment = decode_segment(data)
            if segment.header.last < end or 0 < self.target < segment.header.first:
                continue
            if segment.header.first > end + 1:
                break
            if earlier is not None:
                self._demand_continued(earlier, segment)
            yield segment
            end, earlier = segment.header.last, segment
        raise ArchiveError(f"the archived changes break off after revision {end}")
