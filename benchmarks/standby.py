"""``./run bench standby``: what a standby costs its primary, and whether it keeps up.

This is a tool for developers: the manual has none of its figures.

Measures processor time of each member per put, not puts per second: on a machine where primary, standby
and clients share the processors, a standby would otherwise be charged with its own work. Each figure is
the median of several rounds, in turns with the standby stopped and with it running. Writes
``build/bench/standby.md``.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import signal
import statistics
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks.reports import REPORTS, write_report  # noqa: E402
from benchmarks.side_by_side import FLAGS, describe_run  # noqa: E402
from kvclient import AsyncClient, Client  # noqa: E402
from tests.kit.servers import Cluster, Process  # noqa: E402
from tests.kit.waiting import wait_for  # noqa: E402

CLIENTS = 32
TICKS = os.sysconf("SC_CLK_TCK")


def used_s(member: Process) -> float:
    """Processor time of a member so far."""
    assert member.process is not None
    text = Path(f"/proc/{member.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(text[11]) + int(text[12])) / TICKS


async def put_many(endpoint: str, count: int) -> None:
    """Put 256 bytes so many times, by 32 clients at once."""
    value = os.urandom(256)

    async def put(client: AsyncClient, number: int) -> None:
        for place in range(count // CLIENTS):
            await client.put(b"load/%d/%d" % (number, place % 500), value)

    async with AsyncClient([endpoint], timeout_s=60) as client:
        await asyncio.gather(*(put(client, number) for number in range(CLIENTS)))


def is_current(standby: Client, primary: Client) -> bool:
    """Whether the standby has all that its primary has."""
    ours, theirs = standby.status(), primary.status()
    return ours.revision == theirs.revision and not any("filled" in e for e in ours.errors)


def measure(leader: Process, standby: Process, count: int) -> tuple[float, float]:
    """Microseconds per put of both."""
    before = used_s(leader), used_s(standby)
    asyncio.run(put_many(leader.client_url, count))
    return (
        (used_s(leader) - before[0]) / count * 1e6,
        (used_s(standby) - before[1]) / count * 1e6,
    )


def compare(directory: Path, size: int, count: int, rounds: int) -> str:
    """One row of the table."""
    (directory / "primary").mkdir(parents=True)
    (directory / "standby").mkdir()
    with Cluster("raftkv", directory / "primary", size, FLAGS) as primary:
        leader = primary.members[0]
        primary.lead(leader)
        flags = [*FLAGS, "--follow", ",".join(primary.endpoints)]
        with (
            Cluster("raftkv", directory / "standby", 1, flags) as standby,
            standby.client() as ours,
            primary.client() as theirs,
        ):
            (follower,) = standby.members
            assert follower.process is not None
            measure(leader, follower, count)
            alone, followed = [], []
            for _ in range(rounds):
                wait_for(lambda: is_current(ours, theirs), 60, "it has everything")
                follower.process.send_signal(signal.SIGSTOP)
                alone.append(measure(leader, follower, count)[0])
                follower.process.send_signal(signal.SIGCONT)
                wait_for(lambda: is_current(ours, theirs), 60, "it has everything")
                followed.append(measure(leader, follower, count))
    alone_us = statistics.median(alone)
    leader_us, standby_us = map(statistics.median, zip(*followed, strict=True))
    change = (leader_us / alone_us - 1) * 100
    return (
        f"| {size} | {alone_us:.0f} µs | {leader_us:.0f} µs ({change:+.0f} %) "
        f"| {standby_us:.0f} µs |\n"
    )


def main() -> None:
    """Measure and write the report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--puts", type=int, default=16000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--out", type=Path, default=REPORTS / "standby.md")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as place:
        rows = [
            compare(Path(place) / str(size), size, options.puts, options.rounds) for size in (3, 1)
        ]
    load = os.getloadavg()[0]
    write_report(
        options.out,
        "# What a standby costs its primary\n\n"
        f"Processor time per put of 256 bytes, {CLIENTS} at a time; medians of {options.rounds} "
        f"rounds, in turns with the standby stopped and running (`./run bench standby`). {describe_run()}. The load average was {load:.0f}: above 2, "
        "other programs used the processors, and differences of a quarter mean nothing.\n\n"
        "| members of the primary | its leader alone | its leader, followed | the standby |\n"
        "|---|---|---|---|\n" + "".join(rows) + "\n"
        "A standby keeps up with a primary whose leader needs as long as it does, or longer. It reads "
        "from a member that does not lead, if there is one.\n",
    )


if __name__ == "__main__":
    main()
