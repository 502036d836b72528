"""Decides whether a cluster has left the history of its backups. Pure.

After ``--force-new-cluster``, the survivor and the former majority have one ID and use the same
revisions. A compaction removes the keys that would tell them apart, so each snapshot records its Raft
term and voters. `raftkvd` states its timeline by the term (ADR 11). For other members, only this module
guesses from the voters. A wrong guess costs one more snapshot, and no change: see ``accounting``.
"""

import re
from typing import Final, NamedTuple

TERMS_MAX: Final = 500_000
"""Between two snapshots of one history. A forced start of `raftkvd` adds twice as many."""
_TEXT: Final = re.compile(r"([0-9]{1,20})((?:/[0-9a-f]{1,16})+)")


class Lineage(NamedTuple):
    """The term and the voters of a cluster at one moment."""

    term: int
    voters: frozenset[int]
    states_timeline: bool = False
    """Whether the member promises that a forced start shows in its term. It is not stored."""


def format_lineage(lineage: Lineage) -> str:
    return "/".join([str(lineage.term), *(f"{one:x}" for one in sorted(lineage.voters))])


def parse_lineage(text: str) -> Lineage | None:
    if match := _TEXT.fullmatch(text):
        return Lineage(int(match[1]), frozenset(int(one, 16) for one in match[2].split("/")[1:]))
    return None


def is_other_timeline(saved: Lineage | None, present: Lineage) -> bool:
    """Whether the term proves a fork: it has gone back, or a forced start has raised it."""
    return saved is not None and not 0 <= present.term - saved.term <= TERMS_MAX


def is_fork(saved: Lineage | None, present: Lineage, *, has_archived_keys: bool) -> bool:
    """Whether a cluster may lack writes of its latest snapshot.

    ``has_archived_keys``: it is known to have the archive's last change, which is not before the snapshot.
    """
    if is_other_timeline(saved, present):
        return True
    if saved is None or has_archived_keys:
        return False
    common = saved.voters & present.voters
    if present.states_timeline:
        # Two survivors that were forced one after the other have the same jump, and no member in common.
        return present.term > TERMS_MAX and not common
    return 2 * len(common) <= max(len(saved.voters), len(present.voters))
