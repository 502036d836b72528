"""When the charm compacts, defragments and disarms the engine `etcd`. Sizes are in MiB."""

from dataclasses import replace

import pytest

from etcd_charm.cluster.etcd_space import decide_space
from etcd_charm.cluster.facts import MemberId
from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.steps import CompactHistory, Defragment, DisarmNoSpace
from etcd_charm.cluster.usage import EarlyCompaction, Usage
from tests.kit.charm_facts import change_facts
from tests.unit.etcd_charm.test_decisions import facts, member, view

MIB = 1 << 20
NOW = 10**6
FULL = ("NOSPACE at etcd0",)


def cluster(*sizes, alarms=(), usage=None, **settings):
    """Each size is a file's, and how much of it is in use. The first member leads."""
    members = [
        member(number, db_size_bytes=size * MIB, db_in_use_bytes=used * MIB)
        for number, (size, used) in enumerate(sizes)
    ]
    known = facts(
        *range(1, len(sizes)),
        is_leader=True,
        now_s=NOW,
        settings=Settings(engine="etcd", quota_bytes=1000 * MIB, **settings),
        view=view(*members, revision=1000, alarms=alarms),
    )
    return replace(
        known, engine=replace(known.engine, usage=usage or Usage(compacted_revision=200))
    )


def test_compacts_the_older_half_for_the_fullest_member():
    assert decide_space(cluster((600, 600), (690, 690))) is None
    assert decide_space(cluster((600, 600), (710, 710))) == CompactHistory(600, 710 * MIB)


@pytest.mark.parametrize("off", [{"early_compaction": False}, {"compaction_retention": "0"}])
def test_keeps_history_that_the_operator_wants(off):
    assert decide_space(cluster((1000, 1000), alarms=FULL, **off)) is None


def test_stops_compacting_live_data_until_writes_are_refused():
    tried = Usage(compacted_revision=600, early_compaction=EarlyCompaction(NOW - 5, 850 * MIB))
    assert decide_space(cluster((850, 845), usage=tried)) is None
    assert decide_space(cluster((850, 800), usage=tried)).revision == 800
    assert decide_space(cluster((850, 845), usage=tried, alarms=FULL)).revision == 1000


@pytest.mark.parametrize(
    ("sizes", "chosen"),
    [
        ([(400, 100)] * 3, 1),
        ([(400, 100), (100, 100), (400, 100)], 2),
        ([(400, 100), (100, 100), (100, 100)], 0),
        ([(400, 250)] * 3, None),
        ([(120, 30)] * 3, None),
        ([(400, 100)], None),
        ([(850, 600)], 0),
    ],
)
def test_defragments_followers_first_and_only_for_enough_space(sizes, chosen):
    step = None if chosen is None else Defragment(MemberId(100 + chosen))
    assert decide_space(cluster(*sizes)) == step


def test_disarms_only_nospace_and_only_with_room():
    assert decide_space(cluster((300, 300), alarms=FULL)) == DisarmNoSpace()
    assert decide_space(cluster((300, 300), alarms=(*FULL, "CORRUPT at etcd0"))) is None
    live = Usage(compacted_revision=1000)
    assert decide_space(cluster((990, 980), alarms=FULL, usage=live)) is None


def test_waits_for_a_calm_cluster():
    known = cluster(*[(400, 100)] * 3)
    first, second = known.peers
    down = replace(known.view, members=(*known.view.members[:2], member(2, is_reachable=False)))
    failed = replace(known.engine, usage=Usage(upkeep_failed_s=NOW - 60))
    for changes in (
        {"view": down},
        {"is_leader": False},
        {"engine": failed},
        {"peers": (first, replace(second, restart_wanted="c2"))},
        {"settings": replace(known.settings, engine="raftkv")},
    ):
        assert decide_space(change_facts(known, **changes)) is None, changes
    cramped = replace(known, peers=(replace(first, lacks_room_for_copy=True), second))
    assert decide_space(cramped) == Defragment(MemberId(102))
