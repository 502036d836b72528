"""The phases of each operation stay within its home, its codec and its executor (ADR 27)."""

import ast
import importlib
import re
from pathlib import Path

import pytest

CHARM = Path(__file__).resolve().parents[2] / "src/etcd_charm"
PACKAGE = "etcd_charm.cluster.operations"
CODEC = "reconcile/relations/operations.py"
EXECUTORS = {
    "restore": "workload/backups/restoring.py",
    "rebuild": "workload/rebuild.py",
    "trial": "workload/trial.py",
}
SOURCES = {str(path.relative_to(CHARM)): path.read_text() for path in CHARM.rglob("*.py")}
MACHINERY = re.compile(r"Phase|Event|Stage|Finding|[A-Z_]+")
"""The names in a module `state` that are not plain values: its enums and its tables."""
PHASE_FIELD = re.compile(
    r"\b(restore|rebuild|upgrade|progress|\w+_step)\.(phase|stage|is_on_trial)\b"
)


def names_phases(source, operation):
    home = f"{PACKAGE}.{operation}"
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import) and any(home in one.name for one in node.names):
            return True
        is_ours = isinstance(node, ast.ImportFrom) and (node.module or "").startswith(home)
        if is_ours and any(
            one.name == "state" or MACHINERY.fullmatch(one.name) for one in node.names
        ):
            return True
    return False


def test_every_operation_has_an_executor():
    homes = CHARM.glob("cluster/operations/*/state.py")
    assert {path.parent.name for path in homes} == set(EXECUTORS)


@pytest.mark.parametrize("operation", EXECUTORS)
def test_only_three_places_name_a_phase(operation):
    found = {name for name, source in SOURCES.items() if names_phases(source, operation)}
    home = f"cluster/operations/{operation}/"
    assert {name for name in found if not name.startswith(home)} <= {CODEC, EXECUTORS[operation]}
    assert EXECUTORS[operation] in found


def test_nobody_else_reads_a_phase_from_the_facts():
    found = {name for name, source in SOURCES.items() if PHASE_FIELD.search(source)}
    outside = {name for name in found if not name.startswith("cluster/operations/")}
    assert outside <= {CODEC, *EXECUTORS.values()}


def test_decisions_ask_for_the_operation_and_not_for_its_order():
    order = re.compile(r"record\.(restore|rebuild)\b")
    found = {
        name for name in SOURCES if name.startswith("cluster/") and order.search(SOURCES[name])
    }
    assert {name for name in found if "/operations/" not in name} == {"cluster/facts.py"}


@pytest.mark.parametrize(
    "line",
    [
        f"from {PACKAGE}.restore.state import Phase as Step",
        f"from {PACKAGE}.restore.decisions import RESTORER",
        f"from {PACKAGE}.restore import state",
        f"import {PACKAGE}.restore.state",
    ],
)
def test_a_stray_phase_is_found(line):
    assert names_phases(line, "restore")


@pytest.mark.parametrize("operation", EXECUTORS)
def test_the_tables_have_every_phase_and_every_event(operation):
    state = vars(importlib.import_module(f"{PACKAGE}.{operation}.state"))
    tables = [one for name, one in state.items() if name.isupper() and isinstance(one, dict)]
    rows = [
        (phase, row) for table in tables for phase, row in table.items() if isinstance(row, dict)
    ]
    phases, events = {phase for phase, _ in rows}, {event for _, row in rows for event in row}
    assert phases == {*state["Phase"], *state.get("Stage", ())}
    assert events == {*state["Event"], *state.get("Finding", ())}
    assert {following for _, row in rows for following in row.values()} <= phases
