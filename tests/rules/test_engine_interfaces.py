"""The engine's interfaces stay narrow, so that a signature says what its code can touch."""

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
