"""Connections that members and proxies accept from clients that are silent, slow or paused.

The sleeps are the faults: a client stays silent, reads slowly or pauses, beyond the servers' real limits.
"""

import asyncio
import base64
import json
import os
import socket
import ssl
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from fcntl import ioctl
from functools import partial
from http.client import HTTPResponse
from itertools import accumulate
from pathlib import Path
from termios import TIOCOUTQ
from urllib.parse import urlsplit

import pytest

from etcdwire import messages as m
from etcdwire.http.http2_client import ClientSession
from etcdwire.protobuf import encode
from kvclient import AsyncClient, Client, ClientTLS
from tests.integration.daemon.proxy.test_grpc_proxy import is_listening
from tests.integration.daemon.server.test_silent_machines import LIMIT_S, cut_power
from tests.kit.authority import Authority
from tests.kit.client_link import ClientLink
from tests.kit.servers import Cluster, Process, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

VALUE = os.urandom(1_000_000)
VALUES_COUNT = 12
"""More than the buffers of the kernel and of a connection hold together."""
SLOW_S = 42
"""Beyond every limit on silence, and on a request that stands still."""
PIECE_BYTES, PIECE_S = 4096, 0.25
CALL_S = 120
GRPC = {
    "range": ("KV/Range", encode(m.RangeRequest(b"k", b"l"))),
    "watch": ("Watch/Watch", encode(m.WatchRequest(m.WatchCreateRequest(b"k", b"l", 2)))),
    "snapshot": ("Maintenance/Snapshot", b""),
    "upload": ("KV/Range", encode(m.RangeRequest(VALUE))),
}
HTTP = {
    "range": ("kv/range", {"key": "aw==", "range_end": "bA=="}),
    "txn": ("kv/txn", {"success": [{"request_range": {"key": "aw==", "range_end": "azM="}}]}),
    "watch": ("watch", {"create_request": {"key": "azA=", "start_revision": 2}}),
    "snapshot": ("maintenance/snapshot", {}),
    "upload": ("kv/range", {"key": base64.b64encode(VALUE).decode()}),
}


class DroppedError(Exception):
    """The server has closed the connection of a silent client in time."""


class Caller:
    """One connection. Its fault begins in the middle of its work."""

    def __init__(self, stack, url, context, fault):
        self.fault, self.context, self.until_s = fault, context, None
        self.raw, self.is_under_way = socket.socket(), threading.Event()
        stack.callback(lambda: self.raw.close())  # noqa: PLW0108 - TLS replaces the socket
        self.raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * PIECE_BYTES)
        self.raw.settimeout(CALL_S)
        self.port = urlsplit(url).port

    def connect(self):
        self.raw.connect(("127.0.0.1", self.port))
        if self.context:
            self.raw = self.context.wrap_socket(self.raw, server_hostname="127.0.0.1")

    def read_server_end(self):
        """Return its row in the kernel's table, while a process has it open."""
        ends = f":{self.port:04X} 0100007F:{self.raw.getsockname()[1]:04X} "
        rows = [
            one.split() for one in Path("/proc/net/tcp").read_text().split("\n") if ends in one
        ]
        return next((row for row in rows if row[9] != "0"), None)

    def suffer(self):
        self.is_under_way.set()
        if self.fault == "silent":
            wait_for(self.read_server_end, 5, "the server has accepted")
            # Otherwise this kernel would keep sending, and the client would not be silent.
            wait_for(lambda: not any(ioctl(self.raw, TIOCOUTQ, bytes(4))), 5, "all is delivered")
            cut_power(self.raw)
            time.sleep(LIMIT_S)
            assert not self.read_server_end(), "still open"
            raise DroppedError
        self.until_s = self.until_s or time.monotonic() + SLOW_S
        if time.monotonic() < self.until_s:
            time.sleep(PIECE_S if self.fault == "slow" else SLOW_S)

    def send(self, data):
        for at in range(0, len(data), PIECE_BYTES):
            if at:
                self.suffer()
            self.raw.sendall(data[at : at + PIECE_BYTES])

    def read(self, receive):
        size = 0
        while data := receive(PIECE_BYTES):
            yield data
            size += len(data)
            if size > PIECE_BYTES:
                self.suffer()

    def grpc(self, work):
        self.connect()
        (path, body), session = GRPC[work], ClientSession()
        headers = (
            (b":method", b"POST"),
            (b":scheme", b"http"),
            (b":path", f"/etcdserverpb.{path}".encode()),
            (b"content-type", b"application/grpc"),
        )
        message = len(body).to_bytes(5, "big") + body
        stream = session.streams[session.request(headers, message, end=work != "watch")]
        left = 1 if work == "upload" else VALUES_COUNT * len(VALUE)
        self.send(session.take_output())
        for data in self.read(self.raw.recv):
            session.receive(data)
            self.send(session.take_output())
            left -= len(stream.data)
            stream.data.clear()
            if left <= 0 or stream.is_ended:
                break
        assert left <= 0

    def http(self, work):
        self.connect()
        path, body = HTTP[work][0], json.dumps(HTTP[work][1])
        head = f"POST /v3/{path} HTTP/1.1\r\nHost: h\r\nConnection: close\r\n"
        self.send(f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode())
        left = {"upload": 0, "watch": 1, "txn": 5}.get(work, VALUES_COUNT) * len(VALUE) * 4 // 3
        with HTTPResponse(self.raw) as answer:
            answer.begin()
            assert answer.status == 200
            for data in self.read(answer.read1):
                left -= len(data)
                if left < 0:
                    break
        assert left < 0

    def websocket(self):
        self.connect()
        text, left = json.dumps(HTTP["watch"][1]).encode(), len(VALUE) * 4 // 3
        self.send(
            b"GET /v3/watch HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
            b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: %b\r\n\r\n"
            % base64.b64encode(bytes(16))
        )
        assert self.raw.recv(PIECE_BYTES).startswith(b"HTTP/1.1 101")
        self.send(b"\x81%c\0\0\0\0%b" % (0x80 | len(text), text))
        assert any(size > left for size in accumulate(map(len, self.read(self.raw.recv))))

    def idle(self):
        """It holds up nothing, so only the kernel's probes look after it."""
        self.connect()
        for pause_s in (0, SLOW_S):
            time.sleep(pause_s)
            if pause_s:
                assert self.read_server_end()[5].startswith("02:"), "no keepalive timer"
            self.raw.sendall(b"GET /version HTTP/1.1\r\nHost: h\r\n\r\n")
            with HTTPResponse(self.raw) as answer:
                answer.begin()
                assert b"etcdserver" in answer.read()

    def begin(self, data):
        self.raw.connect(("127.0.0.1", self.port))
        self.raw.sendall(data)
        self.suffer()


class ThinLink(ClientLink):
    """Passes requests at once, and answers slowly for a while."""

    def _pass(self, source, sink):
        if source.getpeername() == self._target:
            with suppress(OSError):
                for _ in range(int(SLOW_S / PIECE_S)):
                    sink.sendall(source.recv(4 * PIECE_BYTES))
                    time.sleep(PIECE_S)
        super()._pass(source, sink)


def upload_behind_a_download(url, tls):
    """A server reads nothing from a client that has much to take, so the client's window closes."""

    async def use(link):
        near = link.url.replace("http", urlsplit(url).scheme)
        async with AsyncClient([near], tls=tls, timeout_s=CALL_S) as client:
            reads = []
            for _ in range(15):
                reads.append(asyncio.ensure_future(client.get(b"k0")))
                await asyncio.sleep(PIECE_S)
            await asyncio.gather(*reads, *(client.delete(VALUE) for _ in range(8)))

    with ThinLink(url) as link:
        asyncio.run(use(link))


def pause_a_watch(url, tls):
    """The plain call does not reconnect."""
    with Client([url], tls=tls, timeout_s=CALL_S) as client:
        answers, count = client.watch(b"k", b"l", 2), 0
        assert next(answers).created
        time.sleep(SLOW_S)
        while count < VALUES_COUNT:
            count += len(next(answers).events)
        answers.close()


def start_member(stack, folder, workers, files):
    flags = [f"--workers={workers}", *(f"--trusted-ca-file={ca}" for ca in files[:1])]
    flags.append(f"--listen-metrics-urls=http://127.0.0.1:{free_ports(1)[0]}")
    folder.mkdir()
    cluster = Cluster("raftkv", folder, flags=flags, certificate=files[1:] or None)
    with stack.enter_context(cluster).client() as client:
        for number in range(VALUES_COUNT):
            client.put(b"k%d" % number, VALUE)
    return cluster.members[0]


def start_proxies(stack, folder, member, files):
    def name_files(*flags):
        return [f"--{flag}={file}" for flag, file in zip(flags, files, strict=False)]

    listens = name_files("trusted-ca-file", "cert-file", "key-file")
    start = "start", "--listen-addr={at}", f"--endpoints={member.secure_url or member.client_url}"
    commands = {
        "gateway": ["gateway", *start],
        "grpc-proxy": ["grpc-proxy", *start, *listens, *name_files("cacert", "cert", "key")],
        "v2 proxy": [
            "--proxy=on", "--listen-client-urls={url}", f"--data-dir={folder}/proxy",
            f"--initial-cluster=m0={member.peer_url}", *listens,
        ],
    }  # fmt: skip
    for name, command in commands.items():
        at = f"127.0.0.1:{free_ports(1)[0]}"
        url = f"{'https' if files else 'http'}://{at}"
        arguments = [sys.executable, "-m", "raftkv", *(a.format(at=at, url=url) for a in command)]
        proxy = Process(name, arguments, url, "", folder / f"{name}.log")
        proxy.start()
        stack.callback(proxy.kill)
        wait_for(partial(is_listening, url), 20, name)
        yield name, url
    wait_for((folder / "proxy/proxy/cluster").exists, 20, "the v2 proxy knows the member")


def list_cases(stack, url, files, name):
    context = tls = None
    if files:
        tls, context = ClientTLS(*map(str, files)), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(files[0])
        context.load_cert_chain(*files[1:])
    caller = partial(Caller, stack, url, context)
    yield "paused idle", caller("paused").idle
    yield "silent at once", partial(caller("silent").begin, b"")
    if files:
        yield "silent handshake", partial(caller("silent").begin, b"\x16\3\1")
    if name in {"member", "worker"}:
        yield from (
            (f"{fault} websocket", caller(fault).websocket) for fault in ("silent", "slow")
        )
    if has_grpc := name != "v2 proxy":
        yield "paused kvclient", partial(pause_a_watch, url, tls)
        yield "slow kvclient", partial(upload_behind_a_download, url, tls)
    for protocol in ("grpc", "http") if has_grpc else ("http",):
        for work in GRPC if protocol == "grpc" else HTTP:
            for fault in ("silent", "slow", *(["paused"] if work == "watch" else [])):
                yield f"{fault} {protocol} {work}", partial(getattr(caller(fault), protocol), work)


def list_plain_cases(stack, member):
    flag = next(one for one in member.arguments if one.startswith("--listen-metrics-urls="))
    for port, url in (("metrics", flag.partition("=")[2]), ("peer", member.peer_url)):
        for begun in (b"", b"GET /version HTTP/1.1\r\n"):
            caller = Caller(stack, url, None, "silent")
            yield f"silent after {begun} at the {port} port", partial(caller.begin, begun)


def list_held(member):
    """Return its open exports, and its number of watchers."""
    files = [os.path.realpath(one) for one in Path(f"/proc/{member.process.pid}/fd").iterdir()]
    exports = [one for one in files if "/export-" in one]
    return exports, member.read_metric("etcd_debugging_mvcc_watcher_total")


@pytest.mark.parametrize("scheme", ["https", pytest.param("http", marks=pytest.mark.weekly)])
def test_a_server_drops_a_silent_client_and_keeps_a_slow_one(tmp_path, scheme):
    authority = Authority(tmp_path, "ca")
    files = (authority.path, *authority.issue("any")) if scheme == "https" else ()
    with ExitStack() as stack:
        members = {
            name: start_member(stack, tmp_path / name, workers, files)
            for workers, name in enumerate(("member", "worker"))
        }
        urls = {name: one.secure_url or one.client_url for name, one in members.items()}
        urls.update(start_proxies(stack, tmp_path, members["member"], files))
        with ExitStack() as callers:
            cases = {
                f"{case} at the {name}": run
                for name, url in urls.items()
                for case, run in list_cases(callers, url, files, name)
            }
            cases.update(list_plain_cases(callers, members["member"]))
            calls = {}
            with ThreadPoolExecutor(len(cases)) as pool:
                for name, run in reversed(cases.items()):
                    calls[name] = pool.submit(run)
                    if "grpc " in name or "http " in name:
                        # If all came at once, the proxies would run out of time to dial.
                        run.func.__self__.is_under_way.wait(LIMIT_S)
        wrong = [
            f"{name}: {call.exception()!r:.150}"
            for name, call in calls.items()
            if not isinstance(call.exception(), DroppedError if "silent" in name else type(None))
        ]
        assert not wrong, "\n".join(wrong)
        wait_for(lambda: all(list_held(one) == ([], 0) for one in members.values()), 5, "release")
        assert not any("Traceback" in log.read_text() for log in tmp_path.glob("*.log"))
