"""The engine's interfaces stay narrow, so that a signature says what its code can touch."""

import ast
import re
from importlib import import_module
from pathlib import Path

from typing_extensions import get_protocol_members, is_protocol

SOURCES = Path(__file__).parents[2] / "src"
MEMBERS_MAX = 15


def test_no_interface_has_more_than_15_members():
    modules = [
        import_module(".".join(path.relative_to(SOURCES).with_suffix("").parts))
        for path in (SOURCES / "raftkv").rglob("*.py")
        if "Protocol" in path.read_text()
    ]
    sizes = {
        f"{found.__module__}.{found.__name__}": len(get_protocol_members(found))
        for module in modules
        for found in vars(module).values()
        if is_protocol(found)
    }
    assert "raftkv.api.interfaces.Consensus" in sizes
    assert {name: size for name, size in sizes.items() if size > MEMBERS_MAX} == {}


def list_state_assignments(source):
    return [
        ast.unparse(node)
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Attribute | ast.Subscript)
        and not isinstance(node.ctx, ast.Load)
        and re.search(r"\b_?(state|local|machine)\b", ast.unparse(node.value))
    ]


def test_no_handler_assigns_to_the_members_state():
    for path in (SOURCES / "raftkv/api").rglob("*.py"):
        assert list_state_assignments(path.read_text()) == [], path


def test_an_assignment_to_the_state_is_found():
    source = "self._state = state; self.local.feed = None; state.kv.revision += 1"
    assert list_state_assignments(source) == ["self.local.feed", "state.kv.revision"]
