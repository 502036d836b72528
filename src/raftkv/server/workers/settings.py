"""Settings of a worker process."""

from __future__ import annotations

from collections.abc import Mapping

from etcdwire.data_classes import frozen
from raftkv.server.settings.client_policy import ClientPolicy
from raftkv.server.settings.config import TlsFiles


@frozen
class WorkerSettings:
    """Sent by the member as the first frame."""

    listeners: tuple[tuple[str, bool, bool], ...]
    """Of each its URL, whether it speaks TLS, and whether it serves those who do not, too."""
    tls: TlsFiles
    policy: ClientPolicy
    max_request_bytes: int
    max_txn_ops: int
    unary_methods: frozenset[bytes]
    """Paths of the gRPC methods whose requests are passed on whole."""
    log_level: str
    tls_contents: Mapping[str, bytes]
    """Of the files in ``tls``, as the member last accepted them."""
    forwards_log: bool = False
    """Whether the member writes the worker's log lines, because they do not just go to standard error."""
