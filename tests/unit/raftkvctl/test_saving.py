"""``snapshot save``: a whole file under its name that only its owner reads, or none."""

from __future__ import annotations

import contextlib
import errno
import os
import resource
import subprocess
import sys
from pathlib import Path

import pytest

from etcdwire import messages as m
from raftkvctl.__main__ import run
from raftkvctl.offline.whole_files import making
from tests.kit.servers import SOURCES
from tests.kit.strict_server import Line, StrictServer


def save(server: StrictServer, file: Path | str) -> int:
    return run(["--endpoints", server.url, "--command-timeout=1s", "snapshot", "save", str(file)])


def test_a_snapshot_is_for_its_owner_only(tmp_path: Path) -> None:
    file = tmp_path / "saved"
    (tmp_path / "saved.part").write_text("of a run that was killed")
    (tmp_path / "saved.part.lock").touch()
    with StrictServer(Line.answer) as server:
        assert save(server, file) == 0
    assert file.stat().st_mode & 0o777 == 0o600
    assert list(tmp_path.iterdir()) == [file]


def test_the_name_of_a_snapshot_is_synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "saved"
    synced: list[tuple[int, bool]] = []
    monkeypatch.setattr(
        os, "fsync", lambda one: synced.append((os.fstat(one).st_ino, file.exists()))
    )
    with StrictServer(Line.answer) as server:
        assert save(server, file) == 0
    assert synced == [(file.stat().st_ino, False), (tmp_path.stat().st_ino, True)]


@pytest.mark.parametrize(
    ("number", "code"), [(errno.EINVAL, 0), (errno.ENOTSUP, 0), (errno.EACCES, 0), (errno.EIO, 1)]
)
def test_a_directory_that_cannot_be_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int, code: int
) -> None:
    def sync_files_only(descriptor: int) -> None:
        if os.path.samestat(os.fstat(descriptor), tmp_path.stat()):
            raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "fsync", sync_files_only)
    with StrictServer(Line.answer) as server:
        assert save(server, tmp_path / "saved") == code


def test_what_fails_leaves_the_former_file_and_no_half(tmp_path: Path) -> None:
    file = tmp_path / "saved"
    file.write_text("former")
    with StrictServer(Line.fail_as_proxy) as server:
        assert save(server, file) == 5
    assert file.read_text() == "former"
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.parametrize("file", [".", "/", "/dev/stdout"])
def test_a_name_that_is_no_file(file: str, capsys: pytest.CaptureFixture[str]) -> None:
    with StrictServer(Line.answer) as server:
        assert save(server, file) == 128
    assert "is not a plain file: name the file to make" in capsys.readouterr().err


def test_a_second_command_leaves_the_file_of_the_first_alone(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file, codes = tmp_path / "saved", []

    def answer_after_another(line: Line, stream_id: int) -> None:
        if not line.paths[stream_id].endswith(b"/Snapshot"):
            line.answer(stream_id)
            return
        codes.append(save(other, file))
        line.tell(stream_id, m.SnapshotResponse(blob=b"whole"))

    with StrictServer(Line.answer) as other, StrictServer(answer_after_another) as server:
        assert save(server, file) == 0
    assert (codes, file.read_text()) == ([1], "whole")
    assert f"another command is writing {file}" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.parametrize("name", ["locked", "x" * 248, "x" * 255], ids=len)
def test_commands_that_get_no_lock_share_no_file(tmp_path: Path, name: str) -> None:
    (tmp_path / "locked.part.lock").mkdir()  # cannot be opened, as that of another user
    with making(tmp_path / name) as first:
        first.write_text("whole")
        with contextlib.suppress(KeyboardInterrupt), making(tmp_path / name) as second:
            second.write_text("half")
            raise KeyboardInterrupt
    assert (tmp_path / name).read_text() == "whole"
    assert not list(tmp_path.glob("*.part"))


@pytest.mark.parametrize("unbuffered", ["", "1"])
@pytest.mark.parametrize(("room_bytes", "code"), [(4, 1), (5, 0)])
def test_a_short_write_to_standard_output_is_no_success(
    tmp_path: Path, unbuffered: str, room_bytes: int, code: int
) -> None:
    def answer(line: Line, stream_id: int) -> None:
        if not line.paths[stream_id].endswith(b"/Snapshot"):
            line.answer(stream_id)
            return
        resource.prlimit(process.pid, resource.RLIMIT_FSIZE, (room_bytes, room_bytes))
        line.tell(stream_id, m.SnapshotResponse(blob=b"whole"))

    with StrictServer(answer) as server, (tmp_path / "saved").open("wb") as file:
        words = ["--endpoints", server.url, "snapshot", "save", "-"]
        env = {"PYTHONPATH": SOURCES, "PYTHONUNBUFFERED": unbuffered}
        process = subprocess.Popen(
            [sys.executable, "-Bm", "raftkvctl", *words],
            env=env,
            stdout=file,
            stderr=subprocess.PIPE,
        )
        errors = process.communicate(timeout=30)[1]
    assert (process.returncode, b"File too large" in errors) == (code, bool(code)), errors
    assert (tmp_path / "saved").read_bytes() == b"whole"[:room_bytes]
