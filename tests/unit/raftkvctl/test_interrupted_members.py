"""``snapshot restore`` and ``backup``, with something in the way before each file operation."""

from __future__ import annotations

import contextlib
import os
import shutil
import sys
from collections.abc import Callable
from contextlib import closing
from functools import partial
from itertools import count
from pathlib import Path
from types import FrameType
from typing import Final

import pytest

from etcdwire.hot import encode_key_value
from raftkv.bbolt.writer import write_database
from raftkv.server.disks.directory import data_dir
from raftkv.server.process.notify import StartProgress
from raftkv.server.settings.config import Config, check
from raftkv.server.settings.flags import ConfigError, read
from raftkv.snapshot import etcd_form as form
from raftkvctl.offline import backup, restore
from raftkvctl.options import UsageError

URL: Final = "http://localhost:2380"
OPERATIONS: Final = (os.mkdir, os.rmdir, os.rename, os.replace, os.unlink, os.fsync, os.fdatasync)
RESTORED, EMPTY = 2, 1
"""Revisions."""

Command = Callable[[Path], None]


@pytest.fixture(params=["restore", "backup"])
def command(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, log: str
) -> Command:
    """Makes a member in a folder."""
    monkeypatch.setattr("raftkv.log.limits.SEGMENT_BYTES", 1 << 16)
    snapshot, source = tmp_path / "snapshot", tmp_path / "source"
    row = form.encode_revision(RESTORED), encode_key_value(b"a", RESTORED, RESTORED, 1, b"1", 0)
    with snapshot.open("wb") as file:
        write_database(file, [(form.KEY, [row])])

    def restore_into(folder: Path) -> None:
        target = restore.Target("a", folder / "data", folder / log, f"a={URL}", "token", URL)
        restore.restore(snapshot, target, skip_hash_check=True)

    def copy_into(folder: Path) -> None:
        backup.copy_member(*(backup.Place(one / "data", one / log) for one in (source, folder)))

    restore_into(source)
    return restore_into if request.param == "restore" else copy_into


@pytest.fixture(params=["data/member/wal", "wal"])
def log(request: pytest.FixtureRequest) -> str:
    return str(request.param)


def configure(folder: Path, log: str) -> Config:
    return check(read([f"--data-dir={folder / 'data'}", f"--wal-dir={folder / log}"], {}))


def start(config: Config, *, has_looked: bool = False) -> int | None:
    """The revision that a member begins with, if it does; it may have found no files a while ago."""
    try:
        if has_looked or not data_dir.has_member(config):
            data_dir.found_cluster(config)
        opened = data_dir.open_files(config, StartProgress())
    except ConfigError:
        return None
    with closing(opened.wal), closing(opened.environment), closing(opened.view.view):
        return opened.machine.state.kv.revision


def before(step: int, happen: Callable[[], object], work: Callable[[], object]) -> bool:
    """Work, and let something happen before one of its file operations; whether it has so many."""
    steps = count(1)

    def watch(_: FrameType, event: str, called: object) -> None:
        if event == "c_call" and called in OPERATIONS and next(steps) == step:
            happen()

    sys.setprofile(watch)
    try:
        with contextlib.suppress(KeyboardInterrupt, UsageError):
            work()
    finally:
        sys.setprofile(None)
    return next(steps) > step


def press_ctrl_c() -> None:
    raise KeyboardInterrupt


@pytest.mark.long
@pytest.mark.parametrize("end", ["kill", "ctrl-c"])
def test_no_empty_cluster_is_founded_where_a_second_run_ends_too(
    tmp_path: Path, command: Command, log: str, end: str
) -> None:
    for step in count(1):
        folder = left = tmp_path / str(step)
        (folder / "data/member.part/store").mkdir(parents=True)
        (folder / "data/member.part/store/data.mdb").write_bytes(b"half")
        happen: Callable[[], object] = press_ctrl_c
        if end == "kill":
            left = tmp_path / f"{step}.left"
            happen = partial(shutil.copytree, folder, left)
        if not before(step, happen, partial(command, folder)):
            break
        if start(configure(left, log)) is None:
            shutil.rmtree(left / "wal", ignore_errors=True)  # the command asks for that
            command(left)
        assert start(configure(left, log)) == RESTORED, step
    assert step > 10


def test_a_member_that_has_started_keeps_its_files(
    tmp_path: Path, command: Command, log: str
) -> None:
    begun: list[int | None] = []

    def start_and_interrupt(config: Config) -> None:
        begun.append(start(config))
        press_ctrl_c()

    for step in count(1):
        config = configure(tmp_path / str(step), log)
        work = partial(command, tmp_path / str(step))
        if not before(step, partial(start_and_interrupt, config), work):
            break
        if begun[-1] is not None:
            assert data_dir.has_member(config), step
    assert begun[-1] == RESTORED


@pytest.mark.long
def test_a_member_founds_nothing_where_a_command_has_begun_since_it_looked(
    tmp_path: Path, command: Command, log: str
) -> None:
    """It asks its peers in between, or waits for their call."""
    begun: list[int | None] = []

    def go_on(config: Config) -> None:
        is_taken = any(config.data_dir.glob("member*"))
        begun.append(start(config, has_looked=True))
        assert begun[-1] == (None if is_taken else EMPTY)

    for step in count(1):
        config = configure(tmp_path / str(step), log)
        if not before(step, partial(go_on, config), partial(command, tmp_path / str(step))):
            break
        assert data_dir.has_member(config), step
        assert start(config) == (begun[-1] or RESTORED), step
    assert set(begun) == {None, EMPTY}
