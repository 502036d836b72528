"""Both clients behind nginx, which takes 128 calls at once and ends connections after some requests."""

from __future__ import annotations

import asyncio
import grp
import os
import pwd
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from etcdwire import messages as m
from kvclient import Client, Unavailable
from kvclient.aio import AsyncClient
from tests.kit.servers import Cluster, free_ports
from tests.kit.waiting import wait_for

NGINX = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")
pytestmark = [pytest.mark.long, pytest.mark.skipif(NGINX is None, reason="nginx is not here")]
CONFIGURATION = """
user nobody {group};
pid {directory}/pid;
error_log {directory}/errors;
events {{ }}
http {{
    access_log off;
    client_body_temp_path {directory}/bodies;
    proxy_temp_path {directory}/proxied;
    fastcgi_temp_path {directory}/fastcgi;
    uwsgi_temp_path {directory}/uwsgi;
    scgi_temp_path {directory}/scgi;
    server {{
        listen 127.0.0.1:{port} http2;
        {settings}
        location / {{ grpc_pass grpc://{member}; }}
    }}
}}
"""


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with Cluster("raftkv", tmp_path_factory.mktemp("member")) as cluster:
        yield cluster.members[0].client_url.removeprefix("http://")


@contextmanager
def nginx(directory: Path, member: str, settings: str = "") -> Iterator[str]:
    """The URL of one that passes calls on to a member."""
    assert NGINX is not None
    (port,) = free_ports(1)
    # A build for another system may default to a group that does not exist here.
    group = grp.getgrgid(pwd.getpwnam("nobody").pw_gid).gr_name
    text = CONFIGURATION.format(
        directory=directory, port=port, member=member, settings=settings, group=group
    )
    (directory / "nginx.conf").write_text(text)
    process = subprocess.Popen(
        [NGINX, "-p", directory, "-c", "nginx.conf", "-e", "errors", "-g", "daemon off;"]
    )
    try:
        wait_for((directory / "pid").exists, 10, "nginx listens")
        yield f"http://127.0.0.1:{port}"
    finally:
        process.terminate()
        process.wait(10)


def test_300_calls_at_once_are_all_answered(member: str, tmp_path: Path) -> None:
    async def story(url: str) -> None:
        async with AsyncClient([url], timeout_s=20) as client:
            for _ in range(3):
                await asyncio.gather(*(client.put(b"at once", b"") for _ in range(300)))

    with nginx(tmp_path, member) as url:
        asyncio.run(story(url))
    assert version_of(member, b"at once") == 900, "each was done once"


def test_connections_that_end_after_some_requests_cost_no_write(
    member: str, tmp_path: Path
) -> None:
    async def story(url: str) -> None:
        async with AsyncClient([url], timeout_s=20) as client:
            await asyncio.gather(*(client.put(b"many", b"") for _ in range(300)))

    with nginx(tmp_path, member, "keepalive_requests 20;") as url:
        with Client([url]) as client:
            for _ in range(100):
                client.put(b"many", b"")
        asyncio.run(story(url))
    assert version_of(member, b"many") == 400


def test_watches_leave_room_for_other_calls(member: str, tmp_path: Path) -> None:
    async def story(url: str) -> None:
        async with AsyncClient([url], timeout_s=10) as client:
            start = await client.put(b"before", b"")
            watches = [asyncio.create_task(next_value(client, start + 1)) for _ in range(20)]
            await asyncio.gather(*(client.put(b"beside", b"") for _ in range(20)))
            await client.put(b"watched", b"1")
            assert await asyncio.gather(*watches) == [b"1"] * 20

    async def next_value(client: AsyncClient, revision: int) -> bytes:
        async for answer in client.watch(b"watched", start_revision=revision):
            if answer.events and answer.events[0].kv is not None:
                return answer.events[0].kv.value
        raise AssertionError

    with nginx(tmp_path, member, "http2_max_concurrent_streams 4;") as url:
        asyncio.run(story(url))


def test_a_proxy_without_its_member_leaves_a_write_in_doubt(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    with (
        nginx(tmp_path, f"127.0.0.1:{port}") as url,
        Client([url], timeout_s=2) as client,
        pytest.raises(Unavailable, match="HTTP status 502") as caught,
    ):
        client.put(b"k", b"v")
    assert caught.value.is_ambiguous


def version_of(member: str, key: bytes) -> int:
    """How often a key was written."""
    with Client([member]) as client:
        answer = client.call(b"/etcdserverpb.KV/Range", m.RangeRequest(key), m.RangeResponse)
    return answer.kvs[0].version
