"""Limits that hold: a full store, requests too large, connections that say nothing."""

from __future__ import annotations

import contextlib
import resource
import socket
import urllib.error
import urllib.request
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdwire import messages as m
from kvclient import Client, ClientTLS, RequestError
from raftkv.log.wal import Wal
from raftkv.replica.codecs.batch import encode_batch
from raftkv.replica.codecs.commands import CommandKind
from raftkv.replica.effects import Persist
from raftkv.server.disks.directory.data_dir import next_incarnation
from raftkv.server.peers.introductions import MAGIC
from raftkv.server.sockets.accepting import TLS_HANDSHAKE
from raftkv.server.startup.join import fetch_members
from raftkv.values import Entry, EntryKind, Index
from tests.conformance.api.runner import Server
from tests.kit.authority import Authority
from tests.kit.odd_encodings import hide_nesting
from tests.kit.servers import Cluster, free_ports, is_healthy
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

SILENT_CLIENTS = 10_000
SILENT_CLIENT_BYTES_MAX = (50 << 20) // 10_000


def put_fails(client: Client) -> bool:
    try:
        client.put(b"k", b"x" * 50_000)
    except RequestError as error:
        if "database space exceeded" not in error.message:
            raise
        return True
    return False


def test_a_full_store_refuses_writes_but_not_deletions_nor_reads(tmp_path: Path) -> None:
    with (
        Cluster("raftkv", tmp_path, flags=["--quota-backend-bytes=2000000"]) as cluster,
        cluster.client() as client,
    ):
        wait_for(lambda: put_fails(client), 20, "the quota is felt")
        assert client.get(b"k") == b"x" * 50_000
        assert client.delete(b"k") == 1


def test_requests_above_the_limit_are_refused_and_the_next_is_served(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        with pytest.raises(RequestError, match="request is too large"):
            client.put(b"k", b"x" * (1536 * 1024))
        with pytest.raises(RequestError, match="received message larger than max"):
            client.put(b"k", b"x" * (3 << 20))
        client.put(b"k", b"y")
        request = urllib.request.Request(
            f"{cluster.endpoints[0]}/v2/keys/a", data=b"value=" + b"x" * (3 << 20), method="PUT"
        )
        with pytest.raises(urllib.error.HTTPError, match="413"):
            urllib.request.urlopen(request, timeout=5)
        assert client.get(b"k") == b"y"


def test_large_requests_are_served_where_they_are_allowed(tmp_path: Path) -> None:
    """They are larger than the window that a client has for one request."""
    value = b"x" * (10 << 20)
    flags = ["--max-request-bytes=20000000"]
    with Cluster("raftkv", tmp_path, flags=flags) as cluster, cluster.client() as client:
        client.put(b"k", value)
        assert client.get(b"k") == value
        with pytest.raises(RequestError, match="received message larger than max"):
            client.put(b"k", value * 3)
        client.put(b"k", b"y")
        request = urllib.request.Request(
            f"{cluster.endpoints[0]}/v2/keys/a", data=b"value=" + value, method="PUT"
        )
        with urllib.request.urlopen(request, timeout=20) as answer:
            assert answer.status == 201


@pytest.mark.parametrize("max_bytes", [1536 * 1024, 10 << 20])
def test_json_holds_the_largest_value(tmp_path: Path, max_bytes: int) -> None:
    """It has four characters for three bytes."""
    value = b"x" * (max_bytes - 100)
    flags = [f"--max-request-bytes={max_bytes}"]
    with Cluster("raftkv", tmp_path, flags=flags) as cluster, cluster.client() as client:
        status, answer = Server(cluster.endpoints[0])._post(
            "kv/put", {"key": b64encode(b"k").decode(), "value": b64encode(value).decode()}
        )
        assert status == 200, answer
        assert client.get(b"k") == value


def test_a_log_with_the_deepest_transaction_of_earlier_versions_is_applied(tmp_path: Path) -> None:
    """They accepted some that no member could decode again, at any start."""
    with Cluster("raftkv", tmp_path) as cluster:
        (member,) = cluster.members
        with cluster.client() as client:
            client.put(b"earlier", b"batch")
        assert member.stop() == 0
        wal, contents = Wal.open(tmp_path / "m0" / "member" / "wal")
        last = contents.entries[-1]
        command = bytes((CommandKind.TXN,)) + hide_nesting(499)
        # A batch with a lower number than the member's last one is skipped as a duplicate.
        incarnation = next_incarnation(tmp_path / "m0" / "member")
        batch = encode_batch(contents.metadata.member_id, incarnation, 1, [command])
        entry = Entry(last.term, Index(last.index + 1), EntryKind.COMMANDS, batch)
        wal.write([Persist(1, None, (entry,), None, must_sync=True)])
        wal.sync()
        wal.close()
        cluster.start_members()
        with cluster.client() as client:
            assert client.get(b"k") == b"v"


def test_garbage_ends_its_connection_only(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        host, port = cluster.endpoints[0].removeprefix("http://").split(":")
        peer_port = cluster.members[0].peer_url.rsplit(":", 1)[1]
        for target, garbage in (
            (port, b"\x16\x03\x01\x02\x00\x01"),
            (port, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\xff" * 100),
            (port, b"GET / HTTP/9.9\r\n\r\n"),
            (peer_port, b"RKVPEER1\n{}\n"),
            (peer_port, b"RKVPEER1\n" + b"x" * 5000),
            (peer_port, b"\0" * 100),
        ):
            with socket.create_connection((host, int(target)), timeout=5) as wire:
                wire.sendall(garbage)
                wire.settimeout(5)
                while wire.recv(4096):
                    pass
        client.put(b"k", b"v")
        assert client.get(b"k") == b"v"


def is_gone(wire: socket.socket) -> bool:
    try:
        return wire.recv(1, socket.MSG_DONTWAIT) == b""
    except BlockingIOError:
        return False
    except ConnectionError:
        return True


@pytest.fixture
def _many_descriptors() -> Iterator[None]:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


@pytest.mark.usefixtures("_many_descriptors")
def test_connections_that_never_start_tls_cost_nothing(tmp_path: Path) -> None:
    authority = Authority(tmp_path, "servers")
    certificate = authority.issue("server")
    with Cluster("raftkv", tmp_path, certificate=certificate) as cluster:
        member = cluster.members[0]
        address = ("127.0.0.1", int(member.secure_url.rpartition(":")[2]))
        trust = ClientTLS(ca_file=str(authority.path))
        with Client([member.secure_url], tls=trust) as client:
            client.put(b"k", b"v")
        before = member.resident_bytes()
        silent: list[socket.socket] = []
        try:
            silent.extend(socket.create_connection(address) for _ in range(SILENT_CLIENTS))
            with Client([member.secure_url], tls=trust) as client:
                assert client.get(b"k") == b"v", "who speaks is served beside them"
            grown = member.resident_bytes() - before
            assert grown < SILENT_CLIENTS * SILENT_CLIENT_BYTES_MAX + (2 << 20)
            wait_for(lambda: all(map(is_gone, silent)), 20, "connections that say nothing end")
        finally:
            for wire in silent:
                wire.close()
        print(f"{SILENT_CLIENTS} silent connections: {grown / 1024:.0f} KiB")


def test_all_descriptors_that_are_allowed_are_used(tmp_path: Path) -> None:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, limits[1]))
    try:
        with Cluster("raftkv", tmp_path) as cluster:
            process = cluster.members[0].process
            assert process is not None
            assert resource.prlimit(process.pid, resource.RLIMIT_NOFILE)[0] > 256
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def test_a_flood_that_takes_all_descriptors_is_told_once(tmp_path: Path) -> None:
    authority = Authority(tmp_path, "servers")
    flags = ["--workers=0"]  # where one process has all descriptors
    certificate = authority.issue("server")
    with Cluster("raftkv", tmp_path, flags=flags, certificate=certificate) as cluster:
        member = cluster.members[0]
        assert member.process is not None
        address = ("127.0.0.1", int(member.secure_url.rpartition(":")[2]))
        resource.prlimit(member.process.pid, resource.RLIMIT_NOFILE, (64, 64))
        with contextlib.ExitStack() as silent:
            for _ in range(200):
                silent.enter_context(socket.create_connection(address))
            with Client([member.secure_url], tls=ClientTLS(ca_file=str(authority.path))) as client:
                client.put(b"k", b"v")
        log = member.log.read_text()
        assert log.count("cannot accept on") == 1


@pytest.mark.usefixtures("_many_descriptors")
@pytest.mark.parametrize("is_tls_first", [False, True])
def test_clients_of_several_listeners_leave_files_for_the_log(
    is_tls_first: bool, tmp_path: Path
) -> None:
    certificate = Authority(tmp_path, "servers").issue("server")
    with Cluster("raftkv", tmp_path, flags=["--workers=0"], certificate=certificate) as cluster:
        member = cluster.members[0]
        member.stop()
        member.arguments[:0] = ["prlimit", "--nofile=640"]
        cluster.start_members()
        beginnings = [(member.client_url, b"GET / HTTP/1.1"), (member.secure_url, TLS_HANDSHAKE)]
        with cluster.client() as client, contextlib.ExitStack() as stack:
            client.put(b"k", b"v")
            for url, beginning in sorted(beginnings, reverse=is_tls_first):
                address = ("127.0.0.1", int(url.rpartition(":")[2]))
                for _ in range(380):
                    with contextlib.suppress(ConnectionError):
                        stack.enter_context(socket.create_connection(address)).sendall(beginning)
                    client.status()  # the member has seen it
            for _ in range(70):  # more than a file of the log holds
                client.put(b"k", bytes(1 << 20))
        cluster.wait_healthy()


@pytest.mark.usefixtures("_many_descriptors")
@pytest.mark.parametrize("beginning", [b"", MAGIC])
def test_callers_of_the_peer_port_leave_files_for_the_log(
    beginning: bytes, tmp_path: Path
) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        member = cluster.members[0]
        member.stop()
        member.arguments[:0] = ["prlimit", "--nofile=400"]
        cluster.start_members()
        address = ("127.0.0.1", int(member.peer_url.rpartition(":")[2]))
        with cluster.client() as client, contextlib.ExitStack() as stack:
            for _ in range(400):
                client.status()
                with contextlib.suppress(ConnectionError):
                    stack.enter_context(socket.create_connection(address)).sendall(beginning)
            for _ in range(70):  # more than a file of the log holds
                client.put(b"k", bytes(1 << 20))
        cluster.wait_healthy()


@pytest.mark.usefixtures("_many_descriptors")
def test_a_member_that_is_full_of_clients_answers_on_its_other_ports(tmp_path: Path) -> None:
    """A member that starts asks for ``/members`` to learn whether its disk is an old copy."""
    authority = Authority(tmp_path, "servers")
    metrics_url = f"http://127.0.0.1:{free_ports(1)[0]}"
    flags = ["--workers=0", f"--listen-metrics-urls={metrics_url}"]
    with Cluster("raftkv", tmp_path, flags=flags, certificate=authority.issue("s")) as cluster:
        member = cluster.members[0]
        member.stop()
        member.arguments[:0] = ["prlimit", "--nofile=640"]
        cluster.start_members()
        with cluster.client() as client, contextlib.ExitStack() as stack:
            for url, beginning in (member.secure_url, TLS_HANDSHAKE), (member.client_url, b"GET "):
                address = ("127.0.0.1", int(url.rpartition(":")[2]))
                for _ in range(300):
                    client.status()
                    with contextlib.suppress(ConnectionError):
                        stack.enter_context(socket.create_connection(address)).sendall(beginning)
            assert fetch_members(member.peer_url, None, 10).cluster_id
            assert is_healthy(metrics_url)
        assert member.log.read_text().count("too many connections") < 10, "not a line for each"


def test_compaction_gives_space_back_and_outlives_a_restart(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        with cluster.client() as client:
            for number in range(300):
                revision = client.put(b"k", b"%06d" % number + b"x" * 10_000)
            wait_for(lambda: client.status().db_size_in_use_bytes > 3_000_000, 20, "rows flushed")
            request = m.CompactionRequest(revision)
            path = b"/etcdserverpb.KV/Compact"
            client.call(path, request, m.CompactionResponse, is_write=True)
            with pytest.raises(RequestError, match="has been compacted"):
                client.call(path, request, m.CompactionResponse, is_write=True)
            wait_for(lambda: client.status().db_size_in_use_bytes < 100_000, 20, "rows forgotten")
        cluster.members[0].kill()
        cluster.members[0].start()
        cluster.wait_healthy()
        with cluster.client() as client:
            value = client.get(b"k")
            assert value is not None
            assert value.startswith(b"000299")
            old = m.RangeRequest(b"k", revision=revision - 1)
            with pytest.raises(RequestError, match="has been compacted"):
                client.call(b"/etcdserverpb.KV/Range", old, m.RangeResponse)
            assert client.put(b"k", b"new") == revision + 1
