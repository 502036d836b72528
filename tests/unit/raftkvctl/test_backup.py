"""A copy of a member's directory is on its disk when the command ends."""

from __future__ import annotations

import errno
import os
from contextlib import closing, nullcontext
from pathlib import Path

import pytest

from raftkv.log.wal import Wal
from raftkv.server.disks.directory.data_dir import (
    found_cluster,
    has_member,
    mark_diverged,
    next_incarnation,
)
from raftkv.server.settings import flags
from raftkv.server.settings.config import check
from raftkvctl.offline.backup import ATTEMPTS, Place, copy_member
from raftkvctl.options import UsageError


@pytest.mark.parametrize("has_wal_dir", [False, True])
def test_every_file_and_name_of_a_backup_is_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_wal_dir: bool
) -> None:
    source, disk = tmp_path / "source", tmp_path / "disk"
    found_cluster(check(flags.read(["--data-dir", str(source)], {})))
    next_incarnation(source / "member")
    synced: list[int] = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(os.fstat(descriptor).st_ino))
    copy_member(Place(source), Place(disk / "data", disk / "logs/wal" if has_wal_dir else None))
    made = [disk, *disk.rglob("*")]
    assert {"data.mdb", "incarnation", "0000000000000001.wal"} <= {path.name for path in made}
    assert [path for path in made if path.stat().st_ino not in synced] == []


@pytest.mark.long
def test_no_copy_is_left_whose_log_begins_behind_its_store(tmp_path: Path) -> None:
    """So it is when the member has trimmed its log while the store was copied."""
    config = check(flags.read(["--data-dir", str(tmp_path / "source")], {}))
    found_cluster(config)
    with closing(Wal.open(config.wal_dir)[0]) as wal:
        wal.trim_to(1, 1)
    with pytest.raises(UsageError, match="the log was trimmed while it was copied"):
        copy_member(Place(config.data_dir), Place(tmp_path / "copy"))
    assert not (tmp_path / "copy" / "member").exists()


def test_a_backup_of_a_member_that_has_diverged_warns(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    config = check(flags.read(["--data-dir", str(tmp_path / "source")], {}))
    found_cluster(config)
    copy_member(Place(config.data_dir), Place(tmp_path / "sound"))
    assert capsys.readouterr().err == ""
    mark_diverged(config, 7)
    copy_member(Place(config.data_dir), Place(tmp_path / "other"))
    assert "the majority had other data" in capsys.readouterr().err


class KilledError(BaseException):
    """The process ended."""


@pytest.mark.long
@pytest.mark.parametrize("end", [KilledError(), OSError(errno.ENOSPC, "full")])
@pytest.mark.parametrize("step", ["lmdb.open", "pathlib.Path.write_bytes", "os.fsync"])
def test_no_member_starts_on_half_a_backup_and_it_can_be_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str, end: BaseException
) -> None:
    source, copy = tmp_path / "source", tmp_path / "copy"
    found_cluster(check(flags.read(["--data-dir", str(source)], {})))
    config = check(flags.read(["--data-dir", str(copy)], {}))

    def fail(*_: object, **__: object) -> None:
        raise end

    with monkeypatch.context() as patch:
        patch.setattr(step, fail)
        with pytest.raises((KilledError, OSError, UsageError)):
            copy_member(Place(source), Place(copy))
    if isinstance(end, KilledError):
        with pytest.raises(flags.ConfigError, match="interrupted, or a backup"):
            has_member(config)
    else:
        assert list(copy.iterdir()) == []
    copy_member(Place(source), Place(copy))
    assert has_member(config)


def test_a_log_that_is_elsewhere_does_not_count_as_trimmed(tmp_path: Path) -> None:
    found_cluster(check(flags.read([f"--data-dir={tmp_path}/a", f"--wal-dir={tmp_path}/b"], {})))
    with pytest.raises(UsageError, match="give the member's --wal-dir"):
        copy_member(Place(tmp_path / "a"), Place(tmp_path / "copy"))


@pytest.mark.long
@pytest.mark.parametrize("overtaken_count", [ATTEMPTS - 1, ATTEMPTS])
def test_a_copy_that_writes_have_overtaken_is_made_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, overtaken_count: int
) -> None:
    """It has zeros where the member wrote after they were read."""
    found_cluster(check(flags.read(["--data-dir", str(tmp_path / "source")], {})))
    read, holes = Path.read_bytes, [bytes(32)] * overtaken_count

    def read_early(path: Path) -> bytes:
        return holes.pop() + read(path)[32:] if holes and path.suffix == ".wal" else read(path)

    monkeypatch.setattr(Path, "read_bytes", read_early)
    is_refused = overtaken_count == ATTEMPTS
    with pytest.raises(UsageError, match="is damaged, or") if is_refused else nullcontext():
        copy_member(Place(tmp_path / "source"), Place(tmp_path / "copy"))
    assert (holes, (tmp_path / "copy" / "member").exists()) == ([], not is_refused)


def test_a_backup_goes_where_one_may_write_but_not_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    found_cluster(check(flags.read(["--data-dir", str(tmp_path / "source")], {})))
    target, open_any = Place(tmp_path / "drop/copy", tmp_path / "drop/log"), os.open

    def open_readable(path: Path, *arguments: int, **named: int) -> int:
        if path == tmp_path / "drop":
            raise PermissionError(errno.EACCES, "Permission denied")
        return open_any(path, *arguments, **named)

    monkeypatch.setattr(os, "open", open_readable)
    copy_member(Place(tmp_path / "source"), target)
    assert (target.store / "data.mdb").exists()


def test_no_backup_is_made_with_the_log_of_another_member(tmp_path: Path) -> None:
    """No member would start on it."""
    for name in "ab":
        arguments = [f"--data-dir={tmp_path / name}", f"--initial-cluster-token={name}"]
        found_cluster(check(flags.read(arguments, {})))
    with pytest.raises(UsageError, match="give the member's --wal-dir"):
        copy_member(Place(tmp_path / "a", Place(tmp_path / "b").log), Place(tmp_path / "copy"))
    assert list((tmp_path / "copy").iterdir()) == []


def test_the_log_of_an_etcd_is_named_as_that(tmp_path: Path) -> None:
    found_cluster(check(flags.read([f"--data-dir={tmp_path / 'source'}"], {})))
    (tmp_path / "0000000000000000-0000000000000000.wal").touch()
    with pytest.raises(UsageError, match="perhaps one of etcd"):
        copy_member(Place(tmp_path / "source", tmp_path), Place(tmp_path / "copy"))
