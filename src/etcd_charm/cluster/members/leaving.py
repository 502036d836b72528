"""Removing a unit's member from the cluster.

A leaver that removes itself and stops at once may take the only copy of the commit with it: going
from two members to one, the survivor would wait for ever for the vote of a dead member. So the
leaver hands leadership to a member that stays, asks that member for the removal, and stops its
engine only when every remaining voter that answers lists the members without the leaver.

The last voter has the only copy of the data. While other units are alive, it serves until one of
them has joined and votes. If no other unit is alive, the application is being removed, and the
last voter stops at once.

A member without room to write answers, so the engine counts it and allows a removal after which
nothing is committed any more. The leaver serves until there is room, or until that member has left.
Other leavers count as gone, because they may be asking for their removal at this very moment.

Without a quorum nothing proves that the silent members still have their data. So a unit with data waits
for a quorum or a rebuild, also if its storage is not mounted. Detached storage outlives the unit, and
Juju attaches none to a unit that leaves: waiting would bring no vote back. The same holds for a member
whose data is lost.

Without the peer relation a unit cannot tell whose data it has. That data then counts as this cluster's
for every guard, and is never started.

A restore records its outcome in the databag of the application, which Juju writes only when a hook
succeeds. A leaver that takes part in a restore therefore fails its teardown hook. Juju runs
commands of `juju-exec` between the retries of a failed hook, so the unit's timer can finish and
record the restore. The next retry then finds it over.

A member whose unit is gone can block a removal: with one of three members dead, no other may
leave. A leaver then applies the rule for such members itself, because a dying Juju leader keeps
its leadership to the end.
"""

import enum
from collections.abc import Mapping

from etcd_charm.cluster.damage import Cause
from etcd_charm.cluster.facts import (
    NO_MEMBER,
    ClusterView,
    DataState,
    Facts,
    MemberId,
    MemberView,
    UnitName,
    name_member,
    number_of,
)
from etcd_charm.cluster.members.membership import await_listing, keeps_quorum_without
from etcd_charm.cluster.operations import dispatch
from etcd_charm.cluster.operations.rebuild.decisions import describe_hold
from etcdwire.data_classes import frozen

LEAVE_TRIES = 20
"""With the pause and a look of up to two seconds each: 60 s. Then the hook fails, Juju repeats."""
SUCCESSOR_TRIES = 600
"""A new machine takes minutes to boot. After at least ten of them the hook fails, Juju repeats."""
LEAVE_PAUSE_S = 1.0
NO_QUORUM = (
    "no quorum answers, and the only copy of the data may be here: start the other members, or add "
    "a unit and run rebuild-cluster"
)
"""Without a new unit, removing the lost ones would look like the end of the application."""


class Farewell(enum.Enum):
    """How a teardown hook ends the engine of this unit."""

    SERVE = "go on serving: storage goes that the data never moved to"
    STOP = "stop the engine, the member list stays as it is"
    LEAVE = "leave the member list first"
    STAY = "serve until others can do without it: it has the only copy, or they have no room"
    START = "start the engine: the cluster needs its vote to remove it"
    TAKE_PART = "a restore or a rebuild needs this unit: fail the hook, and let a timer finish it"
    ABANDON = "it has neither data nor a quorum: stop, and leave the entry to the ghost rule"
    RETRY = "the cluster cannot answer now, though a majority may be alive"


@frozen
class LeaveDecision:
    """One look at the cluster on the way out."""

    farewell: Farewell
    member_id: MemberId = NO_MEMBER
    hand_over_to: MemberId = NO_MEMBER
    """Who receives Raft leadership first; `NO_MEMBER` when this unit does not have it."""
    helpers: tuple[str, ...] = ()
    """Client URLs of the survivors, in the order in which they are asked to remove it."""
    own_url: str = ""
    """Where this unit's own member is asked to hand over."""
    reason: str = ""

    @property
    def tries(self) -> int:
        """How many equal decisions in a row one hook makes before it gives up."""
        return SUCCESSOR_TRIES if self.farewell is Farewell.STAY else LEAVE_TRIES


def must_take_part(facts: Facts) -> bool:
    """Whether a restore or a rebuild under way needs this unit, although it leaves."""
    is_leaving = (
        facts.is_dying and bool(facts.units_alive) and not facts.engine.membership.has_left
    )
    return is_leaving and dispatch.needs_leaver(facts)


def decide_leave(facts: Facts) -> LeaveDecision:
    """Decide what a teardown hook does, from what the cluster looks like at this moment."""
    if not facts.is_dying:
        farewell = Farewell.SERVE if facts.engine.disk.is_local else Farewell.STOP
        return LeaveDecision(farewell, reason="the unit stays, only its storage goes")
    if facts.engine.membership.has_left:
        return LeaveDecision(Farewell.STOP, reason="it has left already")
    if not facts.units_alive:
        return LeaveDecision(Farewell.STOP, reason="the whole application goes")
    if must_take_part(facts):
        reason = "a restore or a rebuild under way needs this unit: Juju repeats the hook"
        return LeaveDecision(Farewell.TAKE_PART, reason=reason)
    if dispatch.replaces_members(facts):
        return LeaveDecision(Farewell.STOP, reason="a restore or a rebuild replaces the members")
    if facts.engine.data is DataState.FOREIGN:
        return LeaveDecision(Farewell.STOP, reason="its data is not this cluster's")
    view = facts.view
    has_quorum = view is not None and view.has_quorum
    if facts.engine.data is DataState.UNMOUNTED and not has_quorum:
        reason = "the cluster has no quorum without its storage, which is not mounted: mount it"
        return LeaveDecision(Farewell.RETRY, reason=reason)
    if facts.operation is not None:
        return LeaveDecision(Farewell.STOP, reason="it has no log for the rebuild")
    may_be_ours = facts.engine.data in (DataState.OURS, DataState.UNKNOWN)
    has_run = may_be_ours and not facts.engine.storage.is_homeless
    if not has_run and facts.member is None:
        return LeaveDecision(Farewell.STOP, reason="it never was a member")
    damage = facts.engine.storage.damage
    if damage is not None and damage.cause is Cause.DAMAGED and not has_quorum:
        return LeaveDecision(Farewell.RETRY, reason=NO_QUORUM)  # most of it can be salvaged
    if not may_be_ours and not has_quorum:
        return LeaveDecision(Farewell.ABANDON, reason="it has no data to vote with")
    if not facts.engine.is_running and not has_quorum:
        if facts.engine.data is DataState.UNKNOWN:  # a restore or a rebuild may have replaced it
            return LeaveDecision(Farewell.RETRY, reason=NO_QUORUM)
        if reason := describe_hold(facts):
            return LeaveDecision(Farewell.RETRY, reason=reason)
        return LeaveDecision(Farewell.START, reason="its member does not start")
    if view is None:
        return LeaveDecision(Farewell.RETRY, reason=NO_QUORUM)
    own = facts.member
    if own is None:
        return _decide_unlisted(facts, view)
    return _decide_removal(facts, view, own)


def _decide_unlisted(facts: Facts, view: ClusterView) -> LeaveDecision:
    if not view.has_quorum:
        return LeaveDecision(Farewell.RETRY, reason=NO_QUORUM)
    if facts.engine.is_running and (waiting := await_listing(facts, view)):
        return LeaveDecision(Farewell.RETRY, reason=waiting.reason)
    return LeaveDecision(Farewell.STOP, reason="it is off the member list")


def _decide_removal(facts: Facts, view: ClusterView, own: MemberView) -> LeaveDecision:
    if view.voters == (own,):
        return LeaveDecision(Farewell.STAY, own.member_id, reason=describe_stay(facts))
    reachable = [voter for voter in view.voters if voter.is_reachable]
    if not view.has_quorum:
        if len(reachable) > len(view.voters) // 2:
            return LeaveDecision(Farewell.RETRY, own.member_id, reason="no Raft leader now")
        return LeaveDecision(Farewell.RETRY, own.member_id, reason=NO_QUORUM)
    if full := facts.list_full_after_leaving(own):
        reason = (
            f"leaving once the disk of {', '.join(full)} has room: writes would fail until then"
        )
        return LeaveDecision(Farewell.STAY, own.member_id, reason=reason)
    survivors = _order_survivors(facts, view, own)
    helpers = tuple(url for voter in survivors for url in voter.client_urls)
    if not own.is_learner and not keeps_quorum_without(view, own):
        # etcd, and raftkvd of an earlier charm, allow it when they have just been handed the lead.
        reason = (
            "without this member the others that take part are no majority: see the action health"
        )
        if stalled := [voter.name for voter in survivors if voter.is_unsound]:
            reason = f"leaving once the disk of {', '.join(stalled)} no longer stalls"
        return LeaveDecision(Farewell.RETRY, own.member_id, helpers=helpers, reason=reason)
    heir = NO_MEMBER
    if view.leader_id == own.member_id and survivors:
        heir = survivors[0].member_id
    return LeaveDecision(Farewell.LEAVE, own.member_id, heir, helpers, facts.serving_url)


def describe_stay(facts: Facts) -> str:
    """Return what the status says of a leaver that has the only copy of the data."""
    others: list[UnitName] = sorted(facts.units_alive, key=number_of)
    return f"leaving once {' or '.join(others)} has joined: the only copy of the data is here"


def _order_survivors(facts: Facts, view: ClusterView, own: MemberView) -> tuple[MemberView, ...]:
    """Return the other voters that answer: first those that can write, that stay, and have caught up."""
    staying = {name_member(unit) for unit in facts.units_alive}
    others = [v for v in view.voters if v.is_reachable and v.member_id != own.member_id]
    return tuple(
        sorted(
            others,
            key=lambda v: (
                v.is_full or v.is_cut_off or v.is_unsound,
                v.name not in staying,
                -v.applied_index,
                v.name,
            ),
        )
    )


def is_removal_known(lists: Mapping[str, frozenset[MemberId] | None], leaver: MemberId) -> bool:
    """Whether every survivor that answered shows a list without the leaver, and one did.

    The lists are read locally at each survivor; `None` stands for one that did not answer.
    """
    answers = [members for members in lists.values() if members is not None]
    return bool(answers) and all(leaver not in members for members in answers)
