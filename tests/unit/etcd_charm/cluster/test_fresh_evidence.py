"""What one unit cannot reach is not therefore dead, and a status names the cause that the unit can see."""

import errno
import os
from dataclasses import replace
from types import SimpleNamespace

import pytest

from etcd_charm.cluster import isolation
from etcd_charm.cluster.conditions import Code, Level
from etcd_charm.cluster.crashes import Kill
from etcd_charm.cluster.facts import NO_MEMBER, DataState, UnitName
from etcd_charm.cluster.manual_work import ManualStop, ManualWork, Withdrawal, find_withdrawal
from etcd_charm.cluster.members import dead
from etcd_charm.cluster.operations.rebuild.decisions import ELECTION_S, publish_step
from etcd_charm.cluster.operations.rebuild.state import Phase, Rebuild, RebuildStep
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.status import describe, describe_app
from etcd_charm.cluster.steps import RemoveMember, StopForRebuild
from etcd_charm.reconcile.relations import operations
from etcd_charm.workload import member_metrics
from etcd_charm.workload.admin import Admin
from tests.kit.charm_facts import change_engine, change_facts
from tests.unit.etcd_charm.cluster.test_decisions import facts, member, view
from tests.unit.etcd_charm.workload.test_machine_steps import authorities, machine, paths

__all__ = ["authorities", "machine", "paths"]

RUNNING = facts().engine
WHOLE = view(member(0), member(1), member(2))
ELECTING = replace(WHOLE, has_quorum=False, leader_id=NO_MEMBER)
ALONE = replace(ELECTING, members=(member(0), *(member(n, is_reachable=False) for n in (1, 2))))
ORDER = Rebuild("r1", ordered_s=990)


def change_peer(known, **changes):
    return replace(known, peers=(replace(known.peers[0], **changes), *known.peers[1:]))


def report(known):
    return describe(known, decide(known))


@pytest.mark.parametrize(
    ("asked_s", "code"),
    [(0, Code.NO_QUORUM), (900, Code.ISOLATED), (1000 - isolation.FRESH_S, Code.NO_QUORUM)],
)
def test_only_a_fresh_answer_says_that_this_unit_is_cut_off(asked_s, code):
    known = change_peer(
        facts(1, 2, view=ALONE, is_leader=True), quorum_answers={"etcd/0": asked_s}
    )
    for shown in (report(known), describe_app(known, decide(known))):
        assert shown.codes & {Code.ISOLATED, Code.NO_QUORUM} == {code}


def test_a_unit_asks_once_a_minute_and_only_without_a_majority():
    alone = facts(1, 2, view=ALONE)
    asked = [
        isolation.choose_question(change_facts(alone, quorum_asked_s=s)) for s in (0, 950, 940)
    ]
    assert asked == [1000, 950, 1000]
    for seen in (WHOLE, ELECTING, None):
        assert not isolation.choose_question(change_facts(alone, view=seen, quorum_asked_s=950))


@pytest.mark.parametrize(("seen", "answers"), [(WHOLE, {"etcd/1": 7}), (ALONE, {}), (None, {})])
def test_only_a_unit_with_a_quorum_answers(seen, answers):
    assert isolation.list_answers(change_peer(facts(1, 2, view=seen), quorum_asked_s=7)) == answers


@pytest.mark.parametrize(
    ("seen", "since_s", "order", "stops"),
    [
        (WHOLE, 0, ORDER, False),
        (ELECTING, 0, ORDER, False),
        (ELECTING, 1000 - ELECTION_S, ORDER, True),
        (ALONE, 0, ORDER, True),
        (None, 0, ORDER, True),
        (replace(WHOLE, cluster_id=8), 0, ORDER, True),
        (WHOLE, 0, replace(ORDER, unit=UnitName("etcd/1")), True),
    ],
)
def test_a_member_stops_for_a_rebuild_only_without_a_quorum(seen, since_s, order, stops):
    engine = change_engine(RUNNING, no_quorum_since_s=since_s)
    plan = decide(facts(1, 2, view=seen, engine=engine, rebuild=order))
    assert plan.steps == ((StopForRebuild("r1"),) if stops else ())


def test_a_refusal_is_no_step_to_an_earlier_charm():
    bag = operations.encode_rebuild_step(publish_step(facts(1, 2, view=WHOLE, rebuild=ORDER)))
    assert bag == {"rebuild-step": "", "rebuild-refused": "r1"}


@pytest.mark.parametrize(("refused", "ends"), [("r1", True), ("r0", False)])
def test_only_a_refusal_of_this_rebuild_calls_it_off(refused, ends):
    known = facts(1, 2, view=ALONE, rebuild=ORDER, is_leader=True)
    app = decide(change_peer(known, rebuild_step=RebuildStep(refused, Phase.REFUSED))).app
    assert app.ends_rebuild == ends
    after = change_facts(known, rebuild=None, rebuild_failure=app.rebuild_failure)
    text = "rebuild called off 0 s ago: the cluster has a quorum, as seen from etcd/1"
    assert (text in describe_app(after, decide(after)).message) == ends


@pytest.mark.parametrize(("age_s", "keeps"), [(5, True), (60, False)])
def test_a_rebuild_overrides_only_a_stop_that_came_before_it(age_s, keeps):
    manual = ManualWork(ManualStop(idle_s=age_s, age_s=age_s))
    engine = change_engine(RUNNING, is_running=False, manual=manual)
    plan = decide(facts(1, 2, engine=engine, rebuild=ORDER))
    assert plan.steps == (StopForRebuild("r1", keeps_manual_stop=keeps),)


@pytest.mark.parametrize(
    ("mark_s", "silent_s", "is_removed"),
    [(0, 59, False), (0, 60, True), (5, 960, False), (10**10, 1020, True)],
)
def test_the_mark_of_a_manual_stop_expires_by_the_leaders_clock(mark_s, silent_s, is_removed):
    known = facts(
        *(1, 2, 3),
        view=view(member(0), member(1, is_reachable=False), member(2), member(3)),
        settings=Settings(dead_after_s=60),
        is_leader=True,
        dead_units=frozenset({"etcd/1"}),
        silent_since_s={"etcd/1": 1000 - silent_s},
    )
    steps = decide(change_peer(known, is_paused=False, stopped_by_hand_s=mark_s)).steps
    assert any(isinstance(step, RemoveMember) for step in steps) == is_removed
    if mark_s:  # its status has arrived, and its databag has not
        late = replace(
            change_peer(known, is_paused=False), units_in_maintenance=frozenset({"etcd/1"})
        )
        assert decide(late).steps == steps


@pytest.mark.parametrize(
    ("idle_s", "published_s", "mark_s"),
    [(10, 0, 990), (10, 989, 989), (10, 500, 990), (900, 100, 0)],
)
def test_a_mark_follows_the_last_change_by_hand(idle_s, published_s, mark_s):
    engine = change_engine(RUNNING, manual=ManualWork(ManualStop(idle_s)))
    assert dead.choose_stop_mark(facts(engine=engine, stopped_by_hand_s=published_s)) == mark_s


@pytest.mark.parametrize(("later", "lost"), [("1e+06", {102}), ("1.000042e+06", set())])
def test_a_member_that_the_raft_leader_hears_is_not_disconnected(paths, monkeypatch, later, lost):
    page = (
        'etcd_server_is_leader 1\netcd_network_active_peers{Local="64",Remote="65"} 1\n'
        'etcd_network_peer_received_bytes_total{From="66"} %s\n'
    )
    pages = iter((page % "1e+06", page % later))
    monkeypatch.setattr(member_metrics, "fetch", lambda *_: next(pages).encode())
    assert Admin(paths).list_disconnected(WHOLE, 0) == lost


@pytest.mark.parametrize(
    ("end", "limit_bytes", "words"),
    [
        (
            "oom-kill KILL",
            200 << 20,
            "OOM killer ends its member: raise memory-limit, which is 200M",
        ),
        ("signal KILL", 0, "probably for lack of memory (see dmesg): free or add memory"),
        ("exit-code 1", 200 << 20, ""),
        ("timeout KILL", 0, ""),
    ],
)
def test_a_member_that_keeps_being_killed_names_memory(machine, paths, end, limit_bytes, words):
    paths.last_stop.parent.mkdir(parents=True, exist_ok=True)
    paths.last_stop.write_text(f"{end}\n")
    killed_by = machine.workload.inspect("token", None).process.killed_by
    engine = change_engine(RUNNING, is_ready=False, is_crashing=True, killed_by=killed_by)
    shown = report(facts(engine=engine, settings=Settings(memory_limit_bytes=limit_bytes)))
    assert (Code.OUT_OF_MEMORY in shown.codes) == bool(words)
    assert words in shown.message
    once = change_engine(RUNNING, killed_by=killed_by, crashes_s=(999,))
    assert report(facts(engine=once, view=view(member(0)))).level is Level.ACTIVE


@pytest.mark.parametrize(
    ("killed_by", "looping_s", "level"),
    [
        (Kill.SIGNAL, 9, Level.ACTIVE),
        (Kill.SIGNAL, 90, Level.BLOCKED),
        (Kill.OUT_OF_MEMORY, 9, Level.BLOCKED),
    ],
)
def test_a_short_run_of_kills_does_not_block_a_member_that_serves(killed_by, looping_s, level):
    engine = change_engine(
        RUNNING, killed_by=killed_by, crashes_s=(993, 996, 999), crashing_since_s=1000 - looping_s
    )
    shown = report(facts(engine=engine, view=view(member(0)), now_s=1000))
    assert shown.level is level
    assert "memory" in shown.message


def test_a_wrong_clock_is_named_although_no_member_answers(bench):
    b = bench()
    state = b.found()
    b.engine.cluster, b.engine.untimely = None, {b.engine.prepared[-1].client_url}
    status = b.run(b.context.on.update_status(), state).unit_status
    assert status.name == "blocked"
    assert "expired or not yet valid: check the clock of etcd/0, which says" in status.message


def test_a_root_disk_without_inodes_is_full(machine, tmp_path, monkeypatch):
    (storage := tmp_path / "storage").mkdir()
    monkeypatch.setattr(
        "shutil.disk_usage", lambda _: SimpleNamespace(total=1 << 40, free=1 << 39)
    )
    monkeypatch.setattr(
        os,
        "statvfs",
        lambda path: SimpleNamespace(f_flag=0, f_files=99, f_favail=99 * (path == storage)),
    )
    engine = change_engine(RUNNING, data=DataState.OURS, disk=machine.data.read_disk(storage))
    assert report(facts(engine=engine, view=view(member(0)))).message.endswith("root disk full")


@pytest.mark.parametrize(
    ("number", "text", "found"),
    [
        (errno.ESTALE, "any words", Withdrawal.MOVED),
        (errno.EIO, "any words", Withdrawal.OVERWRITTEN),
        (0, "files moved: member/wal is gone", Withdrawal.MOVED),
        (0, "files moved: member/wal/1.wal was overwritten", Withdrawal.OVERWRITTEN),
        (0, "serving", None),
    ],
)
def test_the_engines_code_decides_and_the_words_of_an_older_one(number, text, found):
    assert find_withdrawal(str(number), text) is found
