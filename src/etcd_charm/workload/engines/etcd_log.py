"""Where the write-ahead log of a stopped etcd ends, and how a forced start comes to keep all of it.

An etcd that was started without a quorum answers no client, so only its files can say.

A forced start cuts off what is above the commit index in the log. etcd does not sync that index, so
after a crash its database may have entries that are cut off. Members that join then replay the log,
and differ from the survivor for ever. So the index is set to the end of the log before (ADR 11).

A forced start of a learner removes all voters, and etcd then panics at every start. So the log gets a
promotion of its member first. etcd skips that entry if the member votes already.

A segment is a sequence of frames (etcd's server/storage/wal/encoder.go): eight bytes, little endian,
then a record in protobuf, then padding. The lower seven bytes are the length of the record, and the
lowest three bits of the eighth that of the padding. Zeros follow the last frame. Each record has the
CRC-32C of the data of all records up to itself.
"""

from __future__ import annotations

import json
import os
from dataclasses import field
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Final

from etcd_charm.cluster.identity import Identity
from etcd_charm.cluster.operations.rebuild.state import LogPosition
from etcdwire.data_classes import changeable
from etcdwire.protobuf import DecodeError, Message, decode, encode, of

HEAD_BYTES: Final = 8
SECTOR_BYTES: Final = 512
"""What a disk writes whole or not at all."""
RECORD_BYTES_MAX: Final = 10 << 20
"""etcd 3.4 reads no longer record, and the charm lets no version write one."""
METADATA, ENTRY, STATE, SNAPSHOT = 1, 2, 3, 5
"""Kinds of records."""
CHANGE_OF_MEMBERS: Final = 1
"""A kind of entry."""
ADDITION, REMOVAL = 0, 1
"""Kinds of such changes. A promotion is an addition whose context says so."""
SEGMENTS_READ: Final = 2
"""The last one may have no entry yet. Each begins with the member's id and state."""
TERM_LEAP: Final = 1_000_000
"""The lost members may have had later elections. Their storage must not win the next rebuild."""
_CASTAGNOLI: Final = 0x82F63B78
_ALL_BITS: Final = 0xFFFFFFFF


@changeable
class _Record(Message):
    kind: int = of(1, "int64")
    crc: int = of(2, "uint32")
    data: bytes = of(3, "bytes")


@changeable
class _Metadata(Message):
    member_id: int = of(1, "uint64")
    cluster_id: int = of(2, "uint64")


@changeable
class _Entry(Message):
    kind: int = of(1, "int64")
    term: int = of(2, "uint64")
    index: int = of(3, "uint64")
    data: bytes = of(4, "bytes")


@changeable
class _Change(Message):
    kind: int = of(2, "int64")
    member_id: int = of(3, "uint64")
    context: bytes = of(4, "bytes")


@changeable
class _State(Message):
    term: int = of(1, "uint64")
    vote: int = of(2, "uint64")
    commit: int = of(3, "uint64")


@changeable
class _Snapshot(Message):
    index: int = of(1, "uint64")
    term: int = of(2, "uint64")


@changeable
class _Log:
    """What the records up to an offset in the last segment say."""

    member_id: int = 0
    identity: Identity | None = None
    """Only if its record has the right checksum."""
    state: _State = field(default_factory=_State)
    last_entry: LogPosition = field(default_factory=LogPosition)
    snapshots: tuple[LogPosition, ...] = ()
    removals: tuple[int, ...] = ()
    """Indexes of the entries that remove this very member."""
    crc: int = 0
    offset: int = 0
    is_damaged: bool = False
    """What follows is neither the end nor torn."""

    @property
    def end(self) -> LogPosition:
        """The last entry, or a snapshot from the leader that took the place of all entries."""
        taken = (one for one in self.snapshots if one.index <= self.state.commit)
        return max((self.last_entry, *taken))

    def add(self, record: _Record) -> None:
        """Take note of the next record."""
        if record.kind == METADATA:
            metadata = decode(_Metadata, record.data)
            self.member_id = metadata.member_id
            if record.crc == _continue_crc(self.crc, record.data):
                self.identity = Identity(metadata.cluster_id, metadata.member_id)
        elif record.kind == STATE:
            self.state = decode(_State, record.data)
        elif record.kind == SNAPSHOT:
            snapshot = decode(_Snapshot, record.data)
            self.snapshots += (LogPosition(snapshot.term, snapshot.index),)
        elif record.kind == ENTRY:
            entry = decode(_Entry, record.data)  # replaces all from its index on
            self.last_entry = LogPosition(entry.term, entry.index)
            self.removals = tuple(index for index in self.removals if index < entry.index)
            own = _Change(REMOVAL, self.member_id)
            if entry.kind == CHANGE_OF_MEMBERS and decode(_Change, entry.data) == own:
                self.removals += (entry.index,)
        self.crc = record.crc


def list_segments(data: Path) -> list[Path]:
    """Return the files of the log in a data directory, the oldest first."""
    return sorted((data / "member/wal").glob("*.wal"))


def decode_identity(head: bytes) -> Identity | None:
    """Return the IDs in the first bytes of a segment; `None` if they are damaged."""
    log = _Log()
    _read_segment(head, log)
    return log.identity


def read_end(data: Path) -> LogPosition:
    """Return where the log ends, without what a loss of power has torn."""
    return _read_log(data).end


def commit_all(data: Path) -> None:
    """Record all entries as committed, up to one that would remove this member, and then its promotion.

    The term rises. A damaged log stays as it is, for etcd to refuse.
    """
    log = _read_log(data)
    if log.is_damaged or not log.end.index:
        return
    before_removal = (index - 1 for index in log.removals if index > log.state.commit)
    index = max(log.state.commit, min((log.end.index, *before_removal))) + 1
    term = max(log.state.term, log.end.term) + TERM_LEAP
    context = json.dumps({"id": log.member_id, "isPromote": True}).encode()
    promotion = encode(_Change(ADDITION, log.member_id, context))
    frames, crc = b"", log.crc
    for kind, content in (
        (ENTRY, encode(_Entry(CHANGE_OF_MEMBERS, term, index, promotion))),
        (STATE, encode(_State(term, log.state.vote, index))),
    ):
        crc = _continue_crc(crc, content)
        frames += _frame(_Record(kind, crc, content))
    last = list_segments(data)[-1]
    with last.open("r+b") as stream:
        stream.seek(log.offset)
        if torn := stream.read().rstrip(b"\0"):  # etcd too cuts that off, and keeps a copy
            last.with_suffix(f".{log.offset}.torn").write_bytes(torn)
        stream.truncate(log.offset)
        stream.seek(log.offset)
        stream.write(frames)
        stream.flush()
        os.fsync(stream.fileno())


def _frame(record: _Record) -> bytes:
    body = encode(record)
    padding = -len(body) % HEAD_BYTES
    head = len(body).to_bytes(7, "little") + bytes([0x80 | padding if padding else 0])
    return head + body + bytes(padding)


def _read_log(data: Path) -> _Log:
    log = _Log()
    for path in list_segments(data)[-SEGMENTS_READ:]:
        _read_segment(path.read_bytes(), log)
    return log


def _read_segment(segment: bytes, log: _Log) -> None:
    log.offset = 0
    while (start := log.offset + HEAD_BYTES) <= len(segment):
        length = int.from_bytes(segment[log.offset : start - 1], "little")
        stop = start + length + (segment[start - 1] & 7)
        if not length or stop > len(segment):
            log.is_damaged |= length > RECORD_BYTES_MAX
            return
        may_be_torn = _has_empty_sector(segment, start, stop)
        try:
            record = decode(_Record, segment[start : start + length])
            if may_be_torn and record.crc != _continue_crc(log.crc, record.data):
                return
            log.add(record)
        except DecodeError:
            log.is_damaged |= not may_be_torn
            return
        log.offset = stop


def _has_empty_sector(segment: bytes, start: int, stop: int) -> bool:
    """Whether these bytes are all zero within one sector: only then is a checksum worth its time."""
    borders = range(start - start % SECTOR_BYTES + SECTOR_BYTES, stop, SECTOR_BYTES)
    return not all(any(segment[low:high]) for low, high in pairwise((start, *borders, stop)))


@cache
def _make_crc_table() -> tuple[int, ...]:
    table = list(range(256))
    for _ in range(8):
        table = [value >> 1 ^ (_CASTAGNOLI if value & 1 else 0) for value in table]
    return tuple(table)


def _continue_crc(crc: int, data: bytes) -> int:
    """The library crc32c comes with raftkvd, not with the charm."""
    table = _make_crc_table()
    crc ^= _ALL_BITS
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ _ALL_BITS
