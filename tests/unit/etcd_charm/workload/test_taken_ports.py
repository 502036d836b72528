"""A port that another program has: named before a member restarts, and when one does not start."""

import pwd
import socket
import time

import pytest
from ops import testing

from etcd_charm.cluster.facts import DataState
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.status import describe
from etcd_charm.cluster.steps import RestartMember
from etcd_charm.workload.engines.interface import Addresses
from etcd_charm.workload.engines.service import Service
from etcd_charm.workload.machine import charm_metrics, host
from etcd_charm.workload.machine.listeners import find_taken
from tests.kit.charm_facts import make_engine
from tests.unit.etcd_charm.cluster.test_decisions import facts, member, view
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change
from tests.unit.etcd_charm.workload.test_workload_files import paths

__all__ = ["paths"]

HEAD = (
    "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout\n"
)
ENGINE_UID = 998
ADDRESSES = Addresses(
    "a", "b", peer_bind="fd00::1", client_bind="10.0.0.2", applications_bind="10.0.0.3"
)
BOUND = Settings(bind_to_all_interfaces=False)


@pytest.fixture
def tables(tmp_path, monkeypatch):
    """Write a kernel's tables: an address with a port, the state, and whose socket it is."""
    user = pwd.struct_passwd(("etcd", "x", ENGINE_UID, ENGINE_UID, "", "/", "/bin/false"))
    monkeypatch.setattr(pwd, "getpwnam", lambda _: user)

    def write(*rows):
        lines = [
            f"   0: {address} 00000000:0000 {state} 0:0 00:00 0 {uid} 0 1 1\n"
            for address, state, uid in rows
        ]
        (tmp_path / "tcp").write_text(HEAD + "".join(lines))
        return tmp_path

    return write


@pytest.mark.parametrize(
    ("row", "settings", "options"),
    [
        (("00000000:1F90", "0A", 0), Settings(client_port=8080), ["port"]),
        (("0100007F:1F90", "0A", 0), Settings(peer_port=8080), ["management_port"]),
        (("00000000:238C", "0A", 33), Settings(metrics_port=9100), ["metrics-port"]),
        (("0500000A:238C", "0A", 33), Settings(metrics_port=9100), []),
        (("00000000:0FA1", "0A", 33), Settings(legacy_port=4001), ["legacy-port"]),
        (("00000000:1F90", "0A", ENGINE_UID), Settings(client_port=8080), []),
        (("00000000:1F90", "01", 0), Settings(client_port=8080), []),
        (("0500000A:1F90", "0A", 0), Settings(client_port=8080), ["port"]),
        (("0500000A:094B", "0A", 0), BOUND, []),
        (("0200000A:094B", "0A", 0), BOUND, ["port"]),
        (("0300000A:094B", "0A", 0), BOUND, ["port"]),
        (("0100007F:094B", "0A", 0), BOUND, ["port"]),
        (("0100007F:094C", "0A", 0), BOUND, []),
        (("0200000A:094C", "0A", 0), BOUND, []),
        (("000000FD000000000000000001000000:094C", "0A", 0), BOUND, ["management_port"]),
        (("00000000000000000000000000000000:094C", "0A", 0), BOUND, ["management_port"]),
        (("0000000000000000FFFF00000100007F:094D", "0A", 0), Settings(), ["metrics-port"]),
        (("0000000000000000FFFF000000000000:094D", "0A", 0), Settings(), ["metrics-port"]),
        (("00000000000000000000000001000000:094D", "0A", 0), Settings(), []),
    ],
)
def test_a_port_counts_if_another_program_listens_where_the_engine_would(
    tables, row, settings, options
):
    assert [found.option for found in find_taken(settings, ADDRESSES, 0, tables(row))] == options


def test_the_kernel_of_this_machine_is_understood():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        settings = Settings(metrics_port=listener.getsockname()[1])
        assert [found.option for found in find_taken(settings, ADDRESSES, 0)] == ["metrics-port"]


def test_a_member_keeps_its_port_where_the_new_one_is_taken(bench):
    b = bench()
    state = b.found()
    b.engine.taken_ports = {8080}
    steps = len(b.engine.steps)
    state = b.run(b.context.on.config_changed(), change(state, config={"port": 8080}))
    assert state.unit_status == testing.BlockedStatus(
        "wrong option port: taken (the cluster keeps running with its former settings)"
    )
    assert len(b.engine.steps) == steps
    assert b.engine.prepared[-1].settings.client_port == 2379
    b.engine.taken_ports = set()
    b.run(b.context.on.update_status(), state)
    assert isinstance(b.engine.steps[-1], RestartMember)


def test_the_charms_own_page_makes_way_for_the_engine(paths, monkeypatch):
    monkeypatch.setattr(host, "run_program", lambda *_, **__: "")
    charm_metrics.keep_page(paths, "etcd/0", 2382, {})
    assert charm_metrics.read_port(paths) == 2382
    charm_metrics.make_way(paths, "etcd/0", {2379, 2381})
    assert charm_metrics.read_port(paths) == 2382
    charm_metrics.make_way(paths, "etcd/0", {2379, 2382})
    assert charm_metrics.read_port(paths) == 0


@pytest.mark.parametrize(
    ("properties", "text"),
    [
        ("ActiveState=active\nStatusText=serving\nNRestarts=3", ""),
        ("ActiveState=activating\nStatusText=reading 40 %\nNRestarts=1", "starting: reading 40 %"),
        ("ActiveState=activating\nStatusText=\nNRestarts=0", ""),
        (
            "ActiveState=activating\nStatusText=\nNRestarts=4",
            "raftkvd does not start: port in use",
        ),
        ("ActiveState=failed\nStatusText=\nNRestarts=0", "raftkvd does not start: port in use"),
    ],
)
def test_an_engine_that_does_not_start_says_why(monkeypatch, properties, text):
    answers = {"systemctl": properties, "journalctl": "port in use\n"}
    monkeypatch.setattr(host, "run_program", lambda words: answers[words[0]])
    assert Service("raftkvd").read_start_progress() == text


@pytest.mark.parametrize(
    ("log", "words"),
    [
        ("", "see journalctl -u etcd-member"),
        ("starting\n7\n", "7"),
        ('{"level":"fatal","caller":"a.go:7","msg":"invalid downgrade"}', "invalid downgrade"),
        ('{"msg":"failed","error":"port in use"}', "failed: port in use"),
        ("panic: old\npanic: new\n\ngoroutine 9:\nrun()\n\tschedule.go:70 +0x165\n", "panic: new"),
        ("run()\n\tschedule.go:70 +0x165\n", "see journalctl -u etcd-member"),
    ],
)
def test_the_reason_is_found_in_the_log_of_etcd(monkeypatch, log, words):
    monkeypatch.setattr(host, "run_program", lambda _: log)
    assert Service("etcd-member").read_last_words() == words


@pytest.mark.parametrize(("job", "is_ready"), [("", False), ("7", True)])
def test_no_hook_waits_for_an_engine_that_has_ended(monkeypatch, job, is_ready):
    answers = iter([f"ActiveState=inactive\nJob={job}"] * 2 + ["ActiveState=active"])
    monkeypatch.setattr(host, "run_program", lambda _: next(answers))
    monkeypatch.setattr(time, "sleep", lambda _: None)
    assert Service("etcd-member").wait_ready(float("inf")) is is_ready


def test_the_status_of_its_unit_has_the_reason():
    silent = member(0, is_reachable=False)
    engine = make_engine(is_running=True, data=DataState.OURS, start_progress="no port")
    known = facts(1, 2, view=view(silent, member(1), member(2)), engine=engine)
    assert describe(known, decide(known)).message.startswith(
        "no port; cluster is degraded: 2 of 3"
    )


def test_an_action_does_not_hide_what_blocks_the_unit(bench):
    b = bench()
    state = b.found()
    b.engine.lacks = "the resource etcd is damaged"
    for event in (b.context.on.config_changed(), b.context.on.action("members")):
        state = b.run(event, state)
        assert state.unit_status == testing.BlockedStatus(b.engine.lacks)
    b.engine.lacks = ""
    for event in (b.context.on.config_changed(), b.context.on.action("members")):
        state = b.run(event, state)
        assert isinstance(state.unit_status, testing.ActiveStatus)
