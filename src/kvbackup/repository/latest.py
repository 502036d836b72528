"""Checks that the latest state which a repository restores is the latest that it was given."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from kvbackup.errors import BackupError
from kvbackup.repository import layout, planning
from kvbackup.repository.accounting import Account
from kvbackup.repository.catalogue import UNKNOWN, Present, Restorable
from kvbackup.repository.histories import find_root
from kvbackup.repository.reading import WIDEST, Reader
from kvbackup.repository.retention import Retention
from kvclient.archive.chain import find_chain
from kvclient.archive.times import format_time


def choose_latest(
    repository: Reader,
    continued: Sequence[Restorable],
    present: Present = UNKNOWN,
) -> Restorable:
    """Return the snapshot and the history of the latest state.

    Raises:
        BackupError: there is none, there may be two, or later changes are not shown to continue it.
    """
    chosen = planning.choose_latest(continued, repository.terms)
    if chosen.order.rivals and present.cluster != chosen.base.cluster:
        states = (_describe_rival(repository, continued, one) for one in chosen.order.rivals)
        raise BackupError(
            "the repository cannot tell which cluster was written last, so choose one:\n"
            + "\n".join(states)
        )
    account = Account(repository, chosen)
    chosen = account.extend()
    for history in _list_later(chosen):
        if chosen.order.ends[history]:
            raise BackupError(
                "the current history has no snapshot of this cluster for its changes in "
                f"{repository.terms.root}{repository.folder}/{layout.CHANGES}/{history} to continue: "
                f"take one now, or for the earlier state, use {_name_end(repository, chosen)}"
            )
    if ends := account.list_unaccounted(chosen, continued):
        raise BackupError(_describe_choice(repository, continued, chosen, ends))
    return chosen


def _list_later(chosen: Restorable) -> list[str]:
    """Return the later histories, except those that have turned out to lead to the same state."""
    order, end = chosen.order, max(chosen.last_revision, chosen.base.last_revision)
    later = order.list_later(chosen.history)
    return [one for one in later if one not in chosen.merged or order.ends[one] > end]


def _describe_choice(
    repository: Reader, continued: Sequence[Restorable], chosen: Restorable, others: Iterable[str]
) -> str:
    states = [_describe_state(repository, chosen, f"history {chosen.history}")]
    for history in others:
        found = next((one for one in continued if one.history == history), None)
        states.append(
            _describe_state(repository, found, f"history {history}")
            if found
            else f"  history {history} has no snapshot, so it cannot be restored"
        )
    return (
        "another history of this cluster has higher revisions, and nothing shows whether they were "
        "abandoned. Save a new snapshot if the cluster runs, or choose a state:\n"
        + "\n".join(states)
    )


def describe_borrowed(repository: Reader, chosen: Restorable) -> str:
    """Return the states to choose from if a replay refuses borrowed changes; empty if there are none."""
    if not chosen.borrowed:
        return ""
    continued = repository.list_continued(WIDEST, chosen.base.snapshot_id)
    own = {span: name for span, name in chosen.segments.items() if span not in chosen.borrowed}
    alone = replace(chosen, chain=tuple(find_chain(own, chosen.base.revision)))
    others = sorted(chosen.merged - {chosen.history})
    return _describe_choice(repository, continued, alone, others)


def _describe_rival(repository: Reader, continued: Sequence[Restorable], cluster: str) -> str:
    own = [one for one in continued if one.base.cluster == cluster]
    if not own:
        return f"  cluster {cluster} has no snapshot, so it cannot be restored"
    found = Account(repository, planning.choose_latest(own, repository.terms)).extend()
    return _describe_state(repository, found, f"cluster {cluster}")


def _describe_state(repository: Reader, found: Restorable, whose: str) -> str:
    command = repository.terms.restore.format(_name_end(repository, found))
    when = format_time(_read_end_s(repository, found))
    return f"  {whose}, revision {found.last_revision} of {when}: {command}"


def _describe_ended(chosen: Restorable) -> str:
    later = _list_later(chosen)
    return f"the current history has no snapshot (it is {later[0]})" if later else ""


def demand_current(repository: Reader, chosen: Restorable) -> None:
    """Refuse a latest state whose history has ended. It restores, but does not protect the cluster."""
    if ended := _describe_ended(chosen):
        raise BackupError(
            f"{ended}: take one now; for the earlier state, use {_name_end(repository, chosen)}"
        )


def demand_uploaded(repository: Reader, chosen: Restorable, history: str, revision: int) -> None:
    """Refuse a latest state that is older than what an archiver has uploaded to a history."""
    if chosen.history != history:
        raise BackupError("the bucket has no snapshot of the cluster's current history")
    if max(chosen.archived_revision, chosen.base.last_revision) < revision:
        first = chosen.archived_revision + 1
        raise BackupError(
            f"the bucket has lost revisions {first} to {revision}, which were uploaded "
            f"({repository.name_missing(history, first)}): check what deletes its objects"
        )


def list_doubts(repository: Reader, chosen: Restorable, retention: Retention) -> Iterator[str]:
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
        is_own = other.base.cluster == chosen.base.cluster
        who = "it went further before a rebuild" if is_own else "another cluster here went further"
        yield (
            f"the latest cluster ends at revision {chosen.last_revision}, and {who}: "
            f"for {'that' if is_own else 'its'} data, use {_name_end(repository, other)}"
        )
    if ended := _describe_ended(chosen):
        yield f"{ended}: this is the last state before it"
    same = (one.base for one in continued if one.base.history == chosen.base.history)
    last = max(same, key=lambda base: base.sequence, default=chosen.base)
    if last.sequence > chosen.base.sequence > 0 and last.revision < chosen.base.revision:
        yield (
            f"{repository.terms.snapshot.format(last.snapshot_id)} has a later time but an earlier "
            "revision, so it is not used: check its machine's clock, and whether its member lagged"
        )
    placed = {one.base.snapshot_id for one in continued}
    unplaced = (one.name for one in repository.list_snapshots() if one.name not in placed)
    newest = next(filter(layout.is_dated, unplaced), "")
    if newest and layout.read_second(newest) > _read_end_s(repository, chosen):
        named = repository.terms.snapshot.format(newest)
        yield f"{named} is newer, but does not record its revision: name it to restore it"


def describe_omitted(repository: Reader, snapshot_id: str, remedy: str) -> str:
    """Return a warning if a snapshot alone lacks archived changes. ``remedy`` restores those too."""
    try:
        continued = repository.list_continued(snapshot_id=snapshot_id)
        named = (one for one in continued if one.base.snapshot_id == snapshot_id)
        own = [Account(repository, one).extend() for one in named]
    except BackupError as error:  # the snapshot is wanted all the more
        return f"this is the snapshot alone, and later changes could not be listed: {error}"
    end = max((one.archived_revision for one in own), default=0)
    if not own or end <= own[0].base.revision:
        return ""
    return (
        f"this is the snapshot alone, without the changes that were archived after it, up to "
        f"revision {end}: for the latest state, use {remedy}"
    )


def _read_end_s(repository: Reader, found: Restorable) -> int:
    last = repository.read_segment(found.segments[found.chain[-1]]) if found.chain else None
    return max(layout.read_second(found.base.snapshot_id), last.header.last_second if last else 0)


def _name_end(repository: Reader, found: Restorable) -> str:
    terms = repository.terms
    named = terms.snapshot.format(found.base.snapshot_id)
    if found.last_revision <= found.base.last_revision:
        return named
    return f"{named} {terms.revision.removesuffix('=')}={found.last_revision}"
