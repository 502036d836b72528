"""A member that has not got in yet follows the addresses of the others, and its own."""

import pytest

from etcd_charm.cluster.facts import DataState, Facts, MemberId, Turn
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.status import describe
from etcd_charm.cluster.steps import (
    Promote,
    RestartMember,
    StartJoiner,
    StopMember,
    UpdateMember,
)
from etcd_charm.workload.machine.state import FirstStart
from tests.kit.charm_facts import change_engine, make_engine
from tests.unit.etcd_charm.cluster.test_decisions import ME, facts, member, url, view

FORMER = "https://10.0.0.9:7001"
NEVER_RAN = {"name": "", "client_urls": (), "is_learner": True, "is_reachable": False}


def joining(*first: str, listed: str = url(0), **changes) -> Facts:
    """Return what etcd/0 knows, which was started with these URLs to join etcd/1."""
    first_start = FirstStart(",".join(f"name={one}" for one in first), "existing")
    engine = make_engine(
        is_running=True,
        is_ready=False,
        data=DataState.OURS,
        started_with="c1",
        first_urls=first_start.urls,
    )
    members = view(member(0, peer_urls=(listed,), **NEVER_RAN), member(1), leader_id=101)
    return facts(1, view=members, engine=change_engine(engine, **changes))


def test_it_is_left_alone_while_the_list_stays():
    assert isinstance(decide(joining(url(0), url(1))).steps[0], Promote)
    assert decide(joining(url(0), url(1), data=DataState.NEW)).steps == (StartJoiner(),)


def test_it_looks_again_at_once_after_its_promotion():
    assert decide(joining(url(0), url(1))).waiting.after_s == 1


@pytest.mark.parametrize("data", [DataState.OURS, DataState.NEW])
@pytest.mark.parametrize("others", [[FORMER], [url(1), url(2)]], ids=["moved", "left"])
def test_it_starts_again_with_the_present_list(data, others):
    assert decide(joining(url(0), *others, data=data)).steps == (StopMember(), StartJoiner())
    stopped = joining(url(0), *others, data=data, is_running=False)
    assert decide(stopped).steps == (StartJoiner(),)


def test_it_follows_its_own_new_port():
    former = "https://10.0.0.0:7001"
    plan = decide(joining(former, url(1), listed=former))
    assert plan.steps == (StopMember(), UpdateMember(MemberId(100), url(0)), StartJoiner())


def test_a_learner_that_has_run_restarts_at_its_new_port_before_it_is_promoted():
    members = view(member(0, peer_urls=(FORMER,), is_learner=True), member(1))
    assert decide(facts(1, view=members, wanted="c2")).steps == (RestartMember("c2"),)


def test_its_status_says_why_it_does_not_start():
    known = joining(url(0), url(1), start_progress="raftkvd does not start: cannot join yet")
    assert describe(known, decide(known)).message == known.engine.process.start_progress


@pytest.mark.parametrize(("listed", "steps"), [(FORMER, (RestartMember("c2"),)), (url(0), ())])
@pytest.mark.parametrize("learner", [NEVER_RAN, {"is_learner": True}])
def test_the_only_voter_does_not_wait_for_it_to_move(listed, steps, learner):
    members = view(member(0, peer_urls=(listed,)), member(1, **learner))
    assert decide(facts(1, view=members, wanted="c2", turn=Turn(ME, 1))).steps == steps


def test_the_only_voter_connects_anew_after_its_move():
    mover = member(0, peer_urls=(FORMER,))
    move = UpdateMember(mover.member_id, url(0))
    beside = facts(1, view=view(mover, member(1, **NEVER_RAN)))
    assert decide(beside).steps == (move, RestartMember("c1"))
    assert decide(facts(view=view(mover))).steps == (move,)


@pytest.mark.parametrize("data", [DataState.NEW, DataState.OURS])
@pytest.mark.parametrize(
    ("version", "fits"),
    [("3.4.23", False), ("3.5.0", True), ("3.6.2", True), ("3.7.4", False), ("", True)],
)
def test_a_new_unit_starts_only_an_etcd_that_fits_the_cluster(data, version, fits):
    """Data that came with its storage starts only where the quorum is missing."""
    members = view(member(1), member(2), version="3.5.9", has_quorum=data is DataState.NEW)
    engine = make_engine(data=data, is_homeless=True, etcd_version=version)
    plan = decide(facts(1, 2, view=members, engine=engine))
    assert bool(plan.steps) is fits
    assert fits or "only to 3.5 or 3.6: run juju attach-resource" in str(plan.blocked)


@pytest.mark.parametrize("is_running", [True, False])
@pytest.mark.parametrize(("version", "fits"), [("3.4.23", True), ("3.7.4", False)])
def test_only_a_sole_member_starts_again_with_an_etcd_that_skips(is_running, version, fits):
    engine = make_engine(is_running=is_running, data=DataState.OURS, etcd_version=version)
    members = view(member(0), member(1), version="3.5.9")
    assert bool(decide(facts(1, view=members, engine=engine, turn=Turn(ME, 1))).steps) is fits
    assert decide(facts(view=view(member(0), version="3.5.9"), engine=engine)).steps
