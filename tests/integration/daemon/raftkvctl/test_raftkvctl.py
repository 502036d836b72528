"""raftkvctl's commands that go on or take long: watches, mirrors, checks, copies of a directory."""

from __future__ import annotations

import io
import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from kvclient import Client
from raftkvctl import options
from raftkvctl.cluster import checks
from tests.kit.servers import SOURCES, Cluster, command_of, free_ports
from tests.kit.switchboard import Switchboard
from tests.kit.waiting import wait_for

ENGINES = [
    pytest.param("raftkv"),
    pytest.param(
        "etcd", marks=pytest.mark.skipif(command_of("etcd") is None, reason="etcd is not here")
    ),
]


@pytest.fixture(scope="module", params=ENGINES)
def cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    with Cluster(request.param, tmp_path_factory.mktemp("ctl")) as made:
        yield made


def environment(endpoint: str, mode: str = "3", **more: str) -> dict[str, str]:
    kept = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
    own = {"ETCDCTL_API": mode, "ETCDCTL_ENDPOINTS": endpoint, "PYTHONPATH": SOURCES}
    return {**kept, **own, **more}


@dataclass
class Running:
    """A raftkvctl that goes on, and what it has printed."""

    process: subprocess.Popen[str]
    lines: list[str] = field(default_factory=list)
    reader: threading.Thread | None = None

    def read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self.lines.append(line.rstrip("\n"))

    def shows(self, *wanted: str) -> None:
        wait_for(lambda: all(w in self.lines for w in wanted), 15, f"{wanted} in {self.lines}")

    def type(self, line: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(line + "\n")
        self.process.stdin.flush()

    def end(self) -> int:
        self.process.terminate()
        code = self.process.wait(10)
        assert self.reader is not None
        self.reader.join()
        return code


@pytest.fixture
def running() -> Iterator[list[Running]]:
    started: list[Running] = []
    yield started
    for one in started:
        one.process.kill()
        one.process.wait(10)
        if one.reader is not None:
            one.reader.join()
        for pipe in (one.process.stdin, one.process.stdout):
            assert pipe is not None
            pipe.close()


def start(started: list[Running], env: dict[str, str], *words: str) -> Running:
    process = subprocess.Popen(
        [sys.executable, "-m", "raftkvctl", *words],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=env,
    )  # fmt: skip
    one = Running(process)
    one.reader = threading.Thread(target=one.read)
    one.reader.start()
    started.append(one)
    return one


def test_watch_runs_a_command_for_each_event(cluster: Cluster, running: list[Running]) -> None:
    with cluster.client() as client:
        revision = client.put(b"exec/a", b'x"y')
        client.put(b"exec/a", b"2")
        client.delete(b"exec/a")
    script = 'echo "$ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY $ETCD_WATCH_VALUE"'
    one = start(
        running, environment(cluster.endpoints[0]), "watch", f"--rev={revision}", "exec/a", "--",
        "sh", "-c", script,
    )  # fmt: skip
    one.shows(r'"PUT" "exec/a" "x\"y"', '"PUT" "exec/a" "2"', '"DELETE" "exec/a" ""')


@pytest.mark.long
def test_watch_ends_when_its_command_fails(cluster: Cluster, running: list[Running]) -> None:
    with cluster.client() as client:
        revision = client.put(b"fail/a", b"1")
    one = start(
        running, environment(cluster.endpoints[0], ETCDCTL_WATCH_KEY="fail/a"), "watch",
        f"--rev={revision}", "--", "sh", "-c", "exit 3",
    )  # fmt: skip
    assert one.process.wait(15) == 1
    one.shows('command ["sh" "-c" "exit 3"] error (exit status 3)')


@pytest.mark.long
def test_watches_are_typed_and_progress_is_asked_for(
    cluster: Cluster, running: list[Running]
) -> None:
    with cluster.client() as client:
        first = client.put(b"typed/a", b"1")
        one = start(running, environment(cluster.endpoints[0]), "watch", "-i")
        one.type(f"watch typed/a --rev={first} --prev-kv")
        one.shows("typed/a", "1")
        one.type("nonsense")
        one.shows("Invalid command nonsense (only support watch)")
        one.type("progress")
        one.shows(f"progress notify: {first}")
        one.type(f"watch --prefix typed/b --rev={first} -- echo seen")
        client.put(b"typed/bb", b"2")
        one.shows("typed/bb", "2", "seen")  # first: a command may write into another watch's line
        client.put(b"typed/a", b"3")
        one.shows("3")
    assert one.process.stdin is not None
    one.process.stdin.close()
    assert one.process.wait(10) == 3


def test_watch_of_what_is_compacted_ends_with_code_5(
    cluster: Cluster, running: list[Running]
) -> None:
    with cluster.client() as client:
        revision = client.put(b"old/a", b"1")
        client.put(b"old/a", b"2")
        client.compact(revision + 1)
    one = start(
        running, environment(cluster.endpoints[0]), "watch", "old/a", f"--rev={revision}", "-w",
        "json",
    )  # fmt: skip
    assert one.process.wait(15) == 5
    one.shows(
        "watch was canceled (etcdserver: mvcc: required revision has been compacted)",
        "Error: watch is canceled by the server",
    )
    assert any(f'"CompactRevision":{revision + 1},"Canceled":true' in line for line in one.lines)


@pytest.mark.long
def test_make_mirror_copies_and_follows(
    cluster: Cluster, running: list[Running], tmp_path: Path
) -> None:
    with Cluster("raftkv", tmp_path) as other, cluster.client() as source:
        for number in range(1100):  # more than one page
            source.put(b"mirrored/%04d" % number, b"%d" % number)
        source.put(b"elsewhere", b"x")
        start(
            running, environment(cluster.endpoints[0]), "make-mirror", "--prefix=mirrored/",
            "--dest-prefix=copy/", other.endpoints[0],
        )  # fmt: skip
        with other.client() as target:
            wait_for(lambda: len(target.get_prefix(b"copy/")) == 1100, 30, "the copy")
            source.delete(b"mirrored/0000")
            source.put(b"mirrored/new", b"1")
            source.put(b"mirrored/new", b"2")
            wait_for(lambda: target.get(b"copy/new") == b"2", 10, "what followed")
            assert target.get(b"copy/0000") is None
            assert target.get(b"elsewhere") is None


@pytest.mark.long
def test_make_mirror_outlasts_an_outage_and_repeats_no_write(
    cluster: Cluster, running: list[Running], tmp_path: Path
) -> None:
    with (
        Cluster("raftkv", tmp_path) as other,
        cluster.client() as source,
        other.client() as target,
    ):
        env, (member,) = environment(cluster.endpoints[0]), other.members
        words = "make-mirror", "--prefix=outage/"
        source.put("outage/a", "1")
        one = start(running, env, *words, member.client_url)
        wait_for(lambda: target.get("outage/a"), 15, "the copy")
        member.stop()
        source.delete("outage/a")
        one.shows("The mirror waits until it answers.")
        member.start()
        wait_for(lambda: target.get("outage/a") is None, 30, "the deletion")
        one.end()
        first = source.put("outage/b", "1")
        lost = source.put("outage/b", "lost")
        with Switchboard(member.client_url) as board:
            board.switch(member.client_url, lambda data: b"lost" in data)
            one = start(running, env, *words, f"--rev={first}", board.url)
            assert one.process.wait(20) == 1
        one.shows(f"To go on from here, add --rev={lost}")
        assert target.get("outage/b") == b"1"


@pytest.mark.long
def test_check_perf_writes_judges_and_cleans_up(
    cluster: Cluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(checks._PERF, "s", checks.PerfLoad(20, 3, 1))
    arguments = options.argparse.Namespace(
        load="small", prefix="/perf/", auto_compact=True, auto_defrag=True
    )
    chosen = options.Options((cluster.endpoints[0],), options.ClientTLS(), 5.0, "simple", False)
    code = checks._perf(chosen, arguments)
    text = capsys.readouterr().out
    assert code == (0 if text.endswith("PASS\n") else 1)
    assert "Throughput" in text
    assert "Slowest request" in text
    assert "Compacted with revision" in text
    assert "Defragmented" in text
    with cluster.client() as client:
        assert client.get_prefix(b"/perf/") == []
        client.put(b"/perf/left", b"x")
        assert checks._perf(chosen, arguments) == 3
        client.delete(b"/perf/left")


@pytest.mark.long
def test_check_datascale_tells_the_memory_used(
    cluster: Cluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(checks._SCALE, "s", checks.ScaleLoad(50, 3))
    arguments = options.argparse.Namespace(
        load="s", prefix="/scale/", auto_compact=False, auto_defrag=False
    )
    chosen = options.Options((cluster.endpoints[0],), options.ClientTLS(), 5.0, "simple", False)
    assert checks._datascale(chosen, arguments) == 0
    assert "PASS: Approximate system memory used" in capsys.readouterr().out


@pytest.mark.long
@pytest.mark.parametrize("typed", ["perf", "datascale --load=l"])
def test_an_interrupted_check_deletes_its_keys_and_no_history(
    cluster: Cluster, running: list[Running], typed: str
) -> None:
    former = signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell may ignore it
    words = ["check", *typed.split(), "--prefix=/left/", "--auto-compact"]
    one = start(running, environment(cluster.endpoints[0]), *words)
    signal.signal(signal.SIGINT, former)
    with cluster.client() as client:
        wait_for(lambda: client.get_prefix("/left/"), 30, "the first keys")
        compacted = client.hash_kv().compact_revision
        one.process.send_signal(signal.SIGINT)
        assert one.process.wait(60) == 130
        assert client.get_prefix("/left/") == []
        assert client.hash_kv().compact_revision == compacted


@pytest.mark.long
def test_marks_of_a_slow_cluster() -> None:
    load = checks.PerfLoad(10, 1, 1)
    slow = checks.Report([0.6] * 5, elapsed_s=1.0)
    slow.errors["no leader"] += 1
    output = io.StringIO()
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(sys, "stdout", output)
        assert checks.judge(slow, load) == 1
    assert output.getvalue().splitlines() == [
        "FAIL: too many errors",
        "FAIL: ERROR(no leader) -> 1",
        "FAIL: Throughput too low: 6 writes/s",
        "Slowest request took too long: 0.600000s",
        "PASS: Stddev is 0.000000s",
        "FAIL",
    ]


@pytest.mark.long
def test_exec_watch_of_v2(cluster: Cluster, running: list[Running]) -> None:
    env = environment(cluster.endpoints[0], "2")

    def run(*words: str) -> str:
        return subprocess.run(
            [sys.executable, "-m", "raftkvctl", *words],
            capture_output=True, text=True, env=env, check=True,
        ).stdout  # fmt: skip

    before = json.loads(run("-o", "json", "set", "/ew/before", "0"))["node"]["modifiedIndex"]
    run("set", "/ew/a", "1")
    run("set", "/ew/b", "2")
    script = 'echo "$ETCD_WATCH_ACTION $ETCD_WATCH_KEY $ETCD_WATCH_VALUE"'
    one = start(
        running, env, "exec-watch", "--recursive", "--after-index", str(before), "/ew", "--", "sh", "-c",
        script,
    )  # fmt: skip
    one.shows("set /ew/a 1", "set /ew/b 2")
    run("rm", "/ew/a")
    one.shows("delete /ew/a ")


@pytest.mark.long
def test_a_copied_directory_starts_on_its_own(tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        client.put(b"kept", b"yes")
        words = ["backup", "--data-dir", str(tmp_path / "m0"), "--backup-dir", str(copy)]
        command = [sys.executable, "-m", "raftkvctl", *words]
        env = environment(cluster.endpoints[0], "2")
        assert subprocess.run(command, env=env, check=False).returncode == 0
        again = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
        assert again.returncode != 0
        assert "exists" in again.stderr
        (member,) = cluster.members
        member.kill()
        ports = free_ports(2)
        member.client_url = f"http://127.0.0.1:{ports[0]}"
        member.arguments += [
            "--data-dir", str(copy), "--force-new-cluster",
            "--listen-client-urls", member.client_url, "--advertise-client-urls", member.client_url,
        ]  # fmt: skip
        member.start()
        cluster.wait_healthy()
        with Client([member.client_url]) as restored:
            assert restored.get(b"kept") == b"yes"


@pytest.mark.long
def test_the_hash_of_a_snapshot_is_that_of_its_member(cluster: Cluster, tmp_path: Path) -> None:
    def run(*words: str) -> str:
        command = [sys.executable, "-m", "raftkvctl", *words]
        return subprocess.run(
            command,
            env=environment(cluster.endpoints[0]),
            capture_output=True,
            text=True,
            check=True,
        ).stdout

    with cluster.client() as client:
        for value in range(5):
            client.put(f"hashed/{value % 2}", str(value))
        client.delete("hashed/0")
        compacted = client.put("hashed/1", "last")
        client.compact(compacted, physical=True)
        middle = client.put("hashed/2", "1")
        client.put("hashed/2", "2")
    file = str(tmp_path / "saved")
    run("snapshot", "save", file)
    for revision in (middle, 0):
        _, hashed, at = run("endpoint", "hashkv", f"--rev={revision}").split(", ")
        found = run("hashkv", file, f"--rev={revision}").strip().split(", ")
        assert found[0] == hashed
        assert int(at) in (int(found[1]), 0), "etcd 3.4 does not say at which revision"
        assert found[2] == str(compacted)


def test_a_snapshot_goes_into_a_pipe(cluster: Cluster, tmp_path: Path) -> None:
    with cluster.client() as client:
        client.put("piped", "1")
    file = tmp_path / "piped"
    command = f"{sys.executable} -m raftkvctl snapshot save - | cat > {file}"
    done = subprocess.run(
        ["sh", "-c", command], env=environment(cluster.endpoints[0]), cwd=tmp_path,
        capture_output=True, check=True,
    )  # fmt: skip
    progress = (b" received", b"The member is writing the snapshot")  # on a slow machine
    said = [line for line in done.stderr.splitlines() if not line.endswith(progress)]
    assert (done.stdout, said) == (b"", [])
    assert [path.name for path in tmp_path.iterdir()] == ["piped"]
    status = subprocess.run(
        [sys.executable, "-m", "raftkvctl", "snapshot", "status", str(file), "-w", "json"],
        env=environment(cluster.endpoints[0]), capture_output=True, check=True,
    )  # fmt: skip
    assert json.loads(status.stdout)["totalKey"] > 0


@pytest.mark.parametrize(("flags", "role"), [((), " "), (("--learner",), " as learner ")])
def test_a_member_is_added_in_the_role_that_was_asked_for(
    tmp_path: Path, flags: tuple[str, ...], role: str
) -> None:
    with Cluster("raftkv", tmp_path) as alone:
        words = ["member", "add", "m1", "--peer-urls=http://127.0.0.1:1", *flags]
        done = subprocess.run(
            [sys.executable, "-m", "raftkvctl", *words],
            env=environment(alone.endpoints[0]), capture_output=True, text=True, check=True,
        )  # fmt: skip
    assert f" added{role}to cluster " in done.stdout


@pytest.mark.long
def test_keep_alive_takes_no_outage_for_the_end_of_a_lease(
    tmp_path: Path, running: list[Running]
) -> None:
    with Cluster("raftkv", tmp_path) as alone:
        env, (member,) = environment(alone.endpoints[0]), alone.members
        with alone.client() as client:
            long, short = (f"{client.lease_grant(ttl_s).lease_id:016x}" for ttl_s in (18, 8))
        words = "--command-timeout=1s", "lease", "keep-alive"
        kept, given_up = (start(running, env, *words, one) for one in (long, short))
        renewed = f"lease {long} keepalived with TTL(18)"
        kept.shows(renewed)
        given_up.shows(f"lease {short} keepalived with TTL(8)")
        member.stop()
        once = start(running, env, *words, "--once", long)
        for one in (once, given_up):
            assert one.process.wait(20) == one.end() == 2
            assert one.lines[-1].startswith("Error: cannot connect")
        member.start()
        before = kept.lines.count(renewed)
        wait_for(lambda: kept.lines.count(renewed) > before, 30, f"a renewal in {kept.lines}")


@pytest.mark.long
@pytest.mark.parametrize("typed", ["get lost", "watch lost --rev={}", "watch -i"])
@pytest.mark.parametrize("is_full", [False, True])
def test_output_that_cannot_be_written_ends_a_command(
    cluster: Cluster, typed: str, is_full: bool
) -> None:
    with cluster.client() as client:
        revision = client.put("lost", "1")
    unread, pipe = os.pipe()
    os.close(unread)
    with (
        open("/dev/full" if is_full else os.dup(pipe), "wb") as output,  # noqa: PTH123 - or a descriptor
        subprocess.Popen(
            [sys.executable, "-m", "raftkvctl", *typed.format(revision).split()],
            env=environment(cluster.endpoints[0]), bufsize=0,
            stdin=subprocess.PIPE, stdout=output, stderr=subprocess.PIPE,
        ) as process,
    ):  # fmt: skip
        os.close(pipe)
        if typed == "watch -i":
            process.stdin.write(b"watch lost --rev=%d\n" % revision)
        ended = process.wait(15), process.stderr.read()
    full = 1, b"Error: [Errno 28] No space left on device\n"
    assert ended == (full if is_full else (141, b""))


@pytest.mark.long
def test_a_streamed_range_passes_an_endpoint_that_is_down(
    tmp_path: Path, running: list[Running]
) -> None:
    with Cluster("raftkv", tmp_path) as alone, alone.client() as client:
        client.put("streamed", "there")
        env = environment(f"127.0.0.1:{free_ports(1)[0]},{alone.endpoints[0]}")
        one = start(running, env, "get", "streamed", "--stream")
        assert one.process.wait(15) == 0
        one.shows("there")


@pytest.mark.long
def test_keep_alive_leaves_a_frozen_member_before_the_lease_ends(
    tmp_path: Path, running: list[Running]
) -> None:
    with Cluster("raftkv", tmp_path, size=3) as three, three.client(three.endpoints[1:]) as client:
        three.lead(three.members[1])
        env, first = environment(",".join(three.endpoints)), three.members[0].process
        lease = f"{client.lease_grant(9).lease_id:016x}"
        kept = start(running, env, "--command-timeout=10m", "lease", "keep-alive", lease)
        renewed = f"lease {lease} keepalived with TTL(9)"
        kept.shows(renewed)
        assert first is not None
        first.send_signal(signal.SIGSTOP)
        before = kept.lines.count(renewed)  # one more may be under way
        wait_for(lambda: kept.lines.count(renewed) > before + 1, 30, "renewals elsewhere")


@pytest.mark.long
def test_keep_alive_holds_no_fields_back(cluster: Cluster, running: list[Running]) -> None:
    with cluster.client() as client:
        lease = f"{client.lease_grant(600).lease_id:x}"
    env = environment(cluster.endpoints[0])
    start(running, env, "lease", "keep-alive", "-w", "fields", lease).shows('"TTL" : 600')
