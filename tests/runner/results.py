"""The result of one part, and the line that records it. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

ALTERING = (
    "PYTEST_ADDOPTS", "SWEEP", "FIRST_SEED", "CHARM_SEED", "FAULTS", "FAULT_SECONDS", "ENGINE_SOURCES",
    "FORMER_CHARM", "CLIENT_WORKERS", "SHRUNKEN_LIMITS", "ROWS_IN_MEMORY", "JUJU_NETWORK",
    "ENGINE_BUILD", "PYTHON_CPU_COUNT",
)  # fmt: skip
"""Variables that leave tests out, or change what they run."""
_LINE = re.compile(r"(\S+) +(\w+) +(\S+) +(\d+) s, CPU +(\d+) s *(.*)")


class Result(NamedTuple):
    part: str
    outcome: str
    commit: str
    """It ends in ``+`` if the tree had changes."""
    duration_s: int
    cpu_s: int
    counts: str

    def __str__(self) -> str:
        times = f"{self.duration_s:5} s, CPU {self.cpu_s:5} s"
        return f"{self.part:20} {self.outcome:7} {self.commit:9} {times}  {self.counts}"

    def has_passed_on(self, commit: str) -> bool:
        return self.outcome == "passed" and self.commit == commit and not commit.endswith("+")


def parse_result(line: str) -> Result | None:
    found = _LINE.match(line)
    return found and Result(found[1], found[2], found[3], int(found[4]), int(found[5]), found[6])


def read_counts(log: str) -> str:
    """Return pytest's totals, such as "3 passed, 1 skipped"."""
    totals = re.findall(r"^=+ (.*) in [\d.]+s.* =+$", log, re.MULTILINE)
    return re.sub(r", \d+ deselected", "", totals[-1]) if totals else ""


def judge(status: int, counts: str, environment: Mapping[str, str], *, is_root: bool) -> str:
    if status:
        return "FAILED"
    if " passed" not in counts:
        return "SKIPPED"
    return "passed" if is_root and not any(map(environment.get, ALTERING)) else "partial"
