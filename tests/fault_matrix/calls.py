"""Single requests to one member. None is repeated, so that every error shows."""

from __future__ import annotations

import asyncio
import base64
import json
from contextlib import asynccontextmanager, closing

from etcdwire.protobuf import decode, encode
from kvclient import KvClientError
from kvclient.connections.aio_connection import AsyncConnection

PATIENCE_S = 9.0
"""Longer than etcd lets a request wait."""
FAILURES = (KvClientError, OSError, asyncio.TimeoutError)


@asynccontextmanager
async def connect(url):
    connection = await AsyncConnection.dial(url, None, PATIENCE_S)
    try:
        yield connection
    finally:
        await connection.close()


async def call_grpc(url, method, request, response_type):
    async with connect(url) as connection:
        path = f"/etcdserverpb.{method}".encode()
        return decode(response_type, await connection.unary(path, encode(request), PATIENCE_S))


async def call_http(url, path, body=b""):
    """Return the status. Cancelling it hangs up."""
    host, port = url.removeprefix("http://").split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    with closing(writer):
        head = (
            f"{'POST' if body else 'GET'} {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n"
        )
        writer.write(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
        response = await reader.read()
    if not response:
        raise ConnectionResetError(f"{url} hung up")
    return int(response.split()[1])


async def call_json(url, method, **fields):
    body = {name: base64.b64encode(value.encode()).decode() for name, value in fields.items()}
    status = await call_http(url, f"/v3/kv/{method}", json.dumps(body).encode())
    if status != 200:
        raise OSError(f"status {status}")
