"""Reading the audit log's files, the rotated ones included."""

from __future__ import annotations

import contextlib
import gzip
import math
import os
import re
import stat
import time
import zlib
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import BinaryIO, Final, cast

from raftkv.api.audit.search import Range, count_dropped, count_shortened, find_changes
from raftkv.api.interfaces import AuditFound

PIECE_BYTES: Final = 8 << 20
"""Looked through for one answer: in some 50 ms, or ten times that if all lines have to be parsed."""
PIECE_S: Final = 0.1
"""A piece ends early after so long: the client has a time limit, and other searches wait for this thread."""
STEP_BYTES: Final = 1 << 20
"""Between two looks at the clock."""
BEHIND_END: Final = 1 << 62
"""The offset once a file's end was seen. It may grow in each round trip: a search would never end."""
READ_BYTES: Final = 64 << 10
"""What a damaged archive may keep of the bytes before the damage."""
HEAD_BYTES: Final = 40
"""Have the time of the first line, and no line is shorter."""
BEGIN_BYTES: Final = 4096
"""Have a time, also behind what a power cut has left."""
PAUSED_MAX: Final = 8
"""Searches of archives that keep their place; with more, each piece is unpacked from the start."""
TRIES: Final = 3
"""For one piece, while files get other names."""
UNREAD_SUFFIXES: Final = (".xz", ".bz2", ".zst", ".lz4", ".lzma", ".lzo", ".zip", ".Z")
"""Other ways in which logrotate may compress."""
_TIME: Final = re.compile(rb'\{"time":"([^"]+)"')


class RotatedError(OSError):
    """The file is not there any more: it was compressed or deleted since the last piece."""

    def __init__(self) -> None:
        super().__init__("it was rotated meanwhile, ask again")


class _Packed:
    """The bytes of a file that is open only while a piece is read."""

    def __init__(self) -> None:
        self.descriptor = -1
        self._at = 0

    def read(self, size: int) -> bytes:
        """The next ones."""
        data = os.pread(self.descriptor, size, self._at)
        self._at += len(data)
        return data


class _Unpacking:
    """A compressed file, and how far it was read: to get there anew takes as long as it did before."""

    def __init__(self) -> None:
        self._packed = _Packed()  # not this object: that would be a cycle (ADR 17)
        self._text = gzip.GzipFile(fileobj=cast("BinaryIO", self._packed), mode="rb")

    def go_on_in(self, file: BinaryIO) -> BinaryIO:
        """The text, from where it was left."""
        self._packed.descriptor = file.fileno()
        return cast("BinaryIO", self._text)


class AuditFiles:
    """Implements ``host.AuditSearch``. Files keep their number when they are renamed."""

    def __init__(
        self,
        path: str,
        count_unwritten: Callable[[], int] = int,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._clock = clock
        self._path = Path(path)
        self._count_unwritten = count_unwritten
        self._paused: deque[tuple[tuple[int, int], _Unpacking]] = deque(maxlen=PAUSED_MAX)
        """The last ones, each with the place of the next piece."""

    def search(self, wanted: Range, since_ms: int, file_id: int, offset: int) -> AuditFound:
        """Look through one piece: of the newest file, or where the last one ended.

        Raises:
            OSError: the disk does not give it, or it was rotated.
        """
        unwritten = 0 if file_id else self._count_unwritten()
        for _ in range(TRIES):
            files = self._list(since_ms)
            with contextlib.suppress(FileNotFoundError):
                found = self._search(files, wanted, since_ms, file_id, offset)
                # Otherwise the list may have lacked a file, or a name has led to another one.
                if self._list(since_ms) == files:
                    return replace(found, dropped=found.dropped + unwritten)
        raise RotatedError

    def _search(
        self,
        files: list[tuple[int, Path]],
        wanted: Range,
        since_ms: int,
        file_id: int,
        offset: int,
    ) -> AuditFound:
        place = next((at for at, (number, _) in enumerate(files) if number == file_id), None)
        if place is None:
            if file_id:
                raise RotatedError
            if not files:
                return AuditFound([])
            place = 0
        number, path = files[place]
        found = AuditFound([])
        if offset != BEHIND_END:
            found = self._search_file(number, path, offset, wanted, since_ms)
        if found.next_file_id or place + 1 == len(files):
            return found
        return replace(found, next_file_id=files[place + 1][0])

    def _search_file(
        self, number: int, path: Path, offset: int, wanted: Range, since_ms: int
    ) -> AuditFound:
        """One piece. Even the last names this file as the next: its lines may make older files needless."""
        unpacking, until_s = None, self._clock() + PIECE_S
        if path.suffix == ".gz":
            unpacking = self._resume((number, offset))
            if unpacking is None and offset:  # to get there anew costs more than any piece
                until_s = math.inf
            unpacking = unpacking or _Unpacking()
        lines: list[bytes] = []
        dropped, shortened, at = 0, 0, offset
        while True:
            text, is_damaged = _read_step(path, at, unpacking)
            lines += find_changes(text, wanted)
            dropped += count_dropped(text, since_ms)
            shortened += count_shortened(text, wanted, since_ms)
            found = AuditFound(lines, dropped=dropped, shortened=shortened)
            at += len(text)
            if is_damaged or at == offset:
                return replace(found, damaged=path.name if is_damaged else "")
            if len(text) < STEP_BYTES:
                return replace(found, next_file_id=number, next_offset=BEHIND_END)
            if at - offset >= PIECE_BYTES or self._clock() >= until_s:
                if unpacking:
                    self._paused.append(((number, at), unpacking))
                return replace(found, next_file_id=number, next_offset=at)

    def _resume(self, place: tuple[int, int]) -> _Unpacking | None:
        for one in reversed(self._paused):
            if one[0] == place:
                self._paused.remove(one)
                return one[1]
        return None

    def _list(self, since_ms: int) -> list[tuple[int, Path]]:
        """Number and path of each file, the newest first."""
        found = []
        others = _list_rotated(self._path)
        if self._path.is_symlink():
            others += _list_rotated(Path(os.path.realpath(self._path)))
        for path in (self._path, *others):
            try:
                status = path.stat()
            except OSError:
                continue
            is_wanted = stat.S_ISREG(status.st_mode) and status.st_mtime * 1000 >= since_ms
            if is_wanted and not _has_original(path, status):
                number = status.st_ino ^ _hash_head(path) << 31
                # Of two that begin alike, the smaller one may be a part of the other.
                place = _find_begin(path, status), status.st_size, status.st_mtime_ns
                found.append((path == self._path, place, number, path))
        files: dict[int, Path] = {}
        for _, _, number, path in sorted(found, reverse=True):
            files.setdefault(number, path)  # a link is a second name
        return list(files.items())


def _list_rotated(path: Path) -> list[Path]:
    """What is named after a file.

    Raises:
        OSError: its directory cannot be read, which ``glob`` would take for an empty one.
    """
    starts = f"{path.name}.", f"{path.name}-"
    try:
        return [one for one in path.parent.iterdir() if one.name.startswith(starts)]
    except FileNotFoundError:
        return []


def _has_original(path: Path, status: os.stat_result) -> bool:
    """Whether an archive lies beside the file that it is made of: then it may be unfinished.

    A file that is newer than its archive may be unfinished itself, as while gunzip writes it.
    """
    if path.suffix != ".gz":
        return False
    original = path.with_suffix("")
    try:
        other = original.stat()
    except OSError:
        return False
    is_older = stat.S_ISREG(other.st_mode) and other.st_mtime_ns <= status.st_mtime_ns
    return is_older and _read_begin(path) in (b"", _read_begin(original))


def _find_begin(path: Path, status: os.stat_result) -> bytes:
    """The time of a file's first line, or else its own. That is the present for one that was copied."""
    own = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(status.st_mtime))
    return _read_begin(path) or own.encode()


def _read_begin(path: Path) -> bytes:
    """The time of a file's first line, if it can be read."""
    with contextlib.suppress(OSError, EOFError, zlib.error), path.open("rb") as opened:
        file = gzip.GzipFile(fileobj=opened) if path.suffix == ".gz" else opened
        if found := _TIME.search(file.read(BEGIN_BYTES)):
            return found[1]
    return b""


def _hash_head(path: Path) -> int:
    """Tells a file from the deleted one whose inode it got."""
    with contextlib.suppress(OSError), path.open("rb", buffering=0) as file:
        return zlib.crc32(file.read(HEAD_BYTES))
    return 0


def _read_step(path: Path, offset: int, unpacking: _Unpacking | None) -> tuple[bytes, bool]:
    """Whole lines, and whether the file is an archive that cannot be read behind them."""
    if path.suffix in UNREAD_SUFFIXES:
        return b"", True
    pieces: list[bytes] = []
    try:
        with path.open("rb") as opened:
            file = unpacking.go_on_in(opened) if unpacking else opened
            file.seek(offset)
            while len(pieces) * READ_BYTES < STEP_BYTES and (piece := file.read(READ_BYTES)):
                pieces.append(piece)
            if pieces:
                pieces.append(file.readline())
    except (EOFError, zlib.error, gzip.BadGzipFile):
        return b"".join(pieces), True
    return b"".join(pieces), False
