"""Runs the parts of ``./run test-release`` and ``./run test-long``, and prints one line for each.

``./run`` calls it twice: with ``check`` before it sets anything up, and then with ``start``.
"""

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from tests import parts
from tests.kit.releases import ROOT
from tests.parts import GATE, PARTS, Selection
from tests.runner.programs import list_failed_installations, list_missing
from tests.runner.results import Result, judge, parse_result, read_counts


class Suite(NamedTuple):
    parts: dict[str, Selection]
    option: str
    """Tells pytest the part."""
    sweep: int
    folder: Path
    """Holds each part's result and log."""
    groups: Collection[str] = ()
    """Parts that consist of others, and run only if they are named."""

    def list_whole(self) -> list[str]:
        return [part for part in self.parts if part not in self.groups]


RELEASE = Suite(GATE, "--gate", 1, Path(".cache/release"))
LONG = Suite(parts.LONG, "--part", 8, Path(".cache/long"), parts.LONG.keys() - PARTS)
PYTEST = (sys.executable, "-m", "pytest")
OPTIONS = ("-v", "--dist=loadgroup", "--no-loadscope-reorder", "--durations=25")


def read_commit() -> str:
    def git(*words: str) -> str:
        return subprocess.check_output(["git", *words], text=True, stderr=subprocess.PIPE).strip()

    try:
        return git("rev-parse", "--short=8", "HEAD") + "+" * bool(git("status", "--porcelain"))
    except (OSError, subprocess.CalledProcessError):
        return "00000000+"


def read_cpu_s() -> int:
    """Return the whole host's CPU time, because the local model's machines are not our children."""
    user, nice, system, _, _, *interrupts = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + sum(interrupts)) // os.sysconf("SC_CLK_TCK")


def show_progress(text: str) -> None:
    if sys.stderr.isatty():
        print(f"\r\033[K{text}", end="", file=sys.stderr, flush=True)


def await_tests(tests: "subprocess.Popen[bytes]", log: Path) -> int:
    began_s = time.monotonic()
    try:
        while True:
            with suppress(subprocess.TimeoutExpired):
                return tests.wait(5)
            done = ["0%", *re.findall(r"\[ *(\d+%)\]", log.read_text(errors="replace"))][-1]
            show_progress(
                f"{log.stem}: {done} after {time.monotonic() - began_s:.0f} s; see {log}"
            )
    except KeyboardInterrupt:
        print("\nrun: waiting for the tests to clean up", file=sys.stderr)
        signal.signal(signal.SIGINT, lambda *_: os.killpg(tests.pid, signal.SIGINT))
        os.killpg(tests.pid, signal.SIGINT)
        tests.wait()
        raise
    finally:
        show_progress("")


def run_part(suite: Suite, part: str) -> Result:
    record, log, commit = suite.folder / part, suite.folder / f"{part}.log", read_commit()
    record.unlink(missing_ok=True)
    workers = os.environ.get("TEST_WORKERS") or suite.parts[part].workers
    command = [*PYTEST, *OPTIONS, f"{suite.option}={part}", f"-n{workers}"]
    command += ["-o", "faulthandler_exit_on_timeout=false"]
    variables = {
        "ENGINE_BUILD": suite.parts[part].build,
        "PYTHON_CPU_COUNT": str(suite.parts[part].cores),
        "SWEEP": str(suite.sweep),
        "FIRST_SEED": os.environ.get("CHARM_SEED") or str(int(commit[:6], 16)),
    }
    began_s, began_cpu_s = time.monotonic(), read_cpu_s()
    with log.open("w") as output:
        tests = subprocess.Popen(
            command,
            env={**variables, **os.environ},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    status = await_tests(tests, log)
    counts = read_counts(log.read_text(errors="replace"))
    if read_commit() != commit:
        commit = commit.rstrip("+") + "+"
    outcome = judge(status, counts, os.environ, is_root=os.geteuid() == 0)
    duration_s = round(time.monotonic() - began_s)
    result = Result(part, outcome, commit, duration_s, read_cpu_s() - began_cpu_s, counts)
    record.write_text(f"{result}\n")
    return result


def find_earlier_pass(suite: Suite, part: str) -> Result | None:
    record = suite.folder / part
    result = parse_result(record.read_text()) if record.exists() else None
    return result if result and result.has_passed_on(read_commit()) else None


def run_parts(suite: Suite, named: Sequence[str]) -> None:
    """Run the named parts, or else all that have not yet passed on this commit."""
    suite.folder.mkdir(parents=True, exist_ok=True)
    results = []
    for part in named or suite.list_whole():
        results.append((not named and find_earlier_pass(suite, part)) or run_part(suite, part))
        print(results[-1], flush=True)
    if len(results) > 1:
        print(f"{sum(one.duration_s for one in results) / 60:.0f} minutes in all")
    if failed := [one.part for one in results if one.outcome in {"FAILED", "SKIPPED"}]:
        sys.exit(
            "\n".join(f"run: {one} did not pass; see {suite.folder / one}.log" for one in failed)
        )
    if (
        suite is RELEASE
        and not named
        and not all(one.has_passed_on(read_commit()) for one in results)
    ):
        sys.exit("run: partial results and those of a changed tree (+) do not count for a release")


def require(missing: Sequence[str]) -> None:
    if missing:
        lines = ["run: the gate needs these:", *(f"  {line}" for line in missing)]
        sys.exit("\n".join([*lines, 'To keep your PATH, begin with: sudo env "PATH=$PATH"']))


def main(step: str, command: str, *named: str) -> None:
    suite = RELEASE if command == "test-release" else LONG
    if step == "list":
        print(*suite.list_whole())
        return
    if unknown := [part for part in named if part not in suite.parts]:
        sys.exit(
            f"run: unknown part: {unknown[0]}; --list names the parts: {' '.join(suite.parts)}\n"
            "./run test-long PATH takes pytest's options"
        )
    if suite is RELEASE:
        require(list_missing(named or GATE) if step == "check" else list_failed_installations())
    if step == "start":
        run_parts(suite, named)


if __name__ == "__main__":
    os.chdir(ROOT)
    # A background job ignores SIGINT, and so would the commands that the tests interrupt.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) == signal.SIG_DFL:
            signal.signal(number, signal.default_int_handler)
    try:
        main(*sys.argv[1:])
    except KeyboardInterrupt:
        print("run: interrupted; the finished parts keep their results", file=sys.stderr)
        sys.exit(130)
