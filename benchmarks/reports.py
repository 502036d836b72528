"""Where a run's report goes. The pages in ``benchmarks/results`` are written from these reports."""

from __future__ import annotations

from pathlib import Path

REPORTS = Path(__file__).resolve().parent.parent / "build/bench"


def write_report(path: Path, text: str) -> None:
    """Print a report, and keep it in a file."""
    print(text)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    print(f"wrote {path}")
