"""A data file that has lost its end, as after a copy that broke off.

LMDB maps the file, so the kernel kills a process that reads a missing page (SIGBUS). The size alone does
not tell: pages that a transaction takes and frees again are counted, but never written. So the missing
pages are looked up in LMDB's list of free ones, which its API does not offer.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from etcdwire.data_classes import frozen
from raftkv.backend.errors import CorruptionError

_FORMAT: Final = 0xBEEFC0DE, 1
"""Magic number and version of the files of LMDB 0.9. Their numbers have the machine's form."""
_HEADER: Final = struct.Struct("N2xHH2x")
"""Of a page: its number, its flags, and the end of the offsets of its nodes."""
_META: Final = struct.Struct("IIPN" + 2 * "I4x5N" + "NN")
_NODE: Final = struct.Struct("IHH")
"""A child's page or a value's size, flags or more bits of that page, and the key's size."""
_NUMBER: Final = struct.Struct("N")
_IS_BRANCH: Final = 1
_HAS_OWN_PAGES: Final = 1


@frozen
class _Commit:
    number: int
    page_bytes: int
    pages_count: int
    free_root: int
    """The first page of the list of free ones; beyond all pages while that is empty."""


def demand_whole(path: Path) -> None:
    """Check a data file before it is mapped. What else is wrong with it is left to LMDB.

    Raises:
        CorruptionError: it lacks a page that is in use.
        OSError: it cannot be read.
    """
    with suppress(FileNotFoundError), path.open("rb", buffering=0) as file:
        descriptor = file.fileno()
        commit = _read_commit(descriptor)
        size_bytes = os.fstat(descriptor).st_size
        if commit is None or _lacks_only_free_pages(descriptor, commit, size_bytes):
            return
        if _read_commit(descriptor) == commit:  # else a member writes it, and may have used them
            raise CorruptionError(
                f"{path} has {size_bytes} bytes instead of {commit.pages_count * commit.page_bytes}: if "
                "it is a copy, copy it again; otherwise replace this member, or restore a snapshot"
            )


def _read_commit(descriptor: int) -> _Commit | None:
    """The later one of the two that the first pages tell of."""
    first = _read_meta(descriptor, 0)
    second = first and _read_meta(descriptor, first.page_bytes)
    return max(first, second, key=lambda commit: commit.number) if first and second else None


def _read_meta(descriptor: int, offset: int) -> _Commit | None:
    data = os.pread(descriptor, _META.size, offset + _HEADER.size)
    if len(data) < _META.size:
        return None
    magic, version, _, _, page_bytes, _, _, _, _, free_root, *_, last, number = _META.unpack(data)
    is_known = (magic, version) == _FORMAT and page_bytes > 0
    return _Commit(number, page_bytes, last + 1, free_root) if is_known else None


def _lacks_only_free_pages(descriptor: int, commit: _Commit, size_bytes: int) -> bool:
    count = size_bytes // commit.page_bytes
    if count >= commit.pages_count:
        return True
    try:
        free = {number for number in _list_free(descriptor, commit, count) if number >= count}
    except struct.error:  # a part of the list is missing itself
        return False
    return len(free) == commit.pages_count - count


def _list_free(descriptor: int, commit: _Commit, count: int) -> Iterator[int]:
    """The free pages, as far as the first ``count`` pages name them."""
    unread, seen = [commit.free_root], set[int]()
    while unread:
        number = unread.pop()
        if number >= count or number in seen:
            continue
        seen.add(number)
        page = os.pread(descriptor, commit.page_bytes, number * commit.page_bytes)
        _, flags, end = _HEADER.unpack_from(page)
        for (offset,) in struct.iter_unpack("H", page[_HEADER.size : end]):
            low, high, key_bytes = _NODE.unpack_from(page, offset)
            if flags & _IS_BRANCH:
                unread.append(low | high << 32)
                continue
            value = page[offset + _NODE.size + key_bytes :]
            if high & _HAS_OWN_PAGES:
                first = min(_NUMBER.unpack_from(value)[0], count)
                value = os.pread(descriptor, low, first * commit.page_bytes + _HEADER.size)
            yield from struct.unpack_from(f"{_NUMBER.unpack_from(value)[0]}N", value, _NUMBER.size)
