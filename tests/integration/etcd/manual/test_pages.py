"""The tutorial and the pages about a healthy cluster."""

import re
import time
import zipfile
from pathlib import Path

import jubilant
import pytest

from tests.integration.etcd.conftest import ETCD, ROOT, TENANT
from tests.integration.etcd.manual.reader import (
    ENDPOINTS,
    HEALTHY,
    ROOT_SHELL,
    SNAPSHOT,
    list_units,
    open_shell,
    remove,
    renumber,
    run_on_unit,
    says,
    wait_idle,
)
from tests.integration.etcd.programs import DIGEST, read_digest, read_digests
from tests.integration.etcd.stories import (
    leader_of,
    list_endpoints,
    wait_healthy,
)
from tests.kit.pages import EXAMPLE_TIME, Page, wait_next_second
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.long]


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

    shell.run("raftkvctl put app/colour blue")
    before_deletion = wait_next_second()
    shell.run("raftkvctl del app/colour")
    page = Page("docs/how-to/revert-keys.md", shell)
    page.replace(EXAMPLE_TIME, before_deletion)
    page.run("juju run", shows="totals: create 1, change 0, delete 0")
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
    assert "active" in page.run("juju status")
    assert "Avail" in page.run("df -h")
    assert "OLD REVISIONS" in run_on_unit(juju, "etcd/leader", page.prepare("raftkvctl usage"))
    page.run("quota=8G")
    wait_idle(juju)
    page.run("physical=true")
    page.run("defrag")
    page.end()


@pytest.mark.weekly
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


@pytest.mark.weekly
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


@pytest.mark.weekly
def test_upgrade_ubuntu(juju, shell, keys):
    keys.put("written", "on the old machines")
    page = Page("docs/how-to/upgrade-ubuntu.md", shell)
    renumber(juju, page)
    page.skip("set-application-base", "localjuju's machines have the host's system")
    for word, members in (("juju refresh", 3), ("add-unit", 4), ("remove-unit", 3)):
        page.run(word)
        wait_idle(juju, members)
    page.run("health", shows=HEALTHY)
    page.skip("juju deploy", "the standby's pages have their own test")
    page.end()
    keys.endpoints = list_endpoints(juju.status())
    assert keys.get("written") == "on the old machines"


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


@pytest.mark.weekly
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


def test_reserve_the_keys_of_kubernetes(juju, shell):
    page = Page("docs/how-to/etcd-for-kubernetes.md", shell)
    page.run("reserved-prefixes")
    page.end()
    assert juju.config("etcd")["reserved-prefixes"] == "/registry/"
    wait_idle(juju)
