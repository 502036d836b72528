"""What ``diagnose`` makes of members' samples."""

from __future__ import annotations

import random
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdwire.messages import ResponseHeader
from etcdwire.own_services.samples import (
    SAMPLE_VERSION,
    MemberSample,
    MethodSample,
    PeerSample,
    SamplesResponse,
)
from etcdwire.own_services.standby import StandbyStatusResponse
from raftkv.server.samples.ring import SampleRing, pack
from raftkvctl.__main__ import run
from raftkvctl.cluster.causes import (
    BEHIND,
    DISK_FULL,
    FILLING,
    NOT_FOLLOWING,
    RESTART,
    RETIRED,
    Cause,
)
from raftkvctl.cluster.clocks import compare_clocks
from raftkvctl.cluster.diagnosing import (
    END_MS,
    _as_json,
    _clock,
    _read_history,
    conclude,
    find_span,
    list_known,
    list_problems,
)
from raftkvctl.cluster.diagnosis import (
    DAY_MS,
    GAP_MS,
    UNKNOWN_ABSENCE,
    MemberHistory,
    Problem,
    describe,
    find_problems,
    look_at_part,
)
from raftkvctl.options import UsageError
from raftkvctl.past.archived import read_time

STEP_MS = 5000
PEERS = (PeerSample(2, 400, 1500), PeerSample(3, 500, 2000))


def quiet(number: int, **changes: object) -> MemberSample:
    sample = MemberSample(
        ended_ms=1_000_000 + number * STEP_MS,
        interval_ms=STEP_MS,
        uptime_ms=600_000 + number * STEP_MS,
        term=2,
        leader_id=1,
        syncs=100,
        sync_mean_us=900,
        sync_longest_us=6000,
        lag_us=3000,
        cpu_own=50,
        watchers=20,
        version=SAMPLE_VERSION,
        peers=[PeerSample(one.member_id, one.mean_us, one.longest_us) for one in PEERS],
    )
    for name, value in changes.items():
        assert hasattr(sample, name)
        setattr(sample, name, value)
    return sample


def cluster(**changes: object) -> list[MemberHistory]:
    """Three members for two minutes, the first of which is different for 20 seconds."""
    first = [quiet(n, **(changes if 10 <= n < 14 else {})) for n in range(24)]
    others = [MemberHistory(f"m{i}", i, [quiet(n, peers=[]) for n in range(24)]) for i in (2, 3)]
    return [MemberHistory("m1", 1, first), *others]


CASES = {
    "slow disk": ({"sync_mean_us": 300_000, "sync_longest_us": 900_000, "disk_waiting": 800},
                  "the disk of m1 was slow"),
    "slow disk of a busy machine": ({"sync_mean_us": 150_000, "syncs": 20, "lag_us": 160_000,
                                     "sync_longest_us": 200_000, "cpu_waiting": 800,
                                     "core_wait": 200}, "the disk of m1 was slow"),
    "hung store": ({"commit_wait_us": 12_000_000}, "the disk of m1 was slow"),
    "store behind a busy loop": ({"commit_wait_us": 12_000_000, "cpu_own": 990}, "m1 was busy"),
    "catching up": ({"cpu_own": 920, "lag_us": 3_400_000, "core_wait": 113,
                     "calls": [MethodSample("Status", 2)]}, "m1 was busy"),
    "clients on a shared core": ({"cpu_own": 650, "core_wait": 300, "lag_us": 90_000,
                                  "calls": [MethodSample("Put", 9000)]}, "m1 was busy"),
    "cheap reads beside others' writes": ({"cpu_own": 950, "lag_us": 450_000,
                                           "calls": [MethodSample("Range", 96)]}, "m1 was busy"),
    "mostly its own work": ({"lag_us": 400_000, "cpu_own": 500, "core_wait": 110}, "m1 was late"),
    "frozen, by version 1": ({"lag_us": 4_000_000, "cpu_waiting": 440, "version": 0}, "m1 was late"),
    "slow link": ({"peers": [PeerSample(2, 90_000, 400_000), PeerSample(3, 500, 2000)]},
                  "the network between m1 and m2 was slow or lost packets"),
    "lost packets": ({"peers": [PeerSample(2, 9000, 230_000), PeerSample(3, 500, 2000)]},
                     "the network between m1 and m2 was slow or lost packets"),
    "busy machine": ({"cpu_waiting": 700, "cpu_own": 100, "lag_us": 300_000},
                     "other programs kept the processors of m1 busy"),
    "busy client": ({"cpu_own": 980, "lag_us": 90_000, "sent_bytes": 10**9,
                     "calls": [MethodSample("Range", 500)]}, "clients read much data from m1"),
    "reader": ({"cpu_own": 300, "sent_bytes": 120_000_000, "calls": [MethodSample("Range", 60)]},
               "clients read much data from m1"),
    "no core": ({"cpu_waiting": 900, "lag_us": 800_000, "sync_mean_us": 90_000,
                 "sync_longest_us": 900_000}, "other programs kept the processors of m1 busy"),
    "limit": ({"throttled": 400, "core_wait": 805, "cpu_own": 200}, "a limit of processor time"),
    "limit for a moment": ({"throttled": 60, "core_wait": 70, "lag_us": 300_000},
                           "a limit of processor time"),
    "limit within syncs": ({"throttled": 990, "core_wait": 1001, "lag_us": 250_000, "syncs": 22,
                            "sync_mean_us": 77_000, "sync_longest_us": 200_000}, "a limit of"),
    "limit that is hardly met": ({"throttled": 9, "core_wait": 700, "lag_us": 300_000},
                                 "other programs kept the processors of m1 busy"),
    "clock": ({"clock_jump_ms": -86_400_000}, "the clock of m1 was set"),
    "memory": ({"memory_waiting": 300, "sync_mean_us": 90_000, "lag_us": 400_000},
               "the machine of m1 was held up by paging"),
    "watches": ({"watchers": 100_000, "cpu_own": 990}, "clients opened very many watches at m1"),
    "full disk": ({"is_disk_full": True, "failed": 7}, "the disk of m1 was full"),
    "certificate": ({"peers": [PeerSample(2, trouble="certificate has expired")]},
                    "m1 and m2 do not accept each other's certificate"),
    "stolen": ({"cpu_stolen": 400, "cpu_own": 900}, "the host of m1 gave it too little processor"),
    "full quota": ({"is_database_full": True, "sync_mean_us": 90_000},
                   "the quota of the database was reached"),
    "stop": ({"is_stopped": True, "is_database_full": True}, "a standby stopped this cluster"),
    "damage": ({"is_corrupt": True}, "the data of a member was found damaged"),
    "no descriptors": ({"connections_delayed": 9, "cpu_waiting": 700, "lag_us": 90_000},
                       "m1 could not open more files"),
    "frozen": ({"lag_us": 4_000_000, "cpu_own": 20, "cpu_waiting": 700, "core_wait": 2},
               "m1 stood still"),
    "frozen on a busy host": ({"lag_us": 4_000_000, "cpu_own": 20, "cpu_stolen": 120, "core_wait": 2},
                              "m1 stood still"),
    "frozen beside other programs": ({"lag_us": 3_000_000, "cpu_stolen": 20, "core_wait": 351},
                                     "m1 stood still"),
    "frozen, and clients connect again": ({"lag_us": 4_000_000, "connections": 600, "core_wait": 2},
                                          "m1 stood still"),
    "frozen while busy": ({"lag_us": 3_000_000, "cpu_own": 390, "core_wait": 2}, "m1 stood still"),
    "starved": ({"lag_us": 3_000_000, "core_wait": 620},
                "other programs kept the processors of m1 busy"),
    "handshakes": ({"connections": 2000, "cpu_own": 980, "lag_us": 300_000, "core_wait": 300},
                   "clients opened very many connections to m1"),
    "handshakes on a shared core": ({"connections": 600, "cpu_own": 530, "core_wait": 450},
                                    "clients opened very many connections to m1"),
    "handshakes in workers": ({"connections": 2000, "worker_lag_us": 300_000, "core_wait": 2},
                              "clients opened very many connections to m1"),
    "late worker": ({"worker_lag_us": 4_000_000, "core_wait": 2}, "m1 was late, and it is unclear"),
    "lost worker": ({"workers_lost": 1}, "a worker process of m1 ended"),
    "no idea": ({"lag_us": 400_000, "cpu_own": 500, "cpu_waiting": 700, "core_wait": 2},
                "m1 was late, and it is unclear why"),
    "core": ({"lag_us": 400_000, "cpu_own": 100, "core_wait": 80},
             "other programs kept the processors of m1 busy"),
    "dead peer": ({"peers": [PeerSample(3, trouble="[Errno 111] Connection refused")]},
                  "m1 could not reach m3"),
}  # fmt: skip


@pytest.mark.parametrize("name", CASES)
def test_the_cause_comes_first(name: str) -> None:
    changes, expected = CASES[name]
    first, *_ = find_problems(cluster(**changes))
    assert first.title.startswith(expected)
    assert first.began_ms == 1_000_000 + 9 * STEP_MS
    lasts = 1 if name == "watches" else 4  # they are opened once
    assert first.ended_ms == first.began_ms + lasts * STEP_MS
    assert len(describe(first, str)) >= 3


@pytest.mark.parametrize("load", ["core_wait", "cpu_own", "connections"])
def test_the_longest_wait_is_told_not_that_of_the_highest_load(load: str) -> None:
    members = cluster(lag_us=300_000, **{load: 990})
    members[0].samples[11] = quiet(11, lag_us=900_000, **{load: 850})
    (problem,) = find_problems(members)
    assert problem.evidence.endswith("requests waited up to 900 ms")


@pytest.mark.parametrize(("memory_waiting", "is_told"), [(60, True), (800, False)])
def test_a_little_want_of_memory_hides_no_pause(memory_waiting: int, *, is_told: bool) -> None:
    members = cluster(lag_us=4_000_000, core_wait=2, memory_waiting=memory_waiting)
    assert ("m1 stood still" in [one.title for one in find_problems(members)]) == is_told


def test_a_busy_member_may_have_no_calls_of_version_3() -> None:
    (problem,) = find_problems(cluster(cpu_own=990, sent_bytes=10_000_000))
    assert problem.evidence.startswith("per second: 2 MB sent;")


@pytest.mark.parametrize("reported", [10, 11])
def test_a_pause_of_a_member_and_its_workers_is_one_problem(reported: int) -> None:
    members = cluster(core_wait=2)
    members[0].samples[10].lag_us = 6_000_000
    members[0].samples[reported].worker_lag_us = 6_200_000
    assert [one.title for one in find_problems(members)] == ["m1 stood still"]


@pytest.mark.parametrize("lag_us", [2_000_000, 60_000])
def test_a_member_without_a_processor_answers_no_heartbeat(lag_us: int) -> None:
    members = cluster(peers=[PeerSample(2), PeerSample(3, 500, 2000)])
    for sample in members[1].samples[9:14]:
        sample.core_wait, sample.lag_us = 900, lag_us
    first, *_ = find_problems(members)
    is_late = lag_us > 1_000_000
    expected = "other programs kept the processors of m2" if is_late else "m1 could not reach m2"
    assert first.title.startswith(expected)


@pytest.mark.parametrize(
    ("mean_us", "longest_us", "late", "noted", "is_blamed"),
    [
        pytest.param(11_000, 580_000, 0, 10, False, id="its own"),
        pytest.param(11_000, 580_000, 1, 10, False, id="the other's"),
        pytest.param(11_000, 580_000, 1, 11, False, id="in the next sample"),
        pytest.param(11_000, 580_000, 1, 12, True, id="at another time"),
        pytest.param(11_000, 580_000, 2, 10, True, id="a third one's"),
        pytest.param(30_000, 1_200_000, 1, 10, True, id="a longer trip"),
        pytest.param(900_000, 950_000, 1, 10, True, id="all trips"),
    ],
)
def test_a_short_pause_of_a_member_is_no_slow_network(
    mean_us: int, longest_us: int, late: int, noted: int, *, is_blamed: bool
) -> None:
    members = cluster()
    members[0].samples[10].peers[0] = PeerSample(2, mean_us, longest_us)
    members[late].samples[noted].lag_us = 400_000
    titles = [problem.title for problem in find_problems(members)]
    assert titles.pop() == f"m{late + 1} was late, and it is unclear why"
    assert titles == ["the network between m1 and m2 was slow or lost packets"] * is_blamed


@pytest.mark.parametrize("peer", [PeerSample(2), PeerSample(2, 300_000, 400_000)])
@pytest.mark.parametrize(
    ("pauses", "is_told"),
    [((4,), True), ((12,), True), ((20,), True), ((4, 20), True), (range(4, 21, 2), False)],
)
def test_a_pause_hides_no_bad_link_that_lasts_longer(
    peer: PeerSample, pauses: tuple[int, ...], *, is_told: bool
) -> None:
    members = cluster()
    for sample in members[0].samples[4:21]:
        sample.peers[0] = peer
    for number in pauses:
        members[1].samples[number] = quiet(number, peers=[], lag_us=2_000_000, core_wait=2)
    assert any(one.other == "m2" for one in find_problems(members)) == is_told


def test_a_former_leader_knows_what_is_usual_for_a_link() -> None:
    members = cluster()
    for number in range(12, 24):
        members[0].samples[number] = quiet(number, leader_id=2, peers=[])
        members[1].samples[number] = quiet(number, leader_id=2, peers=[PeerSample(1, 80_000)])
    (problem,) = find_problems(members)
    assert problem.title.startswith("the network between m2 and m1 was slow")


@pytest.mark.parametrize("usual_us", [80_000, 180_000, 300_000, 600_000])
def test_one_member_that_is_far_away_is_no_problem_until_packets_are_lost(usual_us: int) -> None:
    members = cluster()
    for sample in members[0].samples:
        sample.peers[0] = PeerSample(2, usual_us, usual_us + 30_000)
    assert find_problems(members) == []
    members[0].samples[10].peers[0].longest_us = 2 * usual_us + 200_000
    (problem,) = find_problems(members)
    assert problem.title.startswith("the network between m1 and m2")
    assert problem.ended_ms - problem.began_ms == STEP_MS


def test_one_long_pause_is_no_bad_link() -> None:
    members = cluster()
    for sample in members[0].samples[4:21]:
        sample.peers[0] = PeerSample(2)
    pause = quiet(20, peers=[], interval_ms=85_000, lag_us=84_000_000, core_wait=2)
    members[1].samples[4:21] = [pause]
    assert [one.title for one in find_problems(members)] == ["m2 stood still"]


def test_a_restart_tells_how_long_the_member_was_away() -> None:
    members = cluster()
    for number, sample in enumerate(members[0].samples[12:]):
        sample.uptime_ms = (number + 1) * STEP_MS
        sample.ended_ms += 60_000
    (problem,) = find_problems(members)
    assert problem.title == "m1 was restarted"
    assert problem.evidence == "it was away for up to 60 s"
    assert problem.began_ms == members[0].samples[11].ended_ms, "--at finds it within that time"


def test_what_is_left_of_earlier_days_vouches_for_nothing() -> None:
    members = cluster()
    last_ms = members[0].samples[-1].ended_ms
    assert list_known(members, 0, last_ms, last_ms + DAY_MS - 1)
    assert not list_known(members, 0, last_ms, last_ms + DAY_MS)


def test_what_all_members_note_is_told_once() -> None:
    members = cluster(is_database_full=True)
    for sample in members[1].samples[11:16]:
        sample.is_database_full = True
    (problem,) = find_problems(members)
    assert problem.ended_ms == 1_000_000 + 15 * STEP_MS


def test_nothing_unusual() -> None:
    assert find_problems(cluster()) == []


def test_an_election_is_no_problem_but_no_leader_is() -> None:
    """Members that stand still refuse no connection."""
    members = cluster()
    lonely = members[2].samples
    lonely[4].leader_id = 0
    assert find_problems(members) == []
    for sample in lonely[10:14]:
        sample.leader_id = 0
    (problem,) = find_problems(members)
    assert problem.title.startswith("m3 knew no leader")
    assert (problem.began_ms, problem.ended_ms) == (lonely[10].ended_ms, lonely[13].ended_ms)


@pytest.mark.parametrize("own_ms", [0, 3_600_000])
def test_the_clock_that_differs_is_named_and_its_samples_get_the_right_time(own_ms: int) -> None:
    """Whatever the clock says of who asks."""
    members = cluster()
    for member, ahead_ms in zip(members, (600_000, 0, None), strict=True):
        member.ahead_ms = None if ahead_ms is None else ahead_ms - own_ms
    members.append(MemberHistory("m4", 4, ahead_ms=-own_ms))
    for sample in members[0].samples:
        sample.ended_ms += 600_000
    (problem,) = compare_clocks(members, quiet(24).ended_ms)
    assert problem.title == "the clock of m1 differs from the others'"
    assert problem.evidence == "it is 600 s ahead"
    assert members[0].samples == cluster()[0].samples


@pytest.mark.parametrize("ahead_ms", [3_600_000, -3_600_000])
def test_of_two_clocks_the_one_is_named_that_differs_from_who_asks(ahead_ms: int) -> None:
    members = cluster()
    members[0].ahead_ms, members[1].ahead_ms = ahead_ms, 0
    assert [problem.member for problem in compare_clocks(members, quiet(24).ended_ms)] == ["m1"]
    assert members[1].samples == cluster()[1].samples


def test_who_was_set_keeps_the_times_of_its_samples() -> None:
    members = cluster(clock_jump_ms=-120_000)
    members[0].ahead_ms, members[1].ahead_ms, members[2].ahead_ms = -120_000, 0, 0
    assert compare_clocks(members, quiet(24).ended_ms)[0].evidence == "it is 120 s behind"
    assert members[0].samples == cluster(clock_jump_ms=-120_000)[0].samples


@pytest.mark.parametrize("how", ["set", "set, then started", "started so", "always"])
@pytest.mark.parametrize("ahead_s", [-900_000, -3600, -62, 62, 3600, 900_000])
def test_a_clock_that_is_wrong_now_hides_nothing_that_happened(ahead_s: int, how: str) -> None:
    """Else the others blame the network for a pause, and a restart takes as long as the error."""

    def live(error_ms: int) -> list[MemberHistory]:
        members = cluster()
        for number, sample in enumerate(members[0].samples[20:], 1):
            sample.clock_jump_ms = ahead_s * 1000 * (how == "set" and number == 1)
            if how != "set":
                sample.uptime_ms = number * STEP_MS
        members[0].samples[15].clock_jump_ms = ahead_s * 1000 * (how == "set, then started")
        for sample in members[0].samples[{"always": 0, "set, then started": 15}.get(how, 20) :]:
            sample.ended_ms += error_ms
        members[0].samples.sort(key=lambda one: one.ended_ms)
        members[0].ahead_ms, members[1].ahead_ms, members[2].ahead_ms = error_ms, 0, 0
        return members

    members = live(ahead_s * 1000)
    compare_clocks(members, quiet(23).ended_ms + 4000)
    assert members[0].samples == live(0)[0].samples


def test_who_was_removed_since_is_not_to_be_started() -> None:
    trouble = [PeerSample(2, trouble="refused"), PeerSample(3, 500, 2000)]
    members = [one for one in cluster(peers=trouble) if one.member_id != 2]
    (problem,) = find_problems(members)
    assert problem.title == "m1 could not reach 2, which was removed since"
    assert problem.remedy.startswith("nothing")


def test_a_refusal_of_answers_is_no_slow_link_in_the_first_format() -> None:
    members = cluster()
    members[0].samples[14] = quiet(14, version=0, peers=[PeerSample(2, 700_000, 20_000_000)])
    for sample in members[1].samples[10:14]:
        sample.peers = [PeerSample(1, trouble="certificate is revoked")]
    (problem,) = find_problems(members)
    assert "certificate" in problem.title


def test_a_reason_that_changes_is_told() -> None:
    members = cluster(peers=[PeerSample(2, trouble="refused")])
    members[0].samples[11].peers = [PeerSample(2, trouble="does not answer")]
    assert find_problems(members)[0].seen == "refused"
    members[0].samples[13].peers = [PeerSample(2, trouble="cluster ID mismatch")]
    (problem,) = find_problems(members)
    assert problem.seen == "refused; most recently: cluster ID mismatch"


def test_effects_are_those_of_all_members() -> None:
    members = cluster(sync_mean_us=300_000)
    members[1].samples[12].failed = 5
    members[2].samples[12].leader_changes = 1
    text = "\n".join(describe(find_problems(members)[0], str))
    assert "Meanwhile a leader was elected and 5 writes failed." in text


@pytest.mark.parametrize(("number", "is_told"), [(4, True), (20, False)])
def test_an_election_is_dated_by_who_saw_it_first(number: int, *, is_told: bool) -> None:
    members = cluster()
    for member, heard in zip(members, (4, 4, 20), strict=True):
        member.samples[heard].leader_changes = 1
        for sample in member.samples[heard:]:
            sample.term = 3
    members[0].samples[number].is_disk_full = True
    (problem,) = list_problems(members, quiet(24).ended_ms)
    assert bool(problem.leader_changes) == is_told


def test_other_programs_do_not_hide_the_work_of_the_member() -> None:
    (problem,) = find_problems(cluster(cpu_own=471, core_wait=534, lag_us=4_000_000))
    assert problem.evidence.startswith("it used 47 % of a core, and a core was missing 53 %")


def test_a_shown_time_means_the_same_to_revert_in_any_zone() -> None:
    problem = Problem(RESTART, "m1", "", 1797559800000, 1797559800000, "", 1)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("TZ", "JST-9")
            time.tzset()
            shown = describe(problem, _clock)[0].partition(" to ")[0]
            assert shown == "2026-12-18 02:10:00 UTC"
            for text in (shown, shown.removesuffix(" UTC"), _as_json(problem)["began"]):
                assert (
                    read_time(text) * 1000 == sum(find_span("", text, 0)) / 2 == problem.began_ms
                )
    finally:
        time.tzset()


def test_times() -> None:
    assert find_span("10m", "", 1_000_000) == (400_000, 1_000_000)
    assert find_span(f"{'9' * 20}h", "", 1_000_000) == (0, 1_000_000)
    for at in ("2026-12-18 02:10", "2026-12-18 02:10+00:00", "2026-12-18 03:10+01:00"):
        assert find_span("24h", at, 0) == (1797559500000, 1797560100000)
    for since, at in (("ten", ""), ("1w", ""), ("24h", "yesterday")):
        with pytest.raises(UsageError, match="is no time: write"):
            find_span(since, at, 0)


@pytest.mark.parametrize(
    ("phase", "lag_ms", "error", "causes"),
    [
        ("", 0, "", []),
        ("primary", 0, "", []),
        ("following", 900, "", []),
        ("following", 60_000, "", [BEHIND]),
        ("following", 60_000, "connection refused", [NOT_FOLLOWING]),
        ("copying", 0, "copying the primary", [FILLING]),
        ("retired", 0, "", [RETIRED]),
        ("retired", 0, "the primary is empty", [RETIRED, NOT_FOLLOWING]),
    ],
)
def test_the_present_leader_tells_the_cluster_s_part(
    phase: str, lag_ms: int, error: str, causes: list[Cause]
) -> None:
    members = cluster()
    former, present = ResponseHeader(raft_term=1), ResponseHeader(raft_term=2)
    members[0].part = StandbyStatusResponse(former, "following", is_reader=True, error="cut off")
    members[1].part = StandbyStatusResponse(present, phase)
    members[2].part = StandbyStatusResponse(
        present, phase, is_reader=True, lag_ms=lag_ms, error=error
    )
    assert [problem.cause for problem in look_at_part(members, 1_000_000)] == causes


@pytest.mark.parametrize(
    ("cause", "title"), [(RESTART, "m0 was restarted"), (DISK_FULL, "The disk of m0 was full")]
)
def test_a_member_keeps_its_name_at_the_start_of_a_sentence(cause: Cause, title: str) -> None:
    assert describe(Problem(cause, "m0", "", 1, 2, "", 1), str)[0] == f"1 to 2: {title}."


@pytest.mark.parametrize(
    ("waiting", "first"),
    [(60, "m1 could not reach m2"), (400, "the machine of m1 was held up by paging")],
)
def test_only_a_great_want_of_memory_explains_a_member_that_was_away(
    waiting: int, first: str
) -> None:
    gone = [PeerSample(2, trouble="connection refused")]
    assert find_problems(cluster(memory_waiting=waiting, peers=gone))[0].title == first


@pytest.mark.long
@pytest.mark.parametrize("seed", range(30))
def test_samples_of_earlier_days_make_no_absence_longer(seed: int, tmp_path: Path) -> None:
    """The slots of an absence keep older samples, while those before it are written again."""
    rng, step_ms = random.Random(seed), 600_000
    starts: dict[int, int] = {}
    """For how many seconds it was away, by the end of the first sample."""
    with closing(SampleRing(tmp_path / "samples", step_ms)) as ring:
        now_ms = 1000 * DAY_MS
        for _ in range(5):
            away_ms = rng.choice((1, 6, 70, 400)) * step_ms
            now_ms += away_ms
            starts[now_ms + step_ms] = away_ms // 1000
            for number in range(1, rng.choice((20, 100, 140, 200))):
                now_ms += step_ms
                sample = quiet(0, ended_ms=now_ms, interval_ms=step_ms, peers=[])
                sample.uptime_ms, sample.watchers = number * step_ms, number * 100
                ring.write(now_ms, pack(sample))
        samples = ring.read(0, END_MS)
    problems = find_problems([MemberHistory("m1", 1, samples)])
    firsts = [one.ended_ms for one in samples[1:] if one.ended_ms in starts]
    assert sorted(one.ended_ms for one in problems) == firsts
    for problem in problems:
        away_s = starts[problem.ended_ms]
        stopped_ms = problem.ended_ms - step_ms - 1000 * away_s
        assert problem.began_ms >= stopped_ms
        if problem.evidence != f"it was away for up to {away_s} s":
            assert problem.evidence == UNKNOWN_ABSENCE
            assert stopped_ms < now_ms - DAY_MS


class Counted(list[MemberSample]):
    passes = looks = 0

    def __getitem__(self, at: Any) -> Any:
        self.looks += 1
        return super().__getitem__(at)

    def __iter__(self) -> Iterator[MemberSample]:
        self.passes += 1
        return super().__iter__()


def test_the_day_is_not_read_again_for_each_of_many_problems() -> None:
    samples = Counted(quiet(n, is_disk_full=n % 10 == 0, failed=1) for n in range(1000))
    samples.append(quiet(0, ended_ms=1000 * DAY_MS))  # by a clock that was ahead
    problems = find_problems([MemberHistory("m1", 1, samples)])
    assert [one.failed for one in problems if one.cause is DISK_FULL] == [
        1 + GAP_MS // STEP_MS
    ] * 100
    assert samples.passes < 10
    assert samples.looks < 100 * len(samples)


@pytest.mark.parametrize("is_new", [False, True])
@pytest.mark.parametrize("wrong_s", [(3600,), (21,), (-3600,), (-DAY_MS, 7), (3600, -3600)])
def test_a_start_with_a_wrong_clock_makes_no_absence(
    wrong_s: tuple[int, ...], *, is_new: bool
) -> None:
    """As on a machine whose hardware clock shows local time, until it is synchronised."""
    errors = [*(1000 * error for error in wrong_s for _ in range(2)), *[0] * 8]
    samples = [] if is_new else [quiet(n - 22, peers=[]) for n in range(10)]
    for number, error_ms in enumerate(errors):
        sample = quiet(number, uptime_ms=(number + 1) * STEP_MS, peers=[])
        sample.ended_ms += error_ms
        sample.clock_jump_ms = error_ms - errors[max(number - 1, 0)]
        samples.append(sample)
    members = [MemberHistory("m1", 1, sorted(samples, key=lambda one: one.ended_ms), ahead_ms=0)]
    assert not compare_clocks(members, samples[-1].ended_ms)
    found = [(p.evidence, p.ended_ms) for p in find_problems(members) if p.cause is RESTART]
    assert found == ([] if is_new else [("it was away for up to 60 s", quiet(0).ended_ms)])


def test_the_day_is_not_read_again_for_each_missed_heartbeat() -> None:
    silent = [PeerSample(2, 0, 0)]
    leader = [quiet(n, peers=silent) if n % 10 == 5 else quiet(n) for n in range(1000)]
    busy = Counted(quiet(n, cpu_own=900, peers=[]) for n in range(1000))
    problems = find_problems([MemberHistory("m1", 1, leader), MemberHistory("m2", 2, busy)])
    assert sum(problem.other == "m2" for problem in problems) == 100
    assert busy.passes < 10


def test_a_handing_over_is_told_while_it_lasts() -> None:
    part = StandbyStatusResponse(phase="handing-over", other="https://standby:2379")
    (problem,) = look_at_part([MemberHistory("m1", 1, part=part)], 0)
    assert "takes no writes" in problem.title


def test_failures_without_a_known_cause_are_told(monkeypatch, capsys) -> None:
    members = cluster(failed=2)
    monkeypatch.setattr("raftkvctl.cluster.diagnosing._read", lambda _: (members, []))
    monkeypatch.setattr(time, "time", lambda: members[0].samples[-1].ended_ms / 1000)
    assert run(["diagnose"]) == 0
    assert capsys.readouterr().out.startswith("No cause is known, but 8 writes")
    for flags, text in (([], "8 writes"), (["--at=2099-01-01"], "Nobody knows")):
        assert run(["diagnose", "-w", "json", *flags]) == 0
        said = capsys.readouterr()
        assert said.out == '{"problems":[]}\n'
        assert text in said.err


@pytest.mark.parametrize("output", ["simple", "json"])
@pytest.mark.parametrize(
    ("changes", "note"),
    [
        ({"failed": 2}, "No cause is known, but 8 writes"),
        ({"leader_changes": 1, "term": 3}, "No cause is known, but a leader was elected"),
        ({"peers": [PeerSample(9, 400)]}, "Samples of 9 are missing"),
        ({"version": 0}, "Some samples are of an earlier version"),
    ],
)
def test_a_problem_of_another_time_hides_no_note(
    changes: dict, note: str, output: str, monkeypatch, capsys
) -> None:
    members = cluster(**changes)
    members[0].samples[1] = quiet(1, is_disk_full=True, failed=5)
    monkeypatch.setattr("raftkvctl.cluster.diagnosing._read", lambda _: (members, []))
    monkeypatch.setattr(time, "time", lambda: quiet(24).ended_ms / 1000)
    assert run(["diagnose", "-w", output]) == 0
    said = capsys.readouterr()
    assert "was full" in said.out
    assert said.err.startswith(note)


def test_who_was_read_first_lacks_no_samples(monkeypatch, capsys) -> None:
    def read(_: object) -> tuple[list[MemberHistory], list[str]]:
        members = cluster()
        del members[1].samples[16:]
        monkeypatch.setattr(time, "time", lambda: quiet(24).ended_ms / 1000)
        return members, []

    monkeypatch.setattr("raftkvctl.cluster.diagnosing._read", read)
    monkeypatch.setattr(time, "time", lambda: quiet(15).ended_ms / 1000)
    assert run(["diagnose"]) == 0
    assert capsys.readouterr().out.startswith("Nothing unusual")


@pytest.mark.parametrize(("version", "is_changed"), [(0, False), (SAMPLE_VERSION, True)])
def test_the_first_leader_is_no_change(version: int, *, is_changed: bool) -> None:
    first = quiet(0, uptime_ms=STEP_MS, leader_changes=1, version=version, is_disk_full=True)
    (problem,) = list_problems([MemberHistory("m1", 1, [first])], first.ended_ms)
    assert bool(problem.leader_changes) == is_changed


def test_a_member_behind_a_proxy_has_its_own_name_and_does_not_lead_without_a_leader() -> None:
    samples = [quiet(n, leader_id=0, peers=[PeerSample(2)]) for n in range(2)]
    answers = iter(
        [SamplesResponse(None, "m1", samples), SamplesResponse(), StandbyStatusResponse()]
    )
    client: Any = SimpleNamespace(call=lambda *_, **__: next(answers))
    history = MemberHistory("proxy", 0)
    _read_history(client, history)
    (problem,) = find_problems([history])
    assert problem.title.startswith("m1 knew no leader")


def test_a_change_of_leaders_is_not_nothing() -> None:
    members = cluster(leader_changes=1)
    assert "a leader was elected" in conclude(members, [quiet(10).ended_ms], [])


def test_lost_samples_are_no_quiet_time() -> None:
    members = cluster()
    del members[1].samples[5:15]
    (problem,) = list_problems(members, quiet(24).ended_ms)
    assert problem.title == "nothing is known of m2"
    assert (problem.began_ms, problem.ended_ms) == (quiet(4).ended_ms, quiet(15).ended_ms)


def test_a_clock_that_was_read_late_costs_no_sample() -> None:
    members = cluster()
    members[0].samples[10].ended_ms += 3000
    assert not list_problems(members, quiet(24).ended_ms)
    assert members[0].samples == cluster()[0].samples


def test_a_step_forward_may_be_the_end_of_a_pause() -> None:
    samples = [quiet(n, peers=[]) for n in range(24)]
    samples[10].clock_jump_ms = 3_600_000
    for sample in samples[10:]:
        sample.ended_ms += 3_600_000
    (problem,) = list_problems([MemberHistory("m1", 1, samples)], samples[-1].ended_ms)
    assert problem.began_ms == quiet(9).ended_ms
    assert problem.ended_ms == quiet(10).ended_ms + 3_600_000


def test_a_disk_that_was_never_fast_has_no_usual_time() -> None:
    samples = [quiet(0, sync_mean_us=160_000, peers=[])]
    assert "usually" not in find_problems([MemberHistory("m1", 1, samples)])[0].evidence


@pytest.mark.parametrize("method", ["Snapshot", "Changes", "Watch"])
def test_bytes_beside_small_reads_prove_no_large_ranges_and_no_busy_member(method: str) -> None:
    calls = [MethodSample("Range", 10), MethodSample(method, 1)]
    (problem,) = find_problems(cluster(cpu_own=60, sent_bytes=100_000_000, calls=calls))
    assert problem.title == "clients read much data from m1"
    assert "a snapshot, an archiver, a standby or watches" in problem.remedy


def test_a_quota_that_is_still_full_comes_before_a_new_start() -> None:
    members = cluster()
    members[0].errors = ["memberID:1 alarm:NOSPACE ", "memberID:2 alarm:NOSPACE "]
    members[1].is_just_started = True
    quota, start = list_problems(members, quiet(24).ended_ms)
    assert "quota" in quota.title
    assert start.title == "m2 was restarted"


def test_connections_are_shown_beside_other_programs() -> None:
    members = cluster(cpu_own=150, core_wait=900, lag_us=2_000_000, connections=180)
    assert "it accepted 36 connections a second" in find_problems(members)[0].evidence
