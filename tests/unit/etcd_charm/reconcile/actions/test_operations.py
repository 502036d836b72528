"""Actions on members and their upkeep: what they do, and what they refuse with which words."""

import errno
import json
from dataclasses import replace

import pytest
from ops import testing

from etcd_charm.cluster.disk import Disk
from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import DataState, MemberId, StandbyView
from etcd_charm.cluster.operations.rebuild.state import LogPosition
from etcd_charm.cluster.operations.rebuild.state import Phase as RebuildPhase
from etcd_charm.cluster.steps import ForceAlone, StopForRebuild, StopMember
from etcd_charm.reconcile.relations import bags
from tests.unit.etcd_charm.conftest import app_bag, peer_bag
from tests.unit.etcd_charm.reconcile.actions.test_actions import run_action
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change, with_peers

THREE = {"etcd/0": "active", "etcd/1": "active", "etcd/2": "active"}


def with_three(bench):
    b = bench(units=dict(THREE))
    state = b.found()
    b.engine.cluster.found("etcd1", "https://10.0.0.1:2380")
    b.engine.cluster.found("etcd2", "https://10.0.0.2:2380")
    return b, state


def silence(b, *names):
    for member in b.engine.cluster.members.values():
        member.is_running = member.name not in names


def test_members_are_listed_for_people_and_programs(bench):
    b, state = with_three(bench)
    results = run_action(b, "members", state)
    assert len(results["output"].splitlines()) == 3
    rows = json.loads(results["members"])
    assert [row["role"] for row in rows] == ["leader", "voter", "voter"]
    assert {row["state"] for row in rows} == {"healthy"}


def test_a_member_of_a_unit_that_stays_is_not_removed(bench):
    b, state = with_three(bench)
    with pytest.raises(testing.ActionFailed, match="juju remove-unit etcd/1"):
        run_action(b, "remove-member", state, member="etcd1")


def test_a_member_without_a_unit_is_removed_by_name_or_id(bench):
    b, state = with_three(bench)
    added = b.engine.cluster.found("by-hand", "https://10.9.9.9:2380")
    run_action(b, "remove-member", state, member=f"{added:x}")
    assert added not in b.engine.cluster.members


def test_a_removal_that_costs_the_majority_is_refused(bench):
    b, state = with_three(bench)
    b.engine.cluster.found("by-hand", "https://10.9.9.9:2380")
    silence(b, "etcd2")
    b.goal_state.units.pop("etcd/2")
    b.engine.cluster.found("another", "https://10.9.9.8:2380")
    silence(b, "etcd2", "another")
    with pytest.raises(testing.ActionFailed, match="no majority"):
        run_action(b, "remove-member", state, member="by-hand")


def test_leadership_goes_where_it_is_asked_to(bench):
    b, state = with_three(bench)
    results = run_action(b, "transfer-leadership", state, to="etcd/2")
    assert results["output"] == "etcd2 leads instead of etcd0"
    assert b.engine.cluster.history[-1].startswith("lead ")


def test_leadership_does_not_go_to_who_does_not_answer(bench):
    b, state = with_three(bench)
    silence(b, "etcd2")
    with pytest.raises(testing.ActionFailed, match="etcd2 cannot lead"):
        run_action(b, "transfer-leadership", state, to="etcd2")


def test_pause_stops_until_resume(bench):
    b, state = with_three(bench)
    run_action(b, "pause", state)
    assert StopMember() in b.engine.steps
    assert not b.engine.is_running
    state = b.run(b.context.on.update_status(), state)
    assert state.unit_status == testing.MaintenanceStatus("paused: run the action resume")
    assert not b.engine.is_running
    run_action(b, "resume", state)
    assert b.engine.is_running


@pytest.mark.parametrize("data", [DataState.DETACHED, DataState.UNMOUNTED])
def test_a_member_that_runs_without_its_storage_pauses_by_force_only(bench, data):
    b, state = with_three(bench)
    b.engine.data = data
    with pytest.raises(testing.ActionFailed, match="could not start again"):
        run_action(b, "pause", state)
    assert b.engine.is_running
    run_action(b, "pause", state, force=True)
    assert not b.engine.is_running


def follow_wakes(b, state):
    """Run a few hooks, each of which only a timer of the one before brings about."""
    for _ in range(5):
        b.engine.wakes.clear()
        state = b.run(b.context.on.update_status(), state)
        if not b.engine.wakes:
            break
    return state


def test_a_paused_leader_lets_a_related_application_in(bench):
    b, state = with_three(bench)
    run_action(b, "pause", state)
    consumer = testing.Relation("db", remote_app_name="app")
    state = follow_wakes(b, change(state, relations={*state.relations, consumer}))
    assert [user.name for user in b.engine.access[-1].users] == [f"db-app-{consumer.id}"]
    assert "client_cert" in state.get_relation(consumer.id).local_unit_data
    assert state.unit_status == testing.MaintenanceStatus("paused: run the action resume")
    assert not b.engine.is_running


@pytest.mark.parametrize("data", [DataState.DETACHED, DataState.UNMOUNTED])
def test_a_leader_without_storage_lets_a_related_application_in(bench, data):
    b, state = with_three(bench)
    state = b.run(b.context.on.update_status(), state)
    b.engine.stop()
    b.engine.data = data
    consumer = testing.Relation("db", remote_app_name="app")
    state = follow_wakes(b, change(state, relations={*state.relations, consumer}))
    assert "client_cert" in state.get_relation(consumer.id).local_unit_data
    assert isinstance(state.unit_status, testing.BlockedStatus)
    assert not b.engine.is_running


def test_a_paused_leader_switches_auth(bench):
    b, state = with_three(bench)
    run_action(b, "pause", state)
    for is_enabled in (False, True):
        state = follow_wakes(b, change(state, config={"auth-enabled": is_enabled}))
        assert b.engine.access[-1].is_enabled == is_enabled
    assert not b.engine.is_running


@pytest.mark.parametrize("is_over", [False, True])
def test_a_pause_that_another_one_overtakes_stops_nothing(bench, is_over):
    def overtake():
        if not is_over:
            raise Retry("another pause is under way")
        silence(b, "etcd1")

    b, state = with_three(bench)
    b.engine.during_reservation = overtake
    with pytest.raises(testing.ActionFailed, match="not all healthy" if is_over else "under way"):
        run_action(b, "pause", state)
    assert StopMember() not in b.engine.steps
    run_action(b, "pause", state, force=True)
    assert b.engine.store.member.load().paused


@pytest.mark.parametrize(
    ("life", "wish", "reason"), [("dying", "", "leaving"), ("active", "c2", "about to restart")]
)
def test_no_member_pauses_while_another_is_about_to_stop(bench, life, wish, reason):
    b, state = with_three(bench)
    b.goal_state.units["etcd/1"] = life
    state = change(state, relations=with_peers(state, {1: {bags.RESTART: wish}}))
    with pytest.raises(testing.ActionFailed, match=f"etcd/1 is {reason}"):
        run_action(b, "pause", state)
    assert StopMember() not in b.engine.steps


@pytest.mark.parametrize(("rival", "waits"), [("etcd/0", False), ("etcd/2", True)])
def test_without_a_reservation_the_status_of_another_pause_stops_this_one(bench, rival, waits):
    b = bench(unit_id=1, units=dict(THREE))
    state = b.found()
    for number in (0, 2):
        b.engine.cluster.found(f"etcd{number}", f"https://10.0.1.{number}:2380")
    b.goal_state.units[rival] = "maintenance"
    with pytest.raises(testing.ActionFailed, match=f"{rival} is in maintenance") as refusal:
        run_action(b, "pause", state)
    assert StopMember() not in b.engine.steps
    assert bool(b.engine.rests) == waits
    assert testing.MaintenanceStatus("pausing") in b.context.unit_status_history
    assert refusal.value.state.unit_status.name == "active"


def test_a_pause_goes_on_once_its_rival_has_given_way(bench):
    b, state = with_three(bench)
    b.goal_state.units |= {"etcd/1": "maintenance", "etcd/3": "maintenance"}  # the last installs
    b.engine.during_rest = lambda: b.goal_state.units.update(THREE)
    run_action(b, "pause", state)
    assert b.engine.rests == 1
    assert b.engine.store.member.load().paused


def test_of_two_units_that_pause_at_once_one_runs_again(bench):
    """Each found the other healthy when it began."""
    b, state = with_three(bench)
    b.engine.during_stop = lambda: silence(b, "etcd0", "etcd1")
    with pytest.raises(testing.ActionFailed, match="not paused: another member stopped"):
        run_action(b, "pause", state)
    assert b.engine.is_running
    assert not b.engine.store.member.load().paused


def test_a_unit_whose_disk_fails_does_not_pause_after_it_said_no(bench, monkeypatch):
    def fail(*_):
        raise OSError(errno.EIO, "Input/output error")

    b, state = with_three(bench)
    with monkeypatch.context() as patch:
        patch.setattr(b.engine, "prepare", fail)
        with pytest.raises(testing.ActionFailed, match="Input/output error"):
            run_action(b, "pause", state)
    assert not b.engine.store.member.load().paused


def cut_short(*_, **__):
    raise KeyboardInterrupt


@pytest.mark.parametrize("moment", ["prepare", "during_stop"])
def test_no_hook_carries_out_a_pause_that_was_cut_short(bench, monkeypatch, moment):
    """By then another member may be paused."""
    b, state = with_three(bench)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(b.engine, moment, cut_short)
        run_action(b, "pause", state)
    b.run(b.context.on.update_status(), state)
    assert b.engine.is_running


def test_a_member_that_is_said_to_be_paused_already_does_not_run(bench):
    b, state = with_three(bench)
    b.engine.store.member.change(paused=True)
    assert run_action(b, "pause", state)["output"] == "paused already"
    assert not b.engine.is_running


def test_a_member_runs_again_if_its_pause_cannot_be_remembered(bench, monkeypatch):
    def fail(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    def fill_disk():
        monkeypatch.setattr(b.engine.store, "save", fail)
        monkeypatch.setattr(b.engine, "prepare", fail)

    b, state = with_three(bench)
    b.engine.during_stop = fill_disk
    with pytest.raises(testing.ActionFailed, match=r"not paused: .* No space"):
        run_action(b, "pause", state)
    assert b.engine.is_running


@pytest.mark.parametrize("action", ["resume", "rotate-certificates"])
def test_a_hook_follows_an_action_that_was_cut_short(bench, monkeypatch, action):
    b, state = with_three(bench)
    run_action(b, "pause", state)
    b.engine.wakes.clear()
    monkeypatch.setattr(b.engine.store, "save", cut_short)
    with pytest.raises(KeyboardInterrupt):
        run_action(b, action, state)
    assert b.engine.wakes


def test_pause_is_refused_where_the_cluster_cannot_spare_it(bench):
    b, state = with_three(bench)
    silence(b, "etcd1")
    with pytest.raises(testing.ActionFailed, match="force=true"):
        run_action(b, "pause", state)
    assert b.engine.is_running
    alone = bench()
    with pytest.raises(testing.ActionFailed, match="force=true"):
        run_action(alone, "pause", alone.found())
    pair = bench()
    state = pair.found()
    pair.engine.cluster.found("etcd1", "https://10.0.0.1:2380")
    with pytest.raises(testing.ActionFailed, match="1 of 2 members are no quorum"):
        run_action(pair, "pause", state)


def test_what_an_action_saw_is_looked_at_again(bench):
    b, state = with_three(bench)
    silence(b, "etcd1")
    b.engine.wakes.clear()
    with pytest.raises(testing.ActionFailed):
        run_action(b, "health", state)
    assert b.engine.wakes, "nobody else would correct the status"


def test_compact_says_which_revision(bench):
    b = bench()
    state = b.found()
    assert run_action(b, "compact", state)["revision"] == "77"
    assert run_action(b, "compact", state, revision=9, physical=True)["revision"] == "9"
    assert b.engine.cared[-1] == ("compact", 9, True)


def test_defrag_rolls_and_the_raft_leader_is_last(bench):
    b, state = with_three(bench)
    results = run_action(b, "defrag", state)
    assert [line.partition(":")[0] for line in results["output"].splitlines()] == [
        "etcd1",
        "etcd2",
        "etcd0",
    ]
    assert results["output"].endswith("etcd0: 4M -> 1M")


def test_defrag_goes_past_a_learner_of_etcd(bench):
    b = bench(units=dict(THREE))
    state = b.found(config={"engine": "etcd"})
    b.engine.cluster.add_learner("https://10.0.0.1:2380", 0)
    _, learner = b.engine.cluster.members.values()
    learner.name, learner.is_running = "etcd1", True
    output = run_action(b, "defrag", state)["output"]
    assert output == "etcd1: not defragmented, it is still joining\netcd0: 4M -> 1M"
    with pytest.raises(testing.ActionFailed, match="still joining"):
        run_action(b, "defrag", state, member="etcd1")


def test_defrag_stops_at_a_member_that_does_not_answer(bench):
    b, state = with_three(bench)
    silence(b, "etcd1")
    with pytest.raises(testing.ActionFailed, match="etcd1 does not answer"):
        run_action(b, "defrag", state)
    assert not b.engine.cared


def test_equal_members_are_consistent_and_unequal_ones_are_named(bench):
    b, state = with_three(bench)
    results = run_action(b, "check-consistency", state)
    assert results["consistent"] == "true"
    assert results["output"] == "3 member(s) are equal at revision 5"
    b.engine.hashes["https://10.0.0.2:2379"] = 6
    with pytest.raises(testing.ActionFailed, match="members differ"):
        run_action(b, "check-consistency", state)
    assert b.context.action_results["consistent"] == "false"


def test_only_a_standby_is_promoted(bench):
    b, state = with_three(bench)
    with pytest.raises(testing.ActionFailed, match="takes writes already"):
        run_action(b, "promote", state)


def test_the_other_units_hear_of_a_promotion_at_once(bench, monkeypatch):
    """Until the Juju leader has made the users, the new primary refuses its own clients."""
    b, state = with_three(bench)
    view = replace(b.engine.cluster.view(), standby=StandbyView("following", "https://a:1"))
    monkeypatch.setattr(b.engine, "probe_cluster", lambda *_: view)
    state = b.run(b.context.on.update_status(), replace(state, leader=False))
    assert peer_bag(b.run(b.context.on.action("promote"), state)) != peer_bag(state)


def make_standby(b, phase):
    view = replace(b.engine.cluster.view(), standby=StandbyView(phase, "https://a:1"))
    b.engine.probe_cluster = lambda *_: view


@pytest.mark.parametrize(
    "action", ["snapshot", "compact", "check-consistency", "generate-client-certificates"]
)
def test_a_standby_that_is_being_filled_refuses_what_needs_its_data(bench, action):
    b, state = with_three(bench)
    make_standby(b, "copying")
    with pytest.raises(testing.ActionFailed, match="still being filled"):
        run_action(b, action, state)


def test_an_etcd_that_a_promotion_stopped_says_why_it_does_not_compact(bench):
    b, state = with_three(bench)
    view = replace(b.engine.cluster.view(), is_fenced=True)
    b.engine.probe_cluster = lambda *_: view
    with pytest.raises(testing.ActionFailed, match="a standby took over"):
        run_action(b, "compact", state)


def test_a_standby_warns_of_a_certificate_whose_user_it_lacks(bench):
    b, state = with_three(bench)
    make_standby(b, "following")
    state = b.run(b.context.on.update_status(), state)
    b.engine.present = ["bob"]
    assert "warning" not in run_action(b, "generate-client-certificates", state, cn="bob")
    results = run_action(b, "generate-client-certificates", state, cn="carl")
    assert "may refuse carl until the action promote" in results["warning"]


@pytest.mark.parametrize("phase", ["following", "retired"])
def test_what_lets_two_clusters_take_writes_warns_of_it(bench, tmp_path, phase):
    b, state = with_three(bench)
    make_standby(b, phase)
    assert "warning" not in run_action(b, "promote", state)
    assert "did not stop https://a:1" in run_action(b, "promote", state, force=True)["warning"]
    snapshot = tmp_path / "old.db"
    snapshot.write_bytes(b"x")
    assert "takes writes" in run_action(b, "restore", state, path=str(snapshot))["warning"]


def test_diagnose_asks_for_a_time_or_a_moment(bench):
    b = bench()
    state = b.found()
    assert run_action(b, "diagnose", state)["output"] == "Nothing unusual."
    run_action(b, "diagnose", state, at="2026-12-18 02:10")
    assert b.engine.cared[-2:] == [
        ("diagnose", "24h", ""),
        ("diagnose", "24h", "2026-12-18 02:10"),
    ]


def test_diagnose_tells_the_first_problems_of_a_day_that_had_many(bench):
    b = bench()
    state = b.found()
    b.engine.diagnosis = "\n".join(f"{number}: The disk was slow." for number in range(10_000))
    output = run_action(b, "diagnose", state)["output"]
    assert len(output.encode()) < 128 << 10
    assert output.startswith("0: The disk")
    assert output.endswith(" more")


def test_diagnose_needs_no_quorum(bench):
    b, state = with_three(bench)
    silence(b, "etcd1", "etcd2")
    assert run_action(b, "diagnose", state)["output"] == "Nothing unusual."


def test_a_hook_looks_whether_a_disarmed_alarm_is_back(bench):
    b = bench()
    run_action(b, "alarm-disarm", b.found())
    assert b.engine.wakes[-1][1] == "an alarm may be back"


@pytest.mark.parametrize(
    ("engine", "calls"), [("etcd", ["save", "disarm", "save"]), ("raftkv", ["disarm"])]
)
def test_an_etcd_saves_its_index_around_the_end_of_alarms(bench, engine, calls):
    b = bench()
    run_action(b, "alarm-disarm", b.found(config={"engine": engine}))
    assert [call[0] for call in b.engine.cared] == calls


def test_no_alarm_is_said_too(bench):
    b = bench()
    assert run_action(b, "alarm-list", b.found())["output"] == "no alarm is raised"


def test_debug_writes_a_bundle_without_keys(bench):
    b = bench()
    results = run_action(b, "debug", b.found())
    content = next(iter(b.engine.private_files.values()))
    assert b"active" in content
    assert b"PRIVATE KEY" not in content
    assert results["copy"]["cmd"].startswith("juju scp etcd/0:etcd-debug-etcd-0-")


def test_snapshots_are_listed_and_tried(bench):
    b = bench()
    state = b.found()
    assert run_action(b, "list-snapshots", state)["count"] == "1"
    results = run_action(b, "verify-snapshot", state, path="/home/ubuntu/x.tar.gz")
    assert results["revision"] == "12"
    b.engine.lacks = "the snapshot cannot be restored: checksum"
    with pytest.raises(testing.ActionFailed, match="checksum"):
        run_action(b, "verify-snapshot", state, path="/home/ubuntu/x.tar.gz")


def test_nothing_is_rebuilt_while_a_quorum_answers(bench):
    b, state = with_three(bench)
    with pytest.raises(testing.ActionFailed, match="has its quorum"):
        run_action(b, "rebuild-cluster", state, confirm="7")


GONE = {"unit": "etcd/0", "token": "t"}


def lost(bench):
    b, state = with_three(bench)
    state = b.run(b.context.on.update_status(), state)
    silence(b, "etcd1", "etcd2")
    return b, state


def test_a_rebuild_names_what_is_to_be_confirmed(bench):
    b, state = lost(bench)
    with pytest.raises(testing.ActionFailed, match="confirm=7"):
        run_action(b, "rebuild-cluster", state)


def test_a_unit_that_is_merely_stopped_is_waited_for(bench):
    b, state = lost(bench)
    b.engine.position = LogPosition(3, 40)
    action = b.context.on.action("rebuild-cluster", params={"confirm": "7"})
    state = b.run(action, state)
    assert isinstance(b.engine.steps[-1], StopForRebuild)
    state = b.run(b.context.on.update_status(), state)
    assert state.unit_status.message == "rebuilding: waiting for etcd/1, etcd/2"
    assert not any(isinstance(step, ForceAlone) for step in b.engine.steps)


@pytest.mark.parametrize(
    ("paused", "data"), [(True, DataState.OURS), (False, DataState.UNMOUNTED)]
)
def test_a_unit_that_cannot_take_part_begins_no_rebuild(bench, paused, data):
    b, state = lost(bench)
    b.engine.store.member.change(paused=paused)
    b.engine.data = data
    with pytest.raises(testing.ActionFailed, match="cannot take part"):
        run_action(b, "rebuild-cluster", state, confirm="7")
    assert "rebuild" not in app_bag(state)


def test_the_highest_term_and_then_index_goes_on_alone(bench):
    b, state = lost(bench)
    b.engine.position = LogPosition(3, 40)
    state = b.run(b.context.on.action("rebuild-cluster", params={"confirm": "7"}), state)
    rebuild_id = b.engine.rebuild_id
    shown = {
        1: {"rebuild-step": f"{rebuild_id} stopped 3 39"},
        2: {"rebuild-step": f"{rebuild_id} stopped 2 99"},
    }
    state = change(state, relations=with_peers(state, shown))
    state = b.run(b.context.on.update_status(), state)
    assert json.loads(app_bag(state)["rebuild"])["unit"] == "etcd/0"
    state = b.run(b.context.on.update_status(), state)
    assert isinstance(b.engine.steps[-1], ForceAlone)
    assert peer_bag(state)["rebuild-step"] == f"{rebuild_id} rebuilt 3 40"
    state = b.run(b.context.on.update_status(), state)
    assert "rebuild" not in app_bag(state)
    assert b.engine.rebuild_state is RebuildPhase.REBUILT


@pytest.mark.parametrize("data", [DataState.FOREIGN, DataState.DAMAGED])
def test_a_log_that_the_cluster_cannot_continue_from_does_not_count(bench, data):
    b, state = lost(bench)
    b.engine.position = LogPosition(9, 400)
    state = b.run(b.context.on.action("rebuild-cluster", params={"confirm": "7"}), state)
    b.engine.data = data
    shown = {n: {"rebuild-step": f"{b.engine.rebuild_id} stopped 2 {n}"} for n in (1, 2)}
    state = b.run(b.context.on.update_status(), change(state, relations=with_peers(state, shown)))
    assert json.loads(app_bag(state)["rebuild"])["unit"] == "etcd/2"


def test_a_learner_whose_voters_are_gone_is_told_to_restore(bench):
    b = bench(units={"etcd/1": "active"}, unit_id=1)
    relation = testing.PeerRelation(
        "cluster", local_app_data={"cluster-id": "7", "claim": json.dumps(GONE)}
    )
    b.engine.give_cluster()
    b.engine.cluster.found("etcd0", "https://10.0.0.1:2380")
    b.engine.cluster.add_learner("https://10.0.0.0:2380", 0)
    gone, learner = b.engine.cluster.members.values()
    gone.is_running, learner.name, learner.is_running = False, "etcd1", True
    b.engine.is_running, b.engine.data = True, DataState.OURS
    state = testing.State(leader=True, relations={relation})
    for event in (b.context.on.leader_elected(), b.context.on.update_status()):
        state = b.run(event, state)
    assert isinstance(state.unit_status, testing.BlockedStatus)
    assert "run restore" in state.unit_status.message
    assert state.app_status == state.unit_status
    for action in ("rebuild-cluster", "bootstrap-again"):
        with pytest.raises(testing.ActionFailed, match="restore a snapshot"):
            run_action(b, action, state)


def test_a_rebuild_that_waits_can_be_given_up(bench):
    b, state = lost(bench)
    state = b.run(b.context.on.action("rebuild-cluster", params={"confirm": "7"}), state)
    state = b.run(b.context.on.action("rebuild-cluster", params={"cancel": True}), state)
    assert "rebuild" not in app_bag(state)


def test_foreign_data_is_adopted_only_when_it_is_confirmed(bench):
    b = bench()
    b.engine.data = DataState.FOREIGN
    state = testing.State(leader=True, relations={testing.PeerRelation("cluster")})
    for event in (b.context.on.leader_elected(), b.context.on.config_changed()):
        state = b.run(event, state)
    state = b.run(b.context.on.start(), state)
    assert "another cluster" in state.unit_status.message
    with pytest.raises(testing.ActionFailed, match="confirm=true"):
        run_action(b, "adopt-data", state)
    b.engine.disk = Disk(total_bytes=1 << 30)
    with pytest.raises(testing.ActionFailed, match=r"nothing was adopted: data disk full"):
        run_action(b, "adopt-data", state, confirm=True)
    b.engine.disk = Disk()
    run_action(b, "adopt-data", state, confirm=True)
    assert b.engine.is_running


@pytest.mark.parametrize("still_leads", [True, False])
@pytest.mark.parametrize("option", ["auth-enabled", "tls"])
def test_auth_is_turned_off_in_adopted_data_if_the_options_say_so(bench, option, still_leads):
    b = bench()
    b.engine.data = DataState.FOREIGN
    relations = {testing.PeerRelation("cluster")}
    state = testing.State(leader=True, relations=relations, config={option: False})
    for event in (b.context.on.leader_elected, b.context.on.config_changed, b.context.on.start):
        state = b.run(event(), state)
    state = replace(state, leader=still_leads)
    state = b.run(b.context.on.action("adopt-data", params={"confirm": True}), state)
    assert app_bag(state).get("access") == "unknown"
    assert b.engine.prepared[-1].settings.tls, "only a certificate may turn it off"


def test_a_member_id_is_not_guessed(bench):
    b, state = with_three(bench)
    with pytest.raises(testing.ActionFailed, match="etcd0, etcd1, etcd2"):
        run_action(b, "remove-member", state, member=f"{MemberId(1):x}")


@pytest.mark.parametrize("action", ["rotate-certificates", "resume", "revoke-client-certificate"])
def test_an_action_that_this_unit_cannot_follow_yet_says_so(bench, action):
    b, state = with_three(bench)
    bob = {"cn": "bob"}
    state = b.run(b.context.on.action("generate-client-certificates", params=bob), state)
    b.engine.lacks, b.engine.installed = "the resource raftkv is damaged", 0
    params = bob if action.startswith("revoke") else {}
    with pytest.raises(testing.ActionFailed, match="not done on etcd/0 yet: the resource raftkv"):
        run_action(b, action, state, **params)
