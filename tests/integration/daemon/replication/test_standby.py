"""A cluster that follows another one: raftkvd, and etcd where there is one."""

from __future__ import annotations

import contextlib
import json
import shutil
import signal
import socket
import threading
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from etcdwire.messages import (
    EventType,
    KeyValue,
    PutRequest,
    RequestOp,
    TxnRequest,
    TxnResponse,
)
from etcdwire.own_services import standby as api
from kvclient import Client, CompactedError, KvClientError, RequestError, Unavailable, Watch
from kvclient.archive.phases import read_status
from raftkv.replica.members.levels import STANDBYS
from raftkvctl.__main__ import run
from tests.kit.engines import engine
from tests.kit.servers import Cluster, free_ports
from tests.kit.tls_cluster import TlsCluster
from tests.kit.waiting import wait_for


@pytest.fixture(params=[engine("raftkv"), engine("etcd"), engine("newest")])
def primary(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    (tmp_path / "primary").mkdir()
    with Cluster(request.param, tmp_path / "primary") as cluster:
        yield cluster


def standby_of(primary: Cluster, directory: Path, size: int = 1, *flags: str) -> Cluster:
    directory.mkdir()
    follow = ("--follow", ",".join(primary.endpoints), *flags)
    return Cluster("raftkv", directory, size, flags=follow)


def wait_equal(ours: Client, theirs: Client) -> None:
    """Until both have the same rows at the same revision, after the same compaction."""

    def are_equal() -> bool:
        try:
            a, b = ours.hash_kv(), theirs.hash_kv()
        except RequestError:
            return False  # the standby is being filled
        return (a.hash, a.revision, a.compact_revision) == (b.hash, b.revision, b.compact_revision)

    wait_for(are_equal, 20, "the standby has what its primary has")


def test_a_standby_has_its_primary_s_history(primary: Cluster, tmp_path: Path) -> None:
    with primary.client() as source:
        for number in range(50):
            source.put(f"k{number % 7}", f"v{number}")
        source.delete("k3")
        source.compact(20)
        with standby_of(primary, tmp_path / "standby", 3) as standby, standby.client() as client:
            wait_equal(client, source)
            lease = source.lease_grant(700).lease_id
            source.put("leased", "1", lease=lease)
            source.delete_prefix("k")
            source.put("k3", "again")
            wait_equal(client, source)
            revision = source.put("last", "1")
            source.compact(revision)
            wait_equal(client, source)
            assert client.get("k3") == b"again"
            wait_for(lambda: time_of(client, lease) == 700, 10, "the lease has its time")
            with pytest.raises(RequestError, match="write to its primary, http"):
                client.put("mine", "1")
            with pytest.raises(RequestError, match="write to its primary, http"):
                client.lease_keep_alive(lease)
            source.lease_revoke(lease)
            wait_equal(client, source)
            wait_for(lambda: client.lease_time_to_live(lease) is None, 10, "the lease is gone")
            for lease_id in range(1, 600):  # more than are asked for together
                source.lease_grant(100 + lease_id, lease_id=lease_id)
            wait_for(lambda: time_of(client, 599) == 699, 10, "each lease has its own time")
            source.lease_revoke(7)
            source.lease_grant(5000, lease_id=7)
            assert standby_command(standby, "promote") == 0
            assert {i: time_of(client, i) for i in range(1, 600)} == {
                **{i: 100 + i for i in range(1, 600)}, 7: 5000,
            }  # fmt: skip


def takes_writes(client: Client) -> bool:
    """Whether a cluster is a primary."""
    status = read_status(client)
    return status is None or status.phase == "primary"


def time_of(client: Client, lease: int) -> int:
    found = client.lease_time_to_live(lease)
    return found.granted_s if found is not None else 0


@pytest.mark.long
def test_users_come_along(primary: Cluster, tmp_path: Path) -> None:
    password = tmp_path / "password"
    password.write_text("secret\n")
    flags = ("--follow-user=root", f"--follow-password-file={password}")
    with (
        primary.client() as source,
        standby_of(primary, tmp_path / "standby", 1, *flags) as standby,
        standby.client() as client,
    ):
        source.put("a1", "1")
        wait_equal(client, source)
        source.user_add("root", "secret")
        source.user_grant_role("root", "root")
        source.role_add("reader")
        source.role_grant_permission("reader", "a", "b", "read")
        source.user_add("ann", "hers")
        source.user_grant_role("ann", "reader")
        source.auth_enable()
        wait_for(lambda: client.auth_status().enabled, 30, "the standby asks for users")
        with standby.client(username="ann", password="hers") as ann:
            assert ann.get("a1") == b"1"
            with pytest.raises(RequestError, match="permission denied"):
                ann.get("c")
        with (
            primary.client(username="root", password="secret") as there,
            standby.client(username="root", password="secret") as here,
        ):
            there.put("a2", "2")
            wait_equal(here, there)


@dataclass
class Writer:
    """Counts in one key until it is refused, or told to stop."""

    client: Client
    is_patient: bool = False
    """Whether it goes on where a member was lost: what it wrote there may have been applied."""
    revisions: dict[int, int] = field(default_factory=dict)
    """Acknowledged numbers, by revision."""
    is_over: bool = False

    def run(self) -> None:
        number = 0
        with self.client as client:
            while not self.is_over:
                number += 1
                try:
                    self.revisions[client.put("count", str(number))] = number
                except Unavailable:
                    if not self.is_patient:
                        return
                except RequestError:
                    return

    def __enter__(self) -> Writer:  # noqa: PYI034 - Self needs Python 3.11
        self._thread = threading.Thread(target=self.run)
        self._thread.start()
        wait_for(lambda: len(self.revisions) > 20, 20, "it writes")
        return self

    def __exit__(self, *_: object) -> None:
        self.is_over = True
        self._thread.join()


def history_of(client: Client, key: str, last: int) -> dict[int, bytes]:
    """The values of a key by revision, up to one that is followed by another."""
    found: dict[int, bytes] = {}
    with contextlib.closing(Watch(client, key, start_revision=1).events()) as events:
        for event in events:
            assert event.kv is not None
            if event.kv.mod_revision > last:
                return found
            found[event.kv.mod_revision] = event.kv.value
    return found


def standby_command(cluster: Cluster, *words: str) -> int:
    return run(["--endpoints", ",".join(cluster.endpoints), "standby", *words])


def copies_of(cluster: Cluster) -> int:
    """How often a standby took a snapshot of its primary."""
    return sum(member.log.read_text().count("copied the primary") for member in cluster.members)


def test_clients_move_to_the_standby_and_miss_nothing(
    primary: Cluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with primary.client() as source, standby_of(primary, tmp_path / "standby") as standby:
        first = source.put("before", "1")
        lease = source.lease_grant(600).lease_id
        source.put("leased", "1", lease=lease)
        seen: list[tuple[int, bytes]] = []
        before = Watch(source, "count", start_revision=first)

        def watch(one: Watch) -> None:
            with contextlib.suppress(RequestError):  # a primary that retires ends it
                for event in one.events():
                    assert event.kv is not None
                    seen.append((event.kv.mod_revision, event.kv.value))

        watching = threading.Thread(target=watch, args=(before,))
        watching.start()
        with standby.client() as client:
            wait_equal(client, source)
            with Writer(primary.client()) as writer:
                assert standby_command(standby, "promote") == 0
                last = int(capsys.readouterr().out.split()[-1])
                writer.run()  # is refused at once
            assert max(writer.revisions) <= last
            before.close()
            watching.join()
            after = Watch(client, "count", start_revision=before.cursor.next_revision)
            watching = threading.Thread(target=watch, args=(after,))
            watching.start()
            number = client.put("count", "new")
            assert number == last + 1
            wait_for(lambda: seen[-1] == (number, b"new"), 10, "the next revision")
            after.close()
            watching.join()
            assert seen[:-1] == [(r, str(n).encode()) for r, n in writer.revisions.items()]
            assert client.lease_keep_alive(lease) == 600


def test_a_lost_primary_leaves_what_the_promotion_names(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "primary").mkdir()
    with (
        Cluster("raftkv", tmp_path / "primary", 3) as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby", 3) as standby,
        standby.client() as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        with Writer(Client(primary.endpoints, timeout_s=1), is_patient=True) as writer:
            primary.members[0].kill()  # it goes on with another member
            for victim in (None, standby.members[0]):
                if victim is not None:
                    victim.kill()
                wanted = len(writer.revisions) + 200
                wait_for(lambda n=wanted: len(writer.revisions) > n, 20, "it writes on")
                seen = max(writer.revisions)
                wait_for(lambda r=seen: client.status().revision >= r, 20, "the standby follows")
            primary.kill()
            writer.is_over = True
        assert standby_command(standby, "promote") == 1, "the primary cannot be asked"
        assert "not promoted, this attempt did not stop the primary: " in capsys.readouterr().err
        assert standby_command(standby, "promote", "--force") == 0
        last = int(capsys.readouterr().out.split()[-1])
        assert client.put("count", "mine") == last + 1
        expected = {r: str(n).encode() for r, n in writer.revisions.items() if r <= last}
        assert len(expected) > len(writer.revisions) - 100, "it was not far behind"
        assert expected.items() <= history_of(client, "count", last).items()
        assert copies_of(standby) <= 2, "it goes on from where it was"


@pytest.mark.long
def test_the_old_primary_follows_the_new_one(tmp_path: Path) -> None:
    (tmp_path / "primary").mkdir()
    with (
        Cluster("raftkv", tmp_path / "primary") as old,
        old.client() as there,
        standby_of(old, tmp_path / "standby") as new,
        new.client() as here,
    ):
        there.put("a", "1")
        wait_equal(here, there)
        assert standby_command(new, "promote") == 0
        here.put("a", "2")
        with pytest.raises(RequestError, match="took over from this cluster"):
            there.get("a")
        with pytest.raises(RequestError, match="took over from this cluster"):
            there.put("a", "3")
        (member,) = old.members
        member.stop()
        member.arguments += ["--follow", new.endpoints[0]]
        member.start()
        old.wait_healthy()
        wait_equal(there, here)
        (member,) = new.members
        member.stop()
        member.start()  # its own --follow still stands
        new.wait_healthy()
        here.put("a", "4")
        wait_equal(there, here)
        assert standby_command(old, "promote") == 0
        there.put("a", "5")
        wait_equal(here, there)  # it follows again by itself: both have the flag


@pytest.mark.long
def test_a_standby_that_was_away_for_too_long_makes_a_new_copy(
    primary: Cluster, tmp_path: Path
) -> None:
    with (
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        (member,) = standby.members
        member.stop()
        source.put("a", "2")
        source.delete("a")
        source.compact(source.put("b", "1"))
        source.put("b", "2")
        primary.kill()  # its feed has what is compacted
        primary.start_members()
        member.start()
        standby.wait_healthy()
        wait_equal(client, source)
        wait_for(lambda: copies_of(standby) == 2, 10, "it says that it made another copy")
        assert client.get("a") is None
        with contextlib.closing(client.watch("c", timeout_s=20)) as answers:
            assert next(answers).created
            revision = source.put("c", "1")
            assert next(answers).events[0].kv == KeyValue(b"c", revision, revision, 1, b"1")
        member.stop()
        member.start()  # from its disk, where the rows of the first copy were
        standby.wait_healthy()
        wait_equal(client, source)


@pytest.mark.long
def test_a_copy_may_take_longer_than_the_primary_keeps_its_history(
    primary: Cluster, tmp_path: Path
) -> None:
    is_over = threading.Event()

    def compact() -> None:
        with primary.client() as client:
            revision = client.status().revision
            while not is_over.wait(0.2):
                with contextlib.suppress(RequestError):  # nothing was written since
                    client.compact(revision)
                revision = client.status().revision

    with primary.client() as source:
        for number in range(400):
            puts = [PutRequest(b"%d/%d" % (number, i), b"v" * 1000) for i in range(100)]
            source.txn(TxnRequest(success=[RequestOp(request_put=put) for put in puts]))
        compacting = threading.Thread(target=compact)
        compacting.start()
        try:
            with (
                Writer(primary.client()),
                standby_of(primary, tmp_path / "standby") as standby,
                standby.client() as client,
            ):
                for _ in range(3):
                    wanted = source.put("now", "1")
                    wait_for(lambda r=wanted: client.status().revision >= r, 20, "it goes on")
                print(standby.members[0].log.read_text())
                assert copies_of(standby) == 1
        finally:
            is_over.set()
            compacting.join()


@pytest.mark.long
def test_a_deletion_at_the_compacted_revision_arrives(primary: Cluster, tmp_path: Path) -> None:
    with (
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        source.put("a", "1")
        source.compact(source.put("b", "1"))  # so that the standby's last rows may be compacted
        wait_equal(client, source)
        watch = Watch(source, "a", start_revision=client.status().revision + 1)
        (member,) = standby.members
        member.stop()
        assert source.delete("a")
        source.compact(source.status().revision)
        source.put("b", "2")
        member.start()
        standby.wait_healthy()
        wait_equal(client, source)
        assert client.get("a") is None
        with contextlib.closing(watch.events()) as events, contextlib.suppress(CompactedError):
            assert next(events).type == EventType.DELETE


def problems_of(cluster: Cluster) -> str:
    with cluster.client() as client:
        return "; ".join(client.status().errors)


def find_obstacle(standby: Cluster) -> str:
    """What keeps a standby from following."""
    with standby.client() as client:
        status = read_status(client)
    assert status is not None
    return status.error if status.phase == "following" else status.phase


@pytest.mark.long
def test_a_primary_changes_no_more_once_a_standby_took_over(
    primary: Cluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Not by deletions, nested transactions or leases either; and a second standby hears of it."""
    with (
        primary.client() as source,
        standby_of(primary, tmp_path / "first") as first,
        standby_of(primary, tmp_path / "second") as second,
        first.client() as client,
        second.client() as other,
    ):
        lease = source.lease_grant(2).lease_id
        source.put("leased", "1", lease=lease)
        source.put("a", "1")
        wait_equal(client, source)
        wait_equal(other, source)
        assert standby_command(first, "promote") == 0
        last = int(capsys.readouterr().out.split()[-1])
        put = RequestOp(request_put=PutRequest(b"a", b"lost"))
        nested = TxnRequest(success=[RequestOp(request_txn=TxnRequest(success=[put]))])
        for write in (
            lambda: source.delete("a"),
            lambda: source.put("a", "2"),
            lambda: source.call(b"/etcdserverpb.KV/Txn", nested, TxnResponse, is_write=True),
        ):
            with pytest.raises(RequestError):
                write()
        wait_for(lambda: client.get("leased") is None, 20, "the lease ends where it lives on")
        assert source.status().revision == last
        wait_for(lambda: "has retired" in problems_of(second), 10, "the second one says so")
        assert standby_command(second, "promote") == 1
        assert "has retired" in capsys.readouterr().err
        assert other.get("a") == b"1"
        assert client.put("a", "2") > last


@pytest.mark.long
def test_a_cluster_that_lost_its_data_does_not_bring_the_old_back(
    primary: Cluster, tmp_path: Path
) -> None:
    with (
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        source.put("a", "old")
        wait_equal(client, source)
        assert standby_command(standby, "promote") == 0
        client.put("a", "new")
        (member,) = standby.members
        member.stop()
        shutil.rmtree(tmp_path / "standby" / member.name)
        member.start()
        wait_for(lambda: "has no data any more" in problems_of(standby), 20, "it says so")
        with pytest.raises(RequestError):
            source.put("a", "3")
        if primary.engine == "raftkv":
            assert standby_command(primary, "promote", "--force") == 0
        else:
            source.alarm_disarm()
        source.put("a", "4")
        wait_equal(client, source)


@pytest.mark.long
def test_a_rehearsal_tells_how_it_would_go_and_changes_nothing(
    primary: Cluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with (
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        source.user_add("ann", "hers")
        source.put("a", "1")
        wait_equal(client, source)
        with Writer(primary.client()) as writer:
            assert standby_command(standby, "promote", "--dry-run") == 0
            count = len(writer.revisions)
            wait_for(lambda: len(writer.revisions) > count, 10, "it writes on")
        told = capsys.readouterr().out
        assert "A promotion would work now" in told
        assert "users: 1 copied; authentication is off" in told
        url = f"{standby.endpoints[0]}/v3/standby/promote"
        with urllib.request.urlopen(url, b'{"dry_run": true}', timeout=60) as answer:
            assert json.load(answer)["dry_run"]
        assert not takes_writes(client)
        assert standby_command(standby, "promote", "--dry-run", "--force") == 128
        primary.kill()
        for _ in range(2):
            assert standby_command(standby, "promote", "--dry-run") == 1
            assert "not promoted: " in capsys.readouterr().err


@pytest.mark.long
def test_a_primary_s_member_that_hangs_does_not_delay_a_promotion(tmp_path: Path) -> None:
    (tmp_path / "primary").mkdir()
    with (
        Cluster("raftkv", tmp_path / "primary", 3) as primary,
        standby_of(primary, tmp_path / "standby") as standby,
        primary.client() as source,
        standby.client() as client,
    ):
        source.put("a", "1")
        wait_for(lambda: not find_obstacle(standby), 30, "it follows")
        frozen = next(m for m in primary.members if not m.read_metric("etcd_server_is_leader"))
        assert frozen.process is not None
        frozen.process.send_signal(signal.SIGSTOP)
        try:
            path = api.SERVICE + b"Rehearse"
            answer = client.call(path, api.RehearseRequest(), api.RehearseResponse, timeout_s=60)
        finally:
            frozen.process.send_signal(signal.SIGCONT)
        assert answer.pause_us < 5_000_000, "one call to that member takes ten seconds"


@pytest.mark.long
def test_a_standby_of_a_standby_waits_for_that_one(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "primary").mkdir()
    with (
        Cluster("raftkv", tmp_path / "primary") as primary,
        standby_of(primary, tmp_path / "first") as first,
        standby_of(first, tmp_path / "second") as second,
        primary.client() as source,
        second.client() as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        for words in (("promote", "--dry-run"), ("promote",)):
            assert standby_command(second, *words) == 1
            assert "is itself a standby, of http" in capsys.readouterr().err
        assert standby_command(first, "promote") == 0
        wait_for(lambda: standby_command(second, "promote", "--dry-run") == 0, 10, "it may now")


@pytest.mark.long
@pytest.mark.parametrize("engine", [engine("etcd"), engine("newest")])
def test_a_standby_that_dies_while_it_takes_over_leaves_one_primary(
    engine: str, tmp_path: Path
) -> None:
    (tmp_path / "primary").mkdir()
    with (
        Cluster(engine, tmp_path / "primary") as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
    ):
        (member,) = standby.members
        with standby.client() as client:
            source.put("a", "1")
            wait_equal(client, source)
        for delay_s in (0, 0.002, 0.01, 0.05):
            asking = threading.Thread(target=standby_command, args=(standby, "promote"))
            asking.start()
            wait_for(source.alarm_list, 20, "the primary stops")
            threading.Event().wait(delay_s)  # which step it dies in
            member.kill()
            asking.join()
            member.start()
            standby.wait_healthy()
            with standby.client() as client:
                wait_for(
                    lambda c=client: takes_writes(c) or not source.alarm_list(), 20, "one goes on"
                )
                if takes_writes(client):
                    client.put("a", "2")
                    with pytest.raises(RequestError):
                        source.put("a", "3")
                    return
                source.put("a", "2")
                wait_equal(client, source)


@pytest.mark.long
def test_a_standby_without_a_quorum_says_so(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with (
        Cluster("raftkv", tmp_path) as primary,
        standby_of(primary, tmp_path / "standby", 2) as standby,
    ):
        wait_for(lambda: standby_command(standby, "promote", "--dry-run") == 0, 20, "it follows")
        standby.members[1].kill()

        def is_told() -> bool:
            return not standby_command(standby, "status") and "quorum" in capsys.readouterr().out

        wait_for(is_told, 20, "it says so")


@pytest.mark.long
def test_a_promotion_waits_for_the_next_leader(tmp_path: Path) -> None:
    (tmp_path / "primary").mkdir()
    with (
        Cluster("raftkv", tmp_path / "primary") as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby", 3) as standby,
        standby.client() as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        for member in (*standby.members, *standby.members):
            standby.lead(member)
            assert standby_command(standby, "promote", "--dry-run") == 0
        leader = client.status().leader_id
        (name,) = (one.name for one in client.member_list() if one.member_id == leader)
        next(one for one in standby.members if one.name == name).kill()
        assert standby_command(standby, "promote") == 0


@pytest.mark.long
def test_a_switch_that_the_standby_has_not_noted_is_left_to_the_operator(tmp_path: Path) -> None:
    """What another standby with the same flags asks of the primary, or a leader of a former version."""
    (tmp_path / "primary").mkdir()
    with (
        Cluster("raftkv", tmp_path / "primary") as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        wait_for(
            lambda: {member.cluster_level() for member in primary.members} == {STANDBYS},
            20,
            "the primary is prepared",
        )
        standby.wait_published()
        (url,) = client.member_list()[0].client_urls
        asked = api.HandOverRequest(url, client.status().cluster_id)
        for go_on in (True, False):
            path = api.SERVICE + b"HandOver"
            answer = source.call(path, asked, api.HandOverResponse, is_write=True)
            with (
                Client(primary.endpoints, timeout_s=0.5) as hasty,
                pytest.raises(Unavailable, match=f"handing over to {url}"),
            ):
                hasty.put("a", "2")
            end = api.RetireRequest(answer.number, go_on)
            source.call(api.SERVICE + b"Retire", end, api.RetireResponse, is_write=True)
            if go_on:
                source.put("a", "2")
        wait_for(lambda: "no such promotion" in find_obstacle(standby), 20, "it says so")
        wait_for(lambda: client.get("a") == b"2", 20, "the last change arrives")
        assert standby_command(standby, "promote", "--force") == 0
        assert client.get("a") == b"2"
        with pytest.raises(RequestError, match=f"{url} took over"):
            source.put("a", "3")


@pytest.mark.long
def test_a_certificate_that_is_no_longer_accepted_shows_before_a_promotion(tmp_path: Path) -> None:
    """Changes still come over the connection that was made with it."""
    primary = TlsCluster(tmp_path)
    cert, key = primary.files_of("standby")
    right = cert.read_bytes(), key.read_bytes()
    flags = (
        "--follow", primary.endpoints, "--follow-trusted-ca-file", str(primary.ca),
        "--follow-cert-file", str(cert), "--follow-key-file", str(key),
    )  # fmt: skip
    (tmp_path / "standby").mkdir()
    try:
        for member in primary.members:
            member.start()
        with Cluster("raftkv", tmp_path / "standby", 1, flags) as standby:
            wait_for(lambda: not find_obstacle(standby), 30, "it follows")
            cert.write_bytes(primary.wrong_cert.read_bytes())
            key.write_bytes(primary.wrong_key.read_bytes())
            wait_for(lambda: "our client certificate" in find_obstacle(standby), 40, "it says so")
            cert.write_bytes(right[0])
            key.write_bytes(right[1])
            wait_for(lambda: not find_obstacle(standby), 30, "all is well again")
    finally:
        for member in primary.members:
            member.kill()


@pytest.mark.long
def test_a_standby_refuses_from_its_first_moment_on(tmp_path: Path) -> None:
    """Its primary does not answer, and clients may come as soon as it listens.

    Who reads must not hear that there are no keys, and who holds a lease not that it is gone.
    """
    (port,) = free_ports(1)
    silent = socket.create_server(("127.0.0.1", port))
    standby = Cluster("raftkv", tmp_path, 1, ("--follow", f"http://127.0.0.1:{port}"))
    standby.make_members(["m0"])
    refusals: list[str] = []

    def is_refused() -> bool:
        with Client(standby.endpoints, timeout_s=1) as client:
            for ask in (
                lambda: client.put("k", "v"),
                lambda: client.get("k"),
                lambda: client.delete("k"),
                lambda: client.lease_keep_alive(1),
                lambda: client.lease_time_to_live(1),
            ):
                try:
                    pytest.fail(f"answered {ask()}")
                except KvClientError as error:
                    refusals.append(error.message)
        assert not [one for one in refusals if "not found" in one]
        return sum("write to its primary" in one for one in refusals) > 20

    try:
        standby.members[0].start()
        wait_for(is_refused, 30, "it was asked before and after it began to follow")
    finally:
        standby.kill()
        silent.close()


@pytest.mark.long
def test_an_empty_cluster_in_the_primary_s_place_is_not_copied(tmp_path: Path) -> None:
    (tmp_path / "primary").mkdir()
    with (
        Cluster("raftkv", tmp_path / "primary") as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        (member,) = primary.members
        member.stop()
        shutil.rmtree(tmp_path / "primary" / member.name)
        member.start()
        primary.wait_healthy()
        wait_for(
            lambda: any("primary is empty" in text for text in client.status().errors),
            20,
            "it says so",
        )
        assert client.get("a") == b"1"
        source.put("b", "1")
        wait_equal(client, source)
        assert client.get("a") is None


@pytest.mark.long
@pytest.mark.parametrize("engine", [engine("etcd"), engine("newest")])
def test_a_learner_among_the_primary_s_members_keeps_nothing_up(
    engine: str, tmp_path: Path
) -> None:
    for name in ("primary", "standby"):
        (tmp_path / name).mkdir()
    with Cluster(engine, tmp_path / "primary") as primary, primary.client() as source:
        client_port, peer_port = free_ports(2)
        peer = f"http://127.0.0.1:{peer_port}"
        peers = {"m0": primary.members[0].peer_url, "learner": peer}
        learner = primary.add_member("learner", f"http://127.0.0.1:{client_port}", peer, peers)
        learner.arguments += ["--initial-cluster-state", "existing"]
        source.member_add(peer, is_learner=True)
        learner.start()
        with Client([learner.client_url]) as there:
            wait_for(lambda: there.status().is_learner, 20, "the learner has joined")
        follow = f"{learner.client_url},{source.endpoints[0]}"
        flags = ("--follow", follow)
        with (
            Cluster("raftkv", tmp_path / "standby", flags=flags) as standby,
            standby.client() as client,
            Client(follow.split(",")) as either,
        ):
            wait_equal(client, source)
            either.put("k", "v")
            wait_equal(client, source)


@pytest.mark.long
def test_who_knows_followers_only_is_told_to_name_the_leader(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with Cluster("raftkv", tmp_path, size=2) as cluster:
        cluster.lead(cluster.members[0])
        assert run(["--endpoints", cluster.endpoints[1], "standby", "retire"]) == 1
        assert "name all of its members" in capsys.readouterr().err
        assert standby_command(cluster, "retire") == 0


@pytest.mark.long
def test_a_rehearsal_tells_that_the_primary_s_leader_is_not_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("primary", "standby"):
        (tmp_path / name).mkdir()
    with Cluster("raftkv", tmp_path / "primary", size=2) as primary, primary.client() as source:
        primary.lead(primary.members[0])
        source.put("a", "1")
        flags = ("--follow", primary.endpoints[1])
        with Cluster("raftkv", tmp_path / "standby", flags=flags) as standby:
            with standby.client() as client:
                wait_equal(client, source)
            assert standby_command(standby, "promote", "--dry-run") == 1
            assert "name all of its members" in capsys.readouterr().err
