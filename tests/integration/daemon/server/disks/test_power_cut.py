"""Power cuts at every write, sync and rename: the member starts, with all that was acknowledged."""

from __future__ import annotations

import os
import random
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from etcdwire.messages import KeyValue
from etcdwire.protobuf import decode
from kvclient import Client
from raftkv.raft.settings import RaftSettings
from raftkv.replica.effects import Effects
from raftkv.replica.inputs import Persisted, Tick
from raftkv.replica.members.forcing import force_alone
from raftkv.replica.step import Replica
from raftkv.server.disks.directory import data_dir
from raftkv.server.process.notify import StartProgress
from raftkv.server.settings import flags
from raftkv.server.settings.config import check
from raftkv.server.trust.contexts import load_contexts
from tests.integration.daemon.snapshot.test_restore import make_snapshot
from tests.kit.power_cut import CALLS, DiskImage, read_trace
from tests.kit.servers import SOURCES, Process, free_ports, is_healthy
from tests.kit.sweeps import SWEEP
from tests.kit.waiting import wait_for

WAYS = ("nothing", "everything", "some", "torn")
pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(shutil.which("strace") is None, reason="strace is not here"),
]


def arguments_for(directory: Path, ports: list[int]) -> list[str]:
    client, peer = (f"http://127.0.0.1:{port}" for port in ports)
    return [
        "--data-dir", str(directory), "--initial-cluster", f"default={peer}",
        "--listen-client-urls", client, "--advertise-client-urls", client,
        "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
        "--auto-tls",  # its files are needed at each start, too
        "--workers=0",  # the trace has the descriptors of one process
    ]  # fmt: skip


def traced(trace: Path, program: str) -> list[str]:
    """How to run a program so that its calls are written down."""
    return [
        "strace", "-f", "-ttt", "-xx", "-s", "300000", "-e", f"trace={CALLS}",
        "-o", str(trace), sys.executable, "-m", program,
    ]  # fmt: skip


class Recorded:
    """A member under strace: its calls, and when each write was acknowledged."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.ports = free_ports(2)
        self.traces: list[Path] = []
        """One for each life."""
        self.acknowledged: list[tuple[float, bytes, bytes]] = []
        """(when, key, value)."""

    def trace_next(self, program: str) -> list[str]:
        """How to run its next life."""
        self.traces.append(self.root.with_name(f"trace{len(self.traces)}"))
        return traced(self.traces[-1], program)


class TwoLives(Recorded):
    """A member alone, stopped and started once."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory / "data")
        client_url = f"http://127.0.0.1:{self.ports[0]}"
        flags = arguments_for(self.root, self.ports)
        arguments = [*self.trace_next("raftkv"), *flags]
        process = Process("default", arguments, client_url, "", directory / "log")
        process.start()
        try:
            wait_for(lambda: is_healthy(client_url), 30, "the member serves")
            self._write(client_url, 0, 300)
            assert process.process is not None
            os.kill(member_of(process.process.pid), signal.SIGTERM)
            process.process.wait(20)  # a clean stop, and a second life on the same disk
            process.arguments = [*self.trace_next("raftkv"), *flags]
            process.start()
            wait_for(lambda: is_healthy(client_url), 30, "the member serves again")
            self._write(client_url, 300, 600)
        finally:
            assert process.process is not None
            os.kill(member_of(process.process.pid), signal.SIGKILL)
            process.kill()

    def _write(self, url: str, first: int, end: int) -> None:
        chance = random.Random(first)
        with Client([url]) as client:
            for number in range(first, end):
                key, value = b"k%02d" % chance.randrange(40), b"%d" % number
                padding = b"-" if number % 2 else b"\0"
                value += padding * chance.choice((0, 0, 0, 10, 100, 3000, 40_000))
                client.put(key, value)
                self.acknowledged.append((time.time(), key, value))


def member_of(tracer: int) -> int:
    """The process that strace runs."""
    children = Path(f"/proc/{tracer}/task/{tracer}/children").read_text().split()
    return int(children[0])


@pytest.fixture(scope="module")
def recorded(tmp_path_factory: pytest.TempPathFactory) -> Recorded:
    return TwoLives(tmp_path_factory.mktemp("recorded"))


def recover(directory: Path, ports: list[int]) -> dict[bytes, bytes]:
    """Start a member on these files, as ``main`` does, until it leads, of itself alone; all its keys."""
    config = check(flags.read(arguments_for(directory, ports), {}))
    load_contexts(config)
    if not data_dir.has_member(config):
        data_dir.found_cluster(config)
    opened = data_dir.open_files(config, StartProgress())
    try:
        forced = force_alone(opened.boot)
        if forced.removed:
            opened.boot = forced.boot
        replica = Replica(RaftSettings(), opened.boot, opened.machine, 1)
        effects = Effects()
        for _ in range(100):
            effects = replica.step(Tick())
            while effects.persist:
                effects = replica.step(Persisted(effects.persist[-1].sequence))
            if (
                replica.views.leader_id == opened.member_id
                and replica.views.applied_index == replica.views.last_index
            ):
                break
        else:
            raise AssertionError("a single member does not lead")
        kv = opened.machine.state.kv
        rows = (kv.rows.get(row_id) for row_id in kv.row_ids(b"\0", b"\0", 0))
        return dict(map(read_row, rows))
    finally:
        opened.view.view.close()
        opened.environment.close()
        opened.wal.close()


def read_row(row: bytes) -> tuple[bytes, bytes]:
    found = decode(KeyValue, row)
    return found.key, found.value


def test_nothing_acknowledged_is_lost(recorded: Recorded, tmp_path: Path) -> None:
    cut_everywhere(recorded, tmp_path, max(1, 47 // SWEEP))


def cut_everywhere(recorded: Recorded, tmp_path: Path, stride: int) -> None:
    """Cut the power at each renaming and at every ``stride``-th other change, and check the data."""
    image = DiskImage(str(recorded.root))
    calls = [call for trace in recorded.traces for call in read_trace(trace)]
    chance = random.Random(18)
    pending = list(recorded.acknowledged)
    expected: dict[bytes, bytes] = {}
    cuts = changed = 0
    for position, call in enumerate(calls):
        has_changed = image.play(call)
        while pending and pending[0][0] <= call.time_s:
            _, key, value = pending.pop(0)
            expected[key] = value
        changed += has_changed
        if not has_changed or (changed % stride and "rename" not in call.name):
            continue
        for way in WAYS:
            cuts += 1
            target = tmp_path / f"{position}-{way}"
            image.leave(target, chance, way)
            try:
                found = recover(target, recorded.ports)
            except Exception as error:
                raise AssertionError(
                    f"cut after call {position} ({call.name}), {way}: {error!r}"
                ) from error
            assert_not_older(found, expected, recorded, f"cut {position}, {way}")
            shutil.rmtree(target)
    assert cuts > 25
    print(f"{cuts} cuts of {changed} changing calls")


def assert_not_older(
    found: dict[bytes, bytes], expected: dict[bytes, bytes], recorded: Recorded, where: str
) -> None:
    """Each key holds what was acknowledged last, or something that was written after it."""
    for key, value in expected.items():
        written = [v for _, k, v in recorded.acknowledged if k == key]
        assert key in found, f"{where}: {key!r} is lost"
        assert found[key] in written[written.index(value) :], f"{where}: {key!r} is older"


def test_an_unfinished_restore_is_never_forgotten(tmp_path: Path) -> None:
    """Else the next start would found an empty cluster in its place."""
    snapshot, trace, root = make_snapshot(tmp_path / "old"), tmp_path / "trace", tmp_path / "new"
    (port,) = free_ports(1)
    url = f"http://127.0.0.1:{port}"
    subprocess.run(
        [
            *traced(trace, "raftkvctl"), "snapshot", "restore", str(snapshot),
            "--data-dir", str(root / "data"), "--initial-cluster", f"default={url}",
            "--initial-advertise-peer-urls", url,
        ],
        check=True, env={**os.environ, "PYTHONPATH": SOURCES}, timeout=60,
    )  # fmt: skip
    image = DiskImage(str(root))
    cuts = 0
    for call in read_trace(trace):
        if not image.play(call) or (not cuts and call.name != "pwrite64"):
            continue  # nothing was written yet
        cuts += 1
        target = tmp_path / "cut"
        image.leave(target, random.Random(cuts), "nothing")
        assert list((target / "data").glob("member*")), f"cut {cuts} ({call.name})"
        shutil.rmtree(target)
    assert cuts > 25
