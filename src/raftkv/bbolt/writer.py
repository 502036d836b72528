"""Writing a whole bbolt database in one pass over sorted rows; no page is written twice but metas.

Pages follow each other, so the file holds no free page. A leaf spans several pages, as its overflow: that
wastes less room than leaves of one page, and is faster to write. bbolt splits such a leaf when it changes
it. Memory: one leaf, and one page of each level above it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import accumulate, chain, islice, repeat
from operator import add, sub
from typing import BinaryIO, Final

from raftkv.bbolt.layout import (
    BRANCH,
    BRANCH_ELEMENT,
    BUCKET,
    CHECKSUM,
    FREELIST,
    IS_BUCKET,
    LEAF,
    LEAF_ELEMENT,
    MAGIC,
    META,
    META_BODY,
    PAGE,
    PAGE_BYTES,
    VERSION,
    checksum,
)

_ROOM: Final = PAGE_BYTES - PAGE.size
LEAF_BYTES: Final = 16 * PAGE_BYTES
Row = tuple[bytes, bytes]
Child = tuple[bytes, int]
"""(first key below, page id)."""


def write_database(file: BinaryIO, buckets: Iterable[tuple[bytes, Iterable[Row]]]) -> int:
    """Write a database; the file's size in bytes. Buckets come in order of their names, rows in
    order of their keys.

    Args:
        file: empty, open for writing and seeking.
        buckets: (name, rows) of each top-level bucket.

    Raises:
        ValueError: names or keys are not in ascending order, or a key is empty.
        OSError: the disk refused.
    """
    writer = _Writer(file)
    directory: list[Row] = []
    for name, rows in buckets:
        root = writer.write_tree(rows, 0)
        directory.append((name, BUCKET.pack(root, 0)))
    root = writer.write_tree(directory, IS_BUCKET)
    freelist = writer.write_page(FREELIST, 0, b"")
    return writer.finish(root, freelist)


class _Writer:
    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._next_page = 2
        file.seek(2 * PAGE_BYTES)

    def write_page(self, flags: int, count: int, content: bytes) -> int:
        """Write one page, with as many overflow pages as it needs; its id."""
        page_id = self._next_page
        size = PAGE.size + len(content)
        pages = -(-size // PAGE_BYTES)
        padding = bytes(pages * PAGE_BYTES - size)
        self._file.writelines((PAGE.pack(page_id, flags, count, pages - 1), content, padding))
        self._next_page += pages
        return page_id

    def write_tree(self, rows: Iterable[Row], flag: int) -> int:
        """Write one bucket's pages; the id of its root."""
        level = self._write_leaves(rows, flag)
        while len(first := list(islice(level, 2))) > 1:
            level = self._write_branches(chain(first, level))
        return first[0][1]

    def _write_leaves(self, rows: Iterable[Row], flag: int) -> Iterator[Child]:
        pieces: list[bytes] = []  # keys and values in turn
        room, element_bytes = LEAF_BYTES - PAGE.size, LEAF_ELEMENT.size
        last = b""
        for row in rows:
            key, value = row
            if key <= last:
                raise ValueError(f"key {key!r} does not follow {last!r}")
            last = key
            size = element_bytes + len(key) + len(value)
            if size > room and pieces:
                yield pieces[0], self._write_leaf(flag, pieces)
                pieces, room = [], LEAF_BYTES - PAGE.size
            pieces += row
            room -= size
        yield pieces[0] if pieces else b"", self._write_leaf(flag, pieces)

    def _write_leaf(self, flag: int, pieces: list[bytes]) -> int:
        sizes = list(map(len, pieces))
        key_sizes, value_sizes = sizes[::2], sizes[1::2]
        count = len(key_sizes)
        elements = range(0, count * LEAF_ELEMENT.size, LEAF_ELEMENT.size)
        starts = accumulate(map(add, key_sizes, value_sizes), initial=elements.stop)
        positions = map(sub, starts, elements)
        packed = map(LEAF_ELEMENT.pack, repeat(flag), positions, key_sizes, value_sizes)
        return self.write_page(LEAF, count, b"".join([*packed, *pieces]))

    def _write_branches(self, children: Iterable[Child]) -> Iterator[Child]:
        """Each has two children at least, or bbolt panics when it deletes below it.

        So a child that has no room waits for another one; the last of all goes into an overflow.
        """
        batch: list[Child] = []
        used = fitting_count = 0
        for child in children:
            batch.append(child)
            used += BRANCH_ELEMENT.size + len(child[0])
            if used <= _ROOM or len(batch) <= 2:
                fitting_count = len(batch)
            elif len(batch) == fitting_count + 2:
                yield batch[0][0], self._write_branch(batch[:-2])
                batch, fitting_count = batch[-2:], 2
                used = sum(BRANCH_ELEMENT.size + len(key) for key, _ in batch)
        yield batch[0][0], self._write_branch(batch)

    def _write_branch(self, batch: list[Child]) -> int:
        position = len(batch) * BRANCH_ELEMENT.size
        elements: list[bytes] = []
        for key, page_id in batch:
            elements.append(BRANCH_ELEMENT.pack(position, len(key), page_id))
            position += len(key) - BRANCH_ELEMENT.size
        content = b"".join(elements) + b"".join(key for key, _ in batch)
        return self.write_page(BRANCH, len(batch), content)

    def finish(self, root: int, freelist: int) -> int:
        """Write both metas; the file's size."""
        for number in (0, 1):
            body = META_BODY.pack(
                MAGIC, VERSION, PAGE_BYTES, 0, root, 0, freelist, self._next_page, number
            )
            content = PAGE.pack(number, META, 0, 0) + body + CHECKSUM.pack(checksum(body))
            self._file.seek(number * PAGE_BYTES)
            self._file.write(content.ljust(PAGE_BYTES, b"\0"))
        self._file.flush()
        return self._next_page * PAGE_BYTES
