"""Segments: the files of an archive of changes. Each holds some whole revisions, without a gap.

| part | content |
| --- | --- |
| header | magic, format, cluster, first and last revision, first and last time, its own CRC-32 |
| block 0 | the time of each revision, and the time to live of each lease that the changes name |
| other blocks | rows (``changes.rows``) |
| end | SHA-256 of everything before it |

A block is its size, its size as stored, and its content, compressed by zlib. Numbers are big-endian.

Behind its compressed content block 0 may have a link (``make_link``), which begins with a version of its
own. Readers skip a link that they do not know, and the format stays 1: a charm archives with its own
code, but restores with an attached engine, which may be older.
"""

from __future__ import annotations

import hashlib
import re
import struct
import zlib
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from etcdwire import limits
from etcdwire.changes.rows import Row, change_of, decode_rows, encode_rows, revision_of
from etcdwire.data_classes import frozen

BLOCK_BYTES: Final = limits.BLOCK_BYTES
"""The released name."""
FORMAT: Final = 1
LINK_VERSION: Final = b"\x01"
BLOCK_BYTES_MAX: Final = (1 << 30) + (1 << 22)
"""The largest request that a server may take, and what comes before it; a block that claims more is
not unpacked.
"""
SUFFIX: Final = ".changes"
_MAGIC: Final = b"kvchange"
_HEADER: Final = struct.Struct(">8sHQQQQQ")
_CRC: Final = struct.Struct(">I")
HEADER_BYTES: Final = _HEADER.size + _CRC.size
_BLOCK: Final = struct.Struct(">II")
_COUNTS: Final = struct.Struct(">II")
_MOMENT: Final = struct.Struct(">QQ?")
_LEASE: Final = struct.Struct(">qq")
_HASH_BYTES: Final = 32
_LEVEL: Final = 1
"""zlib's fastest: the archiver shares its machine with a member."""
_NAME: Final = re.compile(r"(\d{16})-(\d{16})" + re.escape(SUFFIX))

LinkCheck = Callable[[bytes], bool | None]
"""Whether a link is that of a snapshot's last revision; nothing if the snapshot does not tell."""


class SegmentError(ValueError):
    """A file that is no whole segment; the text continues its name."""


class Moment(NamedTuple):
    """When changes were seen."""

    second: int
    """Since 1970; they were seen within it."""
    revision: int
    """The last one of them."""
    is_late: bool = False
    """They had been made while nobody watched: at any time since the moment before."""


class Span(NamedTuple):
    """The revisions that a segment holds, as its name says."""

    first: int
    last: int


@frozen
class Header:
    """What the beginning of a segment says."""

    cluster_id: int
    first: int
    last: int
    first_second: int
    last_second: int
    """The earliest and the latest: a calendar may have been set back between its changes."""


@frozen
class Segment:
    """A verified segment."""

    header: Header
    moments: tuple[Moment, ...]
    leases: Mapping[int, int]
    """Granted seconds by lease; 0 for one that had ended before it was asked for."""
    blocks: tuple[bytes, ...]
    """Rows, as they are stored."""
    link: bytes = b""
    """To the revision before its first one; empty if the archiver did not know that."""

    def follows(self, earlier: Segment) -> bool:
        """Whether it may be of one history with a segment that ends before it, or within it.

        Raises:
            SegmentError: the rows of one are not what its header says.
        """
        revision = earlier.header.last
        if self.header.first > revision:
            return not self.link or self.link == make_link(earlier.rows(), revision)
        return make_link(self.rows(), revision) == make_link(earlier.rows(), revision)

    def read_last(self) -> list[Row]:
        """The rows of the last revision."""
        return [row for row in self.rows() if revision_of(row) == self.header.last]

    def rows(self) -> Iterator[Row]:
        """All rows, a block in memory at a time.

        Raises:
            SegmentError: they are not what the header says.
        """
        revision = self.header.first
        for block in self.blocks:
            for row in decode_rows(_unpack(block)[0]):
                if revision_of(row) != revision:
                    revision += 1
                    if revision_of(row) != revision:
                        raise SegmentError(f"lacks revision {revision}")
                yield row
        if revision != self.header.last:
            raise SegmentError(f"ends at revision {revision}, not at {self.header.last}")


class SegmentBuilder:
    """A segment that grows. What is complete of it is compressed at once."""

    def __init__(self, cluster_id: int, link: bytes = b"") -> None:
        self.cluster_id = cluster_id
        self._link = link
        self.first = 0
        self.last = 0
        self.size_bytes = 0
        """Of all rows, before compression."""
        self._moments: list[Moment] = []
        self._blocks: list[bytes] = []
        self._open: list[bytes] = []
        self._open_bytes = 0

    def add(self, rows: Sequence[Row], second: int, *, is_late: bool = False) -> None:
        """Add whole revisions that follow those before; after a second that goes back they are late."""
        self.first = self.first or revision_of(rows[0])
        self.last = revision_of(rows[-1])
        moment = Moment(second, self.last, is_late)
        if self._moments and self._moments[-1][::2] == moment[::2]:
            self._moments.pop()
        self._moments.append(moment)
        for row in rows:
            piece = encode_rows((row,))
            self._open.append(piece)
            self._open_bytes += len(piece)
            if self._open_bytes >= limits.BLOCK_BYTES:
                self._close_block()

    def join(self, segment: Segment) -> None:
        """Add a whole segment that follows what is there; its rows stay compressed.

        Raises:
            SegmentError: it does not follow.
        """
        header = segment.header
        if self.last and header.first != self.last + 1:
            raise SegmentError(f"begins at revision {header.first}, not at {self.last + 1}")
        if not self.first:
            self.first, self._link = header.first, segment.link
        self.last = header.last
        self._moments += segment.moments
        self._blocks += segment.blocks

    def _close_block(self) -> None:
        self._blocks.append(_pack(b"".join(self._open)))
        self.size_bytes += self._open_bytes
        self._open.clear()
        self._open_bytes = 0

    def finish(self, leases: Mapping[int, int]) -> bytes:
        """The segment's bytes; see ``Segment.leases``."""
        if self._open:
            self._close_block()
        index = [_COUNTS.pack(len(self._moments), len(leases))]
        index += [_MOMENT.pack(*moment) for moment in self._moments]
        index += [_LEASE.pack(*lease) for lease in sorted(leases.items())]
        seconds = min(self._moments).second, max(self._moments).second
        head = _HEADER.pack(_MAGIC, FORMAT, self.cluster_id, self.first, self.last, *seconds)
        first_block = _pack(b"".join(index), self._link)
        parts = [head, _CRC.pack(zlib.crc32(head)), first_block, *self._blocks]
        digest = hashlib.sha256()
        for part in parts:
            digest.update(part)
        return b"".join((*parts, digest.digest()))


def cut_segment(segment: Segment, last: int) -> bytes:
    """The bytes of a segment that ends at an earlier one of its revisions.

    Raises:
        SegmentError: its rows are not what its header says.
    """
    builder = SegmentBuilder(segment.header.cluster_id, segment.link)
    for revision, rows in groupby(segment.rows(), revision_of):
        if revision > last:
            break
        moment = segment.moments[bisect_left(segment.moments, revision, key=lambda one: one[1])]
        builder.add(list(rows), moment.second, is_late=moment.is_late)
    return builder.finish(segment.leases)


def make_link(rows: Iterable[Row], revision: int) -> bytes:
    """The SHA-256 of the changes of a revision, in any order; empty if it is not among the rows.

    A cluster that is rebuilt keeps its ID and uses revisions again, so names do not tell whether two
    segments are of one history.
    """
    changes = sorted(change_of(row) for row in rows if revision_of(row) == revision)
    return LINK_VERSION + hashlib.sha256(encode_rows(changes)).digest() if changes else b""


def add_leases(leases: dict[int, int], later: Mapping[int, int]) -> None:
    """Add the ``leases`` of a later segment: it counts, unless a lease had ended before."""
    for lease, time in later.items():
        if time or lease not in leases:
            leases[lease] = time


def name_segment(first: int, last: int) -> str:
    """The name of a file with these revisions. Two archivers that saw the same give the same."""
    return f"{first:016d}-{last:016d}{SUFFIX}"


def parse_name(name: str) -> Span | None:
    """The revisions that a name says; nothing for another file's name."""
    match = _NAME.fullmatch(name)
    return Span(int(match[1]), int(match[2])) if match else None


def decode_header(data: bytes) -> Header:
    """Read the first ``HEADER_BYTES`` of a segment.

    Raises:
        SegmentError: damaged, of a newer version, or something else.
    """
    if not data.startswith(_MAGIC):
        raise SegmentError("is no segment of changes")
    if len(data) < HEADER_BYTES:
        raise SegmentError("is cut short")
    _, version, cluster_id, first, last, first_second, last_second = _HEADER.unpack_from(data)
    if _CRC.unpack_from(data, _HEADER.size)[0] != zlib.crc32(data[: _HEADER.size]):
        raise SegmentError("is damaged: the checksum of its header does not match")
    if version > FORMAT:
        raise SegmentError(f"was written by a newer version (format {version})")
    return Header(cluster_id, first, last, first_second, last_second)


def decode_segment(data: bytes) -> Segment:
    """Verify a segment and read all but its rows.

    Raises:
        SegmentError: damaged, cut short, or no segment.
    """
    header = decode_header(data)
    end = len(data) - _HASH_BYTES
    if end < HEADER_BYTES or hashlib.sha256(memoryview(data)[:end]).digest() != data[end:]:
        raise SegmentError("is damaged or cut short: its checksum does not match")
    index, *blocks = _split(data, end)
    raw, behind = _unpack(index)
    link = behind if behind.startswith(LINK_VERSION) else b""
    moments_count, leases_count = _COUNTS.unpack_from(raw)
    leases_at = _COUNTS.size + moments_count * _MOMENT.size
    if leases_at + leases_count * _LEASE.size != len(raw) or not moments_count:
        raise SegmentError("is damaged: its index has another size")
    moments = map(Moment._make, _MOMENT.iter_unpack(raw[_COUNTS.size : leases_at]))
    leases = dict(_LEASE.iter_unpack(raw[leases_at:]))
    return Segment(header, tuple(moments), leases, tuple(blocks), link)


def _split(data: bytes, end: int) -> list[bytes]:
    """All blocks, still compressed; at least one."""
    blocks: list[bytes] = []
    at = HEADER_BYTES
    while at < end or not blocks:
        if at + _BLOCK.size > end:
            raise SegmentError("is damaged: a block is cut short")
        stop = at + _BLOCK.size + _BLOCK.unpack_from(data, at)[1]
        if stop > end:
            raise SegmentError("is damaged: a block is cut short")
        blocks.append(data[at:stop])
        at = stop
    return blocks


def _pack(content: bytes, behind: bytes = b"") -> bytes:
    stored = zlib.compress(content, _LEVEL) + behind
    return _BLOCK.pack(len(content), len(stored)) + stored


def _unpack(block: bytes) -> tuple[bytes, bytes]:
    """The content of a block, of which never more than it claims is unpacked, and what is behind it.

    Raises:
        SegmentError: it claims too much, or another size than it has.
    """
    size = _BLOCK.unpack_from(block)[0]
    if not _COUNTS.size <= size <= BLOCK_BYTES_MAX:
        raise SegmentError(f"is damaged: it has a block of {size} bytes")
    unpacking = zlib.decompressobj()
    try:
        content = unpacking.decompress(block[_BLOCK.size :], size)
        is_whole = len(content) == size and not unpacking.decompress(unpacking.unconsumed_tail, 1)
    except zlib.error as error:
        raise SegmentError(f"is damaged: {error}") from None
    if not is_whole:
        raise SegmentError("is damaged: a block has another size than it says")
    return content, unpacking.unused_data
