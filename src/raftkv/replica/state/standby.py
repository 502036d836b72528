"""Following another cluster: the replicated part of it, on the standby and on its primary.

::

    PRIMARY ──BEGIN (while empty)──► COPYING ──COMPLETE──► FOLLOWING ──PROMOTE──► PRIMARY
       │ ▲                              ▲  └────────BEGIN───────┘
       │ └─GO_ON── HANDING_OVER         └──BEGIN── RETIRED ──PROMOTE──► PRIMARY
       └─HAND_OVER──►  └──────RETIRE──────────────────►▲

A standby's leader reads its primary, and everything that it reads goes through the standby's own
log as ``ROWS``: first a copy in pieces, then whole revisions. Keys have the revisions, versions and
leases that they have there. While a copy is incomplete, nothing can be read.

The store's revision says how far a standby is. So the next leader goes on from there, and rows that
come twice are passed over; where some are missing, the command does nothing. The number of a copy
keeps out what the leader before had under way.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable
from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.errors import Code, RequestError
from etcdwire.messages import KeyValue
from etcdwire.own_services.standby import PROMOTED_ALREADY
from etcdwire.protobuf import Message, encode, of
from raftkv.auth.v2_state import V2AuthError
from raftkv.replica.codecs.commands import CommandKind, decode_as_user, decode_v2_checked
from raftkv.store.v2.errors import RAFT_INTERNAL, V2Error


class Phase(enum.IntEnum):
    """Part of the stored format."""

    PRIMARY = 0
    """Takes writes, as every cluster does at first."""
    COPYING = 1
    FOLLOWING = 2
    HANDING_OVER = 3
    """Takes no writes, so that its standby can catch up; goes on by itself if nothing comes of it."""
    RETIRED = 4
    """Another cluster took over: its state is old, and may be replaced by that one's."""


class StandbyOp(enum.IntEnum):
    """What a command does; part of the log's format."""

    BEGIN = 1
    ROWS = 2
    COMPLETE = 3
    PROMOTE = 4
    HAND_OVER = 5
    GO_ON = 6
    RETIRE = 7


@changeable
class StandbyState(Message):
    """What the members of a cluster know of its part; a row of the backend."""

    phase: int = of(1, "int32")
    number: int = of(2, "uint64")
    """Of the copy, or of the handing over: the index of the entry that began it."""
    other: str = of(3, "string")
    """Where clients reach the primary, or who takes over."""
    source_id: int = of(4, "uint64")
    """The cluster that is followed, or the one that takes over."""
    loaded_count: int = of(5, "uint64")
    """Rows of an incomplete copy."""
    promoted_at: int = of(6, "int64")
    """The last revision that came from the primary; 0 if this cluster never took over."""
    token: int = of(7, "uint64")
    """Drawn before it first stops a primary: standbys with equal flags have the same ID and URLs."""
    hand_over: int = of(8, "uint64")
    """The number of the last handing over that this cluster got from a raftkvd."""


@changeable
class FollowedLease(Message):
    """A lease as the primary granted it."""

    ID: int = of(1, "int64")
    TTL: int = of(2, "int64")


@changeable
class StandbyCommand(Message):
    """One command; which fields count depends on ``op``."""

    op: int = of(1, "int32")
    number: int = of(2, "uint64")
    """As in the state; anything else is void."""
    other: str = of(3, "string")
    source_id: int = of(4, "uint64")
    after: int = of(5, "int64")
    """What the rows follow on: so many rows of a copy, or a revision."""
    rows: bytes = of(6, "bytes")
    """See ``etcdwire.changes.rows``."""
    revision: int = of(7, "int64")
    compact_revision: int = of(8, "int64")
    leases: list[FollowedLease] = of(9, "repeated FollowedLease")
    ended: list[int] = of(10, "repeated int64")
    """Leases that the primary no longer has."""
    users: list[KeyValue] = of(11, "repeated KeyValue")
    """Users, roles and flags as the backend holds them; none: as before."""
    is_forced: bool = of(12, "bool")
    token: int = of(13, "uint64")
    hand_over: int = of(14, "uint64")
    """Both as in the state; 0: as before."""


VOID: Final = RequestError(Code.ABORTED, "raftkv: void: the standby is at another point")
HOLDS_DATA: Final = RequestError(
    Code.FAILED_PRECONDITION,
    "raftkv: this cluster holds data of its own, which following another one would replace: "
    "`raftkvctl standby retire` gives it up",
)
COPY_INCOMPLETE: Final = RequestError(
    Code.UNAVAILABLE, "etcdserver: this standby is being filled from its primary, try again later"
)
START_ANEW: Final = (
    "what is here is an unknown part of the primary's data, so it can neither take writes nor retire. Only "
    "if the primary is lost for good, start anew: stop all members, move their data directories away, and "
    "start them without --follow, from a snapshot if you have one (`raftkvctl snapshot restore`). One of "
    "them may have what was here before, as member/before-copy-*.db"
)
TOOK_OVER: Final = "took over from this cluster: go there"
"""A standby knows the refusal of a retired primary, of any version, by these words."""
_PARTS: Final = {
    Phase.COPYING: "standby of {}, being filled",
    Phase.FOLLOWING: "standby of {}",
    Phase.HANDING_OVER: "handing over to {}",
    Phase.RETIRED: "retired for {}",
}
"""Behind etcd's proxy a standby knows the part of its primary by these words."""
_UNNAMED: Final = "another cluster"
_WRITES: Final = frozenset(
    {
        CommandKind.PUT,
        CommandKind.DELETE_RANGE,
        CommandKind.TXN,
        CommandKind.COMPACT,
        CommandKind.MEMBER_COMPACT,
        CommandKind.AUTH,
        CommandKind.LEASE_GRANT,
        CommandKind.LEASE_REVOKE,
        CommandKind.LEASE_EXPIRE,
        CommandKind.LEASE_CHECKPOINT,
        CommandKind.V2,
        CommandKind.V2_AUTH,
    }
)


def encode_standby(command: StandbyCommand) -> bytes:
    """A command for the log."""
    return bytes((CommandKind.STANDBY,)) + encode(command)


def find_write_refusal(state: StandbyState) -> RequestError | None:
    """Why a cluster takes no writes; None when it does."""
    if state.phase in (Phase.COPYING, Phase.FOLLOWING):
        text = f"this cluster is a standby: write to its primary, {state.other}"
        return RequestError(Code.FAILED_PRECONDITION, f"etcdserver: {text}")
    if state.phase == Phase.HANDING_OVER:
        text = f"this cluster is handing over to {state.other}, try again later"
        return RequestError(Code.UNAVAILABLE, f"etcdserver: {text}")
    if state.phase == Phase.RETIRED:
        text = f"{state.other or 'another cluster'} {TOOK_OVER}"
        return RequestError(Code.FAILED_PRECONDITION, f"etcdserver: {text}")
    return None


def find_read_refusal(state: StandbyState) -> RequestError | None:
    """Why a cluster answers no linearizable read and no watch: they would miss what is new."""
    return find_write_refusal(state) if state.phase == Phase.RETIRED else None


def find_promotion_refusal(state: StandbyState) -> RequestError | None:
    """Why a cluster cannot take over after asking its primary; None when it can."""
    if state.phase == Phase.FOLLOWING:
        return None
    if state.phase == Phase.COPYING:
        return COPY_INCOMPLETE.copy()
    text = "this cluster is no standby: it takes writes"
    if state.phase != Phase.PRIMARY:
        text = f"this cluster is {describe(state)}: only a promotion by force lets it take writes"
    elif state.promoted_at:
        text = PROMOTED_ALREADY.format(state.promoted_at)
    return RequestError(Code.FAILED_PRECONDITION, f"raftkv: {text}")


def refuse_phase(state: StandbyState) -> RequestError:
    """What a cluster is that does not stop for a successor, begin a copy or take over."""
    text = f"this cluster is {describe(state)}"
    if state.phase == Phase.COPYING:
        text = f"{text}: {START_ANEW}"
    return RequestError(Code.FAILED_PRECONDITION, f"raftkv: {text}")


def has_broken_off(before: StandbyState, now: StandbyState) -> bool:
    """Whether nothing follows on what a member showed before it skipped entries.

    It missed a copy that took the place of all keys, or that another cluster took over. A copy that
    was promoted at the former one's revision looks like a handing over that came to nothing: both count.
    """
    if now.phase == Phase.RETIRED:
        return before.phase != Phase.RETIRED
    is_copy = now.phase in (Phase.COPYING, Phase.FOLLOWING)
    return now.number != before.number and (is_copy or now.promoted_at != 0)


def describe(state: StandbyState) -> str:
    """What is special about a cluster's part; empty for one that takes writes."""
    return _PARTS.get(Phase(state.phase), "").format(state.other or _UNNAMED)


def read_description(errors: Iterable[str]) -> StandbyState:
    """The part that ``describe`` has put among the errors of a member's status, in any version."""
    for text in errors:
        for phase in (Phase.FOLLOWING, Phase.HANDING_OVER, Phase.RETIRED):
            opening = f"raftkv: {_PARTS[phase].format('')}"
            if text.startswith(opening):
                other = text.removeprefix(opening)
                return StandbyState(phase, other="" if other == _UNNAMED else other)
    return StandbyState()


def refuse_command(state: StandbyState, command: bytes, v2_index: int) -> object:
    """The result of a command that a cluster in this phase does not carry out; None when it does."""
    kind = command[0]
    if kind == CommandKind.AS_USER:
        kind = decode_as_user(command)[2][0]
    elif kind == CommandKind.V2_CHECKED:
        kind = decode_v2_checked(command)[1][0]
    if kind == CommandKind.SCRUB and state.phase == Phase.COPYING:
        return COPY_INCOMPLETE  # members would compare halves of a revision
    refusal = find_write_refusal(state) if kind in _WRITES else None
    if refusal is None:
        return None
    if kind == CommandKind.V2:
        return V2Error(RAFT_INTERNAL, refusal.message, v2_index)
    if kind == CommandKind.V2_AUTH:
        return V2AuthError(409, refusal.message)
    return refusal
