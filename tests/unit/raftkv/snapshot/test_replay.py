"""What a snapshot and the changes after it say of the same lease."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from etcdwire.protobuf import decode, encode
from raftkv.snapshot.etcd_form import ForeignRowError, LeaseRow
from raftkv.snapshot.replay import UNKNOWN_TTL_S, merge_leases


def test_changes_know_the_time_of_a_lease_that_was_granted_again() -> None:
    def row(lease: int, granted_s: int) -> tuple[bytes, bytes]:
        return lease.to_bytes(8, "big", signed=True), encode(LeaseRow(lease, granted_s))

    stored = [row(1, 100), row(2, 100), row(3, 100)]
    database = SimpleNamespace(
        rows=lambda name: stored if name == b"lease" else [], has_commits=False
    )
    changes = SimpleNamespace(leases={2: 5000, 3: 0, 4: 0, -5: 700})
    found = [decode(LeaseRow, value) for _, value in merge_leases(*cast(Any, (database, changes)))]
    times = {lease.ID: lease.TTL for lease in found}
    assert times == {1: 100, 2: 5000, 3: 100, 4: UNKNOWN_TTL_S, -5: 700}


def test_leases_of_a_newer_format_are_refused() -> None:
    own = [(b"lease_format", (3).to_bytes(8, "big"))]
    database = SimpleNamespace(rows=lambda _: own, has_commits=False)
    with pytest.raises(ForeignRowError, match="written by a newer version"):
        merge_leases(cast(Any, database), None)
