"""Offline, or while the member runs: a copy of its directory that can be started on its own."""

from __future__ import annotations

import shutil
import sys
from contextlib import closing
from pathlib import Path
from typing import Final

from etcdwire.data_classes import frozen
from raftkv.backend import schema
from raftkv.backend.environment import Environment, read_position
from raftkv.backend.errors import OverwrittenError
from raftkv.backend.errors import StorageError as BackendError
from raftkv.disk_answers import sync
from raftkv.log.errors import Corruption
from raftkv.log.errors import StorageError as LogError
from raftkv.log.segment import list_segments, sync_directory, sync_names
from raftkv.log.wal import Metadata, read_log
from raftkv.server.disks.directory.names import DIVERGED, INCARNATION
from raftkvctl.offline.whole_members import demand_free, making_member
from raftkvctl.options import UsageError

ATTEMPTS: Final = 3


@frozen
class Place:
    """Where a member lives."""

    data_dir: Path
    wal_dir: Path | None = None

    @property
    def store(self) -> Path:
        """Of its LMDB files."""
        return self.data_dir / "member" / "store"

    @property
    def log(self) -> Path:
        """Of its log's segments."""
        return self.wal_dir or self.data_dir / "member" / "wal"


class _TrimmedError(Exception):
    """The member has trimmed its log while it was copied."""


def copy_member(source: Place, target: Place) -> None:
    """Copy the store, then the log: the log is never older, so that nothing is missing between.

    Start the copy with ``--force-new-cluster``: it becomes a cluster of one with all that the
    member knew. The member may run meanwhile.

    Raises:
        UsageError: there is no member, the target exists, the member's log is damaged, or its files
            change faster than they can be copied.
        OSError: another command is writing the target, or a file cannot be read or written.
    """
    if not (source.store / "data.mdb").exists():
        raise UsageError(f"{source.data_dir}: no member of raftkvd lives here")
    if not source.log.is_dir() or not any(source.log.glob("*.wal")):
        raise UsageError(f"{source.log}: there is no log: give the member's --wal-dir")
    demand_free(target.store.parent, target.log)
    if (source.store.parent / DIVERGED).exists():  # it may be all that is left, so it is copied
        print(
            f"Warning: the member in {source.data_dir} stopped because the majority had other data: "
            "back up another member if there is one",
            file=sys.stderr,
        )
    for _ in range(ATTEMPTS):
        try:
            with making_member(target.data_dir, target.log) as new:
                store, log = new.directory / "store", new.make_log_dir()
                owner = _copy(source, store, log)
                _demand_whole(source, owner, store, log)
                _make_durable(store, log)
                return
        except _TrimmedError:
            problem = f"{source.log}: the log was trimmed while it was copied, {ATTEMPTS} times"
        except Corruption as error:  # also a copy that the member's writes have overtaken
            problem = f"{source.log}: the log is damaged, or is written faster than it is copied ({error})"
        except OverwrittenError as error:
            problem = f"{error}, and the member cannot see a reader here (is the mount read-only?)"
        except (BackendError, LogError) as error:
            raise UsageError(str(error)) from None
    raise UsageError(f"{problem}: stop the member, or save a snapshot instead")


def _copy(source: Place, store: Path, log: Path) -> Metadata:
    """Copy all files; whose store it is."""
    store.mkdir(mode=0o700)
    with closing(Environment(source.store, readonly=True)) as environment:
        with closing(environment.view()) as view:
            owner = Metadata(*map(view.number, (schema.META_CLUSTER_ID, schema.META_MEMBER_ID)))
        environment.copy_to(store)
    for segment in list_segments(source.log):
        try:  # read at once: a slow target would give the member time to write behind the copy
            (log / segment.name).write_bytes(segment.read_bytes())
        except FileNotFoundError:
            raise _TrimmedError from None
        (log / segment.name).chmod(0o600)
    incarnation = source.store.parent / INCARNATION
    if incarnation.exists():
        shutil.copyfile(incarnation, store.parent / INCARNATION)
    return owner


def _demand_whole(source: Place, owner: Metadata, store: Path, log: Path) -> None:
    """The log is the store's own, and begins no later than that ends."""
    contents = read_log(log)[0]
    if contents.metadata != owner:
        raise UsageError(
            f"{source.log} is not the log of {source.data_dir}: give the member's --wal-dir"
        )
    if contents.start_index > read_position(store / "data.mdb")[0]:
        raise _TrimmedError


def _make_durable(store: Path, log: Path) -> None:
    """Who has a backup may go on to destroy the original: neither LMDB nor ``shutil`` syncs a copy."""
    for folder in (store, log, store.parent):
        for path in filter(Path.is_file, folder.iterdir()):
            with path.open("rb") as file:
                sync(file.fileno())
    for folder in (store, log):
        sync_directory(folder)
    sync_names(log.parent)
