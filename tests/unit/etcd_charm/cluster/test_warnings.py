"""Warnings that come before clients or writes fail."""

import subprocess
from dataclasses import replace

import pytest
from ops import testing

from etcd_charm.cluster import usage
from etcd_charm.cluster.disk import Disk
from etcd_charm.cluster.facts import Facts
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.status import describe, describe_app
from etcd_charm.workload import space
from etcd_charm.workload.machine import charm_metrics, host
from etcd_charm.workload.machine.state import StateStore
from tests.kit.charm_facts import change_engine
from tests.unit.etcd_charm.cluster.test_decisions import facts, member, view
from tests.unit.etcd_charm.reconcile.actions.test_actions import run_action
from tests.unit.etcd_charm.workload.test_workload_files import paths

__all__ = ["paths"]

GIB = 1 << 30


def three(**engine) -> Facts:
    known = facts(1, 2, is_leader=True, view=view(member(0), member(1), member(2)))
    return replace(known, engine=change_engine(known.engine, **engine))


def app_message(known: Facts) -> str:
    return describe_app(known, decide(known)).message


def issue(b, state, **params):
    return b.run(b.context.on.action("generate-client-certificates", params=params), state)


def test_names_a_user_whose_last_certificate_expires_soon(bench):
    b = bench()
    b.engine.expires_in_days = 364
    state = issue(b, b.found(), cn="bob", **{"validity-days": 1})
    assert "client certificate of bob expires in " in state.app_status.message
    assert run_action(b, "list-certificates", state)["expires-in-days"] in {"0", "1"}
    state = issue(b, state, cn="bob")
    assert "client certificate" not in state.app_status.message
    assert run_action(b, "list-certificates", state)["expires-in-days"] == "364"


def test_a_second_server_rotation_names_the_users_that_it_would_cut_off(bench):
    b = bench()

    def rotate(state, **params):
        event = b.context.on.action("rotate-ca", params={"plane": "server", **params})
        state = b.run(event, state)
        warning = b.context.action_results["warning"]
        for _ in range(6):
            state = b.run(b.context.on.update_status(), state)
            b.engine.started_with = b.engine.fingerprint
        return state, warning

    state, warning = rotate(issue(b, issue(b, b.found(), cn="ann"), cn="bob"))
    assert "until the next rotation" in warning
    state = issue(b, state, cn="ann")
    with pytest.raises(testing.ActionFailed, match=r"nothing was rotated.*those of bob\. "):
        rotate(state)
    assert "lose access" in rotate(state, force=True)[1]
    assert "lose access" in rotate(issue(b, state, cn="bob"))[1]


@pytest.mark.parametrize(
    ("zones", "note"),
    [
        ("aab", ", but not the loss of zone a (2 members)"),
        ("aaa", ", but not the loss of zone a (3 members)"),
        ("abc", ""),
        (("", "", ""), ""),
    ],
)
def test_qualifies_the_tolerance_when_one_zone_holds_the_quorum(zones, note):
    known = three()
    peers = tuple(replace(p, zone=zone) for p, zone in zip(known.peers, zones[1:], strict=True))
    message = app_message(replace(known, zone=zones[0], peers=peers))
    assert message == f"3 members, tolerates 1 failure{note}"


def test_warnings_precede_the_zone_note():
    known = three()
    peers = tuple(replace(peer, zone="a", has_low_disk=True) for peer in known.peers)
    assert app_message(replace(known, zone="a", peers=peers)) == (
        "3 members, tolerates 1 failure, disk nearly full on etcd/1, etcd/2, "
        "does not tolerate the loss of zone a (3 members)"
    )


@pytest.mark.parametrize(
    ("found", "note"),
    [
        (usage.Usage(GIB), ""),
        (usage.Usage(GIB, GIB // 10), ""),
        (usage.Usage(GIB * 7 // 4), ", data uses 87 % of the quota"),
        (usage.Usage(GIB, GIB // 2), ", data uses 50 % of the quota and reaches it within 2 h"),
        (
            usage.Usage(is_history_short=True),
            ", history is shorter than configured, to fit the quota",
        ),
    ],
)
def test_warns_before_the_quota_stops_writes(found, note):
    known = three(usage=found)
    assert app_message(known) == f"3 members, tolerates 1 failure{note}"
    assert describe(known, decide(known)).message.endswith(f"with 3 members{note}")


def test_growth_is_a_trend_that_still_lasts(paths, monkeypatch):
    def measure(minute: int, size: int) -> int:
        monkeypatch.setattr("time.time", lambda: 10**9 + minute * 60)
        page = f"raftkv_live_data_bytes {size:e}\n".encode()
        part = StateStore(paths.memory).space
        usage = space.measure(part.load(), page, "raftkv")
        space.record(part, usage.live_bytes, 0, "raftkv")
        return usage.growth_bytes_per_hour

    sizes = (100, 200, 300, 400, 500, 500)
    assert [measure(5 * n, size) for n, size in enumerate(sizes)] == [0, 0, 0, 1200, 1200, 0]
    measure(200, 500)
    assert len(StateStore(paths.memory).space.load().live_sizes) == 1


def test_the_application_names_units_with_nearly_full_disks():
    known = three(disk=Disk(10 * GIB, GIB // 2))
    peers = (known.peers[0], replace(known.peers[1], has_low_disk=True))
    assert app_message(replace(known, peers=peers)).endswith("disk nearly full on etcd/0, etcd/2")


def test_a_scrape_reports_the_disk_and_each_user(paths):
    figures = charm_metrics.list_user_figures({"ann": 5, 'b"b': 7})
    host.write_file(paths.metrics, charm_metrics.render_page(figures), mode=0o644)
    paths.data.mkdir()
    command = ["/bin/sh", "-c", charm_metrics.render_script(paths)]
    page = subprocess.check_output(command, input="GET /\n\n", text=True)
    values = dict(line.split() for line in page.splitlines() if line.startswith("etcd_charm"))
    assert 0 < int(values[charm_metrics.DISK_FREE]) <= int(values[charm_metrics.DISK_SIZE])
    assert values[charm_metrics.CLIENT_CERTIFICATE + '{user="b\\"b"}'] == "7"
    assert page.count(f"# TYPE {charm_metrics.CLIENT_CERTIFICATE}") == 1
