"""Connections of clients, standbys and archivers, and those that a peer port accepts: silent and slow."""

import asyncio
import base64
import hashlib
import json
import os
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest.mock import Mock

import pytest

from kvbackup.errors import PLAIN_TERMS, BackupError
from kvbackup.storage.bucket import Bucket
from kvbackup.storage.s3 import S3Storage
from kvclient import AsyncClient, Client, Unavailable
from kvclient.archive.feed import ChangeFeed, FeedCursor
from kvclient.connections.http_pages import HttpConnection
from raftkv.replication.settings import FollowSettings
from raftkv.replication.source import Source
from raftkv.server.peers.accepted import PeerConnection, PeerConnections
from raftkv.server.peers.links import hello
from raftkv.server.peers.probes import keep_probing
from raftkv.server.process.event_loop import new_event_loop
from raftkv.server.startup.join import fetch_members
from raftkv.values import Membership
from tests.integration.daemon.server.test_silent_machines import cut_power
from tests.kit.authority import Authority
from tests.kit.client_link import ClientLink
from tests.kit.servers import Cluster

pytestmark = pytest.mark.long

VALUE = os.urandom(400_000)
PIECE_BYTES, PIECE_S = 8000, 0.2
"""A slow link takes ten seconds for the value, which is beyond the shrunken limits."""
LIMIT_S = 60
CALL_S = 90
"""So long that it ends no call here. A standby's comparison has such a limit too."""
SILENT_AFTER_BYTES = {"silent while waiting": 2000, "silent in a transfer": 100_000}


@pytest.fixture(autouse=True)
def _shrunken(monkeypatch):
    for name, value in {
        "raftkv.dialling.PROBE_EVERY_S": 1,
        "kvclient.connections.endpoints.PROBE_EVERY_S": 1,
        "kvclient.connections.endpoints.SILENT_MS": 4000,
        "kvclient.connections.connection.PING_AFTER_S": 2,
        "kvclient.connections.aio_connection.PING_AFTER_S": 2,
        "kvclient.archive.changes.ANSWER_S": 5,
    }.items():
        monkeypatch.setattr(name, value)


class FaultyLink(ClientLink):
    """Is slow, or cuts the power of the first connection that carries the value."""

    def __init__(self, url, fault):
        super().__init__(url)
        self.url = self.url.replace("http", url.partition(":")[0])
        self.fault, self.transfers_count = fault, 0
        # As on a real link, bytes wait at their sender and are acknowledged as they pass.
        self._listening.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2 * PIECE_BYTES)

    def _pass(self, source, sink):
        left = SILENT_AFTER_BYTES.get(self.fault, PIECE_BYTES)
        with suppress(OSError):
            while (data := source.recv(PIECE_BYTES)) and source not in self._silent:
                if 0 <= left < len(data):
                    self.transfers_count += 1
                    if self.fault != "slow" and not self._silent:
                        self._silent.update((source, sink))
                        cut_power(source)
                        cut_power(sink)
                        return
                left -= len(data)
                if self.fault == "slow":
                    time.sleep(PIECE_S * len(data) / PIECE_BYTES)
                sink.sendall(data)


class OneObject(BaseHTTPRequestHandler):
    """A store of S3 in which every object is the value."""

    def do_GET(self, body=VALUE):
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", f'"{hashlib.md5(VALUE, usedforsecurity=False).hexdigest()}"')
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def do_HEAD(self):
        self.do_GET()

    def do_PUT(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET(b"")


@contextmanager
def serving_one_object(pair):
    with ThreadingHTTPServer(("127.0.0.1", 0), OneObject) as server:
        if pair:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*pair)
            server.socket = context.wrap_socket(
                server.socket, server_side=True, do_handshake_on_connect=False
            )
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"{'https' if pair else 'http'}://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def take_first(answers, has_value):
    with closing(answers):
        return any(map(has_value, answers))


def use_client(url, work, _):
    with Client([url], timeout_s=CALL_S) as client:
        if work == "feed":
            feed = ChangeFeed(client, FeedCursor(2))
            return take_first(feed.answers(), lambda _: feed.cursor.next_revision > 2)
        if work == "watch":
            return take_first(client.watch(b"k", b"", 2), lambda answer: answer.events)
        return call(client, work)


def call(client, work):
    if work == "write":  # a deletion, so that the others' snapshots stay small
        return client.delete(VALUE)
    return client.get(b"k") if work == "read" else client.snapshot(len)


def use_asyncio(url, work, _):
    async def use():
        async with AsyncClient([url], timeout_s=CALL_S) as client:
            if work != "watch":
                await call(client, work)
                return
            async for answer in client.watch(b"k", b"", 2):
                if answer.events:
                    return

    asyncio.run(use())


def use_standby(url, work, path):
    source = Source(FollowSettings((url,)))
    with source.client:
        if work == "feed":
            take_first(source.changes(2), lambda answer: answer[1])
        else:
            source.save_snapshot(path, lambda: False)


def use_s3(url, work, _):
    store = S3Storage(Bucket("backups", "a", "s", url, region="us-east-1"), PLAIN_TERMS)
    if work == "write":
        store.write("k", VALUE)
    else:
        assert dict(store.read_many(["k"])) == {"k": VALUE}


def use_http(url, work, _):
    """As the v2 commands do."""
    body = json.dumps({"key": base64.b64encode(VALUE if work == "write" else b"k").decode()})
    with closing(HttpConnection(url, ssl.create_default_context, CALL_S)) as connection:
        try:
            connection.request("POST", "/v3/kv/range", body)
            assert "header" in json.load(connection.getresponse())
        except (OSError, HTTPException) as error:
            raise Unavailable(str(error), url) from None


WORKS = {
    use_http: ("read", "write"),
    use_client: ("read", "write", "watch", "snapshot", "feed"),
    use_asyncio: ("read", "write", "watch", "snapshot"),
    use_standby: ("feed", "snapshot"),
    use_s3: ("read", "write"),
}


@pytest.mark.parametrize("fault", [*SILENT_AFTER_BYTES, "slow"])
@pytest.mark.parametrize("scheme", ["https", pytest.param("http", marks=pytest.mark.weekly)])
def test_a_caller_leaves_a_silent_connection_and_keeps_a_slow_one(
    tmp_path, monkeypatch, scheme, fault
):
    authority = Authority(tmp_path, "ca")
    pair = authority.issue("server") if scheme == "https" else None
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.path))
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster("raftkv", tmp_path, certificate=pair))
        url = cluster.members[0].secure_url or cluster.endpoints[0]
        stack.enter_context(cluster.client()).put(b"k", VALUE)
        s3 = stack.enter_context(serving_one_object(pair))
        links = {
            (use, work): stack.enter_context(FaultyLink(s3 if use is use_s3 else url, fault))
            for use, works in WORKS.items()
            for work in works
        }
        pool = stack.enter_context(ThreadPoolExecutor(len(links)))
        calls = {
            (use.__name__, work): (link, pool.submit(use, link.url, work, tmp_path / work))
            for (use, work), link in links.items()
        }
        wrong = {}
        for name, (link, done) in calls.items():
            error, count = done.exception(LIMIT_S), link.transfers_count
            if error is None:
                is_right = count == (1 if fault == "slow" else 2)
            else:
                is_right = (
                    fault != "slow" and count and isinstance(error, Unavailable | BackupError)
                )
            if not is_right:
                wrong[name] = error, count
        assert not wrong


def test_a_question_to_a_silent_peer_ends():
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(TimeoutError):
        fetch_members(f"http://127.0.0.1:{silent.getsockname()[1]}", None)


def test_a_probe_of_a_silent_peer_is_replaced(monkeypatch):
    for name in ("FIRST_PROBE_S", "PROBE_EVERY_S", "PROBE_TIMEOUT_S"):
        monkeypatch.setattr(f"raftkv.server.peers.probes.{name}", 0.5)
    requests, trips = asyncio.Queue(), []

    async def stay_silent(reader, writer):
        with closing(writer):
            requests.put_nowait(await reader.read())

    async def probe_twice():
        async with await asyncio.start_server(stay_silent, "127.0.0.1", 0) as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            probing = asyncio.create_task(keep_probing(url, lambda: None, trips.append))
            for _ in range(2):
                await asyncio.wait_for(requests.get(), LIMIT_S)
            probing.cancel()

    asyncio.run(probe_twice())
    assert trips == []


async def is_dropped(kind, state):
    loop, ended = asyncio.get_running_loop(), asyncio.Event()
    host = Mock(cluster_id=1, member_id=1, membership=Membership(), find_removal=lambda _: "")
    host.metrics.peer().received_bytes = 0
    host.incoming_closed = lambda *_: ended.set()
    host.open_incoming.return_value = Mock(offset=0, abandon=ended.set)
    group = PeerConnections(host, asyncio.Protocol)
    server = await loop.create_server(lambda: PeerConnection(group), "127.0.0.1", 0)
    with closing(server), closing(group), socket.socket() as raw:
        raw.setblocking(False)
        await loop.sock_connect(raw, server.sockets[0].getsockname())
        begun = b"" if "idle" in state else b"\0\1\1\0"  # the length of a long piece
        raw.sendall(hello(kind, host, 1) + begun)
        assert b'"ok"' in await loop.sock_recv(raw, 4096)
        if "silent" in state:
            cut_power(raw)
            await asyncio.wait_for(ended.wait(), LIMIT_S)
        else:
            for _ in range(len(VALUE) // PIECE_BYTES):
                await asyncio.sleep(PIECE_S)
                raw.sendall(begun[1:2])
        return ended.is_set()


def test_a_peer_port_drops_a_silent_caller_and_keeps_a_slow_one():
    states = "idle", "slow", "idle silent", "silent"
    cases = [(kind, state) for kind in ("messages", "snapshot") for state in states]

    async def try_all():
        found = await asyncio.gather(*(is_dropped(*case) for case in cases))
        await asyncio.sleep(0)  # transports close in the next turn
        return dict(zip(cases, found, strict=True))

    with closing(new_event_loop()) as loop:
        assert loop.run_until_complete(try_all()) == {case: "silent" in case[1] for case in cases}
