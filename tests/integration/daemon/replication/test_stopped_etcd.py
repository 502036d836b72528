"""An etcd that a standby has stopped takes no write, whatever else happens to its alarms."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdwire import messages as m
from kvclient import Client, KvClientError, RequestError
from kvclient.methods.versions import read_version
from raftkv.replication.etcd_stop import StoppedEtcd, make_mark
from tests.integration.daemon.replication.test_standby import (
    standby_command,
    standby_of,
    wait_equal,
)
from tests.integration.daemon.replication.test_standby_of_lost_primary import wait_told
from tests.kit.engines import engine
from tests.kit.servers import Cluster, free_ports
from tests.kit.switchboard import Switchboard
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

QUOTA_BYTES = 1 << 20
MARK = make_mark(1, ["http://standby:2379"], 1)
DEACTIVATE = b"\x08\x02\x10"
"""How the request begins that ends an alarm."""
HEADERS = b"\x01"
"""The type of the frame that a call begins with."""


def has_current_storage(client: Client) -> bool:
    """A new etcd 3.6 or later reports storage version 3.5 for a moment."""
    version, storage_version = read_version(client)
    return version.startswith(storage_version.rpartition(".")[0])


@pytest.fixture(params=[engine("etcd"), engine("newest")])
def primary(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    flags = [f"--quota-backend-bytes={QUOTA_BYTES}"]
    with Cluster(request.param, tmp_path, flags=flags) as cluster:
        with cluster.client() as client:
            client.put("a", "1")
            wait_for(lambda: has_current_storage(client), 20, "it is not being upgraded")
        yield cluster


def assert_stopped(client: Client) -> None:
    with pytest.raises(RequestError, match="corrupt cluster"):
        client.delete("a")


def damage(client: Client) -> None:
    alarm = m.AlarmRequest(m.AlarmAction.ACTIVATE, 7, m.AlarmType.CORRUPT)
    client.call(b"/etcdserverpb.Maintenance/Alarm", alarm, m.AlarmResponse)


def test_a_full_quota_does_not_take_the_place_of_the_stop(primary: Cluster) -> None:
    with primary.client() as client:
        StoppedEtcd(client, MARK).retire()
        with pytest.raises(RequestError):
            client.put("large", b"x" * QUOTA_BYTES)
        assert "NOSPACE" in {alarm.kind for alarm in client.alarm_list()}
        assert_stopped(client)
    primary.kill()
    primary.members[0].start()
    with primary.client() as client:
        assert_stopped(client)


def test_a_switch_that_is_given_up_leaves_no_alarm(primary: Cluster) -> None:
    with primary.client() as client:
        StoppedEtcd(client, MARK).go_on()
        assert not client.alarm_list()
        assert client.put("a", "2")


def test_what_a_stop_refused_is_not_written_at_a_restart(primary: Cluster) -> None:
    with primary.client() as client:
        stopped = StoppedEtcd(client, MARK)
        client.role_add("meanwhile")  # a start then replays what follows, but not the alarm
        assert_stopped(client)
        stopped.go_on()
    primary.members[0].stop()
    primary.start_members()
    primary.wait_healthy()
    with primary.client() as client:
        assert (client.get("a"), client.role_list()) == (b"1", ("meanwhile",))


@pytest.mark.parametrize("is_full_before", [True, False])
def test_a_switch_that_is_given_up_leaves_no_alarm_that_is_not_obeyed(
    primary: Cluster, *, is_full_before: bool
) -> None:
    """A member that restarts would obey it, and lack for good what the others write."""

    def fill() -> None:
        with pytest.raises(RequestError):
            client.put("large", b"x" * QUOTA_BYTES)

    with primary.client() as client:
        if is_full_before:
            fill()
        stopped = StoppedEtcd(client, MARK)
        fill()
        stopped.go_on()
        if not client.alarm_list():
            fill()
        with pytest.raises(RequestError, match="space exceeded"):
            client.put("a", "2")


def test_a_standby_names_the_way_out_of_a_lost_one_s_promotion(
    primary: Cluster, tmp_path: Path
) -> None:
    with (
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        wait_equal(client, source)
        stopped = StoppedEtcd(source, MARK)
        wait_told(client, "alarm disarm")
        assert standby_command(standby, "promote") == 1
        stopped.go_on()
        wait_for(lambda: not standby_command(standby, "promote"), 30, "it takes over")


def test_a_damaged_etcd_stays_stopped(primary: Cluster) -> None:
    with primary.client() as client:
        damage(client)
        with pytest.raises(KvClientError, match="was on before"):
            StoppedEtcd(client, MARK)
        assert [alarm.member_id for alarm in client.alarm_list()] == [7]
        assert_stopped(client)


def test_an_etcd_that_is_damaged_within_a_switch_stays_stopped(primary: Cluster) -> None:
    with primary.client() as client:
        stopped = StoppedEtcd(client, MARK)
        damage(client)
        with pytest.raises(KvClientError, match="was on before"):
            stopped.retire()
        stopped.go_on()
        assert_stopped(client)


def test_a_break_leaves_no_alarm_alone(primary: Cluster) -> None:
    """etcd 3.4 would take writes then, but not a member that restarts: it would lack them for good."""
    ends: list[bytes] = []

    def is_call_after_an_end(data: bytes) -> bool:
        if DEACTIVATE in data:
            ends.append(data)
            return False
        return bool(ends) and data[3:4] == HEADERS

    with Switchboard(primary.endpoints[0]) as board, Client(board.url, timeout_s=20) as client:
        stopped = StoppedEtcd(client, MARK)
        board.switch(f"http://127.0.0.1:{free_ports(1)[0]}", is_call_after_an_end)
        stopped.go_on()
    with primary.client() as client:
        assert not client.alarm_list()


def test_who_gives_way_to_another_standby_leaves_no_alarm(primary: Cluster) -> None:
    """It would be alone once the other one gives up, too."""
    other = make_mark(2, ["http://other:2379"], 1)
    with primary.client() as client:
        stopped = StoppedEtcd(client, MARK)
        for alarm in client.alarm_list():
            request = m.AlarmRequest(m.AlarmAction.ACTIVATE, other, m.AlarmType[alarm.kind])
            client.call(b"/etcdserverpb.Maintenance/Alarm", request, m.AlarmResponse)
        stopped.go_on()
        assert {alarm.member_id for alarm in client.alarm_list()} == {other}
        assert_stopped(client)
