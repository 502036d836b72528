"""``./run bench regions``: five members in three regions, beside etcd.

Relays between the members hold everything back for as long as it would be on its way: 30, 60 and
90 ms for a round trip between two regions. Both engines have the charm's default timeouts, which fit
up to such distances. Writes ``build/bench/regions.md``.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import tempfile
import time
from itertools import permutations
from pathlib import Path
from typing import Final

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks.reports import REPORTS, write_report  # noqa: E402
from benchmarks.side_by_side import ENGINES, FLAGS, describe_run  # noqa: E402
from kvclient import Client, Unavailable  # noqa: E402
from tests.kit.relayed_cluster import RelayedCluster  # noqa: E402

REGIONS: Final = {"m0": "A", "m1": "A", "m2": "B", "m3": "B", "m4": "C"}
ROUND_TRIPS_MS: Final = {"AB": 30, "BC": 60, "AC": 90}
FIGURES: Final = (
    "write in A, the leader there",
    "read in A, the leader there",
    "write in A, the leader in C",
    "region A is lost with the leader: no write for",
)


def set_distances(cluster: RelayedCluster) -> None:
    """Put the members into their regions."""
    for one, other in permutations(REGIONS, 2):
        way = "".join(sorted(REGIONS[one] + REGIONS[other]))
        distance_s = ROUND_TRIPS_MS.get(way, 0) / 2000
        cluster.relays.conditions.distances_s[one, other] = distance_s


def time_each(call: object, count: int) -> float:
    """Median of so many calls, one after the other, in milliseconds."""
    assert callable(call)
    took = []
    for _ in range(count):
        began_s = time.monotonic()
        call()
        took.append(time.monotonic() - began_s)
    return 1000 * statistics.median(took)


def measure_loss(cluster: RelayedCluster) -> float:
    """Milliseconds without a write in region B after region A has gone silent."""
    silent = {name for name, region in REGIONS.items() if region == "A"}
    cut = {way for way in permutations(REGIONS, 2) if len(set(way) & silent) == 1}
    with Client(cluster.endpoints[2:4], timeout_s=10) as client:
        client.put("k", "v")
        client.timeout_s = 0.5
        cluster.relays.conditions.cut = cut
        began_s = time.monotonic()
        while True:
            try:
                client.put("k", "v")
            except Unavailable:
                continue
            break
    took_ms = 1000 * (time.monotonic() - began_s)
    cluster.relays.conditions.cut = set()
    cluster.wait_healthy()
    return took_ms


def measure(engine: str, directory: Path, count: int) -> list[float]:
    """One figure for each row of the table."""
    with RelayedCluster(ENGINES[engine], directory, 5, FLAGS) as cluster:
        set_distances(cluster)
        cluster.lead(cluster.members[0])
        with Client(cluster.endpoints[0], timeout_s=10) as client:
            found = [
                time_each(lambda: client.put("k", "v"), count),
                time_each(lambda: client.get("k"), count),
            ]
            cluster.lead(cluster.members[4])
            found.append(time_each(lambda: client.put("k", "v"), count))
        losses = []
        for _ in range(5):
            cluster.lead(cluster.members[0])
            losses.append(measure_loss(cluster))
        return [*found, statistics.median(losses)]


def main() -> None:
    """Measure and write the report."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--writes", type=int, default=50)
    parser.add_argument("--out", type=Path, default=REPORTS / "regions.md")
    options = parser.parse_args()
    columns = {}
    with tempfile.TemporaryDirectory() as directory:
        for engine in ENGINES:
            place = Path(directory) / engine
            place.mkdir()
            columns[engine] = measure(engine, place, options.writes)
            print(engine, columns[engine], file=sys.stderr)
    rows = [
        f"| {name} | {columns['etcd'][row]:.0f} ms | {columns['raftkv'][row]:.0f} ms |"
        for row, name in enumerate(FIGURES)
    ]
    write_report(
        options.out,
        "# Five members in three regions\n\n"
        "Two members in region A, two in B, one in C. Round trips: 30 ms from A to B, 60 from B to C, 90 from A "
        f"to C. Medians, one client (`./run bench regions`). {describe_run()}.\n\n"
        "| | etcd | raftkv |\n|---|---|---|\n" + "\n".join(rows) + "\n",
    )


if __name__ == "__main__":
    main()
