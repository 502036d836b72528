"""Every public name of the released libraries still exists and takes the same arguments."""

from __future__ import annotations

from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import griffe
import pytest

from tests.kit.releases import RELEASES, unpack_release

ROOT = Path(__file__).parents[2]
PACKAGES = ("kvclient", "etcdwire")

CHANGED = (
    "etcdwire.http2.Stream.total",
    "kvclient.aio_connection.Stream.changed",
    "kvclient.archive.collector.Collector.",
    "kvclient.connections.aio_connection.AsyncConnection.__init__",
)
"""Inner workings that already differ between two releases. Do not add to them."""


class Generated(griffe.Extension):
    """Shows Griffe the constructors and methods that our code generates at run time."""

    def on_class_instance(self, *, cls: griffe.Class, **_: Any) -> None:
        for decorator in cls.decorators:
            if decorator.callable_path.startswith("etcdwire.data_classes."):
                decorator.value = griffe.ExprName("dataclasses.dataclass")

    def on_class_members(self, *, cls: griffe.Class, **_: Any) -> None:
        for name, member in list(cls.members.items()):
            call = None if member.is_alias else getattr(member, "value", None)
            if isinstance(call, griffe.ExprCall) and str(call.function) in ("blocking", "awaited"):
                self_ = griffe.Parameter("self", kind=griffe.ParameterKind.positional_or_keyword)
                described = cls.module[str(call.arguments[0])].parameters
                method = griffe.Function(name, parameters=griffe.Parameters(self_, *described))
                cls.set_member(name, method)


def load(sources: Path) -> griffe.ModulesCollection:
    loader = griffe.GriffeLoader(
        extensions=griffe.load_extensions(Generated),
        search_paths=[sources],
        allow_inspection=False,
    )
    for package in PACKAGES:
        loader.load(package, try_relative_path=False)
    return loader.modules_collection


def modules_below(module: griffe.Module) -> Iterator[griffe.Module]:
    """Hide each submodule from its parent: it is compared with the place that it has moved to."""
    for member in module.members.values():
        if isinstance(member, griffe.Module):
            yield from modules_below(member)
            member.public = False
    yield module


def is_real(breakage: griffe.Breakage) -> bool:
    """Griffe compares values, types and base classes by their spelling, and counts hooks as API."""
    match breakage.kind:
        case griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE | griffe.BreakageKind.RETURN_CHANGED_TYPE:
            return False
        case griffe.BreakageKind.OBJECT_REMOVED:
            return breakage.obj.name not in ("__del__", "__getattr__", "__reduce__")
        case griffe.BreakageKind.OBJECT_CHANGED_KIND:  # ``former_name = method``
            return not callable(resolve_name(breakage.obj.path))
        case griffe.BreakageKind.PARAMETER_CHANGED_DEFAULT:
            return not str(breakage.new_value.default).startswith("of(")  # a protobuf field
        case griffe.BreakageKind.CLASS_REMOVED_BASE:
            bases = {base.__name__ for base in resolve_name(breakage.obj.path).__mro__}
            return any(base.canonical_name not in bases for base in breakage.old_value)
    return True


@pytest.fixture(scope="module")
def current() -> griffe.ModulesCollection:
    return load(ROOT / "src")


@pytest.mark.parametrize("release", RELEASES)
def test_nothing_released_is_broken(
    release: str, current: griffe.ModulesCollection, tmp_path: Path
) -> None:
    if not unpack_release(release, tmp_path, *(f"src/{name}" for name in PACKAGES)):
        pytest.skip(f"needs commit {release}: use a full clone, or git fetch --unshallow")
    released = load(tmp_path / "src")
    broken = [
        f"{breakage.obj.path}: {breakage.kind.value} ({breakage.old_value})"
        for package in PACKAGES
        for old in modules_below(released[package])
        for breakage in griffe.find_breaking_changes(
            old, current[import_module(old.path).__name__]
        )
        if is_real(breakage) and not breakage.obj.path.startswith(CHANGED)
    ]
    assert not broken, "\n".join(broken)
