"""Connections that refuse an answer which breaks off within its headers (RFC 9112, section 8).

`http.client` takes the end of a connection for the end of the headers. An object would then seem empty,
or without its metadata. The classes keep the names that they have in `urllib3`: its errors show them.
"""

import http.client
import io
from typing import Final

import urllib3

from kvclient.connections.endpoints import limit_silence


class _HeaderReader(io.BufferedReader):
    is_done = False

    def readline(self, size: int | None = -1, /) -> bytes:
        line = super().readline(size)
        if not line and not self.is_done:
            raise http.client.RemoteDisconnected("the connection ended before the headers did")
        return line


class _Response(http.client.HTTPResponse):
    def begin(self) -> None:
        self.fp = reader = _HeaderReader(self.fp.detach())  # nothing is in the buffer yet
        super().begin()
        reader.is_done = True


class HTTPConnection(urllib3.connection.HTTPConnection):
    """Checks each answer, and ends when the other machine is silent."""

    response_class = _Response

    def connect(self) -> None:
        super().connect()
        limit_silence(self.sock)


class HTTPSConnection(urllib3.connection.HTTPSConnection):
    """The same with TLS."""

    response_class = _Response

    def connect(self) -> None:
        super().connect()
        limit_silence(self.sock)


class HTTPConnectionPool(urllib3.HTTPConnectionPool):
    """Makes such connections."""

    ConnectionCls = HTTPConnection


class HTTPSConnectionPool(urllib3.HTTPSConnectionPool):
    """The same with TLS."""

    ConnectionCls = HTTPSConnection


POOL_CLASSES: Final = {"http": HTTPConnectionPool, "https": HTTPSConnectionPool}
"""By scheme, for a ``urllib3.PoolManager``, which then repeats the request."""
