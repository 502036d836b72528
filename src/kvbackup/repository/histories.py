"""The histories of a cluster, as a repository names them.

A rebuilt cluster keeps its ID, and uses the revisions of lost changes again. So each rebuild begins a
branch. A change or a snapshot belongs to the branch under which it was taken, and stays
there. A branch shares the revisions that the survivor of its rebuild had
applied with the history before it, as a timeline of PostgreSQL does.

| name | history |
|---|---|
| `CLUSTER` | the first one |
| `CLUSTER-SECOND-PARENT-SHARED` | a branch |
| `CLUSTER.SECOND` | a first one that an earlier charm has set aside at that time |
"""

import re
from collections.abc import Collection
from typing import Final, NamedTuple

_NAME: Final = re.compile(r"([0-9a-f]+)(?:-(\d{9,10})-(0|\d{9,10})-(\d+)|\.(\d{9,10}))?")
"""Seconds have so many digits from 1973 to 2286. A copy with a date behind its name is no history."""
_FIRST_S: Final = 100_000_000


class History(NamedTuple):
    """What the name of a history says."""

    cluster: str
    begun_s: int = 0
    parent_s: int = 0
    """When the history before it was begun."""
    shared: int = 0
    """The last revision that is the same in both; 0 if none is known to be."""
    aside_s: int = 0


def name_history(cluster_id: int, branch: str = "") -> str:
    """Return the name of a cluster's history; see `make_branch`."""
    return f"{cluster_id:x}-{branch}" if branch else f"{cluster_id:x}"


def make_branch(parent: str, now_s: int, shared: int) -> str:
    """Return the branch after another one. It is the later one, whatever the clock says."""
    parent_s = int(parent.partition("-")[0] or 0)
    return f"{max(now_s, parent_s + 1, _FIRST_S)}-{parent_s}-{shared}"


def parse_history(name: str) -> History | None:
    """Return what a name says; nothing if it is not that of a history."""
    match = _NAME.fullmatch(name)
    return History(match[1], *map(int, match.groups("0")[1:])) if match else None


def read_cluster(history: str) -> str:
    return history.partition("-")[0].partition(".")[0]


def list_shared(name: str, known: Collection[str]) -> dict[str, int]:
    """Return the histories before one, each with the last revision that it has in common with it."""
    found: dict[str, int] = {}
    own = parse_history(name)
    shared = own.shared if own else 0
    while own and shared and own.parent_s < own.begun_s:
        start = f"{own.cluster}-{own.parent_s}-"
        parent = next((one for one in known if one.startswith(start)), "")
        if own.parent_s and not parent:
            break
        found[parent or own.cluster] = shared
        own = parse_history(parent)
        shared = min(shared, own.shared) if own else 0
    return found


def find_root(name: str, known: Collection[str]) -> str:
    """Return the first history whose data one inherits.

    Histories with different roots count as different clusters: one that starts empty with the same
    flags has the same ID.
    """
    return [name, *list_shared(name, known)][-1].partition(".")[0]


def is_before(name: str, later: str) -> bool:
    """Whether two histories are of one cluster, and the first began earlier."""
    own = parse_history(name)
    return own is not None and bool(_list_later(own, [later]))


def has_branch_point(name: str, known: Collection[str]) -> bool:
    """Whether the names alone say that a history's changes end with a rebuild."""
    own = parse_history(name)
    return own is not None and bool(
        own.aside_s or any(one.shared for one in _list_later(own, known))
    )


def find_end_s(name: str, known: Collection[str]) -> int:
    """Return by when the cluster went on with another history; 0 if it has not.

    A branch that no archiver has made known shows only as the parent of the next one.
    """
    own = parse_history(name)
    if own is None or own.aside_s:
        return own.aside_s if own else 0
    begins = (second for one in _list_later(own, known) for second in (one.parent_s, one.begun_s))
    return min((second for second in begins if second > own.begun_s), default=0)


def is_end_known(name: str, known: Collection[str]) -> bool:
    """Whether no unknown branch may have followed a history earlier than `find_end_s` says."""
    own = parse_history(name)
    later = _list_later(own, known) if own and not own.aside_s else []
    return not (own and later) or any(one.parent_s == own.begun_s for one in later)


def _list_later(own: History, known: Collection[str]) -> list[History]:
    others = filter(None, map(parse_history, known))
    return [one for one in others if one.cluster == own.cluster and one.begun_s > own.begun_s]
