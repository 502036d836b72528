"""The layout of LMDB 0.9's data file, for what its API does not offer. Numbers have the machine's form."""

from __future__ import annotations

import os
import struct
from typing import Final, NamedTuple

from etcdwire.data_classes import frozen

_FORMAT: Final = 0xBEEFC0DE, 1
"""Magic number and version."""
HEADER: Final = struct.Struct("N2xHHH")
"""Of a page: its number, its flags, the end of the offsets of its nodes, and the lowest of them."""
OVERFLOW_HEADER: Final = struct.Struct("N2xHI")
"""Of the first page of a large value: its number, its flags, and how many pages the value has."""
TREE: Final = struct.Struct("IHH5N")
_META: Final = struct.Struct(f"IIPN{TREE.size}s{TREE.size}sNN")
NODE: Final = struct.Struct("IHH")
"""A child's page or a value's size, flags or more bits of that page, and the key's size."""
NUMBER: Final = struct.Struct("N")
META_PAGES: Final = 2
# Flags of a page.
BRANCH: Final = 1
LEAF: Final = 2
OVERFLOW: Final = 4
# Flags of a node.
HAS_OWN_PAGES: Final = 1
IS_TABLE: Final = 2


class Tree(NamedTuple):
    """The record of one B+tree."""

    page_bytes: int
    """Only in the tree of free pages."""
    flags: int
    depth: int
    branch_pages: int
    leaf_pages: int
    overflow_pages: int
    rows_count: int
    root: int
    """Beyond all pages while the tree is empty."""


@frozen
class Commit:
    """What a meta page says. Commits use the two in turn."""

    number: int
    page_bytes: int
    pages_count: int
    free: Tree
    """Lists of free pages, by the commit that freed them."""
    catalogue: Tree
    """The tables' records, by name."""


def read_meta(descriptor: int, offset: int) -> Commit | None:
    """Return the meta page at an offset; None if there is none of this format."""
    data = os.pread(descriptor, _META.size, offset + HEADER.size)
    if len(data) < _META.size:
        return None
    magic, version, _, _, *records, last, number = _META.unpack(data)
    free, catalogue = (Tree(*TREE.unpack(record)) for record in records)
    is_known = (magic, version) == _FORMAT and free.page_bytes > 0
    return Commit(number, free.page_bytes, last + 1, free, catalogue) if is_known else None
