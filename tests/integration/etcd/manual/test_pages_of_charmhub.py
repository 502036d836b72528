"""The pages for users of Charmhub's charm. The servers are real; their charms are stand-ins."""

import json
import re
import shlex
import shutil
import subprocess
import zipfile
from pathlib import Path

import jubilant
import pytest
import yaml

from tests.integration.etcd.conftest import EASYRSA, ETCD, open_model
from tests.integration.etcd.manual.reader import (
    ENDPOINTS,
    HEALTHY,
    SNAPSHOT,
    inject,
    open_shell,
    says,
    wait_idle,
)
from tests.integration.etcd.manual.test_kubernetes import ControlPlane
from tests.integration.etcd.programs import find_program
from tests.integration.etcd.stories import CREDENTIALS, Curl, Keys, list_endpoints
from tests.kit.pages import Page, Shell
from tests.kit.servers import Cluster, free_ports, is_healthy
from tests.kit.sweeps import weekly_after_first
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.weekly]

STAND_INS = Path(__file__).with_name("stand_ins")
KUBERNETES = "kubernetes-control-plane"
NEW = "new-etcd"


@pytest.fixture
def juju():
    with open_model() as model:
        yield model


@pytest.fixture
def programs() -> dict[str, str]:
    return {name: str(find_program(name)) for name in ("etcd", "etcdctl")}


def pack_stand_in(name: str, folder: Path) -> Path:
    """Take `dispatch` and ops from a packed charm."""
    charm = folder / f"{name}.charm"
    with zipfile.ZipFile(EASYRSA) as source, zipfile.ZipFile(charm, "w") as target:
        for entry in source.infolist():
            if entry.filename.startswith(("dispatch", "manifest.yaml", "deps/")):
                target.writestr(entry, source.read(entry))
        target.write(STAND_INS / f"{name}.py", "src/charm.py")
        for file, content in yaml.safe_load((STAND_INS / "charms.yaml").read_text())[name].items():
            target.writestr(f"{file}.yaml", yaml.safe_dump(content))
    return charm


def wait_related(juju, app: str) -> None:
    def has_endpoints(status: jubilant.Status) -> bool:
        shown = status.apps[KUBERNETES].app_status.message
        return sorted(shown.split(",")) == sorted(list_endpoints(status, app))

    juju.wait(has_endpoints, error=jubilant.any_error, successes=1)


def move_relation(juju, page: Page, shell: Shell, app: str) -> None:
    page.run("remove-relation")
    command = page.prepare("relation-ids")

    def is_gone() -> bool:
        done = shell.run(command)
        assert done.returncode == 0, done.stdout
        return not re.search(r"etcd:\d", done.stdout)

    wait_for(is_gone, 60, "the old relation is gone")
    page.run("juju integrate")
    wait_related(juju, app)


def configure_api_server(juju, folder: Path) -> ControlPlane:
    """Use the relation's data, as the real charm does before it restarts the API server."""
    data = json.loads(juju.exec("cat /srv/etcd.json", unit=f"{KUBERNETES}/0").stdout)
    folder.mkdir()
    for name, key in zip(CREDENTIALS, ("client_ca", "client_cert", "client_key"), strict=True):
        (folder / name).write_text(data[key])
    return ControlPlane(folder, data["connection_string"].split(","))


def read_objects(kubernetes: ControlPlane) -> dict[str, dict]:
    """Return every stored object by its UID, except what an API server rewrites when it starts."""
    kinds = set(kubernetes.ask("api-resources --verbs=watch -o name").split())
    kinds -= {"leases.coordination.k8s.io", "events", "events.events.k8s.io"}
    output = kubernetes.ask(f"get {','.join(kinds)} --all-namespaces -o json")
    listed, _ = json.JSONDecoder().raw_decode(output)  # warnings follow
    return {item["metadata"]["uid"]: item for item in listed["items"]}


def assert_kept(kubernetes: ControlPlane, objects: dict[str, dict]) -> None:
    found = read_objects(kubernetes)
    assert len(objects) > 20
    assert {uid: found.get(uid) for uid in objects} == objects


@pytest.mark.skipif(
    not all(map(shutil.which, ("kube-apiserver", "kubectl"))),
    reason="kube-apiserver or kubectl is not in PATH",
)
def test_kubernetes_moves_in_and_back_with_all_its_objects(programs, juju, shell, tmp_path):
    juju.deploy(EASYRSA, "easyrsa")
    juju.deploy(pack_stand_in("old_etcd", tmp_path), "etcd", resources=programs)
    juju.deploy(pack_stand_in("control_plane", tmp_path), KUBERNETES)
    juju.integrate("etcd:certificates", "easyrsa:client")
    juju.integrate(f"{KUBERNETES}:etcd", "etcd:db")
    wait_related(juju, "etcd")
    with pytest.raises(jubilant.CLIError, match=r"type changed|endpoints .* do not exist"):
        juju.refresh("etcd", path=ETCD)

    page = Page("docs/how-to/move-in-from-charmhub.md", shell)
    page.replace(ENDPOINTS, ",".join(list_endpoints(juju.status())))
    kubernetes = configure_api_server(juju, tmp_path / "before")
    with kubernetes.running():
        kubernetes.create("before")
        page.replace("<snapshot.path>", SNAPSHOT.findall(page.run("keys-version=v3"))[0])
        page.run("juju integrate")
        wait_idle(juju, 3, NEW)
        page.replace("secret:<old-etcd>", page.run("add-secret").strip())
        page.run("juju status")
        is_following = says(" 0 revisions and", NEW)
        juju.wait(lambda status: is_following(status) and jubilant.all_agents_idle(status))
        kubernetes.create("last")
        objects = read_objects(kubernetes)
        page.run("promote")
        assert "created" not in kubernetes.ask("create configmap late --request-timeout=10s")
        move_relation(juju, page, shell, NEW)

    kubernetes = configure_api_server(juju, tmp_path / "moved")
    with kubernetes.running():
        assert_kept(kubernetes, objects)
        page.run("--reset follow")
        wait_idle(juju, 3, NEW)
        page.run("health", shows=HEALTHY)
        page.replace("kubectl", shlex.join(kubernetes.command))
        page.run("kubectl create")

        page.run("auth-enabled=false")
        command, off = page.prepare("auth status"), "Authentication Status: false"
        wait_for(lambda: off in shell.run(command).stdout, 60, "authentication is off")
        objects = read_objects(kubernetes)
        page.run("standby retire")
        assert "created" not in kubernetes.ask("create configmap late --request-timeout=10s")
        page.replace("<snapshot.path>", SNAPSHOT.findall(page.run("leader snapshot"))[0])
        page.run("leader restore")
        move_relation(juju, page, shell, "etcd")
        page.end()

    kubernetes = configure_api_server(juju, tmp_path / "back")
    with kubernetes.running():
        assert_kept(kubernetes, objects)
        kubernetes.create("returned")
        assert kubernetes.list_names() == ["before", "last", "migrated", "returned"]


def test_an_application_leaves_a_dead_cluster_only_in_the_right_order(juju, shell, tmp_path):
    juju.deploy(pack_stand_in("control_plane", tmp_path), KUBERNETES)
    for app in ("etcd", "standby"):
        juju.deploy(ETCD, app)
    juju.integrate(f"{KUBERNETES}:etcd", "etcd:db")
    wait_related(juju, "etcd")
    inject(juju, "crash", "etcd/0")
    page = Page("docs/how-to/move-an-application.md", shell)
    page.replace("remove-relation", "remove-relation --force")
    move_relation(juju, page, shell, "standby")
    page.end()
    assert "TooManyRelatedAppsError" not in juju.debug_log()

    inject(juju, "start", "etcd/0")
    juju.wait(lambda status: "db" not in status.apps["etcd"].relations, successes=1)
    juju.integrate(f"{KUBERNETES}:etcd", "etcd:db")
    juju.wait(lambda status: jubilant.any_error(status, KUBERNETES), successes=1)
    assert "TooManyRelatedAppsError" in juju.debug_log()


def run(shell: Shell, command: str) -> str:
    done = shell.run(command)
    assert done.returncode == 0, done.stdout
    return done.stdout


@pytest.fixture
def backups(programs, tmp_path, monkeypatch):
    """Write `v3.tar.gz` and `v2.tar.gz` as Charmhub's charm does, from an etcd that is running."""
    monkeypatch.setenv("PATH", str(Path(programs["etcd"]).parent), prepend=":")
    shell, database = Shell(tmp_path, {}), tmp_path / "m0/member/snap/db"
    with Cluster("etcd", tmp_path, flags=["--snapshot-count=20"]) as old, old.client() as client:
        for number in range(50):
            client.put(f"key/{number}", f"value-{number}" * 100)
        run(shell, f"curl -fsS -XPUT -d value=overlay {old.endpoints[0]}/v2/keys/net/config")
        client.put("last", "write")
        run(shell, f"etcdctl --endpoints {old.endpoints[0]} snapshot save flushed.db")
        run(shell, f"mkdir three && cp {database} three && tar czf v3.tar.gz -C three .")
        run(shell, "ETCDCTL_API=2 etcdctl backup --data-dir m0 --backup-dir two")
        run(shell, "tar czf v2.tar.gz -C two .")


@pytest.mark.long
@weekly_after_first("engine", ["raftkv", "etcd"])
def test_restore_a_charmhub_backup(backups, programs, juju, tmp_path, engine):
    shell = open_shell(tmp_path, juju.model)
    options = {"engine": engine, "enable-v2": True, "channel": "3.4/stable"}
    juju.deploy(ETCD, NEW, config=options, resources=programs if engine == "etcd" else None)
    wait_idle(juju, 1, NEW)
    page = Page("docs/how-to/restore-a-charmhub-backup.md", shell)
    if engine == "etcd":
        page.replace("restore --wait", "restore allow-revision-rollback=true --wait")
    page.run("verify-snapshot", shows="has no hash")
    page.run("leader restore", shows="has no hash")
    wait_idle(juju, 1, NEW)
    keys = Keys(juju, tmp_path, NEW)
    assert keys.get("last") == "write"

    client, peer = free_ports(2)
    page.replace("12379", str(client))
    page.replace("12380", str(peer))
    page.run("mkdir v2")
    with subprocess.Popen(page.prepare("etcd --data-dir").split(), cwd=tmp_path) as etcd:
        try:
            wait_for(lambda: is_healthy(f"http://127.0.0.1:{client}"), 10, "etcd serves")
            page.run("snapshot save")
        finally:
            etcd.kill()
    run(shell, "tar czf only-v2.tar.gz db v2-keys.json")
    page.run("leader restore")
    page.end()
    wait_idle(juju, 1, NEW)
    curl = Curl(juju, tmp_path, NEW, has_credentials=True)
    assert curl.get(curl.addresses()[0], "net/config") == "overlay"
    assert keys.get("last") == "write"

    own = juju.run(f"{NEW}/0", "snapshot", {"keys-version": "v3"}).results["snapshot"]["path"]
    run(shell, f"juju scp {NEW}/0:{own} own.tar.gz && tar xf own.tar.gz")
    run(shell, "gzip -k snapshot.db && python3 -m zipfile -c k3s.zip snapshot.db")
    run(shell, "truncate -s -32 snapshot.db && tar czf truncated.tar.gz snapshot.db")
    run(shell, "truncate -s 16K db && truncate -r three/db db && tar czf torn.tar.gz db")

    def verify(name: str) -> str:
        juju.scp(tmp_path / name, f"{NEW}/0:{name}")
        task = juju.run(f"{NEW}/0", "verify-snapshot", {"path": f"/home/ubuntu/{name}"})
        return task.results["output"]

    for name in ("only-v2.tar.gz", "snapshot.db.gz", "k3s.zip"):
        assert "a member serves" in verify(name)
    for name, reason in (
        ("truncated.tar.gz", "it may be truncated"),
        ("torn.tar.gz", "failed its check"),
        ("v2.tar.gz", "Restore a backup of the Charmhub charm"),
    ):
        with pytest.raises(jubilant.TaskError, match=reason):
            verify(name)


@pytest.mark.parametrize("engine", ["raftkv", "etcd"])
def test_cipher_suites_and_insecure_http_take_effect(programs, juju, tmp_path, engine):
    options = {
        "engine": engine,
        "auth-enabled": False,
        "bind_with_insecure_http": True,
        "tls_cipher_suites": "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, "
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    }
    juju.deploy(ETCD, "etcd", config=options, resources=programs if engine == "etcd" else None)
    (url,) = list_endpoints(juju.wait(jubilant.all_active))
    put = "curl -fsS -XPUT -d value=plain http://127.0.0.1:4001/v2/keys/greeting"
    juju.exec(put, unit="etcd/0")
    shell = open_shell(tmp_path, juju.model)
    run(shell, "juju run etcd/0 package-client-credentials")
    run(shell, "juju scp etcd/0:etcd_credentials.tar.gz . && tar xf etcd_credentials.tar.gz")
    run(shell, "cd etcd_credentials")
    get = f"curl -sS --cacert ca.crt --cert client.crt --key client.key {url}/v2/keys/greeting"
    get += " --tls-max 1.2 --ciphers ECDHE-ECDSA-"
    assert "plain" in run(shell, f"{get}AES128-GCM-SHA256")
    assert shell.run(f"{get}AES256-GCM-SHA384").returncode == 35  # the handshake failed
    assert juju.run("etcd/0", "compact", {"revision": "1"}).results["revision"] == "1"
