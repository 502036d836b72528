"""``recorded.json``: how the clients fared on other engines, by cell and engine."""

from __future__ import annotations

import json
from pathlib import Path

from tests.fault_matrix.cell import Result
from tests.fault_matrix.outcomes import describe, parse

FILE = Path(__file__).with_name("recorded.json")
Recordings = dict[str, dict[str, Result]]


def read_recordings() -> Recordings:
    return {
        cell: {engine: _parse_result(**row) for engine, row in engines.items()}
        for cell, engines in json.loads(FILE.read_text()).items()
    }


def write_recordings(recordings: Recordings) -> None:
    """Write one line for each engine in each cell."""
    cells = []
    for cell, engines in sorted(recordings.items()):
        rows = (f'  "{engine}": {format_result(one)}' for engine, one in sorted(engines.items()))
        cells.append(f'"{cell}": {{\n' + ",\n".join(rows) + "\n}")
    FILE.write_text("{\n" + ",\n".join(cells) + "\n}\n")


def format_result(result: Result) -> str:
    row = {"terms": result.terms, "health": result.health}
    for client, outcome in result.outcomes.items():
        row.setdefault(describe(outcome), []).append(client)
    return json.dumps(row)


def _parse_result(terms: int, health: str, **clients: list[str]) -> Result:
    outcomes = {client: parse(text) for text, names in clients.items() for client in names}
    return Result(outcomes, terms, health)
