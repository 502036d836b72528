"""When revisions were made: what each member notes, and how one asks for it (``raftkv.Usage``).

A slot is a ``Moment``: the revision times two, plus one if it is late (u64), its second (u32), and
a CRC-32 of both. Numbers are big-endian.
"""

from __future__ import annotations

import struct
from typing import Final
from zlib import crc32

from etcdwire.changes.segments import Moment
from etcdwire.data_classes import changeable
from etcdwire.messages import ResponseHeader
from etcdwire.protobuf import Message, of

TIMES_PATH: Final = b"/raftkv.Usage/Times"
_CONTENT: Final = struct.Struct(">QI")
_SLOT: Final = struct.Struct(">QII")
SLOT_BYTES: Final = _SLOT.size
SECOND_MAX: Final = (1 << 32) - 1


@changeable
class TimesRequest(Message):
    """Tell when revisions were made."""


@changeable
class TimesResponse(Message):
    """All that a member knows."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    name: str = of(2, "string")
    """Of the member."""
    slots: bytes = of(3, "bytes")


def pack_moment(moment: Moment) -> bytes:
    """One slot; no clock is before 1970 there, or after 2106."""
    second = min(max(moment.second, 0), SECOND_MAX)
    content = _CONTENT.pack(moment.revision << 1 | moment.is_late, second)
    return content + crc32(content).to_bytes(4, "big")


def unpack_moments(slots: bytes) -> list[Moment]:
    """The moments of consecutive slots.

    What follows a damaged or missing one is late, so the first one is as well.
    """
    found: list[Moment] = []
    is_whole = False
    for number, second, checksum in _SLOT.iter_unpack(slots):
        revision = number >> 1
        is_old = bool(found) and revision < found[-1].revision
        if is_old or crc32(_CONTENT.pack(number, second)) != checksum:
            is_whole = False
            continue
        found.append(Moment(second, revision, not is_whole or bool(number & 1)))
        is_whole = True
    return found


def find_newer_end(slots: bytes, revision: int) -> int:
    """The number of the slot behind the newest one; 0 if none is newer than a revision."""
    end = 0
    for at in reversed(range(0, len(slots), SLOT_BYTES)):  # so few checksums are needed
        found = _SLOT.unpack_from(slots, at)[0] >> 1
        if found > revision and unpack_moments(slots[at : at + SLOT_BYTES]):
            revision, end = found, at // SLOT_BYTES + 1
    return end
