"""``./run bench builds``: the compiled engine and other interpreters, beside etcd and the interpreted build.

All serve etcd's Go client as the charm deploys them, in alternated rounds. Prints the figures
for the first two tables of ``benchmarks/results/throughput.md``.
"""

from __future__ import annotations

import argparse
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks.against import Rounds, format_ratio  # noqa: E402
from benchmarks.go_programs import build_program  # noqa: E402
from benchmarks.side_by_side import DEPLOYED, Side, alternate, describe_run  # noqa: E402
from tests.kit.bundles import COMPILED, unpack_engine  # noqa: E402

HEAD = "| load | build | requests /s | **ratio to etcd** | CPU µs | CPU / interpreted | p99 ms |"


def make_environment(python: str, folder: Path) -> str:
    """Install the engine's dependencies for an interpreter; return the Python that has them."""
    uv, made = [sys.executable, "-m", "uv", "--quiet"], str(folder / "bin/python")
    lock = f"--requirement={ROOT / 'requirements/engine.txt'}"
    subprocess.run([*uv, "venv", f"--python={python}", str(folder)], check=True)
    subprocess.run([*uv, "pip", "install", f"--python={made}", lock], check=True)
    return made


def format_row(load: str, name: str, found: dict[str, Rounds]) -> str:
    rounds = found[name]
    rate, cpu_us, p99_us = (
        statistics.median(one[key] for one in rounds) for key in ("rps", "cpu_us", "p99_us")
    )
    ratio = "" if name == "etcd" else f"**{format_ratio('rps', rounds, found['etcd'])}**"
    cost = "" if name == "interpreted" else format_ratio("cpu_us", rounds, found["interpreted"])
    cells = DEPLOYED[load], name, f"{rate:,.0f}", ratio, f"{cpu_us:,.0f}", cost
    return f"| {' | '.join(cells)} | {p99_us / 1000:.1f} |"


def compare(builds: dict[str, dict[str, str]], loads: list[str], rounds: int, work: Path) -> None:
    with ExitStack() as clusters:
        sides = {}
        for name, options in builds.items():
            engine, folder = "newest" if name == "etcd" else "raftkv", tempfile.mkdtemp(dir=work)
            side = sides[name] = Side(engine, 3, Path(folder), is_deployed=True, **options)
            clusters.callback(side.cluster.kill)
            side.signal(signal.SIGSTOP)
        print(f"{describe_run()}.\n\n{HEAD}\n{'|---' * 7}|", flush=True)
        for load in loads:
            found = alternate(load, sides, rounds, work)
            for name, results in found.items():
                assert not any(one.get("errors") for one in results), f"{name}: requests failed"
                print(format_row(load, name, found), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="./run bench builds", description=__doc__)
    parser.add_argument("--compiled", action="store_true", help=f"measure dist/{COMPILED.name}")
    parser.add_argument("--python", nargs="+", default=[], help="interpreters to measure")
    parser.add_argument("--loads", default=",".join(DEPLOYED), help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=6)
    given = parser.parse_args()
    loads = given.loads.split(",")
    if not set(loads) <= DEPLOYED.keys():
        parser.error(f"--loads takes some of {', '.join(DEPLOYED)}, not {given.loads}")
    if given.rounds < 2:
        parser.error("--rounds: the standard error needs at least two")
    if given.compiled and not COMPILED.exists():
        parser.error(f"there is no {COMPILED}: run ./run pack --compiled")
    if missing := [python for python in given.python if not shutil.which(python)]:
        parser.error(f"--python: there is no program {missing[0]}")
    build_program("deployed_load")
    with tempfile.TemporaryDirectory(prefix="raftkv-bench-") as temporary:
        work = Path(temporary)
        builds: dict[str, dict[str, str]] = {"etcd": {}}
        builds["interpreted"] = {"sources": str(ROOT / "src")}
        if given.compiled:
            builds["compiled"] = {"sources": str(unpack_engine(COMPILED, work / "compiled"))}
        for number, python in enumerate(given.python):
            name = subprocess.check_output([python, "--version"], text=True).strip()
            builds[name] = {"python": make_environment(python, work / f"python{number}")}
        compare(builds, loads, given.rounds, work)


if __name__ == "__main__":
    main()
