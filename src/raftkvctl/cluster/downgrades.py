"""Commands of the v3 mode: ``downgrade``."""

from __future__ import annotations

import argparse
from functools import partial

from etcdwire import messages as m
from raftkvctl import printing
from raftkvctl.grammar import Commands
from raftkvctl.options import Options, connect


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare the family."""
    downgrade = commands.add_parser("downgrade", help="prepare a cluster for an older version")
    inner = downgrade.add_subparsers(dest="downgrade_command", metavar="COMMAND", required=True)
    for action, text in (
        (m.DowngradeAction.VALIDATE, "check whether the cluster can be downgraded to a version"),
        (m.DowngradeAction.ENABLE, "start a downgrade"),
        (m.DowngradeAction.CANCEL, "cancel a downgrade"),
    ):
        name = action.name.lower()
        command = inner.add_parser(name, help=text, parents=[common], allow_abbrev=False)
        if action is not m.DowngradeAction.CANCEL:
            command.add_argument("version", metavar="TARGET_VERSION")
        command.set_defaults(run=partial(_downgrade, action), version="")


def _downgrade(action: m.DowngradeAction, options: Options, arguments: argparse.Namespace) -> int:
    request = m.DowngradeRequest(action, arguments.version)
    path = b"/etcdserverpb.Maintenance/Downgrade"
    with connect(options) as client:
        is_write = action is not m.DowngradeAction.VALIDATE
        answer = client.call(path, request, m.DowngradeResponse, is_write=is_write)
    text = f"Downgrade {action.name.lower()} success, cluster version {answer.version}"
    printing.show(options, answer, lambda: print(text))
    return 0
