"""Reading a store's rows and comparing them with its checksums."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final

from raftkv.backend import schema
from raftkv.backend.checksums import Checksums, Corrections, sum_rows
from raftkv.backend.environment import View, translating_errors
from raftkv.backend.errors import CorruptionError
from raftkv.backend.schema import Table

_SLICE_ROWS: Final = 1 << 16
_CONTENTS: Final = {
    Table.META: "metadata",
    Table.ROWS: "keys",
    Table.V2: "v2 keys",
    Table.AUTH: "users and roles",
    Table.LEASES: "leases",
    Table.ALARMS: "alarms",
}


def check_tables(
    view: View,
    tables: Iterable[Table] = schema.REPLICATED,
    tell: Callable[[int, int], None] = lambda _, __: None,
) -> Corrections:
    """Check tables, and return the corrections for those whose checksums are unknown.

    ``tell`` hears how many rows of a table are done, and of how many.

    Raises:
        CorruptionError: a table cannot be read, or differs from its checksum.
        StorageError: the disk has failed.
    """
    corrections: Corrections = {}
    with translating_errors("cannot read the store"):
        checksums = Checksums.read(view)
        for table in tables:
            rows, count, total = view.scan(table), view.count(table), 0
            for done in range(0, count, _SLICE_ROWS):
                tell(done, count)
                total += sum_rows(table, islice(rows, _SLICE_ROWS))
            difference = checksums.find_difference(table, total)
            if table in checksums.unknown:
                corrections[table] = difference
            elif difference:
                raise CorruptionError(f"the stored {_CONTENTS[table]} differ from their checksum")
    return corrections
