"""``./run bench recovery``: the time from a snapshot file to the first read, beside the newest etcd.

Each engine saves a snapshot of one idle member with its own tool, restores that, and starts on the result.
The engines take turns. Needs Go. Writes ``build/bench/recovery.md``.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks.reports import REPORTS, write_report  # noqa: E402
from benchmarks.restart import start  # noqa: E402
from benchmarks.side_by_side import ENGINES, FLAGS, describe_run  # noqa: E402
from etcdwire.hot import encode_key_value  # noqa: E402
from raftkv.bbolt.writer import write_database  # noqa: E402
from raftkv.snapshot import etcd_form as form  # noqa: E402
from raftkv.snapshot.source import append_hash  # noqa: E402
from tests.kit.servers import NEWEST, SOURCES, Cluster  # noqa: E402

VALUE = random.Random(0).randbytes(1024)
PER_TXN = 128
RAFTKVCTL = (sys.executable, "-m", "raftkvctl")
SAVERS = {"etcd": (NEWEST / "etcdctl",), "raftkv": RAFTKVCTL}
RESTORERS = {"etcd": (NEWEST / "etcdutl",), "raftkv": RAFTKVCTL}


class Times(NamedTuple):
    """One round of one engine, in seconds."""

    save: float
    restore: float
    start: float

    @property
    def recovery(self) -> float:
        return self.restore + self.start


def make_rows(count: int) -> Iterator[tuple[bytes, bytes]]:
    """Write each key once, in random order."""
    for number, key in enumerate(random.Random(0).sample(range(count), count)):
        revision = 2 + number // PER_TXN
        row = encode_key_value(b"key/%08d" % key, revision, revision, 1, VALUE, 0)
        yield form.encode_revision(revision, number % PER_TXN), row


def run_timed(*command: str | Path) -> float:
    os.sync()  # or it would wait for the files of the step before
    began_s = time.monotonic()
    environment = os.environ | {"PYTHONPATH": SOURCES}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"bench: {command[0]} failed: {done.stderr[-2000:]}")
    return time.monotonic() - began_s


def measure(engine: str, source: Path, saved: Path) -> Times:
    """Restore one snapshot, start on it, and save another."""
    folder = saved.with_suffix(".member")
    folder.mkdir()
    cluster = Cluster(ENGINES[engine], folder, 1, [*FLAGS, f"--quota-backend-bytes={16 << 30}"])
    cluster.make_members(["m0"])
    (member,) = cluster.members
    flags = ["--name=m0", f"--data-dir={folder / 'm0'}", f"--initial-cluster=m0={member.peer_url}"]
    flags.append(f"--initial-advertise-peer-urls={member.peer_url}")
    try:
        restore_s = run_timed(*RESTORERS[engine], "snapshot", "restore", source, *flags)
        start_s = start(member, b"key/%08d" % 0, VALUE)
        saved.unlink(missing_ok=True)
        endpoints = f"--endpoints={member.client_url}"
        save_s = run_timed(*SAVERS[engine], endpoints, "snapshot", "save", saved)
    finally:
        cluster.kill()
        shutil.rmtree(folder)
    return Times(save_s, restore_s, start_s)


def compare(keys: int, rounds: int, folder: Path) -> dict[str, list[Times]]:
    first = folder / "first.db"
    with first.open("wb") as file:
        write_database(file, [(form.KEY, make_rows(keys)), (form.META, [])])
    append_hash(first)
    for engine in ENGINES:
        print(f"{engine} makes its own snapshot of {keys:,} keys", file=sys.stderr)
        measure(engine, first, folder / f"{engine}.db")
    first.unlink()
    found: dict[str, list[Times]] = {engine: [] for engine in ENGINES}
    for number in range(rounds):
        for engine in sorted(ENGINES, reverse=number % 2 == 1):
            own = folder / f"{engine}.db"
            found[engine].append(measure(engine, own, own))
            print(f"round {number + 1}, {engine}: {found[engine][-1]}", file=sys.stderr)
    return found


def format_rows(keys: int, found: dict[str, list[Times]]) -> Iterator[str]:
    medians = {}
    for engine, rounds in found.items():
        steps = [f"{statistics.median(step):.1f} s" for step in zip(*rounds, strict=True)]
        totals = [one.recovery for one in rounds]
        medians[engine] = statistics.median(totals)
        total = f"{medians[engine]:.1f} s ({min(totals):.1f} to {max(totals):.1f})"
        ratio = f"{medians[engine] / medians['etcd']:.2f}"
        yield f"| {' | '.join([f'{keys:,}', engine, *steps, total, ratio])} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--rounds", type=int, default=3, help="for each engine (default: 3)")
    options = parser.parse_args()
    if min(options.keys) < 1 or options.rounds < 1:
        parser.error("give at least one key and one round")
    if not RESTORERS["etcd"][0].exists():
        sys.exit("bench: this needs Go, which builds the newest etcd: see .cache/newest.log")
    lines = [
        "# Time to recover",
        "",
        f"{describe_run()}. Values of 1 KiB, one member, medians of {options.rounds} rounds.",
        "",
        "| keys | engine | save | restore | start | restore and start | ratio |",
        "|---|---|---|---|---|---|---|",
    ]
    for keys in options.keys:
        with tempfile.TemporaryDirectory(prefix="raftkv-bench-") as folder:
            lines += format_rows(keys, compare(keys, options.rounds, Path(folder)))
    write_report(REPORTS / "recovery.md", "\n".join([*lines, ""]))


if __name__ == "__main__":
    main()
