"""Commands of the v3 mode: ``revert`` writes an earlier state of some keys back."""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from kvbackup.progress import Meter
from kvbackup.repository.planning import Point
from kvbackup.revert.difference import Change
from kvbackup.revert.live_history import (
    OVERTAKEN,
    find_compacted,
    read_header,
    told_to_repeat,
)
from kvbackup.revert.noted_times import TIMEOUT_S, NotedTimes
from kvbackup.revert.states import LivePast, Past, find_past
from kvbackup.revert.writing import FutureRevisionError, Revert
from kvclient import Client, KvClientError
from kvclient.errors import is_compacted
from raftkvctl import printing
from raftkvctl.cluster.reaching import connect_member
from raftkvctl.grammar import EXIT_ERROR, Commands
from raftkvctl.keys import requests
from raftkvctl.keys.mirror import TXN_OPERATIONS_MAX
from raftkvctl.options import Options, UsageError, connect
from raftkvctl.past.archived import read_flags, read_time
from raftkvctl.past.backup_flags import add_backup_flags
from raftkvctl.progress import Progress

LISTED_MAX: Final = 20
"""More keys than these are listed with ``--verbose`` only."""


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``revert``."""
    command = commands.add_parser(
        "revert",
        help="restore keys to the values they had at an earlier revision or time",
        parents=[common],
        allow_abbrev=False,
    )
    add = command.add_argument
    add("key")
    add("--prefix", action="store_true", help="select all keys that begin with KEY")
    add(
        "--to-revision",
        type=int,
        default=0,
        metavar="N",
        help="restore the values that the keys had at this revision",
    )
    add(
        "--to-time", default=None, metavar="TIME",
        help="restore the values that the keys had at this time (UTC unless you add an offset)",
    )  # fmt: skip
    add(
        "--changes", type=Path, default=None, metavar="DIR",
        help="read compacted revisions from this directory, written by `raftkvctl archive`",
    )  # fmt: skip
    add_backup_flags(command)
    add("--dry-run", action="store_true", help="only show what would change")
    add("--yes", "-y", action="store_true", help="do not ask for confirmation")
    add("--verbose", "-v", action="store_true", help="list every affected key")
    add(
        "--ignore-lease",
        action="store_true",
        help="if a key's lease has expired or was revoked, restore the key without a lease",
    )
    add(
        "--max-txn-ops", type=int, default=TXN_OPERATIONS_MAX, metavar="N",
        help="maximum number of keys in one transaction",
    )  # fmt: skip
    command.set_defaults(run=_revert, range_end="", from_key=False)


def _revert(options: Options, arguments: argparse.Namespace) -> int:
    if arguments.max_txn_ops < 1:
        raise UsageError(f"--max-txn-ops={arguments.max_txn_ops} is too small: the least is 1")
    if not arguments.to_revision and arguments.to_time is None and arguments.backup is None:
        raise UsageError("say where to go back to: --to-revision or --to-time, or name a --backup")
    if arguments.changes is not None and arguments.backup is not None:
        raise UsageError("say either --changes or --backup")
    read_flags(arguments, is_live=True)
    if not (arguments.yes or arguments.dry_run or sys.stdin.isatty()):
        raise UsageError("standard input is no terminal: add --yes to write, or --dry-run to look")
    span = requests.range_of(arguments)
    with connect(options) as client, _open_past(options, arguments, client) as (revision, past):
        revert = Revert(
            client, revision, past, arguments.max_txn_ops, arguments.ignore_lease,
            _report, Meter(Progress().say), "--ignore-lease",
        )  # fmt: skip
        try:
            changes = revert.find_changes(*span)
            _show(changes, revision, is_verbose=arguments.verbose)
            if arguments.dry_run:
                return 0
            if changes and not (arguments.yes or _confirm()):
                print("Nothing was written.")
                return EXIT_ERROR
            if changes:
                _write(revert, changes)
        except FutureRevisionError as error:
            raise UsageError(str(error)) from None
        except KvClientError as error:
            if not is_compacted(error):
                raise
            if arguments.changes or arguments.backup:  # they know it
                raise KvClientError(OVERTAKEN) from None
            oldest = find_compacted(client, span[0], revision)
            text = f"revision {revision} is compacted: the oldest that can be used is {oldest}"
            raise KvClientError(text) from None
    return EXIT_ERROR if revert.left else 0


@contextmanager
def _open_past(
    options: Options, arguments: argparse.Namespace, client: Client
) -> Iterator[tuple[int, Past]]:
    """Give the revision that is meant, and the keys as they were then."""
    span = requests.range_of(arguments)
    point = Point(read_time(arguments.to_time), arguments.to_revision)
    reach = partial(connect_member, replace(options, timeout_s=TIMEOUT_S))
    if arguments.backup is not None:
        from raftkvctl.past.backup_keys import open_past  # noqa: PLC0415 - takes a while

        read_header(client, span[0])  # before the download: the cluster may refuse
        with open_past(arguments, point, span) as past:
            yield past.revision, past
    elif arguments.changes is not None:
        with told_to_repeat():
            found = find_past(client, reach, arguments.changes, point, span)
        yield found
    else:
        revision = point.revision or NotedTimes(client, reach).find_revision(point.second)
        yield revision, LivePast(client, revision)


def _write(revert: Revert, changes: Sequence[Change]) -> None:
    """Say how far it came, also when it is interrupted."""
    try:
        revert.write(changes)
    except BaseException:  # the last transaction may have succeeded without an answer
        print("Incomplete. At least ", end="")
        raise
    finally:
        print(
            f"{revert.written_count} of {len(changes)} keys are back at revision {revert.revision}"
        )


def _report(key: bytes, text: str) -> None:
    print(f"{printing.quoted(key)} is {text}", file=sys.stderr)


def _show(changes: Sequence[Change], revision: int, *, is_verbose: bool) -> None:
    is_listed = is_verbose or len(changes) <= LISTED_MAX
    if is_listed:
        for change in changes:
            print(change.action, printing.quoted(change.key))
    counts = Counter(change.action for change in changes)
    actions = ", ".join(f"{action} {counts[action]}" for action in ("create", "change", "delete"))
    print(f"To go back to revision {revision}: {actions}{'' if is_listed else ' (-v lists them)'}")


def _confirm() -> bool:
    print("Write this? [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in ("y", "yes")
