"""Describes the ranges of time that a repository can restore."""

from kvbackup.errors import BackupError
from kvbackup.repository.catalogue import UNKNOWN, Present, Restorable
from kvbackup.repository.latest import choose_latest
from kvbackup.repository.planning import list_distinct
from kvbackup.repository.reading import Reader
from kvbackup.repository.restoring import Restorer
from kvbackup.repository.retention import Retention
from kvclient.archive.times import format_time


def describe_ranges(
    repository: Reader, retention: Retention, present: Present = UNKNOWN
) -> list[str]:
    """Return a line for each range, the newest first, and then one for each gap of a rebuild."""
    continued = repository.list_continued(retention, present=present)
    by_end: dict[tuple[str, int], list[Restorable]] = {}
    for one in list_distinct(continued):
        by_end.setdefault((one.history, one.last_revision), []).insert(0, one)
    lines = [line for same_end in by_end.values() for line in _describe(repository, same_end)]
    oldest = (same_end[0] for same_end in by_end.values())
    rebuilt = [one.base for one in oldest if one.history != one.base.history]
    gaps = (gap for base in rebuilt for gap in Restorer(repository).list_gaps(continued, base))
    text = "not by time: after {} and up to {}, because of a rebuild"
    return [*lines, *dict.fromkeys(text.format(gap.after, gap.until) for gap in gaps)]


def describe_latest(repository: Reader, retention: Retention, present: Present = UNKNOWN) -> str:
    """Return the revision and the time of the latest state, or why it cannot be restored."""
    try:
        found = choose_latest(
            repository, repository.list_continued(retention, present=present), present
        )
        if found.last_revision < found.archived_revision > found.base.last_revision:
            return f"not restorable: {repository.name_missing(found.history, found.last_revision + 1)} is missing"
        if not repository.has_key(found):
            return f"not with this {repository.terms.key}"
        if found.last_revision == found.base.revision:
            return f"{found.base.named_at} (revision {found.last_revision})"
        end = repository.read_end(found)
    except BackupError as error:
        return f"not known: {error}"
    return f"{format_time(end.last_second)} (revision {end.last})"


def _describe(repository: Reader, found: list[Restorable]) -> list[str]:
    """Say how far the key leads from snapshots with the same end. ``found`` has the oldest first."""
    lines: list[str] = []
    problem, reached, key = "", 0, repository.terms.key
    for whole in found:
        if whole.base.revision < reached:
            continue
        try:
            one = repository.cut_to_key(whole)
            if one.last_revision > one.base.revision:
                rest = "" if one == whole else f", then with another {key}"
                lines.insert(0, _describe_part(repository, one, rest))
                reached = one.last_revision
        except BackupError as error:  # the other snapshots are wanted all the more
            problem = problem or f"not known: from {whole.base.made_at} on: {error}"
    lines += [problem] if problem else []
    return lines or [f"not with this {key}: from {found[0].base.made_at} on"]


def _describe_part(repository: Reader, one: Restorable, rest: str) -> str:
    end, terms = repository.read_end(one), repository.terms
    named = terms.snapshot.format(one.base.snapshot_id)
    how = f", from before a {one.reuse}: {terms.revision} needs {named}" if one.reuse else ""
    until = format_time(end.last_second)
    since = one.base.made_at if one.base.made_at <= until else one.base.named_at
    return (
        f"{since} (revision {one.base.last_revision}) to {until} (revision {end.last}){rest}{how}"
    )
