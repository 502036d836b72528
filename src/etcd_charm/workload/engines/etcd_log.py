"""How far the write-ahead log of a stopped etcd is committed.

An etcd that was started without a quorum answers no client, so only its files can say.

A segment is a sequence of frames (etcd's server/storage/wal/encoder.go): eight bytes, little endian,
then a record in protobuf, then padding. The lower seven bytes are the length of the record, and the
lowest three bits of the eighth that of the padding. Zeros follow the last frame.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.protobuf import DecodeError, Message, decode, of

HEAD_BYTES: Final = 8
STATE: Final = 3
"""The kind of record that holds term, vote and commit index."""
STATE_BYTES_MAX: Final = 64
"""Longer records are entries, and are not read."""


@changeable
class _Record(Message):
    kind: int = of(1, "int64")
    data: bytes = of(3, "bytes")


@changeable
class _State(Message):
    commit: int = of(3, "uint64")


def read_committed(data: Path) -> int:
    """Return the commit index in a data directory; 0 if it has none."""
    newest_first = sorted((data / "member/wal").glob("*.wal"), reverse=True)
    return next(filter(None, map(_read_segment, newest_first)), 0)


def _read_segment(path: Path) -> int:
    """Return the highest commit index before the end, or before what a loss of power has torn."""
    committed, size = 0, path.stat().st_size
    with path.open("rb") as stream:
        while len(head := stream.read(HEAD_BYTES)) == HEAD_BYTES:
            length, padding = int.from_bytes(head[:-1], "little"), head[-1] & 7
            if not 0 < length <= size - stream.tell():
                break
            if length > STATE_BYTES_MAX:
                stream.seek(length + padding, os.SEEK_CUR)
                continue
            try:
                record = decode(_Record, stream.read(length + padding)[:length])
                if record.kind == STATE:
                    committed = max(committed, decode(_State, record.data).commit)
            except DecodeError:
                break
    return committed
