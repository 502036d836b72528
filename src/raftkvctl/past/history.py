"""Commands of the v3 mode: ``history`` prints the revisions of a key that are not compacted."""

from __future__ import annotations

import argparse
import sys
from collections import deque
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path

from etcdwire import messages as m
from etcdwire.changes.segments import Moment
from kvbackup.revert.live_history import (
    find_compacted,
    list_keys,
    read_changes,
    read_header,
    read_rows,
    told_to_repeat,
)
from kvbackup.revert.noted_times import TIMEOUT_S, NotedTimes
from kvbackup.revert.states import demand_rest, demand_same, open_history, read_archived
from kvclient import Client
from kvclient.archive.folder import History
from kvclient.archive.times import format_time
from raftkvctl import printing
from raftkvctl.cluster.reaching import connect_member
from raftkvctl.grammar import Commands
from raftkvctl.keys import requests
from raftkvctl.keys.mirror import TXN_OPERATIONS_MAX
from raftkvctl.options import Options, UsageError, connect
from raftkvctl.progress import with_progress


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``history``."""
    command = commands.add_parser(
        "history",
        help="print the revisions of a key, oldest first",
        parents=[common],
        allow_abbrev=False,
    )
    add = command.add_argument
    add("key")
    add("--prefix", action="store_true", help="select all keys that begin with KEY")
    add("--limit", type=int, default=0, metavar="N", help="print only the newest N revisions")
    add("--print-value-only", action="store_true", help="print values without their keys")
    add(
        "--changes", type=Path, default=None, metavar="DIR",
        help="read compacted revisions from this directory, written by `raftkvctl archive`",
    )  # fmt: skip
    command.set_defaults(run=_history, range_end="", from_key=False)


def _history(options: Options, arguments: argparse.Namespace) -> int:
    if arguments.print_value_only and options.output != "simple":
        printing.require_simple("print-value-only")
    if options.output == "table":
        printing.refuse("table")
    if arguments.limit < 0:
        raise UsageError(f"--limit={arguments.limit} is negative: 0 means all revisions")
    key, end = requests.range_of(arguments)
    # First: an archiver may be adding changes, and the cluster is to have all that were read.
    history = open_history(arguments.changes) if arguments.changes else None
    with connect(options) as client, told_to_repeat():
        header = read_header(client, key)
        compacted = find_compacted(client, key, header.revision)
        times: dict[int, Moment] = {}
        events: Iterator[m.Event]
        if history:
            demand_rest(history, compacted)
            demand_same(client, history, arguments.changes, header, compacted, (key, end))
            older = _read(client, key, end, compacted, history.revision)
            if history.revision < compacted:
                compacted = 0
                text = f"Archived changes begin at revision {history.revision + 1}."
                print(text, file=sys.stderr, flush=True)
            newer = read_changes(client, key, end, history.last_revision + 1, header.revision)
            events = chain(older, _read_archived(history, key, end, times), newer)
        else:
            events = _read(client, key, end, compacted, header.revision)
        if compacted:
            text = f"Revisions before {compacted} are compacted: of them only the state at {compacted} is left."
            print(text, file=sys.stderr, flush=True)
        if arguments.limit or options.output != "simple":
            events = with_progress(events, "revisions read")
        if arguments.limit:
            events = iter(deque(events, min(arguments.limit, sys.maxsize)))
        if arguments.print_value_only:
            rows = (event.kv for event in events if event.kv and not event.type)
            printing.print_key_values(rows, use_hex=options.use_hex, values_only=True)
            return 0
        if options.output == "simple":
            noted = NotedTimes(
                client, partial(connect_member, replace(options, timeout_s=TIMEOUT_S))
            )
            for event in events:
                row = event.kv or m.KeyValue()
                moment = times.get(row.mod_revision) or noted.find_moment(row.mod_revision)
                _print(event.type, row, moment, use_hex=options.use_hex)
            return 0
        answer = m.WatchResponse(header, compact_revision=compacted, events=list(events))
    printing.show(options, answer, lambda: None)
    return 0


def _read(client: Client, key: bytes, end: bytes, compacted: int, last: int) -> Iterator[m.Event]:
    """What the compaction left of each key, then every change after it; both up to ``last``."""
    if compacted:
        listed = (
            row for row in list_keys(client, key, end, compacted) if row.mod_revision <= last
        )
        keys = [row.key for row in sorted(listed, key=lambda row: row.mod_revision)]
        for at in range(0, len(keys), TXN_OPERATIONS_MAX):
            part = keys[at : at + TXN_OPERATIONS_MAX]
            rows = read_rows(client, part, compacted)
            yield from (m.Event(kv=rows[key]) for key in part)
    yield from read_changes(client, key, end, compacted + 1, last)


def _read_archived(
    history: History, key: bytes, end: bytes, times: dict[int, Moment]
) -> Iterator[m.Event]:
    """Archived changes; their times are noted by revision."""
    for event, moment in read_archived(history, key, end):
        if event.kv is not None:
            times[event.kv.mod_revision] = moment
        yield event


def _print(kind: int, row: m.KeyValue, moment: Moment | None, *, use_hex: bool) -> None:
    text = printing.hexadecimal if use_hex else printing.quoted
    words = [str(row.mod_revision), "DELETE" if kind else "PUT", text(row.key)]
    if not kind:
        words.append(text(row.value))
    if row.lease:
        words.append(f"lease={row.lease:016x}")
    if moment is not None:
        stamp = format_time(moment.second).removesuffix(" UTC").replace(" ", "T")
        words.append(f"{'before' if moment.is_late else 'time'}={stamp}Z")
    print(*words)
