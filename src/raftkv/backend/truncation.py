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

from raftkv.backend.errors import CorruptionError
from raftkv.backend.file_format import (
    BRANCH,
    HAS_OWN_PAGES,
    HEADER,
    NODE,
    NUMBER,
    Commit,
    read_meta,
)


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


def _read_commit(descriptor: int) -> Commit | None:
    """The later one of the two that the first pages tell of."""
    first = read_meta(descriptor, 0)
    second = first and read_meta(descriptor, first.page_bytes)
    return max(first, second, key=lambda commit: commit.number) if first and second else None


def _lacks_only_free_pages(descriptor: int, commit: Commit, size_bytes: int) -> bool:
    count = size_bytes // commit.page_bytes
    if count >= commit.pages_count:
        return True
    try:
        free = {number for number in _list_free(descriptor, commit, count) if number >= count}
    except struct.error:  # a part of the list is missing itself
        return False
    return len(free) == commit.pages_count - count


def _list_free(descriptor: int, commit: Commit, count: int) -> Iterator[int]:
    """The free pages, as far as the first ``count`` pages name them."""
    unread, seen = [commit.free.root], set[int]()
    while unread:
        number = unread.pop()
        if number >= count or number in seen:
            continue
        seen.add(number)
        page = os.pread(descriptor, commit.page_bytes, number * commit.page_bytes)
        _, flags, end, _ = HEADER.unpack_from(page)
        for (offset,) in struct.iter_unpack("H", page[HEADER.size : end]):
            low, high, key_bytes = NODE.unpack_from(page, offset)
            if flags & BRANCH:
                unread.append(low | high << 32)
                continue
            value = page[offset + NODE.size + key_bytes :]
            if high & HAS_OWN_PAGES:
                first = min(NUMBER.unpack_from(value)[0], count)
                value = os.pread(descriptor, low, first * commit.page_bytes + HEADER.size)
            yield from struct.unpack_from(f"{NUMBER.unpack_from(value)[0]}N", value, NUMBER.size)
