"""Addresses of machines: ``10.64.1.12``, in the model's second subnet ``10.128.1.12``.

One of IPv6 follows from that of IPv4: ``fd6a:6a00:64:1::12``.
"""

import ipaddress
import socket

from localjuju.errors import JujuError
from localjuju.text.formats import go_quote

NETWORK_KEY = "localjuju-network"
FAMILIES = {"ipv4": (4,), "ipv6": (6,), "dual": (4, 6)}
"""What machines have, in Juju's order: it prefers IPv4."""
SUBNETS_APART = 64
"""In the second number: a bridge's first subnet is 10.64.0.0 to 10.127.255.0."""


def ipv6_of(address: str) -> str:
    """Return the address of IPv6 that goes with one of the bridge's subnet."""
    _, second, third, host = address.split(".")
    return f"fd6a:6a00:{second}:{third}::{host}"


def address_in(address: str, subnet: int) -> str:
    """Return the address of IPv4 that a machine has in the subnet of this number."""
    first, second, rest = address.split(".", 2)
    return f"{first}.{int(second) + SUBNETS_APART * subnet}.{rest}"


def subnet_number(address: str, first: str) -> int:
    """Return which of the subnets holds an address of a machine, whose first one is in subnet 0."""
    here, there = (
        int(one.split(":")[2] if is_ipv6(one) else one.split(".")[1]) for one in (address, first)
    )
    return (here - there) // SUBNETS_APART


def host_number(address: str) -> int:
    """Return what tells machines on the bridge apart."""
    return int(address.replace(":", ".").rpartition(".")[2])


def list_addresses(address: str, network: object, subnets: int = 1) -> list[str]:
    """Return the addresses of a machine that was given this one, the preferred first.

    Raises:
        JujuError: no such network.
    """
    families = FAMILIES.get(str(network))
    if families is None:
        raise JujuError(f"{NETWORK_KEY} is ipv4, ipv6 or dual, not {go_quote(str(network))}")
    given = [address_in(address, subnet) for subnet in range(subnets)]
    return [one if family == 4 else ipv6_of(one) for one in given for family in families]


def renumber(addresses: list[str], fresh: str) -> list[str]:
    """Return a machine's addresses in the same subnets and families, with the host number of another."""
    return [one.rstrip("0123456789") + str(host_number(fresh)) for one in addresses]


def is_ipv6(address: str) -> bool:
    """Say of which family an address is."""
    return ":" in address


def as_host(address: str) -> str:
    """Return an address as it stands before a port."""
    return f"[{address}]" if is_ipv6(address) else address


def in_subnet(address: str) -> str:
    """Return an address with the length of its subnet's prefix."""
    return f"{address}/{64 if is_ipv6(address) else 24}"


def subnet_of(address: str) -> str:
    """Return the bridge's subnet of this family."""
    return str(ipaddress.ip_network(in_subnet(address), strict=False))


def only(address: str) -> str:
    """Return the subnet that holds nothing but this address."""
    return f"{address}/{128 if is_ipv6(address) else 32}"


def mac_for(address: str) -> str:
    """Return a locally administered hardware address made of an IPv4 address."""
    return "52:54:" + ":".join(f"{byte:02x}" for byte in socket.inet_aton(address))
