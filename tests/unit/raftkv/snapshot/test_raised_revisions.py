"""Snapshots whose revision was raised, by ``etcdutl snapshot restore --bump-revision`` or by ours."""

from __future__ import annotations

from pathlib import Path

import pytest

from etcdwire.hot import encode_key_value
from raftkv.backend.environment import Environment
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.bbolt.writer import write_database
from raftkv.server.disks.directory.data_dir import StoreView, load_machine
from raftkv.snapshot import etcd_form as form
from raftkv.snapshot.restore import REVISION_MAX, import_file
from raftkv.store.mvcc import KeyValueStore
from raftkvctl.past.history_hash import hash_history
from tests.kit.entries import hash_of

KEYS = (b"\0", b"\0")


def raised_by_etcdutl(path: Path) -> Path:
    """Two keys, an empty row a thousand revisions later, and a key behind it."""
    rows = [
        (form.encode_revision(2), encode_key_value(b"a", 2, 2, 1, b"1", 0)),
        (form.encode_revision(3), encode_key_value(b"b", 3, 3, 1, b"2", 0)),
        (form.encode_revision(1003), b""),
        (form.encode_revision(1004), encode_key_value(b"c", 1004, 1004, 1, b"3", 0)),
    ]
    meta = [(form.SCHEDULED_COMPACTION, form.encode_revision(1003))]
    with path.open("wb") as file:
        write_database(file, [(form.KEY, rows), (form.META, meta)])
    return path


def restore(path: Path, target: Path, bump: int = 0) -> KeyValueStore:
    environment = Environment(target)
    import_file(path, environment, bump_revision=bump)
    environment.commit()
    return load_machine(StoreView(environment.view()))[0].state.kv


def test_a_store_that_etcdutl_raised_has_its_keys_revision_and_hash(tmp_path: Path) -> None:
    path = raised_by_etcdutl(tmp_path / "snapshot")
    kv = restore(path, tmp_path / "restored")
    assert (kv.revision, kv.compact_revision) == (1004, 1003)
    assert len(kv.row_ids(*KEYS, 0)) == 3
    assert hash_of(kv) == hash_history(path, 0).hash == 3314200544, "as etcdutl says"
    kv.begin()
    assert len(kv.delete_range(*KEYS)) == 3


def test_revisions_are_raised_as_far_as_rows_can_be_numbered(tmp_path: Path) -> None:
    path = raised_by_etcdutl(tmp_path / "snapshot")
    assert restore(path, tmp_path / "far", REVISION_MAX - 1004).revision == REVISION_MAX
    for bump in (REVISION_MAX - 1003, 1 << 43):
        with pytest.raises(DamagedDatabaseError, match=f"cannot be raised by {bump}"):
            restore(path, tmp_path / f"too-far-{bump}", bump)
