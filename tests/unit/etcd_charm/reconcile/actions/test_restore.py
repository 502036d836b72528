"""Restoring: the action prepares, every unit takes its part, and nothing is lost if it fails."""

import dataclasses
import errno
import json

import pytest
from ops import testing

from etcd_charm.cluster.conditions import Code, Level
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.facts import Claim, DataState, EngineFacts, PeerUnit, UnitName
from etcd_charm.cluster.members.leaving import Farewell, decide_leave
from etcd_charm.cluster.operations.restore.decisions import GATHER_S, publish_step
from etcd_charm.cluster.operations.restore.state import Phase as RestorePhase
from etcd_charm.cluster.operations.restore.state import Restore
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.status import describe
from etcd_charm.cluster.steps import (
    AppWrites,
    GiveUpRestore,
    StopMember,
    SwapRestored,
    WokenBy,
)
from etcd_charm.reconcile.relations import operations
from tests.kit.charm_facts import change_engine, change_facts, make_engine
from tests.unit.etcd_charm.cluster.test_decisions import ME, dying, facts
from tests.unit.etcd_charm.conftest import app_bag, peer_bag
from tests.unit.etcd_charm.reconcile.actions.test_actions import run_action
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change, with_app, with_peers

ORDER = Restore("r1", ME, "new-token")
ELSEWHERE = Restore("r1", UnitName("etcd/1"), "new-token")


def parse_step(text):
    return operations.decode_restore_step({"restore-step": text})


def describe_step(known):
    return operations.encode_restore_step(publish_step(known))["restore-step"]


def running() -> EngineFacts:
    return make_engine(is_running=True, data=DataState.OURS)


@pytest.fixture
def source(tmp_path):
    path = tmp_path / "snapshot.tar.gz"
    path.write_bytes(b"x")
    return path


def with_snapshot(state, path):
    return change(state, resources={testing.Resource(name="snapshot", path=path)})


def test_without_a_snapshot_it_says_what_to_attach(bench, tmp_path):
    b = bench()
    empty = tmp_path / "snapshot.tar.gz"
    empty.touch()
    state = with_snapshot(b.found(), empty)
    with pytest.raises(testing.ActionFailed, match="attach a snapshot"):
        run_action(b, "restore", state)


@pytest.mark.parametrize("skips", [True, False])
def test_one_unit_restores_within_the_action(bench, source, skips):
    b = bench()
    state = with_snapshot(b.found(), source)
    results = run_action(b, "restore", state, **{"skip-backup": skips})
    assert b.engine.restored[0].source == source
    assert b.engine.restored[0].keeps_backup is not skips
    assert results["restore"]["state"] == "restored"
    assert results["restore"]["revision"] == "10000005"
    assert ("backup" in results) is not skips


def test_the_revision_that_clients_have_seen_is_told_to_the_restore(bench, source):
    b = bench()
    run_action(b, "restore", with_snapshot(b.found(), source))
    assert b.engine.restored[0].seen_revision == 5


def test_the_leader_records_revisions_in_steps_for_when_no_member_answers(bench, source):
    b = bench()
    state = with_snapshot(b.found(), source)
    for revision in (30_000_000, 30_000_900):
        b.engine.cluster.first_revision = revision
        state = b.run(b.context.on.update_status(), state)
        assert app_bag(state)["revision"] == "30000000"
    b.engine.is_running = False
    run_action(b, "restore", state)
    assert b.engine.restored[0].seen_revision == 30_000_000


def test_after_it_the_leader_records_the_new_cluster(bench, source):
    b = bench()
    state = with_snapshot(b.found(), source)
    before = app_bag(state)["claim"]
    state = b.run(b.context.on.action("restore", params={}), state)
    assert "restore" in app_bag(state)
    state = b.run(b.context.on.update_status(), state)
    assert "restore" not in app_bag(state)
    assert b.engine.restored[0].token in app_bag(state)["claim"] != before
    state = b.run(b.context.on.update_status(), state)
    assert state.unit_status == testing.ActiveStatus("(leader) cluster is healthy with 1 member")
    assert app_bag(state)["cluster-id"]


def test_a_damaged_snapshot_stops_nothing(bench, source):
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state = with_snapshot(b.found(), source)
    b.engine.lacks = "the snapshot cannot be restored: checksum"
    with pytest.raises(testing.ActionFailed, match="checksum"):
        run_action(b, "restore", state)
    assert "restore" not in app_bag(state)
    assert b.engine.is_running


def test_new_data_that_does_not_serve_is_said_and_the_former_is_back(bench, source):
    b = bench()
    b.engine.restore_ends = RestorePhase.FAILED
    with pytest.raises(testing.ActionFailed, match="former data is back"):
        run_action(b, "restore", with_snapshot(b.found(), source))


def test_only_the_leader_restores(bench, source):
    b = bench()
    state = dataclasses.replace(with_snapshot(b.found(), source), leader=False)
    with pytest.raises(testing.ActionFailed, match="leader"):
        run_action(b, "restore", state)


def test_on_several_units_it_waits_until_all_others_have_stopped(bench, source):
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state = with_snapshot(b.found(), source)
    state = b.run(b.context.on.action("restore", params={}), state)
    assert b.context.action_results["restore"]["state"] == "started"
    assert not any(isinstance(step, SwapRestored) for step in b.engine.steps)
    assert state.unit_status == testing.MaintenanceStatus(
        "restoring: waiting for etcd/1 to hear of it"
    )
    looks_count = b.engine.looks_count
    state = b.run(b.context.on.update_status(), state)
    assert b.engine.looks_count == looks_count, "nobody answers: all are about to stop"
    restore_id = b.engine.restored[0].restore_id
    bag = {"restore-step": f"{restore_id} stopped"}
    state = change(state, relations=with_peers(state, {1: bag}))
    state = b.run(b.context.on.update_status(), state)
    assert isinstance(b.engine.steps[-1], SwapRestored)
    assert peer_bag(state)["restore-step"] == f"{restore_id} restored"


def test_a_second_restore_waits_for_the_first_and_the_first_can_be_given_up(bench, source):
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state = with_snapshot(b.found(), source)
    state = b.run(b.context.on.action("restore", params={}), state)
    with pytest.raises(testing.ActionFailed, match="restores already"):
        run_action(b, "restore", state)
    state = b.run(b.context.on.action("restore", params={"cancel": True}), state)
    assert "restore" not in app_bag(state)
    state = b.run(b.context.on.update_status(), state)
    assert state.unit_status.name == "active"


def test_a_full_disk_keeps_no_restore_from_being_cancelled(bench, source, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state = with_snapshot(b.found(), source)
    state = b.run(b.context.on.action("restore", params={}), state)
    monkeypatch.setattr(b.engine, "execute", fail)
    run_action(b, "restore", state, cancel=True)
    assert "restore" not in app_bag(b.run(b.context.on.action("restore", {"cancel": True}), state))


def test_the_others_stop_and_show_it():
    known = facts(1, engine=running(), restore=ELSEWHERE)
    assert decide(known).steps == (StopMember(),)
    assert describe_step(known) == ""
    stopped = dataclasses.replace(known, engine=make_engine(data=DataState.OURS))
    assert decide(stopped).steps == (StopMember(),), "its machine would start it at boot"
    assert decide(change_facts(stopped, restore_step=parse_step("r1 stopped"))).steps == ()
    assert describe_step(stopped) == "r1 stopped"
    report = describe(stopped, decide(stopped))
    assert report.level is Level.MAINTENANCE


def test_a_stop_for_another_restore_does_not_count():
    engine = make_engine(
        is_running=True,
        data=DataState.OURS,
        restore_id="r1",
        restore_state=RestorePhase.READY,
    )
    peer = PeerUnit(UnitName("etcd/1"), restore_step=parse_step("r0 stopped"))
    known = facts(1, engine=engine, restore=ORDER, peers=(peer,))
    assert decide(known).steps == ()


def test_a_machine_that_knows_nothing_of_its_restore_gives_it_up():
    known = facts(1, engine=running(), restore=ORDER, is_leader=True)
    assert describe_step(known) == "r1 failed"
    plan = decide(known)
    assert plan.app.ends_restore
    assert plan.app.claim is None


def test_the_leader_records_the_outcome_that_the_restorer_shows():
    peer = PeerUnit(UnitName("etcd/1"), restore_step=parse_step("r1 restored"))
    known = facts(1, restore=ELSEWHERE, peers=(peer,), is_leader=True)
    app = decide(known).app
    assert app.claim == Claim(UnitName("etcd/1"), "new-token")
    assert app.replaces_claim
    assert app.cluster_id == ""


def test_a_restorer_that_is_gone_ends_the_restore_and_the_former_data_serves_on():
    known = facts(restore=ELSEWHERE, is_leader=True, engine=running())
    app = decide(known).app
    assert app.ends_restore
    assert app.claim is None


def test_members_serve_until_all_units_have_heard_of_the_restore():
    """Hooks wait in Juju's queue: who stops at once costs the cluster its quorum meanwhile."""
    elsewhere = dataclasses.replace(ELSEWHERE, gathers=True)
    known = facts(1, 2, engine=running(), restore=elsewhere)
    assert decide(known).steps == ()
    assert describe_step(known) == "r1 gathered"
    restorer = PeerUnit(elsewhere.unit, restore_step=parse_step("r1 stop"))
    assert decide(dataclasses.replace(known, peers=(restorer,))).steps == (StopMember(),)


def test_the_restorer_asks_for_the_stop_when_all_have_gathered():
    engine = change_engine(running(), restore_id="r1", restore_state=RestorePhase.READY)
    order = dataclasses.replace(ORDER, gathers=True)
    shown = [
        PeerUnit(UnitName(f"etcd/{n}"), restore_step=parse_step("r1 gathered")) for n in (1, 2)
    ]
    known = facts(1, 2, engine=engine, restore=order, peers=tuple(shown[:1]))
    assert describe_step(known) == "r1 ready"
    known = dataclasses.replace(known, peers=tuple(shown))
    assert describe_step(known) == "r1 stop"
    assert decide(known).steps == ()


@pytest.mark.parametrize(
    ("others", "missing"),
    [
        ({}, "etcd/1, etcd/2"),
        ({1: "gathered"}, "etcd/2"),
        ({1: "stopped", 2: "gathered"}, "etcd/2"),
    ],
)
def test_a_restore_that_could_not_begin_in_time_never_begins(others, missing):
    """The cluster serves until then: what is written meanwhile would be lost hours later."""
    engine = change_engine(running(), restore_id="r1", restore_state=RestorePhase.READY)
    order = dataclasses.replace(ORDER, gathers=True, ordered_s=1000)
    shown = (
        PeerUnit(UnitName(f"etcd/{n}"), restore_step=parse_step(f"r1 {s}"))
        for n, s in others.items()
    )
    known = facts(1, 2, engine=engine, restore=order, peers=tuple(shown))
    late = dataclasses.replace(known, now_s=1000 + GATHER_S)
    reason = f"{missing} did not take part within 15 minutes"
    assert decide(dataclasses.replace(late, now_s=late.now_s - 1)).steps == ()
    assert decide(late).steps == (GiveUpRestore("r1", reason),)
    set_back = dataclasses.replace(known, now_s=1000 - GATHER_S)  # the clock was wrong before
    clock = "the clock of etcd/0 was set back meanwhile"
    assert decide(set_back).steps == (GiveUpRestore("r1", clock),)
    failed = change_engine(engine, restore_state=RestorePhase.FAILED, restore_problem=reason)
    told = decide(dataclasses.replace(late, engine=failed, is_leader=True)).app
    assert told == AppWrites(ends_restore=True, restore_failure=reason)


@pytest.mark.parametrize("others", [(), (1,)])
def test_nobody_knows_when_the_last_member_stopped(others):
    """The simulation found writes that were made long after the order, by a quorum that stopped late."""
    engine = change_engine(running(), restore_id="r1", restore_state=RestorePhase.READY)
    order = dataclasses.replace(ORDER, gathers=True, ordered_s=1000)
    peers = tuple(
        PeerUnit(UnitName(f"etcd/{n}"), restore_step=parse_step("r1 stopped")) for n in others
    )
    known = facts(*others, engine=engine, restore=order, peers=peers, now_s=1000)
    assert decide(known).steps == (SwapRestored("r1"),)
    late = dataclasses.replace(known, now_s=1000 + GATHER_S)
    reason = "etcd/0 did not take part within 15 minutes"
    assert decide(late).steps == (GiveUpRestore("r1", reason),)


@pytest.mark.parametrize("called", [True, False])
def test_nobody_waits_stopped_for_a_unit_that_was_added_since(called):
    """Its machine may take minutes, and it reads of the restore before it could join."""
    engine = change_engine(running(), restore_id="r1", restore_state=RestorePhase.READY)
    peers = (
        PeerUnit(UnitName("etcd/1"), restore_step=parse_step("r1 stopped")),
        PeerUnit(UnitName("etcd/2")),
    )
    known = facts(
        *(1, 2),
        engine=engine,
        restore=dataclasses.replace(ORDER, gathers=True),
        peers=peers,
        restore_step=parse_step("r1 stop" if called else "r1 ready"),
    )
    assert decide(known).steps == ((SwapRestored("r1"),) if called else ())
    assert describe_step(known) == ("r1 stop" if called else "r1 ready")


def test_restored_data_that_is_still_being_read_waits_for_nobody():
    engine = change_engine(running(), restore_id="r1", restore_state=RestorePhase.SWAPPED)
    order = dataclasses.replace(ORDER, gathers=True, ordered_s=1000)
    known = facts(1, engine=engine, restore=order, now_s=1000 + GATHER_S)
    assert decide(known).steps == (SwapRestored("r1"),)


@pytest.mark.parametrize(
    ("problem", "reason"),
    [
        (NeedsOperator(Code.BACKUP_FAILING, "attach it again"), "attach it again"),
        (OSError(errno.EIO, "Input/output error"), ".*Input/output error"),
    ],
)
def test_an_obstacle_on_the_only_unit_takes_the_order_back(
    bench, source, monkeypatch, problem, reason
):
    """Else it would begin when the obstacle goes, with all writes of the meantime lost."""

    def refuse(*_):
        raise problem

    b = bench()
    state = with_snapshot(b.found(), source)
    with monkeypatch.context() as patch:
        patch.setattr(b.engine, "install", refuse)
        patch.setattr(b.engine, "installed", 0)
        with pytest.raises(testing.ActionFailed, match=f"nothing was restored: {reason}") as e:
            run_action(b, "restore", state)
    assert "restore" not in app_bag(e.value.state)
    assert "restore-failure" not in app_bag(e.value.state)


def test_the_status_names_a_restore_that_did_not_happen(bench, source):
    b = bench()
    gone = {"id": "r1", "unit": "etcd/9", "token": "t"}
    state = with_app(b.found(), restore=json.dumps(gone))
    state = b.run(b.context.on.update_status(), state)
    state = b.run(b.context.on.update_status(), state)
    text = "the last restore did not happen: etcd/9, which had the restored data, is gone"
    assert text in state.app_status.message
    read = b.run(b.context.on.action("restore", params={"cancel": True}), state)
    assert "restore-failure" not in app_bag(read)
    again = b.run(b.context.on.action("restore", params={}), with_snapshot(state, source))
    assert "restore-failure" not in app_bag(again)


def test_a_restore_elsewhere_is_asked_to_end_once_it_may_have_swapped(bench):
    """While this member runs, the restorer waits for it, and the order can just go."""
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    order = {"id": "r1", "unit": "etcd/1", "token": "t", "gathers": "true"}
    state = with_app(b.found(), restore=json.dumps(order))
    after = b.run(b.context.on.action("restore", params={"cancel": True}), state)
    assert "restore" not in app_bag(after)
    b.engine.is_running = False
    after = b.run(b.context.on.action("restore", params={"cancel": True}), state)
    assert "juju remove-unit --force etcd/1" in b.context.action_results["output"]
    asked = operations.decode_restore(app_bag(after))
    assert asked is not None
    assert asked.is_cancelled
    engine = change_engine(running(), restore_id="r1", restore_state=RestorePhase.READY)
    plan = decide(facts(engine=engine, restore=dataclasses.replace(asked, unit=ME)))
    assert plan.steps == (GiveUpRestore("r1", "it was cancelled"),)
    peer = PeerUnit(UnitName("etcd/1"), restore_step=parse_step("r1 failed"))
    known = facts(engine=running(), restore=asked, is_leader=True, peers=(peer,))
    known = dataclasses.replace(known, units_known=frozenset({ME, peer.unit}))
    assert decide(known).app == AppWrites(ends_restore=True)


def test_a_unit_whose_data_is_aside_shows_no_member(bench):
    """Others would wait for its answer, although it waits for theirs."""
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state = b.found()
    assert peer_bag(state)["member-id"]
    b.engine.is_running, b.engine.data = False, DataState.NEW
    b.engine.cluster.members.clear()
    state = b.run(b.context.on.update_status(), state)
    assert "member-id" not in peer_bag(state)


def test_a_leaver_takes_part_in_a_restore_until_its_outcome_is_recorded():
    known = dying(1, engine=running(), restore=ELSEWHERE)
    assert decide_leave(known).farewell is Farewell.TAKE_PART
    assert decide(known).steps == (StopMember(),)
    assert decide(known).waiting.woken_by is WokenBy.TIMER


def test_a_dying_leader_leaves_a_restore_elsewhere_to_the_next_leader():
    known = dying(1, engine=running(), restore=ELSEWHERE, is_leader=True)
    assert decide_leave(known).farewell is Farewell.STOP


def test_a_leaver_that_has_not_swapped_gives_its_restore_up():
    engine = change_engine(running(), restore_id="r1", restore_state=RestorePhase.READY)
    known = dying(1, engine=engine, restore=ORDER, is_leader=True)
    reason = "etcd/0 was removed before it restored"
    assert decide(known).steps == (GiveUpRestore(ORDER.restore_id, reason),)
    assert not decide(known).app.ends_restore


def test_a_leaver_that_leads_records_its_own_restore():
    engine = change_engine(running(), restore_id="r1", restore_state=RestorePhase.RESTORED)
    known = dying(1, engine=engine, restore=ORDER, is_leader=True)
    assert decide_leave(known).farewell is Farewell.TAKE_PART
    assert decide(known).app.claim.token == ORDER.token


@pytest.mark.parametrize(("state", "token"), [("restored", ELSEWHERE.token), ("failed", None)])
def test_the_leader_asks_a_restorer_that_leaves(state, token):
    """Its peers may have read an older databag: only its last word counts."""
    stale = PeerUnit(ELSEWHERE.unit, restore_step=parse_step(f"{ELSEWHERE.restore_id} ready"))
    leaver = dataclasses.replace(stale, restore_step=parse_step(f"{ELSEWHERE.restore_id} {state}"))
    known = facts(1, engine=running(), restore=ELSEWHERE, is_leader=True)
    known = dataclasses.replace(known, units_alive=frozenset({known.unit}), peers=(stale,))
    assert decide(known).app == AppWrites()
    app = decide(dataclasses.replace(known, leavers=(leaver,))).app
    assert app.ends_restore
    assert (app.claim.token if app.claim else None) == token


@pytest.mark.parametrize("is_running", [True, False])
def test_a_paused_restorer_gives_up_before_the_others_stop(is_running):
    engine = make_engine(
        is_running=is_running,
        data=DataState.OURS,
        is_paused=True,
        restore_id="r1",
        restore_state=RestorePhase.READY,
    )
    plan = decide(facts(1, 2, restore=ORDER, engine=engine))
    stop = (StopMember(),) if is_running else ()
    assert plan.steps == (GiveUpRestore("r1", "etcd/0 is paused"), *stop)


@pytest.mark.parametrize(
    ("state", "claim"),
    [("restored", Claim(UnitName("etcd/1"), "new-token")), ("failed", None)],
)
def test_a_paused_leader_records_how_a_restore_ended(state, claim):
    """All others wait for that, most of them stopped."""
    engine = make_engine(data=DataState.OURS, is_paused=True)
    known = facts(1, 2, restore=ELSEWHERE, engine=engine, is_leader=True)
    peers = tuple(
        dataclasses.replace(peer, restore_step=parse_step(f"r1 {state}")) for peer in known.peers
    )
    plan = decide(dataclasses.replace(known, peers=peers))
    assert plan.app.ends_restore
    assert plan.app.claim == claim
    assert plan.waiting is not None
    assert plan.waiting.woken_by is WokenBy.TIMER


def test_a_paused_unit_refuses_a_restore_before_it_prepares_any(bench, source):
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state = with_snapshot(b.found(), source)
    b.engine.store.member.change(paused=True)
    with pytest.raises(testing.ActionFailed, match="paused: run the action resume"):
        run_action(b, "restore", state)
    assert not b.engine.restored
    assert "restore" not in app_bag(state)


@pytest.mark.parametrize("restorer", ["etcd/0", "etcd/1"])
def test_a_restore_is_not_cancelled_while_its_data_is_being_read(bench, source, restorer):
    """The former data is set aside by then: the unit would have none of this cluster's."""
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state = with_snapshot(b.found(), source)
    state = b.run(b.context.on.action("restore", params={}), state)
    order = {**json.loads(app_bag(state)["restore"]), "unit": restorer}
    step = "stopped" if restorer == "etcd/0" else "swapped"
    if restorer == "etcd/0":
        b.engine.restore_state = RestorePhase.SWAPPED
    peers = with_peers(state, {1: {"restore-step": f"{order['id']} {step}"}})
    state = with_app(change(state, relations=peers), restore=json.dumps(order))
    with pytest.raises(testing.ActionFailed, match=f"{restorer} is starting on the restored"):
        run_action(b, "restore", state, cancel=True)
