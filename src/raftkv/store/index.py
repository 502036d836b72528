"""The store's index: which rows each key has. See ``memory_index`` and ``lmdb_index``."""

from collections.abc import Container, Iterator, Sequence
from typing import Final, Protocol

from etcdwire.changes.rows import REVISION_SHIFT

ROW_END: Final = 1 << 63
"""Above all row ids."""
NEWEST: Final = ROW_END - 1
Origin = tuple[int, int, int]
"""A key's row id, create revision and version."""
Page = tuple[list[bytes], list[int], bytes | None]
"""Live keys, their row ids, and the key at which the range continues, if it does."""
Count = tuple[int, bytes | None]
"""A number of live keys, and the key at which counting must continue, if any."""


class KeyIndex(Protocol):
    """Maps keys to row ids. Row id 0 means none, and revision 0 means the current one."""

    live_count: int

    def add_put(self, key: bytes, row_id: int, main: int, /) -> tuple[Sequence[int], int]:
        """Return ((create revision, version, ...), the live row that this one replaces)."""

    def add_row(self, key: bytes, row_id: int, row: bytes, /) -> int:
        """Add another store's put or tombstone; return the live row that it replaces."""

    def add_tombstones(self, keys: list[bytes], row_ids: list[int], /) -> None:
        """Mark live keys as deleted."""

    def find(self, key: bytes, until: int = NEWEST, /) -> int:
        """Return the key's newest row up to a row id, unless that is a tombstone."""

    def revisions(self, key: bytes, /) -> tuple[int, int, int]:
        """Return (mod revision, create revision, version), or zeroes for a missing key."""

    def page(self, key: bytes, range_end: bytes, revision: int, keys_max: int, /) -> Page:
        """Visit at most ``keys_max`` keys of a range, deleted ones included."""

    def origins(self, key: bytes, range_end: bytes, /) -> list[Origin]:
        """Return the live keys of a range, in key order."""

    def count(self, start: bytes, end: bytes | None, revision: int, steps_max: int, /) -> Count:
        """Count live keys. An earlier revision needs a scan."""

    def count_at_most(self, start: bytes, end: bytes | None, /) -> int:
        """Return a cheap upper bound of ``count``."""

    def versions(
        self, start: bytes, below: int, end: bytes | None, /
    ) -> Iterator[tuple[bytes, int, bool]]:
        """Yield (key, row id, is the key's newest), newest first within a key.

        ``below`` is ``ROW_END``, or the last row of ``start`` that an earlier call has yielded.
        """

    def encode_keys(
        self, keys: list[bytes], row_ids: list[int], leased: Container[bytes], /
    ) -> list[bytes]:
        """Return KeyValues without values. The caller must read the rows of those left empty."""

    def leased_keys(self) -> Iterator[tuple[bytes, int]]:
        """Yield (key, lease) for a store that was just loaded."""

    def prune(self, revision: int, steps_max: int, due: int, /) -> tuple[list[int], bool]:
        """Continue a pass of ``Compactor.prune``; return (obsolete rows, the pass is complete)."""

    def evict(self, last_id: int, rows: list[bytes], /) -> None:
        """Note that flushed rows up to an id have left the overlay. Empty ones were not in it."""


def last_row_id(revision: int) -> int:
    """Return the highest row id that a revision can have."""
    return (revision + 1 << REVISION_SHIFT) - 1 if revision > 0 else NEWEST


def bounds_of(key: bytes, range_end: bytes) -> tuple[bytes, bytes | None]:
    """Convert an etcd range, where an empty end means one key and a zero byte means no end."""
    if range_end == b"\0":
        return key, None
    return key, range_end or key + b"\0"
