"""Members whose client connections other processes carry."""

from __future__ import annotations

import os
import signal
import sys
import threading
from contextlib import closing
from pathlib import Path

import pytest

from kvclient import Client, ClientTLS, KvClientError
from raftkv.api.pages.http import find_body_limit
from tests.kit import servers
from tests.kit.authority import Authority
from tests.kit.servers import Cluster, Process, is_running
from tests.kit.waiting import wait_for
from tests.kit.wire import Wire
from tests.kit.writer import ContinuousWriter

pytestmark = pytest.mark.long

WORKERS = 2


def has_workers(member: Process) -> bool:
    return len(member.workers()) == WORKERS


def test_killed_workers_lose_no_acknowledged_write(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3, flags=[f"--workers={WORKERS}"]) as cluster:
        cluster.lead(cluster.members[0])
        pids = [member.process.pid for member in cluster.members if member.process is not None]
        writers = [ContinuousWriter([member.client_url]) for member in cluster.members]
        for writer in writers:
            writer.start()
        for _ in range(3):
            for member, writer in zip(cluster.members, writers, strict=True):
                writer.wait_acknowledged(20, 30)
                for worker in member.workers():
                    os.kill(worker, signal.SIGKILL)
                wait_for(lambda member=member: has_workers(member), 20, "there are new ones")
        for writer in writers:
            writer.wait_acknowledged(20, 30)
            writer.stop()
        assert not [lost for writer in writers for lost in writer.lost(cluster.endpoints)]
        assert pids == [m.process.pid for m in cluster.members if m.process is not None]
        assert "a worker process ended (signal 9)" in cluster.members[0].log.read_text()


def test_workers_end_with_their_member(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, flags=[f"--workers={WORKERS}"]) as cluster:
        member = cluster.members[0]
        wait_for(lambda: has_workers(member), 10, "they run")
        workers = member.workers()
        with cluster.client() as client:
            watch = client.watch(b"a")
            assert next(watch).created
            client.put(b"a", b"1")
            assert [event.kv.value for event in next(watch).events if event.kv] == [b"1"]
            for worker in workers:
                os.kill(worker, signal.SIGTERM)  # as a service manager does with the whole group
            client.put(b"a", b"2")
            assert [event.kv.value for event in next(watch).events if event.kv] == [b"2"]
            assert member.stop() == 0
            with pytest.raises(KvClientError, match="server stopped"):
                next(watch)
        assert not any(map(is_running, workers))


def test_a_killed_member_leaves_none(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, flags=[f"--workers={WORKERS}"]) as cluster:
        member = cluster.members[0]
        wait_for(lambda: has_workers(member), 10, "they run")
        workers = member.workers()
        member.kill()
        wait_for(lambda: not any(map(is_running, workers)), 10, "they end")


def test_clients_leave_a_member_that_hangs(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, flags=[f"--workers={WORKERS}"]) as cluster:
        member = cluster.members[0]
        assert member.process is not None
        with cluster.client() as client:
            watch = client.watch(b"a")
            assert next(watch).created
            member.process.send_signal(signal.SIGSTOP)
            try:
                with pytest.raises(KvClientError):
                    next(watch)
            finally:
                member.process.send_signal(signal.SIGCONT)
            client.put(b"a", b"1")
        assert "the member hangs: its clients are disconnected" in member.log.read_text()


def test_users_are_checked(tmp_path: Path) -> None:
    """With users switched on each call is checked alone."""
    authority = Authority(tmp_path, "servers")
    flags = [f"--workers={WORKERS}"]
    certificate = authority.issue("server")
    with Cluster("raftkv", tmp_path, flags=flags, certificate=certificate) as cluster:
        tls = ClientTLS(ca_file=str(authority.path))
        url = cluster.members[0].secure_url
        with Client([url], tls=tls) as client:
            client.put(b"a", b"1")
            for name in ("root", "guest"):
                client.user_add(name, name)
            client.role_add("root")
            client.user_grant_role("root", "root")
            client.auth_enable()
        with Client([url], tls=tls, username="root", password="root") as client:
            assert client.get(b"a") == b"1"
        with Client([url], tls=tls, username="guest", password="guest") as guest:
            with pytest.raises(KvClientError, match="permission denied"):
                guest.get(b"a")
            assert "permission denied" in next(guest.watch(b"a")).cancel_reason


def test_a_connection_that_comes_first_is_served(tmp_path: Path) -> None:
    """A member listens before its workers are there."""
    with Cluster("raftkv", tmp_path, flags=[f"--workers={WORKERS}"]) as cluster:
        member = cluster.members[0]
        found: list[bytes | None] = []

        def read() -> None:
            with cluster.client() as client:
                found.append(client.get(b"a"))

        with cluster.client() as client:
            client.put(b"a", b"1")
        for worker in member.workers():
            os.kill(worker, signal.SIGKILL)
        readers = [threading.Thread(target=read) for _ in range(20)]
        for reader in readers:
            reader.start()
        for reader in readers:
            reader.join()
        assert found == [b"1"] * 20


def test_the_end_of_a_request_that_is_too_large_is_no_request(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, flags=["--workers=1", "--max-request-bytes=1000"]) as cluster:
        url = cluster.endpoints[0]
        head = (
            (b":method", b"PUT"), (b":scheme", b"http"), (b":path", b"/v2/keys/a"),
            (b"content-type", b"application/x-www-form-urlencoded"),
        )  # fmt: skip
        with closing(Wire(url)) as wire:

            def put(body: bytes) -> bytes:
                number = wire.session.request(head, body, end=True)
                wire.flush()
                while not wire.session.streams[number].is_ended:
                    wire.receive()
                return wire.session.streams[number].headers[b":status"]

            assert put(bytes(find_body_limit(1000, "/v2/keys/a") + 17_000)) == b"413"
            assert put(b"value=first") == b"201"


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_worker_that_is_starting_leaves_signals_to_its_member(
    number: int, tmp_path: Path
) -> None:
    with Cluster("raftkv", tmp_path, flags=["--workers=1"]) as cluster:
        member = cluster.members[0]
        wait_for(member.workers, 10, "it runs")
        (first,) = member.workers()
        os.kill(first, signal.SIGKILL)
        wait_for(lambda: set(member.workers()) - {first}, 20, "another one starts")
        (second,) = set(member.workers()) - {first}
        os.kill(second, number)
        cluster.wait_healthy()
        assert is_running(second)
        assert member.stop() == 0
        assert "Traceback" not in member.log.read_text()


def test_modules_in_the_working_directory_are_not_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By workers and writers of snapshots, of a member that is started as its installed command."""
    (here := tmp_path / "here").mkdir()
    for name in ("json", "asyncio", "raftkv"):
        (here / f"{name}.py").write_text("raise SystemExit('a file of the operator')")
    script = tmp_path / "raftkvd"
    script.write_text("import runpy; runpy.run_module('raftkv', run_name='__main__')")
    monkeypatch.setattr(servers, "command_of", lambda *_: [sys.executable, str(script)])
    monkeypatch.chdir(here)
    with Cluster("raftkv", tmp_path, flags=["--workers=1"]) as cluster, cluster.client() as client:
        client.put(b"a", b"a value")
        saved = bytearray()
        client.snapshot(saved.extend)
    assert b"a value" in saved
