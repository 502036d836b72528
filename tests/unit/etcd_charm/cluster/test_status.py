"""What `juju status` says, for units and for the application."""

import dataclasses
import errno
import tempfile

import pytest
from ops import testing

from etcd_charm.cluster.conditions import Level
from etcd_charm.cluster.disk import Disk
from etcd_charm.cluster.facts import DataState, Rotated, Rotation
from etcd_charm.cluster.operations.rebuild.state import Phase as RebuildPhase
from etcd_charm.cluster.operations.rebuild.state import Rebuild
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.schedule import choose_wake
from etcd_charm.cluster.settings import Problem
from etcd_charm.cluster.status import describe, describe_app, describe_provider, list_notes
from etcd_charm.workload import member_metrics, moves
from etcd_charm.workload.local import open_workload
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.state import StateStore
from tests.kit.charm_facts import change_facts, make_engine
from tests.unit.etcd_charm.cluster.test_decisions import facts, member, view
from tests.unit.etcd_charm.conftest import peer_bag
from tests.unit.etcd_charm.reconcile.test_event_matrix import PEERS, changed
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change, with_peers
from tests.unit.etcd_charm.workload.test_workload_files import paths

__all__ = ["paths"]

GIB = 1 << 30
FULL = Disk(10 * GIB, 10 << 20)

SLOW_SYNCS = b"""etcd_disk_wal_fsync_duration_seconds_bucket{le="0.5"} 0
etcd_disk_wal_fsync_duration_seconds_bucket{le="1"} 200
"""


def read_notes(known):
    return tuple(map(str, list_notes(known)))


def healthy(count: int, **engine):
    fields = {"is_running": True, "data": DataState.OURS, **engine}
    members = [member(number) for number in range(count)]
    return facts(*range(1, count), engine=make_engine(**fields), view=view(*members))


@pytest.mark.parametrize(
    ("count", "text"),
    [
        (1, "1 member, tolerates 0 failures"),
        (2, "2 members, tolerates 0 failures; a third unit would tolerate 1"),
        (3, "3 members, tolerates 1 failure"),
        (4, "4 members, tolerates 1 failure; a fifth unit would tolerate 2"),
        (5, "5 members, tolerates 2 failures"),
    ],
)
def test_the_application_says_how_many_it_can_lose(count, text):
    known = healthy(count, started_with="c1")
    report = describe_app(known, decide(known))
    assert (report.level, report.message) == (Level.ACTIVE, text)


@pytest.mark.parametrize(
    ("disk", "text"),
    [
        (FULL, "data disk full: 10 MiB free"),
        (Disk(10 * GIB, 9 * GIB, is_read_only=True), "read-only"),
    ],
)
def test_a_disk_that_takes_nothing_blocks(disk, text):
    known = healthy(3, disk=disk)
    report = describe(known, decide(known))
    assert report.level is Level.BLOCKED
    assert text in report.message


@pytest.mark.parametrize(
    ("full", "level", "text"),
    [
        ({1}, Level.WAITING, "cluster is degraded: the disk of etcd/1 is full or read-only"),
        ({1, 2}, Level.BLOCKED, "writes fail, or will soon: the disks of etcd/1, etcd/2"),
        ({0, 2}, Level.BLOCKED, "writes fail, or will soon: the disks of etcd/0, etcd/2"),
    ],
)
def test_a_cluster_is_not_healthy_because_members_without_room_answer(full, level, text):
    known = healthy(3, disk=FULL if 0 in full else Disk())
    peers = [
        dataclasses.replace(peer, has_bad_disk=number in full)
        for number, peer in enumerate(known.peers, 1)
    ]
    known = dataclasses.replace(known, peers=tuple(peers))
    report = describe_app(known, decide(known))
    assert report.level is level
    assert report.message.startswith(text)
    if 0 not in full:
        assert describe(known, decide(known)) == report


@pytest.mark.parametrize(
    ("count", "level", "text"),
    [
        (3, Level.BLOCKED, "writes fail, or will soon: the disk of etcd/1 is full or read-only; "),
        (5, Level.WAITING, "no answer from etcd2; the disk of etcd/1 is full or read-only"),
    ],
)
def test_members_without_room_and_those_that_are_away_count_together(count, level, text):
    known = healthy(count)
    members = (member(number, is_reachable=number != 2) for number in range(count))
    peers = (dataclasses.replace(p, has_bad_disk=p.unit == "etcd/1") for p in known.peers)
    known = dataclasses.replace(known, peers=tuple(peers), view=view(*members))
    report = describe_app(known, decide(known))
    assert report.level is level
    assert text in report.message


def test_a_unit_that_can_write_no_file_still_tells_of_its_disk(bench, monkeypatch):
    """Without storage the data is on the disk of the machine."""

    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    b, state = changed(bench, disk=FULL)
    monkeypatch.setattr(b.engine, "prepare", fail)
    state = b.run(b.context.on.update_status(), state)
    assert peer_bag(state)["bad-disk"] == "yes"
    assert "the disk of etcd/0 is full" in state.app_status.message


def test_a_member_without_room_is_not_healthy_and_no_other_pauses_beside_it(bench):
    b, state = changed(bench)
    peers = {**PEERS, 1: {**PEERS[1], "bad-disk": "yes"}}
    state = change(state, relations=with_peers(state, peers))
    with pytest.raises(testing.ActionFailed, match="no room to write on etcd/1: force=true"):
        b.run(b.context.on.action("pause"), state)
    assert b.engine.is_running
    with pytest.raises(testing.ActionFailed):
        b.run(b.context.on.action("health"), state)
    assert "etcd1 is without room to write" in b.context.action_results["output"]


def test_a_machine_that_takes_no_files_is_looked_at_and_leaves(paths, monkeypatch):
    def fail(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    StateStore(paths.memory).addresses.change(serving_url="https://10.0.0.0:2379")
    monkeypatch.setattr(host, "read_properties", lambda *_: {"ActiveState": "active"})
    monkeypatch.setattr(member_metrics, "fetch", lambda *_: SLOW_SYNCS)
    monkeypatch.setattr(tempfile, "mkstemp", fail)
    workload = open_workload(paths).service
    assert workload.inspect("", None).disk.sync_p99_ms == 995
    moves.note_places(StateStore(paths.memory), view(member(0)), None)
    store = StateStore(paths.memory)
    store.absence.note(absences=((member(1).member_id, 5),))
    store.member.note(has_left=True)
    with pytest.raises(OSError, match="No space"):
        store.member.change(paused=True)


def test_a_slow_disk_of_long_ago_is_not_said_of_an_idle_member(paths, monkeypatch):
    memory, workload = StateStore(paths.memory), open_workload(paths).service
    memory.addresses.change(serving_url="https://10.0.0.0:2379")
    monkeypatch.setattr(host, "read_properties", lambda *_: {"ActiveState": "active"})
    monkeypatch.setattr(member_metrics, "fetch", lambda *_: SLOW_SYNCS)

    def measure(now_s: int) -> int:
        monkeypatch.setattr("time.time", lambda: now_s)
        engine = workload.inspect("", None)
        workload.record_samples(engine, None)
        return engine.disk.sync_p99_ms

    assert [measure(1000), measure(1899), measure(1900)] == [995, 995, 0]


def test_a_learner_that_holds_up_restarts_is_named():
    seen = view(member(0), member(1), member(2, is_learner=True, is_reachable=False))
    known = facts(1, 2, view=seen, wanted="c2")
    assert describe(known, decide(known)).message.endswith("1 joining, no answer from etcd2")
    assert describe_app(known, decide(known)).message.endswith("etcd/0, no answer from etcd2")


def test_a_status_that_counts_a_learner_is_checked_again():
    """The learner's unit may leave without another event."""
    known = facts(1, 2, view=view(member(0), member(1), member(2, is_learner=True)))
    report = describe(known, decide(known))
    assert report.message.endswith("1 joining")
    assert choose_wake((), report.conditions).after_s == 60


def test_a_unit_tells_the_others_while_its_disk_is_full(bench):
    b, state = changed(bench, disk=FULL)
    state = b.run(b.context.on.update_status(), state)
    assert peer_bag(state)["bad-disk"] == "yes"
    assert state.app_status == testing.WaitingStatus(
        "cluster is degraded: the disk of etcd/0 is full or read-only"
    )
    b.engine.disk = Disk()
    state = change(
        state, relations=with_peers(state, {**PEERS, 1: {**PEERS[1], "bad-disk": "yes"}})
    )
    state = b.run(b.context.on.update_status(), state)
    assert "bad-disk" not in peer_bag(state)
    assert "the disk of etcd/1 is full or read-only" in state.unit_status.message


def test_a_disk_that_is_nearly_full_is_said_beside_the_health():
    known = healthy(3, disk=Disk(10 * GIB, GIB // 2))
    assert read_notes(known) == ("disk 95 % full",)
    assert describe(known, decide(known)).message.endswith("3 members, disk 95 % full")


def test_a_failed_restore_is_named_until_an_operator_takes_it_out_of_the_status():
    """The machine remembers it for longer: the action cancels the note of the application."""
    known = healthy(3, restore_problem="no room")
    assert read_notes(change_facts(known, restore_failure="no room")) == (
        "the last restore failed",
    )
    assert read_notes(known) == ()


def test_a_slow_disk_is_said_with_how_long_its_syncs_take():
    assert read_notes(healthy(3, disk=Disk(10 * GIB, 9 * GIB, sync_p99_ms=499))) == ()
    known = healthy(3, disk=Disk(10 * GIB, 9 * GIB, sync_p99_ms=2048))
    assert read_notes(known) == ("slow disk: syncs take 2.0 s (p99)",)


@pytest.mark.parametrize(
    ("days", "notes"),
    [
        (21, ()),
        (20, ("certificate ends in 20 d",)),
        (-1, ("a certificate has expired",)),
        (None, ()),
    ],
)
def test_the_end_of_a_certificate_is_said_from_21_days_on(days, notes):
    assert read_notes(healthy(1, expires_in_days=days)) == notes


def test_an_alarm_blocks_and_names_the_action():
    known = healthy(3)
    raised = dataclasses.replace(known.view, alarms=("NOSPACE at etcd1",))
    known = dataclasses.replace(known, view=raised)
    assert "alarm-list" in describe(known, decide(known)).message
    assert describe_app(known, decide(known)).level is Level.BLOCKED


def test_an_etcd_that_was_taken_over_says_so_and_warns_of_alarm_disarm():
    known = healthy(3)
    fenced = dataclasses.replace(known.view, alarms=("CORRUPT",), is_fenced=True)
    known = dataclasses.replace(known, view=fenced)
    for report in (describe(known, decide(known)), describe_app(known, decide(known))):
        assert report.level is Level.BLOCKED
        assert report.message.startswith("takes no writes: a standby took over, or tried to")
        assert "If it takes writes, remove this" in report.message
        assert report.message.endswith("alarm-disarm only if it is lost for good")


def test_a_learner_says_how_far_it_is():
    known = healthy(2)
    learner = member(0, is_learner=True, applied_index=30)
    known = dataclasses.replace(known, view=view(learner, member(1, applied_index=40)))
    assert describe(known, decide(known)).message == "catching up as a learner: 75 %"


def test_storage_that_is_not_mounted_is_never_an_empty_member():
    known = facts(engine=make_engine(data=DataState.UNMOUNTED))
    plan = decide(known)
    assert "not mounted" in str(plan.blocked)
    assert plan.steps == ()


def test_the_leader_sets_the_status_of_the_application(bench):
    b = bench()
    state = b.found()
    assert state.app_status == testing.ActiveStatus("1 member, tolerates 0 failures")


def test_a_leader_that_leaves_says_nothing_that_it_cannot_know():
    known = dataclasses.replace(healthy(3), is_dying=True, is_leader=True)
    assert describe_app(known, decide(known)).message == "3 members, tolerates 1 failure"
    for seen in (None, dataclasses.replace(known.view, has_quorum=False)):
        gone = dataclasses.replace(known, view=seen)
        assert describe_app(gone, decide(gone)) is None


def test_the_last_leader_leaves_a_status_that_stays_true():
    """Juju keeps the last one for as long as the application has no units."""
    known = dataclasses.replace(healthy(2), is_dying=True, is_leader=True, units_alive=frozenset())
    report = describe_app(known, decide(known))
    assert (report.level, report.message) == (Level.WAITING, "no units: juju add-unit")


def test_a_new_leader_that_has_met_no_member_says_nothing_for_the_application():
    known = facts(1, engine=make_engine(), view=None, is_leader=True)
    strangers = dataclasses.replace(known, peers=())
    assert describe_app(strangers, decide(strangers)) is None
    assert describe(strangers, decide(strangers)).message.startswith(
        "waiting for the members' addresses"
    )
    assert describe_app(known, decide(known)).message == "waiting for an answer of etcd/1"


def test_a_unit_that_waits_for_another_to_join_names_it():
    learner = member(2, name="", is_learner=True)
    known = facts(1, 2, engine=make_engine(), view=view(member(1), learner))
    text = "waiting for etcd/2 to finish joining"
    assert describe(known, decide(known)).message == text
    started = view(member(1), dataclasses.replace(learner, name="etcd2"))
    known = dataclasses.replace(known, view=started)
    assert describe(known, decide(known)).message == text


def test_a_blocked_unit_looks_again_by_itself(bench):
    """Nobody tells it that an operator has mounted its disk."""
    b = bench()
    state = b.found()
    b.engine.data, b.engine.is_running = DataState.UNMOUNTED, False
    b.engine.wakes.clear()
    state = b.run(b.context.on.start(), state)
    assert isinstance(state.unit_status, testing.BlockedStatus)
    assert b.engine.wakes[-1][0] == 60


def test_a_wrong_option_is_looked_at_again_without_a_hook_of_juju(bench):
    """Juju 4.0 sends none when an option is reset."""
    b = bench()
    state = b.found()
    b.engine.wakes.clear()
    wrong = dataclasses.replace(state, config={"quota": "much"})
    after = b.run(b.context.on.config_changed(), wrong)
    assert "keeps running with its former settings" in after.unit_status.message
    assert b.engine.wakes
    after = b.run(b.context.on.update_status(), dataclasses.replace(after, config={}))
    assert isinstance(after.unit_status, testing.ActiveStatus)


@pytest.mark.parametrize(
    ("rebuilt", "outlived", "end"),
    [(Rebuild("r1"), "", "run restore"), (Rebuild("r1"), "r1", "quorum"), (None, "", "quorum")],
)
def test_a_rebuild_that_failed_names_what_is_left_until_there_was_a_quorum(rebuilt, outlived, end):
    """At a later loss of the quorum, that restore would give up all writes since the snapshot."""
    engine = make_engine(
        is_running=True,
        data=DataState.OURS,
        rebuild_id="r1",
        rebuild_state=RebuildPhase.FAILED,
        outlived=outlived,
    )
    silent = member(1, is_reachable=False)
    seen = view(member(0), silent, has_quorum=False)
    known = facts(1, engine=engine, view=seen, rebuilt=rebuilt)
    message = describe(known, decide(known)).message
    assert message.startswith("cluster-health check failed: 1 of 2 members answer")
    assert message.endswith(end)


def test_a_related_certificate_that_serves_on_is_not_said_to_be_missing(paths, monkeypatch):
    monkeypatch.setattr(host, "read_properties", lambda *_: {})
    paths.server_authority.parent.mkdir(parents=True, exist_ok=True)
    for authority, words in (("", "provider"), ("theirs", "provider to renew")):
        paths.server_authority.write_text(authority)
        engine = open_workload(paths).service.inspect("", None)
        known = facts(engine=engine, provider_note=describe_provider("it refused: why", engine))
        assert f"waiting for the TLS {words}: it refused: why" in read_notes(known)


def test_a_rotation_says_how_far_it_is_and_when_it_ended():
    rotation = Rotation("r1", "peer", "trust")
    known = change_facts(healthy(3), rotation=rotation, wanted="", rotation_step="r1 trust")
    text = (
        "3 members, tolerates 1 failure, rotating the peer authority: phase 1 of 2, 1 of 3 units, "
        "waiting for etcd/1, etcd/2"
    )
    assert describe_app(known, decide(known)).message == text
    ended = change_facts(known, rotation=None, rotated=Rotated("peer", 1000), now_s=1300)
    assert describe_app(ended, decide(ended)).message.endswith("peer authority replaced 5 min ago")
    blocked = dataclasses.replace(ended, problems=(Problem("quota", "it is no size"),))
    details = describe_app(blocked, decide(blocked)).conditions
    assert "peer authority replaced 5 min ago" in map(str, details)
    ahead = change_facts(ended, rotated=Rotated("peer", 100_000))
    for old in (dataclasses.replace(ended, now_s=100_000), ahead):
        assert describe_app(old, decide(old)).message == "3 members, tolerates 1 failure"


def test_the_application_names_the_members_that_still_run_as_before():
    """During a refresh that is the former engine."""
    known = facts(1, 2, is_leader=True, view=view(member(0), member(1), member(2)))
    waiting = tuple(dataclasses.replace(peer, restart_wanted="c2") for peer in known.peers)
    known = dataclasses.replace(known, peers=waiting)
    report = describe_app(known, decide(known))
    assert "2 still to restart: etcd/1, etcd/2" in report.message


@pytest.mark.parametrize(
    ("printed", "shown"),
    [
        (
            "Retrying.\nError: no member\n       (asked http://a)\n",
            "Error: no member (asked http://a)",
        ),
        ("first\nlast\n", "last"),
        ("", ""),
    ],
)
def test_the_last_message_of_a_program_is_whole(printed, shown):
    with pytest.raises(host.ProgramFailed) as failure:
        host.run_program(["sh", "-c", 'printf %s "$1" >&2; exit 3', "sh", printed])
    assert str(failure.value) == f"sh ended with 3: {shown}"


def test_a_member_that_does_not_start_says_why_beside_a_lost_quorum():
    why = "raftkvd does not start: unknown option"
    engine = make_engine(is_running=True, is_ready=False, start_progress=why, data=DataState.OURS)
    silent = (member(0, is_reachable=False), member(1, is_reachable=False))
    known = facts(1, 2, engine=engine, view=view(*silent, member(2), has_quorum=False))
    assert describe(known, decide(known)).message.endswith(f"no quorum; {why}")
