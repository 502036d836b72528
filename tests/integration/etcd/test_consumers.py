"""Applications that use the cluster: by a relation, by a proxy, by following a key.

One story on one model; the cluster grows while they are related, the engine is replaced under
them, and the certificate of an application that goes is refused afterwards.
"""

import json
import re

import jubilant
import pytest

from kvclient import Client, ClientTLS, KvClientError, RequestError
from tests.integration.etcd.applications import TENANT_HOME, fetch_files, proxied
from tests.integration.etcd.conftest import AUTHORITY, BUNDLE, CONSUMER, ETCD, TENANT
from tests.integration.etcd.stories import Keys, list_endpoints, wait_healthy
from tests.integration.etcd.test_authorities import read_bags, read_issuer
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.weekly, pytest.mark.story]

HOME = "/var/lib/etcd-consumer"


@pytest.fixture(scope="module")
def related(juju):
    juju.deploy(ETCD, "etcd")
    for name in ("app", "edge"):
        juju.deploy(CONSUMER, name, resources={"raftkv": str(BUNDLE)})
    juju.deploy(TENANT, "tenant")
    juju.integrate("app:store", "etcd:db")
    juju.integrate("edge:proxy", "etcd:proxy")
    wait_healthy(juju, 1)
    juju.wait(lambda status: jubilant.all_active(status, "app", "edge"), successes=1)
    return juju


def is_served(endpoint: str, tls: ClientTLS, key: bytes) -> bool:
    try:
        with Client([endpoint], tls=tls, timeout_s=2.0) as client:
            client.get(key)
    except (KvClientError, OSError):
        return False
    return True


def wait_for_message(juju, app: str, text: str) -> None:
    """Wait until each unit's message is of a form."""
    juju.wait(
        lambda status: all(
            re.fullmatch(text, unit.workload_status.message)
            for unit in status.apps[app].units.values()
        ),
        successes=1,
    )


def test_an_application_writes_with_a_certificate_of_its_own(related, tmp_path):
    keys = Keys(related, tmp_path)
    assert keys.get("consumers/app/0") is not None
    subject = related.exec(
        f"openssl x509 -noout -subject -in {HOME}/store/tls.crt", unit="app/0"
    ).stdout
    assert "db-app-" in subject
    users = related.run("etcd/0", "list-certificates").results["output"]
    assert "db-app-" in users
    assert "proxy-edge-" in users


def test_an_application_brings_its_certificate_and_has_the_keys_below_its_prefix(
    related, tmp_path
):
    look = "systemctl show -p MainPID raftkvd"
    before = related.exec(look, unit="etcd/0").stdout
    related.integrate("tenant:etcd", "etcd:etcd-client")
    wait_for_message(related, "tenant", r"tenant at 1 endpoint\(s\)")
    tls = fetch_files(related, "tenant/0", TENANT_HOME, tmp_path)
    with Client(list_endpoints(related.status()), tls=tls, timeout_s=5.0) as client:
        assert client.get(b"/tenant/tenant/0") == b"1"
        for key in (b"consumers/app/0", b"/tenant0", b"/tenan"):
            with pytest.raises(RequestError, match="permission denied"):
                client.get(key)
    assert related.exec(look, unit="etcd/0").stdout == before


def test_the_older_version_of_the_interface_is_answered_in_its_form(related):
    related.integrate("tenant:by-hand", "etcd:etcd-client")
    ask = """
        set -e
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=by-hand \
            -config <(printf '[req]\\ndistinguished_name=dn\\n[dn]\\n') -keyout by-hand.key \
            -addext basicConstraints=critical,CA:FALSE -out by-hand.crt 2>/dev/null
        id=$(relation-ids by-hand)
        secret=$(secret-add "mtls-cert#file=$PWD/by-hand.crt")
        secret-grant "$secret" -r "$id"
        relation-set -r "$id" --app prefix=/by-hand/ "secret-mtls=$secret"
    """
    related.exec(ask, unit="tenant/0")
    read = "relation-get --format json -r $(relation-ids by-hand) --app - etcd"

    def read_answer() -> dict[str, str]:
        answer: dict[str, str] = json.loads(related.exec(read, unit="tenant/0").stdout or "{}")
        return answer

    wait_for(lambda: "secret-user" in read_answer(), 60, "an answer")
    answer = read_answer()
    assert (
        answer["endpoints"]
        == f"{related.status().apps['etcd'].units['etcd/0'].public_address}:2379"
    )
    user = related.exec(f"secret-get {answer['secret-user']} username", unit="tenant/0").stdout
    assert user.strip() == "by-hand"


def read_proxied(juju) -> str:
    """The key's value; empty while the proxy does not answer with one."""
    try:
        return proxied(juju)["node"]["value"]
    except (jubilant.TaskError, KeyError):
        return ""


def test_a_proxy_reads_and_writes_for_programs_without_a_certificate(related):
    wait_for(
        lambda: "node" in proxied(related, "-XPUT", "-d", "value=db-1"), 60, "the proxy serves"
    )
    assert proxied(related)["node"]["value"] == "db-1"


def test_a_file_is_rendered_from_a_key_and_follows_it(related):
    def is_rendered(text: str) -> bool:
        done = related.exec(f"cat {HOME}/rendered.conf 2>/dev/null || true", unit="edge/0")
        return done.stdout == f"database = {text}\n"

    wait_for(lambda: is_rendered("db-1"), 30, "the file is rendered")
    proxied(related, "-XPUT", "-d", "value=db-2")
    wait_for(lambda: is_rendered("db-2"), 30, "the file follows the key")


def test_a_provider_that_answers_requests_signs_and_applications_are_told(related):
    related.deploy(AUTHORITY, "csr-authority")
    related.integrate("etcd:certificates", "csr-authority:certificates")
    wait_for(
        lambda: read_issuer(related, "etcd/0") == "csr-authority 1", 120, "the server is signed"
    )
    bags = read_bags(related, "certificates", "csr-authority/0")
    assert "BEGIN CERTIFICATE REQUEST" in bags
    assert "PRIVATE KEY" not in bags
    store = f"{HOME}/store"
    look = f"openssl x509 -noout -subject -in {store}/ca.crt"
    wait_for(
        lambda: "csr-authority 1" in related.exec(look, unit="app/0").stdout, 60, "it is told"
    )
    url = list_endpoints(related.status())[0]
    ask = f"curl -sS --max-time 10 --cacert {store}/ca.crt --cert {store}/tls.crt --key {store}/tls.key"
    assert "etcdserver" in related.exec(f"{ask} {url}/version", unit="app/0").stdout


def test_consumers_are_told_when_members_come_and_go(related):
    related.add_unit("etcd")
    wait_healthy(related, 2)
    wait_for_message(related, "app", r"etcd \S+ at 2 endpoint\(s\)")
    wait_for_message(related, "edge", r"proxy to 2 member\(s\)")
    wait_for_message(related, "tenant", r"tenant at 2 endpoint\(s\)")
    wait_for(  # the proxy was restarted with its new cluster just before it said so
        lambda: read_proxied(related) == "db-2", 60, "the proxy serves again"
    )


def test_charm_and_engine_are_replaced_member_by_member_and_nothing_is_lost(related, tmp_path):
    keys = Keys(related, tmp_path)
    revision = keys.put("before-refresh", "1")
    before = {
        unit: related.exec("readlink /opt/raftkv/current", unit=unit).stdout
        for unit in related.status().apps["etcd"].units
    }
    related.cli("attach-resource", "etcd", f"raftkv={BUNDLE}")
    related.refresh("etcd", path=ETCD)

    look = "tr '\\0' ' ' </proc/$(systemctl show -p MainPID --value raftkvd)/cmdline"

    def is_replaced(status: jubilant.Status) -> bool:
        return all(
            "/bundle-" in related.exec(look, unit=unit).stdout
            for unit in status.apps["etcd"].units
        )

    related.wait(is_replaced, error=jubilant.any_error, successes=1)
    assert all("charm-" in text for text in before.values())
    related.wait(
        lambda status: jubilant.all_agents_idle(status, "etcd"),
        error=jubilant.any_error,
        successes=3,
    )
    wait_healthy(related, len(before))
    assert keys.get("before-refresh") == "1"
    assert keys.put("after-refresh", "1") > revision


def test_an_application_that_goes_is_let_in_no_more(related, tmp_path):
    tls = {}
    homes = {"app:store etcd:db": HOME + "/store", "tenant:etcd etcd:etcd-client": TENANT_HOME}
    keys = {"app:store etcd:db": b"consumers/app/0", "tenant:etcd etcd:etcd-client": b"/tenant/a"}
    for relation, home in homes.items():
        app = relation.partition(":")[0]
        (tmp_path / app).mkdir()
        tls[relation] = fetch_files(related, f"{app}/0", home, tmp_path / app)
    endpoints = list_endpoints(related.status())

    def list_served(relation: str) -> list[str]:
        return [url for url in endpoints if is_served(url, tls[relation], keys[relation])]

    for relation in homes:
        assert list_served(relation) == endpoints
        related.remove_relation(*relation.split())
        wait_for(lambda gone=relation: not list_served(gone), 90, "the certificate is refused")
