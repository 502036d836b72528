"""Commands of the v3 mode: ``archive`` keeps every change of a cluster in a folder."""

from __future__ import annotations

import argparse
import errno
import sys
import time
from collections.abc import Sequence
from itertools import pairwise, zip_longest
from pathlib import Path
from typing import Final

from etcdwire.changes.segments import Span
from etcdwire.data_classes import changeable
from kvclient import Client
from kvclient.archive.chain import find_begin, find_end
from kvclient.archive.collector import REMEDY, Collector
from kvclient.archive.errors import DivergedError
from kvclient.archive.folder import drop_partial, list_spans, read_end, write_segment
from kvclient.archive.following import NAMESPACE, Following, look_at_any
from kvclient.archive.proxies import has_namespace
from kvclient.archive.recognition import has_other_keys
from kvclient.archive.verification import verify
from raftkvctl import printing
from raftkvctl.grammar import EXIT_ERROR, Commands
from raftkvctl.keys.running import Interrupted, raise_signals, stop_on_signals
from raftkvctl.options import Options, UsageError, connect, parse_duration_s
from raftkvctl.past.archived import Continuation

ROOM_PAUSE_S: Final = 1.0
_FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT})


def add_commands(
    commands: Commands[argparse.ArgumentParser], common: argparse.ArgumentParser
) -> None:
    """Declare ``archive``."""
    command = commands.add_parser(
        "archive",
        help="keep every change in a folder, for `snapshot restore --changes`",
        parents=[common],
        allow_abbrev=False,
    )
    add = command.add_argument
    add("folder", type=Path)
    add("--age", default="10s", metavar="10s", help="how old a change may be before it is kept")
    add(
        "--rev", type=int, default=0, metavar="N",
        help="begin with the changes of this revision; default: with the next one",
    )  # fmt: skip
    add(
        "--verify", action="store_true",
        help="only read the folder: name gaps and damage, and which snapshots reach its end",
    )  # fmt: skip
    add("snapshots", type=Path, nargs="*", help="with --verify: files of `snapshot save`")
    add(
        "--metrics-file", type=Path, default=None, metavar="FILE",
        help="say here how far the archive is, for the textfile collector of Prometheus",
    )  # fmt: skip
    command.set_defaults(run=_archive)


def _archive(options: Options, arguments: argparse.Namespace) -> int:
    folder: Path = arguments.folder
    if arguments.verify:
        return _verify(options, folder, arguments.snapshots)
    if arguments.snapshots:
        raise UsageError("snapshots are for --verify")
    age_s = parse_duration_s(arguments.age)
    if age_s < 1:
        raise UsageError(f"--age={arguments.age} is too short: the least is 1s")
    if arguments.rev < 0:
        raise UsageError(f"--rev={arguments.rev} is negative")
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    raise_signals()
    with connect(options) as client:
        collector = _begin(client, folder, arguments.rev)
        collector.age_s = age_s

        following = Following(
            client,
            collector,
            lambda name, data: _keep(folder, name, data, signals),
            _say,
            _Metrics(arguments.metrics_file, collector).write,
            warn=_say,
        )
        signals = stop_on_signals(following.stop)
        _say(f"Archiving changes from revision {collector.next_revision} on in {folder}")
        following.run()
        _say(f"Archived up to revision {collector.next_revision - 1}")
    raise Interrupted(signals[0])


def _keep(folder: Path, name: str, data: bytes, signals: Sequence[int]) -> None:
    """Write a segment, on a full disk once there is room; the cluster keeps later changes so long."""
    is_told = False
    while True:
        try:
            write_segment(folder, name, data)
        except OSError as error:
            if error.errno not in _FULL or signals:
                raise
            if not is_told:
                _say(f"{folder}: {error.strerror}: archiving goes on when there is room")
                is_told = True
            time.sleep(ROOM_PAUSE_S)
        else:
            if is_told:
                _say(f"{folder}: archiving goes on")
            return


@changeable
class _Metrics:
    """The file of ``--metrics-file``, if there is one."""

    file: Path | None
    collector: Collector
    _has_failed: bool = False

    def write(self, revision: int, second: int) -> None:
        """All changes up to a revision are kept, and there was none after it until this second.

        A failure is reported once: a file that never appears does not get old, so no alert fires.
        """
        if self.file is None:
            return
        text = _format_metrics(self.collector.first_revision, revision, second)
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


def _verify(options: Options, folder: Path, snapshots: list[Path]) -> int:
    if options.output not in ("simple", "json"):
        printing.refuse(options.output)
    from raftkvctl.offline.restore import demand_end  # noqa: PLC0415 - takes a while

    found = verify(folder)
    reaching, lines, end = [], [], find_end(found.runs)
    # Where segments overlap, a snapshot may lead through others than those that were compared.
    overlap = any(two.first <= one.last for one, two in pairwise(list_spans(folder)))
    for path in snapshots:
        wanted = Continuation(folder, 0, 0, found.damaged)
        try:
            demand_end(path, wanted, reads_all=overlap or bool(found.foreign))
        except (UsageError, OSError) as error:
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
    is_whole = bool(reaching) if snapshots else not gaps
    return 0 if is_whole and not found.damaged and not found.foreign else EXIT_ERROR


def _describe_failure(snapshot: Path, error: Exception) -> str:
    if isinstance(error, OSError) and str(error.filename) == str(snapshot):
        return f"{snapshot}: {error.strerror}"
    return f"{snapshot}: {str(error).removeprefix(f'{snapshot}: ')}"


def _begin(client: Client, folder: Path, revision: int) -> Collector:
    """Go on where the folder ends; an empty one begins now."""
    drop_partial(folder)
    end = read_end(folder)
    cluster_id, look, _ = look_at_any(client)
    if has_namespace(client):
        raise UsageError(NAMESPACE)
    if revision > look.revision + 1:
        raise UsageError(f"--rev={revision} is in the future: the last one is {look.revision}")
    if end is None:
        first = max(revision or look.revision + 1, 2)  # the first revision has no change
        collector = Collector(first, first_revision=first)
    else:
        last, newest = end
        if revision not in (0, last.last + 1):
            raise UsageError(f"--rev={revision}: {folder} goes on at revision {last.last + 1}")
        collector = Collector(last.last + 1, last.cluster_id, last.last_second)
        collector.newest, collector.first_revision = newest, find_begin(list_spans(folder))
    collector.see(cluster_id, look)
    if has_other_keys(client, folder):
        raise DivergedError(f"the cluster has other keys than the end of the archive: {REMEDY}")
    return collector


def _say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)
