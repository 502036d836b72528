"""Runs the Juju commands of the manual, taken from its pages.

The tests share one cluster of three units, and each leaves it healthy. Where a page tells the
reader to wait, the test waits for the same condition.
"""

import re
import time
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path

import jubilant
import pytest

from kvclient import KvClientError
from tests.integration.etcd.conftest import ETCD, ROOT, TENANT, open_model
from tests.integration.etcd.programs import DIGEST, find_program, read_digest, read_digests
from tests.integration.etcd.stories import (
    Keys,
    is_healthy,
    leader_of,
    list_endpoints,
    reaches,
    wait_healthy,
)
from tests.kit.bucket_server import find_own_address, serve_bucket
from tests.kit.pages import EXAMPLE_TIME, Page, Shell, wait_next_second
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.long]

ENDPOINTS = "https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379"
HEALTHY = "cluster is healthy with 3 members"
ROOT_SHELL = "set -a; . /etc/etcd/environment; set +a"
SNAPSHOT = re.compile(r"path: (\S+)")


def open_shell(directory: Path, model: str = "") -> Shell:
    (directory / "dist").symlink_to(ROOT / "dist")
    return Shell(directory, {"JUJU_MODEL": model} if model else {})


@pytest.fixture(scope="module")
def juju(tmp_path_factory) -> Iterator[jubilant.Juju]:
    with open_model() as model:
        model.model_config({"localjuju-lease-seconds": 5})
        shell = open_shell(tmp_path_factory.mktemp("production"), model.model)
        page = Page("docs/how-to/production.md", shell)
        page.replace("ebs-ssd,20G", "rootfs,1G")
        page.skip("./run pack", "the charm is packed")
        page.run("juju deploy")
        wait_idle(model)
        page.run("juju status", shows="3 members, tolerates 1 failure")
        page.end()
        yield model


@pytest.fixture
def shell(juju, tmp_path):
    return open_shell(tmp_path, juju.model)


@pytest.fixture
def keys(juju, tmp_path):
    """A client. Its credentials are in the shell's directory."""
    return Keys(juju, tmp_path)


def wait_idle(juju, members: int = 3, app: str = "etcd") -> None:
    juju.wait(
        lambda status: is_healthy(status, members, app) and jubilant.all_agents_idle(status, app)
    )


def says(text: str, app: str = "etcd") -> Callable[[jubilant.Status], bool]:
    return lambda status: text in status.apps[app].app_status.message


def list_units(juju, app: str = "etcd") -> list[str]:
    return sorted(juju.status().apps[app].units, key=lambda unit: int(unit.partition("/")[2]))


def renumber(juju, page: Page) -> list[str]:
    """Read the page's etcd/0, etcd/1 and etcd/2 as the units that exist now."""
    units = list_units(juju)
    for number, unit in enumerate(units):
        page.replace(f"etcd/{number}", unit)
    return units


def run_on_unit(juju, unit: str, *commands: str) -> str:
    done = juju.exec(" && ".join(("exec 2>&1", ROOT_SHELL, *commands)), unit=unit, wait=300)
    print(done.stdout)
    return done.stdout


def inject(juju, fault: str, *units: str) -> None:
    juju.cli("fault", fault, *units)


def remove(juju, *apps: str) -> None:
    juju.remove_application(*apps, destroy_storage=True, force=True)
    juju.wait(lambda status: not set(apps) & set(status.apps), successes=1)


def test_restore(juju, shell, keys):
    keys.put("greeting", "hello")
    path = juju.run("etcd/leader", "snapshot").results["snapshot"]["path"]
    keys.put("greeting", "mistake")
    page = Page("docs/how-to/restore.md", shell)
    page.replace("<path>", path)
    assert path in page.run("list-snapshots")
    page.run("restore path=", shows="state: started")
    wait_idle(juju)
    page.run("health", shows=HEALTHY)
    assert keys.get("greeting") == "hello"

    shell.run(f"juju scp etcd/leader:{path} .")
    page.replace("<snapshot file>", Path(path).name)
    page.run("juju deploy")
    wait_healthy(juju, 1, "new-etcd")
    page.run("add-unit")
    wait_healthy(juju, 3, "new-etcd")
    assert Keys(juju, shell.directory, "new-etcd").get("greeting") == "hello"
    page.end()
    remove(juju, "new-etcd")


def undo_a_restore(juju, shell: Shell, app: str, engine: str) -> None:
    keys, leader = Keys(juju, shell.directory, app), leader_of(juju.status(), app)
    path = juju.run(leader, "snapshot").results["snapshot"]["path"]
    keys.put("last", "write")
    run_on_unit(juju, leader, "rm -f /home/ubuntu/etcd-data-before-restore-*")
    juju.run(leader, "restore", {"path": path, "allow-revision-rollback": True}, wait=300)
    wait_idle(juju, 3, app)
    assert keys.get("last") is None
    page = Page("docs/how-to/undo-a-restore.md", shell)
    page.replace("<time>", "*")
    page.replace("etcd/leader", leader)
    if engine == "etcd":
        page.replace("raftkv/current/bin/raftkvd", "etcd-engine/current/bin/etcd")
        page.replace("raftkvctl", "etcdctl")
        page.replace("restore path", "restore allow-revision-rollback=true path")
    words = ("mkdir", "tar xf", "systemd-run", "snapshot save", "systemctl stop")
    juju.exec(" && ".join(map(page.prepare, words)), unit=leader)
    page.run("restore path=")
    page.end()
    wait_idle(juju, 3, app)
    assert keys.get("last") == "write"


def test_undo_a_restore(juju, shell):
    undo_a_restore(juju, shell, "etcd", "raftkv")


def test_replace_a_dead_machine(juju, shell, keys):
    page = Page("docs/how-to/replace-a-dead-machine.md", shell)
    inject(juju, "crash", renumber(juju, page)[2])
    juju.wait(says("degraded"), successes=1)
    page.run("juju status", shows="cluster is degraded: 2 of 3 members healthy, no answer from")
    page.run("remove-unit")
    keys.put("written", "meanwhile")
    wait_healthy(juju, 2)
    page.run("add-unit")
    wait_healthy(juju, 3)
    page.run("health", shows=HEALTHY)
    page.end()
    assert keys.get("written") == "meanwhile"


def test_recover_from_lost_quorum(juju, shell, keys):
    keys.put("written", "before the loss")
    page = Page("docs/how-to/recover-from-lost-quorum.md", shell)
    survivor, *lost = renumber(juju, page)
    inject(juju, "crash", *lost)
    juju.wait(says("no quorum"), successes=1)
    page.run("juju status", shows="1 of 3 members answer, no quorum")
    page.run("remove-unit")
    juju.wait(lambda status: status.apps["etcd"].units[survivor].leader, successes=1)
    refusal = page.run("rebuild-cluster", fails=True, shows="confirm that with confirm=")
    page.replace("<cluster id>", re.findall(r"confirm=(\S+)", refusal)[0])
    page.run("confirm=")
    wait_healthy(juju, 1)
    page.run("add-unit")
    wait_healthy(juju, 3)
    page.run("health", shows=HEALTHY)
    page.end()
    assert keys.get("written") == "before the loss"


def test_upgrade_and_roll_back(juju, shell, keys, tmp_path):
    """The next release is this charm with another engine digest, which makes members restart."""
    release = tmp_path / "next.charm"
    with zipfile.ZipFile(ETCD) as source, zipfile.ZipFile(release, "w") as target:
        for entry in source.infolist():
            target.writestr(entry, b"next\n" if entry.filename == DIGEST else source.read(entry))

    def wait_running(charm: Path) -> None:
        juju.wait(lambda _: read_digests(juju) == {read_digest(charm)}, successes=1)
        juju.wait(lambda status: status.apps["etcd"].is_active)
        wait_idle(juju)

    keys.put("written", "before the upgrade")
    page = Page("docs/how-to/upgrade.md", shell)
    page.run("pre-refresh-check")
    page.run("cp dist")
    page.run("pause-after-unit-refresh")
    page.skip("./run pack", "the test has made the next release")
    page.run("juju refresh", instead=("./dist/etcd.charm", "./next.charm"))
    juju.wait(says("paused the upgrade"), successes=1)
    page.run("resume-refresh")
    wait_running(release)
    page.run("health", shows=HEALTHY)
    juju.config("etcd", reset="pause-after-unit-refresh")
    page.run("juju refresh")
    wait_running(ETCD)
    page.run("health", shows=HEALTHY)
    page.run("attach-resource")
    wait_idle(juju)
    page.end()
    assert keys.get("written") == "before the upgrade"


def test_back_up(juju, shell):
    page = Page("docs/how-to/back-up.md", shell)
    result = page.run("snapshot", shows="cmd: juju scp etcd/")
    page.replace("<snapshot.path>", SNAPSHOT.findall(result)[0])
    assert page.run("sha256sum").split()[0] in result
    page.run("verify-snapshot", shows="a member serves from")
    page.run("snapshot-schedule=daily")
    page.end()
    wait_idle(juju)


def test_back_up_to_s3_and_recover_to_a_point_in_time(juju, shell, keys, tmp_path):
    address = juju.status().apps["etcd"].units[list_units(juju)[0]].public_address
    with serve_bucket(find_own_address(address), tmp_path) as store:
        (tmp_path / "access.key").write_text(store.access_key)
        (tmp_path / "secret.key").write_text(store.secret_key)
        backup = Page("docs/how-to/back-up-to-s3.md", shell)
        backup.replace("https://s3.example.org", store.url)
        backup.replace("secret:<store-keys>", backup.run("add-secret store-keys").strip())
        backup.replace("secret:<etcd-snapshots>", backup.run("add-secret etcd-snapshots").strip())
        backup.run("juju integrate")
        juju.wait(lambda status: jubilant.all_active(status) and jubilant.all_agents_idle(status))
        backup.run("list-snapshots", shows=".tar.gz.enc")

        page = Page("docs/how-to/point-in-time-recovery.md", shell)
        good = keys.put("greeting", "hello")
        wait_for(lambda: reaches(juju, "etcd/leader", good), 60, "the write is archived")
        page.replace(EXAMPLE_TIME, wait_next_second())
        mistake = keys.put("greeting", "mistake")
        wait_for(lambda: reaches(juju, "etcd/leader", mistake), 60, "the mistake is archived")
        page.run("list-snapshots", shows="restorable")
        page.run("verify-snapshot", shows="output: a member serves from")
        page.run("restore time=")
        wait_idle(juju)
        page.run("snapshot")
        page.end()
        assert keys.get("greeting") == "hello"

        backup.run("remove-relation")
        backup.end()
        remove(juju, "s3-integrator")
    juju.config("etcd", reset="snapshot-key")
    wait_idle(juju)


def test_access_and_revert_keys(juju, shell):
    page = Page("docs/how-to/access.md", shell)
    page.replace(ENDPOINTS, ",".join(list_endpoints(juju.status())))
    assert page.run("member list").count("started") == 3
    assert page.prepare("set -a") == ROOT_SHELL
    commands = map(page.prepare, ("endpoint health", "role add", "grant-permission"))
    assert run_on_unit(juju, "etcd/leader", *commands).count("is healthy") == 3
    assert "alice" in page.run("list-certificates")
    page.run("revoke-client-certificate")
    page.end()

    shell.run("raftkvctl put app/colour blue && raftkvctl del app/colour")
    page = Page("docs/how-to/revert-keys.md", shell)
    history = page.run("history", shows='PUT "app/colour" "blue" time=')
    (revision,) = re.findall(r"(\d+) PUT", history)
    page.replace("--to-revision 5", f"--to-revision {revision}")
    page.run("--dry-run", shows="create 1, change 0, delete 0")
    assert page.run("raftkvctl get").split() == ["app/colour", "blue"]
    page.end()


def test_dashboard(shell, keys):
    page = Page("docs/how-to/dashboard.md", shell)
    page.replace("https://10.0.0.1:2379", keys.endpoints[0])
    page.run("tar xzf")
    assert (shell.directory / "client.p12").is_file()
    assert "<html" in page.run("curl")
    page.end()


def test_monitor(juju, shell):
    page = Page("docs/how-to/monitor.md", shell)
    renumber(juju, page)
    for word in ("juju deploy", "juju integrate"):
        page.skip(word, "the collector comes from Charmhub")
    page.run("/metrics", shows="etcd_server_has_leader 1")
    page.end()


def test_troubleshoot(juju, shell):
    page = Page("docs/how-to/troubleshoot.md", shell)
    renumber(juju, page)
    assert "raftkvd" in page.run("journalctl")
    assert "juju scp" in page.run("debug")
    page.end()


def test_slow_cluster(juju, shell):
    page = Page("docs/how-to/slow-cluster.md", shell)
    assert "output" in page.run("diagnose")
    assert "METHOD" in run_on_unit(juju, "etcd/leader", page.prepare("raftkvctl top"))
    page.end()


def test_free_space(juju, shell, keys):
    keys.put("app/size", "small")
    page = Page("docs/how-to/free-space.md", shell)
    page.run("alarm-list")
    assert "OLD REVISIONS" in run_on_unit(juju, "etcd/leader", page.prepare("raftkvctl usage"))
    page.run("quota=8G")
    wait_idle(juju)
    page.run("alarm-disarm")
    page.end()


def test_audit(juju, shell, keys):
    page = Page("docs/how-to/audit.md", shell)
    page.run("audit-log=changes")
    wait_idle(juju)
    keys.put("app/config", "new")
    search = page.prepare("raftkvctl audit")
    wait_for(lambda: "operator" in run_on_unit(juju, "etcd/leader", search), 30, "it is logged")
    page.run("audit-log=off")
    page.end()
    wait_idle(juju)


def test_maintain(juju, shell):
    page = Page("docs/how-to/maintain.md", shell)
    renumber(juju, page)
    page.run("resume")
    wait_idle(juju)
    page.run("health", shows="cluster is healthy")
    for word in ("log-level=debug", "--reset"):
        page.run(word)
        wait_idle(juju)
    page.end()


def test_networks(juju, shell):
    page = Page("docs/how-to/networks.md", shell)
    page.run("port=3379")
    wait_idle(juju)
    assert ":3380" in juju.run("etcd/leader", "members").results["output"]
    juju.config("etcd", reset=["port", "management_port"])
    page.run("network-profile=measured")
    wait_idle(juju)
    page.run("tls=false")
    juju.wait(
        lambda status: all(
            "plain http" in unit.workload_status.message
            for unit in status.apps["etcd"].units.values()
        )
    )
    page.run("tls=true")
    page.end()
    wait_idle(juju)


def test_rotate_certificates(juju, shell):
    page = Page("docs/how-to/rotate-certificates.md", shell)
    unit = renumber(juju, page)[0]
    issuer = "openssl x509 -noout -issuer -in /etc/etcd/tls/server.crt"
    page.run("juju integrate")
    juju.wait(lambda _: "easyrsa" in juju.exec(issuer, unit=unit).stdout, successes=1)
    page.run("remove-relation")
    wait_idle(juju)
    page.run("rotate-ca")
    juju.wait(lambda s: '"rotation":' not in juju.cli("show-unit", leader_of(s), "--format=json"))
    page.run("drop-old=true")
    page.run("list-certificates", shows="expires-in-days")
    page.end()
    remove(juju, "easyrsa")
    wait_idle(juju)


def test_relate_a_charm(juju, shell):
    juju.deploy(TENANT, "app")
    page = Page("docs/how-to/relate-a-charm.md", shell)
    page.run("juju integrate")
    juju.wait(lambda status: jubilant.all_active(status, "app"), successes=1)
    page.run("list-certificates", shows="app (related application, keys below /tenant/)")
    page.run("remove-relation")
    page.end()
    remove(juju, "app")
    wait_idle(juju)


def test_scale(juju, shell):
    page = Page("docs/how-to/scale.md", shell)
    renumber(juju, page)
    page.run("add-unit -n 2")
    wait_healthy(juju, 5)
    page.run("remove-unit etcd/2")
    wait_healthy(juju, 4)
    page.run("remove-unit etcd/1")
    wait_idle(juju, 4)
    assert page.run("members").count("voter") >= 3
    page.end()
    juju.remove_unit(list_units(juju)[-1])
    wait_idle(juju)


def test_storage(juju, shell):
    juju.deploy(ETCD, "other")
    wait_healthy(juju, 1, "other")
    page = Page("docs/how-to/storage.md", shell)
    page.replace("ebs-ssd,20G", "rootfs,1G")
    page.replace("etcd/0", "other/0")
    page.run("add-storage")
    link = page.prepare("readlink")
    wait_for(lambda: "/storage/data/" in shell.run(link).stdout, 300, "the data has moved")
    for word in ("--attach-storage", "adopt-data"):
        page.skip(word, "test_adoption does this with both engines")
    page.end()
    remove(juju, "other")


def test_change_the_engine(juju, shell, keys, tmp_path):
    for name in ("etcd", "etcdctl"):
        (tmp_path / name).symlink_to(find_program(name))
    keys.put("greeting", "hello")
    page = Page("docs/how-to/change-the-engine.md", shell)
    page.replace("<snapshot.path>", SNAPSHOT.findall(page.run("snapshot"))[0])
    page.run("juju deploy")
    wait_healthy(juju, 1, "upstream")
    page.run("add-unit")
    page.end()
    wait_idle(juju, 3, "upstream")
    assert Keys(juju, tmp_path, "upstream").get("greeting") == "hello"
    undo_a_restore(juju, shell, "upstream", "etcd")
    remove(juju, "upstream")


def follow(juju, page: Page, primary: str, standby: str) -> None:
    page.replace(ENDPOINTS, ",".join(list_endpoints(juju.status(), primary)))
    page.replace("secret:<primary>", page.run("add-secret").strip())
    page.run("follow=secret")
    juju.wait(says("revisions and", standby))
    page.run("juju status", shows="standby of https://")
    page.end()


def test_create_a_standby_switch_over_and_fail_over(juju, shell, tmp_path):
    """`standby` takes over as planned. Then it is lost, and `etcd` takes over by force."""
    (tmp_path / "old").mkdir()
    old = Keys(juju, tmp_path / "old")
    page = Page("docs/how-to/create-a-standby.md", shell)
    page.run("juju deploy")
    wait_healthy(juju, 3, "standby")
    follow(juju, page, "etcd", "standby")

    last = old.put("before", "the switchover")
    page = Page("docs/how-to/switch-over.md", shell)
    assert int(re.findall(r"up to revision (\d+)", page.run("promote"))[0]) >= last
    page.run("--reset follow")
    juju.wait(says("takes no writes"), successes=1)
    page.run("juju status", shows="takes no writes")
    page.end()
    with pytest.raises(KvClientError, match="took over"):
        old.put("after", "lost")
    wait_idle(juju, 3, "standby")
    (tmp_path / "new").mkdir()
    Keys(juju, tmp_path / "new", "standby").put("after", "the switchover")

    page = Page("docs/how-to/create-a-standby.md", shell)
    page.skip("juju deploy", "the old primary becomes the standby")
    page.replace("etcd/leader", "standby/leader")
    page.replace("add-secret primary", "add-secret second")
    page.replace("primary standby", "second etcd")
    page.replace("config standby", "config etcd")
    page.replace("status standby", "status etcd")
    follow(juju, page, "standby", "etcd")

    lost = list_units(juju, "standby")
    inject(juju, "crash", *lost)
    page = Page("docs/how-to/fail-over.md", shell)
    for word in ("status ", "config ", "run "):
        page.replace(f"{word}standby", f"{word}etcd")
    page.run("juju status")
    page.run("--reset follow")
    wait_idle(juju)
    page.run("health", shows=HEALTHY)
    assert Keys(juju, tmp_path).get("after") == "the switchover"
    inject(juju, "start", *lost)
    wait_idle(juju, 3, "standby")
    assert "takes no" in run_on_unit(juju, lost[0], page.prepare("standby retire"))
    page.end()
    remove(juju, "standby")


def test_tutorial(tmp_path):
    """In a model of its own, which the page creates and destroys."""
    (tmp_path / ".venv").symlink_to(ROOT / ".venv")
    page = Page("docs/tutorial/first-cluster.md", open_shell(tmp_path))
    page.skip("apt-get", "the packages are installed")
    page.skip("./run pack", "the charm is packed")
    name = f"first-{time.time_ns()}"
    page.replace("-model first", f"-model {name}")
    page.replace(" --watch 2s", "")
    model = jubilant.Juju(model=name, wait_timeout=600)
    try:
        page.run("juju deploy")
        unit = wait_healthy(model, 1).apps["etcd"].units["etcd/0"]
        page.replace("<address>", unit.public_address)
        page.run("raftkvctl get", shows="feature/dark-mode\non\n")
        page.run("add-unit")
        wait_healthy(model, 3)
        assert page.run("endpoint status").count("2379") == 3
        page.run("fault crash")
        page.run("health", fails=True, shows="cluster is degraded: 2 of 3 members healthy")
        page.run("fault start")
        wait_healthy(model, 3)
        page.run("destroy-model")
        page.end()
    finally:
        if name in model.cli("models", include_model=False):
            model.destroy_model(name, force=True, destroy_storage=True)
