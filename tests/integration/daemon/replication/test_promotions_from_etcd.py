"""Promotions from an etcd by a standby whose members differ in their release, change or are restored."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from kvclient.archive.phases import read_part
from raftkv.replication.etcd_stop import list_stops
from raftkvctl.__main__ import run
from tests.integration.daemon.replica.test_versions import unpack, upgrade
from tests.integration.daemon.replication.test_standby import (
    standby_command,
    standby_of,
    wait_equal,
)
from tests.integration.daemon.replication.test_standby_of_lost_primary import wait_told
from tests.kit.engines import engine
from tests.kit.servers import Cluster, free_ports, is_healthy
from tests.kit.switchboard import Switchboard
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

RAISES_STOP = re.compile(rb"\x08\x01\x10.{9}\x18\x02", re.DOTALL)
"""The request that raises CORRUPT with a standby's mark."""


@pytest.fixture(params=[engine("etcd")])
def primary(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(request.param, tmp_path) as cluster:
        with cluster.client() as client:
            client.put("a", "old")
        yield cluster


def test_no_etcd_is_stopped_in_the_middle_of_an_upgrade(
    primary: Cluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A released leader ends no alarm that another one left, and a late end would undo its own stop."""
    standby = standby_of(primary, tmp_path / "standby", 2)
    standby.sources = unpack("daemon-47ef7f0.tar.xz", tmp_path / "released")
    with standby, standby.client() as client, primary.client() as source:
        first, second = standby.members
        wait_equal(client, source)
        upgrade(standby, first)
        standby.lead(first)
        with standby.client([first.client_url]) as there:
            wait_for(lambda: read_part(there).source_revision, 20, "it follows")
        for flags in (["--dry-run"], []):
            assert standby_command(standby, "promote", *flags) == 1
            assert f"upgrade {second.name} first" in capsys.readouterr().err
        source.put("a", "later")
        upgrade(standby, second)
        standby.lead(first)
        wait_for(lambda: not standby_command(standby, "promote"), 30, "it takes over")
        assert client.get("a") == b"later"


def test_an_etcd_is_not_stopped_while_its_members_differ_in_their_release(
    primary: Cluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Some would carry out a write that the others refuse. An endpoint that is down does not count."""
    down = f"http://127.0.0.1:{free_ports(1)[0]}"
    with Switchboard(primary.endpoints[0]) as board, primary.client() as source:
        board.claim_version("3.6.10")
        follow = ("--follow", f"{primary.endpoints[0]},{board.url},{down}")
        with (
            standby_of(primary, tmp_path / "standby", 1, *follow) as standby,
            standby.client() as client,
        ):
            wait_equal(client, source)
            for flags in (["--dry-run"], []):
                assert standby_command(standby, "promote", *flags) == 1
                assert "members of etcd 3.4 and 3.6" in capsys.readouterr().err
            assert not source.alarm_list()
            board.claim_version("3.4.37")
            assert standby_command(standby, "promote") == 0


def test_a_restored_cluster_that_retires_does_not_copy_its_stopped_etcd(
    primary: Cluster, tmp_path: Path
) -> None:
    """It has another ID than the one in the alarm."""
    snapshot = str(tmp_path / "snapshot.db")
    with standby_of(primary, tmp_path / "standby") as standby, standby.client() as client:
        (member,) = standby.members
        with primary.client() as source:
            wait_equal(client, source)
        assert standby_command(standby, "promote") == 0
        client.put("a", "new")
        assert run(["--endpoints", member.client_url, "snapshot", "save", snapshot]) == 0
        standby.kill()
        client.close()
        shutil.rmtree(standby.directory / member.name)
        assert run([
            "snapshot", "restore", snapshot, f"--data-dir={standby.directory / member.name}",
            f"--name={member.name}", f"--initial-cluster={member.name}={member.peer_url}",
            f"--initial-advertise-peer-urls={member.peer_url}",
        ]) == 0  # fmt: skip
        standby.start_members()
        assert standby_command(standby, "retire") == 0
        wait_told(client, "takes no writes itself")
        assert standby_command(standby, "promote", "--force") == 0
        assert client.get("a") == b"new"


def test_a_standby_whose_members_changed_says_that_the_alarm_may_be_its_own(
    primary: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "standby").mkdir()
    with (
        Switchboard(primary.endpoints[0]) as board,
        Cluster("raftkv", tmp_path / "standby", 3, ("--follow", board.url)) as standby,
        standby.client(standby.endpoints[:2]) as client,
        primary.client() as source,
        ThreadPoolExecutor() as pool,
    ):
        leader = standby.members[-1]
        wait_equal(client, source)
        standby.wait_published()
        standby.lead(leader)
        wait_for(lambda: not standby_command(standby, "promote", "--dry-run"), 60, "it may")
        board.hold(lambda sent: RAISES_STOP.search(sent) is not None)
        asked = pool.submit(standby_command, standby, "promote")
        wait_for(lambda: list_stops(source), 20, "the primary has stopped")
        client.member_remove(next(m.member_id for m in client.member_list() if m.name == "m2"))
        leader.kill()
        assert asked.result() == 1
        board.release()
        standby.lead(standby.members[0])
        with standby.client(standby.endpoints[:1]) as there:
            wait_told(there, "the alarm is its own")
        source.alarm_disarm()
        wait_for(lambda: not standby_command(standby, "promote"), 30, "it takes over")


def test_a_standby_names_the_way_past_a_load_balancer_that_drops_the_stopped_etcd(
    primary: Cluster, tmp_path: Path
) -> None:
    """The alarm fails the health check, so the standby cannot get there to end it."""
    with (
        Switchboard(primary.endpoints[0]) as board,
        standby_of(primary, tmp_path / "standby", 1, "--follow", board.url) as standby,
        standby.client() as client,
        primary.client() as source,
        ThreadPoolExecutor() as pool,
    ):
        (member,) = standby.members
        wait_for(lambda: not standby_command(standby, "promote", "--dry-run"), 60, "it may")
        board.hold(lambda sent: RAISES_STOP.search(sent) is not None)
        asked = pool.submit(standby_command, standby, "promote")
        wait_for(lambda: list_stops(source), 20, "the primary has stopped")
        member.kill()
        assert asked.result() == 1
        assert not is_healthy(primary.endpoints[0])
        board.balance(f"http://127.0.0.1:{free_ports(1)[0]}")
        member.start()
        wait_told(client, "name its members in --follow")
        member.stop()
        member.arguments += ["--follow", primary.endpoints[0]]
        member.start()
        wait_for(lambda: not source.alarm_list(), 20, "it ends its alarms")
        assert source.put("a", "new")


@pytest.mark.parametrize("name", [engine("etcd"), engine("newest")])
def test_a_promotion_is_not_repeated_for_a_login_that_the_primary_wants(
    name: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The second attempt would say that it did not stop the primary, and hide that the first one did."""
    with (
        Cluster(name, tmp_path, flags=("--bcrypt-cost=4",)) as primary,
        Switchboard(primary.endpoints[0]) as board,
        standby_of(primary, tmp_path / "standby", 1, "--follow", board.url) as standby,
        primary.client() as source,
        ThreadPoolExecutor() as pool,
    ):
        source.user_add("root", "secret")
        source.user_grant_role("root", "root")
        wait_for(lambda: not standby_command(standby, "promote", "--dry-run"), 60, "it may")
        capsys.readouterr()
        board.hold(lambda sent: RAISES_STOP.search(sent) is not None)
        asked = pool.submit(standby_command, standby, "promote", "--user=root:secret")
        wait_for(lambda: list_stops(source), 20, "the primary has stopped")
        source.auth_enable()
        board.release()
        assert asked.result() == 1
        assert "the primary may still refuse writes" in capsys.readouterr().err
