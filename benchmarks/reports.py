"""Where a run's report goes. The pages in ``benchmarks/results`` are written from these reports."""

from __future__ import annotations

from pathlib import Path

from tests.kit.releases import ROOT

REPORTS = ROOT / "build/bench"


def save_report(path: Path, text: str) -> None:
    """Keep a report in a file."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    print(f"wrote {path}")


def write_report(path: Path, text: str) -> None:
    """Print and save the report of a benchmark that has not printed its rows on the way."""
    print(text)
    save_report(path, text)
