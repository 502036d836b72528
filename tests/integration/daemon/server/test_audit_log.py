"""The audit log of a running member: rotated, full or unread, it holds nobody up."""

from __future__ import annotations

import contextlib
import gzip
import json
import os
import random
import re
import resource
import shutil
import signal
import socket
import struct
import subprocess
import sys
import time
import urllib.request
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from etcdwire.messages import PutRequest, RangeRequest, RangeResponse
from etcdwire.messages_lock import LockRequest, LockResponse
from etcdwire.protobuf import encode
from kvclient import Client, KvClientError, put
from kvclient.archive.times import parse_time
from raftkv.api.audit.lines import dropped_line
from raftkv.server.audit.files import AuditFiles, RotatedError
from raftkvctl.__main__ import run
from tests.integration.daemon.raftkvctl.test_interrupted_commands import inherited
from tests.integration.daemon.server.disks.test_disk_full import fill
from tests.integration.daemon.server.disks.test_slow_disks import syncs_with
from tests.kit.clocks import WrongClock, find_library
from tests.kit.disks import small_disk
from tests.kit.servers import SOURCES, Cluster
from tests.kit.waiting import wait_for
from tests.kit.wire import Wire


def read_lines(file: Path) -> list[dict]:
    """Whole ones: the last may still be written."""
    text = file.read_text() if file.exists() else ""
    return [json.loads(line) for line in text[: text.rfind("\n") + 1].splitlines()]


def test_who_changed_what(tmp_path: Path) -> None:
    file = tmp_path / "audit.log"
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",)) as cluster:
        url = cluster.endpoints[0]
        with cluster.client() as client:
            client.user_add("root", "pw-of-root")
            client.user_grant_role("root", "root")
            client.auth_enable()
        with Client(url, username="root", password="pw-of-root") as root:
            root.put("mine", "a value")
            lease = root.lease_grant(2)
            root.put("leased", "a value", lease=lease.lease_id)
            root.delete("mine")
            wait_for(lambda: root.get("leased") is None, 20, "the lease ends")
        with Client(url) as stranger, pytest.raises(KvClientError):
            stranger.put("theirs", "x")
        wait_for(
            lambda: any(line.get("key") == "theirs" for line in read_lines(file)), 10, "logged"
        )
    lines = read_lines(file)
    told = [(line["method"], line["user"], line["result"]) for line in lines if "key" in line]
    assert told == [
        ("Put", "root", "ok"),
        ("Put", "root", "ok"),
        ("DeleteRange", "root", "ok"),
        ("Put", "", "etcdserver: user name is empty"),
    ]
    expired = [line for line in lines if line["method"] == "LeaseExpire"]
    assert [line["changes"] for line in expired] == [[{"method": "DeleteRange", "key": "leased"}]]
    assert all(line["remote"].startswith("127.0.0.1:") for line in lines if line not in expired)
    text = file.read_text()
    assert "a value" not in text
    assert "pw-of-root" not in text
    assert file.stat().st_mode & 0o777 == 0o600


@pytest.mark.long
def test_writes_that_a_worker_process_gathers(tmp_path: Path) -> None:
    file = tmp_path / "audit.log"
    flags = (f"--audit-log={file}", "--workers=1")
    with Cluster("raftkv", tmp_path, flags=flags) as cluster, cluster.client() as client:
        first = client.put("first", "a value")
        with pytest.raises(KvClientError):
            client.put("on-lease", "a value", lease=7)
        assert client.get("first") == b"a value"
        client.put("last", "a value")
        wait_for(lambda: "last" in file.read_text(), 10, "logged")
    lines = read_lines(file)
    told = [(line["method"], line["key"], line["result"]) for line in lines]
    lost = "etcdserver: requested lease not found"
    assert told == [("Put", "first", "ok"), ("Put", "on-lease", lost), ("Put", "last", "ok")]
    assert [line.get("revision") for line in lines] == [first, None, first + 1]
    assert all(line["remote"].startswith("127.0.0.1:") for line in lines)
    assert "a value" not in file.read_text()


@pytest.mark.parametrize("workers", [0, 1])
def test_a_put_is_logged_with_the_key_that_it_wrote(workers: int, tmp_path: Path) -> None:
    file = tmp_path / "audit.log"
    messages = [
        *(encode(PutRequest(b"k" * size, b"v")) for size in (1, 127, 128, 20_000)),
        encode(PutRequest(b"k", b"again", prev_kv=True)),
        b"\x12\x01v\x0a\x04last",  # a client may send fields in any order
        b"\x0a\x08harmless\x12\x01v\x0a\x06secret",  # and more than once: the last one counts
    ]
    flags = (f"--audit-log={file}", f"--workers={workers}")
    with Cluster("raftkv", tmp_path, flags=flags) as cluster, cluster.client() as client:
        with contextlib.closing(Wire(cluster.endpoints[0])) as wire:
            for message in messages:
                wire.call(b"KV/Put", message, end=True)
            wire.flush()
            wait_for(lambda: len(read_lines(file)) == len(messages), 20, "logged")
        for line in read_lines(file):
            asked = RangeRequest(line["key"].encode(), revision=line["revision"])
            (row,) = client.call(b"/etcdserverpb.KV/Range", asked, RangeResponse).kvs
            assert row.mod_revision == line["revision"]


def test_it_goes_on_in_a_new_file_after_sighup(tmp_path: Path) -> None:
    file, moved = tmp_path / "audit.log", tmp_path / "audit.log.1"
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",)) as cluster:
        with cluster.client() as client:
            client.put("first", "")
            wait_for(lambda: read_lines(file), 10, "the first line")
            file.rename(moved)
            client.put("second", "")
            wait_for(lambda: len(read_lines(moved)) == 2, 10, "the old file is still in use")
            process = cluster.members[0].process
            assert process is not None
            process.send_signal(signal.SIGHUP)
            wait_for(file.exists, 10, "the new file")
            client.put("third", "")
        assert cluster.members[0].stop() == 0
    assert [line["key"] for line in read_lines(moved) + read_lines(file)] == [
        "first",
        "second",
        "third",
    ]


@pytest.mark.long
def test_its_files_are_bounded_at_any_rate(tmp_path: Path) -> None:
    file = tmp_path / "audit.log"
    flags = (f"--audit-log={file}", "--audit-log-maxsize=1", "--audit-log-maxbackup=2")
    with Cluster("raftkv", tmp_path, flags=flags) as cluster, cluster.client() as client:
        keys = [f"{number}-{'x' * 600_000}" for number in range(12)]
        for key in keys:
            client.put(key, "")
        cluster.members[0].stop()  # all is written, and no file is moved while it is read
        files = [*sorted(tmp_path.glob("audit.log-*")), file]
        assert len(files) <= 3
        kept = [line["key"] for one in files for line in read_lines(one)]
        assert 2 < len(kept) < len(keys)
        assert kept == keys[-len(kept) :], "the newest are there"


@pytest.mark.long
@pytest.mark.parametrize("mishap", ["moved", "no files"])
def test_the_bound_outlasts_a_mishap(mishap: str, tmp_path: Path) -> None:
    file = tmp_path / "audit.log"
    flags = (f"--audit-log={file}", "--audit-log-maxsize=1")
    with Cluster("raftkv", tmp_path, flags=flags) as cluster, cluster.client() as client:
        client.put("first", "")
        process = cluster.members[0].process
        assert process is not None
        limits = resource.prlimit(process.pid, resource.RLIMIT_NOFILE)
        if mishap == "moved":  # and nobody sends SIGHUP
            file.rename(tmp_path / "elsewhere")
        else:
            resource.prlimit(process.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        client.put("x" * 1_100_000, "")
        if mishap == "no files":
            log = cluster.members[0].log
            wait_for(lambda: "cannot limit the size" in log.read_text(), 10, "it has tried")
            resource.prlimit(process.pid, resource.RLIMIT_NOFILE, limits)
            client.put("next", "")
        wait_for(lambda: file.exists() and not file.stat().st_size, 10, "a new file is begun")


@pytest.mark.long
def test_a_search_does_not_take_the_newest_file_for_one_that_was_deleted(tmp_path: Path) -> None:
    """ext4 gives a new file the inode of the last one that was deleted."""
    file, oldest = tmp_path / "audit.log", tmp_path / "audit.log-20200101T000000Z-000"
    oldest.write_text(dropped_line(1, 1e9))
    files, wanted = AuditFiles(str(file)), (b"k", b"")
    found = files.search(wanted, 0, 0, 0)
    oldest.rename(file)
    assert files.search(wanted, 0, found.next_file_id, 0) == found
    file.write_text(dropped_line(1, 2e9))
    with pytest.raises(RotatedError):
        files.search(wanted, 0, found.next_file_id, found.next_offset)


@pytest.mark.long
def test_half_a_line_takes_no_other_with_it(tmp_path: Path) -> None:
    file = tmp_path / "audit.log"
    file.write_text('{"time":"2026-')
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",)) as cluster:
        with cluster.client() as client:
            client.put("first", "")
        assert cluster.members[0].stop() == 0
    assert json.loads(file.read_text().splitlines()[-1])["key"] == "first"


@pytest.mark.long
def test_keys_of_version_2_leave_a_line_when_they_expire(tmp_path: Path) -> None:
    file = tmp_path / "audit.log"
    flags = (f"--audit-log={file}", "--enable-v2=true")
    with Cluster("raftkv", tmp_path, flags=flags) as cluster:
        url = f"{cluster.endpoints[0]}/v2/keys/brief"
        with urllib.request.urlopen(
            urllib.request.Request(url, b"value=1&ttl=1", method="PUT"), timeout=10
        ) as answer:
            assert answer.status == 201
        wait_for(lambda: len(read_lines(file)) == 2, 20, "it expires")
    assert [line["method"] for line in read_lines(file)] == [
        "PUT /v2/keys/brief",
        "EXPIRE /v2/keys/brief",
    ]


@pytest.mark.long
@pytest.mark.skipif(shutil.which("strace") is None, reason="no strace here")
def test_expiries_that_outlast_the_time_limit_have_their_lines(tmp_path: Path) -> None:
    file = tmp_path / "audit.log"
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",)) as cluster:
        cluster.settle_level()
        url = f"{cluster.endpoints[0]}/v2/keys/brief"
        with cluster.client() as client:
            client.put("leased", "", lease=client.lease_grant(3).lease_id)
            request = urllib.request.Request(url, b"value=1&ttl=3", method="PUT")
            urllib.request.urlopen(request, timeout=10).close()
        with (
            syncs_with("delay_enter=600000000", cluster.members[0], tmp_path / "strace.log"),
            Client(cluster.endpoints, timeout_s=10) as client,
        ):
            for _ in range(2):  # each fails after five seconds, and so do the expiries
                with pytest.raises(KvClientError):
                    client.put("k", bytes(100_000))  # too large for the event loop to sync it

        def list_ends() -> list[str]:
            return sorted(line["method"] for line in read_lines(file) if not line["remote"])

        wait_for(lambda: len(list_ends()) >= 2, 10, "both have their line")
    assert list_ends() == ["EXPIRE /v2/keys/brief", "LeaseExpire"]


@pytest.mark.long
def test_a_full_disk_holds_nobody_up(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, flags=("--audit-log=/dev/full",)) as cluster:
        with cluster.client() as client:
            for number in range(100):
                client.put(f"k{number}", "")
            member = cluster.members[0]
            wait_for(
                lambda: "cannot write the audit log" in member.log.read_text(), 10, "it says so"
            )
            assert client.get("k99") == b""
            cluster.wait_published()
            assert run(["--endpoints", cluster.endpoints[0], "audit", "k99"]) == 1
        assert member.stop() == 0


@pytest.mark.long
@pytest.mark.parametrize("attribute", ["+a", "-a"])
def test_no_line_is_lost_or_torn_on_a_disk_that_was_full(attribute: str, tmp_path: Path) -> None:
    """A file with ``chattr +a`` cannot be cut back to its last whole line."""
    if shutil.which("chattr") is None:
        pytest.skip("it needs chattr")
    with small_disk(tmp_path / "disk", size_mib=16) as disk:
        file = disk / "audit.log"
        file.touch()
        subprocess.run(["chattr", attribute, str(file)], check=True, timeout=10)
        flags = (f"--audit-log={file}",)
        with Cluster("raftkv", tmp_path, flags=flags) as cluster, cluster.client() as client:
            last = client.put("k", "")
            wait_for(lambda: read_lines(file), 10, "its first block is begun")
            filler = fill(disk)
            for _ in range(100):
                last = client.put("k", "")
            log = cluster.members[0].log
            wait_for(lambda: "cannot write the audit log" in log.read_text(), 10, "it says so")
            filler.unlink()
            wait_for(lambda: len(read_lines(file)) > 100, 3, "it is written again")
            assert [line["revision"] for line in read_lines(file)] == list(range(2, last + 1))


@pytest.mark.long
def test_what_nobody_reads_is_dropped_and_counted(tmp_path: Path) -> None:
    file = tmp_path / "audit"
    os.mkfifo(file)
    reader = os.open(file, os.O_RDONLY | os.O_NONBLOCK)
    count = 600  # some 100 KB of lines: more than a pipe holds
    large = 30
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",)) as cluster:
        with cluster.client() as client:
            for number in range(count):
                client.put(f"small{number}", "")
            for number in range(large):  # each line has its megabyte
                client.put(f"large{number}".ljust(1 << 20), "")
        os.set_blocking(reader, True)
        with os.fdopen(reader) as lines:
            found = []
            while sum(line.get("dropped", 1) for line in found) < count + large:
                found.append(json.loads(lines.readline()))
    dropped = sum(line.get("dropped", 0) for line in found)
    assert 0 < dropped < large


@pytest.mark.long
def test_a_search_says_that_requests_were_dropped(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "audit.log"
    file.write_text(dropped_line(5, time.time() - 7200) + dropped_line(12, time.time()))
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",)) as cluster:
        cluster.wait_published()
        for flags, count in (((), 17), (("--since=1h",), 12)):
            assert run(["--endpoints", cluster.endpoints[0], "audit", "k", *flags]) == 1
            told = f"m0 could not log {count} requests: changes may be missing\n"
            assert capsys.readouterr().err == told


@pytest.mark.long
def test_the_last_changes_are_told_whatever_lies_beside_the_log(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Copies of a part, archives, and files that were begun with a wrong clock. Old ones are not read."""
    file, start_s = tmp_path / "audit.log", 1_700_000_000

    def write(name: str, seconds: Sequence[int], written_s: int, head: str = "") -> None:
        times = (time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(one)) for one in seconds)
        data = (
            head + "".join(f'{{"time":"{t}","method":"Put","key":"k"}}\n' for t in times)
        ).encode()
        (tmp_path / name).write_bytes(gzip.compress(data) if name.endswith(".gz") else data)
        os.utime(tmp_path / name, (written_s, written_s))

    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",)) as cluster:
        cluster.wait_published()
        for seed in range(20):
            rng = random.Random(seed)
            for path in tmp_path.glob("audit.log.*"):
                path.unlink()
            write("audit.log.9.xz", (), 0)
            for age in (3, 2, 1):
                seconds = range(start_s + (3 - age) * 1000, start_s + (4 - age) * 1000, 100)
                head = rng.choice(("", '{"time":"1970-01-01T00:00:09.000Z"}\n'))
                write(f"audit.log.{age}{rng.choice(('', '.gz'))}", seconds, seconds[-1], head)
                write(f"audit.log.bak{age}", seconds[: rng.randrange(8)], seconds[8], head)
            words = ["audit", "k", "--limit=2", "-w", "json"]
            assert run(["--endpoints", cluster.endpoints[0], *words]) == 0
            told = [parse_time(one["time"]) for one in json.loads(capsys.readouterr().out)]
            assert told == [start_s + 2800, start_s + 2900], seed
        (tmp_path / "audit.log.9.xz").unlink()
        write("audit.log.0", range(start_s + 5000, start_s + 5002), start_s + 3000)  # set back
        assert run(["--endpoints", cluster.endpoints[0], *words]) == 0
        assert parse_time(json.loads(capsys.readouterr().out)[-1]["time"]) == start_s + 5001


@pytest.mark.long
def test_a_linked_file_is_searched_once(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "audit.log"
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",)) as cluster:
        cluster.wait_published()
        with cluster.client() as client:
            client.put("k", "v")
        wait_for(lambda: read_lines(file), 20, "it has logged")
        os.link(file, tmp_path / "audit.log.evidence")
        assert run(["--endpoints", cluster.endpoints[0], "audit", "k"]) == 0
        assert capsys.readouterr().out.count('"k"') == 1


@pytest.mark.long
def test_who_changed_a_key_is_told_by_all_members(tmp_path: Path) -> None:
    log = "audit.log"
    with Cluster("raftkv", tmp_path, 3) as cluster:
        cluster.kill()
        for member in cluster.members:
            (tmp_path / f"logs-{member.name}").mkdir()
            member.arguments.append(f"--audit-log={tmp_path / f'logs-{member.name}' / log}")
        cluster.start_members()
        first, second, third = cluster.endpoints
        for url, change in (
            (first, lambda client: client.put("app/config", "secret")),
            (second, lambda client: client.txn(then=[put("app/config", "other")])),
            (second, lambda client: client.put("app/configuration", "1")),
            (third, lambda client: client.delete_prefix("app/")),
        ):
            with cluster.client([url]) as client:
                change(client)
        for member in cluster.members:
            assert member.process is not None
            place = tmp_path / f"logs-{member.name}" / log
            wait_for(lambda place=place: read_lines(place), 20, "it has logged")
            place.with_name(f"{log}.1.gz").write_bytes(gzip.compress(place.read_bytes()))
            place.unlink()
            member.process.send_signal(signal.SIGHUP)
            wait_for(place.exists, 20, "a new file")

        def ask(*words: str) -> subprocess.CompletedProcess[str]:
            command = [sys.executable, "-m", "raftkvctl", f"--endpoints={first}", "audit", *words]
            return subprocess.run(
                command,
                capture_output=True,
                text=True,
                check=False,
                env={"PYTHONPATH": SOURCES},
            )

        shown = ask("app/config")
        rows = [re.split(r"  +", line) for line in shown.stdout.splitlines()]
        assert [row[3:] for row in rows] == [
            ["REQUEST", "KEYS", "RESULT"],
            ["Put", '"app/config"', "ok"],
            ["Txn", 'Put "app/config"', "ok"],
            ["DeleteRange", '"app/" to "app0"', "ok"],
        ]
        last = json.loads(ask("app/", "--prefix", "--limit=1", "-w", "json").stdout)
        assert [(one["method"], one["member"]) for one in last] == [("DeleteRange", "m2")]
        assert "in the logs that the members still have" in ask("nobody").stderr
        archive = tmp_path / "logs-m2" / f"{log}.1.gz"
        whole = archive.read_bytes()
        archive.write_bytes(whole[:-10])
        damaged = ask("app/config")
        archive.write_bytes(whole)
        assert damaged.returncode == 1
        assert f"{log}.1.gz of m2 is damaged: changes may be missing" in damaged.stderr
        cluster.members[1].kill()
        missing = ask("app/config")
        assert missing.returncode == 1
        assert "The changes that m1 carried out are missing" in missing.stderr
        assert len(missing.stdout.splitlines()) == 3


@pytest.mark.long
def test_a_wrong_clock_neither_hides_a_change_nor_moves_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    library = find_library()
    if library is None:
        pytest.skip("it needs faketime")
    with Cluster("raftkv", tmp_path, 2) as cluster:
        cluster.kill()
        clocks = [WrongClock(member, library) for member in cluster.members]
        for member, clock, offset_s in zip(cluster.members, clocks, (3600, -3540), strict=True):
            member.arguments.append(f"--audit-log={tmp_path / member.name}.audit")
            clock.set(offset_s)
        cluster.start_members()
        cluster.wait_published()
        for member in cluster.members:
            with cluster.client([member.client_url]) as client:
                client.put("k", "")
            file = tmp_path / f"{member.name}.audit"
            wait_for(partial(read_lines, file), 20, "it has logged")
        # A clock is measured only as exactly as a call is quick: the lines seem a minute apart.
        clocks[1].set(-3600)
        for flag, names in (("--since=10m", ["m0", "m1"]), ("--limit=1", ["m1"])):
            assert run(["--endpoints", cluster.endpoints[0], "audit", "k", "-wjson", flag]) == 0
            told = capsys.readouterr()
            assert [line["member"] for line in json.loads(told.out)] == names
            assert re.search(r"The clock of m1 is (35\d\d|3600) s behind", told.err)


@pytest.mark.long
def test_sighup_ends_no_member_that_starts(tmp_path: Path) -> None:
    """It cannot open a pipe that nobody reads, so its start waits there."""
    file = tmp_path / "audit"
    os.mkfifo(file)
    cluster = Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",))
    cluster.make_members(["m0"])
    member = cluster.members[0]
    with inherited():
        member.start()
    try:
        assert member.process is not None
        files = Path(f"/proc/{member.process.pid}/fd")
        wait_for(lambda: any(one.is_socket() for one in files.iterdir()), 60, "it binds its ports")
        member.process.send_signal(signal.SIGHUP)
        with os.fdopen(os.open(file, os.O_RDONLY | os.O_NONBLOCK)):
            cluster.wait_healthy()
    finally:
        cluster.kill()


@pytest.mark.long
@pytest.mark.parametrize("workers", [0, 1])
def test_a_write_under_way_at_a_stop_has_its_line(workers: int, tmp_path: Path) -> None:
    """It has no quorum now, and may be carried out once there is one."""
    file = tmp_path / "audit.log"
    flags = (f"--audit-log={file}", f"--workers={workers}")
    with Cluster("raftkv", tmp_path, size=2, flags=flags) as cluster:
        leader, other = cluster.members
        cluster.lead(leader)
        assert other.process is not None
        other.process.send_signal(signal.SIGSTOP)
        wire = Wire(leader.client_url)
        wire.call(b"KV/Put", encode(PutRequest(b"late")), end=True)
        wire.flush()
        wait_for(
            lambda: leader.read_metric("etcd_server_proposals_pending") or read_lines(file),
            20,
            "it is under way, or has ended on a busy machine",
        )
        assert leader.stop() == 0
        wire.close()
    assert [line["key"] for line in read_lines(file)] == ["late"]


@pytest.mark.long
def test_a_stop_ends_a_waiting_lock_quietly(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, flags=["--workers=1"]) as cluster, cluster.client() as client:
        (member,) = cluster.members
        wait_for(member.workers, 20, "a worker runs")
        for lease in (1, 2):
            client.lease_grant(600, lease)
        with ThreadPoolExecutor() as pool, cluster.client() as waiter:
            lock = partial(waiter.call, b"/v3lockpb.Lock/Lock", is_write=True)
            lock(LockRequest(b"L", 1), LockResponse)
            pool.submit(lock, LockRequest(b"L", 2), LockResponse)
            wait_for(lambda: len(client.get_prefix("L/")) == 2, 20, "the second one waits")
            assert member.stop() == 0


@pytest.mark.long
def test_a_file_that_was_deleted_is_made_again(tmp_path: Path) -> None:
    file = tmp_path / "audit.log"
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",)) as cluster:
        file.unlink()
        with cluster.client() as client:
            client.put("k", "")
        wait_for(lambda: file.exists() and read_lines(file), 10, "the line is in a new file")


@pytest.mark.long
def test_lines_wait_while_a_deleted_file_cannot_be_made_again(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "logs" / "audit.log"
    file.parent.mkdir()
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",)) as cluster:
        shutil.rmtree(file.parent)
        with cluster.client() as client:
            revision = client.put("k", "")
        log = cluster.members[0].log
        wait_for(lambda: "cannot write the audit log" in log.read_text(), 10, "it says so")
        cluster.wait_published()
        assert run(["--endpoints", cluster.endpoints[0], "audit", "k"]) == 1
        assert "m0 could not log 1 requests" in capsys.readouterr().err
        file.parent.mkdir()
        wait_for(lambda: read_lines(file), 10, "the line is in a new file")
        assert [line["revision"] for line in read_lines(file)] == [revision]


@pytest.mark.long
def test_lines_that_wait_for_a_disk_that_hangs_count_as_missing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """To open a pipe that nobody reads takes as long."""
    file = tmp_path / "audit.log"
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",)) as cluster:
        cluster.wait_published()
        file.unlink()
        os.mkfifo(file)
        with cluster.client() as client:
            client.put("k", "")
        command = ["--endpoints", cluster.endpoints[0], "audit", "k"]
        wait_for(lambda: run(command) == 1, 10, "it says so")
        assert "m0 could not log 1 requests" in capsys.readouterr().err
        with file.open() as lines:
            assert json.loads(lines.readline())["key"] == "k"
            wait_for(lambda: run(command) == 0, 10, "nothing waits")


@pytest.mark.long
def test_a_log_that_cannot_be_read_again_counts_as_missing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Such as ``/dev/stdout`` in a container."""
    file = tmp_path / "pipe"
    os.mkfifo(file)
    with (
        os.fdopen(os.open(file, os.O_RDONLY | os.O_NONBLOCK)),
        Cluster("raftkv", tmp_path, flags=(f"--audit-log={file}",)) as cluster,
    ):
        cluster.wait_published()
        assert run(["--endpoints", cluster.endpoints[0], "audit", "k"]) == 1
        assert "keeps no audit log in a file" in capsys.readouterr().err


@pytest.mark.long
@pytest.mark.parametrize("has_log", [True, False])
def test_sighup_waits_for_the_settings(has_log: bool, tmp_path: Path) -> None:
    """They come through a pipe. Without an audit log the signal ends the member, as any program."""
    file = tmp_path / "settings"
    os.mkfifo(file)
    cluster = Cluster("raftkv", tmp_path)
    cluster.make_members(["m0"])
    member = cluster.members[0]
    flags = member.arguments[member.arguments.index("--name") : -1]
    settings = {name[2:]: value for name, value in zip(flags[::2], flags[1::2], strict=True)}
    member.arguments[member.arguments.index("--name") :] = [f"--config-file={file}"]
    with inherited():
        member.start()
    try:
        assert member.process is not None
        with file.open("w") as pipe:
            member.process.send_signal(signal.SIGHUP)
            json.dump(settings | ({"audit-log": str(tmp_path / "audit")} if has_log else {}), pipe)
        cluster.wait_healthy()
        if not has_log:
            member.process.send_signal(signal.SIGHUP)
            assert member.process.wait(60) == -signal.SIGHUP
    finally:
        cluster.kill()


@pytest.mark.long
@pytest.mark.parametrize("has_auth", [False, True])
def test_a_revocation_names_a_key_that_came_through_another_member(
    tmp_path: Path, *, has_auth: bool
) -> None:
    file, login = tmp_path / "audit.log", {}  # of all members
    with Cluster("raftkv", tmp_path, size=3, flags=(f"--audit-log={file}",)) as cluster:
        leader, follower, _ = cluster.members
        cluster.lead(leader)
        if has_auth:
            with cluster.client() as client:
                client.user_add("root", "pw")
                client.user_grant_role("root", "root")
                client.auth_enable()
            login = {"username": "root", "password": "pw"}
        with (
            Client(leader.client_url, **login) as here,
            Client(follower.client_url, **login) as there,
        ):
            for number in range(50):
                lease_id = here.lease_grant(600).lease_id
                here.put(str(number), "", lease=lease_id)
                there.lease_revoke(lease_id)

        def read_revocations() -> list[dict]:
            return [line for line in read_lines(file) if line["method"] == "LeaseRevoke"]

        wait_for(lambda: len(read_revocations()) >= 50, 10, "all lines")
    named = [change["key"] for line in read_revocations() for change in line.get("changes", ())]
    assert named == [str(number) for number in range(50)]


@pytest.mark.long
@pytest.mark.parametrize("workers", [0, 1])
def test_a_caller_that_was_gone_at_once_is_no_local_one(workers: int, tmp_path: Path) -> None:
    file = tmp_path / "audit.log"
    flags = (f"--audit-log={file}", f"--workers={workers}")
    with Cluster("raftkv", tmp_path, flags=flags) as cluster:
        member = cluster.members[0]
        assert member.process is not None
        member.process.send_signal(signal.SIGSTOP)
        os.waitpid(member.process.pid, os.WUNTRACED)
        port = int(member.client_url.rpartition(":")[2])
        with socket.create_connection(("127.0.0.1", port)) as caller:
            caller.sendall(b"DELETE /v2/keys/a HTTP/1.1\r\nHost: x\r\n\r\n")
            caller.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        member.process.send_signal(signal.SIGCONT)
        wait_for(partial(read_lines, file), 10, "the request has its line")
    assert read_lines(file)[0]["remote"] == "an unknown address"


@pytest.mark.long
def test_searches_and_passwords_do_not_wait_for_each_other(tmp_path: Path) -> None:
    flags = (f"--audit-log={tmp_path / 'audit.log'}", "--bcrypt-cost=22")  # minutes for one hash
    with Cluster("raftkv", tmp_path, flags=flags) as cluster:
        url = cluster.endpoints[0]
        with Client(url, timeout_s=0.5) as client, pytest.raises(KvClientError):
            client.user_add("ann", "pw")
        assert run(["--endpoints", url, "audit", "key"]) == 0
        cluster.members[0].kill()
