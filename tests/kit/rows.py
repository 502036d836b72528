"""A backend for the pure store: a sorted dictionary, as the simulation has it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from etcdwire.changes.rows import key_of, lease_of, origin_of


class DictRows:
    """``interfaces.ReadView`` over a dictionary."""

    def __init__(self) -> None:
        self.rows: dict[int, bytes] = {}

    def get_row(self, row_id: int) -> bytes | None:
        return self.rows.get(row_id)

    def get_rows(self, row_ids: Iterable[int]) -> Iterator[bytes | None]:
        return map(self.get_row, row_ids)

    def scan_rows(self, first: int, end: int) -> Iterator[tuple[int, bytes]]:
        for row_id in sorted(i for i in self.rows if first <= i < end):
            yield row_id, self.rows[row_id]

    @property
    def index(self) -> DictIndex:
        return DictIndex(self.rows)


class DictIndex:
    """``large.KeyIndex`` over a dictionary: looks at every row each time."""

    def __init__(self, rows: dict[int, bytes], longest: int = 100) -> None:
        self._rows = rows
        self._longest = longest

    def is_unordered(self, key: bytes) -> bool:
        return len(key) > self._longest

    def versions_of(self, key: bytes, below: int) -> Iterator[int]:
        found = (i for i, row in self._rows.items() if i < below and key_of(row) == key)
        return iter(sorted(found, reverse=True))

    def newest(self, key: bytes, until: int) -> int:
        return next(self.versions_of(key, until + 1), 0)

    def latest(self, key: bytes) -> tuple[int, int, int]:
        row_id = self.newest(key, 1 << 63)
        if not row_id or row_id & 1:
            return row_id, 0, 0
        return (row_id, *origin_of(self._rows[row_id]))

    def _keys(self, start: bytes, end: bytes | None) -> list[bytes]:
        keys = {key_of(row) for row in self._rows.values()}
        return sorted(
            key
            for key in keys
            if not self.is_unordered(key) and start <= key and (end is None or key < end)
        )

    def scan(self, start: bytes, end: bytes | None, until: int) -> Iterator[tuple[bytes, int]]:
        for key in self._keys(start, end):
            row_id = self.newest(key, until)
            if row_id:
                yield key, row_id

    def versions(self, start: bytes, end: bytes | None, below: int) -> Iterator[tuple[bytes, int]]:
        for key in self._keys(start, end):
            for row_id in self.versions_of(key, below if key == start else 1 << 63):
                yield key, row_id

    def count(
        self, start: bytes, end: bytes | None, until: int, rows_max: int
    ) -> tuple[int, bytes | None]:
        keys = [key for key, _ in self.versions(start, end, 1 << 63)]
        rest = keys[rows_max - 1] + b"\0" if len(keys) >= rows_max else None
        return sum(not row_id & 1 for _, row_id in self.scan(start, rest or end, until)), rest

    def count_at_most(self, start: bytes, end: bytes | None, enough: int) -> int:
        return min(enough, sum(1 for _ in self.versions(start, end, 1 << 63)))

    def leased_rows(self) -> Iterator[int]:
        return (i for i, row in sorted(self._rows.items()) if not i & 1 and lease_of(row))

    def unordered_rows(self) -> Iterator[int]:
        newest = {key_of(self._rows[i]): i for i in sorted(self._rows)}
        return (i for key, i in newest.items() if self.is_unordered(key))
