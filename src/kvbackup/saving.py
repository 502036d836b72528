"""Saves a snapshot of a running member in a repository."""

import time
from contextlib import suppress
from pathlib import Path

from kvbackup import snapshot_files
from kvbackup.repository import layout
from kvbackup.repository.histories import name_history
from kvbackup.repository.layout import Kind
from kvbackup.repository.repository import Repository
from kvbackup.repository.retention import Retention
from kvclient import Client, Unavailable
from kvclient.archive.following import look_at_any


def save_snapshot(
    client: Client, repository: Repository, scratch: Path, retention: Retention | None
) -> tuple[str, bool]:
    """Save a snapshot. With a retention it counts as scheduled, and what has expired is deleted.

    ``scratch`` needs room for the database and its packed copy.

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
    branch = repository.find_branch(cluster_id)
    place = layout.format_place(cluster_id, first, last, branch) if last else ""
    taken = {layout.read_second(entry.name) for entry in repository.list_snapshots()}
    while second in taken:
        second += 1
    kind = Kind.MANUAL if retention is None else Kind.SCHEDULED
    with (scratch / "packed").open("w+b") as packed:
        snapshot_files.pack(snapshot_files.SnapshotContent(database), packed, repository.meter)
        database.unlink()
        packed.seek(0)
        snapshot_id = repository.add_snapshot(layout.name_snapshot(second), packed, kind, place)
    if retention is not None and place:
        repository.prune_snapshots(snapshot_id, retention)
        repository.prune_segments(name_history(cluster_id, branch), retention)
    return snapshot_id, bool(place)


def _look(client: Client) -> tuple[int, int]:
    """Return the cluster's ID and its revision; zeros without a quorum."""
    with suppress(Unavailable):
        cluster_id, look, _ = look_at_any(client)
        return cluster_id, look.revision
    return 0, 0
