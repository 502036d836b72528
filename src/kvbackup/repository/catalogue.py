"""Builds the catalogue of a repository from its listing: which changes continue which snapshot. Pure.

The names of segments give their revisions, and a snapshot's metadata gives its history and revision. So
the catalogue needs no index that could be lost, and two archivers can write to one history at once.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field, replace
from typing import Final

from etcdwire.changes.segments import Span, parse_name
from etcdwire.data_classes import frozen
from kvbackup.repository.bases import Base
from kvbackup.repository.histories import (
    find_end_s,
    is_end_known,
    list_shared,
    name_history,
    parse_history,
)
from kvbackup.repository.order import NO_ORDER, UPLOAD_S, Order
from kvbackup.storage.encrypted import ENCRYPTED
from kvbackup.storage.interface import Entry
from kvclient.archive.chain import find_chain, find_end
from kvclient.archive.times import format_time

Folders = dict[str, dict[Span, str]]
"""The names of segments by their revisions, for each history."""


@frozen
class Present:
    """What the caller knows of the cluster, and the repository may not."""

    branch: str = ""
    cluster: str | None = None
    """Its ID; empty while none is recorded."""
    reuses_revisions: bool = False
    """Whether it may have those of a former cluster again."""

    def is_after(self, history: str) -> bool:
        """Whether a history is of a cluster from before a restore."""
        own = parse_history(history)
        return own is not None and self.cluster not in (None, own.cluster)


UNKNOWN: Final = Present()


@frozen
class Restorable:
    """What a restore may name: every revision from a snapshot to the end of a history."""

    base: Base
    history: str
    ended_s: int
    """By when the cluster went on with another one; 0 if it has not."""
    is_end_known: bool
    """If not, it may have done so earlier."""
    chain: tuple[Span, ...]
    segments: Mapping[Span, str]
    """Their names, as they were listed. One that is joined stays until the next join."""
    is_replaced: bool
    """Whether it is of a former cluster, whose revisions the present one may have again."""
    order: Order = field(default=NO_ORDER, compare=False, repr=False)
    """Of the whole repository, when this was listed."""
    borrowed: Mapping[Span, str] = field(default_factory=dict)
    """Those of the segments that are in other histories; see ``accounting``."""
    merged: frozenset[str] = frozenset()
    """The histories that it borrows from, or that only a guess separates from it."""

    @property
    def last_revision(self) -> int:
        """The end."""
        return self.chain[-1].last if self.chain else self.base.revision

    @property
    def archived_revision(self) -> int:
        """The last one in the repository, even if a gap comes before it."""
        return max(self.base.revision, find_end(self.segments))

    @property
    def reuse(self) -> str:
        """After what its revisions may have been used again; empty if after nothing."""
        return "rebuild" if self.ended_s else "restore" if self.is_replaced else ""

    def needs_id(self, second: int) -> bool:
        """Whether a revision may mean another history. A time tells, if the bucket knows their ends."""
        return self.is_replaced or (not self.is_end_known if second else bool(self.ended_s))

    def was_present_at(self, second: int) -> bool:
        """Whether the cluster had this history when a second began.

        A later one does not show what was lost before it began: it has no change for that time. It had
        begun when a snapshot was taken in it, whatever the clock of its rebuild said.
        """
        own = parse_history(self.history)
        base = self.base
        has_snapshot = self.history == base.history and base.taken_by < format_time(second)
        has_begun = has_snapshot or (own is not None and own.begun_s < second)
        return has_begun and (not self.ended_s or second <= self.ended_s)


def group_segments(names: Iterable[str], changes: str) -> Folders:
    """Return the segments among the objects below the folder ``changes``."""
    folders: Folders = {}
    for name in names:
        history, _, file = name.removeprefix(f"{changes}/").partition("/")
        if parse_history(history) is None:  # somebody's copy, for instance
            continue
        segments = folders.setdefault(history, {})
        if span := parse_name(file.removesuffix(ENCRYPTED)):
            segments[span] = name
    return folders


def gather_segments(history: str, folders: Folders) -> dict[Span, str]:
    """Return the segments of a history, and those of earlier ones as far as they are shared.

    One that goes on beyond that counts with its first part: it may replace the others at any time.
    """
    shared = {
        Span(span.first, min(span.last, revision)): name
        for earlier, revision in list_shared(history, folders).items()
        for span, name in sorted(folders.get(earlier, {}).items(), reverse=True)
        if span.first <= revision
    }
    return folders.get(history, {}) | shared


def _read_base(entry: Entry, place: str, known: Iterable[str]) -> Base | None:
    """Return a snapshot that says where it is; see ``layout.format_place``.

    An archive that an earlier charm has set aside has taken the snapshots from before with it.
    """
    words = place.split("/")
    if len(words) != len(("history", "from", "to")) or not all(map(str.isdecimal, words[1:])):
        return None
    history, first, last = words
    aside = sorted(
        (one.aside_s, name)
        for name in known
        if (one := parse_history(name)) and one.aside_s and one.cluster == history
    )
    base = Base(entry.name, entry.modified_at, int(first), int(last), history)
    for end_s, name in aside:
        may_be_copy = base.made_at > format_time(end_s + UPLOAD_S)
        if (base.named_at if may_be_copy else base.made_at) <= format_time(end_s):
            return replace(base, history=name)
    return base


def may_need(base: Base, history: str, folders: Folders) -> bool:
    """Whether a history continues a snapshot, or does if that is a copy made within `UPLOAD_S`."""
    own = parse_history(history)
    if own and own.aside_s and own.cluster == base.history:
        return base.named_at <= format_time(own.aside_s)
    return base.is_part_of(history, folders)


def list_bases(
    places: Iterable[tuple[Entry, str]], folders: Folders
) -> tuple[list[Base], Folders]:
    """Return the snapshots that have a place, and the folders with their histories.

    Each cluster's latest snapshot comes first. Clusters stay in the order in which they are given.
    """
    bases = [base for one in places if (base := _read_base(*one, folders))]
    bases = Order(tuple(dict.fromkeys(base.cluster for base in bases))).sort_bases(bases)
    return bases, {base.history: {} for base in bases} | folders


def list_continued(
    bases: Sequence[Base], folders: Folders, present: Present, order: Order = NO_ORDER
) -> list[Restorable]:
    """Return each snapshot, the newest first, with every history that it is part of, in their order."""
    # Neither names nor revisions say for sure which cluster is the later one.
    bases = sorted(bases, key=lambda base: present.is_after(base.history))
    folders = dict(folders)
    for base in bases:
        if present.branch and (own := parse_history(base.history)):
            folders.setdefault(name_history(int(own.cluster, 16), present.branch), {})
    ends = {history: find_end_s(history, folders) for history in folders}
    segments = {
        history: gather_segments(history, folders)
        for history in sorted(folders, key=lambda history: ends[history] or math.inf)
    }
    known = {history: is_end_known(history, folders) for history in folders}
    return [
        Restorable(
            base,
            history,
            ends[history],
            known[history],
            tuple(find_chain(own, base.revision)),
            own,
            present.reuses_revisions and present.is_after(history),
            order,
        )
        for base in bases
        for history, own in segments.items()
        if base.is_part_of(history, folders)
    ]


def find_cover(
    continued: Sequence[Restorable], earlier_id: str, later_id: str
) -> Restorable | None:
    """Return the changes that lead from one snapshot to a later one; empty if their history has none."""
    later = next((one.base for one in continued if one.base.snapshot_id == later_id), None)
    for one in continued:
        is_before = later and (one.base.snapshot_id, one.history) == (earlier_id, later.history)
        if later and is_before and (one.last_revision >= later.revision or not one.segments):
            return replace(one, chain=tuple(s for s in one.chain if s.first <= later.revision))
    return None
