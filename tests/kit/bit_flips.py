"""Finding the parts of an LMDB data file, and flipping bits in them."""

from __future__ import annotations

import random
import struct
from collections import defaultdict
from pathlib import Path

from raftkv.backend import file_format as form

META_BYTES = 152


class Parts:
    """The byte ranges in use, by tree, kind of page and part of it: ``rows branch key``, say."""

    def __init__(self, path: Path) -> None:
        self.data = path.read_bytes()
        self.ranges: dict[str, list[range]] = defaultdict(list)
        with path.open("rb") as file:
            first = form.read_meta(file.fileno(), 0)
            second = form.read_meta(file.fileno(), first.page_bytes)
        self._page_bytes = first.page_bytes
        last = max(first, second, key=lambda commit: commit.number)
        for at, commit in ((0, first), (first.page_bytes, second)):
            self._add("last commit" if commit is last else "former commit", at, META_BYTES)
        for name, tree in (("free", last.free), ("catalogue", last.catalogue)):
            if tree.depth:
                self._visit(name, tree.root)

    def _add(self, part: str, at: int, size: int) -> None:
        if size:
            self.ranges[part].append(range(at, at + size))

    def _visit(self, name: str, number: int) -> None:
        data, page = self.data, number * self._page_bytes
        _, flags, end, _ = form.HEADER.unpack_from(data, page)
        kind = f"{name} {'branch' if flags == form.BRANCH else 'leaf'}"
        self._add(f"{kind} header", page, form.HEADER.size)
        self._add(f"{kind} offsets", page + form.HEADER.size, end - form.HEADER.size)
        for (offset,) in struct.iter_unpack("H", data[page + form.HEADER.size : page + end]):
            size, flag, key_bytes = form.NODE.unpack_from(data, page + offset)
            key = page + offset + form.NODE.size
            value = key + key_bytes
            self._add(f"{kind} node", page + offset, form.NODE.size)
            self._add(f"{kind} key", key, key_bytes)
            if flags == form.BRANCH:
                self._visit(name, size)
            elif flag == form.HAS_OWN_PAGES:
                own = form.NUMBER.unpack_from(data, value)[0] * self._page_bytes
                self._add(f"{name} overflow pointer", value, form.NUMBER.size)
                self._add(f"{name} overflow header", own, form.HEADER.size)
                self._add(f"{name} overflow value", own + form.HEADER.size, size)
            else:
                self._add(f"{kind} value", value, size)
                if flag == form.IS_TABLE:
                    table = form.Tree(*form.TREE.unpack_from(data, value))
                    if table.depth:
                        self._visit(data[key:value].decode(), table.root)

    def draw_bit(self, part: str, chance: random.Random) -> int:
        return chance.choice(chance.choice(self.ranges[part])) * 8 + chance.randrange(8)


def flip(path: Path, bit: int) -> None:
    """Change it in place, as a disk would."""
    with path.open("r+b", buffering=0) as file:
        file.seek(bit // 8)
        changed = file.read(1)[0] ^ 1 << bit % 8
        file.seek(bit // 8)
        file.write(bytes([changed]))


def misdirect_lookups(path: Path) -> None:
    """Flip one bit in a branch page of the rows, so that lookups miss those behind its last key."""
    flip(path, Parts(path).ranges["rows branch key"][-1].start * 8 + 6)


def read_commit_numbers(path: Path) -> dict[int, int]:
    """Return the numbers of the last two commits, by their offsets in the file."""
    with path.open("rb") as file:
        pages = 0, form.read_meta(file.fileno(), 0).page_bytes
        at = META_BYTES - form.NUMBER.size
        return {page + at: form.read_meta(file.fileno(), page).number for page in pages}


def select_former_commit(path: Path) -> None:
    """Number the former commit after the last. For every other commit, that is one flipped bit."""
    at, number = min(read_commit_numbers(path).items(), key=lambda one: one[1])
    with path.open("r+b") as file:
        file.seek(at)
        file.write(form.NUMBER.pack(number + 2))


def list_selecting_bits(path: Path) -> set[int]:
    """Return the bits whose flip exchanges the last two commits, and leaves them consecutive."""
    numbers = read_commit_numbers(path)
    both = sum(numbers.values())
    return {at * 8 + 1 for at, own in numbers.items() if abs((own ^ 2) - (both - own)) == 1}
