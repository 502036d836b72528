"""A full disk: writes are refused and say why, reads go on, nothing is lost, space is noticed."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Callable, Iterator
from functools import partial
from operator import methodcaller
from pathlib import Path
from typing import Any

import pytest

from kvclient import Client, KvClientError, RequestError
from kvclient.transactions import put
from raftkv.replica.members.levels import STANDBYS
from raftkv.replication.raftkvd_stop import announce
from raftkv.server.disks.pressure.space import Space
from raftkvctl.__main__ import run
from tests.integration.daemon.replication.test_standby import takes_writes, wait_equal
from tests.kit.disks import FILE_SYSTEMS, small_disk
from tests.kit.servers import Cluster, Process, free_ports, is_healthy
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

DELETE_ALL = methodcaller("delete_prefix", b"k/")


def fill(disk: Path, left_bytes: int = 0) -> Path:
    """Take all space that is left, but for so much."""
    filler = disk / "filler"
    if left_bytes:
        space = os.statvfs(disk)
        with filler.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, space.f_bavail * space.f_frsize - left_bytes)
        return filler
    with filler.open("wb") as file, contextlib.suppress(OSError):
        for piece in (1 << 20, 4096):
            with contextlib.suppress(OSError):
                while True:
                    os.write(file.fileno(), bytes(piece))
    return filler


def write_until_refused(client: Client, acknowledged: dict[bytes, bytes]) -> str:
    for number in range(len(acknowledged), 100_000):
        key, value = b"k%05d" % number, b"%d-" % number * 2000
        try:
            client.put(key, value)
        except KvClientError as error:
            return error.message
        acknowledged[key] = value
    raise AssertionError("never refused")


def check_all(client: Client, acknowledged: dict[bytes, bytes]) -> None:
    for key, value in acknowledged.items():
        assert client.get(key) == value, key


def is_written(client: Client) -> bool:
    try:
        client.put(b"probe", b"x")
    except KvClientError:
        return False
    return True


def has_no_room_for_copy(disk: Path, client: Client) -> bool:
    """A member frees room at a time of its own: its reserve, and files of its log."""
    fill(disk)
    try:
        client.defragment()
    except RequestError as error:
        return "no room for the copy" in error.message
    return False


@contextlib.contextmanager
def restart_on_btrfs(kind: str, member: Process, filler: Path) -> Iterator[None]:
    """A full btrfs may refuse a sync, a meta page or a start: the member exits and says why."""
    try:
        yield
    except (AssertionError, KvClientError):
        if kind != "btrfs":
            raise
        wait_for(partial(has_ended, member), 5, "only an exit explains that")
        assert "No space left on device" in member.log.read_text().splitlines()[-1]
        filler.unlink(missing_ok=True)
        member.start()  # as its supervisor does every two seconds
        wait_for(lambda: is_healthy(member.client_url), 20, "it has started")


@pytest.mark.parametrize("kind", FILE_SYSTEMS)
def test_a_single_member_waits_for_space_and_goes_on(tmp_path: Path, kind: str) -> None:
    acknowledged = {b"k%05d" % number: b"before" for number in range(50)}
    with (
        small_disk(tmp_path / "m0", kind) as disk,
        Cluster("raftkv", tmp_path) as cluster,
        cluster.client() as client,
    ):
        member, filler = cluster.members[0], disk / "filler"

        def check_when(condition: Callable[[], bool], what: str, timeout_s: int = 20) -> None:
            wait_for(lambda: has_ended(member) or condition(), timeout_s, what)
            assert not has_ended(member), "a full disk does not end the member"
            check_all(client, acknowledged)

        for key, value in {**acknowledged, b"deleted": b""}.items():
            client.put(key, value)
        with restart_on_btrfs(kind, member, filler):
            fill(disk)
            assert "space" in write_until_refused(client, acknowledged)
            check_all(client, acknowledged)
            client.delete(b"deleted")
            filler.unlink()
            check_when(partial(is_written, client), "writes are served again, without a restart")
            fill(disk)
            write_until_refused(client, acknowledged)
            check_when(partial(has_no_room_for_copy, disk, client), "a copy is refused", 60)
        member.kill()
        member.start()
        with restart_on_btrfs(kind, member, filler):
            check_when(partial(is_healthy, member.client_url), "it has started")
            filler.unlink(missing_ok=True)
            check_when(partial(is_written, client), "it serves writes once there is space")
        check_all(client, acknowledged)


def test_a_defragmentation_ends_the_want_of_space(tmp_path: Path) -> None:
    """No write follows it: all are refused until the former file is gone."""
    with (
        small_disk(tmp_path / "m0") as disk,
        Cluster("raftkv", tmp_path) as cluster,
        cluster.client() as client,
    ):
        for number in range(40):
            client.put(b"large/%d" % number, bytes(1 << 20))
        fill(disk)
        write_until_refused(client, {})
        client.delete(b"\0", b"\0")
        client.compact(client.status().revision, physical=True)
        client.defragment()
        wait_for(lambda: is_written(client), 20, "writes are served again")


def test_a_snapshot_does_not_wait_for_rows_that_the_disk_refuses(tmp_path: Path) -> None:
    with (
        small_disk(tmp_path / "m0") as disk,
        Cluster("raftkv", tmp_path) as cluster,
        cluster.client() as client,
    ):
        for number in range(25):  # their deletions are larger than the reserve
            client.put(b"%d" % number + bytes(1 << 20), b"")
        client.snapshot(len)
        fill(disk)
        client.delete(b"\0", b"\0")

        def refuse(_: bytes) -> None:
            raise AssertionError("the member says that it is writing one")

        with pytest.raises(KvClientError, match="No space left on device"):
            client.snapshot(refuse)


def has_ended(member: Process) -> bool:
    return member.process is None or member.process.poll() is not None


def test_a_full_leader_hands_over_and_the_cluster_goes_on(tmp_path: Path) -> None:
    with (
        small_disk(tmp_path / "m0") as disk,
        Cluster("raftkv", tmp_path, size=3) as cluster,
        cluster.client(cluster.endpoints[:1]) as first,
        cluster.client(cluster.endpoints[1:]) as others,
    ):
        full = first.status().member_id
        move_leadership(cluster, full)
        filler = fill(disk)
        acknowledged: dict[bytes, bytes] = {}

        def write(value: bytes) -> None:
            key = b"k%05d" % len(acknowledged)
            with contextlib.suppress(KvClientError):  # leadership moves under way
                others.put(key, value)
                acknowledged[key] = value

        while first.status().leader_id == full:
            write(b"large-" * 20_000)
            assert len(acknowledged) < 10_000, "the full member still leads"
        for number in range(100):
            write(b"%d-" % number * 2000)
        filler.unlink()
        wait_for(lambda: is_written(first), 20, "the member with space again takes writes")
        check_all(first, acknowledged)


def test_a_full_follower_does_not_keep_all_writes_in_memory(tmp_path: Path) -> None:
    with (
        small_disk(tmp_path / "m2", size_mib=900) as disk,
        Cluster("raftkv", tmp_path, size=3) as cluster,
        cluster.client(cluster.endpoints[:1]) as client,
        Client(cluster.endpoints[2:], timeout_s=3) as impatient,
    ):
        cluster.lead(cluster.members[0])
        filler = fill(disk, left_bytes=1 << 20)
        written_mib = 0

        def keeps_up() -> bool:
            try:
                return impatient.get(b"last") == b"%d" % written_mib
            except KvClientError:
                return False

        while written_mib < 100 or keeps_up():
            assert written_mib < 300, "it has taken all of them"
            for _ in range(20):
                client.put(b"large", bytes(1 << 20))
            written_mib += 20
            client.put(b"last", b"%d" % written_mib)
        filler.unlink()
        wait_for(keeps_up, 60, "it has caught up")
        wait_for(lambda: is_written(impatient), 20, "it takes writes")


@contextlib.contextmanager
def stores_on(disk: Path, tmp_path: Path, count: int) -> Iterator[tuple[Cluster, Client]]:
    """Three members, and a client of the first, which leads.

    The last ones have their stores on a disk, but not their logs.
    """
    cluster = Cluster("raftkv", tmp_path, size=3)
    cluster.make_members(["m0", "m1", "m2"])
    for member in cluster.members[-count:]:
        (disk / member.name).mkdir(mode=0o700)
        (tmp_path / member.name).symlink_to(disk / member.name)
        member.arguments += ["--wal-dir", str(tmp_path / f"log-{member.name}")]
    with contextlib.ExitStack() as stack:
        stack.push(cluster)
        cluster.start_members()
        cluster.lead(cluster.members[0])
        yield cluster, stack.enter_context(cluster.client(cluster.endpoints[:1]))


@contextlib.contextmanager
def store_apart(tmp_path: Path) -> Iterator[tuple[Cluster, Path]]:
    """Three members, and the full disk that has the store of the last one, but not its log."""
    with (
        small_disk(tmp_path / "disk", size_mib=300) as disk,
        stores_on(disk, tmp_path, 1) as (cluster, client),
    ):
        fill(disk, left_bytes=1 << 20)
        for _ in range(20):  # more than the reserve
            client.put(b"large", bytes(1 << 20))
        wait_for(partial(has_said, cluster.members[2], "disk is full"), 20, "it has noticed")
        yield cluster, disk


@pytest.mark.parametrize("branch", ["then", "otherwise"])
def test_a_follower_with_a_full_store_falls_behind(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, branch: str
) -> None:
    """An entry stays in memory until the store has a commit, even if it has changed nothing."""
    monkeypatch.setenv("BACKLOG_BYTES", str(16 << 20))
    with (
        store_apart(tmp_path) as (cluster, disk),
        cluster.client(cluster.endpoints[:1]) as client,
        Client(cluster.endpoints[2:], timeout_s=3) as impatient,
    ):
        written_mib = 0

        def keeps_up() -> bool:
            with contextlib.suppress(KvClientError):
                return impatient.get(b"last") == b"%d" % written_mib
            return False

        while written_mib < 40 or keeps_up():
            assert written_mib < 200, "it has taken all of them"
            for _ in range(10):
                client.txn(**{branch: [put(b"large", bytes(1 << 20))]})
            written_mib += 10
            client.put(b"last", b"%d" % written_mib)
        (disk / "filler").unlink()
        wait_for(keeps_up, 60, "it has caught up")
        assert impatient.hash_kv().hash == client.hash_kv().hash
        wait_for(lambda: is_written(impatient), 20, "it takes writes")


def test_a_full_disk_is_known_before_a_write_fails(tmp_path: Path) -> None:
    with small_disk(tmp_path / "log", size_mib=64) as disk:
        space = Space([tmp_path, disk])
        assert not space.probe_full_disk()
        fill(disk)
        assert space.probe_full_disk()


@pytest.mark.parametrize("is_log_apart", [False, True])
def test_a_full_standby_names_its_disk_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_log_apart: bool
) -> None:
    (tmp_path / "standby").mkdir()
    with Cluster("raftkv", tmp_path) as primary, primary.client() as source:
        flags = ["--follow", primary.endpoints[0]]
        if is_log_apart:
            flags += ["--wal-dir", str(tmp_path / "log")]
            monkeypatch.setenv("BACKLOG_BYTES", str(8 << 20))
        with (
            small_disk(tmp_path / "standby/m0", size_mib=400) as disk,
            Cluster("raftkv", tmp_path / "standby", flags=flags) as standby,
            standby.client() as client,
        ):
            log = standby.members[0].log
            wait_for(lambda: "copied the primary" in log.read_text(), 20, "it follows")
            filler = fill(disk, left_bytes=1 << 20)
            for _ in range(90):  # more than a file of the log and the reserve
                source.put(b"large", bytes(1 << 20))

            def list_warnings() -> list[str]:
                source.put(b"small", b"")
                return re.findall("WARNING raftkv.following.*", log.read_text())

            wait_for(list_warnings, 20, "it warns")
            if not is_log_apart:  # it asks twice a second, and tries again meanwhile
                count = partial(
                    primary.members[0].read_metric, 'grpc_server_started_total.*"StandbyStatus".*'
                )
                before = count()
                wait_for(lambda: count() >= before + 12, 20, "it has tried again")
            (warning,) = list_warnings()
            assert "disk is full" in warning
            assert "disk is full" in str(client.status().errors)
            filler.unlink()
            wait_equal(client, source)
            wait_for(lambda: "disk is full" not in str(client.status().errors), 20, "all is well")


def test_a_member_that_leads_with_a_full_store_hands_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It refuses its own clients, but applies what the others pass on."""
    monkeypatch.setenv("BACKLOG_BYTES", str(32 << 20))
    with store_apart(tmp_path) as (cluster, _), cluster.client(cluster.endpoints[:1]) as client:
        cluster.lead(cluster.members[2])
        with cluster.client(cluster.endpoints[2:]) as last:
            full = last.status().member_id
        for _ in range(80):
            with contextlib.suppress(KvClientError):  # leadership moves under way
                client.put(b"large", bytes(1 << 20))
        wait_for(lambda: client.status().leader_id not in (0, full), 20, "another one leads")
        wait_for(lambda: is_written(client), 20, "the cluster goes on")


@contextlib.contextmanager
def full_stores(tmp_path: Path, full_count: int) -> Iterator[tuple[Cluster, Path]]:
    """Three members with 8000 keys; the last ones have their stores on a disk that takes no commit."""
    with (
        small_disk(tmp_path / "disk") as disk,
        stores_on(disk, tmp_path, full_count) as (cluster, client),
    ):
        full = cluster.members[-full_count:]
        client.user_add("root", "secret")
        client.user_grant_role("root", "root")
        for number in range(80):
            client.txn(then=[put(b"k/%d/%d" % (number, one), b"") for one in range(100)])
        for member in full:
            with Client([member.client_url]) as there:
                there.get(b"all is applied")
                there.defragment()  # and committed, in a file without free pages
            reserve = disk / member.name / "member" / "reserve"
            reserve.with_name("taken").hardlink_to(reserve)  # giving it up frees nothing
        fill(disk)
        client.put(b"large", bytes(1 << 20))
        for member in full:
            wait_for(partial(has_said, member, "disk is full"), 20, "it has noticed")
        yield cluster, disk


def has_said(member: Process, text: str) -> bool:
    return text in member.log.read_text()


def is_done(member: Process, call: Callable[[Client], object], **login: Any) -> bool:
    with contextlib.suppress(KvClientError):
        with Client([member.client_url], timeout_s=3, **login) as client:
            call(client)
        return True
    return False


def read_commit_index(member: Process) -> int:
    with Client([member.client_url]) as client:
        return client.status().raft_index


def wait_for_reads(cluster: Cluster, **login: Any) -> None:
    for member in cluster.members:
        reads = partial(is_done, member, methodcaller("get", b"k"), **login)
        wait_for(reads, 20, f"{member.name} answers a linearizable read")


def test_reads_and_logins_continue_after_a_large_deletion_on_full_disks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each deleted key is a row that waits, on all members at once."""
    monkeypatch.setenv("BACKLOG_BYTES", str(2 << 20))
    login: dict[str, Any] = {"username": "root", "password": "secret"}
    with full_stores(tmp_path, 3) as (cluster, disk):
        first = cluster.members[0]
        wait_for(partial(is_done, first, methodcaller("auth_enable")), 20, "auth is on")
        with Client(cluster.endpoints[:1], **login) as client:
            term = client.status().raft_term
            wait_for(partial(is_done, first, DELETE_ALL, **login), 20, "the keys go")
            wait_for(lambda: client.status().raft_term > term, 20, "the leader hands over")
        wait_for_reads(cluster, **login)
        assert not is_done(first, DELETE_ALL, **login)
        wait_for_reads(cluster, **login)
        (disk / "filler").unlink()
        wait_for(partial(is_done, first, DELETE_ALL, **login), 20, "writes are taken")


def test_a_full_majority_lets_a_new_leader_serve_reads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The member with room has the longest log: writes that the others have left out."""
    monkeypatch.setenv("BACKLOG_BYTES", str(2 << 20))
    with full_stores(tmp_path, 2) as (cluster, _):
        first, *full = cluster.members
        wait_for(lambda: not is_done(first, DELETE_ALL), 20, "no further write is taken")
        last = min(full, key=read_commit_index)  # it may have fallen behind the other one
        last.kill()
        first.kill()
        first.start()
        cluster.members.remove(last)
        wait_for_reads(cluster)


def test_a_retirement_that_waits_for_a_full_store_is_not_said_to_have_failed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("BACKLOG_BYTES", str(2 << 20))
    with full_stores(tmp_path, 1) as (cluster, disk), cluster.client() as client:
        last = cluster.members[2]
        announce(client)
        wait_for(lambda: last.cluster_level() >= STANDBYS, 20, "it may retire")
        wait_for(lambda: not is_done(last, DELETE_ALL), 20, "it holds writes back")
        words = [f"--endpoints={last.client_url}", "--command-timeout=1s", "standby", "retire"]
        assert run(words) == 1
        said = capsys.readouterr().err
        assert takes_writes(client)
        (disk / "filler").unlink()
        wait_for(lambda: not takes_writes(client), 20, "it has retired after all")
        assert "may still retire" in said
        assert "standby status" in said


@contextlib.contextmanager
def lagging_cluster(tmp_path: Path) -> Iterator[tuple[Cluster, Client]]:
    """One whose third member was away for so long that it needs a copy of the state, of 30 MB."""
    with (
        Cluster("raftkv", tmp_path, size=3, flags=["--snapshot-count=1000"]) as cluster,
        cluster.client(cluster.endpoints[:2]) as client,
    ):
        cluster.lead(cluster.members[0])
        cluster.members[2].kill()
        for number in range(1500):
            client.put(b"k%05d" % number, os.urandom(20_000))
        cluster.lead_anew(cluster.members[0])
        yield cluster, client


def has_key(member: Process, key: bytes) -> bool:
    with contextlib.suppress(KvClientError), Client([member.client_url]) as there:
        return there.get(key, serializable=True) is not None
    return False


def test_a_leader_without_room_for_a_copy_lets_another_member_send_it(tmp_path: Path) -> None:
    with (
        small_disk(tmp_path / "m0", size_mib=300) as disk,
        lagging_cluster(tmp_path) as (cluster, client),
    ):
        fill(disk, left_bytes=20 << 20)
        first, _, last = cluster.members
        last.start()
        wait_for(partial(has_key, last, b"k01499"), 30, "it has the state")
        assert "there is no room for it" in first.log.read_text()
        assert "writes are refused" not in first.log.read_text()
        client.put(b"a", b"goes on")


def test_a_copy_that_fits_is_sent_although_the_store_is_larger(tmp_path: Path) -> None:
    """Each value takes a page of the store, and half of one in the copy."""
    with (
        small_disk(tmp_path / "m0", size_mib=300) as disk,
        Cluster("raftkv", tmp_path, flags=["--snapshot-count=1000"]) as cluster,
        cluster.client() as client,
    ):
        for number in range(1500):
            puts = [put(b"%d/%d" % (number, place), os.urandom(2100)) for place in range(10)]
            client.txn(then=puts)
        fill(disk, left_bytes=55 << 20)
        peer, url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
        peers = {one.name: one.peer_urls[0] for one in client.member_list()} | {"m2": peer}
        client.member_add([peer])
        last = cluster.add_member("m2", url, peer, peers)
        last.arguments += ["--initial-cluster-state", "existing"]
        last.start()
        wait_for(partial(has_key, last, b"1499/0"), 30, "it has the state")


@pytest.mark.parametrize("full", ["m1", "log"])
def test_a_first_start_names_the_folder_that_has_no_room(tmp_path: Path, full: str) -> None:
    with (
        small_disk(tmp_path / full) as disk,
        Cluster("raftkv", tmp_path) as cluster,
        cluster.client() as client,
    ):
        peer, url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
        client.member_add([peer])
        joiner = cluster.add_member(
            "m1", url, peer, {"m0": cluster.members[0].peer_url, "m1": peer}
        )
        joiner.arguments += ["--initial-cluster-state", "existing"]
        joiner.arguments += ["--wal-dir", str(disk / "wal")] if full == "log" else []
        for left_bytes in (0, 16 << 10, 40 << 10, 1 << 20):
            filler = fill(disk, left_bytes)
            joiner.log.write_text("")
            joiner.start()
            wait_for(partial(has_ended, joiner), 20, "it gives up")
            said = joiner.log.read_text().splitlines()[-1]
            assert said.startswith(f"raftkvd: {disk}"), said
            assert "free space there" in said
            filler.unlink()
        joiner.start()
        wait_for(lambda: is_healthy(url), 20, "it has joined")


def test_a_member_without_room_says_so_and_gets_the_state_later(tmp_path: Path) -> None:
    with (
        small_disk(tmp_path / "m2", size_mib=300) as disk,
        lagging_cluster(tmp_path) as (cluster, _),
    ):
        filler = fill(disk, left_bytes=20 << 20)
        last = cluster.members[2]
        last.start()
        complaint = "No space left on device"
        wait_for(lambda: complaint in last.log.read_text(), 20, "it says so")
        filler.unlink()
        wait_for(partial(has_key, last, b"k01499"), 30, "it has the state")


def move_leadership(cluster: Cluster, target: int) -> None:
    for url in cluster.endpoints:
        with Client([url]) as client:
            status = client.status()
            if status.member_id == status.leader_id != target:
                client.move_leader(target)
