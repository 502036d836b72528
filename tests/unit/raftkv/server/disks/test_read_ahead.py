"""A store's file is read ahead where it is neither tiny nor too large for memory."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from raftkv.server.disks.directory.read_ahead import SMALL_BYTES, read_ahead


def make_file(path: Path, size_bytes: int) -> Path:
    with path.open("wb") as file:
        file.truncate(size_bytes)
    return path


def count_read_bytes() -> int:
    found = re.search(r"rchar: (\d+)", Path("/proc/self/io").read_text())
    assert found is not None
    return int(found[1])


@pytest.mark.skipif(not Path("/proc/self/io").exists(), reason="the kernel counts no reads")
def test_a_file_is_read_to_its_end(tmp_path: Path) -> None:
    before = count_read_bytes()
    thread = read_ahead(make_file(tmp_path / "data", SMALL_BYTES))
    assert thread is not None
    thread.join()
    assert count_read_bytes() - before >= SMALL_BYTES


@pytest.mark.parametrize("size_bytes", [0, SMALL_BYTES - 1, 1 << 40])
def test_others_are_left_alone(tmp_path: Path, size_bytes: int) -> None:
    assert read_ahead(make_file(tmp_path / "data", size_bytes)) is None
