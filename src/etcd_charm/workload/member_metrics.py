"""Reading a member's Prometheus metrics."""

import contextlib
import http.client
import re
from typing import Final

from etcd_charm.workload.backups.v2_keys import connect
from etcd_charm.workload.machine.paths import Paths
from kvclient import ClientTLS, KvClientError

TIMEOUT_S: Final = 2.0


def load_tls(paths: Paths) -> ClientTLS:
    """Return the charm's credentials, which are those of the user `root`."""
    ca, cert, key = (str(paths.admin / name) for name in ("servers.crt", "root.crt", "root.key"))
    return ClientTLS(ca_file=ca, cert_file=cert, key_file=key)


def fetch(url: str, tls: ClientTLS, path: str = "/metrics", timeout_s: float = TIMEOUT_S) -> bytes:
    """Return the page; empty if the member does not answer."""
    if not url:
        return b""
    try:
        with contextlib.closing(connect(url, tls, timeout_s)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read()
    except (OSError, http.client.HTTPException, KvClientError):
        return b""


def read_gauge(metrics: bytes, name: str) -> int:
    """Return the value of a gauge without labels, or 0 if the page lacks it."""
    found = re.search(rf"^{name} (\S+)$".encode(), metrics, re.MULTILINE)
    return int(float(found[1])) if found else 0


def count_internal_errors(metrics: bytes) -> int:
    """Return how many requests have failed with an internal error."""
    pattern = rb'^grpc_server_handled_total\{grpc_code="Internal".*\} (\S+)$'
    return int(sum(map(float, re.findall(pattern, metrics, re.MULTILINE))))


def list_active_peers(metrics: bytes) -> frozenset[int]:
    """Return the IDs of the members that this one is connected to."""
    found = re.findall(
        rb'^etcd_network_active_peers\{.*Remote="(\w+)"\} [1-9]', metrics, re.MULTILINE
    )
    return frozenset(int(member_id, 16) for member_id in found)


def count_received_bytes(metrics: bytes) -> dict[int, float]:
    """Return how much this member has received from each other one, by its ID."""
    pattern = rb'^etcd_network_peer_received_bytes_total\{From="(\w+)"\} (\S+)$'
    found = re.findall(pattern, metrics, re.MULTILINE)
    return {int(member_id, 16): float(count) for member_id, count in found}
