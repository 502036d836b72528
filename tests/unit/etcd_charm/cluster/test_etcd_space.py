"""When the charm compacts, defragments and disarms the engine `etcd`. Sizes are in MiB."""

from dataclasses import replace

import pytest

from etcd_charm.cluster.etcd_space import decide_space
from etcd_charm.cluster.facts import MemberId
from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.steps import CompactHistory, Defragment, DisarmNoSpace
from etcd_charm.cluster.usage import EarlyCompaction, Usage
from etcd_charm.workload.machine.state import StateStore
from etcd_charm.workload.space import measure, record
from tests.kit.charm_facts import change_engine, change_facts
from tests.unit.etcd_charm.cluster.test_decisions import facts, member, view

MIB = 1 << 20
NOW = 10**6
FULL = ("NOSPACE at etcd0",)
GROWING = Usage(compacted_revision=200, settled_revision=900, recent_growth_bytes=60 * MIB)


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
    return replace(known, engine=change_engine(known.engine, usage=usage or GROWING))


def test_compacts_the_older_half_for_the_fullest_member():
    assert decide_space(cluster((600, 600), (690, 690))) is None
    assert decide_space(cluster((600, 600), (710, 710))) == CompactHistory(600, 710 * MIB)


@pytest.mark.parametrize("size", [780, 980])
def test_keeps_deleted_keys_while_no_write_is_at_risk(size):
    idle = replace(GROWING, settled_revision=1000, recent_growth_bytes=0)
    assert decide_space(cluster((size, size), usage=idle)) is None


def test_keeps_the_last_five_minutes_until_a_refusal_is_imminent():
    recent, unknown = (replace(GROWING, settled_revision=one) for one in (300, 0))
    assert decide_space(cluster((940, 940), usage=recent)).revision == 300
    assert decide_space(cluster((940, 940), usage=unknown)) is None
    assert decide_space(cluster((960, 960), usage=recent)).revision == 600
    slow = replace(recent, recent_growth_bytes=10 * MIB)
    assert decide_space(cluster((960, 960), usage=slow)).revision == 300


def test_an_alarm_costs_history_only_if_nothing_else_ends_it():
    assert decide_space(cluster((1000, 780), alarms=FULL)) == Defragment(MemberId(100))
    assert decide_space(cluster((780, 780), alarms=FULL)) == DisarmNoSpace()
    assert decide_space(cluster((1000, 990), alarms=FULL, usage=Usage())).revision == 500


def test_remembers_what_the_last_five_minutes_wrote(tmp_path, monkeypatch):

    def look(after_s, revision, size):
        monkeypatch.setattr("time.time", lambda: NOW + after_s)
        page = (
            f"etcd_mvcc_db_total_size_in_use_in_bytes {size}\n"
            f"etcd_debugging_mvcc_current_revision {revision}\n"
        )
        part = StateStore(tmp_path / "state").space
        usage = measure(part.load(), page.encode(), "etcd")
        record(part, usage.live_bytes, revision, "etcd")
        return usage.settled_revision, usage.recent_growth_bytes

    assert look(0, 10, 100) == (0, 0)
    assert look(299, 20, 700) == (0, 600)
    assert look(300, 20, 700) == (10, 600)
    assert look(600, 20, 700) == (20, 0)
    assert look(610, 5, 50) == (0, 0), "after a restore"


@pytest.mark.parametrize("off", [{"early_compaction": False}, {"compaction_retention": "0"}])
def test_keeps_history_that_the_operator_wants(off):
    assert decide_space(cluster((1000, 1000), alarms=FULL, **off)) is None


def test_stops_compacting_live_data_until_writes_are_refused():
    tried = replace(
        GROWING, compacted_revision=600, early_compaction=EarlyCompaction(NOW - 5, 850 * MIB)
    )
    assert decide_space(cluster((850, 845), usage=tried)) is None
    assert decide_space(cluster((850, 800), usage=tried)).revision == 800
    assert decide_space(cluster((910, 845), usage=tried, alarms=FULL)).revision == 1000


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
    failed = change_engine(known.engine, usage=Usage(upkeep_failed_s=NOW - 60))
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
