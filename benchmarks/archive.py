"""``./run bench archive``: what archiving costs a busy cluster, and how long its changes take to restore.

This is a tool for developers: the manual has none of its figures.

Writes: 256 puts at a time on one member of raftkvd, in turns without and with ``raftkvctl archive``;
measured is processor time, which other programs change less than the rate. Restores: a snapshot of a million keys, alone and with a million
changes after it. Writes ``build/bench/archive.md``.
"""

from __future__ import annotations

import argparse
import hashlib
import os
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks.keyed_load import drive, make_request  # noqa: E402
from benchmarks.reports import REPORTS, write_report  # noqa: E402
from benchmarks.side_by_side import describe_run  # noqa: E402
from etcdwire.changes.segments import SegmentBuilder, name_segment  # noqa: E402
from etcdwire.hot import encode_key_value  # noqa: E402
from etcdwire.http import grpc  # noqa: E402
from etcdwire.protobuf import encode  # noqa: E402
from raftkv.bbolt.writer import write_database  # noqa: E402
from raftkv.snapshot import etcd_form  # noqa: E402
from tests.kit.servers import SOURCES, Cluster, Process  # noqa: E402

VALUE = os.urandom(128) * 2
CONTROL = [sys.executable, "-m", "raftkvctl"]


def read_cpu_s(process: subprocess.Popen[bytes] | None) -> float:
    """Processor time of a process so far."""
    assert process is not None
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def write(member: Process, folder: Path | None, count: int) -> tuple[float, float]:
    """Microseconds of the processor for each put: the member's, and the archiver's if there is one."""
    endpoint = member.client_url.removeprefix("http://")
    puts = [make_request("put", b"bench/k%06d" % i, VALUE)[1] for i in range(10_000)]
    bodies = [grpc.frame(encode(put)) for put in puts]
    picks = (bodies[i * 7 % len(bodies)] for i in range(count))
    archiver = None
    if folder is not None:
        command = [*CONTROL, "--endpoints", endpoint, "archive", str(folder)]
        archiver = subprocess.Popen(command, stderr=subprocess.PIPE, env={"PYTHONPATH": SOURCES})
        assert archiver.stderr is not None
        archiver.stderr.readline()  # it has begun
    before = read_cpu_s(member.process), read_cpu_s(archiver) if archiver else 0.0
    drive(endpoint, "Put", (16, 16), count, lambda *_: next(picks))
    own = 0.0
    if archiver is not None:
        archiver.send_signal(signal.SIGSTOP)  # it has taken all but the last few
        own = read_cpu_s(archiver) - before[1]
        archiver.kill()
        archiver.communicate()
    return (read_cpu_s(member.process) - before[0]) / count * 1e6, own / count * 1e6


def make_history(directory: Path, count: int) -> None:
    """A snapshot with so many keys, and as many changes after it."""

    def rows() -> Iterator[tuple[bytes, bytes]]:
        for revision in range(2, count + 2):
            key = b"registry/pods/%08d" % revision
            row = encode_key_value(key, revision, revision, 1, VALUE, 0)
            yield etcd_form.encode_revision(revision), row

    file = directory / "snapshot.db"
    with file.open("wb") as stream:
        write_database(stream, [(b"key", rows()), (b"meta", [(b"consistent_index", bytes(8))])])
    digest = hashlib.sha256(file.read_bytes()).digest()
    with file.open("ab") as stream:
        stream.write(digest)
    builder = SegmentBuilder(1)
    for revision in range(count + 2, 2 * count + 2):
        key = b"registry/pods/%08d" % (revision * 7 % count)
        row = encode_key_value(key, 2, revision, 2, VALUE, 0)
        builder.add([(revision << 21, row)], revision // 10_000)
        if builder.size_bytes >= 16 << 20 or revision == 2 * count + 1:
            name = name_segment(builder.first, builder.last)
            (directory / "changes" / name).write_bytes(builder.finish({}))
            builder = SegmentBuilder(1)


def restore(directory: Path, *flags: str) -> tuple[float, float]:
    """Seconds on the clock and of the processor."""
    with tempfile.TemporaryDirectory(dir=directory) as target:
        command = [*CONTROL, "snapshot", "restore", str(directory / "snapshot.db"), *flags]
        before, began = resource.getrusage(resource.RUSAGE_CHILDREN), time.monotonic()
        subprocess.run(
            [*command, "--data-dir", f"{target}/m"], check=True, env={"PYTHONPATH": SOURCES},
            stdout=subprocess.DEVNULL,
        )  # fmt: skip
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        used = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
        return time.monotonic() - began, used


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--puts", type=int, default=60_000)
    parser.add_argument("--rounds", type=int, default=5)
    a = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        (directory / "changes").mkdir()
        with Cluster("raftkv", directory) as cluster:
            (member,) = cluster.members
            write(member, None, a.puts // 4)
            alone_us, both_us = [], []
            for number in range(a.rounds):
                alone_us.append(write(member, None, a.puts)[0])
                both_us.append(write(member, directory / f"kept-{number}", a.puts))
        make_history(directory, a.keys)
        alone = [restore(directory) for _ in range(3)]
        both = [restore(directory, "--changes", str(directory / "changes")) for _ in range(3)]
    member_us, archiver_us = (statistics.median(column) for column in zip(*both_us, strict=True))
    rows = [
        f"| {what} | {statistics.median(t for t, _ in found):.1f} s "
        f"| {statistics.median(c for _, c in found):.1f} s |"
        for what, found in (("the snapshot", alone), ("with the changes", both))
    ]
    lines = [
        "# Archived changes",
        "",
        f"Medians (`./run bench archive`). {describe_run()}.",
        "",
        f"| processor time for each put, 256 at a time, {a.rounds} rounds in turns | µs |",
        "|---|---|",
        f"| the member, without an archiver | {statistics.median(alone_us):.0f} |",
        f"| the member that the archiver watches | {member_us:.0f} |",
        f"| `raftkvctl archive` | {archiver_us:.0f} |",
        "",
        "The archiver watches another member than the Raft leader where there is one.",
        "",
        f"| restore {a.keys:,} keys and as many changes | time | processor time |",
        "|---|---|---|",
        *rows,
    ]
    write_report(REPORTS / "archive.md", "\n".join(lines) + "\n")


if __name__ == "__main__":
    main()
