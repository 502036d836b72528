"""The pages about restores, lost machines and standbys."""

import re
from pathlib import Path

import pytest

from kvclient import KvClientError
from tests.integration.etcd.manual.reader import (
    ENDPOINTS,
    HEALTHY,
    SNAPSHOT,
    inject,
    list_units,
    open_shell,
    remove,
    renumber,
    run_on_unit,
    says,
    wait_idle,
)
from tests.integration.etcd.privileges.stolen_disk import StolenDisk
from tests.integration.etcd.programs import find_program
from tests.integration.etcd.stories import (
    Keys,
    leader_of,
    list_endpoints,
    reaches,
    wait_healthy,
)
from tests.integration.etcd.test_buckets import wait_for_app
from tests.kit.bucket_server import find_own_address, serve_bucket
from tests.kit.pages import EXAMPLE_TIME, Page, Shell, wait_next_second
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.long]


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
    keys.put(f"last/{app}", "write")
    run_on_unit(juju, leader, "rm -f /home/ubuntu/etcd-data-before-restore-*")
    juju.run(leader, "restore", {"path": path, "allow-revision-rollback": True})
    wait_idle(juju, 3, app)
    assert keys.get(f"last/{app}") is None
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
    assert keys.get(f"last/{app}") == "write"


def test_undo_a_restore(juju, shell):
    undo_a_restore(juju, shell, "etcd", "raftkv")


def test_replace_a_dead_machine(juju, shell, keys):
    page = Page("docs/how-to/replace-a-dead-machine.md", shell)
    dead = renumber(juju, page)[2]
    disk = StolenDisk(juju, dead, shell.directory / "stolen")
    inject(juju, "crash", dead)
    juju.wait(says("degraded"), successes=1)
    page.run("juju status", shows="cluster is degraded: 2 of 3 members healthy, no answer from")
    page.run("remove-unit")
    keys.put("written", "meanwhile")
    wait_healthy(juju, 2)
    page.run("add-unit")
    wait_healthy(juju, 3)
    page.run("health", shows=HEALTHY)
    assert disk.list_uses(shell.directory / "ca.crt") == {"client", "peer", "server"}
    for plane in ("peer", "server", "client"):
        page.run(f"plane={plane}")
        juju.wait(says(f"{plane} authority replaced"), successes=1)
    keys = Keys(juju, shell.directory)
    page.run("drop-old=true")
    wait_for(lambda: not disk.list_uses(shell.directory / "ca.crt"), 30, "it is locked out")
    page.run("remove-dead-members-after")
    page.end()
    wait_idle(juju)
    juju.config("etcd", reset="remove-dead-members-after")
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
        juju.wait(lambda status: "verified snapshot" in status.apps["etcd"].app_status.message)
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
        page.end()
        assert keys.get("greeting") == "hello"

        backup.run("remove-relation")
        backup.end()
        remove(juju, "s3-integrator")
    juju.config("etcd", reset="snapshot-key")
    wait_idle(juju)


def recover_by_the_manual(juju, server, former):
    """Called by `test_unattended_bucket`, which has a bucket whose model is destroyed."""
    (folder := former / "new").mkdir()
    for name in ("access.key", "secret.key", "snapshot.key"):
        (former / name).rename(folder / name)
    page = Page("docs/how-to/recover-a-lost-application.md", open_shell(folder, juju.model))
    page.replace("https://s3.example.org", server.url)
    for name in ("store-keys", "etcd-snapshots"):
        page.replace(f"secret:<{name}>", page.run(f"add-secret {name}").strip())
    page.run("juju integrate")
    wait_for_app(juju, "etcd", "active", "verified snapshot")
    listed = page.run("list-snapshots", shows="(this application)")
    (lost,) = re.findall(r"repository=(\S+)\n", listed)
    page.replace("prod-etcd-5d95dc27", lost)
    page.run("restore repository=", shows="state: restored")
    page.run("add-unit")
    wait_healthy(juju, 3)
    page.run("health")
    page.end()


@pytest.mark.weekly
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
