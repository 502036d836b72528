"""Checking the store at a start, before anything is made of its rows.

LMDB trusts its pages, so damage can kill the process that reads them. A start therefore leaves a marker
until everything is checked. The next start finds that, and lets a child process read first.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

from raftkv.backend import limits, schema
from raftkv.backend.checking import check_everything, check_tables
from raftkv.backend.checksums import Corrections
from raftkv.backend.directory import DATA
from raftkv.backend.environment import Environment
from raftkv.backend.errors import CorruptionError
from raftkv.backend.key_index import read_state
from raftkv.backend.page_check import LARGE_TABLES, check_pages
from raftkv.backend.schema import Table
from raftkv.backend.truncation import demand_whole
from raftkv.server.disks.directory.needs_repair import DAMAGE_REMEDY, Reason, read_reason
from raftkv.server.disks.snapshots.writers import DamageError, Writer, WriterError
from raftkv.server.process.notify import StartProgress

_MARKER: Final = "loading"
_DOING: Final = "checking the store"
_TELL_EVERY_S: Final = 1.0


def begin_checks(member: Path, progress: StartProgress) -> None:
    """Check the pages that opening the store relies on, and leave the marker.

    Raises:
        CorruptionError: the store is damaged.
    """
    demand_whole(member / "store" / DATA)  # names a remedy of its own
    try:
        check_pages(member / "store", skipped=LARGE_TABLES, tell=partial(progress.tell, _DOING))
    except CorruptionError as error:
        raise _explain(member / "store", error) from None
    marker = member / _MARKER
    if marker.exists():
        _check_in_child(member / "store", progress)
    with suppress(OSError):  # a member starts on a full disk too
        marker.touch()


def end_checks(member: Path) -> None:
    """Remove the marker: the store has not crashed this process."""
    with suppress(OSError):  # the next start only takes longer
        (member / _MARKER).unlink()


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

    The keys of a large store are left to a check in the background, unless one has found damage before,
    or the index has to be made of them.

    Raises:
        CorruptionError: the store is damaged.
    """
    store = environment.directory
    with closing(environment.view()) as view:
        tell = partial(progress.tell, _DOING)
        try:
            if (
                view.count(Table.ROWS) <= limits.ROWS_IN_MEMORY
                or read_reason(store.parent) is Reason.DAMAGED
                or read_state(view) is None
            ):
                return check_everything(store, view, tell), True
            tables = (table for table in schema.REPLICATED if table is not Table.ROWS)
            return check_tables(view, tables, tell), False
        except CorruptionError as error:
            raise _explain(store, error) from None


def _explain(store: Path, error: Exception) -> CorruptionError:
    return CorruptionError(f"{store} is damaged: {error}; {DAMAGE_REMEDY}")
