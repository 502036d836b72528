"""``snapshot restore`` and ``replay`` while others change their files."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from etcdwire.changes.rows import Row
from etcdwire.hot import encode_key_value
from raftkv.bbolt.writer import write_database
from raftkv.snapshot import etcd_form as form
from raftkvctl.offline import restore
from raftkvctl.options import UsageError

URL = "http://localhost:2380"


class Meanwhile:
    """No changes, but something happens when they are asked for (``Continuation``)."""

    def __init__(self, happen: Callable[[], object]) -> None:
        self.leases: dict[int, int] = {}
        self._happen = happen

    def follow(self, *_: object) -> Iterator[Row]:
        self._happen()
        return iter(())


def write_snapshot(path: Path) -> Path:
    row = form.encode_revision(2), encode_key_value(b"a", 2, 2, 1, b"1", 0)
    with path.open("wb") as file:
        write_database(file, [(form.KEY, [row])])
    path.write_bytes(path.read_bytes() + hashlib.sha256(path.read_bytes()).digest())
    os.utime(path, (0, 0))
    return path


def make(command: str, snapshot: Path, made: Path, happen: Callable[[], object]) -> None:
    if command == "replay":
        restore.replay(snapshot, made, Meanwhile(happen))
        return
    target = restore.Target("default", made.parent, None, f"default={URL}", "token", URL)
    restore.restore(snapshot, target, skip_hash_check=False, continuation=Meanwhile(happen))


@pytest.mark.parametrize("command", ["restore", "replay"])
def test_nothing_is_made_of_a_file_that_is_written_into(tmp_path: Path, command: str) -> None:
    snapshot = write_snapshot(tmp_path / "snapshot")

    def write_into() -> None:
        with snapshot.open("r+b") as file:
            file.write(b"\1")

    with pytest.raises(UsageError, match="changed while it was read"):
        make(command, snapshot, tmp_path / "member", write_into)
    assert list(tmp_path.iterdir()) == [snapshot]


@pytest.mark.parametrize("command", ["restore", "replay"])
def test_a_newer_snapshot_may_take_the_name(tmp_path: Path, command: str) -> None:
    snapshot, newer = write_snapshot(tmp_path / "snapshot"), write_snapshot(tmp_path / "newer")
    make(command, snapshot, tmp_path / "member", partial(newer.replace, snapshot))
    assert (tmp_path / "member").exists()


def test_a_replay_replaces_no_file_that_was_made_meanwhile(tmp_path: Path) -> None:
    snapshot, made = write_snapshot(tmp_path / "snapshot"), tmp_path / "made"
    with pytest.raises(UsageError, match="exists: name a file to make"):
        make("replay", snapshot, made, partial(made.write_text, "mine"))
    assert made.read_text() == "mine"


def test_a_replay_does_not_take_its_snapshot_for_a_leftover(tmp_path: Path) -> None:
    snapshot = write_snapshot(tmp_path / "made.part")
    with pytest.raises(UsageError, match="name another file"):
        make("replay", snapshot, tmp_path / "made", lambda: None)
    assert snapshot.exists()


@pytest.mark.parametrize("command", ["restore", "replay"])
def test_a_file_that_takes_the_name_after_the_check_is_checked_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    snapshot, damaged = write_snapshot(tmp_path / "snapshot"), tmp_path / "damaged"
    row, other = (encode_key_value(b"a", 2, 2, 1, value, 0) for value in (b"1", b"2"))
    damaged.write_bytes(snapshot.read_bytes().replace(row, other))
    monkeypatch.setattr("fcntl.flock", lambda *_: damaged.exists() and damaged.replace(snapshot))
    with pytest.raises(UsageError, match="changed while it was read"):
        make(command, snapshot, tmp_path / "member", lambda: None)
    assert list(tmp_path.iterdir()) == [snapshot]


@pytest.mark.parametrize("command", ["restore", "replay", "status"])
def test_a_snapshot_in_a_pipe_is_not_called_damaged(tmp_path: Path, command: str) -> None:
    os.mkfifo(pipe := tmp_path / "pipe")
    work: Callable[[], object] = partial(make, command, pipe, tmp_path / "member", lambda: None)
    if command == "status":
        work = partial(restore.inspect, pipe)
    with pipe.open("r+b", buffering=0) as writer:
        writer.write(bytes(32))
        with pytest.raises(UsageError, match="is a pipe: write the snapshot to a file"):
            work()


@pytest.mark.parametrize("command", ["restore", "replay"])
@pytest.mark.parametrize("damaged", [b"\x2a\x02", b"\x2a\x81"], ids=["a length", "a varint"])
def test_a_wrong_hash_is_reported_before_what_it_explains(
    tmp_path: Path, command: str, damaged: bytes
) -> None:
    """The hash is compared while the rows are read, and either may fail first."""
    snapshot = write_snapshot(tmp_path / "snapshot")
    snapshot.write_bytes(snapshot.read_bytes().replace(b"\x2a\x011", damaged + b"\x80"))
    made = tmp_path / ("new/data/member" if command == "restore" else "made")
    with pytest.raises(UsageError, match="the hash does not match"):
        make(command, snapshot, made, lambda: None)
    assert list(tmp_path.iterdir()) == [snapshot]
