"""Records how clients fare on etcd or on a release, for the fault matrix to compare with."""

from __future__ import annotations

import argparse
import sys
import tempfile
from fnmatch import fnmatch
from pathlib import Path

from tests.fault_matrix.cell import Result, run_cell
from tests.fault_matrix.faults import CELLS
from tests.fault_matrix.outcomes import keep_worst
from tests.fault_matrix.recordings import format_result, read_recordings, write_recordings
from tests.kit.releases import RELEASES, unpack_release
from tests.kit.servers import command_of


def record(cell: str, engine: str, sources: Path, rounds: int) -> Result:
    """Keep each client's worst round, so that no lucky one sets the bar."""
    results = []
    for _ in range(rounds):
        with tempfile.TemporaryDirectory(prefix="fault-matrix-") as folder:
            kind = "newest" if engine == "etcd" else "raftkv"
            results.append(run_cell(cell, Path(folder), kind, str(sources / "src")))
    outcomes = keep_worst(pair for one in results for pair in one.outcomes.items())
    return max(results, key=lambda one: one.terms)._replace(outcomes=outcomes)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.fault_matrix", description=__doc__)
    parser.add_argument("engine", choices=("etcd", *RELEASES))
    parser.add_argument("cells", nargs="*", default=["*"], help="patterns, such as 'hung-disk/*'")
    parser.add_argument("--rounds", type=int, default=2, help="of each cell (default: 2)")
    arguments = parser.parse_args()
    engine = arguments.engine
    cells = [one for one in CELLS if any(fnmatch(one, wanted) for wanted in arguments.cells)]
    if not cells or arguments.rounds < 1:
        parser.error(f"give at least one round, and a pattern for some of: {', '.join(CELLS)}")
    with tempfile.TemporaryDirectory(prefix="fault-matrix-") as folder:
        if engine == "etcd" and command_of("newest") is None:
            sys.exit("there is no newest etcd: any ./run test-long builds it, if Go is installed")
        if engine != "etcd" and not unpack_release(engine, Path(folder), "src"):
            sys.exit(f"this clone has no commit {engine}: git fetch --unshallow")
        for cell in cells:
            result = record(cell, engine, Path(folder), arguments.rounds)
            print(cell, format_result(result), flush=True)
            recordings = read_recordings()
            recordings.setdefault(cell, {})[engine] = result
            write_recordings(recordings)


if __name__ == "__main__":
    main()
