"""Makes a snapshot from a copy of etcd's ``member/snap/db``."""

from __future__ import annotations

from pathlib import Path

from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.bbolt.reader import Database
from raftkv.snapshot import etcd_form as form
from raftkv.snapshot.source import append_hash


def seal_copy(path: Path) -> None:
    """Check a copy's structure, and append the hash that both engines demand.

    The copy may be torn, because etcd was running when it was made.

    Raises:
        DamagedDatabaseError: it is damaged, or not a database of etcd. The file is unchanged.
    """
    with Database(path) as database:
        database.check()
        if form.KEY not in database.bucket_names():
            raise DamagedDatabaseError(f"{path}: no bucket 'key': not a database of etcd")
        try:
            for key, value in database.rows(form.KEY):
                form.import_row(key, value)
        except form.ForeignRowError as error:
            raise DamagedDatabaseError(f"{path}: {error}") from None
    append_hash(path)
