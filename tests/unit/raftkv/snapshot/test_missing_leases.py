"""Snapshots with keys whose lease they lack."""

from __future__ import annotations

from pathlib import Path

import pytest

from etcdwire.errors import LEASE_EXISTS
from etcdwire.hot import encode_key_value
from etcdwire.protobuf import encode
from raftkv.backend.environment import Environment
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.bbolt.writer import write_database
from raftkv.lease.lessor import TTL_MAX_S
from raftkv.replica.codecs.commands import encode_grant
from raftkv.replica.state.machine import Machine
from raftkv.server.disks.directory.data_dir import StoreView, load_machine
from raftkv.snapshot import etcd_form as form
from raftkv.snapshot.restore import import_file
from raftkv.values import Index, Term

KNOWN = 7


def put(revision: int, key: bytes, lease: int) -> tuple[bytes, bytes]:
    return form.encode_revision(revision), encode_key_value(key, 2, revision, 1, b"v", lease)


def restore(folder: Path, rows: list[tuple[bytes, bytes]]) -> Machine:
    leases = [(KNOWN.to_bytes(8, "big"), encode(form.LeaseRow(KNOWN, 30)))]
    with (folder / "snapshot").open("wb") as file:
        write_database(file, [(form.KEY, rows), (form.LEASE, leases)])
    environment = Environment(folder / "store")
    import_file(folder / "snapshot", environment)
    environment.commit()
    return load_machine(StoreView(environment.view()))[0]


def test_such_keys_stay_on_a_lease_that_nobody_can_grant_again(tmp_path: Path) -> None:
    machine = restore(tmp_path, [put(2, b"a", -5), put(3, b"b", -5), put(4, b"c", KNOWN)])
    found = {i: (one.granted_s, list(one.keys)) for i, one in machine.state.lessor.leases.items()}
    assert found == {-5: (TTL_MAX_S, [b"a", b"b"]), KNOWN: (30, [b"c"])}
    assert machine.apply(Index(1), Term(1), [encode_grant(-5, 10)], True) == [LEASE_EXISTS]


def test_leases_that_only_history_names_stay_ended(tmp_path: Path) -> None:
    deletion = form.encode_revision(3) + b"t", b"\x0a\x01a"
    rows = [put(2, b"a", 1), deletion, put(4, b"b", 2), put(5, b"b", 0)]
    machine = restore(tmp_path, [*rows, put(6, b"c", 3), put(7, b"c", KNOWN)])
    assert list(machine.state.lessor.leases) == [KNOWN]


def test_a_row_whose_lease_is_cut_short_is_refused(tmp_path: Path) -> None:
    revision, row = put(2, b"a", 1000)
    with pytest.raises(DamagedDatabaseError, match="a key cannot be read"):
        restore(tmp_path, [(revision, row[:-1])])
