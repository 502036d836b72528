"""A server that dies between the TCP and TLS handshakes."""

import gc
import socket
import ssl

import pytest

from kvclient import Unavailable
from kvclient.connections import endpoints
from kvclient.connections.connection import Connection


def test_no_socket_is_left_open(monkeypatch, recwarn):
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"https://127.0.0.1:{server.getsockname()[1]}"
        monkeypatch.setattr(endpoints, "limit_silence", lambda _: server.close())
        with pytest.raises(Unavailable, match="TLS handshake failed"):
            Connection(url, lambda: ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), 10)
    gc.collect()
    assert [str(warning.message) for warning in recwarn] == []
