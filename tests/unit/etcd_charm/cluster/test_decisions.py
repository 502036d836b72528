"""Single decisions that deserve a sentence of their own; their interplay is simulated."""

import dataclasses

import pytest

from etcd_charm.cluster.conditions import Code, Level, Report
from etcd_charm.cluster.disk import Disk
from etcd_charm.cluster.facts import (
    Claim,
    ClusterView,
    DataState,
    Facts,
    MemberId,
    MemberView,
    PeerUnit,
    Turn,
    UnitName,
)
from etcd_charm.cluster.members.leaving import Farewell, decide_leave, is_removal_known
from etcd_charm.cluster.members.membership import GHOST_ABSENCE_S, find_ghosts
from etcd_charm.cluster.operations.rebuild.state import Rebuild
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.status import describe, describe_app
from etcd_charm.cluster.steps import (
    AddLearner,
    FoundCluster,
    RemoveMember,
    RestartMember,
    SetDataAside,
    StartMember,
    UpdateMember,
    WokenBy,
)
from tests.kit.charm_facts import change_engine, change_facts, make_engine, make_facts

ME = UnitName("etcd/0")


def url(number: int) -> str:
    return f"https://10.0.0.{number}:2380"


def member(number: int, **changes) -> MemberView:
    fields = {
        "member_id": MemberId(100 + number),
        "name": f"etcd{number}",
        "peer_urls": (url(number),),
        "client_urls": (url(number).replace("2380", "2379"),),
        "is_reachable": True,
    }
    return MemberView(**{**fields, **changes})


def view(*members: MemberView, **changes) -> ClusterView:
    fields = {"cluster_id": 7, "leader_id": MemberId(100), "has_quorum": True}
    return ClusterView(members=members, **{**fields, **changes})


def facts(*units: int, **changes) -> Facts:
    names = frozenset(UnitName(f"etcd/{number}") for number in (0, *units))
    peers = tuple(
        PeerUnit(UnitName(f"etcd/{n}"), url(n), member_id=MemberId(100 + n)) for n in units
    )
    fields = {
        "units_alive": names,
        "units_known": names,
        "peer_url": url(0),
        "has_authorities": True,
        "claim": Claim(ME, "token"),
        "cluster_id": "7",
        "access": "on  without ",
        "peers": peers,
        "engine": make_engine(is_running=True, data=DataState.OURS, started_with="c1"),
        "wanted": "c1",
        "now_s": 1000,
    }
    return make_facts(**{**fields, **changes})


STOPPED = make_engine(is_running=False, data=DataState.OURS)
SILENT = member(0, is_reachable=False)
EMPTY = make_engine()
FOREIGN = make_engine(is_running=True, data=DataState.FOREIGN)
"""A leaver whose cluster was replaced by a restore while it served."""


def test_a_new_unit_at_the_address_of_a_lost_member_waits_for_its_removal():
    lost = member(5, peer_urls=(url(0),), is_reachable=False)
    known = facts(1, 2, engine=EMPTY, view=view(member(1), member(2), lost))
    plan = decide(known)
    assert (plan.steps, plan.waiting.woken_by) == ((), WokenBy.TIMER)
    assert "waiting for etcd5 to be removed" in describe(known, plan).message


@pytest.mark.parametrize(
    ("engine", "address"),
    [
        (EMPTY, 0),
        (EMPTY, 5),
        (make_engine(data=DataState.OURS, is_paused=True), 5),
        (make_engine(data=DataState.DETACHED), 5),
    ],
)
def test_a_leader_that_runs_no_member_removes_a_lost_one(engine, address):
    """No other unit does. It may have the leader's address, and beside it etcd takes no learner."""
    lost = member(5, peer_urls=(url(address),), is_reachable=False)
    known = facts(1, 2, engine=engine, view=view(member(1), member(2), lost), is_leader=True)
    later = dataclasses.replace(
        known, absent_since_s=decide(known).absent_since_s, now_s=known.now_s + GHOST_ABSENCE_S
    )
    assert decide(later).steps == (RemoveMember(lost.member_id, "its unit is gone"),)


def test_a_paused_leader_looks_again_while_no_other_member_answers():
    paused = make_engine(data=DataState.OURS, is_paused=True)
    known = facts(1, 2, engine=paused, is_leader=True)
    plan = decide(known)
    assert plan.waiting.woken_by is WokenBy.TIMER
    assert "no member answers" in describe_app(known, plan).message
    assert decide(facts(engine=paused, is_leader=True)).waiting.woken_by is WokenBy.OPERATOR


def test_data_of_another_cluster_is_set_aside_by_a_joiner():
    foreign = make_engine(data=DataState.FOREIGN)
    plan = decide(facts(1, engine=foreign, view=view(member(1))))
    assert [type(step) for step in plan.steps] == [SetDataAside]


def test_data_of_another_cluster_is_not_adopted_by_a_founder():
    foreign = make_engine(data=DataState.FOREIGN)
    plan = decide(facts(engine=foreign, cluster_id=""))
    assert "storage" in str(plan.blocked)
    assert not plan.steps


def test_a_stopped_member_starts_without_asking_anybody():
    assert decide(facts(1, 2, engine=STOPPED, view=None)).steps == (StartMember(),)


def test_a_long_start_is_waited_for_and_its_progress_shown():
    progress = "starting: loading the store: 25 %, 50 of 200"
    engine = make_engine(is_running=True, data=DataState.OURS, start_progress=progress)
    known = facts(view=None, engine=engine)
    plan = decide(known)
    assert not plan.steps
    assert describe(known, plan) == Report(Level.WAITING, progress)


def test_a_removed_member_does_not_start_again_on_its_data():
    plan = decide(facts(1, 2, engine=STOPPED, view=view(member(1), member(2))))
    assert [type(step) for step in plan.steps] == [SetDataAside]


def test_a_list_without_quorum_proves_nothing():
    stale = view(member(1), member(2), has_quorum=False)
    plan = decide(facts(1, 2, view=stale))
    assert not plan.steps
    assert plan.waiting.woken_by is WokenBy.TIMER


def test_a_new_address_is_announced_once_another_unit_has_reached_it():
    known = facts(1, view=view(member(0, peer_urls=("https://10.9.9.9:2380",)), member(1)))
    plan = decide(known)
    assert (plan.steps, plan.waiting.woken_by) == ((), WokenBy.TIMER)
    peers = (dataclasses.replace(known.peers[0], reached=frozenset({url(0)})),)
    plan = decide(dataclasses.replace(known, peers=peers))
    assert plan.steps == (UpdateMember(MemberId(100), url(0)),)


@pytest.mark.parametrize("trouble", [{"is_cut_off": True}, {"is_reachable": False}])
@pytest.mark.parametrize("absent", [0, 1])
def test_a_member_that_is_missed_for_a_moment_is_no_reason_to_move(absent, trouble):
    members = [member(0, peer_urls=("https://10.9.9.9:2380",)), member(1)]
    members[absent] = dataclasses.replace(members[absent], **trouble)
    known = facts(1, view=view(*members))
    plan = decide(known)
    assert plan.steps == ()
    assert describe(known, plan).message.startswith(f"moves to {url(0)} once another unit")
    peers = (dataclasses.replace(known.peers[0], reached=frozenset({url(0)})),)
    plan = decide(dataclasses.replace(known, peers=peers))
    assert plan.steps == (UpdateMember(MemberId(100), url(0)),)


def test_nobody_founds_while_a_peer_has_a_member():
    known = facts(1, engine=EMPTY, cluster_id="", view=None)
    assert not any(isinstance(step, FoundCluster) for step in decide(known).steps)


def test_a_joiner_adds_only_itself():
    plan = decide(facts(1, engine=EMPTY, view=view(member(1))))
    assert plan.steps[0] == AddLearner(url(0))


@pytest.mark.parametrize(
    "disk", [Disk(1 << 30, 0), Disk(is_read_only=True), Disk(lacks_inodes=True)]
)
def test_a_joiner_with_a_bad_disk_lets_others_go_first(disk):
    known = facts(1, engine=dataclasses.replace(EMPTY, disk=disk), view=view(member(1)))
    plan = decide(known)
    assert not plan.steps
    assert plan.waiting.woken_by is WokenBy.TIMER
    assert describe(known, plan).message.startswith("data disk")


@pytest.mark.parametrize(
    "trouble",
    [{}, {"obstacles": (Code.BUCKET_UNUSABLE.report("no bucket"),)}, {"view": None}],
)
def test_no_other_trouble_hides_a_failed_restore(trouble):
    known = facts(1, 2, is_leader=True, restore_failure="no room", **trouble)
    message = describe_app(known, decide(known)).message
    assert "the last restore did not happen: no room" in message


def test_a_joiner_waits_until_adopted_data_has_announced_its_address():
    adopted = view(member(1, peer_urls=(url(9),)))
    plan = decide(facts(1, engine=EMPTY, view=adopted))
    assert not plan.steps
    assert plan.waiting.reason == "waiting for etcd/1 to announce its address"
    leaving = facts(1, engine=EMPTY, view=adopted, units_alive=frozenset({ME}))
    assert decide(leaving).steps[0] == AddLearner(url(0))


def ghostly(**changes) -> Facts:
    dead = member(2, is_reachable=False)
    fields = {"is_leader": True, "view": view(member(0), member(1), dead)}
    return facts(1, **{**fields, **changes})


def test_a_ghost_is_only_remembered_at_first():
    plan = decide(ghostly())
    assert not plan.steps
    assert plan.absent_since_s == ((MemberId(102), 1000),)
    assert plan.waiting.after_s == GHOST_ABSENCE_S


def test_a_ghost_is_removed_after_a_minute():
    old = ghostly(absent_since_s=((MemberId(102), 1000 - GHOST_ABSENCE_S),))
    assert decide(old).steps == (RemoveMember(MemberId(102), "its unit is gone"),)


def test_a_ghost_is_removed_a_minute_after_the_clock_was_set_back():
    plan = decide(ghostly(absent_since_s=((MemberId(102), 1000 + 5 * 3600),)))
    assert plan.absent_since_s == ((MemberId(102), 1000),)
    assert plan.waiting.after_s == GHOST_ABSENCE_S


@pytest.mark.parametrize(
    "changes",
    [
        {"is_leader": False},
        {"view": view(member(0), member(1), member(2))},
        {"view": view(member(0), member(1), member(2, name="other", is_reachable=False))},
        {"view": view(member(0), *(member(n, is_reachable=False) for n in (1, 2, 3)))},
    ],
    ids=["follower", "it answers", "a name that is not ours", "the quorum would not survive"],
)
def test_a_ghost_stays_when_any_condition_fails(changes):
    old = tuple((MemberId(100 + number), 0) for number in (1, 2, 3))
    plan = decide(ghostly(absent_since_s=old, **changes))
    assert not any(isinstance(step, RemoveMember) for step in plan.steps)


def test_a_member_without_a_name_is_nobodys_only_when_all_have_shown_their_address():
    nameless = member(5, name="", is_reachable=False)
    seen = view(member(0), member(1), nameless)
    assert find_ghosts(facts(1, view=seen), seen) == (nameless,)
    hidden = dataclasses.replace(facts(1, 5, view=seen), peers=(PeerUnit(UnitName("etcd/1")),))
    assert find_ghosts(hidden, seen) == ()
    beside = dataclasses.replace(hidden, peers=(PeerUnit(UnitName("etcd/1"), url(1)),))
    for address, found in ((url(6), (nameless,)), (url(5), ())):
        leaver = PeerUnit(UnitName("etcd/5"), address)
        assert find_ghosts(dataclasses.replace(beside, leavers=(leaver,)), seen) == found


def test_a_leader_that_leaves_does_not_wait_for_who_waits_for_a_ghost():
    """Its teardown serves until this unit has joined, and runs no hook that removes the learner."""
    ghost = member(5, name="", is_learner=True, is_reachable=False)
    known = facts(
        1,
        view=view(member(1), ghost),
        engine=EMPTY,
        leader=UnitName("etcd/1"),
        absent_since_s=((ghost.member_id, 1000 - GHOST_ABSENCE_S),),
    )
    assert not decide(known).steps
    left = dataclasses.replace(known, units_alive=frozenset({ME}))
    assert decide(left).steps == (RemoveMember(ghost.member_id, "its unit is gone"),)


def test_a_turn_is_granted_to_the_smallest_number_not_to_the_smallest_text():
    peers = tuple(
        PeerUnit(UnitName(f"etcd/{n}"), url(n), member_id=MemberId(100 + n), restart_wanted="c2")
        for n in (2, 10)
    )
    all_members = view(member(0), member(2), member(10))
    known = facts(2, 10, is_leader=True, view=all_members)
    plan = decide(dataclasses.replace(known, peers=peers))
    assert plan.app.turn == Turn(UnitName("etcd/2"), 1)


def test_a_turn_of_an_unheard_holder_is_kept():
    """A new leader has heard nobody yet: silence is no proof that the holder is done."""
    wish = facts(1, 2, is_leader=True, wanted="c2", turn=Turn(UnitName("etcd/1"), 4))
    known = dataclasses.replace(wish, peers=(), view=view(member(0), member(1), member(2)))
    assert decide(known).app.turn is None


def test_the_holder_of_a_turn_waits_for_sick_members():
    turn = Turn(ME, 1)
    sick = view(member(0), member(1, is_reachable=False), member(2))
    plan = decide(facts(1, 2, wanted="c2", turn=turn, view=sick))
    assert not plan.steps
    assert plan.turn_done == 0
    well = view(member(0), member(1), member(2))
    plan = decide(facts(1, 2, wanted="c2", turn=turn, view=well))
    assert plan.steps == (RestartMember("c2"),)
    assert plan.turn_done == 1


@pytest.mark.parametrize("trouble", ["", "is_stuck", "is_crashing"])
@pytest.mark.parametrize("has_quorum", [True, False])
def test_a_member_that_cannot_serve_without_a_quorum_needs_no_turn(trouble, has_quorum):
    """Without trouble it only waits for other machines to boot, and keeps the files that worked."""
    engine = make_engine(is_running=True, is_ready=False, data=DataState.OURS, started_with="c1")
    engine = change_engine(engine, **{trouble: True}) if trouble else engine
    seen = view(member(0), member(1, is_reachable=False), has_quorum=has_quorum)
    plan = decide(facts(1, engine=engine, wanted="c2", view=seen))
    assert plan.steps == ((RestartMember("c2"),) if trouble and not has_quorum else ())


@pytest.mark.parametrize(
    ("since_s", "leader", "others", "restarts"),
    [
        (940, 0, {}, True),
        (940, 0, {"is_reachable": False, "is_slow": True}, True),
        (941, 0, {}, False),
        (0, 0, {}, False),
        (940, 100, {}, False),
        (940, 0, {"is_reachable": False}, False),
    ],
)
def test_members_that_cannot_elect_need_no_turn(since_s, leader, others, restarts):
    engine = make_engine(
        is_running=True, no_quorum_since_s=since_s, data=DataState.OURS, started_with="c1"
    )
    members = (member(0), member(1, **others), member(2, is_reachable=False))
    seen = view(*members, has_quorum=False, leader_id=MemberId(leader))
    plan = decide(facts(1, 2, engine=engine, wanted="c2", view=seen, now_s=1000))
    assert plan.steps == ((RestartMember("c2"),) if restarts else ())


@pytest.mark.parametrize("scheme", ["https", "http"])
def test_a_member_in_plain_http_that_has_auth_on_restarts_with_tls_or_asks_for_it(scheme):
    """It does not even list the members."""
    engine = make_engine(
        is_running=True, is_ready=True, is_locked=True, data=DataState.OURS, started_with="c1"
    )
    url = f"{scheme}://10.0.0.0:2379"
    plan = decide(facts(1, engine=engine, wanted="c2", view=None, client_url=url))
    assert plan.steps == ((RestartMember("c2"),) if scheme == "https" else ())
    assert ("set the option tls to true" in str(plan.blocked)) == (scheme == "http")


def dying(*units: int, **changes) -> Facts:
    known = facts(*units, **changes)
    return dataclasses.replace(known, is_dying=True, units_alive=known.units_alive - {ME})


def test_leadership_goes_to_a_unit_that_stays():
    seen = view(member(0), member(1), member(2))
    known = dying(1, 2, view=seen)
    known = dataclasses.replace(known, units_alive=frozenset({UnitName("etcd/2")}))
    decision = decide_leave(known)
    assert decision.farewell is Farewell.LEAVE
    assert decision.hand_over_to == MemberId(102)
    assert decision.helpers[0] == url(2).replace("2380", "2379")


def test_leadership_goes_to_whom_it_takes_least_to_catch_up():
    seen = view(member(0), member(1, applied_index=7), member(2, applied_index=9))
    assert decide_leave(dying(1, 2, view=seen)).hand_over_to == MemberId(102)


def test_without_leadership_there_is_nothing_to_hand_over():
    seen = view(member(0), member(1), leader_id=MemberId(101))
    assert decide_leave(dying(1, view=seen)).hand_over_to == 0


@pytest.mark.parametrize(
    ("changes", "farewell"),
    [
        ({"view": None}, Farewell.RETRY),
        ({"view": view(member(0), member(1), has_quorum=False)}, Farewell.RETRY),
        (
            {"view": view(member(0), member(1, is_reachable=False), has_quorum=False)},
            Farewell.RETRY,
        ),
        ({"view": view(member(0))}, Farewell.STAY),
        ({"view": view(member(0), member(1, is_learner=True))}, Farewell.STAY),
        ({"engine": STOPPED, "view": None}, Farewell.START),
        ({"engine": FOREIGN, "view": view(member(0))}, Farewell.STOP),
        ({"view": view(member(1))}, Farewell.STOP),
        ({"engine": EMPTY, "view": None}, Farewell.STOP),
        ({"engine": make_engine(data=DataState.OURS, has_left=True)}, Farewell.STOP),
    ],
)
def test_farewells(changes, farewell):
    assert decide_leave(dying(1, **changes)).farewell is farewell


@pytest.mark.parametrize(
    ("data", "seen", "farewell"),
    [
        (DataState.UNMOUNTED, None, Farewell.RETRY),
        (DataState.UNMOUNTED, view(member(1), has_quorum=False), Farewell.RETRY),
        (DataState.UNMOUNTED, view(SILENT, member(1), has_quorum=False), Farewell.RETRY),
        (DataState.UNMOUNTED, view(SILENT, member(1), member(2)), Farewell.LEAVE),
        (DataState.NEW, view(SILENT, member(1), has_quorum=False), Farewell.ABANDON),
        (DataState.DAMAGED, view(SILENT, member(1), has_quorum=False), Farewell.ABANDON),
        (DataState.DETACHED, None, Farewell.STOP),
        (DataState.DETACHED, view(SILENT, member(1), has_quorum=False), Farewell.ABANDON),
        (DataState.DETACHED, view(SILENT, member(1), member(2)), Farewell.LEAVE),
    ],
)
def test_farewells_without_data(data, seen, farewell):
    known = dying(1, 2, view=seen, engine=make_engine(data=data))
    assert decide_leave(known).farewell is farewell


@pytest.mark.parametrize("data", [DataState.UNMOUNTED, DataState.DETACHED])
@pytest.mark.parametrize(
    ("seen", "is_spare"),
    [
        (None, False),
        (view(member(0)), False),
        (view(SILENT, member(1), has_quorum=False), False),
        (view(SILENT, member(1), member(2)), True),
        (view(member(1)), True),
    ],
)
def test_removal_is_advised_only_if_the_cluster_does_without_the_storage(data, seen, is_spare):
    plan = decide(facts(1, 2, view=seen, engine=make_engine(data=data)))
    assert ("remove the unit" in str(plan.blocked)) == is_spare


def test_a_rebuild_lets_no_unmounted_log_go_before_it_has_a_survivor():
    known = dying(1, 2, engine=make_engine(data=DataState.UNMOUNTED), rebuild=Rebuild("r"))
    assert decide_leave(known).farewell is Farewell.RETRY
    named = change_facts(known, rebuild=Rebuild("r", UnitName("etcd/1")))
    assert decide_leave(named).farewell is Farewell.STOP


def test_a_removal_is_known_when_every_answer_shows_it():
    gone, still = frozenset({MemberId(2)}), frozenset({MemberId(1), MemberId(2)})
    assert is_removal_known({"a": gone, "b": None}, MemberId(1))
    assert not is_removal_known({"a": gone, "b": still}, MemberId(1))
    assert not is_removal_known({"a": None}, MemberId(1))


def test_a_lone_member_listens_at_its_new_address_before_it_announces_it():
    """Another may join between the two steps, and then neither would reach the other."""
    engine = make_engine(is_running=True, data=DataState.OURS, started_with="old")
    known = facts(engine=engine, wanted="new", peer_url=url(0) + "0", view=view(member(0)))
    plan = decide(known)
    assert plan.steps == (RestartMember("new"),)
    assert plan.waiting.woken_by is WokenBy.TIMER, "no other unit brings it back to announce it"


def test_a_learner_whose_unit_never_showed_itself_is_watched():
    """It may leave before Juju has introduced it, and then no hook says that it is gone."""
    learner = member(1, is_learner=True)
    known = facts(1, view=view(member(0), learner))
    assert decide(known).waiting is None
    unseen = dataclasses.replace(known, peers=())
    assert decide(unseen).waiting.woken_by is WokenBy.TIMER


def test_a_founder_that_is_gone_is_named_only_if_no_other_unit_can_be_a_member():
    """A unit that joins knows nothing of the others in its first hooks, and they may be healthy."""
    gone = Claim(UnitName("etcd/3"), "t")
    alone = facts(claim=gone, cluster_id="", engine=EMPTY)
    assert "bootstrap-again" in str(decide(alone).blocked)
    units = frozenset(UnitName(f"etcd/{number}") for number in range(3))
    beside = dataclasses.replace(alone, units_known=units, units_alive=units)
    waiting = decide(beside).waiting
    assert waiting.reason == "waiting for etcd/1, etcd/2 to say whether there is a cluster"
    assert waiting.woken_by is WokenBy.TIMER
    new = tuple(PeerUnit(unit, url(1)) for unit in units - {ME})
    assert "bootstrap-again" in str(decide(dataclasses.replace(beside, peers=new)).blocked)
