"""Users, revocation, and authorities that are replaced under continuous writes."""

import jubilant
import pytest

from kvclient import Client, ClientTLS, KvClientError
from tests.integration.etcd.stories import (
    CREDENTIALS,
    WRITE_INTERVAL_S,
    Keys,
    fetch_credentials,
    is_guarded,
    is_healthy,
    leader_of,
)
from tests.kit.waiting import wait_for
from tests.kit.writer import ContinuousWriter

pytestmark = [pytest.mark.integration, pytest.mark.weekly]

WRITES = 5


@pytest.fixture(scope="module")
def keys(juju, tmp_path_factory):
    return Keys(juju, tmp_path_factory.mktemp("credentials"))


@pytest.fixture
def writer(juju, keys):
    writer = ContinuousWriter(keys.endpoints, keys.tls, WRITE_INTERVAL_S)
    writer.start()
    writer.wait_acknowledged(WRITES, timeout_s=30)
    yield writer
    writer.wait_acknowledged(WRITES, timeout_s=30)
    writer.stop()
    print(f"longest pause {writer.longest_pause_s():.2f} s, {writer.failures_count} failed")
    assert writer.lost(keys.endpoints, keys.tls) == []


def as_user(juju, folder, name: str) -> ClientTLS:
    folder.mkdir()
    fetch_credentials(juju, folder, parameters={"cn": name})
    return ClientTLS(*(str(folder / file) for file in CREDENTIALS))


def is_served(endpoint: str, tls: ClientTLS) -> bool:
    try:
        with Client([endpoint], tls=tls, timeout_s=2.0) as client:
            client.get(b"kept")
    except (KvClientError, OSError):
        return False
    return True


def test_auth_is_on_and_an_operator_is_not_root(juju, keys):
    wait_for(lambda: is_guarded(keys.endpoints, keys.tls), 30, "auth is on")
    keys.put("kept", "1")


def test_a_revoked_certificate_is_refused_by_every_member(juju, keys, tmp_path):
    alice, bob = (as_user(juju, tmp_path / name, name) for name in ("alice", "bob"))
    assert all(is_served(url, tls) for url in keys.endpoints for tls in (alice, bob))
    output = juju.run("etcd/0", "list-certificates").results["output"]
    assert "alice" in output
    juju.run(leader_of(juju.status()), "revoke-client-certificate", {"cn": "alice"})
    wait_for(
        lambda: not any(is_served(url, alice) for url in keys.endpoints), 60, "alice is refused"
    )
    assert all(is_served(url, bob) for url in keys.endpoints)


@pytest.mark.parametrize("plane", ["peer", "server", "client"])
def test_an_authority_is_replaced_under_writes(juju, keys, writer, plane):
    leader = leader_of(juju.status())
    folder = "/etc/etcd/tls"
    file = {"peer": "peer", "server": "server", "client": "client-ca"}[plane]
    look = f"openssl x509 -noout -issuer -in {folder}/{file}.crt"
    before = juju.exec(look, unit="etcd/0").stdout
    juju.run(leader, "rotate-ca", {"plane": plane})

    def is_over(status: jubilant.Status) -> bool:
        if not is_healthy(status, 3):
            return False
        show = juju.cli("show-unit", leader, "--format", "json")
        bundles = juju.exec(f"grep -c BEGIN {folder}/{plane}-ca.crt || true", unit="etcd/0")
        is_one = plane == "server" or bundles.stdout.strip() == ("2" if plane == "client" else "1")
        return is_one and '"rotation":' not in show

    juju.wait(is_over, error=jubilant.any_error, successes=2)
    if plane != "client":
        assert juju.exec(look, unit="etcd/0").stdout != before
    writer.wait_acknowledged(WRITES, timeout_s=30)


def test_certificates_are_renewed_without_a_restart(juju, keys, writer):
    look = "openssl x509 -noout -serial -in /etc/etcd/tls/server.crt; systemctl show -p MainPID raftkvd"
    before = juju.exec(look, unit="etcd/1").stdout.split()
    juju.run("etcd/1", "rotate-certificates")
    after = juju.exec(look, unit="etcd/1").stdout.split()
    assert after[0] != before[0]
    assert after[1] == before[1]
