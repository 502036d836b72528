"""Reading a store's rows and comparing them with its checksums."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, islice
from pathlib import Path
from typing import Final

from raftkv.backend import schema
from raftkv.backend.checksums import Checksums, Corrections, sum_rows
from raftkv.backend.environment import View, translating_errors
from raftkv.backend.errors import CorruptionError
from raftkv.backend.key_index import read_state, scan_entries, scan_expected
from raftkv.backend.page_check import Tell, check_pages
from raftkv.backend.schema import Table

_SLICE_ROWS: Final = 1 << 16
_HELD_ROWS: Final = 32
"""In memory at once; each may have megabytes."""
_UNREADABLE: Final = "cannot read the store"
_CONTENTS: Final = {
    Table.META: "metadata",
    Table.ROWS: "keys",
    Table.V2: "v2 keys",
    Table.AUTH: "users and roles",
    Table.LEASES: "leases",
    Table.ALARMS: "alarms",
}


def check_everything(store: Path, view: View, tell: Tell = lambda _, __: None) -> Corrections:
    """Check the pages, the tables and the index; returns and raises as ``check_tables`` does."""
    check_pages(store, tell=tell)
    corrections = check_tables(view, tell=tell)
    _check_index(view, tell)
    return corrections


def _check_index(view: View, tell: Tell) -> None:
    """The index has no checksum, but the rows determine it. An outdated one is never used."""

    def add_up(entries: Iterator[tuple[bytes, bytes]]) -> int:
        total = done = 0
        while some := list(islice(entries, _SLICE_ROWS)):
            tell(done, max(view.count(Table.INDEX), done + len(some)))
            total += sum_rows(Table.INDEX, some)
            done += len(some)
        return total

    with translating_errors(_UNREADABLE):
        state = read_state(view)
        if state is not None and add_up(scan_entries(view)) != add_up(scan_expected(view, state)):
            raise CorruptionError("the index differs from the stored keys")


def check_tables(
    view: View,
    tables: Iterable[Table] = schema.REPLICATED,
    tell: Tell = lambda _, __: None,
) -> Corrections:
    """Check tables, and return the corrections for those whose checksums are unknown.

    ``tell`` hears how many rows of a table are done, and of how many.

    Raises:
        CorruptionError: a table cannot be read, or differs from its checksum.
        StorageError: the disk has failed.
    """
    corrections: Corrections = {}
    with translating_errors(_UNREADABLE):
        checksums = Checksums.read(view)
        for table in tables:
            rows, count, total = view.scan(table), view.count(table), 0
            for done in range(0, count, _SLICE_ROWS):
                tell(done, count)
                total += sum_rows(table, islice(rows, _SLICE_ROWS))
            correction = _compare(checksums, table, total)
            if table in checksums.unknown:
                corrections[table] = correction
    return corrections


def scan_checked(view: View, table: Table) -> Iterator[tuple[bytes, bytes]]:
    """Yield a table's rows, and check them after the last one; raises as ``check_tables`` does."""

    def read_slices() -> Iterator[list[tuple[bytes, bytes]]]:
        rows, total = view.scan(table), 0
        with translating_errors(_UNREADABLE):
            while some := list(islice(rows, _HELD_ROWS)):
                total += sum_rows(table, some)
                yield some
            _compare(Checksums.read(view), table, total)

    return chain.from_iterable(read_slices())


def _compare(checksums: Checksums, table: Table, total: int) -> int:
    difference = checksums.find_difference(table, total)
    if difference and table not in checksums.unknown:
        raise CorruptionError(f"the stored {_CONTENTS[table]} differ from their checksum")
    return difference
