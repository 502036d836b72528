"""Storage that outlived its unit, and an application whose units are all new."""

import dataclasses
import json

import pytest
from ops import testing

from etcd_charm.cluster.conditions import Level
from etcd_charm.cluster.facts import DataState, UnitName
from etcd_charm.cluster.members.leaving import Farewell, decide_leave
from etcd_charm.cluster.operations.rebuild.decisions import (
    decide_outcome,
    find_obstacle,
    find_outlived,
    publish_step,
)
from etcd_charm.cluster.operations.rebuild.state import LogPosition, Rebuild
from etcd_charm.cluster.operations.rebuild.state import Phase as RebuildPhase
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.status import describe
from etcd_charm.cluster.steps import ForceAlone, SetDataAside, StartMember, StopForRebuild
from etcd_charm.reconcile.relations.operations import (
    decode_rebuild,
    decode_rebuild_step,
    encode_rebuild,
    encode_rebuild_step,
)
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.state import StateStore
from etcd_charm.workload.machine.storage import DataDirectory
from tests.kit.charm_facts import change_facts, make_engine
from tests.unit.etcd_charm.cluster.test_decisions import facts, member, view
from tests.unit.etcd_charm.conftest import peer_bag
from tests.unit.etcd_charm.workload.test_machine_steps import machine
from tests.unit.etcd_charm.workload.test_workload_files import authorities, paths

__all__ = ["authorities", "machine", "paths"]


@pytest.fixture
def returned(paths, tmp_path):
    """Storage that holds the member of a unit that is gone."""
    storage = tmp_path / "storage"
    (storage / "data/member").mkdir(parents=True)
    (storage / "data/member/incarnation").touch()
    (storage / "cluster-token").write_text("token\n")
    (storage / "member-owner").write_text("another machine\n")
    return storage


def test_a_member_starts_on_storage_that_came_with_its_data(paths, returned, machine):
    machine.workload.storage = returned
    machine.workload.execute(StartMember(), None)
    assert StateStore(paths.memory).storage.load().home, "its next start waits for nobody"
    assert paths.data.resolve() == returned / "data"
    data = DataDirectory(paths, StateStore(paths.memory))
    assert data.read_state("token", returned) is DataState.OURS


def test_data_of_a_removed_member_goes_aside_once(paths, returned, machine):
    machine.workload.storage = returned
    machine.workload.execute(SetDataAside("the cluster removed this member"), None)
    assert list(returned.glob("aside-*/member"))
    data = DataDirectory(paths, StateStore(paths.memory))
    assert data.read_state("token", returned) is DataState.NEW


def all_new(*, shown: bool, with_member: bool = False):
    known = facts(1, 2, view=None, engine=make_engine(data=DataState.NEW))
    peers = tuple(
        dataclasses.replace(
            peer,
            peer_url=peer.peer_url if shown else "",
            member_id=peer.member_id if with_member else 0,
        )
        for peer in known.peers
    )
    return change_facts(
        known, peers=peers, claim=dataclasses.replace(known.record.claim, unit=UnitName("etcd/9"))
    )


def test_units_that_are_all_new_say_what_to_do():
    assert "bootstrap-again" in str(decide(all_new(shown=True)).blocked)
    assert decide(all_new(shown=False)).waiting, "one may have the data"
    assert decide(all_new(shown=True, with_member=True)).waiting


@pytest.mark.parametrize(
    ("number", "shown", "is_homeless", "starts"),
    [
        (7, False, True, False),
        (7, True, True, True),
        (7, False, False, True),
        (0, False, True, True),
    ],
)
def test_data_of_another_unit_starts_only_once_the_older_units_are_heard(
    number, shown, is_homeless, starts
):
    """Two members that a rebuild has given up would elect a leader of their own."""
    known, unit = all_new(shown=shown), UnitName(f"etcd/{number}")
    engine = make_engine(data=DataState.OURS, is_homeless=is_homeless)
    units = frozenset({unit, *(peer.unit for peer in known.peers)})
    plan = decide(dataclasses.replace(known, unit=unit, engine=engine, units_known=units))
    assert plan.steps == ((StartMember(),) if starts else ())
    assert starts or "waiting for etcd/1, etcd/2 to say" in plan.waiting.reason


def with_returned_storage(listed, *, rebuilt: str, outlived: str):
    """Return what unit 7 knows beside the older units 1 and 2. Unit 5 is gone."""
    known, unit = all_new(shown=True, with_member=True), UnitName("etcd/7")
    voters = (member(number, is_reachable=number == 1) for number in listed)
    return change_facts(
        known,
        unit=unit,
        engine=make_engine(data=DataState.OURS, is_homeless=True, outlived=outlived),
        units_known=frozenset({unit, *(peer.unit for peer in known.peers)}),
        view=view(*voters, has_quorum=False) if listed else None,
        rebuilt=Rebuild(rebuilt, UnitName("etcd/1")) if rebuilt else None,
    )


@pytest.mark.parametrize("listed", [(), (1, 2), (1, 5)])
@pytest.mark.parametrize("outlived", ["", "r1"])
def test_data_that_a_rebuild_has_given_up_never_starts_by_itself(listed, outlived):
    """Two such members would elect a leader of their own, whoever else the cluster misses."""
    known = with_returned_storage(listed, rebuilt="r2", outlived=outlived)
    plan = decide(known)
    assert not plan.steps
    assert "run rebuild-cluster" in describe(known, plan).message
    answered = dataclasses.replace(known, view=view(member(1), member(2)))
    assert isinstance(decide(answered).steps[0], SetDataAside)


@pytest.mark.parametrize("takes_part", [True, False])
def test_a_member_that_has_not_told_its_new_name_keeps_its_data(takes_part):
    """On its former machine it is reached at once, and a quorum may answer before the name is in."""
    known = with_returned_storage((), rebuilt="", outlived="")
    former = member(5, is_cut_off=not takes_part)
    engine = make_engine(data=DataState.OURS, is_running=True, client_url=former.client_urls[0])
    plan = decide(
        dataclasses.replace(known, engine=engine, view=view(member(1), member(2), former))
    )
    assert [type(step) for step in plan.steps] == ([] if takes_part else [SetDataAside])


@pytest.mark.parametrize("listed", [(), (1, 5)])
@pytest.mark.parametrize("rebuilt", ["", "r2"])
def test_data_of_a_present_member_starts_although_the_others_do_not_answer(listed, rebuilt):
    """An etcd that was started without a quorum answers nobody until it has this vote."""
    known = with_returned_storage(listed, rebuilt=rebuilt, outlived=rebuilt)
    assert decide(known).steps == (StartMember(),)


@pytest.mark.parametrize(
    ("listed", "has_quorum", "outlived"),
    [((0, 1), True, "r1"), ((0, 1), False, ""), ((1,), True, "")],
)
def test_only_a_quorum_says_that_a_member_has_outlived_a_rebuild(listed, has_quorum, outlived):
    seen = view(*map(member, listed), has_quorum=has_quorum)
    assert find_outlived(facts(1, view=seen, rebuilt=Rebuild("r1"))) == outlived


def show_log(end: LogPosition, **engine):
    """Return what a unit shows in the third rebuild. The second went on from a log of term 2."""
    stopped = make_engine(
        data=DataState.OURS,
        rebuild_id="r3",
        rebuild_state=RebuildPhase.STOPPED,
        position=end,
        **engine,
    )
    rebuilt = decode_rebuild(encode_rebuild(Rebuild("r2", term=2)))
    return facts(1, is_leader=True, engine=stopped, rebuild=Rebuild("r3"), rebuilt=rebuilt)


@pytest.mark.parametrize(
    "left", [{"is_homeless": True, "outlived": "r1"}, {"stopped_for": ("r2", "r3")}]
)
@pytest.mark.parametrize("present", [{}, {"is_homeless": True, "outlived": "r2"}])
@pytest.mark.parametrize(("term", "survivor"), [(1_000_003, "etcd/0"), (2, "etcd/1")])
def test_a_log_that_a_rebuild_gave_up_loses_the_next_whatever_its_term(
    left, present, term, survivor
):
    """It survived the first rebuild. It only beats a learner that has not reached the second."""
    known = show_log(LogPosition(term, 20), **present)
    step = decode_rebuild_step(
        encode_rebuild_step(publish_step(show_log(LogPosition(1_000_009, 90), **left)))
    )
    peers = (dataclasses.replace(known.peers[0], rebuild_step=step),)
    order = decide_outcome(dataclasses.replace(known, peers=peers), Rebuild("r3")).rebuild
    assert (order.unit, order.term) == (survivor, term if survivor == "etcd/0" else 1_000_009)


def test_the_note_of_a_rebuild_moves_with_the_data(paths, tmp_path, machine):
    data, storage = DataDirectory(paths, StateStore(paths.memory)), tmp_path / "storage"
    storage.mkdir()
    (data.create("token", None) / "log").write_text("entries")
    data.note_outlived(None, "r1")
    data.move(storage)
    assert (storage / "outlived-rebuild").read_text() == "r1\n"


def test_a_member_notes_the_last_rebuild(bench):
    b = bench()
    state = b.found()
    old = state.get_relations("cluster")[0]
    bag = {**old.local_app_data, "rebuilt": json.dumps({"id": "r1", "unit": "etcd/0"})}
    peer = dataclasses.replace(old, local_app_data=bag)
    b.run(b.context.on.update_status(), dataclasses.replace(state, relations={peer}))
    assert b.engine.outlived == "r1"


def test_the_note_of_a_rebuild_goes_with_the_storage(paths, returned, machine):
    assert not machine.workload.inspect("token", returned).rebuild.outlived
    DataDirectory(paths, StateStore(paths.memory)).note_outlived(returned, "r1")
    assert machine.workload.inspect("token", returned).rebuild.outlived == "r1"
    assert (returned / "outlived-rebuild").is_file()


def test_a_unit_that_leaves_may_have_the_only_copy_of_the_data():
    """It does not answer for a while: nobody is to found an empty cluster in its place."""
    known = all_new(shown=True, with_member=True)
    staying = frozenset({known.unit})
    known = dataclasses.replace(known, peers=(), leavers=known.peers, units_alive=staying)
    plan = decide(known)
    assert not plan.blocked
    assert plan.waiting.reason == "waiting for an answer of etcd/1, etcd/2"


def test_nothing_is_founded_again_while_a_unit_with_the_data_leaves(bench):
    b = bench(unit_id=3, units={"etcd/3": "active", "etcd/1": "dying"})
    b.goal_state.leavers["etcd/1"] = {"peer-url": "https://10.0.0.1:2380", "member-id": "7"}
    first = bench()
    state = first.found()
    old = state.get_relations("cluster")[0]
    claim = json.dumps({"unit": "etcd/9", "token": "t"})
    bag = {**old.local_app_data, "claim": claim}
    peer = testing.PeerRelation("cluster", id=old.id, local_app_data=bag)
    state = testing.State(leader=True, relations={peer}, secrets=state.secrets)
    state = b.run(b.context.on.start(), state)
    assert "bootstrap-again" not in state.unit_status.message
    with pytest.raises(testing.ActionFailed, match="the cluster exists"):
        b.run(b.context.on.action("bootstrap-again", params={"confirm": "t"}), state)


def test_an_empty_leader_knows_of_storage_whose_member_does_not_answer(bench):
    """It waits after a rebuild, or is an etcd without a quorum. Its data may be all that is left."""
    founded = bench().found()
    app = founded.get_relations("cluster")[0].local_app_data
    units = {"etcd/3": "active", "etcd/4": "active"}

    def start(b, other: dict[int, dict[str, str]], *, is_leader: bool) -> testing.State:
        peer = testing.PeerRelation("cluster", local_app_data=app, peers_data=other)
        state = testing.State(leader=is_leader, relations={peer}, secrets=founded.secrets)
        return b.run(b.context.on.start(), state)

    holder, empty = bench(4, units), bench(3, units)
    holder.engine.data, holder.engine.refusal = DataState.OURS, "the engine is starting"
    shown = peer_bag(start(holder, {3: {}}, is_leader=False))
    state = start(empty, {4: shown}, is_leader=True)
    assert state.unit_status.message == "waiting for an answer of etcd/4"
    with pytest.raises(testing.ActionFailed, match="the cluster exists"):
        empty.run(empty.context.on.action("bootstrap-again"), state)
    with pytest.raises(testing.ActionFailed, match="confirm that with"):
        empty.run(empty.context.on.action("rebuild-cluster"), state)


def test_a_member_of_a_unit_that_is_gone_says_that_its_quorum_is():
    lost = view(
        *(member(number, is_reachable=number == 7) for number in (7, 8, 9)), has_quorum=False
    )
    known = facts(view=lost)
    report = describe(known, decide(known))
    assert report.level is Level.BLOCKED
    assert "1 of 3 members answer, no quorum" in report.message


@pytest.mark.parametrize("is_here", [True, False])
def test_a_voter_whose_storage_is_back_at_another_address_is_not_lost(is_here):
    """Nobody answers where the list has the voters, and none of their names is a unit's."""
    lost = view(*(member(number, is_reachable=False) for number in (7, 8)), has_quorum=False)
    known = facts(1, view=lost)
    if not is_here:
        peers = tuple(dataclasses.replace(one, has_unlisted_data=True) for one in known.peers)
        known = dataclasses.replace(known, engine=make_engine(), peers=peers)
    assert "run restore" not in describe(known, decide(known)).message
    assert not find_obstacle(known)


def test_founding_again_forgets_the_users_of_the_cluster_before(bench):
    b = bench(unit_id=3, units={"etcd/3": "active"})
    first = bench()
    state = first.found()
    old = state.get_relations("cluster")[0]
    assert old.local_app_data["access"]
    peer = testing.PeerRelation("cluster", id=old.id, local_app_data=old.local_app_data)
    state = testing.State(leader=True, relations={peer}, secrets=state.secrets)
    state = b.run(b.context.on.start(), state)
    assert "bootstrap-again" in state.unit_status.message
    with pytest.raises(testing.ActionFailed) as refusal:
        b.run(b.context.on.action("bootstrap-again"), state)
    token = refusal.value.message.rpartition("=")[2]
    state = b.run(b.context.on.action("bootstrap-again", params={"confirm": token}), state)
    assert "access" not in state.get_relations("cluster")[0].local_app_data


def test_a_rebuild_reads_and_continues_the_log_that_came_with_the_storage(
    paths, returned, machine, monkeypatch
):
    """The unit was added just before the rebuild, and has never started its member."""

    def read_position(_engine, data):
        if data != returned / "data":
            raise host.ProgramFailed(f"{data}: no member of raftkvd lives here")
        return LogPosition(2, 7)

    monkeypatch.setattr(RaftkvEngine, "read_position", read_position)
    workload, memory = machine.workload, StateStore(paths.memory)
    workload.storage, workload._wanted = (
        returned,
        dataclasses.replace(workload._wanted, token="token"),
    )
    workload.execute(StopForRebuild("r1"), None)
    assert memory.rebuild.load().log_index == 7
    assert not memory.storage.load().home, (
        "after a cancelled rebuild it still hears the older units first"
    )
    workload.execute(ForceAlone("r1"), None)
    assert paths.data.resolve() == returned / "data"
    assert memory.storage.load().home == str(returned)


def test_a_unit_that_never_started_the_data_on_its_storage_leaves_at_once():
    """Juju introduces no peers to a unit that leaves, so it would never hear of a cluster."""
    known = all_new(shown=False)
    engine = make_engine(data=DataState.OURS, is_homeless=True)
    staying = known.units_alive - {known.unit}
    known = dataclasses.replace(known, engine=engine, is_dying=True, units_alive=staying)
    assert decide_leave(known).farewell is Farewell.STOP


def test_a_leader_that_leaves_with_data_begins_no_rebuild():
    assert "until another unit leads" in find_obstacle(facts(1, is_dying=True))
    assert not find_obstacle(facts(1, is_dying=True, engine=make_engine()))


def test_a_member_that_may_complete_the_quorum_from_a_new_address_keeps_its_data():
    lost = (member(number, is_reachable=False) for number in (5, 6))
    plan = decide(facts(1, view=view(member(1), *lost)))
    assert not plan.steps
    assert "this unit's vote" in plan.waiting.reason


@pytest.mark.parametrize("is_reached", [False, True])
def test_a_leaver_that_votes_under_a_former_name_does_not_stop(is_reached):
    own = member(5, is_reachable=is_reached)
    seen = view(member(1), own, member(6, is_reachable=False))
    known = facts(1, is_dying=True, view=seen, client_url=own.client_urls[0])
    assert decide_leave(known).farewell is Farewell.RETRY
    removed = dataclasses.replace(known, view=view(member(1)))
    assert decide_leave(removed).farewell is Farewell.STOP
