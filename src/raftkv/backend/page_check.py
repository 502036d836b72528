"""Checking the structure of a data file, which checksums of rows do not cover.

A scan passes through branch pages without reading their keys, so it finds rows that a lookup would miss.
And a wrong list of free pages lets a later write overwrite rows. This check proves that a lookup finds
every row, and that no page is used twice. It does not map the file, so damage cannot crash it.

``lmdb.verify`` is no substitute: older releases of the package lack it, and it needs a file at rest.
"""

from __future__ import annotations

import mmap
import operator
import os
import struct
import sys
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import lru_cache, partial
from pathlib import Path
from typing import Final

from raftkv.backend import file_format as form
from raftkv.backend.directory import DATA
from raftkv.backend.errors import CorruptionError
from raftkv.backend.file_format import HEADER, NODE, NUMBER, Commit, Tree
from raftkv.backend.schema import TABLE_NAMES, Table
from raftkv.backend.truncation import demand_whole

LARGE_TABLES: Final = Table.ROWS, Table.INDEX
_NO_PAGE: Final = (1 << 8 * NUMBER.size) - 1
_DEPTH_MAX: Final = 32
"""LMDB's limit."""
_INTEGER_KEYS: Final = 0x08
_TREE_FLAGS: Final = 0x7F
"""The other flags of the tree of free pages are options of the environment."""
_ABOVE_ALL_KEYS: Final = b"\xff" * 512
_WRONG_SIZE: Final = "has a row of a wrong size"
_MISSED: Final = "has keys that a lookup would miss"
Tell = Callable[[int, int], None]


def check_pages(
    store: Path, *, skipped: Collection[Table] = (), tell: Tell = lambda _, __: None
) -> None:
    """Check the last commit. A missing file, or one of another format, is left to LMDB.

    If a member is writing, the caller must hold a view: that keeps the pages of all later commits.
    ``tell`` hears how many pages are done, and of how many.

    Raises:
        CorruptionError: the file is damaged.
        OSError: it cannot be read.
    """
    demand_whole(store / DATA)
    with suppress(FileNotFoundError), (store / DATA).open("rb", buffering=0) as file:
        if commit := _read_last_commit(file.fileno()):
            try:
                _check_trees(_Pages(file.fileno(), commit, tell), skipped)
            except struct.error:
                raise CorruptionError("a row reaches beyond its page") from None


def _read_last_commit(descriptor: int) -> Commit | None:
    """A flip may exchange the two commits unnoticed. The log repairs that, as after a power cut."""

    def read_both() -> tuple[Commit | None, Commit | None]:
        first = form.read_meta(descriptor, 0)
        return first, form.read_meta(descriptor, first.page_bytes if first else mmap.PAGESIZE)

    both = read_both()
    while both != (again := read_both()):  # a commit came between
        both = again
    even, odd = both
    if even is None and odd is None:
        return None
    if even is None or odd is None or even.page_bytes != odd.page_bytes:
        raise CorruptionError("a meta page is unreadable")
    are_in_turn = even.number % 2 == 0 and abs(even.number - odd.number) == 1
    if not are_in_turn and (even.number or odd.number):
        raise CorruptionError(f"the last two commits are numbered {even.number} and {odd.number}")
    return max(even, odd, key=lambda commit: commit.number)


def _check_trees(pages: _Pages, skipped: Collection[Table]) -> None:
    commit = pages.commit
    records = dict(_CatalogueWalk(pages, commit.catalogue, "the list of tables").run())
    if records and TABLE_NAMES[Table.META] not in records:
        raise CorruptionError("the table meta is missing")
    for table, name in TABLE_NAMES.items():
        if name in records:
            tree = Tree(*form.TREE.unpack(records[name]))
            walk = _Walk(pages, tree, f"the table {name.decode()}")
            if table not in skipped:
                walk.run()
    flags = commit.free.flags & _TREE_FLAGS ^ _INTEGER_KEYS
    free = _FreeWalk(pages, commit.free._replace(flags=flags), "the list of free pages")
    for freed_by, numbers in free.run():
        if not 0 < int.from_bytes(freed_by, "big") <= commit.number:
            raise CorruptionError("the list of free pages names an unknown commit")
        (count,) = NUMBER.unpack_from(numbers)
        for number in struct.unpack_from(f"{count}N", numbers, NUMBER.size):
            pages.claim(number)


class _Pages:
    """The pages of one commit, and which of them have been seen."""

    def __init__(self, descriptor: int, commit: Commit, tell: Tell) -> None:
        self._descriptor = descriptor
        self.commit = commit
        self._tell = tell
        self._seen = bytearray(commit.pages_count)
        self._seen_count = 0

    def claim(self, first: int, count: int = 1) -> None:
        end = first + count
        if not form.META_PAGES <= first <= end <= len(self._seen) or 1 in self._seen[first:end]:
            raise CorruptionError(f"page {first} is used twice, or does not exist")
        self._seen[first:end] = b"\1" * count
        self._seen_count += count

    def read(self, number: int, size_bytes: int) -> bytes:
        return os.pread(self._descriptor, size_bytes, number * self.commit.page_bytes)

    def tell_progress(self) -> None:
        self._tell(self._seen_count, len(self._seen))


class _Walk:
    """Checks the tree of one table."""

    node_flags = frozenset({0, form.HAS_OWN_PAGES})
    keeps_rows = False
    reverses_keys = False

    def __init__(self, pages: _Pages, tree: Tree, name: str) -> None:
        """Check what the record alone shows."""
        self._pages, self._tree, self._name = pages, tree, name
        self._page_bytes = pages.commit.page_bytes
        self._branches = self._leaves = self._overflows = self._rows_count = 0
        self._rows: list[tuple[bytes, bytes]] = []
        if tree.flags or tree.depth > _DEPTH_MAX or (tree.root == _NO_PAGE) != (not tree.depth):
            raise CorruptionError(f"the record of {name} is invalid")

    def run(self) -> list[tuple[bytes, bytes]]:
        """Check all pages; return the rows if this kind of walk keeps them."""
        tree = self._tree
        if tree.depth:
            self._visit(tree.root, tree.depth, b"", _ABOVE_ALL_KEYS)
        found = self._branches, self._leaves, self._overflows, self._rows_count
        if found != (tree.branch_pages, tree.leaf_pages, tree.overflow_pages, tree.rows_count):
            raise CorruptionError(f"{self._name} has other pages or rows than its record counts")
        return self._rows

    def _explain(self, number: int, problem: str) -> CorruptionError:
        return CorruptionError(f"page {number} of {self._name} {problem}")

    def _read(self, number: int, kind: int) -> tuple[bytes, tuple[int, ...], int]:
        """Return a page, the offsets of its nodes, and how many bytes these fill.

        Nodes fill the end of their page without gaps, and each has an even size.
        """
        self._pages.claim(number)
        page = self._pages.read(number, self._page_bytes)
        named, found, end, lowest = HEADER.unpack_from(page)
        offsets = _lay_out_offsets(end).unpack(page[HEADER.size : end])
        if named != number or found != kind or not offsets or lowest != min(offsets):
            raise self._explain(number, "has a wrong header")
        return page, offsets, self._page_bytes - lowest

    def _visit(self, number: int, height: int, low: bytes, high: bytes) -> None:
        """Check the subtree to which lookups of low <= key < high lead."""
        if height == 1:
            self._visit_leaf(number, low, high)
            return
        page, offsets, filled_bytes = self._read(number, form.BRANCH)
        nodes = list(map(partial(NODE.unpack_from, page), offsets))
        if sum(NODE.size + key_bytes + 1 & ~1 for _, _, key_bytes in nodes) != filled_bytes:
            raise self._explain(number, _WRONG_SIZE)
        body = page[NODE.size :]  # in this, a node's offset is that of its key
        keys = [body[at : at + node[2]] for at, node in zip(offsets, nodes, strict=True)]
        if self.reverses_keys:
            keys = [key[::-1] for key in keys]
        keys[0] = low  # LMDB ignores it
        limits = [*keys[1:], high]
        if not all(map(operator.lt, keys, limits)):
            raise self._explain(number, _MISSED)
        self._branches += 1
        self._pages.tell_progress()
        for (child, more, _), key, limit in zip(nodes, keys, limits, strict=True):
            self._visit(child | more << 32, height - 1, key, limit)

    def _visit_leaf(self, number: int, low: bytes, high: bytes) -> None:
        """One plain loop: a leaf often has only a few rows, and a start waits for all leaves."""
        page, offsets, left_bytes = self._read(number, form.LEAF)
        unpack, head_bytes = NODE.unpack_from, NODE.size
        is_plain = not (self.keeps_rows or self.reverses_keys)
        last: bytes | None = None
        for at in offsets:
            size, flag, key_bytes = unpack(page, at)
            value_at = at + head_bytes + key_bytes
            key = page[at + head_bytes : value_at]
            if flag or not is_plain:
                key = key[::-1] if self.reverses_keys else key
                size = self._visit_value(number, key, page[value_at:], size, flag)
            if key < low if last is None else key <= last:
                raise self._explain(number, _MISSED)
            last = key
            left_bytes -= head_bytes + key_bytes + size + 1 & ~1
        if left_bytes:
            raise self._explain(number, _WRONG_SIZE)
        if key >= high:
            raise self._explain(number, _MISSED)
        self._leaves += 1
        self._rows_count += len(offsets)

    def _visit_value(self, number: int, key: bytes, rest: bytes, size: int, flag: int) -> int:
        """Return how many bytes a value takes in its leaf, of which ``rest`` follows the key."""
        if flag not in self.node_flags:
            raise self._explain(number, "has a row with wrong flags")
        has_own_pages = flag == form.HAS_OWN_PAGES
        value = (
            self._visit_overflow(NUMBER.unpack_from(rest)[0], size)
            if has_own_pages
            else rest[:size]
        )
        if self.keeps_rows:
            self._rows.append((key, value))
        return NUMBER.size if has_own_pages else size

    def _visit_overflow(self, number: int, size: int) -> bytes:
        """A value that has shrunk may have kept more pages than it needs."""
        pages = self._pages
        pages.claim(number)
        named, kind, count = form.OVERFLOW_HEADER.unpack(pages.read(number, HEADER.size))
        if (named, kind) != (
            number,
            form.OVERFLOW,
        ) or HEADER.size + size > count * self._page_bytes:
            raise self._explain(number, "has a wrong header")
        pages.claim(number + 1, count - 1)
        self._overflows += count
        return pages.read(number, HEADER.size + size)[HEADER.size :] if self.keeps_rows else b""


class _CatalogueWalk(_Walk):
    node_flags = frozenset({form.IS_TABLE})
    keeps_rows = True


class _FreeWalk(_Walk):
    keeps_rows = True
    reverses_keys = sys.byteorder == "little"


@lru_cache(maxsize=1024)
def _lay_out_offsets(end: int) -> struct.Struct:
    return struct.Struct(f"{(end - HEADER.size) // 2}H")
