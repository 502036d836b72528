"""Reading a bbolt database that may come from anywhere: every offset is checked before it is used.

A hostile file gets ``DamagedDatabaseError``: no page is visited twice, no tree is deeper than
``DEPTH_MAX``, nothing outside the file is read, and memory stays at one path from root to leaf.
"""

from __future__ import annotations

import mmap
import operator
from collections import deque
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from types import TracebackType
from typing import Final, NamedTuple

from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.bbolt.layout import (
    BRANCH,
    BRANCH_ELEMENT,
    BUCKET,
    CHECKSUM,
    IS_BUCKET,
    LEAF,
    LEAF_ELEMENT,
    MAGIC,
    META,
    META_BODY,
    PAGE,
    VERSION,
    checksum,
)

DEPTH_MAX: Final = 64
PAGE_BYTES_MIN: Final = 512
PAGE_BYTES_MAX: Final = 1 << 20
_META_AT: Final = PAGE.size
_Element = tuple[bytes, bytes, int]
"""One row of a leaf: its key, its value and its flags."""
_KEY_AND_VALUE: Final = operator.itemgetter(0, 1)


class _Meta(NamedTuple):
    page_bytes: int
    root: int
    pages_count: int
    transaction_id: int


def is_database(head: bytes) -> bool:
    """Whether a file that begins like this (at least 20 bytes) says to be a bbolt database."""
    return int.from_bytes(head[_META_AT : _META_AT + 4], "little") == MAGIC


class Database:
    """An open database; a context manager."""

    def __init__(self, path: Path, size_bytes: int | None = None) -> None:
        """Open for reading.

        Args:
            path: the file.
            size_bytes: how much of it is the database (a snapshot has a hash behind it).

        Raises:
            DamagedDatabaseError: no valid meta page.
            OSError: the file cannot be read.
        """
        self._path = path
        with path.open("rb") as file:
            whole = file.seek(0, 2)
            self._size = whole if size_bytes is None else min(size_bytes, whole)
            if self._size < 2 * PAGE_BYTES_MIN:
                raise self._damaged(f"{self._size} bytes are too few")
            self._data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
        self._meta = self._find_meta()

    def __enter__(self) -> Database:  # noqa: PYI034 - Self needs Python 3.11
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._data.close()

    @property
    def has_commits(self) -> bool:
        """Whether bbolt itself has written to it. Our writer leaves the transaction ids 0 and 1."""
        return self._meta.transaction_id > 1

    def check(self) -> None:
        """Read every page of the top-level buckets.

        Raises:
            DamagedDatabaseError: the file is truncated, or a page is damaged.
        """
        needed_bytes = self._meta.pages_count * self._meta.page_bytes
        if self._size < needed_bytes:
            raise self._damaged(f"truncated to {self._size} of {needed_bytes} bytes")
        for name in self.bucket_names():
            deque(self.rows(name), maxlen=0)

    def bucket_names(self) -> list[bytes]:
        """The top-level buckets."""
        return [name for name, _ in self._list_buckets()]

    def rows(self, bucket: bytes) -> Iterator[tuple[bytes, bytes]]:
        """All rows of a top-level bucket in order; none when there is no such bucket.

        Raises:
            DamagedDatabaseError: while iterating.
        """
        return map(_KEY_AND_VALUE, chain.from_iterable(self._walk_bucket(bucket)))

    # --- meta -------------------------------------------------------------------------------

    def _damaged(self, text: str) -> DamagedDatabaseError:
        return DamagedDatabaseError(f"{self._path}: {text}")

    def _find_meta(self) -> _Meta:
        """The valid meta with the higher transaction id; the second's place depends on the first,
        so the page sizes are tried in turn when that one is damaged.

        Behind the second one lie clients' values, which may look like anything.
        """
        found = [meta for meta in (self._read_meta(0),) if meta is not None]
        size, last = (found[0].page_bytes,) * 2 if found else (PAGE_BYTES_MIN, PAGE_BYTES_MAX)
        while size <= last:
            meta = self._read_meta(size)
            if meta is not None and meta.page_bytes == size:
                found.append(meta)
                break
            size *= 2
        if not found:
            raise self._damaged("no valid meta page: not a bbolt database, or a damaged one")
        return max(found, key=lambda meta: meta.transaction_id)

    def _read_meta(self, offset: int) -> _Meta | None:
        end = offset + PAGE.size + META_BODY.size + CHECKSUM.size
        if end > self._size:
            return None
        _, flags, _, _ = PAGE.unpack_from(self._data, offset)
        body = self._data[offset + PAGE.size : end - CHECKSUM.size]
        magic, version, page_bytes, _, root, _, _, pages, transaction = META_BODY.unpack(body)
        (expected,) = CHECKSUM.unpack_from(self._data, end - CHECKSUM.size)
        if magic != MAGIC or not flags & META or checksum(body) != expected:
            return None
        if version != VERSION:
            raise self._damaged(f"version {version} of bbolt's form is unknown")
        is_power = page_bytes & (page_bytes - 1) == 0
        if not is_power or not PAGE_BYTES_MIN <= page_bytes <= PAGE_BYTES_MAX:
            raise self._damaged(f"a page size of {page_bytes} bytes")
        return _Meta(page_bytes, root, pages, transaction)

    # --- trees ------------------------------------------------------------------------------

    def _list_buckets(self) -> Iterator[tuple[bytes, bytes]]:
        for name, value, flags in chain.from_iterable(self._walk(self._meta.root)):
            if flags & IS_BUCKET:
                yield name, value

    def _walk_bucket(self, bucket: bytes) -> Iterator[list[_Element]]:
        value = next((value for name, value in self._list_buckets() if name == bucket), None)
        if value is None:
            return
        if len(value) < BUCKET.size:
            raise self._damaged("a bucket of less than 16 bytes")
        root, _ = BUCKET.unpack_from(value)
        if root:
            yield from self._walk(root)
        else:
            yield self._read_leaf(value[BUCKET.size :], "inline bucket")

    def _walk(self, root: int) -> Iterator[list[_Element]]:
        """All leaves below a page, in order; the path is kept by hand, never by recursion."""
        seen: set[int] = set()
        path: list[Iterator[int]] = [iter((root,))]
        last: bytes | None = None
        while path:
            page_id = next(path[-1], None)
            if page_id is None:
                path.pop()
                continue
            if page_id in seen:
                raise self._damaged(f"page {page_id} is reached twice")
            seen.add(page_id)
            page = self._read_page(page_id)
            _, flags, _, _ = PAGE.unpack_from(page)
            where = f"page {page_id}"
            if flags & BRANCH:
                if len(path) > DEPTH_MAX:
                    raise self._damaged(f"the tree is deeper than {DEPTH_MAX}")
                path.append(iter(self._read_branch(page, where)))
            elif flags & LEAF:
                leaf = self._read_leaf(page, where)
                for key, _, _ in leaf:
                    if last is not None and key <= last:
                        raise self._damaged(f"{where}: keys are not in order")
                    last = key
                yield leaf
            else:
                raise self._damaged(f"{where} is neither branch nor leaf")

    def _read_page(self, page_id: int) -> bytes:
        meta = self._meta
        start = page_id * meta.page_bytes
        if not 2 <= page_id < meta.pages_count or start + meta.page_bytes > self._size:
            raise self._damaged(f"page {page_id} lies outside the file")
        own_id, _, _, overflow = PAGE.unpack_from(self._data, start)
        end = start + (overflow + 1) * meta.page_bytes
        if own_id != page_id:
            raise self._damaged(f"page {page_id} says to be page {own_id}")
        if end > self._size or page_id + overflow >= meta.pages_count:
            raise self._damaged(f"page {page_id} is longer than the file")
        return self._data[start:end]

    def _read_branch(self, page: bytes, where: str) -> list[int]:
        count = self._count(page, BRANCH_ELEMENT.size, where)
        offsets = range(PAGE.size, PAGE.size + count * BRANCH_ELEMENT.size, BRANCH_ELEMENT.size)
        return [BRANCH_ELEMENT.unpack_from(page, offset)[2] for offset in offsets]

    def _read_leaf(self, page: bytes, where: str) -> list[_Element]:
        count = self._count(page, LEAF_ELEMENT.size, where)
        data_at = PAGE.size + count * LEAF_ELEMENT.size
        size = len(page)
        left = size - data_at
        offsets, leaf = range(PAGE.size, data_at, LEAF_ELEMENT.size), []
        heads = LEAF_ELEMENT.iter_unpack(page[PAGE.size : data_at])
        for offset, (flags, position, key_bytes, value_bytes) in zip(offsets, heads, strict=True):
            key_at = offset + position
            value_at = key_at + key_bytes
            end = value_at + value_bytes
            left -= key_bytes + value_bytes
            if key_at < data_at or end > size or left < 0:
                raise self._damaged(f"{where}: an element points outside its page")
            leaf.append((page[key_at:value_at], page[value_at:end], flags))
        return leaf

    def _count(self, page: bytes, element_bytes: int, where: str) -> int:
        if len(page) < PAGE.size:
            raise self._damaged(f"{where} is cut short")
        count: int = PAGE.unpack_from(page)[2]
        if PAGE.size + count * element_bytes > len(page):
            raise self._damaged(f"{where}: {count} elements do not fit")
        return count
