"""Making the index of a large store as a whole, at a start or in a snapshot that is unpacked.

Entries are sorted in files first, as many at a time as memory may hold, and then written to the table in
their order. In the order of the rows each of them would change another page.
"""

from __future__ import annotations

import shutil
from array import array
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from heapq import merge
from itertools import islice
from pathlib import Path
from typing import Final

from raftkv.backend import limits, schema
from raftkv.backend.environment import Environment, View
from raftkv.backend.errors import NoSpaceError
from raftkv.backend.key_index import State, encode_state, entries_of, is_of_put, read_state
from raftkv.backend.schema import Table
from raftkv.disk_answers import has_room, says_full

_FOLDER: Final = "sorting"
"""In the backend's directory, while the index is made."""
_TABLE_SHARE: Final = 1.4
"""Of the sorted files' size: that of the table."""
Tell = Callable[[int, int], None]


def prepare_index(environment: Environment, tell: Tell = lambda _, __: None) -> None:
    """Have an index where there are too many rows for memory, and none elsewhere.

    One that a member began while it served is left for it to complete. Without room there is none:
    rows come first. ``tell`` hears how many rows are done, and of how many.
    """
    folder = environment.directory / _FOLDER
    shutil.rmtree(folder, ignore_errors=True)  # of a process that was killed
    view = environment.view()
    try:
        rows_count, state = view.count(Table.ROWS), read_state(view)
        is_wanted = rows_count > limits.ROWS_IN_MEMORY
        may_be_loaded = rows_count <= limits.ROWS_LOADED_MAX
        if is_wanted and state is not None and (state.is_complete or may_be_loaded):
            return
        if view.count(Table.INDEX):
            environment.clear(Table.INDEX)
            environment.commit()
        if is_wanted:
            folder.mkdir(mode=0o700)
            _build(environment, view, folder, tell)
    except (NoSpaceError, OSError) as error:
        if isinstance(error, OSError) and not says_full(error):
            raise
        with suppress(NoSpaceError):
            environment.clear(Table.INDEX)
            environment.commit()
    finally:
        view.close()
        shutil.rmtree(folder, ignore_errors=True)


def _build(environment: Environment, view: View, folder: Path, tell: Tell) -> None:
    """Sort, write, and note at last that it is complete.

    Raises:
        NoSpaceError, OSError: there is no room.
    """
    rows_count = view.count(Table.ROWS)
    runs = list(_sort(view, folder, lambda done: tell(done // 2, rows_count)))
    entries = merge(*map(_read_run, runs))
    written = live_count = 0
    name = b""
    while some := list(islice(entries, limits.INDEX_BLOCK_ENTRIES)):
        rows = list(map(_divide, some))
        environment.append_rows(Table.INDEX, rows)
        for entry, _ in rows:
            if not name or not entry.startswith(name):  # the newest row of another key
                name = entry[:-8]
                live_count += is_of_put(entry)
        written += len(some)
        if not written // limits.INDEX_BLOCK_ENTRIES % limits.INDEX_BLOCKS_PER_COMMIT:
            environment.commit()
            tell(min((rows_count + written) // 2, rows_count), rows_count)
    applied = view.number(schema.META_APPLIED_INDEX)
    state = State(applied, rows_count, 0, 0, live_count, 0)
    environment.write_rows([encode_state(state)])
    environment.commit()


def _sort(view: View, folder: Path, tell: Callable[[int], None]) -> Iterator[Path]:
    """Files of sorted entries, which together are those of all rows."""
    rows = view.scan(Table.ROWS)
    rows_count, done = view.count(Table.ROWS), 0
    while done < rows_count:
        some = islice(rows, limits.INDEX_RUN_ROWS)
        entries = [_join(*entry) for key, row in some for entry in entries_of(key, row)]
        entries.sort()
        path = folder / str(done)
        _write_run(path, entries)
        part = min(limits.INDEX_RUN_ROWS, rows_count - done)
        if not done:
            size_bytes = path.stat().st_size * rows_count / part
            if not has_room(folder, round(size_bytes * (1 + _TABLE_SHARE))):
                raise NoSpaceError(f"no room for the index of {folder.parent}")
        done += part
        tell(done)
        yield path


def _join(entry: bytes, value: bytes) -> bytes:
    """Both as one: no entry begins with another one, so their order stays."""
    return entry + value + bytes((len(value),))


def _divide(joined: bytes) -> tuple[bytes, bytes]:
    size = joined[-1]
    return joined[: -1 - size], joined[-1 - size : -1]


def _write_run(path: Path, entries: list[bytes]) -> None:
    with path.open("wb") as file:
        for start in range(0, len(entries), limits.INDEX_BLOCK_ENTRIES):
            some = entries[start : start + limits.INDEX_BLOCK_ENTRIES]
            file.write(len(some).to_bytes(4, "big"))
            array("H", map(len, some)).tofile(file)
            file.write(b"".join(some))


def _read_run(path: Path) -> Iterable[bytes]:
    with path.open("rb") as file:
        while head := file.read(4):
            sizes = array("H")
            sizes.fromfile(file, int.from_bytes(head, "big"))
            data = file.read(sum(sizes))
            at = 0
            for size in sizes:
                yield data[at : at + size]
                at += size
