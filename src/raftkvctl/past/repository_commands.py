"""What ``snapshot`` and ``archive`` do with a repository."""

from __future__ import annotations

import argparse
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from kvbackup.archiver.report import SPOOL, read_report
from kvbackup.archiver.spool import hand_over
from kvbackup.archiver.uploading import Archiver, ArchiverOptions
from kvbackup.errors import BackupError
from kvbackup.repository.histories import name_history
from kvbackup.repository.ranges import describe_ranges
from kvbackup.repository.repository import Repository
from kvbackup.repository.retention import Retention, parse_window
from kvbackup.saving import save_snapshot
from kvclient import Client, KvClientError, Unavailable
from kvclient.archive.chain import find_end
from kvclient.archive.errors import ArchiveError, DivergedError
from kvclient.archive.following import NAMESPACE, look_at_any
from kvclient.archive.proxies import has_namespace
from raftkvctl import printing
from raftkvctl.grammar import EXIT_ERROR
from raftkvctl.keys.running import Interrupted, raise_signals, stop_on_signals
from raftkvctl.options import Options, UsageError, connect
from raftkvctl.past import repositories
from raftkvctl.past.repositories import CATALOGUED, say


def list_snapshots(options: Options, arguments: argparse.Namespace) -> int:
    """Print the snapshots and the restorable ranges of each repository at or below a URL."""
    if options.output not in ("simple", "json"):
        printing.refuse(options.output)
    keys, location = repositories.read_keys(arguments), repositories.locate(arguments.url)
    documents = []
    for folder in repositories.list_folders(location, nested=True):
        repository = repositories.open_folder(location, folder, keys)
        entries = repository.list_snapshots(CATALOGUED)
        ranges = describe_ranges(repository, CATALOGUED)
        snapshots = [
            {"url": location.root + one.name, "size": one.size_bytes, "time": one.modified_at}
            for one in entries
        ]
        url = location.root + folder
        documents.append({"repository": url, "snapshots": snapshots, "restorable": ranges})
        if options.output == "simple":
            print(url)
            for one in entries:
                name = one.name.removeprefix(f"{folder}/")
                print(
                    f"  snapshot: {name}, {printing.size_text(one.size_bytes)}, {one.modified_at}"
                )
            for line in ranges:
                print(f"  restorable: {line}")
    if options.output == "json":
        printing.print_plain(documents)
    return 0


def save(options: Options, arguments: argparse.Namespace) -> int:
    retention = _read_retention(arguments)
    repository, root = repositories.open_for_writing(arguments.file, arguments)
    raise_signals()
    with connect(options) as client, tempfile.TemporaryDirectory(prefix="raftkvctl-") as scratch:
        snapshot_id, has_place = save_snapshot(
            client, repository, Path(scratch), retention, say, is_key_new=arguments.new_key
        )
    if not has_place:
        say("Warning: the member has no quorum, so archived changes do not continue this snapshot")
    print(f"Snapshot saved at {root}{snapshot_id}")
    return 0


def _read_retention(arguments: argparse.Namespace) -> Retention | None:
    if arguments.keep is None and arguments.recovery_window is None:
        if arguments.prune_other_clusters:
            raise UsageError("--prune-other-clusters needs --keep or --recovery-window")
        return None
    if arguments.keep is not None and arguments.keep < 1:
        raise UsageError(f"--keep={arguments.keep} is too small: the least is 1")
    if arguments.recovery_window == "":  # a variable that was not set would delete all but one
        raise UsageError(
            "--recovery-window is empty: give it a value such as 30d, or leave it out"
        )
    try:
        window_s = parse_window(arguments.recovery_window or "")
        return Retention(arguments.keep or 1, window_s, not arguments.prune_other_clusters)
    except ValueError as error:
        raise UsageError(f"--recovery-window: {error}") from None


def archive(
    options: Options,
    arguments: argparse.Namespace,
    age_s: float,
    show: Callable[[int, int, int], None],
) -> int:
    """Archive into a repository until a signal comes.

    ``show`` gets the revisions between which no change is missing, and until when that is so.
    """
    repository, _ = repositories.open_for_writing(arguments.folder, arguments)
    with connect(options) as client:
        cluster_id, _, _ = look_at_any(client)
        if has_namespace(client):
            raise UsageError(NAMESPACE)
    wanted = ArchiverOptions(
        options.endpoints,
        age_s,
        branch=repository.find_branch(cluster_id),
        shares_disk=False,
        branch_of=cluster_id,
    )
    with tempfile.TemporaryDirectory(prefix="raftkvctl-") as home:
        repository.adopt_key(is_new=arguments.new_key)
        supervisor = _Supervisor(options, repository, Path(home), show)
        signals = stop_on_signals(supervisor.stop)
        say(f"Archiving changes in {arguments.folder}")
        supervisor.run(wanted)
    return Interrupted(signals[0]).exit_code if signals else EXIT_ERROR


class _Supervisor:
    """Does for an archiver what the charm's hooks do: it begins a branch when one is needed."""

    def __init__(
        self,
        options: Options,
        repository: Repository,
        home: Path,
        show: Callable[[int, int, int], None],
    ) -> None:
        self._options = options
        self._repository = repository
        self._home = home
        self._show = show
        self._archiver: Archiver | None = None
        self._is_stopped = self._has_asked = False

    def stop(self) -> None:
        self._is_stopped = True
        if self._archiver is not None:
            self._archiver.stop()

    def run(self, wanted: ArchiverOptions) -> None:
        while True:
            self._archiver = archiver = self._make(wanted)
            is_over = self._is_stopped or not archiver.run() or self._is_stopped
            wanted = archiver.options
            if is_over:
                break
            say("The cluster has left its history: beginning another one")
            branch = archiver.later_branch or self._repository.choose_next_branch(
                wanted.branch_of, wanted.branch
            )
            wanted = self._switch(wanted, branch)
        if later := self._repository.find_later(name_history(wanted.branch_of, wanted.branch)):
            wanted = self._switch(wanted, later.partition("-")[2])
        self._make(replace(wanted, collects=False)).flush()
        if self._is_stopped:
            self._archiver = self._make(wanted)
            try:
                self._archiver.catch_up()
            except Unavailable as error:
                say(
                    f"Warning: the cluster does not answer, so the last changes may be missing: {error}"
                )
            except DivergedError as error:
                raise BackupError(
                    "the cluster has left its history, and its last changes are not archived: save a snapshot"
                ) from error
            history = name_history(wanted.branch_of, self._archiver.options.branch)
            end = find_end(self._repository.list_segments(history))
            say(f"Archived up to revision {end}" if end else "No changes are archived yet")

    def _switch(self, ended: ArchiverOptions, branch: str) -> ArchiverOptions:
        folder = self._home / SPOOL / name_history(ended.branch_of, ended.branch)
        # After a failure the changes go to the ended history, where a restore accounts for them.
        with suppress(KvClientError, ArchiveError, OSError), self._connect(ended.urls) as client:
            hand_over(client, self._repository, folder, name_history(ended.branch_of, branch))
        return replace(ended, branch=branch)

    def _make(self, wanted: ArchiverOptions) -> Archiver:
        def show(second: int) -> None:
            first, last = self._archiver.archived if self._archiver else (0, 0)
            self._show(first, last, second)

        def wake() -> None:
            report = read_report(self._home)
            if report.ended_branch == archiver.options.branch:
                archiver.stop()
            elif report.requested_s and not self._has_asked:
                say(
                    "These changes need a new snapshot: run raftkvctl snapshot save with the same URL"
                )
            elif report.outweighed_s:
                say("The changes outweigh their snapshot: save a new one to keep restores fast")
            self._has_asked = bool(report.requested_s)

        archiver = Archiver(wanted, self._repository, self._home, self._connect, show, wake)
        return archiver

    def _connect(self, urls: Sequence[str], *, timeout_s: float = 0.0) -> Client:
        timeout_s = timeout_s or self._options.timeout_s
        return connect(replace(self._options, endpoints=tuple(urls), timeout_s=timeout_s))
