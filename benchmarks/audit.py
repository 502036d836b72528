"""``./run bench audit``: what the audit log costs a cluster that is at the limit of its processors.

Two clusters of three members, one with the log, in alternated rounds. What counts is the ratio within
each round. Writes ``build/bench/audit.md``.
"""

from __future__ import annotations

import argparse
import signal
import statistics
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks.reports import REPORTS, write_report  # noqa: E402
from benchmarks.side_by_side import Side, alternate, describe_run  # noqa: E402

LOADS = ("v3 put 8x8", "v3 put 16x16", "v3 txn 8x8")
ROUNDS = 4
"""With one pair of clusters: equal processes differ by some percent for as long as they live."""
Round = tuple[dict[str, Any], dict[str, Any]]
"""Figures without the log, and with it."""


def measure_pair(found: dict[str, list[Round]]) -> None:
    """Add the rounds of two new clusters to each load."""
    with tempfile.TemporaryDirectory(prefix="raftkv-bench-") as temporary, ExitStack() as stack:
        work = Path(temporary)
        sides: dict[str, Side] = {}
        # One file is enough: only the leader gets requests.
        for name, flags in (("off", []), ("on", [f"--audit-log={work / 'audit.log'}"])):
            (work / name).mkdir()
            side = sides[name] = Side("raftkv", 3, work / name, flags=flags)
            stack.callback(side.cluster.kill)
            side.signal(signal.SIGSTOP)
        for load, rounds in found.items():
            figures = alternate(load, sides, ROUNDS, work)
            rounds.extend(zip(figures["off"], figures["on"], strict=True))


def describe_change(rounds: list[Round], figure: str) -> str:
    """A figure without the log, and by how much the log changes it.

    The rounds of one pair are not independent, so the error is that of the pairs' means.
    """
    each = [100 * (on[figure] / off[figure] - 1) for off, on in rounds]
    changes = [statistics.mean(each[at : at + ROUNDS]) for at in range(0, len(each), ROUNDS)]
    error = statistics.stdev(changes) / len(changes) ** 0.5
    without = statistics.median(off[figure] for off, _ in rounds)
    return f"{without:,.0f} | {statistics.mean(changes):+.1f} ± {error:.1f} %"


def main() -> None:
    """Measure, and write the table."""
    parser = argparse.ArgumentParser(prog="./run bench audit", description=__doc__)
    parser.add_argument(
        "--pairs", type=int, default=8, help="of clusters; each takes a minute or two"
    )
    pairs = parser.parse_args().pairs
    if pairs < 2:
        parser.error(f"--pairs {pairs}: it takes two to estimate an error")
    found: dict[str, list[Round]] = {load: [] for load in LOADS}
    for number in range(pairs):
        print(f"pair {number + 1} of {pairs}", file=sys.stderr)
        measure_pair(found)
    lines = [
        "# The cost of the audit log",
        "",
        f"`./run bench audit`: {pairs} pairs of three-member clusters, {ROUNDS} alternated rounds each.",
        "Changes are means of the pairs, with their standard errors.",
        "A load of 8x8 has 8 connections with 8 requests under way on each.",
        f"{describe_run()}.",
        "",
        "| load | requests a second | with the log | processor time of all members, us | with the log |",
        "|---|---|---|---|---|",
    ]
    for load, rounds in found.items():
        lines.append(
            f"| {load} | {describe_change(rounds, 'rps')} | {describe_change(rounds, 'cpu_us')} |"
        )
    text = "\n".join(lines) + "\n"
    write_report(REPORTS / "audit.md", text)


if __name__ == "__main__":
    main()
