"""raftkvctl is told to end while it holds a lock, waits for one, or runs a program."""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvclient import Client
from tests.kit.servers import SOURCES, Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

SLOW_TO_END = """\
trap 'echo "told" >&2; while [ ! -e "{file}" ]; do sleep 0.05; done; echo ended; exit 7' TERM INT HUP
echo begun
while :; do sleep 0.05; done"""
"""Ends only when a file is there; says 7."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("interrupted")) as made:
        yield made


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    with cluster.client() as made:
        yield made


@pytest.fixture
def started() -> Iterator[list[subprocess.Popen[str]]]:
    """Ended after a minute at the latest: whoever reads from one finds an end, and fails."""
    processes: list[subprocess.Popen[str]] = []
    limit = threading.Timer(60, kill, (processes,))
    limit.start()
    yield processes
    limit.cancel()
    limit.join()
    kill(processes)
    for process in processes:
        process.communicate(timeout=10)


def kill(processes: list[subprocess.Popen[str]]) -> None:
    """With the programs that they run."""
    for process in processes:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)


@contextlib.contextmanager
def inherited(on_interrupt: signal.Handlers = signal.SIG_DFL) -> Iterator[None]:
    """What a program that is started meanwhile does at SIGINT; at SIGHUP it ends.

    Whoever runs these tests may ignore both, as ``nohup`` and a shell's background jobs do.
    """
    former = {
        signal.SIGINT: signal.signal(signal.SIGINT, on_interrupt),
        signal.SIGHUP: signal.signal(signal.SIGHUP, signal.SIG_DFL),
    }
    try:
        yield
    finally:
        for number, handler in former.items():
            signal.signal(number, handler)


def start(
    started: list[subprocess.Popen[str]], cluster: Cluster, *words: str
) -> subprocess.Popen[str]:
    """In a session of its own: a terminal would send its signals to the program, too."""
    process = subprocess.Popen(
        [sys.executable, "-m", "raftkvctl", "--endpoints", cluster.endpoints[0], *words],
        env={**os.environ, "PYTHONPATH": SOURCES},
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, start_new_session=True,
    )  # fmt: skip
    started.append(process)
    return process


def next_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout is not None
    return process.stdout.readline().rstrip("\n")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP])
def test_a_lock_is_held_until_its_command_has_ended(
    cluster: Cluster,
    client: Client,
    started: list[subprocess.Popen[str]],
    tmp_path: Path,
    number: signal.Signals,
) -> None:
    name, file = f"held-{number.name}", tmp_path / "may end"
    script = SLOW_TO_END.format(file=file)
    with inherited():
        holder = start(started, cluster, "lock", "--ttl=20", name, "sh", "-c", script)
    assert next_line(holder) == "begun"
    key = client.get_prefix(f"{name}/")[0][0]
    holder.send_signal(number)
    assert holder.stderr is not None
    assert holder.stderr.readline() == "told\n"
    assert client.get(key) is not None, "the command still runs"
    file.touch()
    assert holder.communicate(timeout=30) == ("ended\n", "Error: exit status 7\n")
    assert holder.returncode == 7
    assert client.get(key) is None


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.parametrize("words", [("lock",), ("elect", "--", "me")], ids=["lock", "elect"])
def test_one_that_waits_leaves_the_queue(
    cluster: Cluster,
    client: Client,
    started: list[subprocess.Popen[str]],
    words: tuple[str, ...],
    number: signal.Signals,
) -> None:
    """Also as a background job, which shells start with SIGINT ignored."""
    command, *rest = words
    name = f"queue-{command}-{number.name}"
    start(started, cluster, "lock", name)
    wait_for(lambda: len(client.get_prefix(f"{name}/")) == 1, 10, "one holds")
    with inherited(signal.SIG_IGN):
        waiter = start(started, cluster, command, name, *rest)
    wait_for(lambda: len(client.get_prefix(f"{name}/")) == 2, 10, "one waits")
    waiter.send_signal(number)
    assert waiter.communicate(timeout=30) == ("", "Error: context canceled\n")
    assert waiter.returncode == 128 + number
    assert len(client.get_prefix(f"{name}/")) == 1


@pytest.mark.parametrize(("typed", "ttl_s"), [(-1, 60), (0, 60), (20, 20)])
def test_a_lock_has_the_ttl_that_etcdctl_gives_it(
    cluster: Cluster, client: Client, started: list[subprocess.Popen[str]], typed: int, ttl_s: int
) -> None:
    key = next_line(start(started, cluster, "lock", f"ttl{typed}", f"--ttl={typed}"))
    lease = client.lease_time_to_live(int(key.rpartition("/")[2], 16))
    assert lease is not None
    assert lease.granted_s == ttl_s


def test_a_holder_that_has_lost_its_lease_says_so(
    cluster: Cluster, client: Client, started: list[subprocess.Popen[str]]
) -> None:
    holder = start(started, cluster, "lock", "lost", "--ttl=2")
    key = next_line(holder)
    client.lease_revoke(int(key.rpartition("/")[2], 16))
    _, errors = holder.communicate(timeout=30)
    assert holder.returncode == 1
    assert "session expired" in errors


@pytest.mark.parametrize("code", [0, 7])
def test_a_failed_release_does_not_hide_how_the_command_ended(
    started: list[subprocess.Popen[str]], tmp_path: Path, code: int
) -> None:
    script = f"echo begun; read line; exit {code}"
    with Cluster("raftkv", tmp_path) as alone:
        holder = start(started, alone, "lock", "--ttl=600", "kept", "sh", "-c", script)
        assert next_line(holder) == "begun"
    _, errors = holder.communicate("\n", timeout=30)
    assert holder.returncode == code
    assert "Warning: the lock was not released" in errors


@pytest.mark.parametrize("is_typed", [False, True], ids=["", "interactive"])
def test_a_watch_passes_the_signal_on_and_stops(
    cluster: Cluster,
    client: Client,
    started: list[subprocess.Popen[str]],
    tmp_path: Path,
    is_typed: bool,
) -> None:
    revision = client.put("watched", "1")
    client.put("watched", "2")  # whose command never begins
    script = SLOW_TO_END.format(file=tmp_path)
    words = ["watch", f"--rev={revision}", "watched", "--", "sh", "-c", script]
    if is_typed:
        watch = start(started, cluster, "watch", "-i")
        assert watch.stdin is not None
        watch.stdin.write(shlex.join(words).replace("\n", " ; ") + "\n")
        watch.stdin.flush()
    else:
        watch = start(started, cluster, *words)
    wait_for(lambda: next_line(watch) == "begun", 10, "the first command runs")
    watch.send_signal(signal.SIGTERM)
    output, _ = watch.communicate(timeout=30)
    assert output == "ended\n"
    assert watch.returncode == 128 + signal.SIGTERM


@pytest.mark.skipif(shutil.which("script") is None, reason="no script(1) to make a terminal with")
def test_ctrl_c_at_a_terminal_reaches_a_command_once(
    cluster: Cluster, started: list[subprocess.Popen[str]]
) -> None:
    """The terminal sends it to the command, too: a second one would interrupt its clean-up."""
    counts = "trap 'echo interrupted' INT; echo begun; while ! read line; do :; done; echo $line"
    words = [sys.executable, "-m", "raftkvctl", "--endpoints", cluster.endpoints[0]]
    words += ["lock", "at-a-terminal", "--", "sh", "-c", counts]
    terminal = subprocess.Popen(
        # Without exec some shells stay, and Ctrl-C ends them.
        ["script", "-qefc", f"exec {shlex.join(words)}", "/dev/null"],
        env={**os.environ, "PYTHONPATH": SOURCES, "SHELL": "/bin/sh"},
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True,
    )  # fmt: skip
    started.append(terminal)
    wait_for(lambda: next_line(terminal) == "begun", 10, "the command runs")
    assert terminal.stdin is not None
    terminal.stdin.write("\x03")
    terminal.stdin.flush()
    wait_for(lambda: "interrupted" in next_line(terminal), 10, "it is interrupted")
    output, _ = terminal.communicate("ended\n", timeout=30)
    assert "interrupted" not in output
    assert "ended" in output
    assert terminal.returncode == 0


def test_ctrl_c_leaves_no_traceback_however_early(started: list[subprocess.Popen[str]]) -> None:
    """Most of a short command's time goes into loading our modules."""
    for delay_ms in range(20, 300, 20):
        words = [Path(sys.executable).with_name("raftkvctl"), "--endpoints", "127.0.0.1:1"]
        with inherited():
            process = subprocess.Popen(
                [*words, "get", "k"],
                stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, start_new_session=True,
            )  # fmt: skip
        started.append(process)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(delay_ms / 1000)
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate(timeout=30)
        assert "kvclient" not in errors, delay_ms  # before them, Python itself may complain
