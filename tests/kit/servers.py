"""Real servers for tests: raftkvd, and etcd where there is one, that of Debian or the newest."""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import urllib.request
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from kvclient import Client, RequestError
from raftkv.replica.members.levels import USUAL_LEVEL
from tests.kit.builds import COMPILED_TREE, INTERPRETED_TREE, IS_COMPILED
from tests.kit.waiting import wait_for

START_TIMEOUT_S = 20.0
PATIENT_S = 20.0
_TRACEBACK = "Traceback (most recent call last)"
ROOT = Path(__file__).resolve().parents[2]
SOURCES = os.environ.get("ENGINE_SOURCES", str(COMPILED_TREE if IS_COMPILED else INTERPRETED_TREE))
"""The code of the programs that tests start. The variable may name an unpacked wheel."""
NEWEST = ROOT / ".cache/newest"
"""Where ``./run test-long`` puts the newest etcd and etcdctl, if Go is here to build them."""


_SHARE = 3000
_FIRST = 20001 + _SHARE * (int(os.environ.get("PYTEST_XDIST_WORKER", "gw0")[2:]) % 4)
"""Tests that run beside each other have ports of their own: a member that is down loses none."""
_ports = itertools.cycle(range(_FIRST, _FIRST + _SHARE))
next(itertools.islice(_ports, os.getpid() * 37 % _SHARE, None))


def free_ports(count: int) -> list[int]:
    """Ports that nobody listens on now, below the range that clients get theirs from.

    Each call goes on where the last one ended: who got a port may not have bound it yet.
    """
    found: list[int] = []
    for port in _ports:
        if len(found) == count:
            break
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            found.append(port)
    return found


def command_of(engine: str, python: str = sys.executable) -> list[str] | None:
    """How to start ``raftkv``, ``etcd`` (of PATH) or ``newest`` (etcd); None where it is not to be had."""
    if engine == "raftkv":
        # To run any test with them.
        names = {"SHRUNKEN_LIMITS", "ROWS_IN_MEMORY", "BACKLOG_BYTES", "CHANGES_MAX", "RECENT_MS"}
        is_shrunken = not names.isdisjoint(os.environ)
        return [python, "-m", "tests.kit.shrunken_daemon" if is_shrunken else "raftkv"]
    path = shutil.which("etcd", path=NEWEST if engine == "newest" else None)
    return [path] if path else None


@dataclass
class Process:
    """One member's process."""

    name: str
    arguments: list[str]
    client_url: str
    peer_url: str
    log: Path
    process: subprocess.Popen[bytes] | None = None
    sources: str = SOURCES
    """Where raftkv's code lies."""
    secure_url: str = ""
    environment: dict[str, str] = field(default_factory=dict)
    """What is set for it beside ours."""
    separate_http_url: str = ""
    """Its ``--listen-client-http-urls``. With one, etcd serves only gRPC at the other URLs."""

    @property
    def http_url(self) -> str:
        return self.separate_http_url or self.client_url

    def start(self) -> None:
        environment = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
        environment["PYTHONPATH"] = f"{self.sources}:{ROOT}"
        if "CLIENT_WORKERS" in os.environ:  # to run any test with them; etcd ignores it
            environment["ETCD_WORKERS"] = os.environ["CLIENT_WORKERS"]
        environment |= self.environment
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.arguments, stdout=log, stderr=log, stdin=subprocess.DEVNULL, env=environment
            )

    def cluster_level(self) -> int:
        """What all members understand, as this one (of raftkv) knows it."""
        return self.read_metric("raftkv_cluster_level")

    def read_metric(self, name: str) -> int:
        """A whole number that this member (of raftkv) shows."""
        return int(self._shown(name, rb"\d+", timeout_s=5))

    def read_number(self, name: str) -> float:
        """Any number that it shows, also while it is busy."""
        return float(self._shown(name, rb"\S+", timeout_s=10))

    def _shown(self, name: str, pattern: bytes, *, timeout_s: float) -> bytes:
        with urllib.request.urlopen(f"{self.client_url}/metrics", timeout=timeout_s) as answer:
            line = rb"^%s (%s)$" % (name.encode(), pattern)
            found = re.search(line, answer.read(), re.MULTILINE)
        assert found is not None
        return found[1]

    def resident_bytes(self, *, own: bool = False) -> int:
        """Memory that this process has now; ``own``: without pages of files."""
        assert self.process is not None
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        found = re.search(rf"{'RssAnon' if own else 'VmRSS'}:\s+(\d+) kB", status)
        assert found is not None
        return int(found[1]) << 10

    def workers(self) -> list[int]:
        """The processes that carry its client connections."""
        assert self.process is not None
        children: list[int] = []
        for task in Path(f"/proc/{self.process.pid}/task").glob("*/children"):
            with contextlib.suppress(OSError):  # a thread that has ended
                children += map(int, task.read_text().split())
        return [one for one in children if _is_worker(one)]

    def signal_all(self, number: int) -> None:
        """Signal it and its workers. With SIGSTOP, that is like a machine that stands still."""
        assert self.process is not None
        for pid in (self.process.pid, *self.workers()):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def freeze(self) -> None:
        """Return when all its threads have stopped. On a busy machine, etcd still answers after SIGSTOP."""
        assert self.process is not None
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def kill(self) -> None:
        if self.process is not None:
            workers = self.workers()
            self.process.kill()
            self.process.wait()
            self.process = None
            wait_for(lambda: not any(map(is_running, workers)), 10, "its workers end, too")

    def stop(self) -> int:
        """SIGTERM and wait; the exit code."""
        assert self.process is not None
        self.process.send_signal(signal.SIGTERM)
        code = self.process.wait(timeout=15)
        self.process = None
        return code


def is_running(pid: int) -> bool:
    """Whether a process has files open: a zombie has none."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def _is_worker(pid: int) -> bool:
    try:
        return b"raftkv.server.workers" in Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return False


@dataclass
class Cluster:
    """Members on loopback; a context manager."""

    engine: str
    directory: Path
    size: int = 1
    flags: Sequence[str] = ()
    sources: str = SOURCES
    certificate: tuple[Path, Path] | None = None
    """(certificate, key): each member also serves clients with TLS, see ``secure_url``."""
    members: list[Process] = field(default_factory=list)
    may_fail: bool = False
    """Whether a member may log an error of its own code."""
    python: str = sys.executable

    def __enter__(self) -> Cluster:  # noqa: PYI034 - Self needs Python 3.11
        self.make_members([f"m{i}" for i in range(self.size)])
        try:
            self.start_members()
        except BaseException:
            self.kill()  # nobody else will: the block is never entered
            raise
        return self

    def make_members(self, names: list[str]) -> None:
        """Those who will be started."""
        ports = free_ports(3 * self.size)
        peers = {n: f"http://127.0.0.1:{ports[2 * i + 1]}" for i, n in enumerate(names)}
        for i, name in enumerate(names):
            client = f"http://127.0.0.1:{ports[2 * i]}"
            member = self.add_member(name, client, peers[name], peers)
            if self.certificate is not None:
                member.secure_url = f"https://127.0.0.1:{ports[2 * self.size + i]}"
                member.arguments[member.arguments.index("--listen-client-urls") + 1] += (
                    f",{member.secure_url}"
                )
                cert, key = map(str, self.certificate)
                member.arguments += ["--cert-file", cert, "--key-file", key]

    def add_member(self, name: str, client: str, peer: str, advertised: dict[str, str]) -> Process:
        """One that listens at these URLs, while its peers reach each by what is advertised."""
        command = command_of(self.engine, self.python)
        assert command is not None, f"{self.engine} is not installed"
        enable_v2 = () if self.engine == "newest" else ("--enable-v2=true",)
        arguments = [
            *command, "--name", name, "--data-dir", str(self.directory / name),
            "--listen-client-urls", client, "--advertise-client-urls", client,
            "--listen-peer-urls", peer, "--initial-advertise-peer-urls", advertised[name],
            "--initial-cluster", ",".join(f"{n}={u}" for n, u in advertised.items()),
            *enable_v2, *self.flags,
        ]  # fmt: skip
        log = self.directory / f"{name}.log"
        member = Process(name, arguments, client, peer, log, sources=self.sources)
        self.members.append(member)
        return member

    def start_members(self) -> None:
        """All at once, until they serve."""
        for member in self.members:
            member.start()
        self.wait_healthy()

    def kill(self) -> None:
        """All members."""
        for member in self.members:
            member.kill()

    def __exit__(self, kind: object, *_: object) -> None:
        self.kill()
        if kind is None and not self.may_fail:
            for member in self.members:
                text = member.log.read_text(errors="replace") if member.log.exists() else ""
                assert _TRACEBACK not in text, f"{member.name}: {text[-4000:]}"

    @property
    def endpoints(self) -> list[str]:
        return [member.client_url for member in self.members]

    def client(self, endpoints: Sequence[str] = (), **login: Any) -> Client:
        """One that waits for a busy machine; tests of time limits make their own."""
        return Client(endpoints or self.endpoints, timeout_s=PATIENT_S, **login)

    def settle_level(self) -> None:
        """Wait until members of raftkv use all they understand: the founding entries never do."""
        if self.engine == "raftkv":
            wait_for(
                lambda: all(member.cluster_level() >= USUAL_LEVEL for member in self.members),
                START_TIMEOUT_S,
                f"all members use level {USUAL_LEVEL}",
            )

    def lead_anew(self, member: Process) -> None:
        """Have it lead in a new term: who was away needs the state then, as log files are of no use."""
        other = next(one for one in self.members if one is not member and one.process is not None)
        self.lead(other)
        self.lead(member)

    def lead(self, member: Process) -> None:
        """Hand leadership to this member, and wait until it leads."""
        with self.client([member.client_url]) as there:
            own_id = there.status().member_id

            def leads() -> bool:
                leader = there.status().leader_id
                if leader and leader != own_id:
                    known = there.member_list()
                    urls = next((one.client_urls for one in known if one.member_id == leader), ())
                    if urls:  # it says so shortly after its start; or it was removed
                        with self.client(urls) as client:
                            try:
                                client.move_leader(own_id)
                            except RequestError as error:  # an election may have come between
                                if "not leader" not in str(error):
                                    raise
                return leader == own_id

            wait_for(leads, START_TIMEOUT_S, f"{member.name} leads")

    def wait_published(self) -> None:
        """Wait until all know where each member serves: that follows shortly after a start.

        Asking one is not enough, as a member lists its own URLs before the cluster knows them.
        """

        def knows_all(member: Process) -> bool:
            with self.client([member.client_url]) as client:
                return all(one.client_urls for one in client.member_list())

        wait_for(
            lambda: all(knows_all(member) for member in self.members if member.process),
            START_TIMEOUT_S,
            "each member said where it serves",
        )

    def wait_healthy(self) -> None:
        for member in self.members:
            if member.process is None:
                continue
            try:
                wait_for(partial(is_healthy, member.http_url), START_TIMEOUT_S, member.name)
            except TimeoutError as error:
                raise TimeoutError(f"{error}: {member.log.read_text()[-2000:]}") from None


def is_listening(url: str) -> bool:
    host, port = url.rpartition("//")[2].split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


def is_healthy(url: str) -> bool:
    try:
        with urllib.request.urlopen(f"{url}/health", timeout=2) as answer:
            return b'"true"' in answer.read()
    except OSError:
        return False
