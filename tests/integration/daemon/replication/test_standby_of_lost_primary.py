"""A standby, and an archiver, whose primary comes back without its data or with older data."""

from __future__ import annotations

import random
import shutil
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from pathlib import Path

import pytest

from etcdwire.changes.segments import name_segment
from etcdwire.messages import PutRequest, RequestOp, TxnRequest
from kvclient import Client, RequestError
from kvclient.archive.chain import find_end
from kvclient.archive.folder import list_spans
from kvclient.archive.phases import read_part
from raftkvctl.__main__ import run
from tests.integration.daemon.kvbackup.test_archive import start_archive, stop_archive
from tests.integration.daemon.replication.test_standby import (
    copies_of,
    standby_command,
    standby_of,
    wait_equal,
)
from tests.kit.engines import engine
from tests.kit.servers import Cluster, Process, command_of, free_ports
from tests.kit.switchboard import Switchboard
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

ROOT = {"username": "root", "password": "secret"}
SERVICES = (b"/etcdserverpb.", b"/raftkv.")


@contextmanager
def guarded_pair(engine: str, folder: Path) -> Iterator[tuple[Cluster, Cluster]]:
    """A primary that asks for users, and a standby that has its key, its user and its lease."""
    (folder / "primary").mkdir()
    (folder / "password").write_text("secret")
    flags = ("--follow-user=root", f"--follow-password-file={folder / 'password'}")
    with Cluster(engine, folder / "primary") as primary:
        with primary.client() as source:
            source.put("a", "1")
            source.lease_grant(900, lease_id=5)
            source.user_add("root", "secret")
            source.user_grant_role("root", "root")
            source.auth_enable()
        with standby_of(primary, folder / "standby", 1, *flags) as standby:
            wait_for(lambda: read(standby) == b"1", 20, "it is filled")
            yield primary, standby


def read(standby: Cluster) -> bytes | None:
    with standby.client(**ROOT) as client:
        return client.get("a")


def lose_data(primary: Cluster) -> None:
    primary.kill()
    shutil.rmtree(primary.directory / primary.members[0].name)


def wait_told(client: Client, text: str) -> None:
    wait_for(lambda: any(text in one for one in client.status().errors), 20, f"it says {text}")


def test_users_and_leases_stay_with_the_keys_beside_an_emptied_primary(tmp_path: Path) -> None:
    with guarded_pair("raftkv", tmp_path) as (primary, standby), standby.client(**ROOT) as client:
        lose_data(primary)
        primary.start_members()
        asked = 'grpc_server_started_total{grpc_method="Range"[^}]*}'
        wait_told(client, "primary is empty")
        # Users are asked for every ten seconds, and these reads take longer.
        wait_for(lambda: primary.members[0].read_metric(asked) > 20, 60, "it has looked there")
        assert client.auth_status().enabled
        assert (client.user_list(), client.lease_list()) == (("root",), (5,))


def test_the_first_writes_to_an_emptied_primary_cost_the_standby_nothing(tmp_path: Path) -> None:
    (tmp_path / "primary").mkdir()
    with Cluster("raftkv", tmp_path / "primary") as primary, primary.client() as source:
        for number in range(20):
            source.put("a", str(number))
        with standby_of(primary, tmp_path / "standby") as standby, standby.client() as client:
            wait_equal(client, source)
            lose_data(primary)
            primary.start_members()
            with primary.client() as anew:
                anew.put("heartbeat", "1")
                wait_told(client, "no more than half")
                assert standby_command(standby, "promote") == 1
                assert standby_command(standby, "promote", "--force") == 0
                assert client.get("a") == b"19"
                assert standby_command(standby, "retire") == 0
                wait_equal(client, anew)


@pytest.mark.parametrize("engine", [engine("etcd"), engine("newest")])
def test_a_token_from_before_keeps_nobody_waiting_for_an_etcd(engine: str, tmp_path: Path) -> None:
    """Its log is shorter now, as after a restore, and it waits for the entry that a token names."""
    with guarded_pair(engine, tmp_path) as (primary, standby), standby.client(**ROOT) as client:
        with primary.client(**ROOT) as source:
            standby.kill()  # it logs in again, with a later entry
            last = [source.put("a", "1") for _ in range(50)][-1]
        standby.start_members()
        wait_for(lambda: client.status().revision == last, 20, "it follows again")
        changes = tmp_path / "changes"
        archiver = start_archive(primary.endpoints, changes, "--user=root:secret", "--rev=2")
        try:
            wait_for(lambda: list_spans(changes), 20, "it has archived")
            lose_data(primary)
            primary.start_members()
            wait_told(client, "primary is empty")
            assert "it was restored" in archiver.communicate(timeout=120)[1]
        finally:
            archiver.kill()
            archiver.communicate()


@contextmanager
def emptied_twin(primary: Cluster, folder: Path) -> Iterator[Cluster]:
    """What a primary is after the loss of its disk and one write, beside it: the IDs are the same."""
    folder.mkdir()
    twin = Cluster(primary.engine, folder)
    client_url, peer_url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    twin.add_member("m0", client_url, peer_url, {"m0": primary.members[0].peer_url})
    try:
        twin.start_members()
        with twin.client() as client:
            client.put("heartbeat", "1")
        yield twin
    finally:
        twin.kill()


@contextmanager
def replaceable_primary(
    engine: str, tmp_path: Path
) -> Iterator[tuple[Cluster, Cluster, Switchboard, Cluster]]:
    """A primary, its twin, the address that leads to either, and a standby that follows there."""
    (tmp_path / "standby").mkdir()
    with (
        Cluster(engine, tmp_path) as primary,
        emptied_twin(primary, tmp_path / "twin") as twin,
        Switchboard(primary.endpoints[0]) as board,
        Cluster("raftkv", tmp_path / "standby", flags=(f"--follow={board.url}",)) as standby,
    ):
        yield primary, twin, board, standby


@pytest.mark.parametrize("engine", [engine("raftkv"), engine("etcd"), engine("newest")])
@pytest.mark.parametrize("has_break", [True, False])
def test_a_primary_that_is_replaced_within_a_promotion_is_compared(
    engine: str, tmp_path: Path, *, has_break: bool
) -> None:
    """It happens in the place of the promotion's first call, and the last change is the same."""
    with (
        replaceable_primary(engine, tmp_path) as (primary, twin, board, standby),
        primary.client() as source,
        twin.client() as restored,
        standby.client() as client,
    ):
        source.put("heartbeat", "1")  # as the twin has
        for one, value in ((source, "old"), (restored, "new")):
            one.put("a", value)
            one.put("heartbeat", "2")
        wait_for(lambda: standby_command(standby, "promote", "--dry-run") == 0, 60, "it follows")
        if has_break:
            board.switch(twin.endpoints[0], lambda data: data.startswith(b"PRI * HTTP/2"))
        else:
            board.balance(twin.endpoints[0])
        wait_for(lambda: standby_command(standby, "promote") == 0, 60, "it takes over")
        assert client.get("a") == b"new"


def test_no_connection_stays_with_a_former_primary_after_a_copy(tmp_path: Path) -> None:
    """It has fewer revisions, which would look like another restore."""
    with (
        replaceable_primary("raftkv", tmp_path) as (primary, twin, board, standby),
        primary.client() as source,
        twin.client() as restored,
        standby.client() as client,
    ):
        source.put("a", "old")
        restored.put("a", "new")
        source.lease_grant(900, lease_id=4)
        wait_for(lambda: standby_command(standby, "promote", "--dry-run") == 0, 60, "it follows")
        source.lease_revoke(4)
        wait_for(lambda: not client.lease_list(), 20, "it has asked for leases")
        board.balance(twin.endpoints[0])
        assert standby_command(standby, "promote", "--dry-run") == 1
        wait_equal(client, restored)
        restored.lease_grant(900, lease_id=5)
        wait_for(lambda: client.lease_list() == (5,), 20, "it asks the new primary")
        assert copies_of(standby) == 2


@pytest.mark.parametrize("engine", [engine("raftkv"), engine("etcd"), engine("newest")])
def test_a_primary_may_lose_its_data_at_any_step_towards_a_copy(
    engine: str, tmp_path: Path
) -> None:
    """It happens in the place of the first call, then of the second, and so on up to the snapshot."""
    with (
        Cluster(engine, tmp_path) as primary,
        primary.client() as source,
        emptied_twin(primary, tmp_path / "twin") as twin,
        Switchboard(primary.endpoints[0]) as address,
    ):
        for _ in range(20):
            source.put("a", "kept")
        (tmp_path / "standby").mkdir()
        flags = ("--follow", address.url)
        calls: list[bytes] = []

        def is_at(step: int, data: bytes) -> bool:
            calls.extend([data] * any(name in data for name in SERVICES))
            return len(calls) >= step or b"/Snapshot" in data

        with Cluster("raftkv", tmp_path / "standby", flags=flags) as standby:
            for step in count(1):
                address.switch(primary.endpoints[0])
                with standby.client() as client:
                    wait_equal(client, source)
                standby.kill()
                source.compact([source.put("b", "1") for _ in range(10)][-1])
                calls.clear()
                address.switch(twin.endpoints[0], partial(is_at, step))
                standby.start_members()
                with standby.client() as client:
                    wait_told(client, "no more than half")
                    assert client.get("a") == b"kept"
                if b"/Snapshot" in calls[-1]:
                    break


def test_the_primary_s_name_may_lead_to_a_standby_before_that_is_promoted(tmp_path: Path) -> None:
    with (
        Cluster("raftkv", tmp_path) as primary,
        primary.client() as source,
        Switchboard(primary.endpoints[0]) as name,
        standby_of(primary, tmp_path / "one", 1, "--follow", name.url) as one,
        standby_of(primary, tmp_path / "two", 1, "--follow", name.url) as two,
        one.client() as first,
        two.client() as second,
    ):
        source.put("a", "1")
        for client in (first, second):
            wait_equal(client, source)
        name.switch(one.endpoints[0])
        for client in (first, second):
            wait_told(client, "leads to a standby")
        assert (copies_of(one), copies_of(two)) == (1, 1)
        assert standby_command(one, "promote", "--force") == 0
        first.put("a", "2")
        wait_equal(second, first)


def test_the_data_stays_also_after_the_primary_s_addresses_have_changed(tmp_path: Path) -> None:
    with (
        Cluster("raftkv", tmp_path) as primary,
        primary.client() as source,
        Switchboard(primary.endpoints[0]) as address,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        for number in range(20):
            source.put("a", str(number))
        wait_equal(client, source)
        standby.kill()
        standby.members[0].arguments[-1] = address.url
        standby.start_members()
        source.put("a", "kept")
        wait_equal(client, source)
        standby.kill()
        lose_data(primary)
        primary.start_members()
        with primary.client() as anew:
            anew.put("heartbeat", "1")
        standby.start_members()
        wait_told(client, "no more than half")
        assert client.get("a") == b"kept"
        with pytest.raises(RequestError, match=f"write to its primary, {address.url}"):
            client.put("a", "mine")


@pytest.mark.parametrize("engine", [engine("etcd"), engine("newest")])
def test_a_watch_that_a_proxy_resumes_mixes_no_histories(engine: str, tmp_path: Path) -> None:
    """The connection to etcd's proxy outlasts the primary, and the watch just waits for its revision."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    (tmp_path / "standby").mkdir()
    with Cluster(engine, tmp_path) as primary, primary.client() as source:
        arguments = [
            *(command_of(engine) or ()), "grpc-proxy", "start", f"--listen-addr={address}",
            f"--endpoints={primary.endpoints[0]}", f"--advertise-client-url={address}",
            f"--data-dir={tmp_path / 'proxy'}",
        ]  # fmt: skip
        proxy = Process("proxy", arguments, f"http://{address}", "", tmp_path / "proxy.log")
        flags = ("--follow", proxy.client_url)
        with (
            ExitStack() as stack,
            Cluster("raftkv", tmp_path / "standby", flags=flags) as standby,
            standby.client() as client,
        ):
            proxy.start()
            stack.callback(proxy.kill)
            for _ in range(2):  # copied, then watched
                for _ in range(10):
                    source.put("before", "1")
                wait_equal(client, source)
            lose_data(primary)
            primary.start_members()
            wait_for(lambda: "lost" in " ".join(client.status().errors), 20, "it has noticed")
            with primary.client() as anew:
                for _ in range(30):
                    anew.put("after", "1")
                wait_for(lambda: client.status().revision == 31, 20, "it follows again")
                wait_equal(client, anew)


def test_a_stranger_among_the_endpoints_is_not_taken_over_from(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("primary", "stranger", "standby"):
        (tmp_path / name).mkdir()
    with (
        Cluster("raftkv", tmp_path / "primary") as primary,
        Cluster("raftkv", tmp_path / "stranger") as stranger,
        primary.client() as source,
    ):
        source.put("a", "1")
        source.lease_grant(900, lease_id=5)
        stranger.kill()
        flags = ("--follow", ",".join(stranger.endpoints + primary.endpoints))
        with (
            Cluster("raftkv", tmp_path / "standby", flags=flags) as standby,
            standby.client() as client,
        ):
            wait_equal(client, source)
            stranger.start_members()
            assert standby_command(standby, "promote") == 1
            assert "another cluster answers" in capsys.readouterr().err
            stranger.kill()
            assert standby_command(standby, "promote") == 0
            assert client.lease_list() == (5,)


def test_a_retired_primary_keeps_its_data_if_its_successor_has_lost_it(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as former, former.client() as client:
        for number in range(20):
            client.put("a", str(number))
        with standby_of(former, tmp_path / "standby") as successor:
            with successor.client() as there:
                wait_equal(there, client)
            assert standby_command(successor, "promote") == 0
            former.kill()
            lose_data(successor)
            del successor.members[0].arguments[-2:]
            successor.start_members()
            with successor.client() as anew:
                anew.put("heartbeat", "1")
                # Not the URL that the successor advertises.
                url = successor.endpoints[0].replace("127.0.0.1", "localhost")
                former.members[0].arguments += ["--follow", url]
                former.members[0].start()
                wait_told(client, "no more than half")
                assert standby_command(former, "promote", "--force") == 0
                assert client.get("a") == b"19"
                assert standby_command(former, "retire") == 0
                wait_equal(client, anew)


@pytest.mark.parametrize("engine", [engine("raftkv"), engine("etcd"), engine("newest")])
def test_a_leader_with_the_former_addresses_does_not_go_back(engine: str, tmp_path: Path) -> None:
    """Members get another ``--follow`` one after the other, and any of them may lead meanwhile."""
    with ExitStack() as stack:
        first = stack.enter_context(Cluster(engine, tmp_path))
        second = stack.enter_context(standby_of(first, tmp_path / "second"))
        third = stack.enter_context(standby_of(second, tmp_path / "third"))
        oldest, client, newest = (stack.enter_context(c.client()) for c in (first, second, third))
        oldest.put("a", "old")
        wait_equal(client, oldest)
        assert standby_command(second, "promote") == 0
        client.put("a", "new")
        wait_equal(newest, client)
        assert standby_command(third, "promote") == 0
        for primary in (third, first):
            second.kill()
            second.members[0].arguments[-1] = primary.endpoints[0]
            second.members[0].start()
            if primary is third:
                newest.put("b", "1")
                wait_equal(client, newest)
        wait_told(client, "has retired: what is here stays")
        assert client.get("a") == b"new"
        for refusing in (oldest, client):
            with pytest.raises(RequestError):
                refusing.put("c", "1")


def test_a_cluster_that_retires_does_not_go_back_to_its_former_primary(tmp_path: Path) -> None:
    """That one was given up by force, still takes writes, and is still named by ``--follow``."""
    with ExitStack() as stack:
        first = stack.enter_context(Cluster("raftkv", tmp_path))
        second = stack.enter_context(standby_of(first, tmp_path / "second"))
        third = stack.enter_context(standby_of(second, tmp_path / "third"))
        oldest, client, newest = (stack.enter_context(c.client()) for c in (first, second, third))
        oldest.put("a", "old")
        wait_equal(client, oldest)
        assert standby_command(second, "promote", "--force") == 0
        client.put("a", "new")
        wait_equal(newest, client)
        assert standby_command(third, "promote") == 0
        wait_told(client, "does not name the cluster that took over")
        assert standby_command(second, "promote", "--force") == 0
        assert client.get("a") == b"new"


@pytest.mark.parametrize("engine", [engine("etcd")])
def test_a_cluster_that_retires_is_not_sent_back_to_its_etcd(engine: str, tmp_path: Path) -> None:
    """Who ended the alarms there would have the old data copied over the new."""
    with (
        Cluster(engine, tmp_path) as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        source.put("a", "old")
        wait_equal(client, source)
        assert standby_command(standby, "promote") == 0
        client.put("a", "new")
        assert standby_command(standby, "retire") == 0
        wait_told(client, "retired for this one: what is here stays")
        assert standby_command(standby, "promote", "--force") == 0
        assert client.get("a") == b"new"


def test_what_a_copy_replaces_can_be_restored(tmp_path: Path) -> None:
    """Each time the primary has lost its data, and has written more than before: no guard can tell."""
    with Cluster("raftkv", tmp_path) as primary, standby_of(primary, tmp_path / "s") as standby:
        member = standby.directory / standby.members[0].name / "member"
        for life in range(4):
            with primary.client() as source, standby.client() as client:
                wait_equal(client, source)
            standby.kill()
            lose_data(primary)
            primary.start_members()
            with primary.client() as source:
                for _ in range(5 + life):
                    source.put("life", str(life))
            standby.start_members()
        with primary.client() as source, standby.client() as client:
            wait_equal(client, source)
        kept = sorted(member.glob("before-copy-*"), key=lambda path: path.stat().st_mtime_ns)
        assert [path.name.partition("revision-")[2] for path in kept] == ["7.db", "8.db"]
        standby.kill()
        lose_data(primary)
        first = primary.members[0]
        assert run([
            "snapshot", "restore", str(kept[0]), f"--data-dir={tmp_path / first.name}",
            f"--name={first.name}", f"--initial-cluster={first.name}={first.peer_url}",
            f"--initial-advertise-peer-urls={first.peer_url}",
        ]) == 0  # fmt: skip
        primary.start_members()
        with primary.client() as restored:
            assert restored.get("life") == b"1"


def test_nothing_of_another_history_arrives_before_its_copy(tmp_path: Path) -> None:
    """The copy is held up, as a large one is. The new history is compacted, has a user and no lease."""
    with (
        Cluster("raftkv", tmp_path) as primary,
        emptied_twin(primary, tmp_path / "twin") as twin,
        Switchboard(primary.endpoints[0]) as address,
        primary.client() as source,
        twin.client() as anew,
    ):
        source.lease_grant(900, lease_id=5)
        anew.user_add("stranger", "secret")
        for _ in range(10):
            source.put("a", "kept")
            anew.put("a", "other")
        anew.compact(5)
        (tmp_path / "standby").mkdir()
        flags = ("--follow", address.url)
        with (
            Cluster("raftkv", tmp_path / "standby", flags=flags) as standby,
            standby.client() as client,
        ):
            wait_equal(client, source)
            (standby.directory / "m0/member/spool-copy").mkdir()
            address.switch(twin.endpoints[0])
            wait_told(client, "spool-copy")
            asked = partial(
                twin.members[0].read_metric, 'grpc_server_started_total{grpc_method="Range"[^}]*}'
            )
            before = asked()
            # Users are asked for every ten seconds, and these reads take longer.
            wait_for(lambda: asked() > before + 30, 60, "it has looked there")
            assert (client.user_list(), client.lease_list()) == ((), (5,))
            wait_equal(client, source)
            (standby.directory / "m0/member/spool-copy").rmdir()
            wait_equal(client, anew)
            assert (client.user_list(), client.lease_list()) == (("stranger",), ())


def test_a_promotion_during_a_download_keeps_no_snapshot(tmp_path: Path) -> None:
    """Nothing is replaced, and a needless one would take the place of an older one."""
    is_asked, may_answer = threading.Event(), threading.Event()

    def hold(data: bytes) -> bool:
        if b"/Snapshot" in data:
            is_asked.set()
            may_answer.wait(20)
        return False

    (tmp_path / "standby").mkdir()
    with (
        Cluster("raftkv", tmp_path) as primary,
        primary.client() as source,
        Switchboard(primary.endpoints[0]) as address,
        Cluster("raftkv", tmp_path / "standby", flags=("--follow", address.url)) as standby,
        standby.client() as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        standby.kill()
        source.compact([source.put("a", "2") for _ in range(5)][-1])
        primary.kill()  # its feed has what is compacted
        primary.start_members()
        address.switch(primary.endpoints[0], hold)
        standby.start_members()
        assert is_asked.wait(20)
        assert standby_command(standby, "promote", "--force") == 0
        wait_for(lambda: not read_part(client).is_reader, 20, "it reads no more")
        may_answer.set()
        member = standby.directory / "m0/member"
        wait_for(lambda: not (member / "spool-copy").exists(), 20, "the download has ended")
        assert client.get("a") == b"1"
        assert not list(member.glob("before-copy-*"))


@pytest.mark.parametrize("engine", [engine("raftkv"), engine("etcd"), engine("newest")])
@pytest.mark.parametrize(("old_compaction", "new_compaction"), [(0, 0), (4, 6), (6, 4)])
def test_the_same_last_change_hides_no_other_history(
    engine: str, old_compaction: int, new_compaction: int, tmp_path: Path
) -> None:
    """The primary loses its data while the standby is away, and a script fills it again."""

    def set_up(client: Client, secret: str, compaction: int) -> None:
        client.put("secret", secret)
        for _ in range(9):
            client.put("heartbeat", "1")
        if compaction:
            client.compact(compaction)

    with Cluster(engine, tmp_path) as primary, primary.client() as source:
        set_up(source, "old", old_compaction)
        with standby_of(primary, tmp_path / "standby") as standby, standby.client() as client:
            wait_equal(client, source)
            standby.kill()
            lose_data(primary)
            primary.start_members()
            with primary.client() as anew:
                set_up(anew, "new", new_compaction)
                standby.start_members()
                wait_equal(client, anew)
            assert client.get("secret") == b"new"


def test_a_promotion_waits_for_the_comparison(tmp_path: Path) -> None:
    """Only the hash tells both histories apart, and the promotion is asked for at once."""

    def fill(client: Client, value: str) -> None:
        client.put("kept", value)
        client.put("heartbeat", "1")

    with Cluster("raftkv", tmp_path) as primary, standby_of(primary, tmp_path / "s") as standby:
        with primary.client() as source, standby.client() as client:
            fill(source, "old")
            wait_equal(client, source)
        standby.kill()
        lose_data(primary)
        primary.start_members()
        with primary.client() as anew, standby.client() as client:
            fill(anew, "new")
            standby.start_members()
            wait_for(lambda: standby_command(standby, "promote") == 0, 30, "it takes over")
            assert client.get("kept") == b"new"


@pytest.mark.parametrize("engine", [engine("etcd"), engine("newest")])
def test_equal_keys_are_not_copied_again(engine: str, tmp_path: Path) -> None:
    """Several pages of them, of which some are deleted, after random changes and compactions."""
    chance = random.Random(1)
    with (
        Cluster(engine, tmp_path) as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        for _ in range(3):
            for _ in range(20):
                lease = chance.choice([0, source.lease_grant(900).lease_id])
                keys = [b"%d" % number for number in chance.sample(range(4000), 100)]
                puts = [PutRequest(key, key[: chance.randrange(3)], lease) for key in keys]
                source.txn(TxnRequest(success=[RequestOp(request_put=put) for put in puts]))
            source.delete_prefix(str(chance.randrange(1, 4)))
            wait_equal(client, source)
            source.compact(source.status().revision - chance.randrange(3))
            standby.kill()
            standby.start_members()
            assert standby_command(standby, "promote", "--dry-run") == 0
        assert copies_of(standby) == 1


@pytest.mark.parametrize("engine", [engine("raftkv"), engine("etcd"), engine("newest")])
def test_the_same_last_change_hides_no_other_history_from_an_archive(
    engine: str, tmp_path: Path
) -> None:
    def fill(secret: str, wait: Callable[[], object] = lambda: None) -> None:
        with primary.client() as client:
            client.put("secret", secret)
            wait()
            for _ in range(9):
                client.put("heartbeat", "1")

    changes = tmp_path / "changes"
    with Cluster(engine, tmp_path) as primary:
        archiver = start_archive(primary.endpoints, changes)
        try:
            fill("old", lambda: wait_for(lambda: list_spans(changes), 20, "a segment ends"))
            wait_for(lambda: find_end(list_spans(changes)) == 11, 20, "it has archived")
        finally:
            stop_archive(archiver)
        stop_archive(start_archive(primary.endpoints, changes))
        lose_data(primary)
        primary.start_members()
        fill("new")
        with pytest.raises(AssertionError, match="other keys than the end of the archive"):
            stop_archive(start_archive(primary.endpoints, changes))
        with primary.client() as client:
            client.compact(11)
            words = ["revert", "secret", "--to-revision=2", f"--changes={changes}", "--yes"]
            assert run(["--endpoints", primary.endpoints[0], *words]) == 1
            assert client.get("secret") == b"new"


@pytest.mark.parametrize("is_former", [True, False])
@pytest.mark.parametrize("is_damaged", [True, False])
def test_who_may_read_one_prefix_tells_the_archive_of_a_former_life(
    tmp_path: Path, *, is_former: bool, is_damaged: bool
) -> None:
    def fill(life: str) -> None:
        with primary.client() as client:
            for key, value in (("app/k", f"{life}1"), ("app/k", f"{life}2"), ("other", life)):
                client.put(key, value)

    changes = tmp_path / "changes"
    with Cluster("raftkv", tmp_path) as primary:
        archiver = start_archive(primary.endpoints, changes)
        try:
            fill("old")
            wait_for(lambda: find_end(list_spans(changes)) == 4, 20, "it has archived")
        finally:
            stop_archive(archiver)
        if is_damaged:
            (changes / name_segment(5, 6)).touch()
        if is_former:
            lose_data(primary)
            primary.start_members()
            fill("new")
        there = ["--endpoints", primary.endpoints[0]]
        for command in (
            "compaction 4", "user add root:secret", "user grant-role root root", "user add u:u",
            "role add r", "role grant-permission r readwrite --prefix app/", "user grant-role u r",
            "auth enable",
        ):  # fmt: skip
            assert run([*there, *command.split()]) == 0
        words = ["revert", "app/", "--prefix", "--to-revision=2", f"--changes={changes}", "--yes"]
        assert run([*there, "--user=u:u", *words]) == is_former
        with primary.client(**ROOT) as client:
            assert client.get("app/k") == (b"new2" if is_former else b"old1")


def test_a_member_without_a_leader_vouches_for_no_part(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Its cluster may have retired since, or have taken over again."""
    with Cluster("raftkv", tmp_path, 2) as cluster:
        command = ["--endpoints", cluster.endpoints[0], "standby", "status"]
        assert run(command) == 0
        assert "problem" not in capsys.readouterr().out
        cluster.members[1].kill()
        wait_for(
            lambda: run(command) == 0 and "may be out of date" in capsys.readouterr().out,
            20,
            "it says so",
        )
