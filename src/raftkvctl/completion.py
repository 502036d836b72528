"""``completion SHELL``: a script with which the shell asks raftkvctl itself for what may come next."""

from __future__ import annotations

import argparse
from typing import Final

from raftkvctl.grammar import ASK_COMPLETION, Commands
from raftkvctl.options import Options

_SCRIPTS: Final = {
    "bash": f"""\
_raftkvctl() {{
    local IFS=$'\\n'
    COMPREPLY=($(raftkvctl {ASK_COMPLETION} "${{COMP_WORDS[@]:1:COMP_CWORD}}" 2>/dev/null))
}}
complete -o default -F _raftkvctl raftkvctl
""",
    "fish": f"""\
complete -c raftkvctl -a \
'(raftkvctl {ASK_COMPLETION} (commandline -opc)[2..-1] (commandline -ct) 2>/dev/null)'
""",
    "zsh": f"""\
#compdef raftkvctl
_raftkvctl() {{
    compadd -- ${{(f)"$(raftkvctl {ASK_COMPLETION} "${{(@)words[2,CURRENT]}}" 2>/dev/null)"}}
}}
compdef _raftkvctl raftkvctl
""",
}


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare the command."""
    command = commands.add_parser(
        "completion",
        help="print a shell completion script; in bash, load it with `source <(raftkvctl "
        "completion bash)`",
        parents=[common],
        allow_abbrev=False,
    )
    command.add_argument("shell", choices=sorted(_SCRIPTS))
    command.set_defaults(run=_completion)


def _completion(_: Options, arguments: argparse.Namespace) -> int:
    print(_SCRIPTS[arguments.shell], end="")
    return 0
