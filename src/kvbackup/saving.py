"""Saves a snapshot of a running member in a repository."""

import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from etcdwire.changes.rows import is_of_no_key, key_of
from etcdwire.messages import KeyValue
from etcdwire.protobuf import decode
from kvbackup import snapshot_files
from kvbackup.errors import BackupError, ColdError, DeniedError
from kvbackup.repository import layout
from kvbackup.repository.histories import make_branch, name_history
from kvbackup.repository.layout import Kind
from kvbackup.repository.lineage import Lineage, is_fork
from kvbackup.repository.repository import Repository
from kvbackup.repository.retention import Retention
from kvclient import Client, KvClientError, Unavailable
from kvclient.archive.chain import find_end
from kvclient.archive.following import look_at_any
from kvclient.archive.histories import Relation
from kvclient.archive.recognition import KEYS_MAX, compare_keys


def save_snapshot(
    client: Client,
    repository: Repository,
    scratch: Path,
    retention: Retention | None,
    say: Callable[[str], None] = lambda _: None,
) -> tuple[str, bool]:
    """Save a snapshot. With a retention it counts as scheduled, and what has expired is deleted.

    ``scratch`` needs room for the database and its packed copy. ``say`` hears of each deletion.

    Returns:
        The snapshot's ID, and whether archived changes can continue it. They cannot if the member has no
        quorum, because its revision is then uncertain.
    """
    second, database = int(time.time()), scratch / snapshot_files.DATABASE
    cluster_id, first = _look(client)
    with database.open("wb") as file:

        def write(piece: bytes) -> None:
            file.write(piece)
            repository.meter.tell(f"received {file.tell() >> 20:,} MiB")

        client.snapshot(write)
    last = _look(client)[1] if first else 0
    lineage = _read_lineage(client) if last else None
    branch = _choose_branch(client, repository, cluster_id, lineage, say) if last else ""
    place = layout.format_place(cluster_id, first, last, branch) if last else ""
    kind = Kind.MANUAL if retention is None else Kind.SCHEDULED
    with (scratch / "packed").open("w+b") as packed:
        snapshot_files.pack(snapshot_files.SnapshotContent(database), packed, repository.meter)
        database.unlink()
        packed.seek(0)
        name = repository.choose_name(second)
        snapshot_id = repository.add_snapshot(name, packed, kind, place, lineage)
    if retention is not None and place:
        prune(repository, snapshot_id, name_history(cluster_id, branch), retention, say)
    return snapshot_id, bool(place)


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


def _choose_branch(
    client: Client,
    repository: Repository,
    cluster_id: int,
    lineage: Lineage | None,
    say: Callable[[str], None],
) -> str:
    """Return the cluster's branch. It begins a new one if it may lack writes that its backups have."""
    branch = repository.find_branch(cluster_id)
    history = name_history(cluster_id, branch)
    saved, saved_lineage = repository.find_snapshot_end(history)
    archived = find_end(repository.list_segments(history))
    # The look comes last, because an archiver may be uploading.
    has_left = 0 < _look(client)[1] < max(saved, archived)
    if lineage and not has_left:
        keys = _compare_archive(client, repository, history, archived)
        has_keys = keys is Relation.SAME and archived >= saved
        has_left = keys is Relation.FORKED or is_fork(
            saved_lineage, lineage, has_archived_keys=has_keys
        )
    if has_left:
        branch = make_branch(branch, int(time.time()), 0)
        repository.begin(name_history(cluster_id, branch))
        say(
            "The cluster may lack writes that its backups have, so this snapshot begins a new "
            "history: if an archiver is running, restart it"
        )
    return branch


def _compare_archive(client: Client, repository: Repository, history: str, end: int) -> Relation:
    """Compare the keys of the last archived revision with the cluster's."""
    with suppress(ColdError, DeniedError, KvClientError):
        keys = {
            key_of(row): None if number & 1 else decode(KeyValue, row)
            for number, row in repository.read_newest(history, end)[-KEYS_MAX:]
            if not is_of_no_key(row)
        }
        return compare_keys(client, end, keys)
    return Relation.UNKNOWN


def _read_lineage(client: Client) -> Lineage:
    voters = frozenset(one.member_id for one in client.member_list() if not one.is_learner)
    return Lineage(client.status().raft_term, voters)


def _look(client: Client) -> tuple[int, int]:
    """Return the cluster's ID and its revision; zeros without a quorum."""
    with suppress(Unavailable):
        cluster_id, look, _ = look_at_any(client)
        return cluster_id, look.revision
    return 0, 0
