"""Commands of the v3 mode: the key space, and the list of all others."""

from __future__ import annotations

import argparse
import contextlib
import io
import sys
from collections.abc import Callable
from dataclasses import asdict
from importlib import import_module
from pathlib import Path
from typing import Final, cast

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from kvclient import Client
from raftkvctl import printing
from raftkvctl.grammar import Commands
from raftkvctl.keys import requests
from raftkvctl.options import Options, UsageError, connect, describe_version
from raftkvctl.past.backup_flags import add_get_flags

Command = Callable[[Options, argparse.Namespace], int]


MODULES: Final = {
    "keys.listing": ("ls",),
    "keys.watching": ("watch",),
    "past.history": ("history",),
    "past.archiving": ("archive",),
    "past.reverting": ("revert",),
    "keys.exporting": ("export",),
    "keys.importing": ("import",),
    "cluster.usage": ("usage",),
    "cluster.auditing": ("audit",),
    "cluster.top": ("top",),
    "cluster.diagnosing": ("diagnose",),
    "keys.mirror": ("make-mirror",),
    "cluster.checks": ("check",),
    "cluster.members": ("member",),
    "cluster.maintenance": ("alarm", "defrag", "move-leader", "endpoint"),
    "offline.snapshots": ("hashkv", "snapshot"),
    "cluster.users": ("auth", "user", "role"),
    "keys.leases": ("lease",),
    "keys.locking": ("lock", "elect"),
    "cluster.downgrades": ("downgrade",),
    "cluster.standby": ("standby",),
    "completion": ("completion",),
}
"""The commands that other modules declare."""
OWN: Final = ("put", "get", "del", "txn", "compaction", "options", "inspect", "salvage", "version")
GROUPS: Final = {
    "keys": ("put", "get", "ls", "del", "txn", "watch", "history", "revert", "export", "import"),
    "coordination": ("lease", "lock", "elect"),
    "cluster": ("member", "endpoint", "move-leader", "alarm", "compaction", "defrag", "downgrade"),
    "backup and replication": (
        "snapshot",
        "archive",
        "salvage",
        "hashkv",
        "standby",
        "make-mirror",
    ),
    "access control": ("auth", "user", "role"),
    "diagnostics": ("diagnose", "top", "usage", "audit", "check", "inspect"),
    "this program": ("version", "options", "completion"),
}
"""How ``--help`` lists the commands."""


def add_commands(
    parser: argparse.ArgumentParser, common: argparse.ArgumentParser, wanted: str = ""
) -> None:
    """Declare every command, or at least the wanted one: all together take longer to load than a
    request takes.
    """
    commands = parser.add_subparsers(
        dest="command", metavar="COMMAND", required=True, prog=parser.prog
    )
    if not wanted or wanted in OWN:
        _add_own_commands(commands, common)
    for name, declared in MODULES.items():
        if not wanted or wanted in declared:
            import_module(f"raftkvctl.{name}").add_commands(commands, common)


def _add_own_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    def add(name: str, run: Command, text: str) -> argparse.ArgumentParser:
        command = commands.add_parser(name, help=text, parents=[common], allow_abbrev=False)
        command.set_defaults(run=run)
        return command

    requests.add_arguments("put", add("put", _put, "write a key"))
    command = add("get", _get, "read a key or a range")
    requests.add_arguments("get", command)
    add_get_flags(command)
    requests.add_arguments("del", add("del", _delete, "delete a key or a range"))
    command = add("txn", _txn, "run a transaction read from standard input")
    command.add_argument(
        "--interactive", "-i", action="store_true", help="prompt for comparisons and requests"
    )
    command = add("compaction", _compaction, "discard the history before a revision")
    command.add_argument("revision", type=int)
    command.add_argument(
        "--physical", action="store_true", help="wait until the history is removed from the store"
    )
    add("options", lambda _, __: _options(common), "list the global flags")
    command = add(
        "inspect", _inspect, "print the state of a stopped member's data directory as JSON"
    )
    _add_directories(command)
    command = add("salvage", _salvage, "save a damaged member's current keys as a snapshot")
    _add_directories(command)
    command.add_argument("file", type=Path)
    add("version", _version, "print the raftkvctl version and the API version")


def _add_directories(command: argparse.ArgumentParser) -> None:
    command.add_argument("data_dir", type=Path)
    command.add_argument(
        "--wal-dir",
        type=Path,
        default=None,
        help="directory of the write-ahead log, if the log is outside the data directory",
    )


def _put(options: Options, arguments: argparse.Namespace) -> int:
    request = requests.build_put(arguments)
    with connect(options) as client:
        answer = client.call(b"/etcdserverpb.KV/Put", request, m.PutResponse, is_write=True)
    printing.show(options, answer, lambda: _print_put(options, answer))
    return 0


def _print_put(options: Options, answer: m.PutResponse) -> None:
    print("OK")
    if answer.prev_kv is not None:
        printing.print_key_values([answer.prev_kv], use_hex=options.use_hex)


def _get(options: Options, arguments: argparse.Namespace) -> int:
    request = requests.build_range(arguments)
    if arguments.print_value_only and options.output != "simple":
        printing.require_simple("print-value-only")
    if arguments.count_only and options.output in ("simple", "table"):
        raise UsageError("--count-only is only for `--write-out=fields` and `--write-out=json`")
    if arguments.backup is not None or arguments.time is not None:
        from raftkvctl.past.backup_keys import read_range  # noqa: PLC0415 - takes a while

        answer = read_range(arguments, request)
    else:
        with connect(options) as client:
            if arguments.stream:
                answer = _get_streamed(client, request)
            else:
                answer = client.call(b"/etcdserverpb.KV/Range", request, m.RangeResponse)
    printing.show(
        options,
        answer,
        lambda: printing.print_key_values(
            answer.kvs,
            use_hex=options.use_hex,
            values_only=arguments.print_value_only,
            keys_only=arguments.keys_only,
        ),
    )
    return 0


def _get_streamed(client: Client, request: m.RangeRequest) -> m.RangeResponse:
    """The pieces of a range as one answer."""
    whole = m.RangeResponse()
    metadata = client.metadata()
    with contextlib.closing(client.dial_any(client.timeout_s)) as connection:
        path = b"/etcdserverpb.KV/RangeStream"
        for body in connection.stream(path, encode(request), client.timeout_s, metadata):
            piece = decode(m.RangeStreamResponse, body).range_response or m.RangeResponse()
            whole.header = piece.header or whole.header
            whole.kvs += piece.kvs
            whole.more = piece.more or whole.more
            whole.count = piece.count or whole.count
    return whole


def _delete(options: Options, arguments: argparse.Namespace) -> int:
    request = requests.build_delete(arguments)
    path = b"/etcdserverpb.KV/DeleteRange"
    with connect(options) as client:
        answer = client.call(path, request, m.DeleteRangeResponse, is_write=True)
    printing.show(options, answer, lambda: _print_delete(options, answer))
    return 0


def _print_delete(options: Options, answer: m.DeleteRangeResponse) -> None:
    print(answer.deleted)
    printing.print_key_values(answer.prev_kvs, use_hex=options.use_hex)


def _txn(options: Options, arguments: argparse.Namespace) -> int:
    from raftkvctl.keys import txn_text  # noqa: PLC0415 - for this command only

    source = sys.stdin
    if not arguments.interactive:
        source = txn_text.open_saved(cast(io.BufferedReader, sys.stdin.buffer))
    request = txn_text.read(source, interactive=arguments.interactive)
    with connect(options) as client:
        answer = client.call(b"/etcdserverpb.KV/Txn", request, m.TxnResponse, is_write=True)
    printing.show(options, answer, lambda: _print_txn(options, answer))
    return 0


def _print_txn(options: Options, answer: m.TxnResponse) -> None:
    print("SUCCESS" if answer.succeeded else "FAILURE")
    for response in answer.responses:
        print()
        if response.response_put is not None:
            _print_put(options, response.response_put)
        elif response.response_delete_range is not None:
            _print_delete(options, response.response_delete_range)
        elif response.response_range is not None:
            printing.print_key_values(response.response_range.kvs, use_hex=options.use_hex)


def _compaction(options: Options, arguments: argparse.Namespace) -> int:
    request = m.CompactionRequest(arguments.revision, arguments.physical)
    path = b"/etcdserverpb.KV/Compact"
    with connect(options) as client:
        client.call(path, request, m.CompactionResponse, is_write=True)
    print(f"compacted revision {arguments.revision}")
    return 0


def _inspect(options: Options, arguments: argparse.Namespace) -> int:
    del options
    from raftkvctl.offline import member_directory  # noqa: PLC0415 - takes a while

    facts = member_directory.inspect(arguments.data_dir, arguments.wal_dir)
    rows = {
        "clusterID": f"{facts.cluster_id:x}",
        "memberID": f"{facts.member_id:x}",
        "term": facts.term,
        "lastTerm": facts.last_term,
        "lastIndex": facts.last_index,
        "commitIndex": facts.commit_index,
        "appliedIndex": facts.applied_index,
        "revision": facts.revision,
        "members": [
            {
                "ID": f"{member.member_id:x}",
                "name": member.name,
                "peerURLs": list(member.peer_urls),
                "isLearner": member.is_learner,
            }
            for member in facts.members
        ],
    }
    printing.print_plain(rows)
    return 0


def _salvage(options: Options, arguments: argparse.Namespace) -> int:
    from raftkvctl.offline.salvage import salvage  # noqa: PLC0415 - takes a while

    report = salvage(arguments.data_dir, arguments.wal_dir, arguments.file)
    if options.output == "json":
        printing.print_plain(asdict(report))
        return 0
    print(f"Saved {report.keys} keys as of revision {report.revision} at {arguments.file}")
    for line in report.dropped:
        print(f"Dropped {line}")
    for line in report.warnings:
        print(f"Warning: {line}", file=sys.stderr)
    return 0


def _options(common: argparse.ArgumentParser) -> int:
    print("The following flags can be given to any command:\n")
    print(common.format_help().partition("\n\n")[2].partition("\n")[2], end="")
    return 0


def _version(options: Options, arguments: argparse.Namespace) -> int:
    del options, arguments
    print(describe_version())
    return 0
