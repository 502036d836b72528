"""The public names of `kvclient`, from their signatures and docstrings."""

import ast
import inspect
import itertools
import re
from collections.abc import Iterator
from typing import Any

from reference_markdown import escape, render_table

import kvclient


def render() -> dict[str, str]:
    """Return the sections of the page."""
    public = {name: getattr(kvclient, name) for name in kvclient.__all__}
    functions = [name for name in public if not inspect.isclass(public[name])]
    errors = [n for n in public if n not in functions and issubclass(public[n], Exception)]
    classes = [name for name in public if name not in (*functions, *errors, "Client")]
    return {
        section: "\n\n".join(part for name in names for part in _render(name, public[name]))
        for section, names in (
            ("client", ["Client"]),
            ("classes", classes),
            ("functions", functions),
            ("exceptions", errors),
        )
    }


def _render(name: str, thing: Any, level: str = "###") -> Iterator[str]:
    yield f"{level} {name}"
    is_class = inspect.isclass(thing)
    if is_class and issubclass(thing, Exception):
        yield f"A subclass of `{thing.__base__.__name__}`."
    elif fields := _list_fields(thing):
        yield render_table(("Field", "Type", "Description"), fields)
    elif inspect.isfunction(thing.__init__ if is_class else thing):
        yield f"```python\n{_format_signature(name, thing)}\n```"
    if text := inspect.getdoc(thing):
        # Markdown would run the indented sections of a docstring into one paragraph.
        yield escape(
            re.sub(r"^ {4}(\w+): ", r"\n- `\1`: ", text, flags=re.MULTILINE).replace("``", "`")
        )
    if is_class and thing is not kvclient.AsyncClient:
        for member, value in _list_members(thing):
            yield from _render(f"{name}.{member}", value, "####")


def _list_members(kind: type) -> Iterator[tuple[str, Any]]:
    for name, value in inspect.getmembers(kind):
        is_ours = isinstance(value, property) or inspect.isfunction(value)
        is_ours = is_ours or inspect.ismethod(value)
        if is_ours and not name.startswith("_") and not _is_plumbing(kind, name, value):
            yield name, value


def _is_plumbing(kind: type, name: str, value: Any) -> bool:
    """Whether only locks and watches call a method of `Client`."""
    has_example = "Example:" in (inspect.getdoc(value) or "")
    return kind is kvclient.Client and not has_example and not hasattr(kvclient.AsyncClient, name)


def _list_fields(kind: Any) -> list[tuple[str, str, str]]:
    """Return a data class's fields. Their docstrings exist only in the source."""
    if not inspect.isclass(kind) or not hasattr(kind, "__match_args__"):
        return []
    definition = ast.parse(inspect.getsource(kind)).body[0]
    assert isinstance(definition, ast.ClassDef)
    return [
        (f"`{ast.unparse(field.target)}`", f"`{ast.unparse(field.annotation)}`", _read_text(after))
        for field, after in itertools.pairwise([*definition.body, None])
        if isinstance(field, ast.AnnAssign)
    ]


def _read_text(statement: ast.stmt | None) -> str:
    if isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant):
        return str(statement.value.value).replace("``", "`")
    return ""


def _format_signature(name: str, function: Any) -> str:
    signature = inspect.signature(function)
    words = []
    for parameter in signature.parameters.values():
        if parameter.kind is parameter.KEYWORD_ONLY and not any(w[0] == "*" for w in words):
            words.append("*")
        if parameter.name != "self":
            words.append(_format_parameter(parameter))
    has_result = not inspect.isclass(function) and signature.return_annotation != signature.empty
    result = f" -> {signature.return_annotation}" if has_result else ""
    start = f"{'async ' if inspect.iscoroutinefunction(function) else ''}{name.rsplit('.', maxsplit=1)[-1]}("
    line = f"{start}{', '.join(words)}){result}"
    if len(line) <= 88:
        return line
    return "".join([f"{start}\n", *(f"    {word},\n" for word in words), f"){result}"])


def _format_parameter(parameter: inspect.Parameter) -> str:
    stars = {parameter.VAR_POSITIONAL: "*", parameter.VAR_KEYWORD: "**"}.get(parameter.kind, "")
    text = f"{stars}{parameter.name}"
    if parameter.annotation is not parameter.empty:
        # Programs pass a `Client` or an `AsyncClient`: their base classes are not public.
        text += f": {parameter.annotation}".replace("BaseClient", "Client")
    if parameter.default is not parameter.empty:
        text += f" = {'...' if callable(parameter.default) else repr(parameter.default)}"
    return text
