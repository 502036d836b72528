"""Whoever keeps a lease alive finds the endpoint that renews it."""

from __future__ import annotations

import asyncio
import fcntl
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Awaitable
from contextlib import aclosing, closing, suppress

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire.errors import INVALID_AUTH_TOKEN, NO_LEADER, TOO_MANY_REQUESTS
from kvclient import AsyncClient, AsyncKeptLease, Client, KeptLease, Watch
from kvclient.connections import login
from raftkvctl.__main__ import run
from tests.integration.kvclient.stories import CLIENTS
from tests.kit.servers import PATIENT_S, SOURCES
from tests.kit.strict_server import Line, StrictServer

KEEP_ALIVE = ["--api=3", "lease", "keep-alive", "1", "--endpoints"]


def refuse_renewals(line: Line, stream_id: int) -> None:
    if line.paths[stream_id].endswith(b"/LeaseKeepAlive"):
        line.fail(stream_id, TOO_MANY_REQUESTS.code, TOO_MANY_REQUESTS.message)
    else:
        line.tell(stream_id, m.LeaseGrantResponse(ID=1, TTL=3))


class Renewer:
    """Renews a lease so often, and then says that it is gone."""

    def __init__(self, count: int) -> None:
        self.count = count
        self.was_asked = threading.Event()

    def __call__(self, line: Line, stream_id: int) -> None:
        self.was_asked.set()
        line.tell(stream_id, m.LeaseKeepAliveResponse(ID=1, TTL=3 if self.count else 0))
        self.count = max(self.count - 1, 0)


@pytest.mark.parametrize("kind", ["blocking", "asyncio", "raftkvctl"])
def test_an_endpoint_that_refuses_is_left(kind: str) -> None:
    async def keep() -> None:
        async with AsyncClient(urls) as client:
            await (await AsyncKeptLease.start(client, 3)).lost.wait()

    renewer = Renewer(0)
    with StrictServer(refuse_renewals) as refusing, StrictServer(renewer) as serving:
        urls = f"{refusing.url},{serving.url}"
        if kind == "blocking":
            with Client(urls) as client, KeptLease(client, 3) as lease:
                lease.lost.wait()
        elif kind == "asyncio":
            asyncio.run(keep())
        else:
            assert run([*KEEP_ALIVE, urls]) == 0
    assert renewer.was_asked.is_set()


def name_all(monkeypatch: pytest.MonkeyPatch, *servers: StrictServer) -> str:
    """An endpoint whose host has the addresses of these servers."""
    ports = [int(server.url.rpartition(":")[2]) for server in servers]
    found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", port)) for port in ports]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
    return "http://members.example"


@pytest.mark.parametrize("says_so", [True, False])
@pytest.mark.parametrize("kind", ["blocking", "asyncio"])
@pytest.mark.long
def test_a_member_that_is_cut_off_is_left_for_another_of_its_name(
    kind: str, monkeypatch: pytest.MonkeyPatch, *, says_so: bool
) -> None:
    def lose_peers_after_grant(line: Line, stream_id: int) -> None:
        if line.paths[stream_id].endswith(b"/LeaseGrant"):
            line.tell(stream_id, m.LeaseGrantResponse(ID=1, TTL=3))
        elif says_so:
            line.fail(stream_id, NO_LEADER.code, NO_LEADER.message)

    async def keep() -> None:
        async with AsyncClient(url) as client:
            await (await AsyncKeptLease.start(client, 3)).lost.wait()

    renewer = Renewer(0)
    with StrictServer(lose_peers_after_grant) as cut_off, StrictServer(renewer) as serving:
        url = name_all(monkeypatch, cut_off, serving)
        if kind == "blocking":
            with Client(url) as client, KeptLease(client, 3) as lease:
                lease.lost.wait()
        else:
            asyncio.run(keep())
    assert renewer.was_asked.is_set()


@pytest.mark.parametrize("kind", ["blocking", "asyncio"])
def test_a_watch_leaves_such_a_member_too(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(line: Line, stream_id: int) -> None:
        line.fail(stream_id, NO_LEADER.code, NO_LEADER.message)

    def serve(line: Line, stream_id: int) -> None:
        line.tell(stream_id, m.WatchResponse(m.ResponseHeader(revision=7)))

    async def watch() -> None:
        async with AsyncClient(url) as client, aclosing(client.watch("k")) as answers:
            await anext(answers)

    with StrictServer(refuse) as cut_off, StrictServer(serve) as serving:
        url = name_all(monkeypatch, cut_off, serving)
        if kind == "blocking":
            with Client(url) as client, closing(Watch(client, "k").answers()) as answers:
                next(answers)
        else:
            asyncio.run(watch())


def test_keep_alive_outlasts_a_refusal(capsys: pytest.CaptureFixture[str]) -> None:
    renewer = Renewer(1)
    turns = [renewer, refuse_renewals, renewer]

    def take_turns(line: Line, stream_id: int) -> None:
        turns.pop(0)(line, stream_id)

    with StrictServer(take_turns) as server:
        assert run([*KEEP_ALIVE, server.url]) == 0
    assert capsys.readouterr().out.endswith("expired or revoked.\n")


def run_program(*words: str, output: int = subprocess.DEVNULL) -> int:
    command = [sys.executable, "-m", "raftkvctl", *words]
    environment = {**os.environ, "PYTHONPATH": SOURCES}
    return subprocess.call(command, env=environment, stdout=output, timeout=PATIENT_S)


def test_keep_alive_does_not_wait_for_a_silent_first_endpoint() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent, StrictServer(Renewer(1)) as serving:
        urls = f"127.0.0.1:{silent.getsockname()[1]},{serving.url}"
        assert run_program(*KEEP_ALIVE, urls, "--once", "--command-timeout=1h") == 0


@pytest.mark.long
def test_keep_alive_renews_while_nobody_reads_its_output() -> None:
    unread, pipe = os.pipe()
    os.write(pipe, bytes(fcntl.fcntl(pipe, fcntl.F_GETPIPE_SZ)))
    renewer = Renewer(3)

    def read_after_renewals(line: Line, stream_id: int) -> None:
        if not renewer.count:
            os.read(unread, 1 << 20)  # room for its last words
        renewer(line, stream_id)

    try:
        with StrictServer(read_after_renewals) as server:
            assert run_program(*KEEP_ALIVE, server.url, output=pipe) == 0
    finally:
        os.close(unread)
        os.close(pipe)


@pytest.mark.parametrize("kind", ["blocking", "asyncio"])
@pytest.mark.long
def test_a_new_login_begins_where_the_token_was_refused(kind: str) -> None:
    """At etcd a token expires at each member that does not see it, so a failover needs a login."""
    unanswered: list[bytes] = []
    has_token = False

    def freeze_after_grant(line: Line, stream_id: int) -> None:
        if stream_id == 1 and not line.number:
            line.tell(stream_id, ma.AuthenticateResponse(token="old"))
        elif line.paths[stream_id].endswith(b"/LeaseGrant"):
            line.tell(stream_id, m.LeaseGrantResponse(ID=1, TTL=3))
        else:
            unanswered.append(line.paths[stream_id])

    def demand_login(line: Line, stream_id: int) -> None:
        nonlocal has_token
        if line.paths[stream_id] == login.PATH:
            has_token = True
            line.tell(stream_id, ma.AuthenticateResponse(token="new"))
        elif has_token:
            line.tell(stream_id, m.LeaseKeepAliveResponse(ID=1))
        else:
            line.fail(stream_id, INVALID_AUTH_TOKEN.code, INVALID_AUTH_TOKEN.message)

    async def keep() -> None:
        async with AsyncClient(urls, timeout_s=600, username="u", password="p") as client:
            await (await AsyncKeptLease.start(client, 3)).lost.wait()

    with StrictServer(freeze_after_grant) as frozen, StrictServer(demand_login) as serving:
        urls = f"{frozen.url},{serving.url}"
        if kind == "blocking":
            client = Client(urls, timeout_s=600, username="u", password="p")
            with client, KeptLease(client, 3) as lease:
                lease.lost.wait()
        else:
            asyncio.run(keep())
    assert has_token
    assert login.PATH not in unanswered


def test_a_renewal_does_not_wait_behind_other_calls() -> None:
    """A program holds a lock, and writes more at once than its member takes in a TTL."""
    renewer = Renewer(0)

    def hold_writes(line: Line, stream_id: int) -> None:
        if line.paths[stream_id].endswith(b"/LeaseGrant"):
            line.tell(stream_id, m.LeaseGrantResponse(ID=1, TTL=3))
        elif line.paths[stream_id].endswith(b"/LeaseKeepAlive"):
            renewer(line, stream_id)

    async def write(url: str) -> None:
        async with AsyncClient(url, timeout_s=600) as client:
            lease = await AsyncKeptLease.start(client, 3)
            writes = [asyncio.ensure_future(client.put("k", "v")) for _ in range(8)]
            await lease.lost.wait()
        await asyncio.gather(*writes, return_exceptions=True)

    with StrictServer(hold_writes, streams_max=4) as server:
        asyncio.run(write(server.url))
    assert renewer.was_asked.is_set()


@pytest.mark.parametrize("needs_login", [False, True])
@pytest.mark.long
def test_a_renewal_does_not_wait_behind_a_watch(*, needs_login: bool) -> None:
    """The watch catches up over a slow link: no other answer gets through on its connection."""
    renewer = Renewer(0)
    has_token = True
    held_up: list[bytes] = []

    def serve(line: Line, stream_id: int) -> None:
        nonlocal has_token
        if line.watches:
            has_token = not needs_login
            if stream_id in line.watches:
                line.stall(stream_id, b"")  # the connection is not silent
            else:
                held_up.append(line.paths[stream_id])
        elif line.paths[stream_id] == login.PATH:
            has_token = True
            line.tell(stream_id, ma.AuthenticateResponse(token="t"))
        elif not has_token:
            line.fail(stream_id, INVALID_AUTH_TOKEN.code, INVALID_AUTH_TOKEN.message)
        elif line.paths[stream_id].endswith(b"/LeaseGrant"):
            line.tell(stream_id, m.LeaseGrantResponse(ID=1, TTL=3))
        else:
            renewer(line, stream_id)

    async def watch(url: str) -> None:
        async with AsyncClient(url, timeout_s=600, username="u", password="p") as client:
            lease = await AsyncKeptLease.start(client, 3)
            watching = asyncio.ensure_future(anext(client.watch("k")))
            await lease.lost.wait()
        await asyncio.gather(watching, return_exceptions=True)

    with StrictServer(serve) as server:
        asyncio.run(watch(server.url))
    assert not held_up
    assert renewer.was_asked.is_set()


@pytest.mark.parametrize("kind", CLIENTS)
@pytest.mark.long
def test_a_renewal_does_not_wait_for_the_login_of_another_call(kind: str) -> None:
    """A member that is cut off refuses a token whose time is over, and cannot give a new one."""
    renewer = Renewer(0)
    is_cut_off = False

    def serve(line: Line, stream_id: int) -> None:
        if line.paths[stream_id] == login.PATH:
            line.tell(stream_id, ma.AuthenticateResponse(token="t"))
        elif line.paths[stream_id].endswith(b"/LeaseKeepAlive"):
            renewer(line, stream_id)
        else:
            line.tell(stream_id, m.LeaseGrantResponse(ID=1, TTL=3))

    def serve_until_cut_off(line: Line, stream_id: int) -> None:
        if not is_cut_off:
            serve(line, stream_id)
        elif line.paths[stream_id] != login.PATH:
            line.fail(stream_id, INVALID_AUTH_TOKEN.code, INVALID_AUTH_TOKEN.message)

    async def write(urls: str) -> None:
        nonlocal is_cut_off
        async with CLIENTS[kind](urls, timeout_s=600, username="u", password="p") as client:
            lost: Awaitable[object]
            if kind == "asyncio":
                lost = (await AsyncKeptLease.start(client, 3)).lost.wait()
            else:
                lost = asyncio.to_thread(KeptLease(await client.clone(), 3).lost.wait)
            is_cut_off = True
            writing = asyncio.ensure_future(client.put("k", "v"))
            await lost
            was_renewed = renewer.was_asked.is_set()
            is_cut_off = False
            for line in first.lines:
                with suppress(OSError):
                    line.hang_up()
            await asyncio.gather(writing, return_exceptions=True)
        assert was_renewed

    with StrictServer(serve_until_cut_off) as first, StrictServer(serve) as second:
        asyncio.run(write(f"{first.url},{second.url}"))
