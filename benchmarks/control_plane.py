"""``./run bench control-plane``: what a real Kubernetes control plane costs the members, beside etcd.

``kube-apiserver`` and ``kube-controller-manager`` from PATH use three members as the charm deploys them.
Clients create and patch ConfigMaps, and then delete their namespace. The API server limits the rate, so the
members' processor time is what counts. Writes ``build/bench/control-plane.md``.
"""

from __future__ import annotations

import argparse
import json
import secrets
import shutil
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPSConnection
from pathlib import Path
from statistics import median
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks.reports import REPORTS, write_report  # noqa: E402
from benchmarks.side_by_side import (  # noqa: E402
    ENGINES,
    USER,
    Side,
    describe_deployment,
    describe_run,
)
from tests.kit.servers import free_ports  # noqa: E402
from tests.kit.waiting import wait_for  # noqa: E402

PROGRAMS = ("kube-apiserver", "kube-controller-manager")
CLIENTS = 16
NAMESPACE = "/api/v1/namespaces/bench"
PHASES = ("create", "patch", "delete the namespace")
START_S, DELETION_S = 120, 600


class ControlPlane:
    """Both programs on loopback, and their administrator."""

    def __init__(self, side: Side, directory: Path) -> None:
        self._side = side
        self._directory = directory
        (self._port,) = free_ports(1)
        self._token = secrets.token_hex()
        self._tls = ssl.create_default_context(cafile=side.authority.path)

    def _list_server_flags(self) -> list[str]:
        authority, tokens = self._side.authority, self._directory / "tokens"
        tokens.write_text(f"{self._token},admin,1,system:masters\n")
        user_certificate, user_key = authority.issue(USER)
        certificate, key = authority.issue("apiserver")
        endpoints = ",".join(member.secure_url for member in self._side.cluster.members)
        return [
            f"--etcd-servers={endpoints}", f"--etcd-cafile={authority.path}",
            f"--etcd-certfile={user_certificate}", f"--etcd-keyfile={user_key}",
            "--bind-address=127.0.0.1", f"--secure-port={self._port}",
            "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
            f"--tls-cert-file={certificate}", f"--tls-private-key-file={key}",
            f"--token-auth-file={tokens}", "--service-cluster-ip-range=10.96.0.0/24",
            "--service-account-issuer=bench", f"--service-account-key-file={certificate}",
            f"--service-account-signing-key-file={key}",
        ]  # fmt: skip

    def _list_controller_flags(self) -> list[str]:
        server = {
            "server": f"https://127.0.0.1:{self._port}",
            "certificate-authority": str(self._side.authority.path),
        }
        configuration = {
            "clusters": [{"name": "bench", "cluster": server}],
            "users": [{"name": "admin", "user": {"token": self._token}}],
            "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "admin"}}],
            "current-context": "bench",
        }
        path = self._directory / "kubeconfig"
        path.write_text(json.dumps(configuration))
        controllers = "--controllers=namespace,garbagecollector,serviceaccount"
        return [f"--kubeconfig={path}", controllers, "--leader-elect=false", "--secure-port=0"]

    @contextmanager
    def _running(self, program: str, flags: list[str]) -> Iterator[Callable[[], None]]:
        """Yields what raises if the program has ended."""
        log = self._directory / f"{program}.log"
        with log.open("w") as file, subprocess.Popen([program, *flags], stderr=file) as process:

            def demand_alive() -> None:
                if process.poll() is not None:
                    raise RuntimeError(f"{program} has ended: {log.read_text()[-2000:]}")

            try:
                yield demand_alive
            finally:
                process.kill()

    @contextmanager
    def serving(self) -> Iterator[None]:
        """Run both, with a namespace in which the controllers have done their work."""
        with self._running(PROGRAMS[0], self._list_server_flags()) as demand_alive:
            self._wait_for("/readyz", demand_alive)
            with closing(self._connect()) as connection:
                namespace = {"metadata": {"name": "bench"}}
                self._send(connection, "POST", "/api/v1/namespaces", namespace)
            with self._running(PROGRAMS[1], self._list_controller_flags()) as demand_alive:
                self._wait_for(f"{NAMESPACE}/serviceaccounts/default", demand_alive)
                yield

    def _wait_for(self, path: str, demand_alive: Callable[[], None]) -> None:
        def is_there() -> bool:
            demand_alive()
            return self._read_status(path) == 200

        wait_for(is_there, START_S, path)

    def _connect(self) -> HTTPSConnection:
        return HTTPSConnection("127.0.0.1", self._port, timeout=120, context=self._tls)

    def _ask(
        self, connection: HTTPSConnection, method: str, path: str, body: Any
    ) -> tuple[int, bytes]:
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": f"application/{kind}"}
        connection.request(method, path, body and json.dumps(body), headers)
        answer = connection.getresponse()
        return answer.status, answer.read()

    def _send(self, connection: HTTPSConnection, method: str, path: str, body: Any) -> None:
        status, text = self._ask(connection, method, path, body)
        if status >= 300:
            raise RuntimeError(f"{method} {path}: {status} {text!r}")

    def _read_status(self, path: str) -> int:
        with suppress(OSError), closing(self._connect()) as connection:
            return self._ask(connection, "GET", path, None)[0]
        return 0

    def write(self, count: int, *, is_new: bool) -> None:
        """Create or patch so many objects of 1 KiB."""

        def run_client(first: int) -> None:
            with closing(self._connect()) as connection:
                for name in (f"c{number}" for number in range(first, count, CLIENTS)):
                    body = {"metadata": {"name": name}, "data": {"value": secrets.token_hex(512)}}
                    method, tail = ("POST", "") if is_new else ("PATCH", f"/{name}")
                    self._send(connection, method, f"{NAMESPACE}/configmaps{tail}", body)

        with ThreadPoolExecutor(CLIENTS) as threads:
            list(threads.map(run_client, range(CLIENTS)))

    def delete_namespace(self) -> None:
        """The namespace controller has its objects deleted one at a time."""
        with closing(self._connect()) as connection:
            self._send(connection, "DELETE", NAMESPACE, None)
            wait_for(
                lambda: (
                    self._ask(connection, "GET", f"{NAMESPACE}?resourceVersion=0", None)[0] == 404
                ),
                DELETION_S,
                "the namespace is gone",
            )


def measure(engine: str, count: int) -> list[float]:
    """Milliseconds of all members' processor time per object, for each phase."""
    with tempfile.TemporaryDirectory(prefix="raftkv-bench-") as temporary:
        side = Side(engine, 3, Path(temporary), is_deployed=True)
        try:
            plane = ControlPlane(side, Path(temporary))
            with plane.serving():
                phases: tuple[Callable[[], None], ...] = (
                    lambda: plane.write(count, is_new=True),
                    lambda: plane.write(count, is_new=False),
                    plane.delete_namespace,
                )
                used_ms = []
                for run in phases:
                    before_s = side.cpu_s()[0]
                    run()
                    used_ms.append((side.cpu_s()[0] - before_s) / count * 1000)
                return used_ms
        finally:
            side.cluster.kill()


def write_row(phase: str, etcd_ms: Sequence[float], ours_ms: Sequence[float]) -> str:
    """One phase, from its figure in each round."""
    theirs, own = median(etcd_ms), median(ours_ms)
    ratios = [one / other for one, other in zip(ours_ms, etcd_ms, strict=True)]
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    return f"| {phase} | {theirs:.2f} ms | {own:.2f} ms | {own / theirs:.2f} | {spread} |"


def main() -> None:
    """Measure and write the report."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--objects", type=int, default=2000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--out", type=Path, default=REPORTS / "control-plane.md")
    options = parser.parse_args()
    for program in PROGRAMS:
        if shutil.which(program) is None:
            sys.exit(f"bench: {program} is not in PATH; conda-forge has it in kubernetes-server")
    if ENGINES["etcd"] != "newest":
        sys.exit("bench: install Go, which builds the newest etcd")
    found: dict[str, list[list[float]]] = {name: [] for name in ENGINES}
    for number in range(options.rounds):
        for name in sorted(ENGINES, reverse=number % 2 == 1):
            print(f"round {number + 1} of {options.rounds}: {name}", file=sys.stderr)
            found[name].append(measure(ENGINES[name], options.objects))
    by_phase = (zip(*found[name], strict=True) for name in ("etcd", "raftkv"))
    rows = map(write_row, PHASES, *by_phase)
    write_report(
        options.out,
        "# A Kubernetes control plane\n\n"
        f"Processor time of three members per object, for {options.objects:,} ConfigMaps and {CLIENTS} "
        f"clients (`./run bench control-plane`). {describe_deployment()}. "
        f"Medians of {options.rounds} alternated rounds. {describe_run()}.\n\n"
        "| phase | etcd | raftkvd | raftkvd / etcd | by round |\n|---|---|---|---|---|\n"
        + "\n".join(rows)
        + "\n",
    )


if __name__ == "__main__":
    main()
