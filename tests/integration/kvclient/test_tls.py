"""What differs with TLS: whose certificate it is, and how connections end."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Iterator

import pytest

from etcdwire import messages as m
from kvclient import AsyncClient, ClientTLS, Unavailable
from kvclient.connections.aio_connection import AsyncConnection
from tests.integration.kvclient.stories import CLIENTS
from tests.kit.authority import Authority
from tests.kit.client_link import ClientLink
from tests.kit.servers import PATIENT_S, Cluster


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"), "servers")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, authority: Authority) -> Iterator[Cluster]:
    certificate = authority.issue("server")
    with Cluster("raftkv", tmp_path_factory.mktemp("tls"), certificate=certificate) as made:
        yield made


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_member_is_healthy_by_the_name_in_its_certificate(
    cluster: Cluster, authority: Authority, kind: str
) -> None:
    async def ask() -> None:
        url = cluster.members[0].secure_url.replace("127.0.0.1", "localhost")
        tls = ClientTLS(str(authority.path), server_name="server")
        async with CLIENTS[kind](url, tls=tls, timeout_s=PATIENT_S) as client:
            await client.put("k", "v")
            assert await client.health()

    asyncio.run(ask())


def test_a_connection_that_fell_silent_and_then_broke_leaves_a_write_in_doubt(
    cluster: Cluster,
) -> None:
    async def write(link: ClientLink) -> None:
        url, tls = link.url.replace("http", "https"), ClientTLS(insecure_skip_verify=True)
        async with AsyncClient(url, tls=tls, timeout_s=PATIENT_S) as client:
            await client.put("k", "1")
            link.silence()
            writing = asyncio.ensure_future(client.put("k", "2"))
            await asyncio.sleep(0)
            read = b"/etcdserverpb.KV/Range"
            with pytest.raises(Unavailable):
                await client.call(read, m.RangeRequest(b"k"), m.RangeResponse, timeout_s=0.2)
            link.hang_up()
            with pytest.raises(Unavailable) as caught:
                await writing
            assert caught.value.is_ambiguous

    with ClientLink(cluster.members[0].secure_url) as link:
        asyncio.run(write(link))


@pytest.mark.parametrize("turns", range(6))
def test_a_connection_can_be_dropped_while_its_server_closes_it(
    authority: Authority, turns: int
) -> None:
    """As when a call's time is over just then. The loop takes several turns to end TLS."""
    served = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    served.load_cert_chain(*authority.issue("curt"))
    served.set_alpn_protocols(["h2"])
    transports = []

    class Greeter(asyncio.Protocol):
        def connection_made(self, transport) -> None:
            transports.append(transport)
            transport.write(b"\0\0\0\x04\0\0\0\0\0")  # empty settings

    async def drop() -> None:
        loop = asyncio.get_running_loop()
        async with await loop.create_server(Greeter, "127.0.0.1", 0, ssl=served) as server:
            url = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            context = ClientTLS(insecure_skip_verify=True).context()
            connection = await AsyncConnection.dial(url, context, PATIENT_S)
            transports[0].close()
            for _ in range(turns):
                await asyncio.sleep(0)
            connection.end()
            connection._abort()
            transports[0].abort()
            await connection.close()
            assert not connection.is_usable

    asyncio.run(drop())
