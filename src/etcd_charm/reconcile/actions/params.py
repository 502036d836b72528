"""Typed parameters of actions, for `event.load_params`.

Juju checks only the schema in `actions.yaml`. The fields here also reject what passes it by accident,
such as an unset shell variable, or a name that `juju run` has read as a number.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Final

from etcd_charm.reconcile.actions.context import ActionRefused
from kvbackup.repository.planning import Point
from kvclient.archive.times import parse_time

EXACT_MAX: Final = 2**53
"""Juju passes numbers as floating point, which is exact up to here."""
REVISION_MAX: Final = 2**63 - 1
_ABSENT: Final = object()


@dataclass
class Params:
    """Base class. Declare fields with the `…_field` functions, or as plain booleans.

    Raises:
        ActionRefused: a value is unusable. The message names the parameter.
    """

    def __post_init__(self) -> None:
        for entry in fields(self):
            value = getattr(self, entry.name)
            if value is _ABSENT:
                setattr(self, entry.name, entry.metadata["default"])
            elif parse := entry.metadata.get("parse"):
                setattr(self, entry.name, parse(entry.name.replace("_", "-"), value))


def _declare(default: object, parse: Callable[[str, Any], object]) -> Any:
    return field(default=_ABSENT, metadata={"default": default, "parse": parse})


def text_field(default: str = "") -> Any:
    """Declare a string that may consist of digits, but may not be given empty."""
    return _declare(default, _parse_text)


def key_field() -> Any:
    """Declare a key or a prefix. Unlike text, it keeps leading and trailing spaces."""
    return _declare("", lambda name, value: _parse_text(name, value) and str(value))


def path_field(default: Path | None = None) -> Any:
    """Declare an absolute path."""
    return _declare(default, _parse_path)


def number_field(default: int, low: int, high: int, *, takes_text: bool = False) -> Any:
    """Declare an integer with inclusive bounds. The default need not be within them.

    With ``takes_text`` it may be a string of digits, or an empty string for the default.
    """

    def parse(name: str, value: object) -> int:
        if takes_text and value == "":
            return default
        if takes_text and isinstance(value, str) and re.fullmatch(r"[0-9]{1,100}", value):
            value = int(value)
        if isinstance(value, bool) or not isinstance(value, int | float) or value != int(value):
            raise ActionRefused(f"{name} is a whole number, not {value!r}")
        if not low <= value <= high:
            raise ActionRefused(f"{name} is between {low} and {high}, not {value}")
        return int(value)

    return _declare(default, parse)


def _parse_text(name: str, value: object) -> str:
    if isinstance(value, float) or (isinstance(value, int) and abs(value) > EXACT_MAX):
        typed = f"""{name}='"…"'"""
        raise ActionRefused(
            f"Juju took {name} for the number {value}: type it in both quotes, {typed}"
        )
    given = "" if value is None else str(value).strip()
    if not given:
        raise ActionRefused(f"{name} is empty: give it a value, or leave it out")
    if "\0" in given:
        raise ActionRefused(f"{name} has a null character: {given!r}")
    return given


def _parse_path(name: str, value: object) -> Path:
    given = _parse_text(name, value)
    if not Path(given).is_absolute():
        raise ActionRefused(f"{name} must be an absolute path, not {given!r}")
    return Path(given)


@dataclass
class ForceParams(Params):
    force: bool = False


@dataclass
class PointParams(Params):
    """A point in the bucket's history."""

    time: str = text_field()
    revision: int = number_field(0, 1, REVISION_MAX)
    id: str = text_field()

    @property
    def point(self) -> Point:
        try:
            second = parse_time(self.time) if self.time else 0
        except ValueError as error:
            raise ActionRefused(f"time: {error}") from error
        if self.time and second <= 0:
            raise ActionRefused(f"time: {self.time!r} is before any snapshot")
        return Point(second, self.revision, self.id)
