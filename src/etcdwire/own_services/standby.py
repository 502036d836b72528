"""Messages of our own service ``raftkv.Standby``, for clients too."""

from __future__ import annotations

from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.messages import KeyValue, ResponseHeader
from etcdwire.protobuf import Message, of

SERVICE: Final = b"/raftkv.Standby/"
LEADER_ONLY: Final = "raftkv: only the leader of a standby can do this: ask another member"
"""The refusal of members that do not read the primary."""
PROMOTED_ALREADY: Final = "this cluster took over already, at revision {}"
UNKNOWN_TTL_S: Final = 60
"""What a standby says of a lease that it has seen on a key, until its primary has told it more."""
STOP_MARK: Final = 0x7362
"""The highest 16 bits of what stands for a member in the alarms by which a standby stops an etcd."""


def is_stop_mark(member_id: int) -> bool:
    """Whether a standby raised the alarm that names this member."""
    return member_id >> 48 == STOP_MARK


@changeable
class StandbyStatusRequest(Message):
    """``is_standby``: the caller follows this cluster, and may take over."""

    is_standby: bool = of(1, "bool")


@changeable
class StandbyStatusResponse(Message):
    """What a member knows of its cluster's part."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    phase: str = of(2, "string")
    """primary, copying, following, handing-over or retired."""
    other: str = of(3, "string")
    """Of a standby its primary, of a retired cluster who took over."""
    promoted_at: int = of(4, "int64")
    """The last revision that came from a primary; 0 if this cluster never was a standby."""
    is_reader: bool = of(5, "bool")
    """Whether this member reads the primary: only then the fields below count."""
    source_revision: int = of(6, "int64")
    lag_ms: int = of(7, "int64")
    error: str = of(8, "string")
    successor_id: int = of(9, "uint64")
    """Of a retired cluster: the cluster that took over."""
    hand_over: int = of(10, "uint64")
    """Of a retired cluster: the number of its last handing over. Former versions do not say."""
    is_promoting: bool = of(11, "bool")
    """Whether a planned promotion is under way."""
    write_obstacle: str = of(12, "string")
    """From any member: why it refuses writes as a primary, or would. A standby follows all the same."""
    timeline: int = of(13, "uint64")
    """1, and one more after each forced start. Releases before 0.6 do not say."""


@changeable
class ChangesRequest(Message):
    """From which revision on."""

    start_revision: int = of(1, "int64")


@changeable
class ChangesResponse(Message):
    """``rows``: of whole revisions, see ``etcdwire.changes.rows``; none if there was no change."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    rows: bytes = of(2, "bytes")
    copy_number: int = of(3, "uint64")
    """Another one once a copy has taken the place of all keys; 0 where that is not known."""


@changeable
class GrantsRequest(Message):
    """Of which leases."""

    leases: list[int] = of(1, "repeated int64")


@changeable
class GrantsResponse(Message):
    """``seconds``: what each lease was granted for, in the order of the request; 0 if it has ended."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    seconds: list[int] = of(2, "repeated int64")


@changeable
class UsersRequest(Message):
    """Ask for all users and roles, with their password hashes."""


@changeable
class UsersResponse(Message):
    """``rows``: the users, roles and auth flags, as the backend stores them."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    rows: list[KeyValue] = of(2, "repeated KeyValue")


@changeable
class PromoteRequest(Message):
    """``force``: with what there is, without asking the primary."""

    force: bool = of(1, "bool")
    dry_run: bool = of(2, "bool")
    """Only rehearse. Earlier releases ignore this field and promote, so clients call ``Rehearse``."""


@changeable
class PromoteResponse(Message):
    """``revision``: up to here the data is the primary's."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    revision: int = of(2, "int64")
    pause_us: int = of(3, "int64")
    """How long neither cluster took writes; 0 if the primary was not asked."""
    dry_run: bool = of(4, "bool")
    """Nothing was changed, and ``pause_us`` is an estimate."""


@changeable
class RehearseRequest(Message):
    """Try all of a promotion that changes nothing."""


@changeable
class RehearseResponse(Message):
    """What a promotion would be like now."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    pause_us: int = of(2, "int64")
    """How long neither cluster would take writes."""
    behind: int = of(3, "int64")
    """Revisions of the primary that are not here."""
    users: int = of(4, "int64")
    is_auth_enabled: bool = of(5, "bool")
    """Whether this cluster asks for users, as its primary does."""


@changeable
class HandOverRequest(Message):
    """To whom."""

    successor: str = of(1, "string")
    successor_id: int = of(2, "uint64")


@changeable
class HandOverResponse(Message):
    """``revision``: nothing is written after it; ``number``: of this handing over."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    revision: int = of(2, "int64")
    number: int = of(3, "uint64")


@changeable
class RetireRequest(Message):
    """``number``: of the handing over; ``go_on``: take writes again instead.

    Without a number the cluster gives up its data at once, so that it can follow another one.
    """

    number: int = of(1, "uint64")
    go_on: bool = of(2, "bool")


@changeable
class RetireResponse(Message):
    """Done."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
