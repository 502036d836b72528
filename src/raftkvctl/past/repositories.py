"""Opens the repositories and snapshot files that a command line names."""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from kvbackup import snapshot_files
from kvbackup.errors import BackupError, Terms
from kvbackup.progress import Meter
from kvbackup.repository import layout
from kvbackup.repository.planning import Point
from kvbackup.repository.repository import Repository, find_repository, list_repositories
from kvbackup.repository.restoring import Restorer
from kvbackup.repository.retention import Retention
from kvbackup.storage.encrypted import KEY_LENGTH_MIN
from kvbackup.storage.folder import FolderStorage
from kvbackup.storage.urls import Location, open_url
from kvclient.archive import ArchiveError
from raftkvctl.keys.running import raise_signals
from raftkvctl.options import UsageError
from raftkvctl.past.archived import Continuation

CATALOGUED: Final = Retention(1000)
"""The most that the charm keeps. A repository does not record its retention."""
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
)


class Backup(NamedTuple):
    """A database on this machine, and the changes that lead from it to the wanted state."""

    database: Path
    continuation: Continuation | None
    scratch: Path
    name: str
    """Of the snapshot, for messages."""


def say(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def read_key(arguments: argparse.Namespace) -> str:
    """Return the encryption key; empty if no file is named. As in the charm, line ends do not count."""
    path = arguments.encryption_key_file
    if path is None and not (path := os.environ.get("ETCDCTL_ENCRYPTION_KEY_FILE")):
        return ""
    try:
        key = Path(path).read_bytes().decode().strip()
    except OSError as error:  # not with the name: somebody may have typed the key itself
        raise UsageError(f"--encryption-key-file must name a file: {error.strerror}") from None
    except UnicodeDecodeError:
        raise UsageError(f"{path} is not text: make a key with openssl rand -hex 32") from None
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


def open_folder(location: Location, folder: str, key: str) -> Repository:
    terms = replace(TERMS, snapshot=location.root + "{}")
    return Repository(location.storage, folder, key, terms, Meter(say))


def open_for_writing(url: str, arguments: argparse.Namespace) -> tuple[Repository, str]:
    """Return a repository whose key is right, and the URL of its storage."""
    key, location = read_key(arguments), locate(url)
    if not location.name or layout.is_snapshot(location.name):
        raise UsageError(f"{url} must name a folder for this cluster, such as {location.root}etcd")
    repository = open_folder(location, location.name, key)
    if not arguments.new_key and (locked := repository.find_other_key()):
        raise BackupError(f"{locked}. To change the key, add --new-key")
    return repository, location.root


def list_folders(location: Location) -> list[str]:
    """Return the repositories at or below a location."""
    folders = list_repositories(location.storage, location.name)
    if not folders:
        raise BackupError(f"there is no snapshot in {location.root}{location.name}")
    return folders


@contextmanager
def open_backup(
    source: Path | str, point: Point, arguments: argparse.Namespace, near: Path | None = None
) -> Iterator[Backup]:
    """Download, decrypt and unpack a backup into a temporary folder, on the disk of ``near``.

    A repository gives its latest state unless the point names another one.
    """
    key = read_key(arguments)
    parent = next(path for path in (near, *near.parents) if path.is_dir()) if near else None
    raise_signals()  # so that the folder is deleted: it has all values
    with tempfile.TemporaryDirectory(prefix=".raftkvctl-", dir=parent) as directory:
        scratch = Path(directory)
        packed, changes = scratch / "packed", scratch / "changes"
        if isinstance(source, str):
            name, revision = _download(locate(source), point, key, packed, changes)
        else:
            name, revision = str(source), 0
            packed = _decrypt(source, key, packed)
        continuation = Continuation(changes, revision, 0) if revision else None
        database = scratch / snapshot_files.DATABASE
        try:
            content = snapshot_files.unpack(packed, scratch, meter=Meter(say))
            if content.database != packed and packed != source:
                packed.unlink()
            if content.v2_keys is not None:
                say(f"Warning: {name} has the v2 keys of an etcd, which only the charm restores")
            yield Backup(content.database, continuation, scratch, name)
        except (UsageError, ArchiveError) as error:
            text = str(error).replace(f"{changes}/", "").replace(str(changes), "the archive")
            for path in (database, scratch / "packed"):
                text = text.replace(str(path), name)
            error.args = (text,)
            raise
        history = continuation.history if continuation else None
        if history and history.is_unchecked and history.revision > 1:  # else it has no keys
            say(
                f"Warning: {name} shares no revision with the archived changes, so they could "
                "not be compared. That matters only if the cluster was restored or rebuilt between "
                "them. A new snapshot ends this warning."
            )


def _decrypt(source: Path, key: str, target: Path) -> Path:
    """Return a snapshot file, or a decrypted copy."""
    if not snapshot_files.is_encrypted_file(source):
        return source
    repository = Repository(FolderStorage(Path()), "", key, TERMS, Meter(say))
    Restorer(repository).fetch_snapshot(str(source), target)
    return target


def _download(
    location: Location, point: Point, key: str, packed: Path, changes: Path
) -> tuple[str, int]:
    """Return the URL of the chosen snapshot, and the revision to replay to; 0 for no changes."""
    if layout.is_snapshot(location.name):
        folder = find_repository(location.storage, location.name)
        point = replace(point, snapshot_id=location.name)
    else:
        folder, *others = folders = list_folders(location)
        if others:
            urls = ", ".join(location.root + one for one in folders)
            raise UsageError(f"there are several repositories: name one of {urls}")
    restorer = Restorer(open_folder(location, folder, key))
    if alone := restorer.find_snapshot_at(point, CATALOGUED):
        restorer.fetch_snapshot(alone, packed)
        return location.root + alone, 0
    chosen = restorer.choose(point, CATALOGUED)
    say(f"Reading {location.root}{chosen.base.snapshot_id}")
    restorer.fetch_snapshot(chosen.base.snapshot_id, packed)
    changes.mkdir()
    return location.root + chosen.base.snapshot_id, restorer.fetch_until(chosen, point, changes)
