"""``./run bench everyday``: lists, counts and other everyday work, through etcd's Go client.

raftkvd and the newest etcd take turns, as in ``side_by_side``. Needs Go. Writes
``build/bench/everyday.md``.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks.go_programs import build_program  # noqa: E402
from benchmarks.reports import REPORTS, save_report  # noqa: E402
from benchmarks.side_by_side import ENGINES, Side, describe_run, wait_settled  # noqa: E402

CLIENT = "everyday_load"
WORKLOADS = {
    "pages": "list in pages of 500 at the first page's revision",
    "page": "one page of 500, from anywhere in the prefix",
    "count": "`count_only` of the prefix",
    "keys": "`keys_only` of the prefix",
    "hashkv": "`HashKV`",
    "snapshot": "snapshot",
    "defragment": "defragmentation without writers",
    "busy-defragment": "defragmentation beside a client that puts",
    "keep-alive": "renew a lease on a new stream, 64 at a time",
    "json-page": "one page of 500 as JSON",
    "json-get": "gets as JSON, 8 at a time",
    "puts-beside-list": "puts, 8 at a time, beside a client that lists everything",
    "list-beside-puts": "list everything at once, beside a client that puts",
    "json-put": "puts as JSON, 8 at a time",
    "watch": "create and cancel a watch, 8 at a time",
    "lease": "grant a lease, attach a key and revoke it, 8 at a time",
    "lock": "take and release one lock, 4 contenders",
    "stm": "STM transfers between 1,000 keys, 8 at a time",
    "txn100": "transactions of 100 puts of 256 bytes, 4 at a time",
    "large-put": "puts of 100 KiB, 4 at a time",
}
"""Those that read the whole store come before those that make it grow."""
GROWING = ("page", "count", "keys")


class Setup(NamedTuple):
    """A cluster and what it holds under one prefix."""

    members: int
    keys: int
    value_bytes: int


class Result(NamedTuple):
    """Medians of one engine."""

    per_s: float
    cpu_ms: float
    """Of all members, per operation."""


def run_client(side: Side, setup: Setup, workload: str, seconds: float = 0) -> str:
    """What the Go client prints."""
    command = [
        build_program(CLIENT), f"-endpoint={side.leader}", f"-gateway={side.http_leader}",
        f"-keys={setup.keys}", f"-value-bytes={setup.value_bytes}", f"-seconds={seconds}", workload,
    ]  # fmt: skip
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


@contextmanager
def filled_clusters(setup: Setup) -> Iterator[dict[str, Side]]:
    """One cluster of each engine, both stopped with SIGSTOP."""
    sides: dict[str, Side] = {}
    with tempfile.TemporaryDirectory(prefix="raftkv-bench-") as temporary:
        try:
            for name, engine in ENGINES.items():
                directory = Path(temporary, name)
                directory.mkdir()
                quota = [f"--quota-backend-bytes={8 << 30}"]
                side = sides[name] = Side(engine, setup.members, directory, flags=quota)
                run_client(side, setup, "fill")
                wait_settled(side)
                side.signal(signal.SIGSTOP)
            yield sides
        finally:
            for side in sides.values():
                side.signal(signal.SIGCONT)
                side.cluster.kill()


def measure(side: Side, setup: Setup, workload: str, seconds: float) -> Result:
    """One round of one engine."""
    side.signal(signal.SIGCONT)
    wait_settled(side)
    before_s = side.cpu_s()[0]
    found = json.loads(run_client(side, setup, workload, seconds))
    used_s = side.cpu_s()[0] - before_s
    side.signal(signal.SIGSTOP)
    return Result(found["rps"], 1000 * used_s / found["n"])


def compare(setup: Setup, workloads: list[str], rounds: int, seconds: float) -> Iterator[str]:
    """A row of the table for each workload."""
    with filled_clusters(setup) as sides:
        for workload in workloads:
            found: dict[str, list[Result]] = {name: [] for name in sides}
            for number in range(rounds):
                for name in sorted(sides, reverse=number % 2 == 1):
                    found[name].append(measure(sides[name], setup, workload, seconds))
            etcd, ours = (
                Result(*map(statistics.median, zip(*found[name], strict=True)))
                for name in ("etcd", "raftkv")
            )
            pairs = zip(found["etcd"], found["raftkv"], strict=True)
            ratios = [one.per_s / other.per_s for other, one in pairs]
            row = (
                f"| {WORKLOADS[workload]} | {setup.keys:,} | {etcd.per_s:,.2f} | {ours.per_s:,.2f} "
                f"| **{ours.per_s / etcd.per_s:.2f}** | {min(ratios):.2f} to {max(ratios):.2f} "
                f"| {etcd.cpu_ms:,.2f} / {ours.cpu_ms:,.2f} |"
            )
            print(row, flush=True)
            yield row


def describe_load() -> str:
    """How busy the machine was in the last quarter of an hour."""
    load = os.getloadavg()[2]
    if load <= 2 * (os.cpu_count() or 1):
        return f"The load average was {load:.0f}."
    return f"The machine was busy with other work (load average {load:.0f}), so read the ratios, not the rates."


HEAD = (
    "| workload | keys | etcd /s | raftkvd /s | **ratio** | ratio by round | CPU ms, etcd / raftkvd |",
    "|---|---|---|---|---|---|---|",
)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3, help="of each round")
    parser.add_argument("--loads", default=",".join(WORKLOADS), help="default: %(default)s")
    parser.add_argument("--growth", default="10000,100000,1000000", help="default: %(default)s")
    parser.add_argument("--no-table", action="store_true")
    a = parser.parse_args()
    build_program(CLIENT)
    loads = a.loads.split(",")
    if not set(loads) <= WORKLOADS.keys():
        parser.error(f"--loads takes some of {', '.join(WORKLOADS)}, not {a.loads}")
    rows = list(compare(Setup(3, 100_000, 1024), loads, a.rounds, a.seconds))
    growing = [load for load in loads if load in GROWING]
    growth = [
        row
        for keys in filter(None, a.growth.split(",") if growing else ())
        for row in compare(Setup(1, int(keys), 256), growing, a.rounds, a.seconds)
    ]
    method = (
        f"{describe_run()}. Medians of {a.rounds} alternated rounds of at least {a.seconds:g} s with etcd's Go "
        f"client. {describe_load()} Beside pages, counts and `keys_only`, one "
        "more client creates and deletes keys in the prefix as fast as it can. CPU is that of all members per "
        "operation, the work for that client included."
    )
    lines = [
        "# Everyday workloads",
        "",
        method,
        "",
        "## Three members, values of 1 KiB",
        "",
        *HEAD,
        *rows,
    ]
    lines += [
        "",
        "## Growth: one member, values of 256 bytes",
        "",
        *HEAD,
        *sorted(growth, key=lambda row: row.split("|")[1]),
    ]
    if not a.no_table:
        save_report(REPORTS / "everyday.md", "\n".join(lines) + "\n")


if __name__ == "__main__":
    main()
