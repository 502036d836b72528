"""Snapshots between members: a backend's pages or, for those that cannot open them, its rows."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from raftkv.backend import schema
from raftkv.backend.checking import check_everything, check_tables
from raftkv.backend.checksums import Checksums
from raftkv.backend.directory import remove
from raftkv.backend.environment import Environment, read_position
from raftkv.backend.index_building import prepare_index
from raftkv.backend.page_check import check_pages
from raftkv.backend.pages import export_pages, import_pages
from raftkv.backend.stream import MAGIC, export_chunks, import_file
from raftkv.snapshot.export import reading, sparing_file


def spool_file(store: Path, target: Path) -> tuple[int, int]:
    """Write the present state of a backend, which a member may have open; its index and term.

    LMDB keeps the pages of that state for as long as this takes, however slowly the file then
    travels: the backend of a member under full writes does not grow meanwhile.

    Raises:
        CorruptionError: the backend is damaged.
        StorageError: the backend cannot be read.
        OSError: the file would fill the disk, or the target exists.
    """
    with reading(store) as view:
        check_everything(store, view)
        with sparing_file(target) as file:
            for chunk in export_chunks(view):
                file.write(chunk)
        return view.number(schema.META_APPLIED_INDEX), view.number(schema.META_APPLIED_TERM)


def spool_pages(store: Path, target: Path) -> tuple[int, int]:
    """As ``spool_file``, for a member that can open our files."""
    with (
        closing(Environment(store, readonly=True)) as environment,
        closing(environment.view()) as view,
        sparing_file(target) as file,
        ThreadPoolExecutor(1) as threads,
    ):
        exported = threads.submit(export_pages, environment, file)
        check_everything(store, view)
        exported.result()
    return read_position(target)


def unpack_file(path: Path, directory: Path) -> None:
    """Verify a snapshot by its hash and make a backend of it; whose it is, has still to be written.

    Raises:
        StorageError: damaged; the directory is of no use then.
        OSError: the disk is full.
    """
    remove(directory)
    with path.open("rb") as file:
        has_rows = file.read(len(MAGIC)) == MAGIC
    if not has_rows:
        import_pages(path, directory)
        check_pages(directory)  # older releases send them unchecked
    environment = Environment(directory, readahead=True)
    try:
        if has_rows:
            import_file(path, environment, skip=schema.LOCAL_META)
        _complete_checksums(environment)
        prepare_index(environment)
    finally:
        environment.close()


def _complete_checksums(environment: Environment) -> None:
    """Pages bring their checksums along, unless the sender's release keeps none."""
    with closing(environment.view()) as view:
        corrections = check_tables(view, Checksums.read(view).unknown)
    if corrections:
        environment.correct_checksums(corrections)
        environment.write_rows(())
        environment.commit()
