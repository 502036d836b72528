"""Opens the repositories and snapshot files that a command line names."""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from kvbackup import snapshot_files
from kvbackup.errors import BackupError, Terms
from kvbackup.progress import Meter
from kvbackup.repository import layout
from kvbackup.repository.latest import (
    demand_current,
    describe_borrowed,
    describe_omitted,
    list_doubts,
)
from kvbackup.repository.ownership import find_repository, list_repositories
from kvbackup.repository.planning import Point, needs_changes
from kvbackup.repository.reading import WIDEST, Reader
from kvbackup.repository.repository import Repository
from kvbackup.repository.restoring import Restorer
from kvbackup.repository.writers import KeyState
from kvbackup.storage.encrypted import KEY_LENGTH_MIN
from kvbackup.storage.folder import FolderStorage
from kvbackup.storage.urls import Location, open_url
from kvclient.archive import ArchiveError
from kvclient.archive.stream import Part, StreamedChanges
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.snapshot.copies import seal_copy
from raftkvctl.keys.running import raise_signals
from raftkvctl.options import UsageError

CATALOGUED: Final = WIDEST
TERMS: Final = Terms(
    set_key="name the file with its key in --encryption-key-file",
    listing="raftkvctl snapshot list",
    ranges="the restorable ranges in raftkvctl snapshot list",
    time='--to-time "{}"',
    revision="--to-revision",
    access_key="AWS_ACCESS_KEY_ID",
    secret_key="AWS_SECRET_ACCESS_KEY",  # noqa: S106 - the name of a variable
    bucket="another bucket in the URL",
    region="AWS_REGION",
    authority="AWS_CA_BUNDLE",
    settings="AWS_ENDPOINT_URL and the URL",
    restore="raftkvctl snapshot restore {}",
)


class Backup(NamedTuple):
    """A database on this machine, and the changes that lead from it to the wanted state."""

    database: Path
    continuation: StreamedChanges | None
    scratch: Path
    name: str
    """Of the snapshot, for messages."""
    history: str = ""
    """That of the changes, if they come from a repository."""


class _Download(NamedTuple):
    """A snapshot that was fetched."""

    name: str
    parts: Generator[Part, None, None] | None = None
    """The changes after it, if any are needed."""
    advice: str = ""
    """What to do if they do not continue it."""
    history: str = ""


def say(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def read_key(arguments: argparse.Namespace) -> str:
    """Return the encryption key; empty if no file is named. As in the charm, line ends do not count."""
    path = arguments.encryption_key_file
    if path is None and not (path := os.environ.get("ETCDCTL_ENCRYPTION_KEY_FILE")):
        return ""
    return _read_key_file(path, "--encryption-key-file")


def read_keys(arguments: argparse.Namespace) -> list[str]:
    """Return all keys to read with. An editor may have added a byte order mark to a file."""
    old = (_read_key_file(path, "--old-key-file") for path in arguments.old_key_file or ())
    keys = [read_key(arguments), *old]
    return list(dict.fromkeys([*keys, *(key.removeprefix("\ufeff").strip() for key in keys)]))


def _read_key_file(path: str, flag: str) -> str:
    try:
        key = Path(path).read_bytes().decode().strip()
    except OSError as error:  # not with the name: somebody may have typed the key itself
        raise UsageError(f"{flag} must name a file: {error.strerror}") from None
    except UnicodeDecodeError:
        raise UsageError(
            f"{path} is not text in UTF-8: save it so, or make a key with openssl rand -hex 32"
        ) from None
    if len(key) < KEY_LENGTH_MIN:
        raise UsageError(
            f"the key in {path} has {len(key)} characters: the least is {KEY_LENGTH_MIN}"
        )
    return key


def demand_file(source: Path) -> None:
    if source.is_dir():
        raise BackupError(
            f"{source} is a directory: name a repository as file://{source.resolve()}"
        )


def locate(url: str) -> Location:
    return open_url(url, os.environ, TERMS)


def open_folder(location: Location, folder: str, keys: Sequence[str]) -> Reader:
    """Return a repository to read."""
    add_key = f"{TERMS.set_key}, or add it with --old-key-file"
    terms = replace(_choose_terms(location), add_key=add_key)
    return Reader(location.storage, folder, "", terms, Meter(say), keys)


def _choose_terms(location: Location) -> Terms:
    return replace(TERMS, snapshot=location.root + "{}", root=location.root)


def open_for_writing(url: str, arguments: argparse.Namespace) -> tuple[Repository, str]:
    """Return a repository whose key is right, and the URL of its storage."""
    key, location = read_key(arguments), locate(url)
    if not location.name or layout.is_snapshot(location.name):
        raise UsageError(f"{url} must name a folder for this cluster, such as {location.root}etcd")
    repository = Repository(
        location.storage, location.name, key, _choose_terms(location), Meter(say)
    )
    # The record decides, because a change of the key may have failed halfway.
    if arguments.new_key or (state := repository.compare_key()) is KeyState.SAME:
        return repository, location.root
    if locked := repository.find_other_key():
        raise BackupError(f"{locked}. To change the key, add --new-key")
    if state is KeyState.OTHER:
        raise BackupError(
            f"{url} has another key: {TERMS.set_key}. To change the key, add --new-key"
        )
    return repository, location.root


def list_folders(location: Location, *, nested: bool = False) -> list[str]:
    """Return the repositories at or below a location."""
    folders = list_repositories(location.storage, location.name, nested=nested)
    if not folders:
        raise BackupError(f"there is no snapshot in {location.root}{location.name}")
    return folders


@contextmanager
def open_backup(
    source: Path | str,
    point: Point,
    arguments: argparse.Namespace,
    near: Path | None = None,
    *,
    verifies: bool = False,
) -> Iterator[Backup]:
    """Download, decrypt and unpack a backup into a temporary folder, on the disk of ``near``.

    A repository gives its latest state unless the point names another one. If the caller ``verifies``
    that state, it must be of the current history.
    """
    keys = read_keys(arguments)
    parent = next(path for path in (near, *near.parents) if path.is_dir()) if near else None
    raise_signals()  # so that the folder is deleted: it has all values
    with (
        tempfile.TemporaryDirectory(prefix=".raftkvctl-", dir=parent) as directory,
        ExitStack() as stack,
    ):
        scratch = Path(directory)
        packed = scratch / "packed"
        if isinstance(source, str):
            name, parts, advice, history = _download(
                locate(source), point, keys, packed, verifies=verifies
            )
        else:
            name, parts, advice, history = _Download(str(source))
            packed = _decrypt(source, keys, packed)
        continuation = StreamedChanges(stack.enter_context(closing(parts))) if parts else None
        database = scratch / snapshot_files.DATABASE
        try:
            content = snapshot_files.unpack(packed, scratch, meter=Meter(say))
            if content.database != packed and packed != source:
                packed.unlink()
            if content.is_copy:
                _seal(content.database, name)
            if content.v2_keys is not None:
                say(f"Warning: {name} has the v2 keys of an etcd, which only the charm restores")
            yield Backup(content.database, continuation, scratch, name, history)
        except (UsageError, ArchiveError) as error:
            text = str(error)
            for path in (database, scratch / "packed"):
                text = text.replace(str(path), name)
            error.args = (f"{text}; {advice}" if advice else text,)
            raise
        if continuation and continuation.is_unchecked:
            say(
                f"Warning: {name} shares no revision with the archived changes, so they could "
                "not be compared. That matters only if the cluster was restored or rebuilt between "
                "them. A new snapshot ends this warning."
            )


@contextmanager
def open_database(
    source: Path, arguments: argparse.Namespace, near: Path | None = None
) -> Iterator[Path]:
    """Give the database in a snapshot file. A plain one needs no temporary folder."""
    if source.is_file() and snapshot_files.is_packed_file(source):
        with open_backup(source, Point(), arguments, near) as backup:
            yield backup.database
    else:
        yield source


def _seal(database: Path, name: str) -> None:
    try:
        seal_copy(database)
    except DamagedDatabaseError as error:
        raise UsageError(f"{error}: use another snapshot") from None
    say(f"Warning: {name}: {snapshot_files.COPY_WARNING}")


def _decrypt(source: Path, keys: Sequence[str], target: Path) -> Path:
    """Return a snapshot file, or a decrypted copy."""
    if not snapshot_files.is_encrypted_file(source):
        return source
    repository = Reader(FolderStorage(Path()), "", "", TERMS, Meter(say), keys)
    Restorer(repository).fetch_snapshot(str(source), target)
    return target


def find_highest_revision(source: Path | str) -> int:
    """Return the highest revision that a source's repository knows; 0 for a plain file."""
    if isinstance(source, Path):
        return 0
    location = locate(source)
    try:
        return open_folder(location, _find_folder(location), ()).find_highest_revision(CATALOGUED)
    except BackupError as error:
        if not layout.is_snapshot(location.name):
            raise
        say(f"Warning: --bump-revision counts from this snapshot alone: {error}")
        return 0


def _find_folder(location: Location) -> str:
    if layout.is_snapshot(location.name):
        return find_repository(location.storage, location.name)
    folder, *others = folders = list_folders(location)
    if others:
        urls = ", ".join(location.root + one for one in folders)
        raise UsageError(f"there are several repositories: name one of {urls}")
    return folder


def _download(
    location: Location, point: Point, keys: Sequence[str], packed: Path, *, verifies: bool
) -> _Download:
    """Download the snapshot for a point."""
    if layout.is_snapshot(location.name):
        point = replace(point, snapshot_id=location.name)
    if point.history and not (point.snapshot_id and point.revision):
        raise UsageError("--history needs the URL of a snapshot, and --to-revision")
    folder = _find_folder(location)
    repository = open_folder(location, folder, keys)
    restorer = Restorer(repository)
    if alone := restorer.find_snapshot_at(point, CATALOGUED):
        restorer.fetch_snapshot(alone, packed)
        if not point.revision and (
            omitted := describe_omitted(repository, alone, location.root + folder)
        ):
            say(f"Warning: {omitted}")
        return _Download(location.root + alone)
    chosen = restorer.choose(point, CATALOGUED)
    if verifies and point == Point():
        demand_current(repository, chosen)
    url = location.root + chosen.base.snapshot_id
    say(f"Reading {url}")
    is_earlier = chosen.base.cluster != chosen.order.clusters[0]
    if is_earlier and point.revision and not (point.second or point.snapshot_id):
        say(
            f"Warning: revision {point.revision} comes from an earlier cluster than the latest one"
        )
    for doubt in list_doubts(repository, chosen, CATALOGUED) if point == Point() else ():
        say(f"Warning: {doubt}")
    restorer.fetch_snapshot(chosen.base.snapshot_id, packed)
    parts = restorer.stream(chosen, point, packed.parent) if needs_changes(chosen, point) else None
    return _Download(url, parts, describe_borrowed(repository, chosen), chosen.history)
