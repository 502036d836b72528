"""Standbys and promotions beside a member that its peers do not reach, while clients do."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from kvclient import Client, RequestError, Unavailable
from kvclient.archive.collector import Collector
from kvclient.archive.following import Following
from kvclient.archive.phases import read_part
from kvclient.watches import WATCH_PATH, Cursor
from raftkv.replica.members.levels import STANDBYS
from raftkv.replication.settings import FollowSettings
from raftkv.replication.source import Source
from raftkvctl.__main__ import run
from tests.integration.daemon.replication.test_standby import (
    copies_of,
    standby_command,
    standby_of,
    time_of,
    wait_equal,
)
from tests.kit.engines import engine
from tests.kit.relayed_cluster import RelayedCluster
from tests.kit.servers import Cluster, free_ports
from tests.kit.switchboard import Switchboard
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

ENGINES = [engine("raftkv"), engine("etcd"), engine("newest")]


def strand_last(cluster: RelayedCluster) -> None:
    """Cut its last member off, and wait until that one knows no leader."""
    cluster.lead(cluster.members[0])
    cluster.cut_off(cluster.members[-1])
    with cluster.client(cluster.endpoints[-1:]) as stale:
        wait_for(lambda: not stale.status().leader_id, 20, "it is alone")


def promote(standby: Cluster, client: Client) -> None:
    """As often as it takes."""
    wait_for(
        lambda: read_part(client).phase == "primary" or not standby_command(standby, "promote"),
        20,
        "it is promoted",
    )


@contextmanager
def balanced(engine: str, folder: Path) -> Iterator[tuple[Client, Switchboard, str, Cluster]]:
    """(client of a primary, its load balancer, URL of a stale member, standby)."""
    with (
        RelayedCluster(engine, folder) as primary,
        primary.client(primary.endpoints[:1]) as source,
        Switchboard(primary.endpoints[0]) as address,
    ):
        source.user_add("dismissed", "secret")
        source.put("a", "1")
        with primary.client(primary.endpoints[-1:]) as last:
            assert last.get("a") == b"1"
        strand_last(primary)
        with standby_of(primary, folder / "standby", 1, "--follow", address.url) as standby:
            wait_for(lambda: not standby_command(standby, "promote", "--dry-run"), 20, "ready")
            yield source, address, primary.endpoints[-1], standby


@pytest.mark.parametrize("engine", ENGINES)
def test_a_promotion_takes_no_users_from_a_stale_member(engine: str, tmp_path: Path) -> None:
    """Their snapshot comes over a connection of its own, and their changes have no revision."""
    with balanced(engine, tmp_path) as (source, address, stale, standby):
        is_first = iter([True])

        def dismiss(data: bytes) -> bool:
            if b"/HandOver" in data and next(is_first, False):
                source.user_delete("dismissed")
                address.balance(stale)
            return False

        address.switch(stale, dismiss)
        standby_command(standby, "promote")
        address.switch(source.endpoints[0])
        with standby.client() as client:
            promote(standby, client)
            assert not client.user_list()


@pytest.mark.parametrize("engine", ENGINES[1:])
def test_a_promotion_takes_no_list_of_leases_from_a_stale_member(
    engine: str, tmp_path: Path
) -> None:
    """etcd makes it without a quorum."""
    with balanced(engine, tmp_path) as (source, address, stale, standby):
        source.lease_grant(600, lease_id=5)
        with Switchboard(stale) as detour, standby.client() as client:
            sent = bytearray()

            def is_listing(data: bytes) -> bool:
                sent.extend(data)
                return b"/HandOver" in sent and b"/LeaseLeases" in data

            detour.switch(source.endpoints[0], lambda data: b"/Range" in data)
            address.switch(detour.url, is_listing)
            promote(standby, client)
            assert time_of(client, 5) == 600


def test_a_retirement_that_is_over_costs_no_copy_and_no_wrong_advice(tmp_path: Path) -> None:
    with (
        RelayedCluster("raftkv", tmp_path) as primary,
        primary.client(primary.endpoints[:1]) as source,
        primary.client(primary.endpoints[-1:]) as stale,
        Switchboard(primary.endpoints[0]) as address,
    ):
        source.put("a", "1")
        assert standby_command(primary, "retire") == 0
        wait_for(lambda: read_part(stale).phase == "retired", 20, "the last member knows")
        strand_last(primary)
        assert standby_command(primary, "promote", "--force") == 0
        source.put("a", "2")
        with (
            standby_of(primary, tmp_path / "standby", 1, "--follow", address.url) as standby,
            standby.client() as client,
        ):
            wait_equal(client, source)
            with pytest.raises(Unavailable, match="no leader"):
                next(stale.watch("a"))
            standby.kill()
            address.switch(primary.endpoints[-1])
            standby.start_members()
            wait_for(lambda: "has retired" in read_part(client).error, 20, "it says what it hears")
            assert "no quorum confirms" in read_part(client).error
            primary.relays.conditions.cut = set()
            source.put("a", "3")
            wait_equal(client, source)
            assert copies_of(standby) == 1


def test_a_member_that_missed_the_promotion_sends_no_lease_to_the_old_primary(
    tmp_path: Path,
) -> None:
    (tmp_path / "standby").mkdir()
    with Cluster("raftkv", tmp_path) as primary, primary.client() as source:
        flags = ("--follow", primary.endpoints[0])
        source.put("a", "1", lease=source.lease_grant(600, lease_id=5).lease_id)
        with RelayedCluster("raftkv", tmp_path / "standby", flags=flags) as standby:
            with standby.client(standby.endpoints[-1:]) as last:
                wait_equal(last, source)
            strand_last(standby)
            assert standby_command(standby, "promote") == 0
            with standby.client(standby.endpoints[::-1]) as client:
                assert client.lease_keep_alive(5) == 600


@contextmanager
def filled(folder: Path, *flags: str) -> Iterator[tuple[Client, RelayedCluster]]:
    """(client of a primary, its standby). After a promotion it follows again once it retires."""
    (folder / "old").mkdir()
    with Cluster("raftkv", folder) as new, new.client() as source:
        flags = ("--follow", new.endpoints[0], *flags)
        with (
            RelayedCluster("raftkv", folder / "old", flags=flags) as old,
            old.client(old.endpoints[-1:]) as last,
        ):
            wait_for(lambda: read_part(last).phase == "following", 20, "it is filled")
            yield source, old


def test_the_command_line_finds_the_leader_of_an_old_primary_behind_a_stale_member(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The first endpoint still takes its cluster for a primary, and the second one does not lead."""
    with (
        filled(tmp_path) as (source, old),
        old.client(old.endpoints[:1]) as client,
        old.client(old.endpoints[-1:]) as stale,
    ):
        command = ["--endpoints", ",".join(old.endpoints[::-1]), "standby"]
        assert standby_command(old, "promote", "--force") == 0
        stale.put("a", "given up")
        strand_last(old)
        assert standby_command(old, "retire") == 0
        wait_for(lambda: "is empty" in read_part(client).error, 20, "its leader copies nothing")
        assert run([*command, "status"]) == 0
        assert "problem: the primary is empty" in capsys.readouterr().out
        source.put("a", "1")
        wait_equal(client, source)
        wait_for(lambda: not run([*command, "promote", "--dry-run"]), 20, "it is ready")
        with Switchboard(old.endpoints[0]) as leader:

            def cut_off_once_found(data: bytes) -> bool:
                if b"/StandbyStatus" in data:
                    leader.balance(old.endpoints[-1])
                return False

            leader.switch(old.endpoints[-1], cut_off_once_found)
            command[1] = f"{leader.url},{old.endpoints[0]}"
            assert run([*command, "promote"]) == 0


def test_a_member_that_missed_the_copy_sends_no_write_to_the_old_primary(tmp_path: Path) -> None:
    (tmp_path / "standby").mkdir()
    nowhere = f"http://127.0.0.1:{free_ports(1)[0]}"
    with (
        Cluster("raftkv", tmp_path) as primary,
        primary.client() as source,
        Switchboard(nowhere) as address,
        RelayedCluster("raftkv", tmp_path / "standby", flags=("--follow", address.url)) as standby,
        standby.client(standby.endpoints[:1]) as first,
    ):
        source.put("a", "1")
        wait_for(lambda: standby.members[-1].cluster_level() >= STANDBYS, 20, "all have started")
        strand_last(standby)
        address.balance(primary.endpoints[0])
        wait_equal(first, source)
        promote(standby, first)
        with standby.client(standby.endpoints[::-1]) as client:
            assert client.delete("a")


@contextmanager
def missed_copy(folder: Path) -> Iterator[tuple[Client, RelayedCluster]]:
    """(client of a primary, its standby). The standby's last member has another revision 3."""
    with (
        filled(folder) as (source, old),
        old.client(old.endpoints[:1]) as client,
        old.client(old.endpoints[-1:]) as stale,
    ):
        source.put("a", "both")
        wait_equal(stale, source)
        assert standby_command(old, "promote", "--force") == 0
        stale.put("a", "given up")
        strand_last(old)
        assert standby_command(old, "retire") == 0
        source.put("a", "new")
        wait_equal(client, source)
        yield source, old


def watch_first(client: Client, revision: int) -> list[bytes] | str:
    """The first values of "a", or the refusal. Like etcd's client, it asks for no leader."""
    cursor = Cursor(b"a", b"", revision)
    try:
        with closing(client.dial()) as connection:
            _, stream = connection.open(
                WATCH_PATH, cursor.request(), end=False, timeout_s=20, metadata=client.metadata()
            )
            answers = (cursor.take(body, "") for body in connection.messages(stream, 20))
            events = next(answer.events for answer in answers if answer and answer.events)
    except Unavailable as error:
        return error.message
    return [event.kv.value for event in events if event.kv]


def test_a_member_that_missed_the_copy_shows_no_change_that_was_given_up(tmp_path: Path) -> None:
    """Who watched there would go on behind its revisions, and miss the cluster's own."""
    with missed_copy(tmp_path) as (_, old), old.client(old.endpoints[-1:]) as stale:
        wait_for(lambda: "has not caught up" in watch_first(stale, 3), 5, "it has doubts")
        old.members[-1].stop()
        old.members[-1].start()
        wait_for(lambda: read_part(stale).phase == "primary", 20, "it serves")
        assert "has not caught up" in watch_first(stale, 3)
        old.relays.conditions.cut = set()
        wait_for(lambda: isinstance(watch_first(stale, 3), list), 30, "it has caught up")
        assert watch_first(stale, 3) == [b"new"]


@pytest.mark.parametrize(
    "ask",
    [lambda client: client.put("a", "late"), lambda client: client.get("a")],
    ids=["put", "get"],
)
def test_a_member_that_missed_the_copy_goes_by_no_right_that_was_given_up(
    ask: Callable[[Client], object], tmp_path: Path
) -> None:
    """Both histories have changed their users equally often, so the auth revision is the same."""

    def secure(client: Client, favourite: str) -> None:
        for name in ("root", "tester", "app"):
            client.user_add(name, "secret")
        for name in ("root", favourite):
            client.user_grant_role(name, "root")
        client.auth_enable()

    (password := tmp_path / "password").write_text("secret")
    flags = ("--follow-user", "root", "--follow-password-file", str(password))
    with (
        filled(tmp_path, *flags) as (source, old),
        old.client(old.endpoints[:1], username="root", password="secret") as root,
        old.client(old.endpoints[-1:], username="tester", password="secret") as tester,
        ThreadPoolExecutor() as pool,
    ):
        command = ["--endpoints", old.endpoints[0], "--user", "root:secret", "standby"]
        assert standby_command(old, "promote", "--force") == 0
        old.lead(old.members[0])
        with old.client() as client:
            secure(client, "tester")
        tester.put("a", "given up")
        source.put("a", "new")
        secure(source, "app")
        old.cut_off(old.members[-1])
        assert run([*command, "retire"]) == 0
        wait_for(lambda: read_part(root).phase == "following", 20, "it has the copy")
        assert run([*command, "promote", "--force"]) == 0
        wait_for(lambda: "has not caught up" in watch_first(tester, 1), 20, "it has doubts")
        asked = pool.submit(ask, tester)
        old.relays.conditions.cut = set()
        with pytest.raises(RequestError, match="permission denied"):
            asked.result()
        assert root.get("a") == b"new"


def test_an_archiver_passes_over_a_member_that_missed_the_copy(tmp_path: Path) -> None:
    """After a break it takes the next endpoint."""
    with (
        missed_copy(tmp_path) as (source, old),
        old.client([*old.endpoints[1:], old.endpoints[0]]) as client,
        ThreadPoolExecutor() as pool,
    ):
        collector = Collector(3)
        following = Following(client, collector, lambda *_: None, print)
        running = pool.submit(following.run)
        try:
            wait_for(lambda: collector.next_revision > 3, 20, "it archives")
            old.members[1].kill()
            old.members[1].start()
            last = source.put("a", "last")
            wait_for(lambda: running.done() or collector.next_revision > last, 30, "it goes on")
        finally:
            following.stop()
        running.result()


def test_changes_do_not_wait_for_a_stale_member_that_shares_its_host_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They come over a connection of their own, as snapshots do."""
    with RelayedCluster("raftkv", tmp_path) as primary:
        with primary.client() as client:
            revision = client.put("a", "1")
        strand_last(primary)
        ports = [int(url.rpartition(":")[2]) for url in reversed(primary.endpoints)]
        found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", one)) for one in ports]
        with monkeypatch.context() as patch:
            patch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
            source = Source(FollowSettings(("http://members.example",)))
            with source.client:
                with suppress(Unavailable):  # the stale member may take all of the call's time
                    source.read_header()
                pinned = source.pin(source.read_header())
            with pinned.client, closing(pinned.changes(revision)) as changes:
                assert next(changes)
