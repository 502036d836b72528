"""Commands of the v3 mode: ``snapshot``."""

from __future__ import annotations

import argparse
import os
import sys
from pathlib import Path
from typing import BinaryIO

from etcdwire import messages as m
from kvclient import Client, KvClientError
from raftkvctl import printing
from raftkvctl.grammar import EXIT_ERROR, Commands
from raftkvctl.offline.whole_files import making
from raftkvctl.options import Options, UsageError, connect
from raftkvctl.past import archived
from raftkvctl.progress import Progress

EXIT_INTERRUPTED = 5


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare the family, and ``hashkv``."""
    _add_hashkv(commands, common)
    snapshot = commands.add_parser("snapshot", help="save, check and restore snapshots")
    inner = snapshot.add_subparsers(dest="snapshot_command", metavar="COMMAND", required=True)
    command = inner.add_parser(
        "save",
        help="save a snapshot of one endpoint in a file",
        parents=[common],
        allow_abbrev=False,
    )
    command.add_argument("file", type=Path, help="- for standard output, such as a pipe")
    command.set_defaults(run=_snapshot_save)
    command = inner.add_parser(
        "status", help="hash, revision and size of a file", parents=[common], allow_abbrev=False
    )
    command.add_argument("file", type=Path)
    command.set_defaults(run=_snapshot_status)
    command = inner.add_parser(
        "restore",
        help="restore a file into the data directory of a new member",
        parents=[common],
        allow_abbrev=False,
    )
    command.add_argument("file", type=Path)
    _add_restore_flags(command)
    archived.add_flags(command, is_required=False)
    command.set_defaults(run=_snapshot_restore)
    command = inner.add_parser(
        "replay",
        help="write a snapshot with later changes as a new one, for etcd's own tools too",
        parents=[common],
        allow_abbrev=False,
    )
    command.add_argument("file", type=Path)
    command.add_argument("target", type=Path, metavar="NEW")
    archived.add_flags(command, is_required=True)
    command.set_defaults(run=_snapshot_replay)


def _add_restore_flags(command: argparse.ArgumentParser) -> None:
    command.add_argument("--name", default="default", help="name of the restored member")
    command.add_argument("--data-dir", default="", help="new data directory; default: NAME.etcd")
    command.add_argument(
        "--wal-dir", default="", help="directory of the log, if it is outside the data directory"
    )
    command.add_argument(
        "--initial-cluster",
        default="default=http://localhost:2380",
        help="NAME=URL of every member of the new cluster",
    )
    command.add_argument(
        "--initial-cluster-token",
        default="etcd-cluster",
        help="token that distinguishes the new cluster",
    )
    command.add_argument(
        "--initial-advertise-peer-urls",
        default="http://localhost:2380",
        help="peer URLs of the restored member",
    )
    command.add_argument(
        "--skip-hash-check",
        action="store_true",
        help="for a database file that was copied, not saved",
    )
    command.add_argument(
        "--bump-revision", type=int, default=0, metavar="N", help="raise all revisions by N"
    )
    command.add_argument("--initial-memory-map-size", type=int, default=0, help=argparse.SUPPRESS)
    command.add_argument(
        "--mark-compacted",
        action="store_true",
        help="mark all revisions before the new one as compacted",
    )


def _add_hashkv(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    command = commands.add_parser(
        "hashkv", help="hash of the history in a snapshot file", parents=[common],
        allow_abbrev=False,
    )  # fmt: skip
    command.add_argument("file", type=Path)
    command.add_argument("--rev", type=int, default=0, help="default: the last revision")
    command.set_defaults(run=_hashkv)


def _snapshot_save(options: Options, arguments: argparse.Namespace) -> int:
    if len(options.endpoints) != 1:
        raise UsageError("snapshot must be requested to one selected node, not multiple ones")
    if str(arguments.file) == "-":
        return _snapshot_to_pipe(options)
    if arguments.file.exists() and (
        not arguments.file.is_file() or arguments.file.parent == Path("/dev")
    ):
        raise UsageError(f"{arguments.file} is not a plain file: name the file to make")
    try:
        with (
            making(arguments.file) as partial,
            connect(options) as client,
            _make_private(partial) as file,
        ):
            path = b"/etcdserverpb.Maintenance/Status"
            version = client.call(path, m.StatusRequest(), m.StatusResponse).storageVersion
            _receive(client, file)
            file.flush()
            os.fsync(file.fileno())
    except KvClientError as error:
        print(f"Error: {error.message}", file=sys.stderr)
        return EXIT_INTERRUPTED
    print(f"Snapshot saved at {arguments.file}")
    if version:  # etcd 3.5 and older do not say
        print(f"Server version {version}")
    return 0


def _snapshot_to_pipe(options: Options) -> int:
    """Write the snapshot to standard output, and nothing else."""
    if sys.stdout.isatty():
        raise UsageError(
            "standard output is a terminal: name a file, or a pipe behind the command"
        )
    try:
        with connect(options) as client:
            _receive(client, sys.stdout.buffer)
    except KvClientError as error:
        print(f"Error: the snapshot is incomplete: {error.message}", file=sys.stderr)
        return EXIT_INTERRUPTED
    return 0


def _receive(client: Client, file: BinaryIO) -> None:
    """Write a snapshot to a file, and say how far it is."""
    progress, size_bytes = Progress(), 0

    def write(piece: bytes) -> None:
        nonlocal size_bytes
        size_bytes += file.write(piece)
        if progress.is_due:
            received = f"{printing.size_text(size_bytes)} received"
            progress.say(received if size_bytes else "The member is writing the snapshot")

    client.snapshot(write)


def _make_private(path: Path) -> BinaryIO:
    """A file that only its owner may read: it has all values."""
    return os.fdopen(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600), "wb")


def _snapshot_status(options: Options, arguments: argparse.Namespace) -> int:
    from raftkvctl.offline import restore  # noqa: PLC0415 - takes a while

    found = restore.inspect(arguments.file)
    size = printing.size_text(found.size_bytes)
    row = [f"{found.hash:x}", str(found.revision), str(found.keys_count), size, found.version]
    if options.output == "json":
        printing.print_plain(
            {
                "hash": found.hash,
                "revision": found.revision,
                "totalKey": found.keys_count,
                "totalSize": found.size_bytes,
                "version": found.version,
            }
        )
    elif options.output == "fields":
        print(f'"Hash" : {found.hash}\n"Revision" : {found.revision}')
        print(f'"Keys" : {found.keys_count}\n"Size" : {found.size_bytes}')
        print(f'"Version" : {found.version}')
    elif options.output == "table":
        titles = ("HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION")
        printing.print_table(titles, [row])
    elif options.output == "protobuf":
        printing.refuse(options.output)
    else:
        print(", ".join(row))
    return 0


def _hashkv(options: Options, arguments: argparse.Namespace) -> int:
    from raftkvctl.past import history_hash  # noqa: PLC0415 - takes a while

    try:
        found = history_hash.hash_history(arguments.file, arguments.rev)
    except history_hash.HistoryError as error:
        print(f"Error: {error}", file=sys.stderr)
        return EXIT_ERROR
    row = [str(found.hash), str(found.revision), str(found.compact_revision)]
    if options.output == "json":
        names = ("hash", "hashRevision", "compactRevision")
        printing.print_plain(dict(zip(names, map(int, row), strict=True)))
    elif options.output == "fields":
        print(f'"Hash" : {row[0]}\n"Hash revision" : {row[1]}\n"Compact revision" : {row[2]}')
    elif options.output == "table":
        printing.print_table(("HASH", "HASH REVISION", "COMPACT REVISION"), [row])
    elif options.output == "protobuf":
        printing.refuse(options.output)
    else:
        print(", ".join(row))
    return 0


def _snapshot_restore(options: Options, arguments: argparse.Namespace) -> int:
    del options
    from raftkvctl.offline import restore  # noqa: PLC0415 - takes a while

    if arguments.bump_revision < 0 or arguments.mark_compacted != (arguments.bump_revision > 0):
        raise UsageError("--bump-revision needs a number above 0, together with --mark-compacted")
    continuation = archived.read_flags(arguments)
    restore.restore(
        arguments.file,
        restore.Target(
            name=arguments.name,
            data_dir=Path(arguments.data_dir or f"{arguments.name}.etcd"),
            wal_dir=Path(arguments.wal_dir) if arguments.wal_dir else None,
            initial_cluster=arguments.initial_cluster,
            token=arguments.initial_cluster_token,
            advertise_peer_urls=arguments.initial_advertise_peer_urls,
        ),
        skip_hash_check=arguments.skip_hash_check,
        bump_revision=arguments.bump_revision,
        continuation=continuation,
    )
    if continuation:
        continuation.warn_if_unchecked(arguments.file)
        continuation.warn_if_ended_before(arguments.file)
        print(f"Restored up to revision {continuation.revision}")
    return 0


def _snapshot_replay(options: Options, arguments: argparse.Namespace) -> int:
    del options
    from raftkvctl.offline import restore  # noqa: PLC0415 - takes a while

    continuation = archived.read_flags(arguments)
    assert continuation is not None, "--changes is required"
    restore.replay(arguments.file, arguments.target, continuation)
    continuation.warn_if_unchecked(arguments.file)
    continuation.warn_if_ended_before(arguments.file)
    print(f"Snapshot of revision {continuation.revision} saved at {arguments.target}")
    return 0
