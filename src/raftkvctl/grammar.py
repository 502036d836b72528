"""etcdctl's grammar on argparse: flags anywhere, boolean flags with values, its exit codes."""

from __future__ import annotations

import argparse
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NoReturn

EXIT_ERROR: Final = 1
EXIT_BAD_ARGUMENTS: Final = 128
ASK_COMPLETION: Final = "__complete"
"""The words behind it are a command line so far; its last one is being typed."""
Commands = argparse._SubParsersAction  # noqa: SLF001 - argparse has no public name for it
# All our texts are English. Each parser would look through the disk for translations of three others.
argparse._ = str  # type: ignore[attr-defined]
_NEWER: Final = frozenset(
    {"audit", "ls", "replay", "revert", "salvage", "standby", "top", "usage"}
)
"""These take no abbreviation from an older command: ``au`` still means ``auth``."""
_TRUE: Final = frozenset({"1", "t", "T", "true", "TRUE", "True"})
_FALSE: Final = frozenset({"0", "f", "F", "false", "FALSE", "False"})


class GrammarError(Exception):
    """Words that are no command line; unknown ones are code 1, a wrong number of them 128."""

    def __init__(self, message: str, code: int) -> None:
        super().__init__(message)
        self.code = code


class _Describing(Commands):  # type: ignore[type-arg]  # not generic when it runs
    """The line about a command in its family's help stands above its own help too."""

    def add_parser(self, name: str, **given: Any) -> argparse.ArgumentParser:
        parser: argparse.ArgumentParser
        parser = super().add_parser(name, description=given.get("help"), **given)
        return parser


class Parser(argparse.ArgumentParser):
    """Says what is wrong in etcdctl's form, with its exit code."""

    def __init__(self, **given: Any) -> None:
        super().__init__(**given)
        self.register("action", "parsers", _Describing)
        self.groups: Mapping[str, Sequence[str]] = {}
        """Headings under which help lists the commands, if any."""

    def format_help(self) -> str:
        """As usual, with flags in the list only: there are too many for the first line."""
        formatter = self._get_formatter()
        words = [action for action in self._actions if not action.option_strings]
        formatter.add_usage(None, words, [])
        usage = " ".join(formatter.format_help().split()).removeprefix(f"usage: {self.prog}")
        self.usage = f"{self.prog} [FLAGS]{usage}"
        return self._format_groups() if self.groups else super().format_help()

    def _format_groups(self) -> str:
        commands = _subcommands(self)
        formatter = self._get_formatter()
        formatter.add_usage(self.usage, [], [])
        formatter.add_text(self.description)
        sections = [
            (
                title,
                [
                    argparse.Action([], name, help=commands[name].description)
                    for name in names
                    if name in commands
                ],
            )
            for title, names in self.groups.items()
        ]
        flags = self._action_groups[1:]  # the first one has the commands
        sections += [(str(group.title), group._group_actions) for group in flags]  # noqa: SLF001
        for title, actions in sections:
            formatter.start_section(title)
            formatter.add_arguments(actions)
            formatter.end_section()
        return formatter.format_help()

    def error(self, message: str) -> NoReturn:
        """One line; ``--help`` has the rest.

        Raises:
            GrammarError: always.
        """
        is_number = "required" in message or message.startswith("unrecognized arguments: ")
        code = EXIT_BAD_ARGUMENTS if is_number else EXIT_ERROR
        raise GrammarError(f"{message} (see {self.prog} --help)", code)


def parse(
    parser: Parser,
    words: Sequence[str],
    *,
    unknown_code: int = EXIT_ERROR,
    allow_prefixes: bool = False,
) -> argparse.Namespace:
    """Parse a command line in which flags and arguments may be mixed, as etcdctl's may.

    Flags may also stand before their command. With ``allow_prefixes`` an unambiguous prefix names a
    command. What follows ``--`` are arguments, except for commands that run another: there it is
    kept in ``exec``, and for ``lock`` everything behind the second argument is. ``help`` is a flag as
    well as a command. A family without a command prints its help, too, and ends the process with 0.

    Raises:
        GrammarError: they mean nothing; ``unknown_code`` is for a command that does not exist.
    """
    path, leaf, others = _find_command(parser, words, allow_prefixes=allow_prefixes)
    commands = _subcommands(leaf)
    flags, arguments, rest = _sort_words(parser if commands else leaf, others)
    if commands and arguments:
        raise GrammarError(_unknown(leaf.prog, arguments[0], commands), unknown_code)
    if commands:
        flags = [*([] if path else flags), "--help"]
    takes_exec = leaf.get_default("takes_exec")
    if rest is not None and not takes_exec:
        arguments += rest
    line = [*path, *flags]
    if arguments:
        line += ["--", *arguments]
    parsed = parser.parse_args(line)
    if takes_exec:
        parsed.exec = rest
    return parsed


def _unknown(program: str, word: str, commands: Iterable[str]) -> str:
    from difflib import get_close_matches  # noqa: PLC0415 - for mistakes only

    near = get_close_matches(word, commands)
    hint = f"did you mean {' or '.join(near)}?" if near else f"see {program} --help"
    return f'unknown command "{word}" for "{program}" ({hint})'


def first_command(common: Parser, words: Sequence[str]) -> str:
    """The command, where it can be told without knowing any: only global flags stand before it."""
    at = 0
    while at < len(words):
        word = words[at]
        at += 1
        if not word.startswith("-"):
            return word
        action = _action(common, word.partition("=")[0])
        if action is None:
            return ""
        at += action.nargs is None and "=" not in word
    return ""


def complete(parser: Parser, words: Sequence[str]) -> list[str]:
    """What may stand in place of the last word, which is being typed: commands, or flags."""
    *before, typed = words or [""]
    _, leaf, others = _find_command(parser, before, allow_prefixes=False)
    commands = _subcommands(leaf)
    knows_flags = parser if commands else leaf
    try:
        _, arguments, _ = _sort_words(knows_flags, others)
    except GrammarError:
        return []
    flags: Iterable[str] = knows_flags._option_string_actions  # noqa: SLF001
    names = flags if typed.startswith("-") else () if arguments else commands
    return sorted(name for name in names if name.startswith(typed))


def _find_command(
    parser: argparse.ArgumentParser, words: Sequence[str], *, allow_prefixes: bool
) -> tuple[list[str], argparse.ArgumentParser, list[str]]:
    """(names of the command and its family, its parser, all other words)."""
    path: list[str] = []
    others: list[str] = []
    at = 0
    while at < len(words) and (commands := _subcommands(parser)):
        word = words[at]
        if word == "--":
            break
        at += 1
        if word.startswith("-") and word != "-":
            others.append(word)
            if at < len(words) and _takes_next(parser, word, words[at]):
                others.append(words[at])
                at += 1
            continue
        found = [name for name in commands if name.startswith(word)] if allow_prefixes else []
        found = [name for name in found if name not in _NEWER] or found
        name = found[0] if len(found) == 1 and word else word
        if name in commands:
            path.append(name)
            parser = commands[name]
        elif word == "help":
            others.append("--help")
        else:
            return path, parser, [*others, *words[at - 1 :]]
    return path, parser, [*others, *words[at:]]


def _takes_next(parser: argparse.ArgumentParser, word: str, following: str) -> bool:
    """Whether the word after a flag is its value, when the command is not known yet."""
    if "=" in word:
        return False
    own = _action(parser, word)
    actions = [own] if own is not None else list(_actions_below(parser, word))
    with_value = [action.nargs not in (0, "?") for action in actions]
    if any(with_value) and not all(with_value):  # --prefix has one for make-mirror only
        return following not in _subcommands(parser)
    return any(with_value) and not (len(word) > 2 and not word.startswith("--"))


def _actions_below(parser: argparse.ArgumentParser, name: str) -> Iterator[argparse.Action]:
    """What a flag is to the commands of a family."""
    for below in _subcommands(parser).values():
        action = _action(below, name)
        if action is not None:
            yield action
        yield from _actions_below(below, name)


def _sort_words(
    parser: argparse.ArgumentParser, words: Sequence[str]
) -> tuple[list[str], list[str], list[str] | None]:
    """(flags, arguments, what follows ``--``) of a command."""
    flags: list[str] = []
    arguments: list[str] = []
    at = 0
    while at < len(words):
        word = words[at]
        at += 1
        if word == "--":
            return flags, arguments, list(words[at:])
        if not word.startswith("-") or word == "-":
            arguments.append(word)
            if len(arguments) > 1 and _has_remainder(parser):
                return flags, [*arguments, *words[at:]], None
            continue
        taken, used = _flag(parser, word, words[at] if at < len(words) else None)
        flags += taken
        at += used
    return flags, arguments, None


def _flag(
    parser: argparse.ArgumentParser, word: str, following: str | None
) -> tuple[list[str], int]:
    """A flag as argparse wants it, and how many further words belong to it."""
    name, equals, value = word.partition("=")
    action = _action(parser, name)
    if action is None:
        known = parser._option_string_actions  # noqa: SLF001 - the only place that knows them
        from difflib import get_close_matches  # noqa: PLC0415 - for mistakes only

        near = get_close_matches(name, known, 2, 0.75)
        hint = f"; did you mean {' or '.join(near)}?" if near else ""
        parser.error(f"unknown flag: {name}{hint}")
    if action.nargs == 0:
        if not equals or value in _TRUE:
            return [name], 0
        return ([] if value in _FALSE else [word]), 0
    has_value = equals or name not in action.option_strings  # as in -wjson
    if has_value or action.nargs == "?" or following is None:
        return [word], 0
    return [f"{name}={following}" if name.startswith("--") else name + following], 1


def _action(parser: argparse.ArgumentParser, name: str) -> argparse.Action | None:
    actions: dict[str, argparse.Action] = parser._option_string_actions  # noqa: SLF001
    return actions.get(name) or (actions.get(name[:2]) if not name.startswith("--") else None)


def _subcommands(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser]:
    for action in parser._actions:  # noqa: SLF001 - the only place that knows them
        if isinstance(action, Commands):
            return dict(action.choices)
    return {}


def _has_remainder(parser: argparse.ArgumentParser) -> bool:
    return any(action.nargs == argparse.REMAINDER for action in parser._actions)  # noqa: SLF001
