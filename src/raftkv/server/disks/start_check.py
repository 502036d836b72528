"""Checking the store at a start, before anything is made of its rows.

LMDB trusts its pages, so damage can kill the process that reads them. A start therefore leaves a marker
while it reads. The next start finds that, and lets a child process read first.
"""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from raftkv.backend import limits, schema
from raftkv.backend.checking import check_tables
from raftkv.backend.checksums import Corrections
from raftkv.backend.environment import Environment
from raftkv.backend.errors import CorruptionError
from raftkv.backend.schema import Table
from raftkv.server.disks.needs_repair import DAMAGE_REMEDY, Reason, read_reason
from raftkv.server.disks.snapshots.writers import DamageError, Writer, WriterError
from raftkv.server.process.notify import StartProgress

_MARKER: Final = "loading"
_DOING: Final = "checking the store"
_TELL_EVERY_S: Final = 1.0


@contextmanager
def guarding_load(member: Path, progress: StartProgress) -> Iterator[None]:
    """Keep the marker while the store is read, and afterwards if that fails.

    Raises:
        CorruptionError: the last start failed here, and the store is damaged.
    """
    marker = member / _MARKER
    if marker.exists():
        _check_in_child(member / "store", progress)
    with suppress(OSError):  # a member starts on a full disk too
        marker.touch()
    yield
    marker.unlink(missing_ok=True)


def _check_in_child(store: Path, progress: StartProgress) -> None:
    with ThreadPoolExecutor(1) as threads:
        checked = threads.submit(Writer("check", store).run)
        while not wait([checked], _TELL_EVERY_S).done:
            progress.tell(_DOING, 0, 1)
    try:
        checked.result()
    except DamageError as error:
        raise _explain(store, error) from None
    except WriterError:
        return  # the start meets the same obstacle, and names its remedy


def check_store(environment: Environment, progress: StartProgress) -> tuple[Corrections, bool]:
    """Return the corrections for unknown checksums, and whether all tables were checked.

    The keys of a large store are left to a check in the background, unless one has found damage before.

    Raises:
        CorruptionError: the store is damaged.
    """
    store = environment.directory
    with closing(environment.view()) as view:
        is_whole = (
            view.count(Table.ROWS) <= limits.ROWS_IN_MEMORY
            or read_reason(store.parent) is Reason.DAMAGED
        )
        tables = (table for table in schema.REPLICATED if is_whole or table is not Table.ROWS)
        try:
            return check_tables(view, tables, partial(progress.tell, _DOING)), is_whole
        except CorruptionError as error:
            raise _explain(store, error) from None


def _explain(store: Path, error: Exception) -> CorruptionError:
    return CorruptionError(f"{store} is damaged: {error}; {DAMAGE_REMEDY}")
