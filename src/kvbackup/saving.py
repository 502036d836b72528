"""Saves a snapshot of a running member in a repository."""

import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from kvbackup import snapshot_files
from kvbackup.errors import BackupError, ColdError, DeniedError
from kvbackup.repository import layout
from kvbackup.repository.accounting import Account
from kvbackup.repository.forks import choose_branch, read_lineage
from kvbackup.repository.histories import name_history
from kvbackup.repository.layout import Kind
from kvbackup.repository.repository import Repository
from kvbackup.repository.retention import Retention
from kvbackup.repository.writers import KeyState
from kvclient import Client, KvClientError, Unavailable
from kvclient.archive.following import look_at_any


def save_snapshot(
    client: Client,
    repository: Repository,
    scratch: Path,
    retention: Retention | None,
    say: Callable[[str], None] = lambda _: None,
    *,
    is_key_new: bool = False,
) -> tuple[str, bool]:
    """Save a snapshot. With a retention it counts as scheduled, and what has expired is deleted.

    ``scratch`` needs room for the database and its packed copy. ``say`` hears of each deletion.
    The repository's key changes only once it has a snapshot with that key, so a failure stops no archiver.

    Returns:
        The snapshot's ID, and whether archived changes can continue it. They cannot if the member has no
        quorum, because its revision is then uncertain.
    """
    kind = Kind.MANUAL if retention is None else Kind.SCHEDULED
    upload = partial(_upload, client, repository, scratch, kind, say)
    state = repository.compare_key()
    keeps_key = state is KeyState.SAME or not (is_key_new or repository.encrypts)
    if keeps_key:
        repository.adopt_key(is_new=False)
    try:
        snapshot_id, history = upload()
    except OSError as error:
        kept = "; the repository's key has not changed" if is_key_new else ""
        raise BackupError(
            f"cannot write the snapshot in {scratch.parent}: {error.strerror or error}; free space "
            f"there, or set TMPDIR to another folder{kept}"
        ) from error
    if not keeps_key:
        try:
            repository.adopt_key(is_new=is_key_new)
            if _is_followed_by_other_key(repository, snapshot_id):
                former_id, (snapshot_id, history) = snapshot_id, upload()
                with suppress(DeniedError):
                    repository.remove_snapshot(former_id)
        except (BackupError, KvClientError, OSError) as error:
            raise BackupError(
                f"{repository.terms.snapshot.format(snapshot_id)} is saved with the new key, but the "
                f"change of the key is not complete, so keep both keys and run the command again: {error}"
            ) from error
    if retention is not None and history:
        prune(repository, snapshot_id, history, retention, say)
    return snapshot_id, bool(history)


def _is_followed_by_other_key(repository: Repository, snapshot_id: str) -> bool:
    """Whether an archiver has used the former key after a snapshot. A restore would need both then."""
    with suppress(ColdError, DeniedError):
        continued = repository.list_continued(snapshot_id=snapshot_id)
        own = (one for one in continued if one.base.snapshot_id == snapshot_id)
        return not all(repository.has_key(Account(repository, one).extend()) for one in own)
    return False


def _upload(
    client: Client, repository: Repository, scratch: Path, kind: Kind, say: Callable[[str], None]
) -> tuple[str, str]:
    """Take and upload a snapshot. Return its ID, and its history if that is known."""
    second, database = int(time.time()), scratch / snapshot_files.DATABASE
    cluster_id, first = _look(client)
    with database.open("wb") as file:

        def write(piece: bytes) -> None:
            file.write(piece)
            repository.meter.tell(f"received {file.tell() >> 20:,} MiB")

        client.snapshot(write)
    last = _look(client)[1] if first else 0
    lineage, branch = None, ""
    if last:
        lineage = read_lineage(client)
        branch, is_new = choose_branch(
            client,
            repository,
            cluster_id,
            revision=first,
            lineage=lineage,
            look=lambda: _look(client)[1],
        )
        if is_new:
            say(
                "The cluster may lack writes that its backups have, so this snapshot begins a new history"
            )
    place = layout.format_place(cluster_id, first, last, branch) if last else ""
    with (scratch / "packed").open("w+b") as packed:
        snapshot_files.pack(snapshot_files.SnapshotContent(database), packed, repository.meter)
        database.unlink()
        packed.seek(0)
        name = repository.choose_name(second)
        snapshot_id = repository.add_snapshot(name, packed, kind, place, lineage)
    return snapshot_id, name_history(cluster_id, branch) if place else ""


def prune(
    repository: Repository,
    newest_id: str,
    history: str,
    retention: Retention,
    say: Callable[[str], None],
) -> None:
    """Delete what has expired with a new snapshot, and say what that was."""
    show = repository.terms.snapshot.format
    try:
        repository.prune_snapshots(newest_id, retention, lambda one: say(f"Deleted {show(one)}"))
        segments = repository.prune_segments(history, retention)
    except BackupError as error:
        raise BackupError(
            f"{show(newest_id)} is saved, but expired backups remain: {error}"
        ) from error
    for folder, count in Counter(name.rpartition("/")[0] for name in segments).items():
        say(f"Deleted {count:,} of the segments in {show(folder)}")


def _look(client: Client) -> tuple[int, int]:
    """Return the cluster's ID and its revision; zeros without a quorum."""
    with suppress(Unavailable):
        cluster_id, look, _ = look_at_any(client)
        return cluster_id, look.revision
    return 0, 0
