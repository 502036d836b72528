"""A status names the real cause, and only while it lasts."""

import shutil
from types import SimpleNamespace

import pytest

from etcd_charm.cluster.conditions import Code, Level
from etcd_charm.cluster.damage import Cause, Damage
from etcd_charm.cluster.facts import Claim, DataState, PeerUnit
from etcd_charm.cluster.manual_work import ManualWork
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.status import describe, describe_app
from etcd_charm.cluster.steps import BeginRepair, RestartMember, UpdateMember
from etcd_charm.reconcile.relations import bags
from etcd_charm.workload.engines.service import Service
from etcd_charm.workload.machine import host
from tests.kit.charm_facts import change_engine, make_engine
from tests.unit.etcd_charm.cluster.test_decisions import facts, member, url, view
from tests.unit.etcd_charm.workload.test_machine_steps import authorities, machine, paths

__all__ = ["authorities", "machine", "paths"]

RUNNING = facts().engine


def report(known):
    return describe(known, decide(known))


@pytest.mark.parametrize(
    ("restarts", "now_s", "level"),
    [(2, 1060, Level.ACTIVE), (9, 1059, Level.ACTIVE), (3, 1060, Level.BLOCKED)],
)
def test_a_minute_of_restarts_is_a_crash_loop_even_after_clean_exits(
    machine, monkeypatch, restarts, now_s, level
):
    monkeypatch.setattr("time.time", lambda: 1000)
    machine.count_restarts = iter([(1, False), (restarts, False)]).__next__
    first = machine.workload.inspect("token", None)
    assert not first.process.crashing_since_s
    machine.workload.record_samples(first, None)
    since_s = machine.workload.inspect("token", None).process.crashing_since_s
    engine = change_engine(RUNNING, crashing_since_s=since_s, crashes_s=(10, 20))
    assert report(facts(engine=engine, view=view(member(0)), now_s=now_s)).level is level


@pytest.mark.parametrize(("now_s", "level"), [(1020, Level.BLOCKED), (1030, Level.ACTIVE)])
def test_a_crash_loop_ends_when_the_next_crash_is_overdue(now_s, level):
    engine = change_engine(RUNNING, crashing_since_s=900, crashes_s=(970, 985, 1000))
    assert report(facts(engine=engine, view=view(member(0)), now_s=now_s)).level is level


@pytest.mark.parametrize(
    ("state", "text", "shown"),
    [
        ("start", "serving", "raftkvd does not start: no memory"),
        ("auto-restart", "reading the log", "raftkvd does not start: no memory"),
        ("start", "reading the log", "starting: reading the log"),
        ("running", "serving", ""),
        ("running", "receiving a snapshot: 40 %", "receiving a snapshot: 40 %"),
    ],
)
def test_only_a_starting_process_reports_progress(monkeypatch, state, text, shown):
    active = "active" if state == "running" else "activating"
    unit = f"ActiveState={active}\nSubState={state}\nStatusText={text}\nNRestarts=2"
    monkeypatch.setattr(
        host, "run_program", lambda words: unit if "show" in words else "no memory"
    )
    assert Service("raftkvd").read_start_progress() == shown


def test_a_repair_without_details_logs_no_empty_quotation(machine, caplog):
    machine.workload.execute(BeginRepair(255, Damage(Cause.EMPTY)), view(member(0)))
    assert "replacing member ff: its data is gone. The charm" in caplog.text


@pytest.mark.parametrize("is_reachable", [True, False])
def test_a_learner_shows_its_transfer(is_reachable):
    own = member(0, is_learner=True, is_reachable=is_reachable)
    cluster = view(own, member(1, applied_index=5000, db_size_bytes=300 << 20))
    assert report(facts(1, view=cluster)).message == "catching up as a learner: copying 300 MiB"
    engine = change_engine(RUNNING, start_progress="receiving a snapshot: 40 %")
    assert report(facts(1, view=cluster, engine=engine)).message.endswith("a snapshot: 40 %")


def test_a_fresh_unit_waits_for_the_founders_databag():
    known = facts(
        1,
        engine=make_engine(is_homeless=True),
        claim=Claim("etcd/1", "token"),
        peers=(PeerUnit("etcd/1", url(1)),),
    )
    assert (report(known).level, report(known).message) == (
        Level.WAITING,
        "waiting for the member of etcd/1",
    )


def test_the_clock_that_disagrees_with_all_others_is_suspected():
    odd = {"is_reachable": False, "has_untimely_certificate": True}
    one = report(facts(1, 2, view=view(member(0), member(1), member(2, **odd))))
    assert one.message.startswith("certificate of etcd2 expired or not yet valid: check its clock")
    both = report(facts(1, 2, view=view(member(0), member(1, **odd), member(2, **odd))))
    assert "check the clock of etcd/0, which says 1970-01-01 00:16 UTC" in both.message


def test_a_full_root_disk_is_named_beside_storage_with_room(machine, tmp_path, monkeypatch):
    (storage := tmp_path / "storage").mkdir()
    monkeypatch.setattr(
        shutil,
        "disk_usage",
        lambda path: SimpleNamespace(total=1 << 30, free=(path == storage) << 30),
    )
    engine = change_engine(RUNNING, disk=machine.data.read_disk(storage))
    assert report(facts(engine=engine, view=view(member(0)))).message.endswith(
        "1 member, root disk full"
    )
    failing = report(facts(engine=change_engine(engine, is_ready=False)))
    assert failing.message.startswith("root disk of etcd/0 full: make room")


@pytest.mark.parametrize("has_quorum", [True, False])
def test_a_member_without_its_address_skips_the_turn_only_without_a_quorum(has_quorum):
    cluster = view(member(0), member(1), member(2), has_quorum=has_quorum)
    engine = change_engine(RUNNING, has_lost_address=True)
    plan = decide(facts(1, 2, engine=engine, view=cluster, wanted="c2", peer_url=url(9)))
    assert plan.steps == (() if has_quorum else (RestartMember("c2"),))


@pytest.mark.parametrize(
    ("ids", "is_reported"), [(["7"], False), (["6", "7"], True), (["6", "", "7"], True)]
)
def test_every_change_of_the_cluster_id_is_reported(ids, is_reported, caplog):
    bag = {}
    for cluster_id in ids:
        bags.write_cluster_id(bag, cluster_id, 900)
    known = facts(
        view=view(member(0)), is_leader=True, cluster_id_change=bags.decode_id_change(bag)
    )
    assert (Code.CLUSTER_ID_CHANGED in describe_app(known, decide(known)).codes) == is_reported
    assert ("the cluster ID is now 7, and was 6" in caplog.text) == is_reported


def test_members_that_have_swapped_addresses_do_not_wait_for_each_other():
    peer = PeerUnit("etcd/1", url(0), member_id=101, reached=frozenset([url(1)]))

    def list_steps(own, other):
        cluster = view(member(0, peer_urls=(own,)), member(1, peer_urls=(other,)))
        return decide(facts(1, view=cluster, peers=(peer,), peer_url=url(1))).steps

    interim = "https://10.0.0.1:02380"
    assert list_steps(url(0), url(1)) == (UpdateMember(100, interim),)
    assert list_steps(interim, url(1)) == ()
    assert list_steps(interim, url(0)) == (UpdateMember(100, url(1)),)


@pytest.mark.parametrize(
    ("listed", "stopped_for", "is_kept"),
    [([2], (), True), ([1, 2], (), False), ([2], ("r1",), False)],
)
def test_a_majority_keeps_its_data_after_a_manual_forced_start(listed, stopped_for, is_kept):
    engine = change_engine(RUNNING, is_running=False, stopped_for=stopped_for)
    known = facts(1, 2, engine=engine, member_id=100, view=view(*map(member, listed)))
    assert (not decide(known).steps) == is_kept
    assert report(known).message.startswith("two clusters: etcd/0 etcd/1, and the rest") == is_kept


def test_members_that_have_all_lost_their_files_ask_for_a_snapshot():
    engine = change_engine(RUNNING, data=DataState.NEW, manual=ManualWork(has_lost_files=True))
    known = facts(1, 2, engine=engine, view=view(*map(member, range(3)), has_quorum=False))
    for shown in (report(known), describe_app(known, decide(known))):
        assert shown.level is Level.BLOCKED
        assert "run snapshot before a restart" in shown.message[:120]
