"""Commands of the v3 mode: ``archive`` keeps every change of a cluster in a folder or a repository."""

from __future__ import annotations

import argparse
import sys
from contextlib import suppress
from itertools import pairwise, zip_longest
from pathlib import Path

from etcdwire.changes.segments import Span
from etcdwire.data_classes import changeable
from kvbackup.archiver import plain_folder
from kvbackup.errors import BackupError
from kvclient import Unavailable
from kvclient.archive.chain import find_end
from kvclient.archive.folder import list_spans
from kvclient.archive.following import Following
from kvclient.archive.verification import verify
from raftkvctl import printing
from raftkvctl.grammar import EXIT_ERROR, Commands
from raftkvctl.keys.running import Interrupted, raise_signals, stop_on_signals
from raftkvctl.options import Options, UsageError, connect, parse_duration_s
from raftkvctl.past.archived import Continuation
from raftkvctl.past.backup_flags import add_key_flags, parse_source, warn_of_unused_key


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``archive``."""
    command = commands.add_parser(
        "archive",
        help="continuously save all changes in a directory or backup repository, for "
        "point-in-time recovery with `snapshot restore`",
        parents=[common],
        allow_abbrev=False,
    )
    add = command.add_argument
    add(
        "folder",
        type=parse_source,
        help="directory to write to, or the URL of a backup repository (s3://… or file://…)",
    )
    add("--age", default="10s", metavar="10s", help="maximum delay before a change is archived")
    add(
        "--rev", type=int, default=0, metavar="N",
        help="first revision to archive (default: the cluster's next revision)",
    )  # fmt: skip
    add(
        "--verify", action="store_true",
        help="check the archive for gaps and damage, and report which SNAPSHOTS its changes can "
        "be applied to",
    )  # fmt: skip
    add("snapshots", type=Path, nargs="*", help="snapshot files to check with --verify")
    add(
        "--metrics-file", type=Path, default=None, metavar="FILE",
        help="write progress metrics to this file, for Prometheus' textfile collector",
    )  # fmt: skip
    add_key_flags(command, writes=True)
    command.set_defaults(run=_archive, old_key_file=None)


def _archive(options: Options, arguments: argparse.Namespace) -> int:
    folder: Path | str = arguments.folder
    if isinstance(folder, str) and (arguments.verify or arguments.rev):
        raise UsageError(
            "--rev and --verify are for folders: check a repository with snapshot verify"
        )
    if isinstance(folder, Path) and arguments.verify:
        return _verify(options, folder, arguments)
    if isinstance(folder, Path) and arguments.encryption_key_file is not None:
        raise UsageError(f"only a repository is encrypted: name file://{folder.resolve()}")
    if arguments.snapshots:
        raise UsageError("snapshots are for --verify")
    age_s = parse_duration_s(arguments.age)
    if age_s < 1:
        raise UsageError(f"--age={arguments.age} is too short: the least is 1s")
    if arguments.rev < 0:
        raise UsageError(f"--rev={arguments.rev} is negative")
    raise_signals()
    try:
        return _run(options, arguments, age_s)
    except Interrupted:
        _say("Warning: stopped before archiving began")
        raise


def _run(options: Options, arguments: argparse.Namespace, age_s: float) -> int:
    folder: Path | str = arguments.folder
    metrics = _Metrics(arguments.metrics_file)
    if isinstance(folder, str):
        from raftkvctl.past import repository_commands  # noqa: PLC0415 - takes a while

        return repository_commands.archive(options, arguments, age_s, metrics.write)
    warn_of_unused_key(folder)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with connect(options) as client:
        try:
            collector = plain_folder.resume(client, folder, arguments.rev)
        except plain_folder.StartError as error:
            raise UsageError(str(error)) from None
        collector.age_s = age_s

        following = Following(
            client,
            collector,
            lambda name, data: plain_folder.write_patiently(
                folder, name, data, _say, lambda: bool(signals)
            ),
            _say,
            lambda revision, second: metrics.write(collector.first_revision, revision, second),
            warn=_say,
        )
        signals = stop_on_signals(following.stop)
        _say(f"Archiving changes from revision {collector.next_revision} on in {folder}")
        following.run()
        with suppress(Unavailable):  # the next line says where the archive ends
            following.catch_up()
        _say(f"Archived up to revision {collector.next_revision - 1}")
    return Interrupted(signals[0]).exit_code


@changeable
class _Metrics:
    """The file of ``--metrics-file``, if there is one."""

    file: Path | None
    _has_failed: bool = False

    def write(self, first_revision: int, revision: int, second: int) -> None:
        """All changes up to a revision are kept, and there was none after it until this second.

        A failure is reported once: a file that never appears does not get old, so no alert fires.
        """
        if self.file is None:
            return
        text = _format_metrics(first_revision, revision, second)
        partial_file = Path(f"{self.file}.part")
        try:
            partial_file.write_text(text)
            partial_file.replace(self.file)
        except OSError as error:
            if not self._has_failed:
                _say(f"Warning: cannot write {self.file}: {error.strerror}")
            self._has_failed = True
        else:
            self._has_failed = False


def _format_metrics(first_revision: int, revision: int, second: int) -> str:
    return (
        "# HELP raftkv_archive_first_revision From here on no change is missing.\n"
        "# TYPE raftkv_archive_first_revision gauge\n"
        f"raftkv_archive_first_revision {first_revision}\n"
        "# HELP raftkv_archive_revision Up to here every change is kept.\n"
        "# TYPE raftkv_archive_revision gauge\n"
        f"raftkv_archive_revision {revision}\n"
        "# HELP raftkv_archive_timestamp_seconds Until then every change is kept.\n"
        "# TYPE raftkv_archive_timestamp_seconds gauge\n"
        f"raftkv_archive_timestamp_seconds {second}\n"
    )


def _verify(options: Options, folder: Path, arguments: argparse.Namespace) -> int:
    if options.output not in ("simple", "json"):
        printing.refuse(options.output)
    from raftkvctl.offline.restore import demand_end  # noqa: PLC0415 - takes a while
    from raftkvctl.past.repositories import open_database  # noqa: PLC0415

    found = verify(folder)
    reaching, lines, end = [], [], find_end(found.runs)
    # Where segments overlap, a snapshot may lead through others than those that were compared.
    overlap = any(two.first <= one.last for one, two in pairwise(list_spans(folder)))
    for path in arguments.snapshots:
        wanted = Continuation(folder, 0, 0, found.damaged)
        try:
            with open_database(path, arguments) as database:
                demand_end(database, wanted, reads_all=overlap or bool(found.foreign))
        except (UsageError, BackupError, OSError) as error:
            lines.append(_describe_failure(path, error))
            if options.output == "json":
                _say(lines[-1])
        else:
            wanted.warn_if_unchecked(path)
            reaching.append(str(path))
            assert wanted.history is not None, "it was followed"
            revision = wanted.history.revision
            reach = "is later than the end" if revision > end else "reaches the end"
            lines.append(f"{path}: revision {revision}, {reach}, {end}")
    gaps = [Span(one.last + 1, two.first - 1) for one, two in pairwise(found.runs)]
    if options.output == "json":
        printing.print_plain({
            "revisions": found.runs, "missing": gaps, "damaged": dict(found.damaged),
            "problems": found.foreign, "reaching": reaching,
        })  # fmt: skip
    else:
        for run, gap in zip_longest(found.runs, gaps):
            print(f"revisions {run.first} to {run.last}")
            if gap:
                print(f"missing: {gap.first} to {gap.last}")
        for line in (*map(" ".join, found.damaged), *found.foreign, *lines):
            print(line)
    is_whole = bool(reaching) if arguments.snapshots else not gaps
    return 0 if is_whole and not found.damaged and not found.foreign else EXIT_ERROR


def _describe_failure(snapshot: Path, error: Exception) -> str:
    if isinstance(error, OSError) and str(error.filename) == str(snapshot):
        return f"{snapshot}: {error.strerror}"
    return f"{snapshot}: {str(error).removeprefix(f'{snapshot}: ')}"


def _say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)
