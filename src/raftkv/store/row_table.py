"""The store's rows by id: unflushed ones in an overlay, the others in the backend."""

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import filterfalse, takewhile
from typing import Generic, TypeVar

from raftkv.store.index import ROW_END
from raftkv.store.interfaces import ReadView

ViewT = TypeVar("ViewT", bound=ReadView)


class RowTable(Generic[ViewT]):
    """Encoded KeyValues. The owner replaces ``view`` after each commit of the backend."""

    def __init__(self, view: ViewT) -> None:
        self.view = view
        self.overlay: dict[int, bytes] = {}
        """In ascending order."""
        self.evictable: deque[list[int]] = deque()
        """Batches of the overlay's rows that the view shows as well."""

    def get(self, row_id: int) -> bytes:
        """Return a row that the index names."""
        row = self.overlay.get(row_id)
        if row is None:
            row = self.view.get_row(row_id)
            if row is None:
                raise LookupError(f"row {row_id:x} is in the index but not in the backend")
        return row

    def get_many(self, row_ids: Sequence[int], bytes_max: int = ROW_END) -> list[bytes]:
        """Return rows, up to and including the one that exceeds ``bytes_max``."""
        overlay = self.overlay
        flushed = self.view.get_rows(filterfalse(overlay.__contains__, row_ids))
        rows: list[bytes] = []
        for row_id in row_ids:
            row = overlay[row_id] if row_id in overlay else next(flushed)
            if row is None:
                row = self.get(row_id)  # raises, and lets the view record the miss
            rows.append(row)
            bytes_max -= len(row)
            if bytes_max < 0:
                break
        return rows

    def scan(self, first: int) -> Iterator[tuple[int, bytes]]:
        """Yield (row id, row) in order. It is lazy, because a row can be a megabyte."""
        if first >= ROW_END:  # clients name revisions that no row can have
            return
        seen = first
        for row_id, row in self.view.scan_rows(first, ROW_END):
            yield row_id, row
            seen = row_id + 1
        overlay = self.overlay
        newer = list(takewhile(seen.__le__, reversed(overlay)))
        for row_id in reversed(newer):
            yield row_id, overlay[row_id]
