"""The first bytes of a member's log segments, where both engines name the cluster and the member."""

import struct
import zlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from etcd_charm.cluster.identity import Identity

HEAD_BYTES: Final = 256
_RAFTKV_HEAD: Final = struct.Struct("<I13xHQQ8x")
"""Checksum, log format, cluster ID and member ID of a `SEGMENT` record: see `raftkv.log.record`."""
_RAFTKV_FORMAT: Final = 1


def read_all(data: Path) -> Iterator[bytes]:
    """Yield the head of each segment, the newest first. A running member may delete some meanwhile."""
    for segment in sorted(data.glob("member/wal/*.wal"), reverse=True):
        with suppress(OSError), segment.open("rb") as stream:
            yield stream.read(HEAD_BYTES)


def decode_raftkv(head: bytes) -> Identity | None:
    """Return the IDs in the head of a segment of raftkvd; `None` if it is damaged or another format."""
    if len(head) < _RAFTKV_HEAD.size:
        return None
    checksum, log_format, cluster_id, member_id = _RAFTKV_HEAD.unpack_from(head)
    is_sound = log_format == _RAFTKV_FORMAT and checksum == zlib.crc32(head[4 : _RAFTKV_HEAD.size])
    return Identity(cluster_id, member_id) if is_sound else None
