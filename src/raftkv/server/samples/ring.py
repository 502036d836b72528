"""Files of fixed size, and in one of them the samples of the last day.

A sample's slot follows from its time, so nothing else has to be written, and a restart goes on by
itself. A slot is length u16, CRC u32 and the sample; what is torn is no sample. A slot that a
day skips keeps an older one.
"""

from __future__ import annotations

import os
import struct
from itertools import islice
from pathlib import Path
from typing import Final
from zlib import crc32

from etcdwire.own_services.samples import MemberSample
from etcdwire.protobuf import DecodeError, decode, decode_varint, encode

SLOT_BYTES: Final = 512
DAY_MS: Final = 86_400_000
_HEAD: Final = struct.Struct(">HI")


class Ring:
    """Numbered slots in a file. A new one takes the place of the one that many numbers before."""

    def __init__(self, path: Path, slot_bytes: int, count: int) -> None:
        """Open it, or make it.

        Raises:
            OSError: it cannot be opened.
        """
        self.count = count
        self._slot_bytes = slot_bytes
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)

    def write(self, number: int, slot: bytes) -> None:
        """Write one.

        Raises:
            OSError: the disk is full or fails.
        """
        os.pwrite(self._file, slot, number % self.count * self._slot_bytes)

    def read(self, first: int, end: int) -> bytes:
        """Slots in order. An empty one stands for those behind the file's end, as on a full disk."""
        first = max(first, end - self.count)
        begin = first % self.count
        until_end = min(end - first, self.count - begin)
        data = self._read_slots(begin, until_end)
        return data + self._read_slots(0, end - first - until_end)

    def _read_slots(self, begin: int, count: int) -> bytes:
        size = self._slot_bytes
        data = os.pread(self._file, count * size, begin * size)
        return data.ljust(min(len(data) // size + 1, count) * size, b"\0")

    def clear(self) -> None:
        """Forget all.

        Raises:
            OSError: the disk fails.
        """
        os.ftruncate(self._file, 0)

    def close(self) -> None:
        os.close(self._file)


def pack(sample: MemberSample) -> bytes:
    """A slot's content. What does not fit is left out: methods first, then the fastest peers."""
    while len(data := encode(sample)) > SLOT_BYTES - _HEAD.size:
        if sample.calls:
            sample.calls.pop()
        else:
            sample.peers.remove(min(sample.peers, key=lambda p: (bool(p.trouble), p.mean_us)))
    return (_HEAD.pack(len(data), crc32(data)) + data).ljust(SLOT_BYTES, b"\0")


def unpack(slot: bytes) -> MemberSample | None:
    """The sample of a slot; None where there is none."""
    if len(slot) < _HEAD.size:
        return None
    size, checksum = _HEAD.unpack_from(slot)
    data = slot[_HEAD.size : _HEAD.size + size]
    if not size or len(data) != size or crc32(data) != checksum:
        return None
    try:
        return decode(MemberSample, data)
    except DecodeError:
        return None


def _peek_ms(slot: bytes) -> int:
    """When the sample of a slot ended, which is its first field; any number where there is none."""
    try:
        return decode_varint(slot, _HEAD.size + 1)[0]
    except DecodeError:
        return 0


class SampleRing:
    """Samples by the time when they ended."""

    def __init__(self, path: Path, interval_ms: int) -> None:
        """Open it, or make it.

        Raises:
            OSError: it cannot be opened.
        """
        self._interval_ms = interval_ms
        self._ring = Ring(path, SLOT_BYTES, DAY_MS // interval_ms)

    def write(self, ended_ms: int, slot: bytes) -> None:
        """Keep a packed sample in place of the one of a day ago.

        Raises:
            OSError: the disk is full or fails.
        """
        self._ring.write(ended_ms // self._interval_ms, slot)

    def read(self, after_ms: int, until_ms: int, limit: int | None = None) -> list[MemberSample]:
        """Samples that ended after one time and not after another: the oldest so many, in order.

        Only those are decoded: a day of them takes the member a second.
        """
        data = self._ring.read(after_ms // self._interval_ms, until_ms // self._interval_ms + 1)
        slots = (data[at : at + SLOT_BYTES] for at in range(0, len(data), SLOT_BYTES))
        wanted = sorted(
            (ms, slot) for slot in slots if after_ms < (ms := _peek_ms(slot)) <= until_ms
        )
        samples = (unpack(slot) for _, slot in wanted)
        return list(islice((one for one in samples if one is not None), limit))

    def close(self) -> None:
        self._ring.close()
