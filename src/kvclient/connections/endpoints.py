"""Endpoint URLs, and the addresses to dial.

``http://HOST:PORT``, ``https://HOST:PORT``, or a Unix socket: ``unix://FILE`` and, with TLS,
``unixs://FILE``. etcd 3.4 has such files in its working directory, with names like
``localhost:2379``. Without a scheme it is http.
"""

from __future__ import annotations

import contextlib
import re
import socket
import ssl
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent import futures
from typing import Final, TypeVar

from etcdwire.data_classes import frozen
from kvclient.connections.lookups import Lookup, make_finished, share_lookup
from kvclient.connections.places import Place, PlaceOrder
from kvclient.errors import EndpointError, Unavailable

T = TypeVar("T")

PROBE_EVERY_S: Final = 5
PROBES_MAX: Final = 3
SILENT_MS: Final = 20_000
"""TCP alone waits for a quarter of an hour, and for ever while the connection is idle."""
PORT_DEFAULT: Final = 2379
ENDPOINT_DEFAULT: Final = "http://127.0.0.1:2379"
PORT_MAX: Final = 65535
_SCHEMES: Final = {"http": False, "tcp": False, "https": True, "unix": False, "unixs": True}
"""Whether each is TLS. Container links say ``tcp``."""
_PLACE: Final = re.compile(r"(?:([\w.~-]*)|\[([^\[\]]+)\])(?::([0-9]*))?")
"""A name or an address, and perhaps a port."""
_END_OF_PLACE: Final = re.compile(r"[/?#]")


@frozen
class Address:
    """One endpoint, taken apart."""

    host: str
    """Also the name that its certificate must have."""
    port: int
    is_tls: bool
    authority: bytes
    """Whom requests name as their host."""
    socket_path: str = ""
    """The file of a Unix socket; the port means nothing then."""

    @property
    def scheme(self) -> bytes:
        """HTTP's own."""
        return b"https" if self.is_tls else b"http"


def split_endpoints(text: str) -> tuple[str, ...]:
    """The endpoints of a list as people type it, without the spaces and quotes around each."""
    words = (word.strip(" \t\r\n'\"") for word in text.split(","))
    return tuple(word for word in words if word)


def list_endpoints(endpoints: str | Sequence[str]) -> tuple[str, ...]:
    """Those of a client, which may be given as one text.

    Raises:
        TypeError: they are something else than text.
    """
    if isinstance(endpoints, str):
        return split_endpoints(endpoints)
    given: object = endpoints  # of any type, as programs without a type checker have it
    listed = tuple(given) if isinstance(given, Iterable) else (given,)
    if not all(isinstance(one, str) for one in listed):
        raise TypeError(f"endpoints are text like {ENDPOINT_DEFAULT!r}, not {endpoints!r}")
    return listed


def has_scheme(endpoint: str) -> bool:
    """Whether an endpoint says by itself if it has TLS."""
    return "://" in endpoint or endpoint.startswith(("unix:/", "unixs:/"))


def parse_endpoint(endpoint: str) -> Address:
    """Take an endpoint apart; what follows the port is not looked at.

    Raises:
        EndpointError: it names no host and port, and no file.
    """
    endpoint = endpoint.strip()
    scheme, _, rest = endpoint.partition(":") if has_scheme(endpoint) else ("http", "", endpoint)
    rest = rest.removeprefix("//")  # which gRPC leaves away before a file
    is_tls = _SCHEMES.get(scheme.lower())
    if is_tls is None:
        raise EndpointError(endpoint, f"{scheme!r} is none of http, https, unix and unixs")
    if scheme.lower().startswith("unix"):
        return _parse_file(endpoint, rest, is_tls=is_tls)
    before = _END_OF_PLACE.split(rest, maxsplit=1)[0]
    place = before.rpartition("@")[2]
    found = _PLACE.fullmatch(place)
    if found is None or rest.startswith("//", len(before)):  # a scheme too many, or half of one
        raise EndpointError(endpoint, _describe_mistake(place))
    name, address, digits = found.groups()
    port = int(digits) if digits else PORT_DEFAULT
    if not 0 < port <= PORT_MAX:
        raise EndpointError(endpoint, f"ports are numbers from 1 to {PORT_MAX}, not {digits}")
    if address is not None:
        return _parse_ipv6(endpoint, address, port, is_tls=is_tls)
    host = (name or "localhost").lower()
    try:
        authority = host.encode("idna")
    except UnicodeError:
        raise EndpointError(endpoint, f"{host!r} cannot be the name of a host") from None
    return Address(host, port, is_tls, authority + (b":" + digits.encode() if digits else b""))


def _parse_file(endpoint: str, path: str, *, is_tls: bool) -> Address:
    if not path or "\0" in path:
        raise EndpointError(endpoint, "it names no file: write it like unix:///run/etcd.sock")
    host = path.partition("/")[0].partition(":")[0] or "localhost"
    return Address(host, PORT_DEFAULT, is_tls, b"localhost", path)


def _parse_ipv6(endpoint: str, text: str, port: int, *, is_tls: bool) -> Address:
    text = text.replace("%25", "%")  # as URLs write what stands before an interface
    address = text.partition("%")[0]
    import ipaddress  # noqa: PLC0415 - few need it

    try:
        ipaddress.IPv6Address(address)
    except ValueError:
        raise EndpointError(endpoint, f"[{text}] is no IPv6 address") from None
    return Address(text, port, is_tls, f"[{address}]:{port}".encode())


def _describe_mistake(place: str) -> str:
    """What somebody may have meant, and how it is written."""
    if re.search(r"[;\s]", place):
        return "several are separated by commas: http://a:2379,http://b:2379"
    if place.count(":") > 1 and "[" not in place:
        return f"an IPv6 address stands in brackets: http://[::1]:{PORT_DEFAULT}"
    host, colon, port = place.rpartition(":")
    if colon and port and _PLACE.fullmatch(host):
        return f"the port is a number, not {port!r}"
    return f"write it like http://10.0.0.1:{PORT_DEFAULT}"


def dial(address: Address, timeout_s: float | None) -> socket.socket:
    """Connect, without TLS. Raises OSError when the endpoint cannot be reached."""
    return at_any_place(address, timeout_s, connect)


def at_any_place(
    address: Address,
    timeout_s: float | None,
    attempt: Callable[[Place, float | None], T],
    order: PlaceOrder | None = None,
) -> T:
    """What an attempt returns at the first of a host's addresses where it succeeds.

    A host may have several, of IPv6 and IPv4, say, or of all members. One that is silent leaves the
    others their share of the time, which is the second argument.

    Raises:
        OSError, Unavailable: it failed at the last one, or with a mistake of the set-up.
    """
    until_s = None if timeout_s is None else time.monotonic() + timeout_s
    places = (order or PlaceOrder()).arrange(_find_places(address, timeout_s))
    for left_count in range(len(places), 0, -1):
        share_s = None
        if until_s is not None:
            share_s = max((until_s - time.monotonic()) / left_count, 0.001)
        try:
            return attempt(places[-left_count], share_s)
        except (OSError, Unavailable) as error:
            if left_count == 1 or (isinstance(error, Unavailable) and error.is_permanent):
                raise
    raise OSError(f"{address.host} has no address")


def _find_places(address: Address, timeout_s: float | None) -> list[Place]:
    try:
        return look_up(address).result(timeout_s)
    except futures.TimeoutError:
        raise OSError(f"no name server has said in time where {address.host} is") from None


def look_up(address: Address) -> Lookup:
    """Begin to find a host's addresses, without blocking."""
    known = known_places(address)
    if known is not None:
        return make_finished(known)
    return share_lookup((address.host, address.port), lambda: ask_places(address))


def known_places(address: Address) -> list[Place] | None:
    """Those that nobody has to be asked for; None for the name of a host."""
    if address.socket_path:
        return [(socket.AF_UNIX, address.socket_path)]
    with contextlib.suppress(socket.gaierror):
        return ask_places(address, socket.AI_NUMERICHOST)
    return None


def ask_places(address: Address, flags: int = 0) -> list[Place]:
    """Those that the system's resolver knows; may wait for long. Raises OSError when it fails."""
    found = socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM, flags=flags)
    return [(family, place) for family, _, _, _, place in found]


def connect(
    place: Place, timeout_s: float | None, tls: ssl.SSLContext | None = None, server_name: str = ""
) -> socket.socket:
    """Connect to one address, without a TLS handshake. Raises OSError when that fails."""
    family, where = place
    raw = socket.socket(family, socket.SOCK_STREAM)
    try:
        if tls is not None:  # older Pythons leak a socket that is wrapped after a reset
            raw = tls.wrap_socket(raw, server_hostname=server_name, do_handshake_on_connect=False)
        raw.settimeout(timeout_s)
        raw.connect(where)
        if family != socket.AF_UNIX:
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            limit_silence(raw)
    except BaseException:
        raw.close()
        raise
    return raw


def limit_silence(raw: socket.socket, every_s: int = 0, limit_ms: int = 0) -> None:
    """Have the kernel end a connection, idle or not, whose other machine takes nothing for so long.

    Unlike a call's time limit, this tells a lost machine from a server that is still working. It also
    ends a connection whose other end does not read, so it suits only one call at a time.
    """
    with contextlib.suppress(AttributeError, OSError):  # not Linux, not TCP, or closed already
        probe_when_silent(raw, every_s or PROBE_EVERY_S)
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limit_ms or SILENT_MS)


def limit_idle_silence(raw: socket.socket, every_s: int = 0) -> None:
    """Have the kernel end a connection with nothing to send, once the other machine is lost."""
    with contextlib.suppress(AttributeError, OSError):  # not TCP, or closed already
        probe_when_silent(raw, every_s or PROBE_EVERY_S, PROBES_MAX)


def probe_when_silent(raw: socket.socket, every_s: int, probes_max: int | None = None) -> None:
    """Have the kernel ask a silent other end whether it is there, up to ``probes_max`` times."""
    raw.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if hasattr(socket, "TCP_KEEPIDLE"):  # not on macOS
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, every_s)
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, every_s)
        if probes_max is not None:
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, probes_max)
