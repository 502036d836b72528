"""Compatibility levels of mixed clusters: the lowest level among the members counts.

A level is a number for everything that members must understand alike: entries, commands, frames,
and what is chained over their results (``divergence``). Members tell each other theirs when they
connect. Until all have reported theirs, and it is above the cluster's, everything is written as
before; then the leader raises the cluster's level by an entry, as far as it is needed, so that all
members change at the same index. It never falls: a version that knows less is refused from then on,
by its peers and by its own data directory. (etcd's cluster version works alike; what clients read as
that is in ``api.versions``.)

===== ===================================================================================
level members
===== ===================================================================================
1     the first version with a data directory
2     new voters wait as learners; the chain covers users, leases and alarms; scrubs;
      v2 sets that refresh keep the value
3     a cluster may follow another one (``standby``)
4     the leader tells members what time it is; whether it may is settled by its connections;
      a standby stops an etcd by the alarm CORRUPT, and ends what a former leader has left
===== ===================================================================================
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from raftkv.raft.errors import InvariantViolated
from raftkv.values import MemberId

FIRST_LEVEL: Final = 1
LEVEL: Final = 4
"""What this version understands."""
USUAL_LEVEL: Final = 2
"""A cluster is raised further only when it needs that: until then the former version can take over."""
WAITING_VOTERS: Final = 2
CHAIN_OVER_ALL: Final = 2
SCRUBS: Final = 2
REFRESH_BY_SET: Final = 2
STANDBYS: Final = 3
LEADER_TIMES: Final = 4
MARKED_STOPS: Final = 4


def check_level(level: int, understood: int) -> None:
    """Refuse what only a newer version understands.

    Raises:
        InvariantViolated: the cluster is at a higher level.
    """
    if level > understood:
        raise InvariantViolated(
            f"the cluster is at level {level}, this version understands {understood}: "
            "start the newer version again"
        )


def find_level(
    current: int, own: int, others: Iterable[MemberId], reported: Mapping[MemberId, int]
) -> int:
    """Return the level that a leader should raise the cluster to; ``current`` to leave it.

    Args:
        current: the cluster's level.
        own: what the leader understands.
        others: all other members, learners too.
        reported: what members reported on their last connection.
    """
    return max(current, min([own, *(reported.get(member, 0) for member in others)]))
