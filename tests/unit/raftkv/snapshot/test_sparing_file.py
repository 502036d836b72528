"""Snapshots that are written beside a running member leave it room to write."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftkv.backend import limits
from raftkv.disk_answers import RESERVE_BYTES, says_full
from raftkv.snapshot import export
from raftkv.snapshot.export import SPARED_PART, WRITE_BYTES, sparing_file


@pytest.mark.parametrize(
    ("free_bytes", "spared_bytes"),
    [(8 * WRITE_BYTES, 8 * WRITE_BYTES // SPARED_PART), (5 * RESERVE_BYTES, RESERVE_BYTES)],
    ids=["a nearly full disk", "a disk with room"],
)
def test_a_snapshot_fails_before_it_has_filled_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, free_bytes: int, spared_bytes: int
) -> None:
    monkeypatch.setattr(
        export, "free_bytes", lambda descriptor: free_bytes - os.fstat(descriptor).st_size
    )
    path = tmp_path / "snapshot"
    with pytest.raises(OSError) as full, sparing_file(path) as file:  # noqa: PT011 - asked below
        while True:
            file.write(bytes(100_000))
    assert says_full(full.value)
    left_bytes = free_bytes - path.stat().st_size
    assert spared_bytes <= left_bytes <= spared_bytes + 2 * WRITE_BYTES
    assert path.stat().st_mode & 0o777 == 0o600


def test_a_snapshot_reaches_the_disk_while_it_is_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced_at: list[int] = []
    monkeypatch.setattr(limits, "UNWRITTEN_BYTES", 2 * WRITE_BYTES)
    monkeypatch.setattr(os, "fdatasync", lambda one: synced_at.append(os.fstat(one).st_size))
    with sparing_file(tmp_path / "snapshot") as file:
        for _ in range(5 * WRITE_BYTES // 4096):
            file.write(bytes(4096))
    assert synced_at == [2 * WRITE_BYTES, 4 * WRITE_BYTES]
