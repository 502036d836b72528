"""``raftkvctl archive`` and the way back: to a revision and to a time, on both engines."""

from __future__ import annotations

import os
import random
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire.changes.rows import rows_of
from etcdwire.changes.segments import SegmentBuilder, Span, name_segment
from etcdwire.changes.times import TIMES_PATH, TimesRequest, TimesResponse, unpack_moments
from etcdwire.hot import encode_key_value
from kvbackup.repository.planning import Point
from kvbackup.revert.live_history import (
    ALL_KEYS,
    read_changes,
    read_header,
    read_rows,
    told_to_repeat,
)
from kvbackup.revert.states import demand_same, find_past, open_history
from kvbackup.revert.writing import Revert
from kvclient import Client, ClientTLS, KvClientError
from kvclient.archive.chain import find_end
from kvclient.archive.collector import Collector
from kvclient.archive.errors import DivergedError
from kvclient.archive.folder import History, list_spans, write_segment
from kvclient.archive.following import Following
from kvclient.archive.times import format_time
from kvclient.archive.verification import verify
from raftkvctl.__main__ import run
from raftkvctl.cluster.reaching import connect_member
from raftkvctl.options import Options
from tests.integration.daemon.server.disks.test_disk_full import fill
from tests.integration.daemon.snapshot.test_restore import control, run_control
from tests.integration.daemon.snapshot.test_snapshot_form import RESTORED_AS, etcdctl, start
from tests.kit.disks import small_disk
from tests.kit.engines import engine
from tests.kit.servers import SOURCES, Cluster, command_of
from tests.kit.waiting import wait_for

REACH = partial(connect_member, Options((), ClientTLS(), 1, "simple", use_hex=False))


class Writer(threading.Thread):
    """Puts, deletions, transactions and leases, from a seed, while members come and go."""

    def __init__(self, endpoints: list[str]) -> None:
        super().__init__(daemon=True)
        self._endpoints = endpoints
        self._is_over = threading.Event()
        self.count = 0

    def run(self) -> None:
        chance = random.Random(5)
        with Client(self._endpoints, timeout_s=30) as client:
            lease = client.lease_grant(1000).lease_id
            while not self._is_over.is_set():
                try:
                    self._write(client, chance, lease)
                except KvClientError:
                    continue  # its answer was lost with the member
                self.count += 1

    def _write(self, client: Client, chance: random.Random, lease: int) -> None:
        key = b"k/%02d" % chance.randrange(50)
        kind = chance.randrange(4)
        if kind == 0:
            client.delete(key, key + b"5")
        elif kind == 1:
            client.put(key, b"leased", lease=lease)
        elif kind == 2:
            puts = [m.PutRequest(key + b"/%d" % i, b"x" * i) for i in range(5)]
            request = m.TxnRequest(success=[m.RequestOp(request_put=put) for put in puts])
            client.call(b"/etcdserverpb.KV/Txn", request, m.TxnResponse, is_write=True)
        else:
            client.put(key, b"v" * chance.choice((1, 100, 10_000)))

    def write_more(self, count: int) -> None:
        """Wait until so many more writes were acknowledged."""
        wanted = self.count + count
        wait_for(lambda: self.count >= wanted, 20, f"{count} more writes")

    def stop(self) -> None:
        self._is_over.set()
        self.join()


def start_archive(endpoints: list[str], folder: Path, *flags: str) -> subprocess.Popen[str]:
    """An archiver that has begun."""
    process = subprocess.Popen(
        [
            sys.executable, "-m", "raftkvctl", "--endpoints", ",".join(endpoints),
            "archive", str(folder), "--age=1s", *flags,
        ],
        stderr=subprocess.PIPE, text=True, env={"PYTHONPATH": SOURCES},
    )  # fmt: skip
    assert process.stderr is not None
    first = process.stderr.readline()
    assert "Archiving changes from revision" in first, first + process.communicate(timeout=30)[1]
    return process


def stop_archive(process: subprocess.Popen[str]) -> int:
    """The last revision that it says."""
    process.send_signal(signal.SIGINT)
    _, errors = process.communicate(timeout=30)
    assert process.returncode == 130
    assert errors.startswith("Archived up to revision ")
    return int(errors.split()[-1])


def wait_for_another_second() -> None:
    """Times in an archive have whole ones."""
    now = int(time.time())
    wait_for(lambda: int(time.time()) > now, 2, "another second begins")


@dataclass
class Archived:
    """A cluster's snapshot and archive, and the hashes of its history."""

    engine: str
    snapshot: Path
    changes: Path
    first: int = 0
    last: int = 0
    hashes: dict[int, int] = field(default_factory=dict)


@pytest.fixture(scope="module", params=[engine("raftkv"), engine("etcd"), engine("newest")])
def archived(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Archived]:
    directory = tmp_path_factory.mktemp("archived")
    made = Archived(request.param, directory / "snapshot.db", directory / "changes")
    with Cluster(request.param, directory, size=3) as cluster:
        writer = Writer(cluster.endpoints)
        writer.start()
        writer.write_more(50)
        archiving = start_archive(cluster.endpoints, made.changes)
        writer.write_more(100)
        control("--endpoints", cluster.endpoints[1], "snapshot", "save", str(made.snapshot))
        for _ in range(2):  # so that a time lies between two revisions
            writer.write_more(50)
            wait_for_another_second()
        cluster.lead(cluster.members[0])
        cluster.members[0].kill()
        writer.write_more(100)
        stop_archive(archiving)
        writer.write_more(50)  # while nobody archives
        wait_for_another_second()
        archiving = start_archive(cluster.endpoints, made.changes)
        writer.write_more(100)
        writer.stop()
        with cluster.client(cluster.endpoints[1:]) as client:
            made.last = client.put("last", "one")
            wait_for(lambda: list_spans(made.changes)[-1].last >= made.last, 5, "all is kept")
            assert stop_archive(archiving) == made.last
            made.first = int(control("snapshot", "status", str(made.snapshot)).split(", ")[1])
            for revision in range(made.first, made.last + 1, 7):
                made.hashes[revision] = client.hash_kv(revision).hash
            made.hashes[made.last] = client.hash_kv(made.last).hash
        yield made


def replay(archived: Archived, target: Path, *flags: str) -> str:
    files = (str(archived.snapshot), str(target), "--changes", str(archived.changes))
    return control("snapshot", "replay", *files, *flags)


@pytest.mark.long
def test_the_name_of_a_replayed_snapshot_is_synced(
    archived: Archived, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = tmp_path / "new.db"
    synced: list[tuple[int, bool]] = []
    monkeypatch.setattr(
        os, "fsync", lambda one: synced.append((os.fstat(one).st_ino, target.exists()))
    )
    files = (str(archived.snapshot), str(target), "--changes", str(archived.changes))
    assert run(["snapshot", "replay", *files]) == 0
    assert synced[-2:] == [(target.stat().st_ino, False), (tmp_path.stat().st_ino, True)]


def test_every_revision_comes_back_with_its_hash(archived: Archived, tmp_path: Path) -> None:
    revisions = random.Random(1).sample(sorted(archived.hashes), 6)
    for revision in {archived.first, archived.last, *revisions} & archived.hashes.keys():
        target = tmp_path / f"{revision}.db"
        assert f"revision {revision} saved" in replay(
            archived, target, f"--to-revision={revision}"
        )
        found = control("hashkv", str(target))
        assert found.split(", ")[:2] == [str(archived.hashes[revision]), str(revision)]


def test_a_member_starts_on_what_was_restored(archived: Archived, tmp_path: Path) -> None:
    revision = sorted(archived.hashes)[-3]
    if archived.engine == "raftkv":
        words = control(
            "snapshot", "restore", str(archived.snapshot), "--data-dir", str(tmp_path / "m0"),
            "--changes", str(archived.changes), f"--to-revision={revision}", *RESTORED_AS,
        )  # fmt: skip
        assert words == f"Restored up to revision {revision}\n"
    else:
        file = tmp_path / "later.db"
        replay(archived, file, f"--to-revision={revision}")
        etcdctl("snapshot", "restore", str(file), "--data-dir", str(tmp_path / "m0"), *RESTORED_AS)
    engine = "raftkv" if archived.engine == "raftkv" else "etcd"
    process = start(engine, tmp_path / "m0", ["--initial-cluster", "m0=http://127.0.0.1:1"])
    try:
        with Client([process.client_url]) as client:
            assert client.hash_kv(revision).hash == archived.hashes[revision]
            (lease,) = client.lease_list()
            found = client.lease_time_to_live(lease)
            assert found is not None
            assert found.granted_s == 1000
            assert client.put("k", "v") == revision + 1
    finally:
        process.kill()


def test_a_time_gives_the_revision_of_that_time(archived: Archived, tmp_path: Path) -> None:
    history = History(archived.changes, archived.first)
    moments = [moment for segment in history.segments(archived.last) for moment in segment.moments]
    before, after = next(
        (a, b)
        for a, b in pairwise(moments)
        if a.revision >= archived.first and b.second > a.second and not b.is_late
    )
    text = format_time(after.second)
    said = replay(archived, tmp_path / "one.db", "--to-time", text)
    assert f"revision {before.revision} saved" in said
    late = next(b for a, b in pairwise(moments) if b.is_late and b.second > a.second)
    refused = run_control(
        "snapshot", "replay", str(archived.snapshot), str(tmp_path / "no.db"), "--changes",
        str(archived.changes), "--to-time", format_time(late.second),
    )  # fmt: skip
    assert refused.returncode == 128
    assert "were archived late" in refused.stderr


def test_a_missing_segment_is_named_with_the_last_revision(
    archived: Archived, tmp_path: Path
) -> None:
    spans = [span for span in list_spans(archived.changes) if span.first > archived.first]
    lost = spans[0]
    few = tmp_path / "few"
    few.mkdir()
    for path in archived.changes.iterdir():
        if Span(lost.first, lost.last) != _span(path):
            (few / path.name).write_bytes(path.read_bytes())
    whole = run_control("archive", str(archived.changes), "--verify", str(archived.snapshot))
    assert whole.returncode == 0
    assert whole.stdout.splitlines()[-1].endswith(f"reaches the end, {archived.last}")
    broken = run_control("archive", str(few), "--verify", str(archived.snapshot))
    assert broken.returncode == 1
    assert f"missing: {lost.first} to {lost.last}" in broken.stdout
    assert f"is revision {lost.first - 1} of " in broken.stdout
    command = ("snapshot", "replay", str(archived.snapshot), str(tmp_path / "x.db"))
    for flags in ((), (f"--to-revision={archived.last}",)):
        done = run_control(*command, "--changes", str(few), *flags)
        assert done.returncode == 128
        assert f"lacks revisions {lost.first} to {lost.last}" in done.stderr
        assert f"is revision {lost.first - 1} of " in done.stderr
        assert not (tmp_path / "x.db").exists()
    done = run_control(*command, "--changes", str(few), f"--to-revision={lost.first - 1}")
    assert done.returncode == 0


@pytest.mark.long
def test_a_snapshot_does_not_pass_for_the_end_of_an_archive_that_has_stopped(
    archived: Archived, tmp_path: Path
) -> None:
    early, later = tmp_path / "early", tmp_path / "later.db"
    early.mkdir()
    first = list_spans(archived.changes)[0]
    shutil.copy(archived.changes / name_segment(*first), early)
    control(
        "snapshot", "replay", str(archived.snapshot), str(later), f"--changes={archived.changes}"
    )
    said = control("archive", str(early), "--verify", str(later))
    assert f"revision {archived.last}, is later than the end, {first.last}" in said


@pytest.mark.long
def test_a_packed_snapshot_reaches_the_end(archived: Archived, tmp_path: Path) -> None:
    snapshot = archived.snapshot
    packed = shutil.make_archive(str(tmp_path / "packed"), "gztar", snapshot.parent, snapshot.name)
    said = control("archive", str(archived.changes), "--verify", packed)
    assert f"reaches the end, {archived.last}" in said


@pytest.mark.long
def test_a_snapshot_that_a_restore_refuses_does_not_reach_the_end(
    archived: Archived, tmp_path: Path
) -> None:
    rotten, whole = tmp_path / "rotten.db", archived.snapshot.read_bytes()
    rotten.write_bytes(whole[:-40] + bytes([whole[-40] ^ 1]) + whole[-39:])
    done = run_control("archive", str(archived.changes), "--verify", str(rotten))
    assert done.returncode == 1
    assert f"\n{rotten}: the hash does not match" in done.stdout


@pytest.mark.long
def test_a_snapshot_has_the_revision_that_a_restore_raised(tmp_path: Path) -> None:
    before, raised, changes = tmp_path / "before.db", tmp_path / "raised.db", tmp_path / "changes"
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        (member,) = cluster.members
        client.put("a", "1")
        control("--endpoints", member.client_url, "snapshot", "save", str(before))
        cluster.kill()
        shutil.rmtree(tmp_path / member.name)
        control(
            "snapshot", "restore", str(before), "--name=m0", f"--data-dir={tmp_path / 'm0'}",
            f"--initial-cluster=m0={member.peer_url}", "--bump-revision=1000", "--mark-compacted",
            f"--initial-advertise-peer-urls={member.peer_url}",
        )  # fmt: skip
        cluster.start_members()
        archiving = start_archive(cluster.endpoints, changes)
        try:
            control("--endpoints", member.client_url, "snapshot", "save", str(raised))
            client.put("a", "2")
            wait_for(lambda: list_spans(changes), 10, "it is archived")
        finally:
            stop_archive(archiving)
    said = control("archive", str(changes), "--verify", str(raised))
    assert f"{raised}: revision 1002, reaches the end, 1003" in said


def _span(path: Path) -> Span:
    first, last = path.stem.split("-")
    return Span(int(first), int(last))


def knows_times(client: Client) -> bool:
    """Whether a member can tell when its newest revision was made: not in its first two seconds."""
    answer = client.call(TIMES_PATH, TimesRequest(), TimesResponse)
    return not unpack_moments(answer.slots)[-1].is_late


@pytest.mark.long
def test_history_and_revert_reach_behind_a_compaction(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    changes = tmp_path / "changes"
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", cluster.endpoints[0])
        wait_for(lambda: knows_times(client), 5, "the member knows times")
        client.put("app/older", "kept")
        client.put("app/unknown", "from before the archive")
        archiving = start_archive(cluster.endpoints, changes)
        first = client.put("app/colour", "blue")
        gone = client.put("app/gone", "x")
        wait_for(lambda: find_end(list_spans(changes)) >= gone, 10, "the archiver has dated it")
        second = int(time.time())
        wait_for(lambda: int(time.time()) > second, 2, "another second begins")
        client.put("app/colour", "green")
        client.put("app/unknown", "changed")
        client.put("app/new", "y")
        last = client.delete("app/gone", "")
        wait_for(
            lambda: list_spans(changes) and list_spans(changes)[-1].last >= first + 5, 5, "it"
        )
        stop_archive(archiving)
        client.compact(first + 5)
        client.put("app/colour", "red")
        assert last == 1
        assert run(["history", "app/colour", "--changes", str(changes)]) == 0
        shown = [line.partition(" time=")[0] for line in capsys.readouterr().out.splitlines()]
        assert shown == [
            f'{first} PUT "app/colour" "blue"',
            f'{first + 2} PUT "app/colour" "green"',
            f'{first + 6} PUT "app/colour" "red"',
        ]
        assert run(["history", "app/older", "--print-value-only", "--changes", str(changes)]) == 0
        assert capsys.readouterr().out == "kept\n"
        client.delete("app/older")
        back = ["revert", "app/", "--prefix", "--yes", "--changes", str(changes)]
        assert run([*back, "--to-time", format_time(second + 1)]) == 1
        said = capsys.readouterr()
        assert f"To go back to revision {first + 1}: create 2, change 1, delete 1" in said.out
        assert '"app/unknown" is left as it is' in said.err
        assert dict(client.get_prefix("app/")) == {
            b"app/colour": b"blue",
            b"app/gone": b"x",
            b"app/older": b"kept",
            b"app/unknown": b"changed",
        }
        assert run([*back, f"--to-revision={first - 2}"]) == 1
        assert f"begins at revision {first}" in capsys.readouterr().err


@pytest.mark.long
def test_a_revert_from_an_archive_beside_a_writer(tmp_path: Path) -> None:
    """A key is written for the first time in a long time after the archive was read."""
    changes = tmp_path / "changes"
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        archiving = start_archive(cluster.endpoints, changes)
        client.put("app/a", "1")
        revision = client.put("app/b", "1")
        client.put("app/a", "2")
        last = client.put("app/new", "2")
        wait_for(lambda: list_spans(changes) and list_spans(changes)[-1].last == last, 5, "it")
        stop_archive(archiving)
        client.compact(last)
        revert = Revert(
            client, *find_past(client, REACH, changes, Point(0, revision), (b"app/", b"app0"))
        )
        client.put("app/b", "3")
        revert.write(revert.find_changes(b"app/", b"app0"))
        assert dict(client.get_prefix("app/")) == {b"app/a": b"1", b"app/b": b"1"}


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_a_revert_between_random_writes_is_exact(seed: int, tmp_path: Path) -> None:
    """Others write after each of its steps; what they wrote after it had looked stays."""
    chance = random.Random(seed)
    span = b"k/", b"k0"
    changes = tmp_path / "changes"
    changes.mkdir()
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        states: dict[int, dict[bytes, bytes]] = {}

        def note() -> int:
            revision = read_header(client, b"k").revision
            states[revision] = dict(client.get_prefix("k/"))
            return revision

        def write(count: int) -> set[bytes]:
            changed = set()
            for _ in range(count):
                key = b"k/%d" % chance.randrange(12)
                if chance.random() < 0.7:
                    client.put(key, b"%d" % chance.randrange(3))
                elif not client.delete(key):
                    continue
                changed.add(key)
                note()
            return changed

        def keep(last: int) -> None:
            """What an archiver does."""
            first = max(find_end(list_spans(changes)) + 1, 2)
            events = read_changes(client, *ALL_KEYS, first, last)
            builder = SegmentBuilder(client.status().cluster_id)
            builder.add(list(rows_of(events)), 1)
            write_segment(changes, name_segment(first, last), builder.finish({}))

        compacted = 0
        for _ in range(15):
            write(10)
            keep(note())
            if chance.random() < 0.7:
                compacted = chance.choice([one for one in states if one > compacted])
                client.compact(compacted)
            target = chance.choice(list(states))
            write(2)
            past = find_past(client, REACH, changes, Point(0, target), span)
            write(3)
            revert = Revert(client, *past)
            found = revert.find_changes(*span)
            later = write(1)
            before = states[max(states)]
            revert.write(found)
            after = states[note()]
            for key in before.keys() | after.keys() | states[target].keys():
                assert after.get(key) == (before if key in later else states[target]).get(key)


@pytest.mark.long
def test_an_archive_may_grow_while_it_is_read(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    changes = tmp_path / "changes"
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        archiving = start_archive(cluster.endpoints, changes)

        def archive(value: str) -> None:
            last = client.put("k", value)
            wait_for(lambda: find_end(list_spans(changes)) == last, 5, "it is archived")

        archive("1")
        history = open_history(changes)
        archive("2")
        demand_same(client, history, changes, read_header(client, b"k"), 0, (b"k", b""))
        stop_archive(archiving)

        client.compact(client.put("k", "3"))
        command = ["--endpoints", cluster.endpoints[0], "history", "k", "--changes", str(changes)]
        assert run(command) == 1
        assert "If an archiver runs, try again" in capsys.readouterr().err
        with pytest.raises(KvClientError, match="run the command again"), told_to_repeat():
            read_rows(client, [b"k"], history.last_revision)


@pytest.mark.long
@pytest.mark.parametrize("deleted", ["xy", "xyk"])
def test_an_archive_of_another_cluster_is_good_only_for_one_that_took_over(
    deleted: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    changes = tmp_path / "changes"
    with ExitStack() as stack:

        def make(name: str, *flags: str) -> tuple[str, Client]:
            (tmp_path / name).mkdir()
            cluster = stack.enter_context(Cluster("raftkv", tmp_path / name, flags=flags))
            return cluster.endpoints[0], stack.enter_context(cluster.client())

        url, client = make("primary")
        archiving = start_archive([url], changes)
        revision = client.put("k", "1")
        last = client.put("k", "2")
        wait_for(lambda: list_spans(changes) and list_spans(changes)[-1].last == last, 5, "it")
        for key in deleted:  # the last segment has a deletion only
            last = client.put(key, "") + 1
            client.delete(key)
            wait_for(lambda end=last: list_spans(changes)[-1].last == end, 5, "it")
        stop_archive(archiving)
        standby_url, standby = make("standby", "--follow", url)
        wait_for(lambda: run(["--endpoints", standby_url, "standby", "promote"]) == 0, 20, "it")
        other_url, other = make("other")
        for there in (standby, other):
            while there.put("k", "3") < last + 2:
                pass
        words = ["--changes", str(changes)]
        for address, there, value in ((standby_url, standby, b"1"), (other_url, other, b"3")):
            there.compact(last)
            monkeypatch.setenv("ETCDCTL_ENDPOINTS", address)
            capsys.readouterr()
            codes = (
                run(["history", "k", *words]),
                run(["revert", "k", "--yes", f"--to-revision={revision}", *words]),
            )
            assert codes == ((0, 0) if there is standby else (1, 1))
            assert there.get("k") == value
        assert f"does not have its revision {last}" in capsys.readouterr().err


@pytest.mark.long
@pytest.mark.parametrize("engine", ["raftkv", "etcd"])
def test_an_archive_from_before_a_restore_is_refused(
    engine: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The cluster has its former ID and more revisions than the archive."""
    if not command_of(engine):
        pytest.skip(f"the engine {engine} is not installed here")
    changes = tmp_path / "changes"
    with Cluster(engine, tmp_path) as cluster, cluster.client() as client:
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", cluster.endpoints[0])
        archiving = start_archive(cluster.endpoints, changes)
        revision = client.put("k", "old")
        last = client.put("k", "older")
        wait_for(lambda: list_spans(changes) and list_spans(changes)[-1].last == last, 5, "it")
        stop_archive(archiving)
        former = client.status().cluster_id
        cluster.kill()
        shutil.rmtree(tmp_path / "m0")
        cluster.start_members()
        for i in range(last + 2):
            client.put("k", f"new {i}")
        client.compact(last)
        assert client.status().cluster_id == former
        words = ["--changes", str(changes)]
        assert run(["history", "k", *words]) == 1
        assert run(["revert", "k", "--yes", f"--to-revision={revision - 1}", *words]) == 1
        assert run(["revert", "k", "--yes", f"--to-revision={revision}", *words]) == 1
        assert client.get("k") == f"new {last + 1}".encode()
    assert capsys.readouterr().err.count("is of this cluster before it was restored") == 3


@pytest.mark.long
def test_a_full_disk_is_waited_for(tmp_path: Path) -> None:
    metrics = tmp_path / "archive.prom"
    with (
        small_disk(tmp_path / "disk") as disk,
        Cluster("raftkv", tmp_path) as cluster,
        cluster.client() as client,
    ):
        client.put("a", "1")
        archiving = start_archive(cluster.endpoints, disk, f"--metrics-file={metrics}")
        filler = fill(disk)
        revision = client.put("b", "x" * 100_000)
        assert archiving.stderr is not None
        assert "archiving goes on when there is room" in archiving.stderr.readline()
        client.put("c", "1")
        filler.unlink()
        assert "archiving goes on" in archiving.stderr.readline()
        last = client.put("d", "1")
        wait_for(lambda: f"raftkv_archive_revision {last}\n" in metrics.read_text(), 20, "all")
        assert "\nraftkv_archive_timestamp_seconds " in metrics.read_text()
        assert stop_archive(archiving) == last
        assert verify(disk).runs == (Span(revision, last),)


@pytest.mark.long
def test_archiving_goes_on_when_its_messages_cannot_be_written(tmp_path: Path) -> None:
    changes = tmp_path / "changes"
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        archiving = start_archive(cluster.endpoints, changes)
        try:
            assert archiving.stderr is not None
            archiving.stderr.close()
            archiving.send_signal(signal.SIGSTOP)
            client.compact(max(client.put("a", value) for value in "123"))
            cluster.kill()  # its memory still has what was compacted
            cluster.start_members()
            last = client.put("b", "1")
            archiving.send_signal(signal.SIGCONT)
            wait_for(lambda: find_end(list_spans(changes)) == last, 20, "it is behind the gap")
        finally:
            archiving.kill()
            archiving.wait()


@pytest.mark.long
def test_metrics_that_cannot_be_written_are_reported_once(tmp_path: Path) -> None:
    changes, metrics = tmp_path / "changes", tmp_path / "missing/archive.prom"
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        archiving = start_archive(cluster.endpoints, changes, f"--metrics-file={metrics}")
        for count in (1, 2):
            client.put("a", "1")
            wait_for(lambda count=count: len(list_spans(changes)) == count, 20, "it is kept")
        metrics.parent.mkdir()
        wait_for(metrics.exists, 20, "the metrics are written")
        archiving.terminate()
        assert archiving.communicate(timeout=30)[1].count(f"cannot write {metrics}") == 1


@pytest.mark.long
def test_the_metrics_show_a_gap(tmp_path: Path) -> None:
    changes, metrics = tmp_path / "changes", tmp_path / "archive.prom"
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:

        def archive_one() -> int:
            """Archive one more change; return what the metrics then call the first."""
            archiving = start_archive(cluster.endpoints, changes, f"--metrics-file={metrics}")
            line = f"raftkv_archive_revision {client.put('a', '1')}\n"
            wait_for(lambda: metrics.exists() and line in metrics.read_text(), 20, "it is kept")
            archiving.terminate()
            archiving.communicate(timeout=30)
            return int(metrics.read_text().split("\nraftkv_archive_first_revision ")[1].split()[0])

        assert [archive_one(), archive_one()] == [2, 2]
        client.put("b", "1")
        compacted = client.put("b", "2")
        client.compact(compacted)
        cluster.kill()  # its memory still has what was compacted
        cluster.start_members()
        assert [archive_one(), archive_one()] == [compacted + 1, compacted + 1]


@pytest.mark.long
def test_all_is_kept_when_the_whole_cluster_is_lost(tmp_path: Path) -> None:
    changes = tmp_path / "changes"
    changes.mkdir()
    with (
        Cluster("raftkv", tmp_path, size=3) as cluster,
        Client(cluster.endpoints, timeout_s=3) as client,
    ):
        collector = Collector(client.put("k", "0") + 1)
        following = Following(client, collector, partial(write_segment, changes), print)
        thread = threading.Thread(target=following.run)
        thread.start()
        with cluster.client() as writer:
            lease = writer.lease_grant(7200).lease_id
            last = writer.put("leased", "1", lease=lease)
        wait_for(lambda: collector.next_revision > last, 10, "the change is there")
        wait_for(
            lambda: collector.wait_s is not None and not collector.list_new_leases(),
            10,
            "how long its lease is, before the segment ends",
        )
        cluster.kill()
        wait_for(lambda: list_spans(changes), 60, "a segment is there")
        following.stop()
        thread.join()
    history = History(changes, last - 1)
    assert len(list(history.rows(last))) == 1
    assert history.leases == {lease: 7200}


@pytest.mark.long
@pytest.mark.parametrize("engine", ["raftkv", "etcd"])
def test_a_cluster_that_lost_changes_is_noticed_at_once(engine: str, tmp_path: Path) -> None:
    """Who only waits for the next revision hears nothing until the cluster has got there again."""
    if not command_of(engine):
        pytest.skip(f"the engine {engine} is not installed here")
    with Cluster(engine, tmp_path) as cluster, cluster.client() as client:
        collector = Collector(client.put("k", "0") + 1, age_s=60)
        following = Following(client, collector, lambda *_: None, print)
        with ThreadPoolExecutor() as pool, cluster.client() as writer:
            running = pool.submit(following.run)
            last = writer.put("k", "1")
            wait_for(lambda: collector.next_revision > last, 10, "the change is there")
            cluster.kill()
            shutil.rmtree(tmp_path / "m0")
            cluster.start_members()
            try:
                assert isinstance(running.exception(20), DivergedError)
            finally:
                following.stop()


@pytest.mark.long
def test_the_raft_leader_is_left_alone(tmp_path: Path) -> None:
    kept: list[str] = []
    with Cluster("raftkv", tmp_path, size=3) as cluster, cluster.client() as client:
        cluster.lead(cluster.members[0])
        collector = Collector(client.put("k", "0") + 1, age_s=0.1)
        following = Following(client, collector, lambda name, _: kept.append(name), print)
        thread = threading.Thread(target=following.run)
        thread.start()
        with cluster.client() as writer:
            wait_for(lambda: writer.put("k", "1") and kept, 10, "a segment is there")
        following.stop()
        thread.join()
        status = client.status()
        assert status.member_id != status.leader_id


@pytest.mark.long
def test_no_snapshot_reaches_the_end_across_two_histories(tmp_path: Path) -> None:
    """Somebody has merged the folders of two lives of a cluster."""
    snapshot, later, merged = tmp_path / "first.db", tmp_path / "later.db", tmp_path / "merged"
    merged.mkdir()
    with Cluster("raftkv", tmp_path) as cluster:
        for life, kept in (("one", (2, 3)), ("two", (4,))):
            changes = tmp_path / life
            archiving = start_archive(cluster.endpoints, changes)
            try:
                with cluster.client() as client:
                    for revision in (2, 3, 4):
                        client.put("k", life)
                        file = changes / name_segment(revision, revision)
                        wait_for(file.exists, 10, "it is archived")
                        if revision in kept:
                            shutil.copy(file, merged)
                        if (life, revision) in (("one", 2), ("two", 4)):
                            target = snapshot if life == "one" else later
                            control(
                                "--endpoints", *cluster.endpoints, "snapshot", "save", str(target)
                            )
            finally:
                stop_archive(archiving)
            cluster.kill()
            shutil.rmtree(tmp_path / "m0")
            cluster.start_members()
    done = run_control("archive", str(merged), "--verify", str(snapshot), str(later))
    assert done.returncode == 1
    assert f"{snapshot}: {merged / name_segment(4, 4)} has another revision 3" in done.stdout
    assert f"{later}: revision 4, reaches the end, 4" in done.stdout


@pytest.mark.long
def test_a_snapshot_is_followed_on_its_own_way_through_overlapping_segments(
    tmp_path: Path,
) -> None:
    """The way from the folder's beginning passes the segment of the other history by."""
    snapshot, changes = tmp_path / "third.db", tmp_path / "changes"
    changes.mkdir()
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        for _ in (2, 3):
            client.put("k", "same")
        control("--endpoints", *cluster.endpoints, "snapshot", "save", str(snapshot))
    for first, last, life in ((2, 4, b"one"), (5, 7, b"one"), (3, 5, b"two")):
        builder = SegmentBuilder(1)
        for at in range(first, last + 1):
            row = encode_key_value(b"k", 2, at, at - 1, life if at > 3 else b"same", 0)
            builder.add([(at << 21, row)], at)
        (changes / name_segment(first, last)).write_bytes(builder.finish({}))
    done = run_control("archive", str(changes), "--verify", str(snapshot))
    assert "has another revision 5" in done.stdout
    assert done.returncode == 1
