"""Who leads where the operator names an availability zone."""

from dataclasses import replace

import pytest

from etcd_charm.cluster.facts import Facts, MemberId
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.settings import Settings, load_settings
from etcd_charm.cluster.status import describe
from etcd_charm.cluster.steps import HandOver
from tests.kit.charm_facts import change_facts
from tests.unit.etcd_charm.cluster.test_decisions import facts, member, view


def make(**changes: object) -> Facts:
    """Member 0 leads, in the zone a; 1 is in a as well, 2 and 3 are in b."""
    known = facts(1, 2, 3, view=view(*(member(number) for number in range(4))))
    zones = {"etcd/1": "a", "etcd/2": "b", "etcd/3": "b"}
    peers = tuple(replace(peer, zone=zones[peer.unit]) for peer in known.peers)
    fields = {"zone": "a", "peers": peers, "settings": Settings(leader_zone="b"), **changes}
    return change_facts(known, **fields)


def test_the_leader_hands_over_to_a_member_in_the_zone() -> None:
    assert decide(make()).steps == (HandOver(MemberId(102)),)


@pytest.mark.parametrize(
    "changes",
    [
        {"settings": Settings()},
        {"settings": Settings(leader_zone="a")},
        {"settings": Settings(leader_zone="c")},
        {"view": view(*(member(number) for number in range(4)), leader_id=MemberId(101))},
        {"view": view(member(0), member(1), member(2), member(3, is_reachable=False))},
    ],
    ids=["any zone", "it is there", "nobody is there", "another leads", "a member is away"],
)
def test_otherwise_it_goes_on(changes: dict[str, object]) -> None:
    assert not any(isinstance(step, HandOver) for step in decide(make(**changes)).steps)


def test_a_member_without_room_to_write_does_not_get_it() -> None:
    peers = tuple(replace(peer, has_bad_disk=peer.unit == "etcd/2") for peer in make().peers)
    assert decide(make(peers=peers)).steps == (HandOver(MemberId(103)),)


def test_a_zone_without_units_is_named() -> None:
    known = make(settings=Settings(leader_zone="c"))
    assert "no unit in leader-zone c" in describe(known, decide(known)).message


@pytest.mark.parametrize("zone", ["us-east-1a", "1", "Zone 2"])
def test_zones_have_the_names_that_clouds_give_them(zone: str) -> None:
    settings, problems = load_settings({"leader-zone": zone})
    assert (settings.leader_zone, problems) == (zone, ())
