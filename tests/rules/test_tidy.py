"""House rules as tests: lengths, names, doors, nothing that names a machine.

The limits are ratchets: what was longer when a limit came is listed with its length, may shrink,
and may not grow.
"""

from __future__ import annotations

import ast
import re
import shutil
import subprocess
import threading
from collections.abc import Iterable
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SOURCES = sorted(
    p for d in ("src", "lib", "tools", "benchmarks") for p in (ROOT / d).rglob("*.py")
)
FILE_LINES_MAX = 700
FUNCTION_LINES_MAX = 60
PACKED_FUNCTIONS = {
    "src/raftkv/api/wiring.py: build_api",
    "src/raftkv/server/member.py: build_member",
}
"""Exempt from the formatter, which would take them over the limit. Each is one list of constructor calls,
and its halves would have to pass most of the parts to each other."""
BANNED_NAMES = re.compile(r"(^|_)(utils?|helpers?|managers?|common)(_|$|\.py$)")
STANDARD_NAMES = {
    "operator",
    "secrets",
    "queue",
    "types",
    "platform",
    "select",
    "signal",
    "struct",
    "resource",
    "calendar",
}


def name_of(path: Path) -> str:
    return str(path.relative_to(ROOT))


@cache
def nodes_of(path: Path) -> tuple[ast.AST, ...]:
    """All that a file says, outer before inner."""
    return tuple(ast.walk(ast.parse(path.read_text())))


def test_file_length() -> None:
    assert [p for p in SOURCES if len(p.read_text().splitlines()) > FILE_LINES_MAX] == []


def imports_of(path: Path, known: set[str]) -> set[str]:
    """The modules of ours that a module imports, also in a function or only for its types."""
    found: set[str] = set()
    for node in nodes_of(path):
        if isinstance(node, ast.ImportFrom):
            module = node.module or ""
            names = {f"{module}.{alias.name}" for alias in node.names}
            found |= {name if name in known else module for name in names}
        elif isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
    return found & known


def test_no_modules_import_each_other() -> None:
    source = ROOT / "src"
    modules = {
        ".".join(path.relative_to(source).with_suffix("").parts).removesuffix(".__init__"): path
        for path in source.rglob("*.py")
    }
    graph = {name: imports_of(path, set(modules)) - {name} for name, path in modules.items()}
    TopologicalSorter(graph).prepare()


def test_no_thread_replaces_what_threads_are_made_of() -> None:
    """``Thread`` has private methods, such as ``_stop``, and calls them when a thread has ended."""
    private = {
        name for name in (*dir(threading.Thread), *vars(threading.Thread())) if name[0] == "_"
    }
    replaced = {
        f"{name_of(path)}: {node.name}.{made}"
        for path in SOURCES
        for node in nodes_of(path)
        if isinstance(node, ast.ClassDef)
        and any(ast.unparse(base) in ("threading.Thread", "Thread") for base in node.bases)
        for part in ast.walk(node)
        if (made := getattr(part, "name", None) or _own_attribute(part)) in private
        and not str(made).startswith("__")
    }
    assert not replaced


def _own_attribute(node: ast.AST) -> str:
    is_set = isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
    return node.attr if is_set and ast.unparse(node.value) == "self" else ""


def callbacks_of_themselves(nodes: Iterable[ast.AST]) -> list[str]:
    """Functions within functions that name themselves."""
    functions = (ast.FunctionDef, ast.AsyncFunctionDef)
    inner = {
        node
        for outer in nodes
        if isinstance(outer, functions)
        for node in ast.walk(outer)
        if isinstance(node, functions) and node is not outer
    }
    return sorted(
        f"{function.name} (line {function.lineno})"
        for function in inner
        if any(isinstance(n, ast.Name) and n.id == function.name for n in ast.walk(function))
    )


def test_no_callback_holds_on_to_itself() -> None:
    """One that outlives a full collection would never be forgotten (ADR 17)."""
    daemon = [path for path in SOURCES if path.is_relative_to(ROOT / "src/raftkv")]
    found = {name_of(path): callbacks_of_themselves(nodes_of(path)) for path in daemon}
    assert {name: functions for name, functions in found.items() if functions} == {}


def test_a_callback_that_holds_on_to_itself_is_found() -> None:
    source = "def ask():\n    def step():\n        later(step)\n    step()"
    assert callbacks_of_themselves(ast.walk(ast.parse(source))) == ["step (line 2)"]


def code_lines(node: ast.AST, lines: list[str]) -> int:
    """Lines of a function without its docstring, blank lines and comments."""
    assert isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    body = node.body
    first = body[0]
    if isinstance(first, ast.Expr) and isinstance(first.value, ast.Constant) and len(body) > 1:
        body = body[1:]
    text = lines[body[0].lineno - 1 : node.end_lineno]
    return sum(1 for line in text if line.strip() and not line.strip().startswith("#"))


def test_function_length() -> None:
    long = [
        f"{name_of(path)}: {node.name}"
        for path in SOURCES
        for lines in [path.read_text().splitlines()]
        for node in nodes_of(path)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        and code_lines(node, lines) > FUNCTION_LINES_MAX
    ]
    assert long == []


def test_only_the_wiring_is_exempt_from_the_formatter() -> None:
    packed = {
        f"{name_of(path)}: {name}"
        for path in SOURCES
        for region in re.findall(r"# fmt: off(.*?)(?:# fmt: on|\Z)", path.read_text(), re.DOTALL)
        for name in re.findall(r"\bdef (\w+)", region)
    }
    assert packed == PACKED_FUNCTIONS


def test_no_shared_exception_is_raised() -> None:
    """Each raise adds frames to it, with all that they hold; nothing ever lets them go."""
    shared = [
        f"{name_of(path)}: {ast.unparse(node)}"
        for path in SOURCES
        for node in nodes_of(path)
        if isinstance(node, ast.Raise)
        and isinstance(node.exc, ast.Name | ast.Attribute)
        and ast.unparse(node.exc).rpartition(".")[2].isupper()
    ]
    assert shared == []


def test_names_say_what_they_are() -> None:
    bad = [name_of(p) for p in SOURCES if any(BANNED_NAMES.search(n) for n in p.parts[-3:])]
    assert not bad


def test_no_root_is_named_like_a_standard_module() -> None:
    roots = {p.stem for p in (ROOT / "src").iterdir()}
    assert not roots & STANDARD_NAMES


def test_only_the_charm_and_its_shell_know_ops() -> None:
    allowed = ("src/charm.py", "src/etcd_charm/reconcile/", "lib/")
    found = [
        name_of(p)
        for p in SOURCES
        if re.search(r"^\s*(import ops|from ops)", p.read_text(), re.MULTILINE)
        and not name_of(p).startswith(allowed)
    ]
    assert not found


@pytest.mark.parametrize(
    ("module", "door"),
    [
        ("charmhelpers", "src/etcd_charm/workload/machine/host.py"),
        ("jinja2", "src/etcd_charm/workload/engines/config_files.py"),
        ("lmdb", "src/raftkv/backend/environment.py"),
        ("botocore", "src/kvbackup/storage/aws.py"),
        ("minio", "src/kvbackup/storage/s3.py"),
        ("uvloop", "src/raftkv/server/process/event_loop.py"),
    ],
)
def test_one_door(module: str, door: str) -> None:
    pattern = re.compile(rf"^\s*(import {module}|from {module})", re.MULTILINE)
    found = {name_of(p) for p in SOURCES if pattern.search(p.read_text())}
    assert found <= {door}
    assert module in (ROOT / door).read_text()


@pytest.mark.skipif(shutil.which("git") is None, reason="git is not installed")
def test_no_file_names_a_machine() -> None:
    here = "|".join(re.escape(str(path)) for path in (ROOT, ROOT.parent / "shared"))
    listed = subprocess.run(
        ["git", "grep", "-nIE", rf"{here}|/root/|pypi\.org|debian\.org/debian"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    ).stdout
    lines = [line for line in listed.splitlines() if not line.startswith("tests/rules/")]
    assert not [line for line in lines if "/root/" not in line], lines
