"""Errors for arguments of a wrong type, looked for once a call has failed."""

from __future__ import annotations

import inspect
import types
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final, Literal, Union, get_args, get_origin, get_type_hints

_SECRET: Final = ("password", "value")
"""What no message shows."""


def explain(
    function: Callable[..., object], given: Sequence[object], named: Mapping[str, object]
) -> None:
    """Name the first argument of a wrong type; return when there is none.

    Raises:
        TypeError: there is one.
    """
    hints = get_type_hints(function)
    arguments = inspect.signature(function).bind(*given, **named).arguments
    for name, value in arguments.items():
        if name in hints and not _fits(value, hints[name]):
            wanted = _describe(hints[name])
            shown = type(value).__name__ if name in _SECRET else repr(value)
            raise TypeError(f"`{name}` takes {wanted}, not {shown}") from None


def _fits(value: object, hint: Any) -> bool:
    origin = get_origin(hint)
    if origin in (Union, types.UnionType):
        return any(_fits(value, one) for one in get_args(hint))
    if origin is Literal:
        return value in get_args(hint)
    if origin is Iterable:  # a text is one of texts, but nobody means its letters
        return isinstance(value, Iterable) and not isinstance(value, str | bytes)
    if origin is not None:
        return isinstance(value, origin)
    if hint is float:
        return isinstance(value, float | int)
    return not isinstance(hint, type) or isinstance(value, hint)


def _describe(hint: Any) -> str:
    if get_origin(hint) in (Union, types.UnionType):
        return " or ".join(_describe(one) for one in get_args(hint))
    if get_origin(hint) is Literal:
        return " or ".join(map(repr, get_args(hint)))
    if get_origin(hint) is Iterable:
        return f"a list of {_describe(get_args(hint)[0])}"
    return "None" if hint is types.NoneType else getattr(hint, "__name__", str(hint))
