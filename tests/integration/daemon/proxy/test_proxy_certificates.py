"""Both proxies verify their clients, and follow certificate files without a restart."""

from __future__ import annotations

import http.client
import ssl
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.authority import Authority
from tests.kit.servers import Cluster, Process, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

SERIAL = 0x7001
WAIT_S = 10.0


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("member")) as made:
        yield made


def make_proxy(kind: str, directory: Path, cluster: Cluster, *flags: str) -> Process:
    (port,) = free_ports(1)
    url = f"https://127.0.0.1:{port}"
    (member,) = cluster.members
    arguments = {
        "v2": [
            "--proxy=on", f"--initial-cluster=m0={member.peer_url}", f"--data-dir={directory}/p",
            f"--listen-client-urls={url}",
        ],
        "grpc": [
            "grpc-proxy", "start", f"--endpoints={member.client_url}",
            f"--listen-addr=127.0.0.1:{port}", f"--data-dir={directory}/p",
        ],
    }[kind]  # fmt: skip
    command = [sys.executable, "-m", "raftkv", *arguments, *flags]
    return Process("proxy", command, url, "", directory / "proxy.log")


def ask(proxy: Process, trusted: Path | None, files: tuple[Path, Path] | None = None) -> bytes:
    """The proxy's certificate, after a request that it passed on; empty when it refused."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if trusted is None:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    else:
        context.load_verify_locations(trusted)
    if files is not None:
        context.load_cert_chain(*files)
    address = proxy.client_url.removeprefix("https://")
    connection = http.client.HTTPSConnection(address, timeout=5, context=context)
    try:
        connection.request("GET", "/v2/keys/")
        assert isinstance(connection.sock, ssl.SSLSocket)
        certificate = connection.sock.getpeercert(binary_form=True)
        return certificate or b"" if connection.getresponse().status == 200 else b""
    except OSError:
        return b""
    finally:
        connection.close()


@pytest.mark.parametrize("kind", ["v2", "grpc"])
def test_revocations_and_new_leaves_count_at_once(
    kind: str, cluster: Cluster, tmp_path: Path
) -> None:
    servers, clients = Authority(tmp_path, "servers"), Authority(tmp_path, "clients")
    cert, key = servers.issue("proxy")
    revoked = tmp_path / "revoked.pem"
    revoked.write_bytes(clients.revoke())
    somebody, other = clients.issue("somebody", SERIAL), clients.issue("other")
    proxy = make_proxy(
        kind, tmp_path, cluster, f"--cert-file={cert}", f"--key-file={key}",
        f"--trusted-ca-file={clients.path}", f"--client-crl-file={revoked}",
        *(["--client-cert-auth"] if kind == "v2" else []),
    )  # fmt: skip
    proxy.start()
    try:
        wait_for(lambda: ask(proxy, servers.path, somebody), 20, "the proxy serves")
        assert not ask(proxy, servers.path), "who has no certificate is refused"
        before = ask(proxy, servers.path, other)
        revoked.write_bytes(clients.revoke(SERIAL))
        wait_for(lambda: not ask(proxy, servers.path, somebody), WAIT_S, "it is refused")
        servers.issue("proxy")  # in place of the first one's files
        wait_for(
            lambda: ask(proxy, servers.path, other) not in (before, b""), WAIT_S, "a new leaf"
        )
        assert proxy.stop() == 0
    finally:
        proxy.kill()


@pytest.mark.parametrize("kind", ["v2", "grpc"])
def test_a_proxy_makes_its_own_certificate(kind: str, cluster: Cluster, tmp_path: Path) -> None:
    proxy = make_proxy(kind, tmp_path, cluster, "--auto-tls")
    proxy.start()
    try:
        wait_for(lambda: ask(proxy, None), 20, "the proxy serves")
        assert (tmp_path / "p" / "fixtures" / "client" / "key.pem").stat().st_mode & 0o77 == 0
        assert proxy.stop() == 0
    finally:
        proxy.kill()


def test_a_proxy_says_that_it_does_not_trust_a_member(tmp_path: Path) -> None:
    own, other = Authority(tmp_path, "own"), Authority(tmp_path, "other")
    with Cluster("raftkv", tmp_path, certificate=own.issue("m0")) as cluster:
        (member,) = cluster.members
        proxy = make_proxy(
            "v2", tmp_path, cluster, "--auto-tls", f"--peer-trusted-ca-file={other.path}"
        )
        proxy.arguments.append(f"--initial-cluster=m0={member.secure_url}")
        proxy.start()
        try:
            wait_for(
                lambda: "its certificate is not trusted" in proxy.log.read_text(),
                WAIT_S,
                "a reason",
            )
        finally:
            proxy.kill()
