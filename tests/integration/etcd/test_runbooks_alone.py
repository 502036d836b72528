"""The procedures of etcd's and Kubernetes' manuals, performed by hand on a lone unit."""

import re

import jubilant
import pytest

from kvclient import KvClientError
from tests.integration.etcd.by_hand import CONFIG, DATA, LINK, deploy
from tests.integration.etcd.stories import Keys
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.long, pytest.mark.story]


@pytest.fixture(scope="module", params=["raftkv", pytest.param("etcd", marks=pytest.mark.weekly)])
def operator(request, tmp_path_factory):
    with deploy(request.param, 1, tmp_path_factory.mktemp("credentials")) as deployed:
        yield deployed


def back_up(operator):
    operator.keys.put("state", "saved")
    assert "healthy" in operator.step("rm -rf /srv/*; ctl snapshot save /srv/backup.db")
    operator.keys.put("state", "later")


def assert_lasts(operator, state):
    """The data has this state, and a restart loses no later write."""
    operator.wait_healthy()
    assert operator.keys.get("state") == state
    operator.keys.put("state", "newest")
    assert "healthy" in operator.step("systemctl restart $SERVICE")
    assert operator.keys.get("state") == "newest"


def test_a_restore_takes_effect_and_is_reported(operator):
    former = operator.read_cluster_id()
    back_up(operator)
    operator.juju.run("etcd/0", "generate-client-certificates", {"cn": "newcomer"})
    operator.while_stopped(
        "ctl snapshot restore /srv/backup.db --data-dir /srv/restored",
        f"mv {LINK}/member /srv/member.old",
        f"mv /srv/restored/member {LINK}/",
    )
    operator.start()
    assert_lasts(operator, "saved")
    operator.wait_reported("cluster ID changed")
    operator.wait_reported("the data of etcd/0 was replaced by hand")
    assert f"is now {operator.read_cluster_id()}, and was {former}" in operator.juju.debug_log(
        limit=1000
    )
    wait_for(lambda: "newcomer" in operator.shell("ctl user list"), 30, "the newer user exists")


@pytest.mark.parametrize("folder", ["/srv/restored", LINK])
def test_a_restore_into_another_directory_is_blocked_until_it_is_moved(operator, folder):
    back_up(operator)
    operator.while_stopped(f"rm -f {folder}")
    operator.step(f"ctl snapshot restore /srv/backup.db --data-dir {folder}")
    operator.step(f"sed -i 's|^data-dir:.*|data-dir: {folder}|' {CONFIG}")
    operator.start()
    operator.wait_blocked(
        f"unmanaged data in {folder}: stop the member, put it in place of {DATA}"
    )
    operator.step(f"systemctl stop $SERVICE; mv {DATA} /srv/old; mv {folder} {DATA}")
    operator.juju.run("etcd/0", "resume")
    assert_lasts(operator, "saved")


def test_a_move_behind_a_link_names_the_storage_command(operator):
    operator.keys.put("state", "moved")
    operator.while_stopped(f"mv {DATA} /srv/disk", f"ln -s /srv/disk {DATA}")
    operator.start()
    operator.wait_blocked("juju add-storage")
    operator.step(f"systemctl stop $SERVICE; rm {DATA}; mv /srv/disk {DATA}")
    operator.juju.run("etcd/0", "resume")
    assert_lasts(operator, "moved")


def test_a_half_copied_directory_is_not_started(operator):
    operator.keys.put("state", "copied")
    operator.while_stopped(
        f"mv {DATA}/member /srv/copy", f"mkdir {DATA}/member; cp -r /srv/copy/wal {DATA}/member"
    )
    operator.juju.run("etcd/0", "pause")
    assert "paused" in operator.step(f"cp -r /srv/copy/* {DATA}/member")
    operator.juju.run("etcd/0", "resume")
    assert_lasts(operator, "copied")


def test_files_that_are_swapped_under_the_member_can_be_moved_back(operator):
    operator.shell(f"cp -a {DATA}/member {DATA}/../copy")
    operator.keys.put("state", "open")
    operator.shell(f"cd {DATA}; mv member ../moved; mv ../copy member")
    operator.wait_blocked("move them back")
    back = f"cd {DATA}; rm -r member; mv ../moved member"
    if operator.engine == "raftkv":
        with pytest.raises(KvClientError):
            operator.keys.put("state", "refused")
        operator.step(back)
    else:
        with pytest.raises(jubilant.TaskError, match="files that were moved"):
            operator.juju.run("etcd/0", "snapshot")
        operator.while_stopped(back)
        operator.juju.run("etcd/0", "resume")
    assert_lasts(operator, "open")


@pytest.mark.parametrize("folder", [f"{DATA}/member", "/var/lib/etcd-charm"])
def test_files_that_are_deleted_under_the_member_are_restored(operator, folder):
    back_up(operator)
    operator.step(f"rm -r {folder}")
    operator.wait_blocked(
        "run snapshot, then restore" if operator.engine == "raftkv" else "restore"
    )
    path, state = "/srv/backup.db", "saved"
    if operator.engine == "raftkv":  # its process has every write
        path, state = operator.juju.run("etcd/0", "snapshot").results["snapshot"]["path"], "later"
    operator.juju.run("etcd/0", "restore", {"path": path, "allow-revision-rollback": True})
    assert_lasts(operator, state)


def test_member_add_names_the_command_and_a_forced_start_works(operator):
    operator.keys.put("state", "forced")
    operator.step("ctl member add second --peer-urls=https://127.0.0.1:12380 || true")
    if operator.engine == "etcd":
        operator.wait_blocked(
            "an added member never started: run rebuild-cluster, then juju add-unit"
        )
    else:  # raftkvd gives it no vote before it has started
        operator.wait_reported("(next time use juju add-unit)")
    operator.while_stopped(f"echo 'force-new-cluster: true' >>{CONFIG}")
    operator.step("systemctl start $SERVICE")
    assert_lasts(operator, "forced")
    operator.wait_reported("(next time use rebuild-cluster)")
    assert "force-new-cluster" not in operator.shell(f"cat {CONFIG}")


def test_a_new_peer_url_is_reset_and_the_option_named(operator):
    before = operator.list_members()["etcd0"]
    operator.step(f"ctl member update {before['id']} --peer-urls=https://127.0.0.1:12380")
    operator.wait_reported("(next time use management_port or juju bind)")
    assert operator.list_members()["etcd0"] == before
    operator.step(
        f"sed -i 's/:2380/:12380/; s/:2379/:12379/' {CONFIG}; systemctl restart $SERVICE"
    )
    operator.wait_reported("(next time use juju config)")
    assert operator.list_members()["etcd0"] == before


def test_new_certificates_are_kept_aside_and_the_action_named(operator):
    operator.step(
        "cd /srv; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=mine -keyout server.key "
        "-out server.crt; cp server.key server.crt /etc/etcd/tls"
    )
    operator.wait_reported("(next time use rotate-certificates or a TLS provider)")
    operator.shell("cmp /srv/server.key /var/lib/etcd-charm/edited/server.key")
    operator.wait_healthy()
    assert operator.keys.put("state", "trusted")


def test_users_and_roles_stay_as_they_were_left(operator, tmp_path):
    for script in (
        "ctl user add mine --no-password; ctl role add mine; ctl user grant-role mine mine",
        "ctl role grant-permission all-keys read locks/ --prefix",
        "ctl user delete operator",
        "ctl auth disable",
    ):
        assert "healthy" in operator.step(script)
    operator.wait_reported("role all-keys has read on prefix 'locks/'")
    operator.wait_reported("auth was disabled")
    assert "Roles: mine" in operator.shell("ctl user get mine")
    with pytest.raises(KvClientError, match="permission denied"):
        operator.keys.get("state")
    assert "locked out" in operator.juju.run("etcd/0", "list-certificates").results["output"]
    assert Keys(operator.juju, tmp_path).put("state", "readmitted")


def test_a_lock_out_triggers_the_hook_that_records_it(operator):
    operator.juju.run("etcd/0", "generate-client-certificates", {"cn": "dave"})
    operator.shell("systemctl stop 'etcd-wake-*.timer'; ctl user delete dave")
    wait_for(lambda: "dave loses all access" in operator.juju.debug_log(limit=50), 30, "a hook")


def test_systemd_restarts_a_terminated_member_without_a_hook(operator):
    """No hook can run during `juju exec`."""
    restarts = operator.shell("""
        systemctl restart $SERVICE; kill $(systemctl show --value -p MainPID $SERVICE)
        until [ $(systemctl show --value -p NRestarts $SERVICE) != 0 ]; do sleep 0.2; done
        until systemctl is-active --quiet $SERVICE; do sleep 0.2; done
        systemctl show --value -p NRestarts $SERVICE""")
    assert restarts == "1"


def test_crashes_are_reported_after_the_recovery(operator):
    operator.shell("""for count in 1 2 3 4 5 6; do
        pid=$(systemctl show --value -p MainPID $SERVICE); kill -9 $pid
        while [ $(systemctl show --value -p MainPID $SERVICE) = $pid ]; do sleep 0.2; done
        until systemctl is-active --quiet $SERVICE; do sleep 0.2; done
    done""")
    assert "healthy" in operator.step("true")
    notes = operator.juju.status().apps["etcd"].app_status.message
    assert re.search(r"etcd/0 crashed repeatedly \d+ s ago", notes)
