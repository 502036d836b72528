"""``raftkvctl history`` and ``revert`` on real servers: raftkvd, and etcd where there is one."""

from __future__ import annotations

import base64
import json
import re
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from kvclient import Client, KvClientError
from kvclient.archive.times import format_time, parse_time
from raftkv.server.samples.times import OFF_S
from raftkvctl.__main__ import run
from tests.kit.engines import engine
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

Output = pytest.CaptureFixture[str]


@pytest.fixture(scope="module", params=[engine("raftkv"), engine("etcd"), engine("newest")])
def cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    with Cluster(request.param, tmp_path_factory.mktemp("undo")) as made:
        yield made


@pytest.fixture
def client(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", cluster.endpoints[0])
    with cluster.client() as made:
        yield made


@dataclass
class Terminal:
    """Where somebody types an answer, after something else has happened."""

    answer: str
    wait: Callable[[], None] = lambda: None

    def isatty(self) -> bool:
        return True

    def readline(self) -> str:
        self.wait()
        return self.answer


def read_lines(capsys: Output) -> list[str]:
    """What was printed, but for the times that raftkvd knows."""
    return [
        re.sub(r" (time|before)=\S+$", "", one) for one in capsys.readouterr().out.splitlines()
    ]


def state_of(client: Client, prefix: str) -> dict[bytes, bytes]:
    return dict(client.get_prefix(prefix))


def test_history_shows_every_revision_that_is_left(client: Client, capsys: Output) -> None:
    client.put("h/other", "x")
    first = client.put("h/a", "1")
    client.put("h/b", "y")
    lease = client.lease_grant(600).lease_id
    second = client.put("h/a", 'two "words"\n', lease=lease)
    client.delete("h/a")
    assert run(["history", "h/a"]) == 0
    lines = [
        f'{first} PUT "h/a" "1"',
        rf'{second} PUT "h/a" "two \"words\"\n" lease={lease:016x}',
        f'{second + 1} DELETE "h/a"',
    ]
    assert read_lines(capsys) == lines
    assert run(["history", "h/a", "--limit=2"]) == 0
    assert read_lines(capsys) == lines[1:]
    assert run(["history", "h/a", "--print-value-only"]) == 0
    assert capsys.readouterr().out == '1\ntwo "words"\n\n'
    assert run(["history", "h/", "--prefix", "-w", "json"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert found["header"]["revision"] == second + 1
    keys = [base64.b64decode(event["kv"]["key"]) for event in found["events"]]
    assert keys == [b"h/other", b"h/a", b"h/b", b"h/a", b"h/a"]
    assert found["events"][-1] == {
        "type": 1,
        "kv": {"key": "aC9h", "mod_revision": second + 1},
    }
    assert run(["history", "h/a", "-w", "fields"]) == 0
    fields = capsys.readouterr().out
    assert fields.count('"Type" : PUT') == 2
    assert f'"ModRevision" : {second + 1}' in fields


def test_history_says_what_was_compacted(client: Client, capsys: Output) -> None:
    client.put("c/gone", "1")
    client.delete("c/gone")
    client.put("c/a", "1")
    kept = client.put("c/a", "2")
    compacted = client.put("c/b", "1")
    client.compact(compacted)
    last = client.put("c/a", "3")
    assert run(["history", "c/", "--prefix"]) == 0
    output = capsys.readouterr()
    assert [line.split(" ")[:4] for line in output.out.splitlines()] == [
        [str(kept), "PUT", '"c/a"', '"2"'],
        [str(compacted), "PUT", '"c/b"', '"1"'],
        [str(last), "PUT", '"c/a"', '"3"'],
    ]
    assert f"Revisions before {compacted} are compacted" in output.err
    assert run(["revert", "c/a", "--to-revision", str(kept), "--yes"]) == 1
    errors = capsys.readouterr().err
    assert f"revision {kept} is compacted: the oldest that can be used is {compacted}" in errors
    assert client.get("c/a") == b"3"


def test_a_revert_and_the_way_back(client: Client, capsys: Output) -> None:
    lease = client.lease_grant(600).lease_id
    for number in range(300):  # more than two transactions
        client.put(f"r/{number:03}", f"old {number}", lease=lease if number == 7 else 0)
    revision = client.put("r/same", "value")
    old = state_of(client, "r/")
    client.put("r/same", "another")
    client.put("r/same", "value")
    client.delete("r/000", "r/100")
    for number in range(100, 250):
        client.put(f"r/{number}", "new")
    later = client.put("r/new", "1")
    new = state_of(client, "r/")

    back = ["revert", "r/", "--prefix", "--to-revision", str(revision)]
    assert run([*back, "--dry-run"]) == 0
    wanted = (
        f"To go back to revision {revision}: create 100, change 150, delete 1 (-v lists them)\n"
    )
    assert capsys.readouterr().out == wanted
    assert run(back) == 128, "there is no terminal"
    assert state_of(client, "r/") == new

    assert run([*back, "--yes"]) == 0
    assert state_of(client, "r/") == old
    left = client.lease_time_to_live(lease, keys=True)
    assert left is not None
    assert left.keys == (b"r/007",)
    capsys.readouterr()
    assert run([*back, "--yes"]) == 0
    assert "create 0, change 0, delete 0" in capsys.readouterr().out

    assert run([*back[:-1], str(later), "--yes", "--max-txn-ops=50"]) == 0
    assert state_of(client, "r/") == new


def test_a_revert_asks_first(
    client: Client, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    revision = client.put("a/k", "1")
    client.put("a/k", "2")
    client.put("a/kk", "2")
    words = ["revert", "a/k", "--to-revision", str(revision)]
    for answer in ("n\n", "\n", ""):
        monkeypatch.setattr("sys.stdin", Terminal(answer))
        assert run(words) == 1
        assert client.get("a/k") == b"2"
    capsys.readouterr()
    monkeypatch.setattr("sys.stdin", Terminal("y\n"))
    assert run(words) == 0
    assert capsys.readouterr().out.startswith('change "a/k"\n')
    assert (client.get("a/k"), client.get("a/kk")) == (b"1", b"2")
    assert run([*words[:-1], "1000000", "--yes"]) == 128
    assert "revision 1000000 is in the future" in capsys.readouterr().err


@pytest.mark.long
def test_a_key_whose_lease_has_ended_is_left_unless_it_may_do_without(
    client: Client, capsys: Output
) -> None:
    lease = client.lease_grant(600).lease_id
    client.put("l/leased", "1", lease=lease)
    revision = client.put("l/free", "1")
    client.lease_revoke(lease)
    client.put("l/free", "2")
    words = ["revert", "l/", "--prefix", "--to-revision", str(revision), "--yes"]
    assert run(words) == 1
    assert state_of(client, "l/") == {b"l/free": b"1"}
    assert f'"l/leased" is left as it is: its lease {lease:016x}' in capsys.readouterr().err
    assert run([*words, "--ignore-lease"]) == 0
    assert state_of(client, "l/") == {b"l/free": b"1", b"l/leased": b"1"}


@pytest.mark.long
def test_what_others_write_during_a_revert_stays(
    cluster: Cluster, client: Client, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Writers begin after the comparison, and go on until the revert is over."""
    keys = [f"w/{number:04}" for number in range(1000)]
    for key in keys:
        client.put(key, "old")
    revision = client.put("w/last", "old")
    for key in keys:
        client.put(key, "new")
    is_over = threading.Event()
    written: dict[str, str] = {}

    def write(own: list[str]) -> None:
        with cluster.client() as writer:
            for number, key in enumerate(own * 1000):
                writer.put(key, str(number))
                written[key] = str(number)
                has_begun.release()
                if is_over.is_set():
                    return

    has_begun = threading.Semaphore(0)
    writers = [threading.Thread(target=write, args=(keys[i::20],)) for i in range(2)]

    def let_writers_begin() -> None:
        for writer in writers:
            writer.start()
        for _ in range(10):
            assert has_begun.acquire(timeout=10)

    monkeypatch.setattr("sys.stdin", Terminal("y\n", let_writers_begin))
    try:
        code = run(["revert", "w/", "--prefix", "--to-revision", str(revision)])
    finally:
        is_over.set()
        for writer in writers:
            writer.join()
    assert code == 1, "some were left"
    assert "is left as it is: it was changed meanwhile" in capsys.readouterr().err
    wanted = {key.encode(): written.get(key, "old").encode() for key in keys}
    assert state_of(client, "w/") == {**wanted, b"w/last": b"old"}


@pytest.mark.long
def test_back_to_a_time_that_other_members_know(
    tmp_path: Path, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The member that is asked was away when the key was written."""

    def let_pass(seconds: int) -> int:
        """Until that many more have begun; the one in the middle."""
        now = int(time.time())
        wait_for(lambda: time.time() >= now + seconds, seconds + 5, "the time has come")
        return now + seconds // 2 + 1

    with Cluster("raftkv", tmp_path, 3) as cluster:
        away, *_ = cluster.members
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", away.client_url)
        cluster.lead(cluster.members[1])  # nobody knows the times of an election
        with cluster.client() as client:
            client.put("t/a", "0")
            away.kill()
            let_pass(2)  # the others know of the time before
            began = int(time.time() - OFF_S)
            first = client.put("t/a", "1")
            between = let_pass(6)
            second = client.put("t/a", "2")
            let_pass(2)
            away.start()
            cluster.wait_healthy()
            assert run(["history", "t/a"]) == 0
            found = re.findall(r"^(\d+) PUT .* time=(\S+)$", capsys.readouterr().out, re.MULTILINE)
            times = {int(revision): parse_time(text) for revision, text in found}
            assert times.keys() >= {first, second}
            assert began <= times[first] < between <= times[second] <= time.time()
            back = ["revert", "t/a", "--yes", "--to-time"]
            assert run([*back, format_time(between)]) == 0
            assert client.get("t/a") == b"1"
            assert run([*back, format_time(began - 86400)]) == 1
            assert "since when m" in capsys.readouterr().err


@pytest.mark.long
def test_a_time_is_exact_although_the_leader_was_frozen(tmp_path: Path, capsys: Output) -> None:
    """Others go on writing while it stands still, and it is the one that is asked afterwards."""
    writes: dict[int, tuple[float, float]] = {}
    """By revision: when it was sent, and when it was acknowledged."""
    with Cluster("raftkv", tmp_path, 3) as cluster:
        frozen, *_ = cluster.members
        cluster.lead(frozen)
        assert frozen.process is not None
        with Client(cluster.endpoints[1:], timeout_s=1) as client:

            def write_for(seconds: int) -> None:
                until_s = time.time() + seconds

                def write() -> bool:
                    sent_s = time.time()
                    with suppress(KvClientError):
                        revision = client.put("t", "1")
                        writes[revision] = sent_s, time.time()
                    return sent_s > until_s

                wait_for(write, seconds + 5, "the time has come")

            write_for(3)
            began = int(time.time())
            frozen.process.send_signal(signal.SIGSTOP)
            write_for(6)
            frozen.process.send_signal(signal.SIGCONT)
            write_for(3)
        told = 0
        for second in range(began, int(time.time()) - 1):
            back = ["revert", "t", "--dry-run", "--to-time", format_time(second)]
            code = run(["--endpoints", frozen.client_url, *back])
            said = capsys.readouterr()
            if code:
                assert "name a revision" in said.err
                continue
            told += 1
            revision = int(re.findall(r"back to revision (\d+)", said.out)[0])
            for made, (sent_s, done_s) in writes.items():
                assert sent_s < second + OFF_S if made <= revision else done_s > second - OFF_S
        assert told >= 3


@pytest.mark.long
@pytest.mark.parametrize("engine", [engine("raftkv"), engine("etcd"), engine("newest")])
def test_a_cluster_without_any_change_has_no_history(
    engine: str, tmp_path: Path, capsys: Output
) -> None:
    with Cluster(engine, tmp_path) as empty:
        assert run(["--endpoints", empty.endpoints[0], "history", "a"]) == 0
    assert not capsys.readouterr().out


@pytest.mark.long
@pytest.mark.parametrize("kind", [engine("raftkv"), engine("etcd"), engine("newest")])
def test_what_is_too_large_keeps_no_other_key_from_going_back(
    kind: str, tmp_path: Path, capsys: Output
) -> None:
    flags = ("--max-request-bytes=20000",)
    with Cluster(kind, tmp_path, flags=flags) as cluster, cluster.client() as client:
        client.put("a" * 3000, "x" * 15_000)
        last = [client.put(f"b{number}", "x" * 9000) for number in range(100)][-1]
        before = state_of(client, "b")
        client.delete_prefix("")
        words = ["revert", "", "--prefix", f"--to-revision={last}", "--yes"]
        assert run(["--endpoints", cluster.endpoints[0], *words]) == 1
        assert "larger than --max-request-bytes" in capsys.readouterr().err
        assert state_of(client, "") == before


@pytest.mark.long
@pytest.mark.parametrize("kind", [engine("raftkv"), engine("etcd"), engine("newest")])
@pytest.mark.parametrize("limit", ["--max-txn-ops=7", "--max-request-bytes=20000"])
def test_a_server_s_limits_keep_nothing_from_being_read(
    kind: str, limit: str, tmp_path: Path, capsys: Output
) -> None:
    with Cluster(kind, tmp_path, flags=(limit,)) as cluster, cluster.client() as client:
        last = [client.put(f"{number:01000}", "old") for number in range(50)][-1]
        before = state_of(client, "")
        client.compact(last)
        client.delete_prefix("")
        words = ["--endpoints", cluster.endpoints[0]]
        assert run([*words, "history", "", "--prefix"]) == 0
        assert len(read_lines(capsys)) == 100
        assert run([*words, "revert", "", "--prefix", f"--to-revision={last}", "--yes"]) == 0
        assert state_of(client, "") == before
