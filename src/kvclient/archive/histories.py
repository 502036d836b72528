"""Decides whether a replica and its source have the same history. Pure.

A replica is a standby or an archive. A cluster ID and a revision prove nothing, because a restored
cluster keeps its ID and soon reaches the same revision again. So most evidence can only reveal a fork.
Only a comparison of the whole content proves that there is none.
"""

from __future__ import annotations

import enum
from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Iterable, Sequence
from typing import NamedTuple

from etcdwire.changes.rows import Row, change_of, revision_of


class Relation(enum.Enum):
    """How a replica's history relates to its source's."""

    SAME = enum.auto()
    ANCESTOR = enum.auto()
    """The source has the replica's history, and later revisions."""
    FORKED = enum.auto()
    UNKNOWN = enum.auto()


class Evidence(NamedTuple):
    """What is known about one side. None means unknown."""

    cluster_id: int | None = None
    revision: int | None = None
    """The latest one. For a source, it must come from a linearizable read."""
    oldest: int | None = None
    """For a replica, the revision of its last compaction. For a source, one that it still serves."""
    sample: set[Hashable] | None = None
    """Some changes or keys at the replica's revision. The source may have compacted a part of them."""
    content: object = None
    """Everything at the replica's revision, or its hash."""


class Verdict(NamedTuple):
    """A relation. For a fork, ``reason`` continues a sentence whose subject is the source."""

    relation: Relation
    reason: str = ""

    @property
    def is_forked(self) -> bool:
        """Whether the histories are known to differ."""
        return self.relation is Relation.FORKED

    @property
    def is_verified(self) -> bool:
        """Whether the source is known to have the replica's history."""
        return self.relation in (Relation.SAME, Relation.ANCESTOR)


def compare_histories(replica: Evidence, source: Evidence) -> Verdict:
    """Return what the evidence proves."""
    ours, theirs = replica.revision or 0, source.revision
    has_contents = replica.content is not None and source.content is not None
    if replica.cluster_id is not None and source.cluster_id not in (None, replica.cluster_id):
        reason = f"is another cluster now, {source.cluster_id:x}"
    elif theirs is not None and theirs < ours:
        reason = f"is at revision {theirs}, before {ours}: it was restored"
    elif source.oldest and source.oldest < (replica.oldest or 0):
        reason = f"still has revision {source.oldest}, which is compacted here: it was restored"
    elif replica.sample and source.sample and not source.sample <= replica.sample:
        reason = f"has another revision {ours}"
    elif has_contents and replica.content != source.content:
        reason = f"has another history up to revision {ours}"
    elif has_contents:
        return Verdict(Relation.SAME if theirs == ours else Relation.ANCESTOR)
    else:
        return Verdict(Relation.UNKNOWN)
    return Verdict(Relation.FORKED, reason)


def split_overlap(
    revision: int, known: Iterable[Row], rows: list[Row]
) -> tuple[Verdict, list[Row]]:
    """Compare the revision that a change feed repeats, and return the rows that are new.

    The replica is at ``revision``, and ``known`` includes the rows that it has of that revision.
    """
    if not rows or revision_of(rows[0]) > revision:
        return Verdict(Relation.UNKNOWN), rows
    replica = Evidence(revision=revision, sample=_sample(list(known), revision))
    verdict = compare_histories(replica, Evidence(sample=_sample(rows, revision)))
    return verdict, rows[bisect_right(rows, revision, key=revision_of) :]


def _sample(rows: Sequence[Row], revision: int) -> set[Hashable]:
    first = bisect_left(rows, revision, key=revision_of)
    return set(map(change_of, rows[first : bisect_right(rows, revision, key=revision_of)]))
