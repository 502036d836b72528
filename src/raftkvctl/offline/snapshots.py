"""Commands of the v3 mode: ``snapshot``."""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from etcdwire import messages as m
from kvclient import Client, KvClientError
from raftkvctl import printing
from raftkvctl.grammar import Commands
from raftkvctl.offline.whole_files import making
from raftkvctl.options import Options, UsageError, connect
from raftkvctl.past import archived
from raftkvctl.past.backup_flags import add_key_flags, parse_source, warn_of_unused_key
from raftkvctl.progress import Progress

if TYPE_CHECKING:
    from raftkv.snapshot.replay import Continuation
    from raftkvctl.past.repositories import Backup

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
        help="save a snapshot from one endpoint to a file or a backup repository",
        parents=[common],
        allow_abbrev=False,
    )
    _add_save_flags(command)
    command.set_defaults(run=_snapshot_save)
    _add_repository_commands(inner, common)
    command = inner.add_parser(
        "status",
        help="print a snapshot's hash, revision and size",
        parents=[common],
        allow_abbrev=False,
    )
    command.add_argument("file", type=Path)
    add_key_flags(command)
    command.set_defaults(run=_snapshot_status)
    command = inner.add_parser(
        "restore",
        help="create a new data directory from a snapshot file or a backup repository",
        parents=[common],
        allow_abbrev=False,
    )
    _add_source(command)
    _add_restore_flags(command)
    command.set_defaults(run=_snapshot_restore)
    command = inner.add_parser(
        "replay",
        help="apply archived changes to a snapshot, and save the result as a new etcd-compatible "
        "snapshot",
        parents=[common],
        allow_abbrev=False,
    )
    _add_source(command)
    command.add_argument("target", type=Path, metavar="NEW")
    command.set_defaults(run=_snapshot_replay)


def _add_save_flags(command: argparse.ArgumentParser) -> None:
    add = command.add_argument
    add(
        "file", type=parse_source,
        help="file to write, - for standard output, or the URL of a backup repository (s3://… or "
        "file://…)",
    )  # fmt: skip
    add_key_flags(command, writes=True)
    add(
        "--keep", type=int, default=None, metavar="N",
        help="save the snapshot in the repository's scheduled/ folder, and keep only the newest "
        "N snapshots there, with the changes archived after them",
    )  # fmt: skip
    add(
        "--recovery-window", default=None, metavar="30d",
        help="also keep the snapshots and changes needed to restore to any time within this "
        "period",
    )  # fmt: skip
    add(
        "--prune-other-clusters", action="store_true", default=None,
        help="let the last snapshot and changes of other clusters in the repository expire too",
    )  # fmt: skip


def _add_repository_commands(
    inner: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    command = inner.add_parser(
        "list",
        help="list the snapshots in a backup repository, and the time ranges that can be restored",
        parents=[common], allow_abbrev=False,
    )  # fmt: skip
    command.add_argument("url", help="URL of the repository: s3://BUCKET/PREFIX or file:///FOLDER")
    add_key_flags(command)
    command.set_defaults(run=_snapshot_list)
    command = inner.add_parser(
        "verify", help="check the integrity of every file that a restore would read",
        parents=[common], allow_abbrev=False,
    )  # fmt: skip
    _add_source(command)
    command.set_defaults(run=_snapshot_verify)


def _add_source(command: argparse.ArgumentParser) -> None:
    command.add_argument(
        "file", type=parse_source,
        help="snapshot file, URL of a snapshot in a backup repository, or URL of a repository; a "
        "repository URL selects the latest data by default",
    )  # fmt: skip
    archived.add_flags(command)
    command.add_argument(
        "--history", default="", metavar="NAME",
        help="take the changes after a repository's snapshot from this history, as in the command "
        "that a restore prints for the other machines; requires --to-revision",
    )  # fmt: skip
    add_key_flags(command)


def _add_restore_flags(command: argparse.ArgumentParser) -> None:
    command.add_argument("--name", default="default", help="name of the restored member")
    command.add_argument("--data-dir", default="", help="new data directory; default: NAME.etcd")
    command.add_argument(
        "--wal-dir",
        default="",
        help="directory of the write-ahead log, if the log is outside the data directory",
    )
    command.add_argument(
        "--initial-cluster",
        default="default=http://localhost:2380",
        help="all members of the new cluster, as comma-separated NAME=PEER-URL pairs",
    )
    command.add_argument(
        "--initial-cluster-token",
        default="etcd-cluster",
        help="unique token that distinguishes the new cluster from other clusters",
    )
    command.add_argument(
        "--initial-advertise-peer-urls",
        default="http://localhost:2380",
        help="peer URLs of the restored member",
    )
    command.add_argument(
        "--skip-hash-check",
        action="store_true",
        help="skip the snapshot's integrity check; required for a database file copied from a "
        "data directory",
    )
    command.add_argument(
        "--bump-revision",
        type=int,
        default=0,
        metavar="N",
        help="increase the latest revision by N after the restore, or by a multiple of N that "
        "exceeds every revision in the backup repository; requires --mark-compacted",
    )
    command.add_argument(
        "--bump-revision-to",
        type=int,
        default=0,
        metavar="N",
        help="instead of --bump-revision, set the revision to exactly N, so that all machines get "
        "the same one; requires --mark-compacted",
    )
    command.add_argument("--initial-memory-map-size", type=int, default=0, help=argparse.SUPPRESS)
    command.add_argument(
        "--mark-compacted",
        action="store_true",
        help="mark all revisions before the increased revision as compacted; requires "
        "--bump-revision or --bump-revision-to",
    )


def _add_hashkv(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    command = commands.add_parser(
        "hashkv", help="print the hash of a snapshot's key history", parents=[common],
        allow_abbrev=False,
    )  # fmt: skip
    command.add_argument("file", type=Path)
    command.add_argument(
        "--rev",
        type=int,
        default=0,
        help="hash the history up to this revision (default: the snapshot's last revision)",
    )
    add_key_flags(command)
    command.set_defaults(run=_hashkv)


def _snapshot_save(options: Options, arguments: argparse.Namespace) -> int:
    if len(options.endpoints) != 1:
        raise UsageError("snapshot must be requested to one selected node, not multiple ones")
    if isinstance(arguments.file, str):
        from raftkvctl.past import repository_commands  # noqa: PLC0415 - takes a while

        return repository_commands.save(options, arguments)
    for flag in ("encryption-key-file", "keep", "recovery-window", "prune-other-clusters"):
        if getattr(arguments, flag.replace("-", "_")) is not None:
            raise UsageError(f"--{flag} is for a repository: name s3://… or file://…")
    warn_of_unused_key(arguments.file)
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
    from raftkvctl.past.repositories import open_database  # noqa: PLC0415

    with open_database(arguments.file, arguments) as database:
        found = restore.inspect(database)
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
    from raftkvctl.past.repositories import open_database  # noqa: PLC0415

    with open_database(arguments.file, arguments) as database:
        found = history_hash.hash_history(database, arguments.rev)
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


def _snapshot_list(options: Options, arguments: argparse.Namespace) -> int:
    from raftkvctl.past import repository_commands  # noqa: PLC0415 - takes a while

    return repository_commands.list_snapshots(options, arguments)


@contextmanager
def _open_source(
    arguments: argparse.Namespace, near: Path | None = None, *, verifies: bool = False
) -> Iterator[tuple[Path, Continuation | None, Backup | None]]:
    """Give the database that a command names, the changes after it, and their origin in a repository.

    ``near`` has room for copies.
    """
    from kvbackup.errors import BeyondEndError  # noqa: PLC0415
    from kvbackup.repository.planning import Point  # noqa: PLC0415 - takes a while
    from raftkvctl.past.repositories import demand_file, open_backup, open_database  # noqa: PLC0415

    source: Path | str = arguments.file
    if isinstance(source, str):
        if arguments.changes is not None:
            raise UsageError("--changes is for a snapshot file: a repository has its own changes")
        if arguments.to_revision < 0:
            raise UsageError(f"--to-revision={arguments.to_revision} is negative")
        point = Point(
            archived.read_time(arguments.to_time), arguments.to_revision, history=arguments.history
        )
        try:
            with open_backup(source, point, arguments, near, verifies=verifies) as backup:
                yield backup.database, backup.continuation, backup
        except BeyondEndError as error:
            raise UsageError(str(error)) from None
        return
    if arguments.history:
        raise UsageError("--history is for a repository: name s3://… or file://…")
    demand_file(source)
    continuation = archived.read_flags(arguments)
    with open_database(source, arguments, near) as database:
        yield database, continuation, None
    if continuation:
        continuation.warn_if_unchecked(source)
        continuation.warn_if_ended_before(source)


def _snapshot_verify(options: Options, arguments: argparse.Namespace) -> int:
    del options
    from raftkvctl.offline import restore  # noqa: PLC0415 - takes a while

    with _open_source(arguments, verifies=True) as (database, continuation, _):
        revision = restore.verify(database, continuation)
    print(f"Revision {revision} can be restored")
    return 0


def _snapshot_restore(options: Options, arguments: argparse.Namespace) -> int:
    del options
    from raftkvctl.offline import restore  # noqa: PLC0415 - takes a while
    from raftkvctl.offline.other_machines import list_commands  # noqa: PLC0415
    from raftkvctl.past.repositories import find_highest_revision, say  # noqa: PLC0415

    if arguments.bump_revision and arguments.bump_revision_to:
        raise UsageError("say either --bump-revision or --bump-revision-to")
    bump = arguments.bump_revision or arguments.bump_revision_to
    if bump < 0 or arguments.mark_compacted != (bump > 0):
        flag = "--bump-revision-to" if arguments.bump_revision_to else "--bump-revision"
        raise UsageError(f"{flag} needs a number above 0, together with --mark-compacted")
    target = restore.Target(
        name=arguments.name,
        data_dir=Path(arguments.data_dir or f"{arguments.name}.etcd"),
        wal_dir=Path(arguments.wal_dir) if arguments.wal_dir else None,
        initial_cluster=arguments.initial_cluster,
        token=arguments.initial_cluster_token,
        advertise_peer_urls=arguments.initial_advertise_peer_urls,
    )
    *_, members = restore.check_target(target)  # before a long download
    with _open_source(arguments, target.data_dir) as (database, continuation, backup):
        revision = restore.restore(
            database,
            target,
            skip_hash_check=arguments.skip_hash_check,
            bump_revision=arguments.bump_revision,
            bump_to=arguments.bump_revision_to,
            continuation=continuation,
            seen_revision=find_highest_revision(arguments.file) if arguments.bump_revision else 0,
        )
    if backup and bump:
        say(f"The member starts at revision {revision}.")
    if backup and len(members) > 1:
        say(
            "Restore the other members with these commands, which give the same state at any time:"
        )
        for command in list_commands(arguments, backup, members, revision if bump else 0):
            say(f"  {command}")
    if continuation:
        print(f"Restored up to revision {continuation.revision}")
    return 0


def _snapshot_replay(options: Options, arguments: argparse.Namespace) -> int:
    del options
    from raftkvctl.offline import restore  # noqa: PLC0415 - takes a while

    if arguments.changes is None and not isinstance(arguments.file, str):
        raise UsageError("a snapshot file needs --changes, the folder that `archive` writes")
    restore.demand_new(arguments.target)
    with _open_source(arguments, arguments.target.parent) as (database, continuation, _):
        restore.replay(database, arguments.target, continuation)
    revision = (continuation or restore.inspect(arguments.target)).revision
    print(f"Snapshot of revision {revision} saved at {arguments.target}")
    return 0
