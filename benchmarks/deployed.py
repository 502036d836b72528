"""A cluster as the charm deploys it: TLS for clients and peers, and users from certificates."""

from __future__ import annotations

from pathlib import Path

from kvclient import Client, prefix_end
from tests.kit.authority import Authority
from tests.kit.servers import Cluster, Process

USER = "application"
PREFIX = "bench/"


class DeployedCluster(Cluster):
    """Its members also have a port without TLS, at which the benchmark sets them up."""

    def add_member(self, name: str, client: str, peer: str, advertised: dict[str, str]) -> Process:
        secure = {other: url.replace("http:", "https:") for other, url in advertised.items()}
        return super().add_member(name, client, peer.replace("http:", "https:"), secure)


def list_flags(authority: Authority, engine: str) -> list[str]:
    """Workers are forced on: by default a machine with two cores has none."""
    certificate, key = authority.issue("peer")
    return [
        "--client-cert-auth", f"--trusted-ca-file={authority.path}",
        "--bcrypt-cost=4",  # only the benchmark itself logs in, between rounds
        "--peer-client-cert-auth", f"--peer-trusted-ca-file={authority.path}",
        f"--peer-cert-file={certificate}", f"--peer-key-file={key}",
        *(["--workers=1"] if engine == "raftkv" else []),
    ]  # fmt: skip


def add_user(client: Client, authority: Authority) -> tuple[Path, Path, Path]:
    """Add one that owns a prefix, as a related application does; return its CA, certificate and key."""
    client.user_add(USER, "unused")
    client.role_add(USER)
    client.role_grant_permission(USER, PREFIX, prefix_end(PREFIX))
    client.user_grant_role(USER, USER)
    return authority.path, *authority.issue(USER)
