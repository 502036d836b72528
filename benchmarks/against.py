"""``./run bench against SOURCES``: this code and another tree of it, in alternated rounds.

For a change that is worth a few percent, which single runs differ by anyway. Two clusters, one of
them stopped; what counts is the ratio within each round, given with its standard error. SOURCES is
the ``src`` of another checkout, or of a build.
"""

from __future__ import annotations

import argparse
import itertools
import signal
import statistics
import sys
import tempfile
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks.side_by_side import LOADS, Side, alternate, is_deployed  # noqa: E402
from tests.kit.servers import SOURCES  # noqa: E402

Rounds = list[dict[str, Any]]


def format_ratio(key: str, rounds: Rounds, base: Rounds, digits: int = 2) -> str:
    """The mean of the ratios within each round, and its standard error."""
    ratios = [one[key] / other[key] for one, other in zip(rounds, base, strict=True)]
    error = statistics.stdev(ratios) / len(ratios) ** 0.5
    return f"{statistics.mean(ratios):.{digits}f} ± {error:.{digits}f}"


def compare(other: Path, loads: list[str], size: int, rounds: int) -> None:
    """Print a row for each load."""
    with tempfile.TemporaryDirectory(prefix="raftkv-bench-") as temporary:
        work = Path(temporary)
        sides: dict[str, Side] = {}
        try:
            for name, sources in (("other", str(other)), ("this", SOURCES)):
                (work / name).mkdir()
                sides[name] = Side(
                    "raftkv", size, work / name, sources, is_deployed=is_deployed(loads[0])
                )
                sides[name].signal(signal.SIGSTOP)
            print(
                "| members | load | this / other | p50 us | p99 us | CPU us |\n" + "|---" * 6 + "|"
            )
            for load in loads:
                print(compare_one(load, size, sides, rounds, work), flush=True)
        finally:
            for side in sides.values():
                side.signal(signal.SIGCONT)
                side.cluster.kill()


def compare_one(load: str, size: int, sides: dict[str, Side], rounds: int, work: Path) -> str:
    """The row of one load; pairs are other / this."""
    other, this = alternate(load, sides, rounds, work).values()
    pairs = [
        " / ".join(f"{statistics.median(row[key] for row in rows):.0f}" for rows in (other, this))
        for key in ("p50_us", "p99_us", "cpu_us")
    ]
    ratio = format_ratio("rps", this, other, digits=3)
    return f"| {size} | {load} | {ratio} | {' | '.join(pairs)} |"


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="./run bench against", description=__doc__)
    parser.add_argument("sources", type=Path)
    parser.add_argument("--loads", default="v3 put 1x1,v3 put 16x16,v2 put 1,v2 put 64")
    parser.add_argument("--members", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=12)
    given = parser.parse_args()
    if given.rounds < 2:
        parser.error("--rounds: two at least, for the error")
    loads = given.loads.split(",")
    unknown = [load for load in loads if load not in LOADS]
    if unknown:
        sys.exit(f"bench: no such load: {unknown[0]} (there are {', '.join(LOADS)})")
    if not (given.sources / "raftkv").is_dir():
        sys.exit(f"bench: {given.sources} holds no raftkv: give the src of another checkout")
    for _, some in itertools.groupby(loads, is_deployed):
        compare(given.sources.resolve(), list(some), given.members, given.rounds)


if __name__ == "__main__":
    main()
