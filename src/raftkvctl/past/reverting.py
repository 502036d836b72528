"""Commands of the v3 mode: ``revert`` writes an earlier state of some keys back."""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field
from itertools import islice
from pathlib import Path
from typing import Final

from etcdwire import messages as m
from etcdwire.data_classes import changeable
from etcdwire.errors import Code
from kvclient import Client, KvClientError, RequestError
from kvclient.errors import is_compacted
from raftkvctl import printing
from raftkvctl.grammar import EXIT_ERROR, Commands
from raftkvctl.keys import requests
from raftkvctl.keys.mirror import TXN_OPERATIONS_MAX
from raftkvctl.options import Options, UsageError, connect
from raftkvctl.past.archived import read_flags, read_time
from raftkvctl.past.difference import Change, build_txn, compare, find_overtaken, split
from raftkvctl.past.live_history import (
    OVERTAKEN,
    find_compacted,
    is_too_large,
    list_keys,
    read_header,
    read_rows,
    told_to_repeat,
)
from raftkvctl.past.noted_times import NotedTimes
from raftkvctl.past.states import LivePast, Past, find_past
from raftkvctl.progress import with_progress

LISTED_MAX: Final = 20
"""More keys than these are listed with ``--verbose`` only."""


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``revert``."""
    command = commands.add_parser(
        "revert",
        help="write the state that keys had at an earlier revision back",
        parents=[common],
        allow_abbrev=False,
    )
    add = command.add_argument
    add("key")
    add("--prefix", action="store_true", help="all keys with this prefix")
    add("--to-revision", type=int, default=0, metavar="N", help="the state to go back to")
    add(
        "--to-time", default=None, metavar="TIME",
        help="the same by time: what was there when this second began, UTC unless it has an offset",
    )  # fmt: skip
    add(
        "--changes", type=Path, default=None, metavar="DIR",
        help="the folder that `archive` writes, for what is compacted",
    )  # fmt: skip
    add("--dry-run", action="store_true", help="only show what would change")
    add("--yes", "-y", action="store_true", help="do not ask")
    add("--verbose", "-v", action="store_true", help="list every key, however many there are")
    add(
        "--ignore-lease",
        action="store_true",
        help="write keys whose lease has ended without a lease",
    )
    add(
        "--max-txn-ops", type=int, default=TXN_OPERATIONS_MAX, metavar="N",
        help="maximum number of keys in one transaction",
    )  # fmt: skip
    command.set_defaults(run=_revert, range_end="", from_key=False)


def _revert(options: Options, arguments: argparse.Namespace) -> int:
    if arguments.max_txn_ops < 1:
        raise UsageError(f"--max-txn-ops={arguments.max_txn_ops} is too small: the least is 1")
    if not arguments.to_revision and arguments.to_time is None:
        raise UsageError("say where to go back to: --to-revision or --to-time")
    wanted = read_flags(arguments, is_live=True)
    if not (arguments.yes or arguments.dry_run or sys.stdin.isatty()):
        raise UsageError("standard input is no terminal: add --yes to write, or --dry-run to look")
    key, end = requests.range_of(arguments)
    with connect(options) as client:
        revision, past = arguments.to_revision, None
        if wanted:
            with told_to_repeat():
                revision, past = find_past(options, client, wanted, key, end)
        elif arguments.to_time:
            revision = NotedTimes(options, client).find_revision(read_time(arguments.to_time))
        revert = Revert(
            client,
            revision,
            past or LivePast(client, revision),
            arguments.max_txn_ops,
            arguments.ignore_lease,
        )
        try:
            changes = revert.find_changes(key, end)
            _show(changes, revision, is_verbose=arguments.verbose)
            if arguments.dry_run:
                return 0
            if changes and not (arguments.yes or _confirm()):
                print("Nothing was written.")
                return EXIT_ERROR
            if changes:
                revert.write(changes)
        except KvClientError as error:
            if not is_compacted(error):
                raise
            if wanted:  # the archive knows it
                raise KvClientError(OVERTAKEN) from None
            oldest = find_compacted(client, key, revision)
            text = f"revision {revision} is compacted: the oldest that can be used is {oldest}"
            raise KvClientError(text) from None
    return EXIT_ERROR if revert.left else 0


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


@changeable
class Revert:
    """One way back. It overwrites nothing that was written after it had looked."""

    client: Client
    revision: int
    past: Past
    operations_max: int = TXN_OPERATIONS_MAX
    ignore_lease: bool = False
    left: set[bytes] = field(default_factory=set)
    """Keys that differ and are not written."""
    _ended: set[bytes] = field(default_factory=set)
    """Keys whose lease has ended, as was reported."""

    def find_changes(self, key: bytes, end: bytes) -> list[Change]:
        """What differs in a range. Values are read only for keys that were written since.

        Raises:
            UsageError: there is no such revision yet.
        """
        now = read_header(self.client, key).revision
        if self.revision > now:
            raise UsageError(f"revision {self.revision} is in the future: the last one is {now}")
        for unknown in sorted(self.past.unknown):
            self._leave(unknown, "what it was then is older than the archive")
        old = self.past.list_keys(key, end)
        new = list_keys(self.client, key, end, now)
        written = list(compare(old, with_progress(new, "keys compared")))
        changes: list[Change] = []
        for part in self._parts(with_progress(written, f"of {len(written)} values compared")):
            before = self._read_old(part)
            in_both = [
                change.key for change in part if change.key in before and change.new_revision
            ]
            after = read_rows(self.client, in_both, now)
            changes += [
                change
                for change in part
                if change.key not in self.left
                and not _is_same(before.get(change.key), after.get(change.key))
            ]
        return changes

    def write(self, changes: Sequence[Change]) -> None:
        """Write the old state back, and say how far that came, also when it is interrupted."""
        count = 0
        try:
            for part in self._parts(with_progress(changes, f"of {len(changes)} keys written")):
                old = self._read_old(part)
                for fitting in split(part, old):
                    count += self._write_together(fitting, old)
        except BaseException:  # the last transaction may have succeeded without an answer
            print("Incomplete. At least ", end="")
            raise
        finally:
            print(f"{count} of {len(changes)} keys are back at revision {self.revision}")

    def _write_together(self, changes: Sequence[Change], old: Mapping[bytes, m.KeyValue]) -> int:
        """Write in one transaction what nobody has changed meanwhile; return the number of keys."""
        while changes := [change for change in changes if change.key not in self.left]:
            try:
                answer = self.client.txn(build_txn(changes, old))
            except RequestError as error:
                if is_too_large(error):
                    return self._write_apart(changes, old)
                if error.code != Code.NOT_FOUND or not self._drop_ended_leases(old.values()):
                    raise
                continue  # a lease has ended since the old rows were read
            if answer.succeeded:
                return len(changes)
            for key in find_overtaken(changes, answer):
                self._leave(key, "it was changed meanwhile")
        return 0

    def _write_apart(self, changes: Sequence[Change], old: Mapping[bytes, m.KeyValue]) -> int:
        """Write in halves what the server finds too large; a put alone was smaller than this is."""
        if len(changes) == 1:
            self._leave(changes[0].key, "a transaction with it is larger than --max-request-bytes")
            return 0
        half = len(changes) // 2
        return sum(self._write_together(part, old) for part in (changes[:half], changes[half:]))

    def _parts(self, changes: Iterable[Change]) -> Iterator[list[Change]]:
        remaining = iter(changes)
        while part := list(islice(remaining, self.operations_max)):
            yield part

    def _read_old(self, changes: Sequence[Change]) -> dict[bytes, m.KeyValue]:
        keys = [change.key for change in changes if change.old_revision]
        old = self.past.read_rows(keys)
        self._drop_ended_leases(old.values())
        return old

    def _drop_ended_leases(self, rows: Iterable[m.KeyValue]) -> bool:
        """Take leases that have ended from old rows, and report their keys; whether there were any."""
        with_lease = [row for row in rows if row.lease]
        leases = {row.lease for row in with_lease}
        ended = {lease for lease in leases if self.client.lease_time_to_live(lease) is None}
        for row in with_lease:
            if row.lease not in ended:
                continue
            reason = f"its lease {row.lease:016x} has ended"
            row.lease = 0
            if not self.ignore_lease:
                self._leave(row.key, f"{reason} (--ignore-lease writes it without one)")
            elif row.key not in self._ended:
                self._ended.add(row.key)
                _report(row.key, f"written without a lease: {reason}")
        return bool(ended)

    def _leave(self, key: bytes, reason: str) -> None:
        self.left.add(key)
        _report(key, f"left as it is: {reason}")


def _report(key: bytes, text: str) -> None:
    print(f"{printing.quoted(key)} is {text}", file=sys.stderr)


def _is_same(before: m.KeyValue | None, after: m.KeyValue | None) -> bool:
    return (
        before is not None
        and after is not None
        and (before.value, before.lease) == (after.value, after.lease)
    )
