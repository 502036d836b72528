"""The model's HTTP proxy (``juju model-config juju-http-proxy=…``)."""

from __future__ import annotations

import os
from ipaddress import ip_address, ip_network
from typing import Final
from urllib.parse import SplitResult, urlsplit

_VARIABLE: Final = "JUJU_CHARM_{}_PROXY"


def find_proxy(url: str) -> str:
    """Return the URL of the proxy for a server; nothing where the server is reached directly."""
    server = urlsplit(url)
    proxy = os.environ.get(_VARIABLE.format(server.scheme.upper()), "").strip()
    exempt = os.environ.get(_VARIABLE.format("NO"), "")
    if not proxy or any(_covers(entry.strip(), server) for entry in exempt.split(",")):
        return ""
    return proxy if "://" in proxy else f"http://{proxy}"


def _covers(entry: str, server: SplitResult) -> bool:
    """Whether an entry of juju-no-proxy exempts a server.

    An entry is ``*``, an address, a subnet, or a domain that includes all names below it, with or without
    ``*.`` before it; a port may follow the domain.
    """
    host = server.hostname or ""
    try:
        return ip_address(host) in ip_network(entry, strict=False)
    except ValueError:  # one of them is a name
        domain, _, port = entry.lower().removeprefix("*").removeprefix(".").partition(":")
        if port and port != str(server.port):
            return False
        return entry == "*" or (bool(domain) and f".{host}".endswith(f".{domain}"))
