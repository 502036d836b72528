"""``./run bench one-put``: what the time of one put is spent on, when a single client writes.

This is a tool for developers: the manual has none of its figures.

Three members of each engine, and a third side that shows what is left to gain: three processes that do
only what any replicated log has to do. The first sends the request to the other two, all of them append it
to a file and sync, and the first answers once one of the others has. Rounds alternate. Writes
``build/bench/one-put.md``.
"""

from __future__ import annotations

import argparse
import os
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from multiprocessing import Process
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks.reports import REPORTS, write_report  # noqa: E402
from benchmarks.side_by_side import ENGINES, KEY, VALUE, Side, describe_run, used_s  # noqa: E402
from kvclient import Client  # noqa: E402

PUTS = 300
RECORD = bytes(350)
"""As many bytes as a put takes in the log."""
FILE_BYTES = 64 << 20


class Bare:
    """Three processes, and a connection to the first."""

    def __init__(self, directory: Path) -> None:
        listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]
        self.processes = [
            Process(target=_serve, args=(directory / f"{number}", listener, others), daemon=True)
            for number, listener in enumerate(listeners)
            for others in ([one.getsockname() for one in listeners[1:]] if not number else [],)
        ]
        for process in reversed(self.processes):
            process.start()
        self._connection = _connect(listeners[0].getsockname())

    def put(self) -> None:
        """One request and its answer."""
        self._connection.sendall(RECORD)
        self._connection.recv(1)


def _connect(address: tuple[str, int]) -> socket.socket:
    connection = socket.create_connection(address)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def _serve(path: Path, listener: socket.socket, others: list[tuple[str, int]]) -> None:
    followers = [_connect(address) for address in others]
    connection, _ = listener.accept()
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    log = os.open(path, os.O_RDWR | os.O_CREAT)
    os.posix_fallocate(log, 0, FILE_BYTES)
    os.fsync(log)
    with suppress(ConnectionError):
        while record := connection.recv(len(RECORD), socket.MSG_WAITALL):
            for follower in followers:
                follower.sendall(record)
            os.write(log, record)
            os.fdatasync(log)
            for follower in followers[:1]:
                follower.recv(1)
            connection.sendall(b"\1")
            for follower in followers[1:]:
                follower.recv(1)


def measure(put: Callable[[], object], pids: list[int]) -> tuple[float, list[float]]:
    """(median time of a put, processor time that each process took for one), in microseconds."""
    before = [used_s(pid) for pid in pids]
    times = []
    for _ in range(PUTS):
        began = time.perf_counter()
        put()
        times.append(time.perf_counter() - began)
    used = [(used_s(pid) - one) / PUTS * 1e6 for pid, one in zip(pids, before, strict=True)]
    return statistics.median(times) * 1e6, used


def main() -> None:
    """Measure, and write the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=15)
    rounds = parser.parse_args().rounds
    found: dict[str, list[tuple[float, list[float]]]] = {}
    with tempfile.TemporaryDirectory(prefix="raftkv-bench-") as temporary:
        work = Path(temporary)
        bare = Bare(work)
        puts: dict[str, tuple[Callable[[], object], list[int]]] = {
            "what it takes at least": (bare.put, [p.pid or 0 for p in bare.processes])
        }
        sides = []
        for name, engine in ENGINES.items():
            (work / name).mkdir()
            side = Side(engine, 3, work / name)
            sides.append(side)
            at = side.cluster.endpoints.index(side.leader)
            pids = [side.pids.pop(at), *side.pids]
            client = Client([side.leader])
            puts[name] = (lambda client=client: client.put(KEY, VALUE)), pids  # type: ignore[misc]
        try:
            for number in range(rounds):
                for name, (put, pids) in puts.items():
                    found.setdefault(name, []).append(measure(put, pids))
                print(f"round {number + 1} of {rounds}", file=sys.stderr)
        finally:
            for side in sides:
                side.cluster.kill()
    lines = [
        "# One client's put, in three members",
        "",
        f"Medians of {rounds} alternated rounds of {PUTS} puts. {describe_run()}",
        "",
        "| | time of a put | processor time of the leader | of a follower |",
        "|---|---|---|---|",
    ]
    for name, results in found.items():
        took = statistics.median(one for one, _ in results)
        leader = statistics.median(used[0] for _, used in results)
        follower = statistics.median(statistics.mean(used[1:]) for _, used in results)
        lines.append(f"| {name} | {took:.0f} us | {leader:.0f} us | {follower:.0f} us |")
    text = "\n".join(lines) + "\n"
    write_report(REPORTS / "one-put.md", text)


if __name__ == "__main__":
    main()
