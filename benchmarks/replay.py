"""``./run bench replay``: time, disk and memory of a restore as the archived changes grow.

This is a tool for developers: the manual has none of its figures.

Writes ``build/bench/replay.md``.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks.reports import REPORTS, write_report  # noqa: E402
from etcdwire.changes.rows import Row  # noqa: E402
from etcdwire.changes.segments import SegmentBuilder, make_link, name_segment  # noqa: E402
from etcdwire.hot import encode_key_value  # noqa: E402
from kvbackup.repository.layout import Kind, format_place, name_snapshot  # noqa: E402
from kvbackup.repository.repository import Repository  # noqa: E402
from kvbackup.storage.folder import FolderStorage  # noqa: E402
from tests.simulation.test_verified_archives import save  # noqa: E402

VALUE_BYTES = 1024
FACTORS = (1, 10, 100)


def make_round(keys: int, number: int) -> list[Row]:
    """Write every key once, in random order. Values compress to about half."""
    chance, rows = random.Random(number), []
    for revision, key in enumerate(chance.sample(range(keys), keys), number * keys + 2):
        value = chance.randbytes(VALUE_BYTES // 2) * 2
        rows.append(
            (
                revision << 21,
                encode_key_value(b"key/%08d" % key, 2, revision, number + 1, value, 0),
            )
        )
    return rows


def fill(folder: Path, keys: int) -> None:
    repository, rows = Repository(FolderStorage(folder), "etcd"), make_round(keys, 0)
    save(folder / "base.db", rows, 0)
    with (folder / "base.db").open("rb") as file:
        repository.add_snapshot(
            name_snapshot(1), file, Kind.MANUAL, format_place(1, keys + 1, keys + 1)
        )
    for number in range(1, max(FACTORS) + 1):
        builder = SegmentBuilder(1, make_link(rows, number * keys + 1))
        builder.add(rows := make_round(keys, number), number + 1)
        repository.write_segment(
            "1", name_segment(builder.first, builder.last), builder.finish({})
        )


def measure(folder: Path, *flags: str) -> str:
    (target := folder / "restored").mkdir()
    command = [sys.executable, "-m", "raftkvctl", "snapshot", "restore", f"file://{folder}/etcd"]
    began_s, before, disk_bytes, memory_kib = time.monotonic(), os.times(), 0, 0
    with subprocess.Popen([*command, f"--data-dir={target}/data", *flags]) as process:
        while process.poll() is None:
            with suppress(OSError, IndexError):  # a file or the process has just gone
                disk_bytes = max(
                    disk_bytes, sum(one.stat().st_blocks * 512 for one in target.rglob("*"))
                )
                status = Path(f"/proc/{process.pid}/status").read_text()
                memory_kib = int(status.split("VmHWM:")[1].split()[0])
            time.sleep(0.02)
    assert process.returncode == 0
    took_s, cpu_s = time.monotonic() - began_s, sum(os.times()[2:4]) - sum(before[2:4])
    shutil.rmtree(target)
    return f"{took_s:.1f} s | {cpu_s:.1f} s | {disk_bytes >> 20:,} MiB | {memory_kib >> 10:,} MiB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=16_384)
    keys = parser.parse_args().keys
    lines = [
        "# Restoring many changes",
        "",
        f"`./run bench replay` on {time.strftime('%Y-%m-%d')}: one run each, Python {sys.version.split()[0]}, {os.cpu_count()} shared cores.",
        f"`raftkvctl snapshot restore` reads a local repository with {keys:,} live keys of 1 KiB.",
        "History is discarded with `--mark-compacted`; the charm's drills and restores compact with the same code.",
        "Disk is sampled every 20 ms. Memory is the peak resident size, including mapped files.",
        "",
        "| changes / live data | history | time | processor time | peak disk | peak memory |",
        "|---|---|---|---|---|---|",
    ]
    with tempfile.TemporaryDirectory() as name:
        fill(Path(name), keys)
        for history, flags in (
            ("discarded", ("--bump-revision=1", "--mark-compacted")),
            ("kept", ()),
        ):
            for factor in FACTORS:
                figures = measure(Path(name), f"--to-revision={(factor + 1) * keys + 1}", *flags)
                lines.append(f"| {factor} | {history} | {figures} |")
    write_report(REPORTS / "replay.md", "\n".join(lines) + "\n")


if __name__ == "__main__":
    main()
