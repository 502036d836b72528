"""What the audit log does to its files: syncs, links and pipes."""

from __future__ import annotations

import errno
import fcntl
import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import BinaryIO

import pytest

from etcdwire.messages import PutRequest, RangeRequest
from etcdwire.protobuf import encode
from raftkv.api.audit.lines import LEASE_EXPIRE, NO_SENDER, PUT, AuditedRequest, AuditFilter
from raftkv.server.audit.files import AuditFiles
from raftkv.server.audit.log import AuditLog
from raftkv.server.process.background import NICE
from raftkv.server.settings.audit_settings import AuditSettings
from raftkvctl.__main__ import run
from tests.integration.daemon.replica.test_versions import unpack, upgrade
from tests.integration.daemon.server.test_audit_log import read_lines
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for
from tests.kit.wire import Wire

pytestmark = pytest.mark.long


@contextmanager
def running(file: Path, size_max: int = 0, former_max: int = 2) -> Iterator[AuditLog]:
    log = AuditLog(AuditSettings(str(file), AuditFilter(), size_max, former_max))
    log.start()
    try:
        yield log
    finally:
        log.stop()


def note(log: AuditLog, key: bytes) -> None:
    log.note(AuditedRequest(PUT, encode(PutRequest(key)), NO_SENDER, time.time()))


@pytest.mark.parametrize("then", ["nothing", "full", "moved", "stop"])
def test_lines_and_their_file_s_name_outlast_a_power_cut(
    then: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "audit.log"
    synced: dict[int, int] = {}

    def sync(descriptor: int) -> None:
        status = os.fstat(descriptor)
        synced[status.st_ino] = status.st_size

    monkeypatch.setattr(os, "fsync", sync)
    with running(file, size_max=int(then == "full")) as log, file.open("rb") as first:
        note(log, b"k")
        wait_for(lambda: os.fstat(first.fileno()).st_size, 10, "it is written")
        if then == "moved":
            file.rename(tmp_path / "audit.log.1")
            log.reopen()
        if then == "stop":
            log.stop()
        wait_for(lambda: tmp_path.stat().st_ino in synced, 10, "the name is synced")
        status = os.fstat(first.fileno())
        assert synced[status.st_ino] == status.st_size


def test_lines_whose_sync_failed_count_as_dropped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_: int) -> None:
        monkeypatch.undo()
        raise OSError(errno.EIO, "Input/output error")

    file = tmp_path / "audit.log"
    monkeypatch.setattr(os, "fsync", fail)
    with running(file) as log:
        files = log.files
        assert files is not None
        note(log, b"k")
        wait_for(lambda: files.search((b"k", b""), 0, 0, 0).dropped, 10, "a search says so")
        note(log, b"next")
    assert [line.get("dropped") for line in read_lines(file)] == [None, 1, None]


@pytest.mark.parametrize("name", ["close", "fstat"])
def test_the_log_outlasts_a_failure_of_a_network_file_system(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A descriptor is gone even if closing it fails: its number goes to the next file."""
    file, other, real = tmp_path / "audit.log", tmp_path / "other", getattr(os, name)
    failed: list[int] = []

    def fail(descriptor: int) -> object:
        result = real(descriptor)
        if threading.current_thread() is log and not failed:
            failed.append(os.open(other, os.O_WRONLY | os.O_CREAT))
            raise OSError(errno.ESTALE, "Stale file handle")
        return result

    with running(file) as log:
        monkeypatch.setattr(os, name, fail)
        log.reopen()
        note(log, b"k")
        wait_for(lambda: read_lines(file), 10, "it is written")
    os.close(*failed)
    assert not other.read_bytes()


def test_a_pipe_is_left_to_its_reader(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    pipe = tmp_path / "pipe"

    def make() -> BinaryIO:
        os.mkfifo(pipe)
        return os.fdopen(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0)

    with make() as first, running(pipe) as log:
        pipe.unlink()
        note(log, b"first")
        wait_for(lambda: b"first" in (first.read() or b""), 10, "who has it open reads on")
        first.close()
        note(log, b"second")
        wait_for(lambda: "cannot write" in caplog.text, 10, "it says so")
        log.reopen()
        wait_for(lambda: "cannot reopen" in caplog.text, 10, "it has tried again")
        with make() as second:
            wait_for(lambda: b"second" in (second.read() or b""), 10, "the line has waited")


def test_a_lease_with_many_keys_fills_many_files_and_0_keeps_all(tmp_path: Path) -> None:
    ended = AuditedRequest(LEASE_EXPIRE, b"7", NO_SENDER, time.time())
    ended.deleted = [b"%0100d" % number for number in range(40_000)]
    file = tmp_path / "audit.log"
    with running(file, size_max=500_000, former_max=0) as log:
        log.note(ended)
    log.join()
    files = [*sorted(tmp_path.glob("audit.log-*")), file]
    assert max(one.stat().st_size for one in files) < 1_000_000
    changes = (change for one in files for line in read_lines(one) for change in line["changes"])
    assert [change["key"].encode() for change in changes] == ended.deleted


def test_a_link_to_another_disk_outlasts_a_full_file(tmp_path: Path) -> None:
    link, file = tmp_path / "audit.log", tmp_path / "disk" / "real.log"
    file.parent.mkdir()
    link.symlink_to(file)
    with running(link, size_max=1) as log:
        note(log, b"k")
    assert link.is_symlink()
    assert len(list(file.parent.iterdir())) == 2
    assert log.files is not None
    first = log.files.search((b"k", b""), 0, 0, 0)
    assert len(log.files.search((b"k", b""), 0, first.next_file_id, 0).lines) == 1


def test_the_file_behind_an_inherited_descriptor_keeps_its_name(tmp_path: Path) -> None:
    file = tmp_path / "output"
    with file.open("w") as opened, running(Path(f"/dev/fd/{opened.fileno()}"), size_max=1) as log:
        note(log, b"k")
    assert log.files is None
    assert list(tmp_path.iterdir()) == [file]
    assert [line["key"] for line in read_lines(file)] == ["k"]


def test_a_directory_that_cannot_be_listed_is_not_taken_for_empty(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The member may write its file there, and others have rotated it."""
    (tmp_path / "audit.log.1").write_text('{"time":"2026","method":"Put","key":"k"}\n')
    monkeypatch.chdir(tmp_path)
    tmp_path.chmod(0o333)
    user = os.geteuid()
    os.seteuid(user or 65534)
    try:
        with pytest.raises(PermissionError):
            AuditFiles("audit.log").search((b"k", b""), 0, 0, 0)
    finally:
        os.seteuid(user)
        tmp_path.chmod(0o700)


def test_a_search_that_hangs_holds_up_neither_samples_nor_a_stop(tmp_path: Path) -> None:
    with (
        Cluster("raftkv", tmp_path, flags=(f"--audit-log={tmp_path / 'audit.log'}",)) as cluster,
        (tmp_path / "audit.log.1").open("wb") as held,
    ):
        fcntl.fcntl(held, fcntl.F_SETSIG, signal.SIGURG)  # which is ignored
        fcntl.fcntl(held, fcntl.F_SETLEASE, fcntl.F_WRLCK)  # who opens it waits for 45 s
        words = ["--endpoints", cluster.endpoints[0]]
        assert run([*words, "--command-timeout=2s", "audit", "key"]) == 1
        assert run([*words, "diagnose"]) == 0
        assert cluster.members[0].stop() == 0


def test_a_member_of_low_priority_searches_and_hashes(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={tmp_path / 'audit.log'}",)) as cluster:
        member = cluster.members[0]
        member.stop()
        as_user = [] if os.geteuid() else ["setpriv", "--bounding-set=-sys_nice"]
        member.arguments[:0] = [*as_user, "nice", "-n", str(NICE + 1)]
        cluster.start_members()
        for command in ("audit key", "diagnose", "user add ann:pw"):
            assert run(["--endpoints", member.client_url, *command.split()]) == 0


def test_a_large_read_that_its_client_breaks_off_is_logged(tmp_path: Path) -> None:
    file = tmp_path / "audit.log"
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}", "--audit-log-reads")) as one:
        with one.client() as client:
            for number in range(40):
                client.put(f"secrets/{number}", bytes(1 << 20))
        with closing(Wire(one.endpoints[0])) as wire:
            wire.call(b"KV/Range", encode(RangeRequest(b"secrets/", b"secrets0")), end=True)
            wire.flush()
            received = 0
            while received < 30_000:  # within the first window of HTTP/2
                received += len(wire.socket.recv(1 << 16))

        def list_reads() -> list[dict]:
            return [line for line in read_lines(file) if line["method"] == "Range"]

        wait_for(list_reads, 10, "it is logged")
        assert one.members[0].stop() == 0
    (line,) = list_reads()
    assert (line["key"], line["result"]) == ("secrets/", "the answer was not sent to its end")
    assert 0 < line["keys"] < 40


def test_a_search_says_that_an_earlier_release_left_keys_out(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    released = unpack("daemon-47ef7f0.tar.xz", tmp_path / "released")
    file = tmp_path / "audit.log"
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",), sources=released) as cluster:
        with cluster.client() as client:
            lease = client.lease_grant(60).lease_id
            for number in range(21):
                client.put(f"k{number}", "v", lease=lease)
            client.lease_revoke(lease)
        cluster.wait_published()
        audit = ["--endpoints", cluster.endpoints[0], "audit"]
        assert run([*audit, "k0"]) == 1
        assert "an earlier raftkvd" in capsys.readouterr().err
        upgrade(cluster, cluster.members[0])
        codes = [run([*audit, f"k{number}"]) for number in range(21)]
    told = capsys.readouterr()
    assert sum(codes) == 1
    assert told.out.count("LeaseRevoke") == 20
    assert "logged only some keys of 1 requests: changes may be missing" in told.err
