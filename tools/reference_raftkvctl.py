"""The commands and flags of `raftkvctl`, from its argument parsers.

argparse has no public way to list a parser's arguments, so this reads `_actions`.
"""

import argparse
from collections.abc import Iterator, Sequence

from reference_markdown import escape, render_table

from raftkvctl import grammar, options, v3
from raftkvctl.v2 import keys as v2


def render() -> dict[str, str]:
    """Return the sections of the page."""
    common = grammar.Parser(add_help=False)
    options.add_global_flags(common)
    shared = _list_arguments(common, ())
    sections = {"global flags": _render_flags(shared)}
    for api, module, prefix in (("v3", v3, ""), ("v2", v2, "--api 2 ")):
        parser = grammar.Parser(prog="raftkvctl")
        module.add_commands(parser, common)
        sections[f"{api} commands"] = "\n\n".join(
            _render_command(prefix + name, command, shared)
            for name, command in sorted(_list_commands(parser), key=lambda found: found[0])
        )
    return sections


def _list_commands(
    parser: argparse.ArgumentParser,
) -> Iterator[tuple[str, argparse.ArgumentParser]]:
    """Yield each command that can run with its full name, such as `member add`; skip aliases."""
    seen = set()
    for action in parser._actions:  # noqa: SLF001 - see the module's docstring
        if not isinstance(action.choices, dict):
            continue
        for name, command in action.choices.items():
            if command not in seen:
                seen.add(command)
                below = [(f"{name} {word}", leaf) for word, leaf in _list_commands(command)]
                yield from below or [(name, command)]


def _list_arguments(
    parser: argparse.ArgumentParser, shared: Sequence[argparse.Action]
) -> list[argparse.Action]:
    return [
        action
        for action in parser._actions  # noqa: SLF001 - see the module's docstring
        if action not in shared and action.dest != "help" and action.help != argparse.SUPPRESS
    ]


def _render_command(
    name: str, command: argparse.ArgumentParser, shared: Sequence[argparse.Action]
) -> str:
    arguments = _list_arguments(command, shared)
    words = [_format_positional(action) for action in arguments if not action.option_strings]
    parts = [
        f"### {name.removeprefix('--api 2 ')}{' (v2)' if name.startswith('--') else ''}",
        f"`{' '.join(['raftkvctl', name, *words])}`",
    ]
    if command.description:
        parts.append(_format_sentence(command.description))
    if listed := [action for action in arguments if action.option_strings or action.help]:
        parts.append(_render_flags(listed))
    return "\n\n".join(parts)


def _render_flags(arguments: Sequence[argparse.Action]) -> str:
    rows = [
        (_format_flag(action), _format_default(action), _format_sentence(action.help or ""))
        for action in arguments
    ]
    return render_table(("Argument", "Default", "Description"), rows)


def _format_flag(action: argparse.Action) -> str:
    if not action.option_strings:
        return f"`{_name_value(action)}`"
    first, *aliases = action.option_strings
    if action.nargs != 0:
        first += f" {_name_value(action)}"
    return ", ".join(f"`{word}`" for word in (first, *aliases))


def _format_positional(action: argparse.Action) -> str:
    forms = {"?": "[{}]", "*": "[{}...]", "+": "{}...", argparse.REMAINDER: "[{}...]"}
    return forms.get(str(action.nargs), "{}").format(_name_value(action))


def _name_value(action: argparse.Action) -> str:
    if action.choices:
        return "{" + ",".join(map(str, action.choices)) + "}"
    return str(action.metavar or action.dest.upper())


def _format_default(action: argparse.Action) -> str:
    default = action.default
    return f"`{default}`" if default and default != argparse.SUPPRESS else ""


def _format_sentence(text: str) -> str:
    return escape(f"{text[0].upper()}{text[1:].rstrip('.')}.".replace("%%", "%")) if text else ""
