"""``snapshot restore``: a whole member's directory, or none that a member would start on."""

from __future__ import annotations

import contextlib
import errno
import shutil
import sys
from collections.abc import Callable
from functools import partial
from itertools import count, product
from pathlib import Path
from types import FrameType

import pytest

from etcdwire.hot import encode_key_value
from etcdwire.protobuf import encode
from raftkv.backend.environment import Environment
from raftkv.backend.schema import Table
from raftkv.bbolt.writer import write_database
from raftkv.log.wal import read_log
from raftkv.server.disks.checks.clean_stop import take_clean_stop
from raftkv.server.disks.directory.data_dir import (
    found_cluster,
    has_member,
    move_restored_log,
    next_incarnation,
    open_files,
)
from raftkv.server.process.notify import StartProgress
from raftkv.server.settings.config import check
from raftkv.server.settings.flags import ConfigError, read
from raftkv.snapshot import etcd_form as form
from raftkv.snapshot.export import export_file
from raftkvctl.__main__ import run
from raftkvctl.offline import member_directory, restore
from raftkvctl.offline.whole_members import making_member
from raftkvctl.options import UsageError

URL = "http://localhost:2380"


class KilledError(BaseException):
    """The process ended."""


def kill_in(function: Callable[..., object], line: int, work: Callable[[], object]) -> bool:
    """Work until a line of a function; whether it came so far."""
    lines = count(1)

    def trace(frame: FrameType, event: str, _: object) -> object:
        if frame.f_code is not function.__code__:
            return None
        if event == "line" and next(lines) == line:
            raise KilledError
        return trace

    sys.settrace(trace)
    try:
        work()
    except KilledError:
        return True
    finally:
        sys.settrace(None)
    return False


def kill_at(line: int, snapshot: Path, data_dir: Path, wal_dir: Path | None) -> bool:
    """Restore until a line of the function that writes; whether it came so far."""
    target = restore.Target("default", data_dir, wal_dir, f"default={URL}", "token", URL)
    work = partial(restore.restore, snapshot, target, skip_hash_check=True)
    return kill_in(restore._write, line, work)


@pytest.mark.parametrize("has_wal_dir", [False, True])
def test_a_member_never_starts_on_half_of_what_was_restored(
    tmp_path: Path, has_wal_dir: bool
) -> None:
    snapshot = tmp_path / "snapshot"
    row = form.encode_revision(2), encode_key_value(b"a", 2, 2, 1, b"1", 0)
    with snapshot.open("wb") as file:
        write_database(file, [(form.KEY, [row])])
    refused = 0
    for line in count(1):
        data_dir = tmp_path / str(line)
        wal_dir = tmp_path / f"{line}.wal" if has_wal_dir else None
        was_killed = kill_at(line, snapshot, data_dir, wal_dir)
        flags = ["--wal-dir", str(wal_dir)] if wal_dir else []
        config = check(read(["--data-dir", str(data_dir), *flags], {}))
        if not was_killed:
            assert has_member(config)
            break
        if (data_dir / "member").exists():
            assert has_member(config), "it was complete"
        elif (data_dir / "member.part").exists():
            refused += 1
            with pytest.raises(ConfigError, match="a restore into it was interrupted"):
                has_member(config)
            if wal_dir and wal_dir.exists():
                with pytest.raises(UsageError, match="move it away"):
                    kill_at(0, snapshot, data_dir, wal_dir)
                wal_dir.rename(tmp_path / f"{line}.away")
            assert not kill_at(0, snapshot, data_dir, wal_dir), "it can be repeated"
            assert has_member(config)
    assert refused > 5


def write_snapshot(path: Path, value: bytes, lease_s: int = 60) -> Path:
    row = form.encode_revision(2), encode_key_value(b"a", 2, 2, 1, value, 0)
    lease = (7).to_bytes(8, "big"), encode(form.LeaseRow(7, lease_s))
    with path.open("wb") as file:
        write_database(file, [(form.KEY, [row]), (form.LEASE, [lease])])
    return path


@pytest.mark.parametrize("place", ["member/wal", "member/log", "wal", "."])
def test_a_log_may_be_named_within_the_data_directory(tmp_path: Path, place: str) -> None:
    data_dir = tmp_path / "data"
    target = restore.Target("default", data_dir, data_dir / place, f"default={URL}", "token", URL)
    restore.restore(write_snapshot(tmp_path / "snapshot", b"1"), target, skip_hash_check=True)
    assert has_member(check(read([f"--data-dir={data_dir}", f"--wal-dir={target.log_dir}"], {})))


@pytest.mark.parametrize("is_log_elsewhere", [False, True])
def test_no_new_log_is_begun_for_restored_rows(tmp_path: Path, is_log_elsewhere: bool) -> None:
    """It would begin with the first entry: who joins would be sent that, and none of the rows."""
    data_dir, written = tmp_path / "data", tmp_path / "written" if is_log_elsewhere else None
    target = restore.Target("default", data_dir, written, f"default={URL}", "etcd-cluster", URL)
    restore.restore(write_snapshot(tmp_path / "snapshot", b"1"), target, skip_hash_check=True)
    config = check(read([f"--data-dir={data_dir}", f"--wal-dir={tmp_path / 'wal'}"], {}))
    for begin in (found_cluster,) if is_log_elsewhere else (has_member, found_cluster):
        with pytest.raises(ConfigError, match="its log is not in"):
            begin(config)
    if is_log_elsewhere:
        target.log_dir.rename(config.wal_dir)
    move_restored_log(config)
    assert has_member(config)
    assert read_log(config.wal_dir)[0].start_index > 0
    assert not list(target.log_dir.glob("*.wal"))


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # who is killed closes no file
def test_a_move_of_the_log_that_is_killed_leaves_one_log_at_the_next_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A later start without ``--wal-dir`` would take the other one, which has no votes."""
    monkeypatch.setattr("raftkv.log.limits.SEGMENT_BYTES", 1 << 16)
    snapshot = write_snapshot(tmp_path / "snapshot", b"1")
    for line in count(1):
        data_dir, wal_dir = tmp_path / str(line), tmp_path / f"{line}.wal"
        kill_at(0, snapshot, data_dir, None)
        config = check(read([f"--data-dir={data_dir}", f"--wal-dir={wal_dir}"], {}))
        was_killed = kill_in(move_restored_log, line, partial(move_restored_log, config))
        move_restored_log(config)
        assert has_member(config), line
        assert read_log(wal_dir)[0].start_index > 0
        assert not list((data_dir / "member" / "wal").glob("*.wal")), line
        assert not list(wal_dir.glob("*.moving")), line
        if not was_killed:
            break


@pytest.mark.parametrize("there", ["the same directory", "another log"])
def test_a_restored_log_stays_unless_its_copy_has_arrived(tmp_path: Path, there: str) -> None:
    data_dir, wal_dir = tmp_path / "data", tmp_path / "wal"
    kill_at(0, write_snapshot(tmp_path / "snapshot", b"1"), data_dir, None)
    if there == "another log":
        found_cluster(check(read([f"--data-dir={tmp_path / 'old'}", f"--wal-dir={wal_dir}"], {})))
    else:
        wal_dir.symlink_to(data_dir / "member" / "wal")
    move_restored_log(check(read([f"--data-dir={data_dir}", f"--wal-dir={wal_dir}"], {})))
    assert read_log(data_dir / "member" / "wal")[0].start_index > 0


def test_founders_are_of_one_cluster_only_if_they_begin_with_the_same(tmp_path: Path) -> None:
    """Their logs agree whatever they hold, so nothing else tells them apart."""
    urls = {"a": URL, "b": "http://localhost:2381"}
    founders, data_dir = ",".join(map("=".join, urls.items())), tmp_path / "data"

    def take_id() -> int:
        cluster_id = member_directory.inspect(data_dir, None).cluster_id
        shutil.rmtree(data_dir)
        return cluster_id

    found_cluster(
        check(read([f"--data-dir={data_dir}", "--name=a", f"--initial-cluster={founders}"], {}))
    )
    seen = {take_id()}
    for value, lease_s, bump in product((b"1", b"2"), (60, 61), (0, 1000)):
        snapshot, ids = write_snapshot(tmp_path / "snapshot", value, lease_s), set()
        for name, url in urls.items():
            target = restore.Target(name, data_dir, None, founders, "etcd-cluster", url)
            restore.restore(snapshot, target, skip_hash_check=True, bump_revision=bump)
            ids.add(take_id())
        assert len(ids) == 1
        assert ids.isdisjoint(seen)
        seen |= ids


def test_the_log_of_a_restore_does_not_admit_the_former_store(tmp_path: Path) -> None:
    """The restored cluster would take it for a member that is far ahead."""
    wal = tmp_path / "wal"
    config = check(read([f"--data-dir={tmp_path / 'former'}", f"--wal-dir={wal}"], {}))
    found_cluster(config)
    next_incarnation(config.data_dir / "member")
    shutil.rmtree(wal)
    target = restore.Target(
        "default", tmp_path / "new", wal, f"default={URL}", "etcd-cluster", URL
    )
    restore.restore(write_snapshot(tmp_path / "snapshot", b"1"), target, skip_hash_check=True)
    with pytest.raises(ConfigError, match="give both directories that it wrote"):
        open_files(config, StartProgress())


def pause_in(
    function: Callable[..., object],
    line: int,
    work: Callable[[], object],
    then: Callable[[], object],
) -> bool:
    """Work, and do something else before a line of a function; whether it came so far."""
    lines = count(1)

    def trace(frame: FrameType, event: str, _: object) -> object:
        if frame.f_code is not function.__code__:
            return None
        if event == "line" and next(lines) == line:
            then()
        return trace

    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(None)
    return next(lines) > line


@pytest.mark.long
@pytest.mark.parametrize("function", [restore.restore, restore._write])
@pytest.mark.parametrize("shared", ["data", "log", "both"])
def test_of_two_restores_at_once_one_succeeds_and_its_member_stays(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, function: Callable[..., object], shared: str
) -> None:
    monkeypatch.setattr("raftkv.log.limits.SEGMENT_BYTES", 1 << 16)
    snapshot = write_snapshot(tmp_path / "snapshot", b"1")
    restored: list[restore.Target] = []

    def work(folder: Path, name: str) -> None:
        data_dir = folder / (name if shared == "log" else "data")
        wal_dir = None if shared == "data" else folder / "wal"
        target = restore.Target(name, data_dir, wal_dir, f"{name}={URL}", "token", URL)
        with contextlib.suppress(UsageError, OSError):
            restore.restore(snapshot, target, skip_hash_check=True)
            restored.append(target)

    for line in count(1):
        folder = tmp_path / str(line)
        if not pause_in(function, line, partial(work, folder, "a"), partial(work, folder, "b")):
            break
        winner = restored.pop()
        assert restored == [], line
        facts = member_directory.inspect(winner.data_dir, winner.wal_dir)
        assert (facts.members[0].name, facts.revision) == (winner.name, 2), line
    assert line > 10


def test_commands_that_get_no_lock_share_no_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr("fcntl.flock", refuse)
    making = partial(making_member, tmp_path, tmp_path / "member" / "wal")
    with making() as first:
        (first.directory / "store").write_text("whole")
        with pytest.raises(FileExistsError, match="its file system has no locks"), making():
            pass
    assert (tmp_path / "member" / "store").read_text() == "whole"


def test_a_refused_snapshot_leaves_the_mark_of_an_interrupted_restore(tmp_path: Path) -> None:
    (tmp_path / "member.part").mkdir()
    target = restore.Target("default", tmp_path, None, f"default={URL}", "token", URL)
    with pytest.raises(UsageError, match="missing hash"):
        restore.restore(write_snapshot(tmp_path / "snapshot", b"1"), target, skip_hash_check=False)
    assert (tmp_path / "member.part").exists()


def test_empty_flags_name_the_same_directories_as_for_a_member(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    snapshot, flags = write_snapshot(tmp_path / "snapshot", b"1"), ["--data-dir=", "--wal-dir="]
    assert run(["snapshot", "restore", str(snapshot), "--skip-hash-check", *flags]) == 0
    assert has_member(check(read(flags, {})))


@pytest.mark.parametrize(("bump", "revision"), [(0, 0), (1000, 1001)])
def test_the_status_has_a_revision_that_was_raised(
    tmp_path: Path, bump: int, revision: int
) -> None:
    """The charm raises it by what is missing. Without any write it is 0, as etcd's tools say."""
    with (tmp_path / "first.db").open("wb") as file:
        write_database(file, [(form.KEY, ())])
    target = restore.Target("default", tmp_path / "d", None, f"default={URL}", "token", URL)
    restore.restore(tmp_path / "first.db", target, skip_hash_check=True, bump_revision=bump)
    export_file(tmp_path / "d" / "member" / "store", tmp_path / "second.db")
    assert restore.inspect(tmp_path / "second.db").revision == revision


def test_a_restored_log_is_not_put_where_a_new_store_would_replace_it(tmp_path: Path) -> None:
    data_dir, snapshot = tmp_path / "data", write_snapshot(tmp_path / "snapshot", b"1")
    log = data_dir / "member" / "store" / "wal"
    target = partial(restore.Target, "default", data_dir)
    with pytest.raises(UsageError, match="a defragmentation replaces"):
        restore.restore(snapshot, target(log, f"default={URL}", "t", URL), skip_hash_check=True)
    assert not data_dir.exists()
    restore.restore(snapshot, target(None, f"default={URL}", "t", URL), skip_hash_check=True)
    with pytest.raises(ConfigError, match="a defragmentation replaces"):
        move_restored_log(check(read([f"--data-dir={data_dir}", f"--wal-dir={log}"], {})))
    assert has_member(check(read([f"--data-dir={data_dir}"], {})))


@pytest.mark.parametrize("other", ["default", "other"])
def test_no_url_stands_twice_in_a_restored_cluster(tmp_path: Path, other: str) -> None:
    cluster = f"default={URL},{other}={URL}"
    target = restore.Target("default", tmp_path / "data", None, cluster, "token", URL)
    with pytest.raises(UsageError, match="duplicate URL"):
        restore.restore(write_snapshot(tmp_path / "snapshot", b"1"), target, skip_hash_check=True)


def test_a_restore_that_commits_in_between_makes_the_same_store(tmp_path, monkeypatch):
    rows = [
        (form.encode_revision(n), encode_key_value(b"%d" % n, n, n, 1, b"v", 0))
        for n in range(2, 2500)
    ]
    with (tmp_path / "snapshot").open("wb") as file:
        write_database(file, [(form.KEY, rows)])
    stores = []
    for commit_bytes in (1, 1 << 30):
        monkeypatch.setattr(restore, "COMMIT_BYTES", commit_bytes)
        data_dir = tmp_path / str(commit_bytes)
        target = restore.Target("default", data_dir, None, f"default={URL}", "token", URL)
        restore.restore(tmp_path / "snapshot", target, skip_hash_check=True)
        with (
            contextlib.closing(
                Environment(data_dir / "member/store", readonly=True)
            ) as environment,
            contextlib.closing(environment.view()) as view,
        ):
            stores.append([list(view.scan(table)) for table in (Table.META, Table.ROWS)])
    assert stores[0] == stores[1]
    assert len(stores[0][1]) == len(rows)


def test_only_the_first_start_after_a_restore_keeps_the_cached_store(tmp_path):
    target = restore.Target("default", tmp_path / "data", None, f"default={URL}", "token", URL)
    restore.restore(write_snapshot(tmp_path / "snapshot", b"1"), target, skip_hash_check=True)
    assert [take_clean_stop(tmp_path / "data/member") for _ in range(2)] == [True, False]
