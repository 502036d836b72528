"""Conditions: how they become a status, a timer, and the answer of `status-detail`."""

import json
import runpy

import pytest

from etcd_charm.cluster.code_aliases import ALIASES
from etcd_charm.cluster.conditions import RECHECK_S, Code, Level, render
from etcd_charm.cluster.disk import Disk
from etcd_charm.cluster.facts import DataState
from etcd_charm.cluster.schedule import choose_wake
from etcd_charm.cluster.steps import Waiting, WokenBy
from tests.kit.releases import RELEASES, unpack_release
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change

HEALTHY = Code.HEALTHY.report("cluster is healthy")
NOTE = Code.PLAIN_HTTP.report("plain http")
DEGRADED = Code.DEGRADED.report("cluster is degraded")
FULL = Code.WRITE_FAILED.report("disk full")


def test_notes_are_shown_while_there_is_no_problem():
    report = render([HEALTHY, NOTE])
    assert (report.level, report.message) == (Level.ACTIVE, "cluster is healthy, plain http")


def test_no_problem_hides_another_and_the_worst_comes_first():
    report = render([NOTE, DEGRADED, FULL])
    assert report.level is Level.BLOCKED
    assert report.message == "disk full: make room; cluster is degraded"
    assert report.codes == {Code.PLAIN_HTTP, Code.DEGRADED, Code.WRITE_FAILED}


def test_no_two_codes_are_the_same():
    """Members of an enumeration with equal values would be one."""
    assert len(Code.__members__) == len(Code)


def test_the_earliest_deadline_sets_the_timer():
    soon, late = Waiting("soon", WokenBy.TIMER, 5), Waiting("late", WokenBy.TIMER, 600)
    assert choose_wake([late, soon], [DEGRADED]) == soon
    assert choose_wake([late], [DEGRADED]).after_s == RECHECK_S


def test_only_a_unit_that_has_converged_goes_without_a_timer():
    assert choose_wake([], [HEALTHY, NOTE]) is None
    assert choose_wake([Waiting("its turn", WokenBy.PEER)], [HEALTHY]).after_s == RECHECK_S


def test_status_detail_lists_all_conditions_with_remedies(bench):
    b = bench()
    state = change(b.found(), config={"log-level": "loud"})
    b.engine.disk, b.engine.expires_in_days = Disk(1 << 30, 0), 2
    b.run(b.context.on.action("status-detail"), state)
    results = b.context.action_results
    rows = json.loads(results["json"])
    codes = {row["code"] for row in rows["unit"]}
    assert codes >= {"disk-full", "wrong-option", "certificate-expiring"}
    assert {row["code"] for row in rows["app"]} == {"writes-fail", "wrong-option"}
    assert all(row["remedy"] for row in rows["unit"])
    assert results["unit"].startswith("blocked [disk-full] data disk full: 0 MiB free\n  Free")


def test_status_detail_lists_the_earlier_code_as_an_alias(bench):
    b = bench()
    state = b.found()
    b.engine.data, b.engine.is_running = DataState.NEW, False
    b.run(b.context.on.action("status-detail"), state)
    row, alias = json.loads(b.context.action_results["json"])["unit"]
    assert alias == {**row, "code": "data-lost", "alias-of": "bootstrap-lost"}
    assert "blocked [data-lost] " in b.context.action_results["unit"]


@pytest.mark.parametrize("release", RELEASES[RELEASES.index("6cec0a17") :])
def test_every_released_code_still_exists(release, tmp_path):
    file = "src/etcd_charm/cluster/conditions.py"
    if not unpack_release(release, tmp_path, file):
        pytest.skip(f"this clone has no commit {release}")
    released = set(map(str, runpy.run_path(str(tmp_path / file))["Code"]))
    assert released <= {*map(str, Code), *ALIASES.values()}
