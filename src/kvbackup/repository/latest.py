"""Checks that the latest state which a repository restores is the latest that it was given."""

from collections.abc import Iterator, Sequence

from kvbackup.errors import BackupError
from kvbackup.repository import layout, planning
from kvbackup.repository.catalogue import UNKNOWN, Present, Restorable
from kvbackup.repository.histories import find_root, parse_history
from kvbackup.repository.repository import Repository
from kvbackup.repository.retention import Retention


def choose_latest(
    repository: Repository, continued: Sequence[Restorable], present: Present = UNKNOWN
) -> Restorable:
    """Return the snapshot and the history of the latest state.

    Raises:
        BackupError: there is none, or later changes have no snapshot.
    """
    chosen, folders = (
        planning.choose_latest(continued, repository.terms),
        repository.list_folders(),
    )
    own = parse_history(chosen.history)
    for history in sorted(folders.keys() - {one.history for one in continued}):
        other, segments = parse_history(history), folders[history]
        if not (own and other and segments):
            continue
        if other.cluster == own.cluster:
            is_later = other.begun_s > own.begun_s
        elif present.cluster == own.cluster:
            is_later = False
        else:
            last = repository.read_segment(segments[max(segments)])
            is_later = last is not None and last.header.last_second > _read_end_s(
                repository, chosen
            )
        if is_later:
            raise BackupError(
                f"the latest changes, in {repository.folder}/{layout.CHANGES}/{history}, have no "
                f"snapshot of this cluster to continue: for the earlier state, use {_name_end(repository, chosen)}"
            )
    return chosen


def demand_uploaded(
    repository: Repository, chosen: Restorable, history: str, revision: int
) -> None:
    """Refuse a latest state that is older than what an archiver has uploaded to a history."""
    if chosen.history != history:
        raise BackupError("the bucket has no snapshot of the cluster's current history")
    if max(chosen.archived_revision, chosen.base.last_revision) < revision:
        first = chosen.archived_revision + 1
        raise BackupError(
            f"the bucket has lost revisions {first} to {revision}, which were uploaded "
            f"({repository.name_missing(history, first)}): check what deletes its objects"
        )


def list_doubts(repository: Repository, chosen: Restorable, retention: Retention) -> Iterator[str]:
    """Give a warning for each state that somebody may mean by the latest, instead of the chosen one.

    Raises:
        BackupError: the chosen cluster never had a key, and another one here did.
    """
    continued = repository.list_continued(retention)
    known = {*repository.list_folders(), *(one.history for one in continued)}
    root = find_root(chosen.history, known)
    others = (one for one in continued if find_root(one.history, known) != root)
    other = max(others, key=lambda one: one.last_revision, default=None)
    if other and other.last_revision > 1 >= chosen.last_revision:
        raise BackupError(
            f"the newest snapshot is of a cluster without v3 keys: for the other cluster's data, use "
            f"{_name_end(repository, other)}; for that snapshot, use {_name_end(repository, chosen)}"
        )
    if other and other.last_revision > chosen.last_revision:
        yield (
            f"the newest snapshot's cluster ends at revision {chosen.last_revision}, and another "
            f"cluster here went further: for its data, use {_name_end(repository, other)}"
        )
    newest = next(
        (one.name for one in repository.list_snapshots() if layout.is_dated(one.name)), ""
    )
    is_placed = any(one.base.snapshot_id == newest for one in continued)
    if not is_placed and layout.read_second(newest) > _read_end_s(repository, chosen):
        named = repository.terms.snapshot.format(newest)
        yield f"{named} is newer, but does not record its revision: name it to restore it"


def describe_omitted(repository: Repository, snapshot_id: str, remedy: str) -> str:
    """Return a warning if a snapshot alone lacks archived changes. ``remedy`` restores those too."""
    try:
        continued = repository.list_continued(snapshot_id=snapshot_id)
    except BackupError as error:  # the snapshot is wanted all the more
        return f"this is the snapshot alone, and later changes could not be listed: {error}"
    own = [one for one in continued if one.base.snapshot_id == snapshot_id]
    end = max((one.archived_revision for one in own), default=0)
    if not own or end <= own[0].base.revision:
        return ""
    return (
        f"this is the snapshot alone, without the changes that were archived after it, up to "
        f"revision {end}: for the latest state, use {remedy}"
    )


def _read_end_s(repository: Repository, found: Restorable) -> int:
    last = repository.read_segment(found.segments[found.chain[-1]]) if found.chain else None
    return max(layout.read_second(found.base.snapshot_id), last.header.last_second if last else 0)


def _name_end(repository: Repository, found: Restorable) -> str:
    terms = repository.terms
    named = terms.snapshot.format(found.base.snapshot_id)
    if found.last_revision <= found.base.last_revision:
        return named
    return f"{named} {terms.revision.removesuffix('=')}={found.last_revision}"
