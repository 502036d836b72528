"""Messages of ``raftkv.Usage/Audit``: searching a member's audit log."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from typing import Any, Final

from etcdwire.data_classes import changeable
from etcdwire.messages import ResponseHeader
from etcdwire.protobuf import Message, of

AUDIT_PATH: Final = b"/raftkv.Usage/Audit"


@changeable
class AuditRequest(Message):
    """Look through a piece of the log, from the newest file to the oldest."""

    key: bytes = of(1, "bytes")
    range_end: bytes = of(2, "bytes")
    since_ms: int = of(3, "int64")
    """Older files are left out."""
    limit: int = of(4, "int64")
    """So many lines at most, the newest of the piece; 0 for all."""
    file_id: int = of(5, "uint64")
    """Where to go on: what the last answer said; 0 for the newest file."""
    offset: int = of(6, "int64")


@changeable
class AuditResponse(Message):
    """Lines of JSON, the oldest first, and where the next request goes on; 0 at the end."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    name: str = of(2, "string")
    """The member's."""
    lines: list[bytes] = of(3, "repeated bytes")
    next_file_id: int = of(4, "uint64")
    next_offset: int = of(5, "int64")
    damaged: str = of(6, "string")
    """The name of a file of which only a part could be read."""
    dropped: int = of(7, "int64")
    """Requests that were not logged, as lines of this piece say since the time that was asked for."""
    shortened: int = of(8, "int64")
    """Lines since then in which an earlier release may have left out a wanted key."""


def read_range(fields: Mapping[str, Any]) -> tuple[bytes, bytes]:
    """The key and the end that a line of the log, or one of its changes, names."""

    def read(name: str) -> bytes:
        if f"{name}_base64" in fields:
            return base64.b64decode(fields[f"{name}_base64"])
        return str(fields.get(name, "")).encode("utf-8", "surrogateescape")

    return read("key"), read("range_end")


def has_overlap(one: tuple[bytes, bytes], other: tuple[bytes, bytes]) -> bool:
    """Whether a key may be in both."""
    return _begins_before_end(one[0], other) and _begins_before_end(other[0], one)


def _begins_before_end(key: bytes, one: tuple[bytes, bytes]) -> bool:
    """An empty end is one key alone, a zero byte none at all."""
    start, end = one
    return end == b"\0" or (key < end if end else key <= start)
