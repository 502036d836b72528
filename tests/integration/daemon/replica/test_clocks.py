"""The time of day may jump; leases and TTLs of both APIs go on as if it did not."""

from __future__ import annotations

import json
import signal
import time
import urllib.error
import urllib.request
from contextlib import closing, suppress
from datetime import datetime
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import pytest

from tests.integration.daemon.replica.test_versions import unpack
from tests.integration.daemon.snapshot.test_restore import put_v2, read_v2
from tests.kit.clocks import WrongClock, find_library
from tests.kit.servers import Cluster, Process
from tests.kit.waiting import assert_within, wait_for

LIBRARY = find_library()
DAY_S = 86400
TTL_S = 6
pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(LIBRARY is None, reason="no libfaketime to be had"),
]


def is_there_v2(member: Process, key: str) -> bool:
    try:
        return bool(read_v2(member, key))
    except urllib.error.HTTPError as error:
        if error.code != 404:
            raise
        return False


def is_put_v2(member: Process, key: str, ttl_s: int) -> bool:
    """Whether a key was written: while leadership moves it may not be."""
    try:
        put_v2(member, key, value="v", ttl=ttl_s)
    except urllib.error.HTTPError:
        return False
    return True


@pytest.mark.parametrize("offset_s", [DAY_S, -DAY_S])
def test_a_day_forward_or_back_ends_nothing_early_or_late(tmp_path: Path, offset_s: int) -> None:
    assert LIBRARY is not None
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        clocks = []
        for member in cluster.members:
            member.stop()
            clocks.append(WrongClock(member, LIBRARY))
            member.start()
            cluster.wait_healthy()
        first = cluster.members[0]
        with cluster.client() as client:
            lease = client.lease_grant(TTL_S).lease_id
            client.put(b"on-lease", b"v", lease=lease)
            put_v2(first, "with-ttl", value="v", ttl=TTL_S)
            granted = time.monotonic()
            for clock in clocks:
                clock.set(offset_s)
            for _ in range(4):  # kept alive for longer than its time
                time.sleep(TTL_S / 3)  # the keep-alives of a client are spread in time
                assert client.lease_keep_alive(lease)
                if time.monotonic() - granted < TTL_S - 1:
                    assert is_there_v2(first, "with-ttl"), "ended early"
            assert client.get(b"on-lease") == b"v"
            assert_within(lambda: not is_there_v2(first, "with-ttl"), 10, "v2's TTL ends in time")
            assert_within(
                lambda: client.get(b"on-lease") is None, TTL_S + 10, "the lease ends in time"
            )


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_start_at_an_earlier_time_prolongs_nothing(tmp_path: Path, is_killed: bool) -> None:
    """As after a power cut, where the machine's own clock runs on local time."""
    assert LIBRARY is not None
    with Cluster("raftkv", tmp_path) as cluster:
        (member,) = cluster.members
        wait_for(partial(is_put_v2, member, "with-ttl", TTL_S), 10, "written")
        if is_killed:  # what was written last is in the log alone
            member.kill()
        else:
            member.stop()
        clock = WrongClock(member, LIBRARY)
        clock.set(-3600)
        member.start()
        cluster.wait_healthy()
        clock.set(0)
        wait_for(partial(is_put_v2, member, "new", 1800), 10, "written")
        assert_within(lambda: not is_there_v2(member, "with-ttl"), TTL_S + 10, "it ends in time")
        assert is_there_v2(member, "new")


@pytest.mark.parametrize(("size", "is_killed"), [(1, False), (1, True), (3, False)])
def test_a_restart_after_the_clock_was_put_right_ends_nothing(
    tmp_path: Path, size: int, is_killed: bool
) -> None:
    assert LIBRARY is not None
    with Cluster("raftkv", tmp_path, size=size) as cluster:
        first = cluster.members[0]
        notes = [tmp_path / member.name / "member/clock" for member in cluster.members]

        def restart() -> None:
            for member in cluster.members:
                member.kill() if is_killed else member.stop()
            cluster.start_members()

        clocks = [WrongClock(member, LIBRARY) for member in cluster.members]
        for clock in clocks:
            clock.set(-3600)
        restart()
        for clock in clocks:
            clock.set(0)  # a time server answers
        with suppress(TimeoutError):
            wait_for(lambda: all(map(Path.exists, notes)), 10, "they notice")
        wait_for(partial(is_put_v2, first, "lock", 1800), 10, "written")
        restart()
        wait_for(partial(is_put_v2, first, "marker", 1), 10, "written")
        wait_for(lambda: not is_there_v2(first, "marker"), 10, "it ends, with all that is over")
        assert is_there_v2(first, "lock")
        with urllib.request.urlopen(f"{first.client_url}/v2/stats/self", timeout=5) as answer:
            assert 0 < float(json.load(answer)["leaderInfo"]["uptime"][:-1]) < 600
        if size == 1 and not is_killed:
            put_v2(first, "lock", value="for ever")
            restart()
            assert_within(
                lambda: not notes[0].exists(), 10, "without TTLs its time is right at once"
            )


def test_what_is_written_as_soon_as_a_member_answers_lasts(tmp_path: Path) -> None:
    """It may take the write before it has heard from its leader what time it is."""
    assert LIBRARY is not None
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        first, _, last = cluster.members
        cluster.lead(first)
        WrongClock(last, LIBRARY).set(-3600)
        for name in ("a", "b", "c", "d"):
            last.kill()
            last.start()

            def is_put(name: str = name) -> bool:
                try:
                    return is_put_v2(last, name, 1800)
                except OSError:
                    return False  # it does not listen yet

            wait_for(is_put, 20, "written")
            wait_for(partial(is_put_v2, first, "marker", 1), 10, "written")
            wait_for(
                lambda: not is_there_v2(first, "marker"), 10, "it ends, with all that is over"
            )
            assert is_there_v2(first, name)


def test_a_member_that_hung_asks_for_the_time_before_a_ttl_begins(tmp_path: Path) -> None:
    """Its clock has neared its own time of day meanwhile, and lost a twentieth of the hang."""
    assert LIBRARY is not None
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        first, _, last = cluster.members
        cluster.lead(first)
        last.kill()
        WrongClock(last, LIBRARY).set(-3600)
        last.start()
        cluster.wait_healthy()
        assert last.process is not None
        with closing(HTTPConnection(last.client_url.removeprefix("http://"), timeout=20)) as http:
            last.process.send_signal(signal.SIGSTOP)
            with cluster.client([first.client_url]) as client:
                for _ in range(150):  # what the leader tells waits behind these
                    client.put(b"load", bytes(20_000))
                    time.sleep(0.1)  # it hangs for that long
            asked_s = time.time()
            http.request("PUT", "/v2/keys/lock?value=v&ttl=600")
            last.process.send_signal(signal.SIGCONT)
            node = json.load(http.getresponse())["node"]
        ends = datetime.fromisoformat(node["expiration"].replace("Z", "+00:00"))
        assert ends.timestamp() - asked_s > 600 - 0.3


@pytest.mark.parametrize("has_led", [False, True])
def test_a_machine_that_was_paused_takes_nothing_off_a_ttl(tmp_path: Path, has_led: bool) -> None:
    """Its clocks stood still with it, so nothing there shows that time has passed."""
    assert LIBRARY is not None
    pause_s = 5
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        first, _, last = cluster.members
        last.kill()
        clock = WrongClock(last, LIBRARY, sets_all=True)
        last.start()
        cluster.wait_healthy()
        assert last.process is not None
        address = last.client_url.removeprefix("http://")
        for count in (1, 2, 3):  # chance decides whether it reads the request or its peers first
            cluster.lead(last if has_led else first)
            with closing(HTTPConnection(address, timeout=20)) as http:
                http.request("GET", "/v2/keys/?quorum=true")
                http.getresponse().read()
                last.process.send_signal(signal.SIGSTOP)
                http.request("PUT", "/v2/keys/lock?value=v&ttl=600")
                time.sleep(pause_s)  # it is paused for that long
                clock.set(-count * pause_s)
                woken_s = time.time()
                last.process.send_signal(signal.SIGCONT)
                node = json.load(http.getresponse())["node"]
            ends = datetime.fromisoformat(node["expiration"].replace("Z", "+00:00"))
            assert ends.timestamp() - woken_s > 600 - 3


def test_a_short_lead_of_a_member_that_started_behind_ends_nothing(tmp_path: Path) -> None:
    assert LIBRARY is not None
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        first, behind, last = cluster.members
        last.stop()
        last.arguments += ["--election-timeout", "5000"]  # the other one is elected
        last.start()
        cluster.wait_healthy()
        cluster.lead(first)
        wait_for(partial(is_put_v2, behind, "marker", 1), 10, "written")
        wait_for(lambda: not is_there_v2(behind, "marker"), 10, "no TTL is running")
        behind.stop()
        first.kill()
        WrongClock(behind, LIBRARY).set(-3600)
        behind.start()

        def is_put() -> bool:
            with suppress(OSError):  # it does not listen yet
                return is_put_v2(behind, "lock", 600)
            return False

        wait_for(is_put, 30, "written")
        cluster.lead(last)
        wait_for(partial(is_put_v2, last, "marker", 1), 10, "written")
        wait_for(lambda: not is_there_v2(last, "marker"), 10, "it ends, with all that is over")
        assert is_there_v2(last, "lock")


def test_members_that_started_at_wrong_times_agree(tmp_path: Path) -> None:
    assert LIBRARY is not None
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        for member, wrong_s in zip(cluster.members, (0, -3600, 7200), strict=True):
            clock = WrongClock(member, LIBRARY)
            clock.set(wrong_s)
            member.stop()
            member.start()
            cluster.wait_healthy()
            clock.set(0)  # as soon as a time server answers
        cluster.lead(cluster.members[0])
        for member in cluster.members:
            wait_for(partial(is_put_v2, member, member.name, 1800), 10, "written")
        wait_for(partial(is_put_v2, cluster.members[1], "short", TTL_S), 10, "written")
        for leader in cluster.members:
            cluster.lead(leader)
            # Whoever ends this one ends all that is over.
            wait_for(partial(is_put_v2, leader, "marker", 1), 10, "written")
            wait_for(lambda: not is_there_v2(cluster.members[0], "marker"), 10, "it ends")
            for member in cluster.members:
                assert is_there_v2(leader, member.name), f"{leader.name} ended {member.name}'s key"
        assert_within(lambda: not is_there_v2(cluster.members[0], "short"), TTL_S + 10, "in time")


def test_a_wrong_clock_makes_no_others_wrong_beside_the_first_release(tmp_path: Path) -> None:
    """That goes by its own clock, and would end at once what is written through them."""
    assert LIBRARY is not None
    released = unpack("daemon-0.1.0.tar.xz", tmp_path / "released")
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        first, second, third = cluster.members
        first.sources = released
        WrongClock(third, LIBRARY).set(-3600)
        for member in (first, third):
            member.stop()
            member.start()
            cluster.wait_healthy()
            cluster.lead(first)  # which tells the third one nothing
        for leader in (third, first):
            cluster.lead(leader)
            wait_for(partial(is_put_v2, second, "key", 1800), 10, "written")
        wait_for(partial(is_put_v2, first, "marker", 1), 10, "written")
        wait_for(lambda: not is_there_v2(first, "marker"), 10, "it ends")
        assert is_there_v2(first, "key")
