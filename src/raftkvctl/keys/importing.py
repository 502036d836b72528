"""``import``: write the keys of a file to the cluster.

It reads the whole file, compares it with the cluster, asks, and then writes with the guarded
transactions of ``revert``. A key that has the right value is skipped, so a second run continues an
interrupted one.
"""

from __future__ import annotations

import argparse
import io
import sqlite3
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Final, TextIO, TypeVar, cast

from etcdwire import messages as m
from kvbackup.revert.difference import TXN_BYTES_MAX, Change, build_txn, find_overtaken, split
from kvbackup.revert.live_history import is_too_large, read_rows
from kvclient import Client, RequestError
from raftkvctl import printing
from raftkvctl.grammar import EXIT_ERROR, Commands
from raftkvctl.keys.export_format import FormatError, Record, read_records
from raftkvctl.keys.import_doubts import Doubts
from raftkvctl.keys.import_plan import ImportPlan
from raftkvctl.keys.mirror import TXN_OPERATIONS_MAX
from raftkvctl.keys.requests import to_bytes
from raftkvctl.keys.txn_text import open_saved
from raftkvctl.options import InputError, Options, UsageError, connect
from raftkvctl.progress import with_progress

T = TypeVar("T")
LISTED_MAX: Final = 20
_SKIPPED: Final = {
    "same": "same value",
    "differs": "different value; --overwrite replaces it",
    "leased": "had a lease; --ignore-lease writes it without one",
    "outside": "outside --prefix",
}


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``import``."""
    text = "import keys from a file written by `export` or `etcdctl get -w json`"
    command = commands.add_parser("import", help=text, parents=[common], allow_abbrev=False)
    add = command.add_argument
    add("file", help="file to import, or - for standard input")
    add("--prefix", default="", help="import only the keys that have this prefix")
    add(
        "--dest-prefix", default=None, metavar="PREFIX",
        help="replace --prefix with this prefix; if --prefix is not given, prepend this prefix "
        "to each key",
    )  # fmt: skip
    add(
        "--overwrite",
        action="store_true",
        help="overwrite existing keys that have a different value",
    )
    add(
        "--erase-values",
        action="store_true",
        help="let --overwrite empty existing keys when etcdctl's output has no values",
    )
    add(
        "--ignore-lease",
        action="store_true",
        help="also import keys that had a lease; they are written without a lease",
    )
    add("--dry-run", action="store_true", help="only show what would change")
    add("--yes", "-y", action="store_true", help="do not ask for confirmation")
    add(
        "--verbose",
        "-v",
        action="store_true",
        help=f"list all keys instead of only the first {LISTED_MAX}",
    )
    add(
        "--max-txn-ops", type=int, default=TXN_OPERATIONS_MAX, metavar="N",
        help="maximum number of keys in one transaction",
    )  # fmt: skip
    command.set_defaults(run=_run)


def _run(options: Options, arguments: argparse.Namespace) -> int:
    if options.output != "simple":
        printing.refuse(options.output)
    if arguments.max_txn_ops < 1:
        raise UsageError(f"--max-txn-ops={arguments.max_txn_ops} is too small: the least is 1")
    if arguments.file != "-":
        Path(arguments.file).stat()  # report a missing file first
    if arguments.prefix.endswith("/") and (dest := arguments.dest_prefix) and dest[-1] != "/":
        print(f"Warning: --prefix ends with /, but --dest-prefix {dest} does not", file=sys.stderr)
    if not (arguments.yes or arguments.dry_run or (arguments.file != "-" and sys.stdin.isatty())):
        raise UsageError("cannot ask for confirmation here: add --yes to write, or --dry-run")
    try:
        with connect(options) as client, closing(ImportPlan()) as plan:
            return _Import(client, plan, arguments).run()
    except FormatError as error:
        name = "standard input" if arguments.file == "-" else arguments.file
        raise InputError(f"{name}, {error}. Nothing was written.") from None
    except sqlite3.OperationalError as error:
        raise OSError(
            f"cannot use a temporary file ({error}): set TMPDIR to a larger disk"
        ) from None


def _open(name: str) -> TextIO:
    if name == "-":
        return open_saved(cast(io.BufferedReader, sys.stdin.buffer))
    return open_saved(Path(name).open("rb"))


class _Import:
    def __init__(self, client: Client, plan: ImportPlan, arguments: argparse.Namespace) -> None:
        self._client = client
        self._plan = plan
        self._arguments = arguments
        self._counts: Counter[str] = Counter()
        self._doubts = Doubts()
        self._listed_count = 0
        self._written_count = 0

    def run(self) -> int:
        arguments, counts = self._arguments, self._counts
        self._compare(self._load())
        self._summarise()
        for warning in self._doubts.list_warnings():
            print(f"Warning: {warning}", file=sys.stderr)
        total = counts["create"] + counts["change"]
        if arguments.dry_run or not total:
            return 0
        if not arguments.yes:
            print("Write these keys? [y/N] ", end="", file=sys.stderr, flush=True)
            if sys.stdin.readline().strip().lower() not in ("y", "yes"):
                print("Nothing was written.")
                return EXIT_ERROR
        try:
            self._write_all(total)
        except BaseException:  # the last transaction may have succeeded without a response
            done = f"Wrote at least {self._written_count} of {total} keys."
            print(f"{done} Run the same command again to continue.", file=sys.stderr)
            raise
        print(f"Wrote {self._written_count} of {total} key{'s' * (total != 1)}.")
        return 0 if self._written_count == total else EXIT_ERROR

    def _load(self) -> int:
        """Read the whole file into the plan; return the number of keys."""
        arguments, count = self._arguments, 0
        prefix = to_bytes(arguments.prefix)
        dest = prefix if arguments.dest_prefix is None else to_bytes(arguments.dest_prefix)
        with _open(arguments.file) as source:
            for record in with_progress(read_records(source), "keys read"):
                self._doubts.note(record)
                if not record.key.startswith(prefix):
                    self._counts["outside"] += 1
                elif key := dest + record.key[len(prefix) :]:
                    count += self._plan.add(Record(key, *record[1:]))
                else:
                    raise FormatError(record.line, "the key is empty without its prefix")
        return count

    def _compare(self, total: int) -> None:
        records = with_progress(self._plan.list_records(), f"of {total} keys compared")
        for part in self._batch(records, lambda record: len(record.value)):
            present = read_rows(self._client, [record.key for record in part], 0)
            writes = []
            for record in part:
                row = present.get(record.key)
                action = self._decide(record, row)
                self._note(action, record.key)
                if action not in _SKIPPED:
                    writes.append((record.key, 0 if row is None else row.mod_revision))
            self._plan.add_writes(writes)

    def _decide(self, record: Record, row: m.KeyValue | None) -> str:
        if row is not None and row.value == record.value:
            return "same"
        if record.is_leased and not self._arguments.ignore_lease:
            return "leased"
        if row is None:
            return "create"
        if not self._arguments.overwrite:
            return "differs"
        if self._doubts.may_lack_value(record) and not self._arguments.erase_values:
            raise FormatError(
                record.line,
                f"the keys have no values, so --overwrite would empty {printing.quoted(record.key)}: "
                "run `get` without --keys-only, or add --erase-values",
            )
        return "change"

    def _note(self, action: str, key: bytes) -> None:
        self._counts[action] += 1
        if action == "same" and not self._arguments.verbose:
            return
        self._listed_count += 1
        if self._arguments.verbose or self._listed_count <= LISTED_MAX:
            print("skip" if action in _SKIPPED else action, printing.quoted(key))

    def _summarise(self) -> None:
        counts = self._counts
        if self._listed_count > LISTED_MAX and not self._arguments.verbose:
            print(f"... and {self._listed_count - LISTED_MAX} more (-v lists them)")
        skipped = sum(counts[action] for action in _SKIPPED)
        print(f"To import: create {counts['create']}, change {counts['change']}, skip {skipped}")
        for action, reason in _SKIPPED.items():
            if counts[action]:
                print(f"  skip {counts[action]}: {reason}")
        sys.stdout.flush()

    def _write_all(self, total: int) -> None:
        writes = with_progress(self._plan.list_writes(), f"of {total} keys written")
        for part in self._batch(writes, lambda write: len(write[1])):
            rows = {change.key: m.KeyValue(change.key, value=value) for change, value in part}
            for fitting in split([change for change, _ in part], rows):
                self._write(fitting, rows)

    def _write(self, changes: list[Change], rows: Mapping[bytes, m.KeyValue]) -> None:
        """Write the keys that nobody has changed since the comparison."""
        while changes:
            try:
                answer = self._client.txn(build_txn(changes, rows))
            except RequestError as error:
                if not is_too_large(error):
                    raise
                if len(changes) == 1:
                    _report(changes[0].key, "it exceeds the server's --max-request-bytes")
                else:
                    self._write(changes[: len(changes) // 2], rows)
                    self._write(changes[len(changes) // 2 :], rows)
                return
            if answer.succeeded:
                self._written_count += len(changes)
                return
            overtaken = find_overtaken(changes, answer)
            for key in sorted(overtaken):
                _report(key, "another client changed it during the import")
            changes = [change for change in changes if change.key not in overtaken]

    def _batch(self, items: Iterable[T], size_of: Callable[[T], int]) -> Iterator[list[T]]:
        """Group items by the limits of a transaction."""
        part: list[T] = []
        size_bytes = 0
        for item in items:
            part.append(item)
            size_bytes += size_of(item)
            if len(part) == self._arguments.max_txn_ops or size_bytes >= TXN_BYTES_MAX:
                yield part
                part, size_bytes = [], 0
        if part:
            yield part


def _report(key: bytes, reason: str) -> None:
    print(f"{printing.quoted(key)} was not written: {reason}", file=sys.stderr)
