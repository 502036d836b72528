"""How etcd's proxies read their command line: flags may stand before the command, too."""

from __future__ import annotations

from collections.abc import Sequence


def put_command_first(arguments: Sequence[str]) -> list[str]:
    """``--endpoints X start`` as ``start --endpoints X``; a flag's value is no command."""
    for number, word in enumerate(arguments):
        before = arguments[number - 1] if number else ""
        if word == "start" and not (before.startswith("-") and "=" not in before):
            return [word, *arguments[:number], *arguments[number + 1 :]]
    return list(arguments)
