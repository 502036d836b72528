"""What one unit cannot reach is not therefore dead, and what a person does during a restore stands."""

import time

import pytest

from kvclient import Client, ClientTLS, KvClientError
from tests.integration.etcd.by_hand import deploy
from tests.integration.etcd.stories import (
    CREDENTIALS,
    WRITE_INTERVAL_S,
    fetch_credentials,
    leader_of,
    list_endpoints,
)
from tests.kit.waiting import wait_for
from tests.kit.writer import ContinuousWriter

pytestmark = [pytest.mark.integration, pytest.mark.long]

BOTH_ENGINES = ["raftkv", pytest.param("etcd", marks=pytest.mark.weekly)]
CLOSE_PORTS = "ip rule {} ipproto tcp sport 2379-2380 blackhole"
"""The machine answers nobody at these ports, and still makes connections of its own."""
SPARED_S = 100
"""Longer than the option's minute and the Juju leader's next two probes."""
DELETE_AT_ONCE = """
until [ "$(ctl get marker --print-value-only 2>/dev/null)" = old ]; do sleep 0.05; done
ctl user delete alice
"""


@pytest.fixture(scope="module", params=BOTH_ENGINES)
def operator(request, tmp_path_factory):
    with deploy(request.param, 3, tmp_path_factory.mktemp("credentials")) as deployed:
        yield deployed


def read_message(operator):
    return operator.juju.status().apps["etcd"].app_status.message


def test_a_leader_that_is_cut_off_says_so_and_stops_no_majority(operator):
    juju, cluster_id = operator.juju, operator.read_cluster_id()
    status = juju.status()
    leader = leader_of(status)
    others = {name: one for name, one in status.apps["etcd"].units.items() if name != leader}
    routes = "\n".join(f"ip route {{0}} blackhole {one.public_address}" for one in others.values())
    endpoints = [f"https://{one.public_address}:2379" for one in others.values()]
    started = "systemctl show --property=InvocationID $SERVICE"
    before = [operator.shell(started, unit) for unit in others]
    operator.step(routes.format("add"), leader)
    operator.wait_reported(f"{leader} cannot reach the others, and a quorum serves on")
    assert "no quorum" not in read_message(operator)
    writer = ContinuousWriter(endpoints, operator.keys.tls, WRITE_INTERVAL_S)
    writer.start()
    try:
        juju.run(leader, "rebuild-cluster", {"confirm": cluster_id})
        operator.wait_reported("the cluster has a quorum, as seen from")
        state = "systemctl is-active $SERVICE || true"
        wait_for(lambda: operator.shell(state, leader) != "inactive", 60, "its member to start")
        writer.wait_acknowledged(5, timeout_s=60)
    finally:
        writer.stop()
    assert [operator.shell(started, unit) for unit in others] == before
    operator.step(routes.format("del"), leader)
    operator.wait_healthy()
    assert writer.lost(operator.keys.endpoints, operator.keys.tls) == []
    juju.run(leader, "rebuild-cluster", {"cancel": True})
    assert "called off" not in read_message(operator)


def test_a_user_that_is_deleted_as_soon_as_a_restored_cluster_answers_stays_deleted(
    operator, tmp_path
):
    juju, leader = operator.juju, leader_of(operator.juju.status())
    operator.keys.put("marker", "old")
    snapshot = juju.run(leader, "snapshot").results["snapshot"]["path"]
    operator.keys.put("marker", "new")
    logins = {}
    for name in ("alice", "bob"):
        (folder := tmp_path / name).mkdir()
        fetch_credentials(juju, folder, parameters={"cn": name})
        logins[name] = ClientTLS(*(str(folder / file) for file in CREDENTIALS))
    operator.shell(  # beside the hooks: a command of Juju's would wait for them
        f"{{ declare -f ctl; echo 'set -a; . /etc/etcd/environment'; cat; }} >/run/delete.sh <<'END'\n"
        f"{DELETE_AT_ONCE}END\nsystemd-run --unit=delete --remain-after-exit bash /run/delete.sh",
        leader,
    )
    is_etcd = juju.config("etcd")["engine"] == "etcd"  # Debian's cannot raise the revision
    juju.run(leader, "restore", {"path": snapshot, "allow-revision-rollback": is_etcd})
    operator.wait_reported("cluster ID changed")
    operator.wait_healthy()
    assert "alice deleted" in operator.shell("journalctl -u delete", leader)
    assert operator.shell("ctl user list").split() == ["bob", "operator", "root"]
    endpoints = list_endpoints(juju.status())
    with Client(endpoints, tls=logins["bob"]) as bob:
        assert bob.get("marker") == b"old"
    with Client(endpoints, tls=logins["alice"]) as alice, pytest.raises(KvClientError):
        alice.get("marker")


def test_only_a_member_that_the_raft_leader_does_not_hear_is_removed(operator):
    juju = operator.juju
    juju.add_unit("etcd")
    operator.count = 4
    leader = leader_of(operator.wait_healthy())
    unit = min({"etcd/0", "etcd/1"} - {leader})
    if operator.list_members(leader)[leader.replace("/", "")]["role"] != "leader":
        juju.run(leader, "transfer-leadership", {"to": leader})
    juju.config("etcd", {"remove-dead-members-after": "1m"})
    for fault, cure in (
        (CLOSE_PORTS.format("add"), CLOSE_PORTS.format("del")),
        ("systemctl stop $SERVICE", "systemctl start $SERVICE"),
    ):
        operator.shell(fault, unit)
        operator.step("true", leader)
        assert "3 of 4 members healthy" in read_message(operator)
        time.sleep(SPARED_S)  # the delay is the subject
        assert len(operator.list_members(leader)) == 4
        assert "dead" not in read_message(operator)
        operator.step(cure, unit)
        operator.wait_healthy()
    juju.cli("fault", "crash", unit)
    operator.wait_reported(f"removed as dead: {unit}")
