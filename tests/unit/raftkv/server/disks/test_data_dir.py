"""Files of a member's directory that every start touches."""

from __future__ import annotations

import errno
import os
from contextlib import nullcontext
from pathlib import Path

import pytest

from raftkv.server.disks.directory.data_dir import (
    found_cluster,
    has_member,
    move_restored_log,
    next_incarnation,
    open_files,
    paths,
)
from raftkv.server.disks.directory.needs_repair import NeedsRepairError
from raftkv.server.process.notify import StartProgress
from raftkv.server.settings import flags
from raftkv.server.settings.config import check
from raftkv.server.settings.flags import ConfigError


def test_starts_are_counted_from_one(tmp_path: Path) -> None:
    assert [next_incarnation(tmp_path) for _ in range(12)] == list(range(1, 13))


def test_the_count_of_the_first_release_goes_on(tmp_path: Path) -> None:
    (tmp_path / "incarnation").write_text("9")
    assert next_incarnation(tmp_path) == 10
    assert int((tmp_path / "incarnation").read_text()) == 10, "that release reads it too"


def test_an_older_copy_repeats_no_number(tmp_path: Path) -> None:
    assert next_incarnation(tmp_path, 1000) == 1000
    older = (tmp_path / "incarnation").read_bytes()
    assert next_incarnation(tmp_path, 2000) == 2000
    (tmp_path / "incarnation").write_bytes(older)
    assert next_incarnation(tmp_path, 3000) == 3000
    assert next_incarnation(tmp_path, 5) == 3001, "a clock may be set back"


def test_a_start_is_numbered_by_the_clock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    config = check(flags.read(["--data-dir", str(tmp_path / "data")], {}))
    found_cluster(config)
    monkeypatch.setattr("time.time", lambda: 1000.5)
    opened = open_files(config, StartProgress())
    for part in (opened.view.view, opened.environment, opened.wal):
        part.close()
    assert opened.boot.incarnation == 1000


def test_a_count_that_is_no_text_is_named(tmp_path: Path) -> None:
    (tmp_path / "incarnation").write_bytes(b"\xe2\0")
    with pytest.raises(NeedsRepairError, match="incarnation is damaged"):
        next_incarnation(tmp_path)


def test_a_store_that_has_lost_all_its_bytes_is_refused(tmp_path: Path) -> None:
    config = check(flags.read(["--data-dir", str(tmp_path)], {}))
    found_cluster(config)
    (tmp_path / "member" / "store" / "data.mdb").write_bytes(b"")
    with pytest.raises(ConfigError, match="is empty: if it is a copy, copy it again"):
        has_member(config)


def test_a_start_takes_no_new_room(tmp_path: Path) -> None:
    next_incarnation(tmp_path)
    before = (tmp_path / "incarnation").stat()
    next_incarnation(tmp_path)
    after = (tmp_path / "incarnation").stat()
    assert (after.st_ino, after.st_size) == (before.st_ino, before.st_size)


def test_a_damaged_count_is_refused(tmp_path: Path) -> None:
    (tmp_path / "incarnation").write_text("x7")
    with pytest.raises(NeedsRepairError, match="damaged: it holds 'x7'"):
        next_incarnation(tmp_path)


def test_a_start_syncs_the_names_that_it_finds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A killed member may have just renamed a segment or a store, which writes are to rely on."""
    config = check(flags.read(["--data-dir", str(tmp_path / "data")], {}))
    found_cluster(config)
    next_incarnation(paths(config)[0])
    synced: list[int] = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(os.fstat(descriptor).st_ino))
    opened = open_files(config, StartProgress())
    opened.view.view.close()
    opened.environment.close()
    opened.wal.close()
    assert {directory.stat().st_ino for directory in paths(config)} <= set(synced)


@pytest.mark.long
@pytest.mark.parametrize("log", ["usual", "apart", "moved"])
@pytest.mark.parametrize("number", [errno.EACCES, errno.EINVAL, errno.EIO])
def test_a_member_begins_below_a_directory_that_cannot_be_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int, log: str
) -> None:
    """Its user may not list that, or it is on squashfs; but a disk that fails ends the start."""
    usual = ["--data-dir", str(tmp_path / "data")]
    apart = [*usual, "--wal-dir", str(tmp_path / "log")]
    config = check(flags.read(usual if log == "usual" else apart, {}))
    if log == "moved":
        found_cluster(check(flags.read(usual, {})))
    sync_any, open_any = os.fsync, os.open

    def sync(descriptor: int) -> None:
        if os.path.samestat(os.fstat(descriptor), tmp_path.stat()):
            raise OSError(number, os.strerror(number))
        sync_any(descriptor)

    def open_readable(path: Path, *arguments: int, **named: int) -> int:
        if path == tmp_path and number == errno.EACCES:
            raise OSError(number, os.strerror(number))
        return open_any(path, *arguments, **named)

    monkeypatch.setattr(os, "fsync", sync)
    monkeypatch.setattr(os, "open", open_readable)
    with pytest.raises(OSError, match="sync failed") if number == errno.EIO else nullcontext():
        (move_restored_log if log == "moved" else found_cluster)(config)
        opened = open_files(config, StartProgress())
        for part in (opened.view.view, opened.environment, opened.wal):
            part.close()
