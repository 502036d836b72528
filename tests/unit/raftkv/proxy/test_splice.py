"""The gateway before an endpoint that does not wait for its client."""

from __future__ import annotations

import asyncio
import random
from contextlib import closing

import pytest

from raftkv.proxy.directory import Directory
from raftkv.proxy.splice import Gateway, Incoming
from raftkv.server.process.event_loop import new_event_loop


@pytest.mark.parametrize("words", [b"", b"too many connections"])
def test_an_endpoint_that_speaks_first_and_hangs_up_is_heard(words: bytes) -> None:
    class Curt(asyncio.Protocol):
        def connection_made(self, transport) -> None:
            transport.write(words)
            transport.close()

    async def listen() -> None:
        directory = Directory(1.0, random.Random(0))
        gateway = Gateway(loop, directory)
        endpoint = await loop.create_server(Curt, "127.0.0.1", 0)
        front = await loop.create_server(lambda: Incoming(gateway), "127.0.0.1", 0)
        with closing(endpoint), closing(front), closing(gateway):
            directory.replace([f"127.0.0.1:{endpoint.sockets[0].getsockname()[1]}"])
            for _ in range(50):
                reader, writer = await asyncio.open_connection(*front.sockets[0].getsockname())
                assert await asyncio.wait_for(reader.read(), 30) == words
                writer.close()
                await writer.wait_closed()

    loop = new_event_loop()
    try:
        loop.run_until_complete(listen())
    finally:
        loop.close()
