"""Standbys and primaries of the release 47ef7f0, the first with level 3, beside this version."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from threading import Event

import pytest

from etcd_charm.workload.admin import Admin
from etcd_charm.workload.machine.paths import Paths
from kvclient import Client, ClientTLS, RequestError
from kvclient.archive.phases import read_part
from kvclient.methods.promotion import promote_standby
from raftkv.replica.members.levels import STANDBYS
from tests.integration.daemon.replica.test_versions import unpack, upgrade, write_and_compare
from tests.integration.daemon.replication.test_standby import (
    standby_command,
    standby_of,
    wait_equal,
)
from tests.kit.servers import SOURCES, Cluster
from tests.kit.switchboard import Switchboard
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> str:
    return unpack("daemon-47ef7f0.tar.xz", tmp_path_factory.mktemp("released"))


def write_and_follow(primary: Cluster, standby: Cluster, values: dict[bytes, bytes]) -> None:
    write_and_compare(primary, values)
    for url in standby.endpoints:
        with primary.client() as source, Client([url]) as client:
            wait_equal(client, source)


@pytest.mark.parametrize("is_leader_new", [True, False])
def test_a_standby_is_promoted_in_the_middle_of_an_upgrade(
    released: str, tmp_path: Path, is_leader_new: bool
) -> None:
    """A new leader stores fields that the release does not know; all still hold the same keys."""
    values: dict[bytes, bytes] = {}
    with Cluster("raftkv", tmp_path, sources=released) as primary:
        standby = standby_of(primary, tmp_path / "standby", 3)
        standby.sources = released
        with standby:
            first, second, third = standby.members
            assert third.sources == released
            write_and_follow(primary, standby, values)
            upgrade(standby, first)
            standby.lead(first if is_leader_new else second)
            write_and_follow(primary, standby, values)
            assert standby_command(standby, "promote") == 0
            write_and_compare(standby, values)
            for member, sources in ((first, released), (second, SOURCES), (first, SOURCES)):
                upgrade(standby, member, sources)
                standby.lead(member)
                write_and_compare(standby, values)
            with standby.client() as client:
                assert client.alarm_list() == ()
        upgrade(primary, primary.members[0])
        with primary.client() as source, pytest.raises(RequestError, match="took over"):
            source.put("late", "1")


def test_a_released_standby_takes_over_from_this_version(released: str, tmp_path: Path) -> None:
    values: dict[bytes, bytes] = {}
    with Cluster("raftkv", tmp_path) as primary:
        standby = standby_of(primary, tmp_path / "standby")
        standby.sources = released
        with standby:
            write_and_follow(primary, standby, values)
            assert standby_command(standby, "promote") == 0
            write_and_compare(standby, values)
        upgrade(primary, primary.members[0], released)
        with primary.client() as source, pytest.raises(RequestError, match="took over"):
            source.put("late", "1")


@pytest.mark.parametrize("is_charm", [False, True], ids=["raftkvctl", "charm"])
@pytest.mark.parametrize("is_released", [True, False], ids=["released", "new"])
def test_a_promotion_succeeds_although_the_poller_completes_it(
    released: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    is_released: bool,
    is_charm: bool,
) -> None:
    """It sees that the primary has retired before the answer to that call arrives."""
    admin = Admin(Paths(charm=tmp_path, root=tmp_path))
    admin.tls = ClientTLS()
    sources = released if is_released else SOURCES
    (tmp_path / "standby").mkdir()
    with (
        Cluster("raftkv", tmp_path) as primary,
        Switchboard(primary.endpoints[0]) as board,
        Cluster("raftkv", tmp_path / "standby", 1, ("--follow", board.url), sources) as standby,
        standby.client() as client,
        ThreadPoolExecutor() as pool,
    ):
        write_and_follow(primary, standby, {})
        board.hold(lambda sent: b"Retire" in sent)
        if is_charm:
            asked = pool.submit(admin.promote_standby, standby.endpoints, force=False)
        else:
            asked = pool.submit(standby_command, standby, "promote")
        wait_for(lambda: read_part(client).phase == "primary", 20, "it takes over")
        board.release()
        assert asked.result() == (2 if is_charm else 0)
        assert is_charm or "up to revision 2" in capsys.readouterr().out
        assert standby_command(standby, "promote") == 1
        assert "took over already, at revision 2" in capsys.readouterr().err


@pytest.mark.parametrize("user", ["ann", "root"])
def test_a_released_standby_is_promoted_just_after_a_password_has_changed(
    released: str, tmp_path: Path, capsys: pytest.CaptureFixture[str], user: str
) -> None:
    """The promotion brings that change, so the member handles its call again."""
    (tmp_path / "password").write_text("secret")
    flags = ("--follow-user=copier", f"--follow-password-file={tmp_path / 'password'}")
    login = {"username": "copier", "password": "secret"}
    with Cluster("raftkv", tmp_path) as primary, primary.client(**login) as source:
        for name in ("root", "copier", "ann"):
            source.user_add(name, "secret")
            source.user_grant_role(name, "root")
        source.auth_enable()
        source.put("a", "1")
        standby = standby_of(primary, tmp_path / "standby", 1, *flags)
        standby.sources = released
        with standby, standby.client(**login) as client:

            def has_users() -> bool:
                with suppress(RequestError):  # it is being filled, or has ended all tokens
                    return "bob" in client.user_list()
                return False

            wait_for(lambda: read_part(client).phase == "following", 20, "it has a copy")
            source.user_add("bob", "secret")
            wait_for(has_users, 30, "it has just looked at users, and will not for a while")
            source.user_change_password(user, "another")
            assert standby_command(standby, "promote", "--user=root:secret") == 0
            assert "up to revision 2" in capsys.readouterr().out


@pytest.mark.parametrize("password", ["secret", "wrong"])
def test_who_is_refused_does_not_take_another_promotion_for_their_own(
    tmp_path: Path, password: str
) -> None:
    """Only a released member refuses what it has carried out."""
    (tmp_path / "password").write_text("secret")
    flags = ("--follow-user=root", f"--follow-password-file={tmp_path / 'password'}")
    with Cluster("raftkv", tmp_path) as primary, primary.client() as source:
        for name in ("root", "ann"):
            source.user_add(name, "secret")
        source.user_grant_role("root", "root")
        source.auth_enable()
        with (
            standby_of(primary, tmp_path / "standby", 1, *flags) as standby,
            standby.client() as anybody,
            standby.client(username="ann", password=password) as client,
        ):
            wait_for(lambda: read_part(anybody).phase == "following", 20, "it has a copy")
            before = read_part(anybody)
            assert standby_command(standby, "promote", "--force", "--user=root:secret") == 0
            with pytest.raises(RequestError, match=r"permission denied|authentication failed"):
                promote_standby(client, before, force=False)


def test_a_released_member_has_no_dry_run(
    released: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with Cluster("raftkv", tmp_path, sources=released) as cluster:
        assert standby_command(cluster, "promote", "--dry-run") == 1
        assert "earlier release, which has no --dry-run" in capsys.readouterr().err


def test_a_promotion_by_force_does_not_pass_for_the_planned_one_that_it_overtook(
    released: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The standby's own writes bring it to the revision that the planned one waits for."""
    (tmp_path / "standby").mkdir()
    with (
        Cluster("raftkv", tmp_path) as primary,
        Switchboard(primary.endpoints[0]) as board,
        Cluster("raftkv", tmp_path / "standby", 1, ("--follow", board.url), released) as standby,
        primary.client() as source,
        standby.client() as client,
        ThreadPoolExecutor() as pool,
    ):
        write_and_follow(primary, standby, {})
        is_held = Event()

        def asks_for_changes(sent: bytes) -> bool:
            if b"Changes" in sent:
                is_held.set()
            return b"Changes" in sent

        board.hold(asks_for_changes)
        assert is_held.wait(20)
        revision = source.put("lost", "1")
        wait_for(
            lambda: read_part(client).source_revision == revision, 20, "it knows that it lags"
        )
        planned = pool.submit(standby_command, standby, "promote")
        wait_for(lambda: read_part(source).phase == "handing-over", 20, "the primary has stopped")
        assert standby_command(standby, "promote", "--force") == 0
        assert client.put("own", "1") == revision
        assert planned.result() == 1
        assert "took over already, at revision 2" in capsys.readouterr().err


@pytest.mark.parametrize("is_complete", [True, False])
def test_who_comes_second_is_not_told_that_the_primary_keeps_its_role(
    released: str, tmp_path: Path, capsys: pytest.CaptureFixture[str], is_complete: bool
) -> None:
    """A released leader makes two attempts at once, and says so of the one that fails."""
    (tmp_path / "standby").mkdir()
    with (
        Cluster("raftkv", tmp_path) as primary,
        Switchboard(primary.endpoints[0]) as board,
        Cluster("raftkv", tmp_path / "standby", 1, ("--follow", board.url), released) as standby,
        primary.client() as source,
        ThreadPoolExecutor() as pool,
    ):
        write_and_follow(primary, standby, {})
        wait_for(lambda: primary.members[0].cluster_level() >= STANDBYS, 20, "it can hand over")
        board.hold(lambda sent: b"HandOver" in sent)
        slow = pool.submit(standby_command, standby, "promote")
        wait_for(lambda: read_part(source).phase == "handing-over", 20, "the primary has stopped")
        board.hold(lambda _: False)
        if is_complete:
            assert standby_command(standby, "promote") == 0
        else:  # as if the other one had come that far
            assert standby_command(primary, "retire") == 0
        board.release()
        assert slow.result() == 1
        told = capsys.readouterr().err
        assert "keeps its role" not in told
        assert ("took over already" if is_complete else "not promoted by this attempt") in told
