"""Data files that are shorter than their last page. LMDB says whether they can be read."""

from __future__ import annotations

import os
import random
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import lmdb
import pytest

from raftkv.backend.directory import DATA
from raftkv.backend.environment import Environment
from raftkv.backend.errors import CorruptionError
from raftkv.backend.schema import Table
from raftkv.backend.truncation import demand_whole

PAGE = os.sysconf("SC_PAGE_SIZE")
READ_ALL = """
import lmdb, resource, sys
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
with lmdb.open(sys.argv[1], subdir=False, readonly=True, lock=False) as env, open(sys.argv[2], "wb") as to:
    env.copyfd(to.fileno(), compact=True)
"""


def is_refused(path: Path) -> bool:
    try:
        demand_whole(path)
    except CorruptionError:
        return True
    return False


def is_readable(path: Path) -> bool:
    command = [sys.executable, "-c", READ_ALL, str(path), str(path.with_name("copy"))]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def change(env: lmdb.Environment, chance: random.Random) -> None:
    """One commit, which may free pages that it has just taken."""
    with env.begin(write=True) as txn:
        keys = [b"%d" % chance.randrange(1000) for _ in range(chance.choice([1, 10, 100]))]
        for key in keys:
            txn.put(key, bytes(chance.choice([10, 1000, 3 * PAGE])))
        if chance.random() < 0.5:
            txn.put(b"large", bytes(chance.choice([1, 20, 600]) * PAGE))
            keys.append(b"large")
        for key in keys[chance.choice([0, len(keys) // 2]) :]:
            txn.delete(key)


@pytest.mark.parametrize("seed", range(4))
def test_a_file_is_refused_just_if_it_lacks_a_page_in_use(seed: int, tmp_path: Path) -> None:
    chance, path, short_count = random.Random(seed), tmp_path / DATA, 0
    with lmdb.open(str(path), subdir=False, map_size=1 << 30, sync=False) as env:
        for number in range(40):
            if number == 10:
                reader = env.begin()  # makes the list of free pages long
            elif number == 30:
                reader.abort()
            change(env, chance)
            short_count += path.stat().st_size <= env.info()["last_pgno"] * PAGE
            assert not is_refused(path)
    assert short_count
    low, high = 2, path.stat().st_size // PAGE
    while high - low > 1:
        middle = (low + high) // 2
        cut = tmp_path / "cut"
        cut.write_bytes(path.read_bytes()[: middle * PAGE])
        low, high = (middle, high) if is_refused(cut) else (low, middle)
    os.truncate(path, high * PAGE)
    assert is_readable(path)
    os.truncate(path, low * PAGE)
    assert not is_readable(path)


@pytest.mark.parametrize("readonly", [False, True])
def test_a_truncated_store_is_not_opened(tmp_path: Path, *, readonly: bool) -> None:
    with closing(Environment(tmp_path)) as environment:
        environment.write_rows((Table.ROWS, b"%d" % number, bytes(500)) for number in range(100))
        environment.commit()
    whole = (tmp_path / DATA).read_bytes()
    for size in (len(whole) - 1, len(whole) // 2, 2 * PAGE):
        (tmp_path / DATA).write_bytes(whole[:size])
        with pytest.raises(CorruptionError, match=f"{size} bytes instead of {len(whole)}: if it"):
            Environment(tmp_path, readonly=readonly)
        assert (tmp_path / DATA).read_bytes() == whole[:size]
