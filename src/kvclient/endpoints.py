"""The released import path of two modules in ``kvclient.connections``."""

from kvclient.connections.endpoints import (
    ENDPOINT_DEFAULT,
    PORT_DEFAULT,
    PORT_MAX,
    Address,
    ask_places,
    at_any_place,
    connect,
    dial,
    has_scheme,
    known_places,
    list_endpoints,
    parse_endpoint,
    probe_when_silent,
    split_endpoints,
)
from kvclient.connections.http_pages import HttpConnection, ask_health

__all__ = [
    "ENDPOINT_DEFAULT",
    "PORT_DEFAULT",
    "PORT_MAX",
    "Address",
    "HttpConnection",
    "ask_health",
    "ask_places",
    "at_any_place",
    "connect",
    "dial",
    "has_scheme",
    "known_places",
    "list_endpoints",
    "parse_endpoint",
    "probe_when_silent",
    "split_endpoints",
]
