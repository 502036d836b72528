"""The kernel's cache of a store is believed after a clean stop, and after nothing else."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from raftkv.server.disks.checks.clean_stop import take_clean_stop
from raftkv.server.disks.writing.threads import FlushBatch
from tests.unit.raftkv.server.disks.test_store_files import Owner


def run_and_stop(member: Path, last: FlushBatch) -> None:
    async def run() -> None:
        owner = Owner(member)
        owner.files.submit(last)
        owner.files.close()

    asyncio.run(run())


def test_a_clean_stop_counts_for_one_start(tmp_path: Path) -> None:
    run_and_stop(tmp_path, FlushBatch(done=lambda: None))
    assert take_clean_stop(tmp_path)
    assert not take_clean_stop(tmp_path)


def test_a_last_write_that_failed_is_no_clean_stop(tmp_path: Path) -> None:
    out_of_order = [(bytes(8), b"row")]
    run_and_stop(tmp_path, FlushBatch(out_of_order, done=lambda: None))
    assert not take_clean_stop(tmp_path)


@pytest.mark.parametrize("meanwhile", ["another version wrote", "the note was cut short"])
def test_what_happened_since_voids_it(tmp_path: Path, meanwhile: str) -> None:
    run_and_stop(tmp_path, FlushBatch(done=lambda: None))
    if meanwhile == "another version wrote":
        data = tmp_path / "store" / "data.mdb"
        os.utime(data, ns=(0, data.stat().st_mtime_ns + 1_000_000))
    else:
        (tmp_path / "stopped").write_bytes(b"")
    assert not take_clean_stop(tmp_path)
