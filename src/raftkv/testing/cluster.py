"""Members as child processes on loopback."""

from __future__ import annotations

import http.client
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from kvclient import Client

HOST: Final = "127.0.0.1"
START_TIMEOUT_S: Final = 60.0
STOP_TIMEOUT_S: Final = 20.0
POLL_S: Final = 0.02


class StartError(RuntimeError):
    """A member exited or did not become healthy. The message has the end of its log."""


class Member:
    """One member. It keeps its ports and its data when it stops."""

    def __init__(self, name: str, port: int, arguments: Sequence[str], log: Path) -> None:
        self.name = name
        self.host = HOST
        self.port = port
        self.endpoint = f"http://{HOST}:{port}"
        self.log = log
        self._arguments = arguments
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def start(self, *, wait: bool = True) -> None:
        """Start the member and, with ``wait``, wait until it serves. That needs a quorum.

        Raises:
            StartError: it exited or stayed unhealthy.
        """
        if not self.is_running:
            # ETCD_* variables that are meant for another server would conflict with the flags.
            environment = {k: v for k, v in os.environ.items() if not k.startswith("ETCD_")}
            with self.log.open("ab") as log:
                self._process = subprocess.Popen(
                    [sys.executable, "-m", "raftkv", *self._arguments],
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    env=environment,
                    cwd=self.log.parent,
                )
        if wait:
            self.wait_healthy()

    def stop(self) -> None:
        """Shut the member down cleanly. A leader hands over first."""
        if self._process is not None:
            self._process.terminate()
            self._process.wait(STOP_TIMEOUT_S)

    def kill(self) -> None:
        """End the member at once, as a crash does."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def restart(self) -> None:
        """Stop the member, start it and wait until it serves."""
        self.stop()
        self.start()

    def wait_healthy(self, timeout_s: float = START_TIMEOUT_S) -> None:
        """Wait until the member answers a linearizable read.

        Raises:
            StartError: it exited or stayed unhealthy.
        """
        deadline_s = time.monotonic() + timeout_s
        while not self._is_healthy():
            if not self.is_running:
                raise self._explain("is not running")
            if time.monotonic() > deadline_s:
                raise self._explain(
                    f"is not healthy after {timeout_s:g} s; is a majority running?"
                )
            time.sleep(POLL_S)

    def _is_healthy(self) -> bool:
        with closing(http.client.HTTPConnection(HOST, self.port, timeout=5)) as connection:
            try:
                connection.request("GET", "/health")
                return connection.getresponse().status == 200
            except (OSError, http.client.HTTPException):
                return False

    def _explain(self, problem: str) -> StartError:
        tail = self.log.read_text(errors="replace").splitlines()[-20:]
        return StartError("\n".join([f"member {self.name} {problem}", *tail]))


class Cluster:
    """A cluster on free ports, as a context manager. Leaving it kills the members.

    Args:
        size: the number of members.
        flags: further flags for every member, such as ``--quota-backend-bytes=1048576``.
        directory: where data and logs go and stay. By default they are temporary.
    """

    def __init__(
        self, size: int = 1, *, flags: Sequence[str] = (), directory: str | Path | None = None
    ) -> None:
        if size < 1:
            raise ValueError(f"size is {size}: a cluster needs at least one member")
        self.members: list[Member] = []
        self._size = size
        self._flags = flags
        self._directory = directory
        self._cleanup = ExitStack()

    def __enter__(self) -> Cluster:  # noqa: PYI034 - Self needs Python 3.11
        with ExitStack() as cleanup:
            directory = self._directory or cleanup.enter_context(tempfile.TemporaryDirectory())
            self.members = self._make_members(Path(directory).absolute(), cleanup)
            for member in self.members:
                cleanup.callback(member.kill)
            self.start()
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    @property
    def endpoints(self) -> list[str]:
        """The client URLs of all members."""
        return [member.endpoint for member in self.members]

    @property
    def leader(self) -> Member:
        """The current leader. Waits for an election; raises ``StartError`` without a quorum."""
        deadline_s = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < deadline_s:
            for member in (member for member in self.members if member.is_running):
                with self.client([member.endpoint]) as client:
                    status = client.status()
                if status.leader_id == status.member_id:
                    return member
            time.sleep(POLL_S)
        raise StartError("the cluster has no leader; is a majority running?")

    def client(self, endpoints: Sequence[str] = (), **options: Any) -> Client:
        """Return a new ``kvclient.Client``, by default for all members."""
        from kvclient import Client  # noqa: PLC0415 - pytest loads this module in every run

        return Client(endpoints or self.endpoints, **options)

    def start(self) -> None:
        """Start the members that are not running, and wait until all serve."""
        for member in self.members:
            member.start(wait=False)
        for member in self.members:
            member.wait_healthy()

    def stop(self) -> None:
        """Shut all members down. ``start`` brings them back with their data."""
        for member in self.members:
            member.stop()

    def _make_members(self, directory: Path, cleanup: ExitStack) -> list[Member]:
        directory.mkdir(parents=True, exist_ok=True)
        peers = {f"m{n}": f"http://{HOST}:{_reserve_port(cleanup)}" for n in range(self._size)}
        members = []
        for name, peer in peers.items():
            port = _reserve_port(cleanup)
            arguments = [
                f"--name={name}",
                f"--data-dir={directory / name}",
                f"--listen-client-urls=http://{HOST}:{port}",
                f"--advertise-client-urls=http://{HOST}:{port}",
                f"--listen-peer-urls={peer}",
                f"--initial-advertise-peer-urls={peer}",
                "--initial-cluster=" + ",".join(map("=".join, peers.items())),
                "--enable-v2=true",
                "--workers=0",
                *self._flags,
            ]
            members.append(Member(name, port, arguments, directory / f"{name}.log"))
        return members


def _reserve_port(cleanup: ExitStack) -> int:
    """Return a free port that the kernel gives to nobody else, even while its member is stopped.

    A bound socket that never listens reserves it. ``SO_REUSEADDR`` lets the member bind it too.
    """
    holder = cleanup.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind((HOST, 0))
    port: int = holder.getsockname()[1]
    return port
