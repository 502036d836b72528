"""etcd's procedures for replacing a member and for restoring, performed by hand on three units."""

import pytest

from tests.integration.etcd.by_hand import CONFIG, DATA, deploy

pytestmark = [pytest.mark.integration, pytest.mark.weekly, pytest.mark.story]


@pytest.fixture(scope="module", params=["raftkv", "etcd"])
def operator(request, tmp_path_factory):
    with deploy(request.param, 3, tmp_path_factory.mktemp("credentials")) as deployed:
        yield deployed


def assert_consistent(operator, state):
    operator.wait_healthy()
    assert operator.keys.get("state") == state
    assert operator.juju.run("etcd/0", "check-consistency").results["consistent"] == "true"


def test_a_member_is_replaced(operator):
    operator.keys.put("state", "kept")
    former = operator.list_members()["etcd2"]
    operator.while_stopped(unit="etcd/2")
    operator.step(f"until ctl member remove {former['id']}; do sleep 1; done")
    operator.while_stopped(f"rm -r {DATA}/member", unit="etcd/2")
    operator.step(
        f"until ctl member add etcd2 --peer-urls={former['peer-urls']}; do sleep 1; done"
    )
    added = operator.list_members()[""]
    operator.start("etcd/2")
    assert_consistent(operator, "kept")
    assert operator.list_members()["etcd2"]["id"] == added["id"]


def test_a_removed_member_rejoins_and_the_command_is_named(operator):
    former = operator.list_members()["etcd1"]["id"]
    operator.step(f"until ctl member remove {former}; do sleep 1; done")
    operator.wait_reported("(only juju remove-unit lasts)")
    assert_consistent(operator, "kept")


def test_a_restore_on_one_unit_blocks_until_the_operator_chooses(operator):
    unit, cluster_id = "etcd/0", operator.read_cluster_id()
    operator.step("ctl snapshot save /srv/one.db", unit)
    operator.keys.put("state", "later")
    operator.while_stopped(
        f"mv {DATA} /srv/before", f"ctl snapshot restore /srv/one.db --data-dir {DATA}", unit=unit
    )
    operator.start(unit)
    for each in operator.units:
        operator.wait_blocked("two clusters", each)
    operator.while_stopped(f"mv {DATA} /srv/unwanted", unit=unit)
    operator.juju.run(unit, "resume")
    assert_consistent(operator, "later")
    assert operator.read_cluster_id() == cluster_id
    assert "cluster ID" not in operator.juju.status().apps["etcd"].app_status.message


def test_a_forced_start_does_not_cost_the_majority_its_later_writes(operator):
    stale, majority = "etcd/2", ("etcd/0", "etcd/1")
    operator.while_stopped(f"echo 'force-new-cluster: true' >>{CONFIG}", unit=stale)
    operator.step("until ctl put state unreplicated; do sleep 1; done")
    for unit in majority:
        operator.while_stopped(unit=unit)
    operator.step("systemctl start $SERVICE", stale)
    for unit in majority:
        operator.start(unit)
    for unit in majority:
        operator.wait_blocked("two clusters", unit)
    operator.while_stopped(f"mv {DATA} /srv/forced", unit=stale)
    operator.juju.run(stale, "resume")
    assert_consistent(operator, "unreplicated")


def test_a_restore_on_all_units_takes_effect_and_is_reported(operator, tmp_path):
    operator.keys.put("state", "saved")
    operator.step("cd /home/ubuntu; ctl snapshot save all.db; chown ubuntu all.db")
    operator.juju.scp("etcd/0:all.db", tmp_path / "all.db")
    operator.keys.put("state", "later")
    urls = {name: row["peer-urls"] for name, row in operator.list_members().items()}
    members = ",".join(f"{name}={url}" for name, url in urls.items())
    for unit in operator.units:
        operator.juju.scp(tmp_path / "all.db", f"{unit}:all.db")
        operator.while_stopped(unit=unit)
    for unit in operator.units:
        name = unit.replace("/", "")
        operator.while_stopped(
            f"ctl snapshot restore /home/ubuntu/all.db --data-dir /srv/restored --name {name} "
            f"--initial-cluster {members} --initial-advertise-peer-urls {urls[name]}",
            f"mv {DATA}/member /srv/old",
            f"mv /srv/restored/member {DATA}; chown -R etcd: {DATA}",
            unit=unit,
        )
    assert "healthy" not in operator.start("etcd/0")
    waiting = operator.shell("systemctl show --value -p Before $SERVICE").split()
    assert "multi-user.target" not in waiting, "a member without a quorum holds up the boot"
    operator.start("etcd/1")
    operator.start("etcd/2")
    assert_consistent(operator, "saved")
    operator.wait_reported("cluster ID changed")
