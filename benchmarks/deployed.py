"""A cluster as the charm deploys it: TLS for clients and peers, and users from certificates."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from benchmarks.go_programs import build_program
from etcdwire import messages as m
from kvclient import Client, prefix_end
from tests.kit.authority import Authority
from tests.kit.servers import Cluster, Process, free_ports

USER = "application"
PREFIX = "bench/"
KEYS = 10_000
SECONDS = 3


class TunedCluster(Cluster):
    """Gives the newest etcd a separate port for HTTP, as its log advises for production.

    On a shared TLS port, etcd serves gRPC through Go's HTTP server, which is much slower. Without TLS it
    uses gRPC's own server either way (``server/embed/serve.go``).
    """

    def add_member(self, name: str, client: str, peer: str, advertised: dict[str, str]) -> Process:
        member = super().add_member(name, client, peer, advertised)
        if self.engine == "newest":
            member.separate_http_url = f"http://127.0.0.1:{free_ports(1)[0]}"
            member.arguments.append(f"--listen-client-http-urls={member.http_url}")
        return member


class DeployedCluster(TunedCluster):
    """Its members also have a port without TLS, at which the benchmark sets them up."""

    def add_member(self, name: str, client: str, peer: str, advertised: dict[str, str]) -> Process:
        secure = {other: url.replace("http:", "https:") for other, url in advertised.items()}
        return super().add_member(name, client, peer.replace("http:", "https:"), secure)


def list_flags(authority: Authority) -> list[str]:
    """Like the charm, this leaves the number of workers to raftkvd."""
    certificate, key = authority.issue("peer")
    return [
        "--client-cert-auth", f"--trusted-ca-file={authority.path}",
        "--bcrypt-cost=4",  # only the benchmark itself logs in, between rounds
        "--peer-client-cert-auth", f"--peer-trusted-ca-file={authority.path}",
        f"--peer-cert-file={certificate}", f"--peer-key-file={key}",
    ]  # fmt: skip


def add_user(client: Client, authority: Authority) -> tuple[Path, Path, Path]:
    """Add one that owns a prefix, as a related application does; return its CA, certificate and key."""
    client.user_add(USER, "unused")
    client.role_add(USER)
    client.role_grant_permission(USER, PREFIX, prefix_end(PREFIX))
    client.user_grant_role(USER, USER)
    return authority.path, *authority.issue(USER)


def add_keys(client: Client, value: bytes) -> None:
    """Write the keys from which the load picks."""
    keys = [f"{PREFIX}{number:06}".encode() for number in range(KEYS)]
    puts = [m.RequestOp(request_put=m.PutRequest(key, value)) for key in keys]
    for first in range(0, KEYS, 100):
        request = m.TxnRequest(success=puts[first : first + 100])
        client.call(b"/etcdserverpb.KV/Txn", request, m.TxnResponse)


def make_command(
    kind: str,
    callers: str,
    cluster: Cluster,
    credentials: Sequence[Path],
    keys: int = KEYS,
    seconds: float = SECONDS,
) -> list[str]:
    """The command line of one Go client that knows all members."""
    authority, certificate, key = credentials
    return [
        build_program("deployed_load"),
        f"-endpoints={','.join(member.secure_url for member in cluster.members)}",
        f"-cacert={authority}", f"-cert={certificate}", f"-key={key}",
        f"-prefix={PREFIX}", f"-keys={keys}", f"-callers={callers}", f"-seconds={seconds}", kind,
    ]  # fmt: skip
