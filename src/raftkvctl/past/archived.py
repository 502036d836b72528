"""Target of a restore from archived changes: a revision, a time, or the end."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from etcdwire.changes.rows import Row
from etcdwire.changes.segments import LinkCheck
from etcdwire.data_classes import changeable
from kvclient.archive.folder import History
from kvclient.archive.times import parse_time
from raftkvctl.options import UsageError


def add_flags(command: argparse.ArgumentParser) -> None:
    """Declare which changes follow a snapshot."""
    add = command.add_argument
    add(
        "--changes", type=Path, default=None, metavar="DIR",
        help="replay the changes in this directory, written by `raftkvctl archive`",
    )  # fmt: skip
    add(
        "--to-revision",
        type=int,
        default=0,
        metavar="N",
        help="replay changes up to and including this revision",
    )
    add(
        "--to-time", default=None, metavar="TIME",
        help='replay only the changes made before this time, such as "2026-12-18 14:03:20"; the '
        "time is in UTC unless you add an offset such as +01:00",
    )  # fmt: skip


@changeable
class Continuation:
    """The changes that a restore takes from a folder."""

    folder: Path
    to_revision: int
    to_second: int
    damaged: Iterable[tuple[str, str]] = ()
    """See ``History``."""
    revision: int = 0
    """The last one restored."""
    history: History | None = None

    @property
    def leases(self) -> dict[int, int]:
        """Granted seconds by lease."""
        return self.history.leases if self.history else {}

    def follow(
        self, revision: int, newest: Row, has_link: LinkCheck = lambda _: None
    ) -> Iterator[Row]:
        """The changes after a snapshot.

        Raises:
            ArchiveError: they do not reach that far; without a target, as far as there are any.
        """
        self.history = history = History(self.folder, revision, self.damaged)
        if self.to_second:
            self.revision = history.find_revision(self.to_second)
        elif self.to_revision:
            self.revision = self.to_revision
        else:
            history.demand_end()
            self.revision = history.last_revision
        history.demand(self.revision)
        return history.rows(self.revision, newest, has_link)

    def warn_if_unchecked(self, snapshot: Path) -> None:
        """Say so if the changes that were read may be of another history than the snapshot."""
        if self.history and self.history.is_unchecked:
            print(
                f"Warning: whether {snapshot} and {self.folder} are of the same history could not "
                f"be checked: one of them lacks the changes of revision {self.history.revision}",
                file=sys.stderr,
            )

    def warn_if_ended_before(self, snapshot: Path) -> None:
        """Say so if the end was wanted, and the folder does not even reach the snapshot."""
        history = self.history
        if history and not self.to_revision and history.archived_revision < history.revision:
            print(
                f"Warning: {self.folder} ends at revision {history.archived_revision}, before "
                f"{snapshot} (revision {history.revision}), so no change was taken from it: is it "
                "the folder of this cluster, and did `archive` run until the end?",
                file=sys.stderr,
            )


def read_flags(arguments: argparse.Namespace, *, is_live: bool = False) -> Continuation | None:
    """The changes that are wanted; nothing without a folder.

    Args:
        arguments: with the flags of ``add_flags``.
        is_live: whether the cluster itself can go back, without a folder.

    Raises:
        UsageError: the flags do not fit together, or mean nothing.
    """
    if arguments.to_revision < 0:
        raise UsageError(f"--to-revision={arguments.to_revision} is negative")
    second = read_time(arguments.to_time)
    if arguments.to_revision and second:
        raise UsageError("say either --to-revision or --to-time")
    if arguments.changes is None:
        if not is_live and (second or arguments.to_revision):
            flag = "--to-time" if second else "--to-revision"
            raise UsageError(f"{flag} needs --changes, the folder that `archive` writes, or a URL")
        return None
    return Continuation(arguments.changes, arguments.to_revision, second)


def read_time(text: str | None, flag: str = "--to-time") -> int:
    """The second that a flag names; 0 without the flag.

    Raises:
        UsageError: it is no time. An empty one is a variable that was not set: nobody means the end by it.
    """
    if text is None:
        return 0
    try:
        return parse_time(text) or 1  # both are before any cluster
    except ValueError as error:
        raise UsageError(f"{flag}: {error}") from None
