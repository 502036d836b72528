"""Leases and locks behind etcd's own gRPC proxy, which merges what clients ask for."""

from __future__ import annotations

import asyncio
import subprocess
import time
from collections.abc import Iterator

import pytest

from etcdwire.errors import Code
from kvbackup.revert.live_history import read_changes
from kvclient import AsyncClient, AsyncKeptLease, Client, KeptLease, RequestError
from raftkvctl.__main__ import run
from tests.kit.engines import engine
from tests.kit.servers import PATIENT_S, Cluster, command_of, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

TTL_S = 3


@pytest.fixture(scope="module", params=[engine("etcd"), engine("newest")])
def proxy(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[str]:
    directory = tmp_path_factory.mktemp("proxy")
    [port] = free_ports(1)
    with Cluster(request.param, directory) as cluster:
        command = command_of(request.param)
        assert command is not None
        place = f"127.0.0.1:{port}"
        flags = ["--endpoints", cluster.endpoints[0], "--listen-addr", place]
        flags += ["--advertise-client-url", place]  # 3.6 exits unless it reaches itself there
        process = subprocess.Popen(
            [*command, "grpc-proxy", "start", *flags], cwd=directory, stderr=subprocess.DEVNULL
        )
        url = f"http://{place}"
        try:
            with Client([url], timeout_s=PATIENT_S) as client:
                client.put("ready", "1")
            yield url
        finally:
            process.kill()
            process.wait()


def test_a_lease_is_kept_alive(proxy: str) -> None:
    async def keep() -> None:
        async with AsyncClient([proxy], timeout_s=PATIENT_S) as client:
            lease = await AsyncKeptLease.start(client, TTL_S)
            await client.put("kept/asyncio", "1", lease=lease.lease_id)
            until_s = time.monotonic() + 2 * TTL_S
            while time.monotonic() < until_s:
                await asyncio.sleep(0.1)
                assert not lease.is_lost
            assert await client.get("kept/asyncio") == b"1"
            await lease.close()

    with Client([proxy], timeout_s=PATIENT_S) as client, KeptLease(client, TTL_S) as lease:
        client.put("kept/blocking", "1", lease=lease.lease_id)
        asyncio.run(keep())
        assert not lease.is_lost
        assert client.get("kept/blocking") == b"1"


def test_a_lease_that_has_ended_is_not_kept(proxy: str) -> None:
    with Client([proxy], timeout_s=PATIENT_S) as client:
        with pytest.raises(RequestError) as caught:
            client.lease_keep_alive(4711)
        assert caught.value.code == Code.NOT_FOUND
        lease = KeptLease(client, TTL_S)
        client.lease_revoke(lease.lease_id)
        wait_for(lambda: lease.is_lost, PATIENT_S, "it is lost")
        lease.close()


def test_raftkvctl_keeps_no_lease_that_has_ended(
    proxy: str, capsys: pytest.CaptureFixture[str]
) -> None:
    words = ["--api=3", "--endpoints", proxy, "lease", "keep-alive", "4711"]
    assert run([*words, "--once"]) == 2
    assert run(words) == 0
    assert capsys.readouterr() == (
        "lease 0000000000004711 expired or revoked.\n",
        "Error: etcdserver: requested lease not found\n",
    )


def test_refusals_have_their_codes(proxy: str) -> None:
    with Client([proxy], timeout_s=PATIENT_S) as client:
        with pytest.raises(RequestError) as caught:
            client.put("key", "1", lease=4711)
        assert caught.value.code == Code.NOT_FOUND
        with pytest.raises(RequestError) as caught:
            client.compact(1 << 40)
        assert caught.value.code == Code.OUT_OF_RANGE


def test_the_history_of_a_key_ends_without_progress(proxy: str) -> None:
    with Client([proxy], timeout_s=5) as client:
        first = client.put("past", "1")
        last = client.put("other", "2")
        changes = read_changes(client, b"past", b"", first, last)
        assert [event.kv and event.kv.value for event in changes] == [b"1"]
