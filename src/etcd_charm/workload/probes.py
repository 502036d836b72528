"""Requests that show whether an engine works.

On a scratch member they write and read. On a member of the cluster they take the same ways through the
engine, and change no key and no revision.
"""

import contextlib
from collections.abc import Callable, Mapping
from typing import Final

from etcd_charm.workload import member_metrics
from etcdwire import messages
from etcdwire.data_classes import frozen
from etcdwire.errors import Code
from kvclient import Client, ClientTLS, KvClientError, RequestError, transactions

CALL_S: Final = 5.0
KEY: Final = b"\0etcd-charm/probe"
LEASE_S: Final = 60
FAULTS: Final = (Code.INTERNAL, Code.UNKNOWN, Code.UNIMPLEMENTED, Code.DEADLINE_EXCEEDED)
"""Every other code is a refusal on purpose, as by an alarm."""
_NO_LEASE: Final = int.from_bytes(b"no lease", "big")

Probe = Callable[[Client], object]
"""Returns `False` for a wrong answer."""


@frozen
class Fault:
    """The first request that an engine failed."""

    request: str
    reason: str
    is_internal: bool = False

    def __str__(self) -> str:
        return f"{self.request}: {self.reason}"


def _watch(client: Client, start_revision: int = 0) -> bool:
    """Create a watch; with a revision, also see its first event."""
    with contextlib.closing(client.watch(KEY, b"", start_revision, timeout_s=CALL_S)) as answers:
        return any(answer.events or not start_revision for answer in answers)


def _lease(client: Client) -> None:
    client.lease_revoke(client.lease_grant(LEASE_S).lease_id)


def _put_nothing(client: Client) -> None:
    """Send a put that is refused only when it is applied: its key and its lease do not exist."""
    request = messages.PutRequest(KEY, lease=_NO_LEASE, ignore_value=True)
    client.call(b"/etcdserverpb.KV/Put", request, messages.PutResponse, is_write=True)


def _txn(client: Client, version: int) -> bool:
    when, then = [transactions.version(KEY) == version], [transactions.put(KEY, b"2")]
    return client.txn(when=when, then=then).succeeded


_SCRATCH: Final[Mapping[str, Probe]] = {
    "put": lambda client: client.put(KEY, b"1"),
    "get": lambda client: client.get(KEY) == b"1",
    "txn": lambda client: _txn(client, version=1) and client.get(KEY) == b"2",
    "watch": lambda client: _watch(client, start_revision=1),
    "lease": _lease,
}
_RECOVERED: Final[Mapping[str, Probe]] = {
    "get": lambda client: client.get(KEY) == b"2",
    "put": lambda client: client.put(KEY, b"2"),
}
_READS: Final[Mapping[str, Probe]] = {"get": lambda client: client.get(KEY), "watch": _watch}
_WRITES: Final[Mapping[str, Probe]] = {
    "put": _put_nothing,
    "txn": lambda client: not _txn(client, version=-1),
    "lease": _lease,
}


def has_leader(url: str, tls: ClientTLS | None = None) -> bool:
    """Whether a scratch member answers, and has elected itself."""
    with (
        contextlib.suppress(KvClientError, OSError),
        Client([url], tls=tls, timeout_s=1.0) as client,
    ):
        return bool(client.status().leader_id)
    return False


def exercise(url: str, tls: ClientTLS | None = None) -> Fault | None:
    """Write and read on a scratch member, which has to get everything right."""
    return _run(url, tls, _SCRATCH, may_refuse=False)


def read_back(url: str, tls: ClientTLS | None = None) -> Fault | None:
    """Check that a restarted scratch member has what `exercise` wrote, and still accepts writes."""
    return _run(url, tls, _RECOVERED, may_refuse=False)


def check_member(url: str, tls: ClientTLS, *, takes_writes: bool) -> Fault | None:
    """Send a member of the cluster requests that change nothing."""
    return _run(url, tls, {**_READS, **(_WRITES if takes_writes else {})}, may_refuse=True)


def _run(
    url: str, tls: ClientTLS | None, probes: Mapping[str, Probe], *, may_refuse: bool
) -> Fault | None:
    with Client([url], tls=tls, timeout_s=CALL_S) as client:
        for name, probe in probes.items():
            try:
                if probe(client) is False:
                    return Fault(name, "a wrong answer")
            except RequestError as error:
                if error.code in FAULTS or not may_refuse:
                    return Fault(name, error.message, is_internal=error.code == Code.INTERNAL)
            except (KvClientError, OSError):
                return Fault(name, "no answer")
    return None


def count_internal_errors(url: str, tls: ClientTLS) -> int | None:
    """Return how many requests a member has failed so since its start; `None` if it does not say."""
    metrics = member_metrics.fetch(url, tls)
    return member_metrics.count_internal_errors(metrics) if metrics else None
