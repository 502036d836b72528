"""Beside a full disk the charm stops no member that writes depend on, and it fills no disk itself."""

import dataclasses
import os
import shutil
from pathlib import Path

import pytest
from ops import testing

from etcd_charm.cluster.conditions import Level
from etcd_charm.cluster.disk import Disk
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.facts import Facts, MemberId, Turn, UnitName
from etcd_charm.cluster.members.leaving import Farewell, decide_leave
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.status import describe, describe_app
from etcd_charm.cluster.steps import RestartMember
from etcd_charm.workload import cluster_view
from etcd_charm.workload.backups import restoring, room, snapshots
from etcd_charm.workload.engines.interface import Proof, RestoreOptions
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcdwire.own_services.samples import MemberSample, SamplesResponse
from tests.kit.charm_facts import change_facts
from tests.unit.etcd_charm.cluster.test_decisions import member, view
from tests.unit.etcd_charm.cluster.test_status import healthy
from tests.unit.etcd_charm.reconcile.test_event_matrix import PEERS, changed
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change, with_peers
from tests.unit.etcd_charm.reconcile.test_teardown_hooks import leaver
from tests.unit.etcd_charm.workload.test_given_files import Usage, pack
from tests.unit.etcd_charm.workload.test_machine_steps import machine
from tests.unit.etcd_charm.workload.test_workload_files import authorities, paths

__all__ = ["authorities", "machine", "paths"]

MIB = 1 << 20


def beside(count: int, *full: int, **changes) -> Facts:
    """Return what etcd/0 knows, whose turn it is to restart, where some members have no room."""
    known = healthy(count, started_with="former")
    assert known.view is not None
    marked = known.view.mark_full({f"etcd{number}" for number in full})
    return change_facts(known, view=marked, turn=Turn(UnitName("etcd/0"), 4), **changes)


@pytest.mark.parametrize(("count", "full"), [(2, [1]), (3, [1]), (4, [1]), (5, [1, 2])])
def test_a_member_that_writes_depend_on_does_not_restart_and_gives_its_turn_back(count, full):
    plan = decide(beside(count, *full))
    assert (plan.steps, plan.restart_wanted, plan.turn_done) == ((), "", 4)
    assert "waiting for room on the disk of etcd1" in plan.waiting.reason


@pytest.mark.parametrize(("count", "full"), [(2, []), (3, [0]), (3, [0, 1]), (5, [1])])
def test_other_members_restart(count, full):
    """One without room has to, to move to larger storage."""
    assert decide(beside(count, *full)).steps == (RestartMember("c1"),)


@pytest.mark.parametrize(
    ("count", "full", "farewell"),
    [
        (2, [1], Farewell.STAY),
        (3, [1], Farewell.STAY),
        (5, [1, 2], Farewell.STAY),
        (3, [0], Farewell.LEAVE),
        (3, [0, 1], Farewell.LEAVE),
        (4, [1], Farewell.LEAVE),
    ],
)
def test_a_member_leaves_only_a_majority_with_room(count, full, farewell):
    decision = decide_leave(beside(count, *full, is_dying=True))
    assert decision.farewell is farewell
    assert decision.hand_over_to not in [100 + number for number in full]


@pytest.mark.parametrize(
    ("count", "other", "farewell"),
    [(4, 2, Farewell.STAY), (4, 1, Farewell.LEAVE), (5, 2, Farewell.LEAVE)],
)
def test_two_leavers_do_not_count_on_each_other(count, other, farewell):
    known = beside(count, 1, is_dying=True)
    staying = known.units_known - {"etcd/0", f"etcd/{other}"}
    assert decide_leave(dataclasses.replace(known, units_alive=staying)).farewell is farewell


def test_a_leaver_asks_the_members_and_goes_once_there_is_room(bench):
    b, state = leaver(bench, "etcd1", "etcd2")
    b.engine.full_members = {"etcd2"}

    def make_room() -> None:
        if b.engine.rests == 3:
            assert len(b.engine.cluster.members) == 3
            b.engine.full_members = set()

    b.engine.during_rest = make_room
    b.run(b.context.on.stop(), state)
    assert b.engine.store.member.load().has_left
    expected = "leaving once the disk of etcd2 has room: writes would fail until then"
    assert testing.MaintenanceStatus(expected) in b.context.unit_status_history


@pytest.mark.parametrize("last", [False, True])
def test_a_member_is_asked_by_its_own_clock(last):
    kept = [MemberSample(90_000, is_disk_full=not last), MemberSample(95_000, is_disk_full=last)]

    class Member:
        def call(self, _path, asked, _kind):
            found = [one for one in kept if asked.after_ms < one.ended_ms <= asked.until_ms]
            return SamplesResponse(samples=found, now_ms=97_000)

    assert cluster_view.is_disk_full(Member()) is last


def test_actions_neither_call_a_member_without_room_healthy_nor_let_it_lead(bench):
    b, state = changed(bench)
    peers = {**PEERS, 2: {**PEERS[2], "bad-disk": "yes"}}
    state = change(state, relations=with_peers(state, peers))
    b.run(b.context.on.action("members"), state)
    assert "etcd2 voter disk-full" in b.context.action_results["output"]
    with pytest.raises(testing.ActionFailed, match="etcd2 cannot lead: it has no room"):
        b.run(b.context.on.action("transfer-leadership", params={"to": "etcd/2"}), state)
    b.run(b.context.on.action("transfer-leadership"), state)
    assert b.context.action_results["output"].startswith("etcd1 leads")


@pytest.mark.parametrize(
    ("is_reachable", "text"), [(True, "writes fail"), (False, "1 of 2 members answer, no quorum")]
)
def test_a_full_disk_is_named_where_no_leader_is_elected(is_reachable, text):
    known = healthy(2)
    members = (member(0), member(1, is_reachable=is_reachable))
    known = dataclasses.replace(
        known,
        peers=(dataclasses.replace(known.peers[0], has_bad_disk=True),),
        view=view(*members, has_quorum=False, leader_id=MemberId(0)),
    )
    for report in (describe(known, decide(known)), describe_app(known, decide(known))):
        assert report.level is Level.BLOCKED
        assert text in report.message
        assert "the disk of etcd/1 is full" in report.message


@pytest.mark.parametrize(
    ("inodes", "free", "is_bad"), [(65_536, 1, True), (65_536, 900, False), (0, 0, False)]
)
def test_a_disk_without_inodes_is_full(machine, monkeypatch, inodes, free, is_bad):
    """The engine frees one when it gives up its reserve. Btrfs counts none."""
    machine.fill()
    system = os.statvfs_result((4096, 4096, MIB, MIB, MIB, inodes, free, free, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: system)
    assert machine.workload._data.read_disk(None).is_bad is is_bad


def test_the_status_names_the_inodes():
    known = healthy(3, disk=Disk(900 * MIB, 800 * MIB, lacks_inodes=True))
    assert "no free inodes" in describe(known, decide(known)).message


def leave_free(monkeypatch, folder: Path, free_bytes: int) -> None:
    """Let the disk have so much room, less what is written below a folder from now on."""

    def measure() -> int:
        return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())

    total = measure() + free_bytes
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Usage(total, 0, total - measure()))


@pytest.mark.parametrize(("room_mib", "restores"), [(5, False), (9, True)])
def test_what_a_small_archive_holds_has_to_fit(machine, tmp_path, monkeypatch, room_mib, restores):
    machine.fill()
    source = pack(tmp_path / "s.tar.gz", snapshot__db=bytes(4 * MIB))
    monkeypatch.setattr(restoring, "prove", lambda *_: Proof(5))
    monkeypatch.setattr(RaftkvEngine, "restore", lambda _, order: order.target.mkdir())
    leave_free(monkeypatch, tmp_path, room.MEMBER_BYTES + room_mib * MIB)
    workload = machine.workload
    with pytest.raises(NeedsOperator, match="the snapshot may need 140 MiB"):
        restoring.verify_snapshot(workload.machine, workload._wanted, None, source)
    options = RestoreOptions("r1", "new", source, tmp_path, keeps_backup=False)
    if restores:
        restoring.prepare_restore(workload.machine, workload._wanted, None, options)
    else:
        with pytest.raises(NeedsOperator, match="the snapshot may need 8 MiB"):
            restoring.prepare_restore(workload.machine, workload._wanted, None, options)


@pytest.mark.parametrize("room_mib", [2, 6])
# After a failed write, Python's GzipFile leaves its buffer open, and 3.14 reports that.
@pytest.mark.filterwarnings("ignore:Exception ignored while finalizing file <_io.BufferedWriter>")
def test_a_snapshot_on_the_disk_of_the_data_leaves_the_member_its_room(
    tmp_path, monkeypatch, room_mib
):
    """The database does not fit, or the archive beside it."""

    def save(write) -> int:
        return sum(write(os.urandom(MIB)) for _ in range(4))

    leave_free(monkeypatch, tmp_path, room.MEMBER_BYTES + room_mib * MIB)
    with pytest.raises(NeedsOperator, match="128 MiB have to stay"):
        snapshots.pack_snapshot(save, tmp_path, None, tmp_path)
    assert not list(tmp_path.iterdir())
    assert snapshots.pack_snapshot(save, tmp_path, None, Path("/proc")).size_bytes > 4 * MIB
