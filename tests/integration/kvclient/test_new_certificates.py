"""Certificates are replaced while a program runs."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from pathlib import Path

import pytest

from kvclient import Unavailable
from kvclient.tls import ClientTLS
from tests.integration.kvclient.stories import CLIENTS
from tests.kit.authority import Authority
from tests.kit.servers import PATIENT_S, Cluster


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_client_reads_a_new_authority(tmp_path: Path, kind: str) -> None:
    servers, former = Authority(tmp_path, "servers"), Authority(tmp_path, "former")
    trusted = tmp_path / "ca.crt"
    shutil.copy(former.path, trusted)

    async def story(url: str) -> None:
        tls = ClientTLS(str(trusted))
        async with CLIENTS[kind]([url], tls=tls, timeout_s=PATIENT_S) as client:
            with pytest.raises(Unavailable, match="not trusted"):
                await client.put("k", "v")
            trusted.write_text("")  # half way
            with pytest.raises(Unavailable, match="not trusted"):
                await client.put("k", "v")
            shutil.copy(servers.path, trusted)
            await client.put("k", "v")

    with Cluster("raftkv", tmp_path, certificate=servers.issue("server")) as cluster:
        asyncio.run(story(cluster.members[0].secure_url))


@pytest.mark.parametrize("kind", CLIENTS)
@pytest.mark.long
def test_a_write_goes_on_to_a_member_that_accepts_our_certificate(
    tmp_path: Path, kind: str
) -> None:
    """While the clients' authority is replaced, the members trust it one after the other."""
    servers, clients, others = (Authority(tmp_path, name) for name in ("s", "c", "o"))
    pair = servers.issue("server")
    tls = ClientTLS(str(servers.path), *map(str, clients.issue("somebody")))

    async def story(urls: list[str]) -> None:
        async with CLIENTS[kind](urls, tls=tls, timeout_s=PATIENT_S) as client:
            await client.put("k", "v")

    with contextlib.ExitStack() as stack:
        urls = []
        for title, trusted in (("refusing", others), ("accepting", clients)):
            (tmp_path / title).mkdir()
            flags = ("--client-cert-auth", "--trusted-ca-file", str(trusted.path))
            made = Cluster("raftkv", tmp_path / title, flags=flags, certificate=pair)
            urls.append(stack.enter_context(made).members[0].secure_url)
        asyncio.run(story(urls))
