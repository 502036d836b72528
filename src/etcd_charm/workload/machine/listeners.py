"""Detection of ports that other programs use.

The kernel's tables say who listens where. What the engine's own user has is the engine's.
"""

import ipaddress
import pwd
import struct
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Final

from etcd_charm.cluster.settings import Problem, Settings
from etcd_charm.workload.engines.interface import Addresses
from etcd_charm.workload.machine.paths import USER

TABLES: Final = Path("/proc/net")
LISTEN: Final = "0A"
"""The state of a socket that takes connections."""
LOOPBACK: Final = "127.0.0.1"
EVERYWHERE: Final = ""


def find_taken(
    settings: Settings, addresses: Addresses, page: int, tables: Path = TABLES
) -> tuple[Problem, ...]:
    """Return the options whose port another program has.

    ``page``: where the charm itself shows metrics. It makes way for the engine.
    """
    strangers = {(address, port) for address, port in _list_strangers(tables) if port != page}
    clients = {addresses.client_bind, addresses.applications_bind or LOOPBACK, LOOPBACK}
    peers = {addresses.peer_bind}
    if settings.bind_to_all_interfaces:
        clients = peers = {EVERYWHERE}
    wanted = {
        "port": (settings.client_port, clients),
        "management_port": (settings.peer_port, peers),
        settings.legacy_option: (settings.legacy_port, {LOOPBACK}),
        "metrics-port": (settings.metrics_ports[0], {LOOPBACK}),
    }
    return tuple(
        Problem(option, f"another program on this machine has the port {port}: choose another")
        for option, (port, binds) in wanted.items()
        if is_taken(port, binds, strangers)
    )


def list_taken(tables: Path = TABLES) -> frozenset[tuple[str, int]]:
    """Return the addresses and ports where other programs listen."""
    return frozenset(_list_strangers(tables))


def is_taken(port: int, binds: Collection[str], taken: Collection[tuple[str, int]]) -> bool:
    """Tell whether other programs keep the engine from listening at one of these addresses."""
    return any(
        port == theirs and (address in binds or EVERYWHERE in (address, *binds))
        for address, theirs in taken
    )


def _list_strangers(tables: Path) -> Iterator[tuple[str, int]]:
    """Give address and port of all that listens and is not the engine's."""
    try:
        own = str(pwd.getpwnam(USER).pw_uid)
    except KeyError:
        own = ""
    for name in ("tcp", "tcp6"):
        file = tables / name
        lines = file.read_text().splitlines() if file.is_file() else []
        # A busy member has thousands of connections: only what may listen is taken apart.
        for fields in (line.split() for line in lines if f" {LISTEN} " in line):
            address, _, port = fields[1].partition(":")
            if fields[3] == LISTEN and fields[7] != own:
                yield _decode_address(address), int(port, 16)


def _decode_address(text: str) -> str:
    """Read an address of the tables: words of 32 bits, each in the machine's byte order.

    Programs in Java listen at addresses of IPv4 with sockets of IPv6.
    """
    words = struct.iter_unpack(">I", bytes.fromhex(text))
    address = ipaddress.ip_address(b"".join(struct.pack("=I", *word) for word in words))
    if isinstance(address, ipaddress.IPv6Address):
        address = address.ipv4_mapped or address
    return EVERYWHERE if address.is_unspecified else str(address)
