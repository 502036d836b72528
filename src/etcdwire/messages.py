"""etcd's v3 messages as tables: ``etcdserverpb`` and ``mvccpb`` of etcd 3.4.

Field numbers and names are etcd's (its API reference); the JSON gateway uses the same names.
Enum values travel as plain integers, because an unknown one must be refused, not lost.
"""

# ruff: noqa: N815  (field names are the wire's)

from __future__ import annotations

import enum

from etcdwire.data_classes import changeable
from etcdwire.open_enums import OpenEnum
from etcdwire.protobuf import ENUMS, Message, of


class EventType(enum.IntEnum):
    """Kinds of events."""

    PUT = 0
    DELETE = 1


class SortOrder(enum.IntEnum):
    """Whether and how a range is sorted."""

    NONE = 0
    ASCEND = 1
    DESCEND = 2


class SortTarget(enum.IntEnum):
    """By what a range is sorted."""

    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


class CompareResult(enum.IntEnum):
    """The relation that a guard demands."""

    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


class CompareTarget(enum.IntEnum):
    """What a guard looks at."""

    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


class WatchFilter(enum.IntEnum):
    """Events that a watcher does not want."""

    NOPUT = 0
    NODELETE = 1


class AlarmAction(enum.IntEnum):
    """What to do with alarms."""

    GET = 0
    ACTIVATE = 1
    DEACTIVATE = 2


class AlarmType(OpenEnum):
    """Kinds of alarms."""

    NONE = 0
    NOSPACE = 1
    CORRUPT = 2


class DowngradeAction(enum.IntEnum):
    """What is to become of a downgrade."""

    VALIDATE = 0
    ENABLE = 1
    CANCEL = 2


ENUMS.update(
    {
        cls.__name__: cls
        for cls in (
            EventType,
            SortOrder,
            SortTarget,
            CompareResult,
            CompareTarget,
            WatchFilter,
            AlarmAction,
            DowngradeAction,
            AlarmType,
        )
    },
)


@changeable
class KeyValue(Message):
    """The row of one revision of one key (``mvccpb``)."""

    key: bytes = of(1, "bytes")
    create_revision: int = of(2, "int64")
    mod_revision: int = of(3, "int64")
    version: int = of(4, "int64")
    value: bytes = of(5, "bytes")
    lease: int = of(6, "int64")


@changeable
class Event(Message):
    """One change as watchers see it."""

    type: int = of(1, "EventType")
    kv: KeyValue | None = of(2, "KeyValue")
    prev_kv: KeyValue | None = of(3, "KeyValue")


@changeable
class ResponseHeader(Message):
    """In front of every answer."""

    cluster_id: int = of(1, "uint64")
    member_id: int = of(2, "uint64")
    revision: int = of(3, "int64")
    raft_term: int = of(4, "uint64")


@changeable
class RangeRequest(Message):
    """Keys in ``[key, range_end)``; see etcd's API reference for the special ends."""

    key: bytes = of(1, "bytes")
    range_end: bytes = of(2, "bytes")
    limit: int = of(3, "int64")
    revision: int = of(4, "int64")
    sort_order: int = of(5, "SortOrder")
    sort_target: int = of(6, "SortTarget")
    serializable: bool = of(7, "bool")
    keys_only: bool = of(8, "bool")
    count_only: bool = of(9, "bool")
    min_mod_revision: int = of(10, "int64")
    max_mod_revision: int = of(11, "int64")
    min_create_revision: int = of(12, "int64")
    max_create_revision: int = of(13, "int64")


@changeable
class RangeResponse(Message):
    """Rows, whether there are more, and how many there are in all."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    kvs: list[KeyValue] = of(2, "repeated KeyValue")
    more: bool = of(3, "bool")
    count: int = of(4, "int64")


@changeable
class PutRequest(Message):
    """Write one key."""

    key: bytes = of(1, "bytes")
    value: bytes = of(2, "bytes")
    lease: int = of(3, "int64")
    prev_kv: bool = of(4, "bool")
    ignore_value: bool = of(5, "bool")
    ignore_lease: bool = of(6, "bool")


@changeable
class PutResponse(Message):
    """The row before, when asked for."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    prev_kv: KeyValue | None = of(2, "KeyValue")


@changeable
class DeleteRangeRequest(Message):
    """Delete ``[key, range_end)``."""

    key: bytes = of(1, "bytes")
    range_end: bytes = of(2, "bytes")
    prev_kv: bool = of(3, "bool")


@changeable
class DeleteRangeResponse(Message):
    """How many were deleted, and the rows before when asked for."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    deleted: int = of(2, "int64")
    prev_kvs: list[KeyValue] = of(3, "repeated KeyValue")


@changeable
class RequestOp(Message):
    """One operation inside a transaction."""

    request_range: RangeRequest | None = of(1, "oneof RangeRequest")
    request_put: PutRequest | None = of(2, "oneof PutRequest")
    request_delete_range: DeleteRangeRequest | None = of(3, "oneof DeleteRangeRequest")
    request_txn: TxnRequest | None = of(4, "oneof TxnRequest")


@changeable
class ResponseOp(Message):
    """The answer to one operation inside a transaction."""

    response_range: RangeResponse | None = of(1, "oneof RangeResponse")
    response_put: PutResponse | None = of(2, "oneof PutResponse")
    response_delete_range: DeleteRangeResponse | None = of(3, "oneof DeleteRangeResponse")
    response_txn: TxnResponse | None = of(4, "oneof TxnResponse")


@changeable
class Compare(Message):
    """One guard of a transaction; exactly one target field is set."""

    result: int = of(1, "CompareResult")
    target: int = of(2, "CompareTarget")
    key: bytes = of(3, "bytes")
    version: int | None = of(4, "oneof int64")
    create_revision: int | None = of(5, "oneof int64")
    mod_revision: int | None = of(6, "oneof int64")
    value: bytes | None = of(7, "oneof bytes")
    lease: int | None = of(8, "oneof int64")
    range_end: bytes = of(64, "bytes")


@changeable
class TxnRequest(Message):
    """If all guards hold then ``success`` else ``failure``."""

    compare: list[Compare] = of(1, "repeated Compare")
    success: list[RequestOp] = of(2, "repeated RequestOp")
    failure: list[RequestOp] = of(3, "repeated RequestOp")


@changeable
class TxnResponse(Message):
    """Which branch ran, and its answers."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    succeeded: bool = of(2, "bool")
    responses: list[ResponseOp] = of(3, "repeated ResponseOp")


@changeable
class CompactionRequest(Message):
    """Forget what is older than this revision."""

    revision: int = of(1, "int64")
    physical: bool = of(2, "bool")


@changeable
class CompactionResponse(Message):
    """Done."""

    header: ResponseHeader | None = of(1, "ResponseHeader")


@changeable
class HashRequest(Message):
    """Ask for the hash of the whole backend."""


@changeable
class HashResponse(Message):
    """The hash of the whole backend."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    hash: int = of(2, "uint32")


@changeable
class HashKVRequest(Message):
    """Ask for the hash of all rows up to a revision."""

    revision: int = of(1, "int64")


@changeable
class HashKVResponse(Message):
    """That hash, and the compaction it was made after."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    hash: int = of(2, "uint32")
    compact_revision: int = of(3, "int64")
    hash_revision: int = of(4, "int64")


@changeable
class SnapshotRequest(Message):
    """Ask for the whole store."""


@changeable
class SnapshotResponse(Message):
    """One piece of the store."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    remaining_bytes: int = of(2, "uint64")
    blob: bytes = of(3, "bytes")
    version: str = of(4, "string")


@changeable
class WatchCreateRequest(Message):
    """Open one watch on a stream."""

    key: bytes = of(1, "bytes")
    range_end: bytes = of(2, "bytes")
    start_revision: int = of(3, "int64")
    progress_notify: bool = of(4, "bool")
    filters: list[int] = of(5, "repeated WatchFilter")
    prev_kv: bool = of(6, "bool")
    watch_id: int = of(7, "int64")
    fragment: bool = of(8, "bool")


@changeable
class WatchCancelRequest(Message):
    """Close one watch."""

    watch_id: int = of(1, "int64")


@changeable
class WatchProgressRequest(Message):
    """Ask how far the stream is."""


@changeable
class WatchRequest(Message):
    """One of the three."""

    create_request: WatchCreateRequest | None = of(1, "oneof WatchCreateRequest")
    cancel_request: WatchCancelRequest | None = of(2, "oneof WatchCancelRequest")
    progress_request: WatchProgressRequest | None = of(3, "oneof WatchProgressRequest")


@changeable
class WatchResponse(Message):
    """Events of one watch, or news about it."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    watch_id: int = of(2, "int64")
    created: bool = of(3, "bool")
    canceled: bool = of(4, "bool")
    compact_revision: int = of(5, "int64")
    cancel_reason: str = of(6, "string")
    fragment: bool = of(7, "bool")
    events: list[Event] = of(11, "repeated Event")


@changeable
class LeaseGrantRequest(Message):
    """Make a lease; id 0 lets the server choose."""

    TTL: int = of(1, "int64")
    ID: int = of(2, "int64")


@changeable
class LeaseGrantResponse(Message):
    """The lease made."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    ID: int = of(2, "int64")
    TTL: int = of(3, "int64")
    error: str = of(4, "string")


@changeable
class LeaseRevokeRequest(Message):
    """End a lease and delete its keys."""

    ID: int = of(1, "int64")


@changeable
class LeaseRevokeResponse(Message):
    """Done."""

    header: ResponseHeader | None = of(1, "ResponseHeader")


@changeable
class LeaseKeepAliveRequest(Message):
    """Renew a lease."""

    ID: int = of(1, "int64")


@changeable
class LeaseKeepAliveResponse(Message):
    """Renewed for so long; 0 when it is gone."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    ID: int = of(2, "int64")
    TTL: int = of(3, "int64")


@changeable
class LeaseTimeToLiveRequest(Message):
    """Ask how long a lease has left."""

    ID: int = of(1, "int64")
    keys: bool = of(2, "bool")


@changeable
class LeaseTimeToLiveResponse(Message):
    """How long, and which keys."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    ID: int = of(2, "int64")
    TTL: int = of(3, "int64")
    grantedTTL: int = of(4, "int64")
    keys: list[bytes] = of(5, "repeated bytes")


@changeable
class LeaseLeasesRequest(Message):
    """List all leases."""


@changeable
class LeaseStatus(Message):
    """One lease of that list."""

    ID: int = of(1, "int64")


@changeable
class LeaseLeasesResponse(Message):
    """All leases."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    leases: list[LeaseStatus] = of(2, "repeated LeaseStatus")


@changeable
class Member(Message):
    """One member as clients see it."""

    ID: int = of(1, "uint64")
    name: str = of(2, "string")
    peerURLs: list[str] = of(3, "repeated string")
    clientURLs: list[str] = of(4, "repeated string")
    isLearner: bool = of(5, "bool")
    unreachable: str = of(1001, "string")
    """Not etcd's, and unknown to its clients: why a new voter cannot be reached."""


@changeable
class MemberAddRequest(Message):
    """Add a member by its peer URLs."""

    peerURLs: list[str] = of(1, "repeated string")
    isLearner: bool = of(2, "bool")


@changeable
class MemberAddResponse(Message):
    """The member added, and all."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    member: Member | None = of(2, "Member")
    members: list[Member] = of(3, "repeated Member")


@changeable
class MemberRemoveRequest(Message):
    """Remove a member."""

    ID: int = of(1, "uint64")


@changeable
class MemberRemoveResponse(Message):
    """Those that remain."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    members: list[Member] = of(2, "repeated Member")


@changeable
class MemberUpdateRequest(Message):
    """Replace a member's peer URLs."""

    ID: int = of(1, "uint64")
    peerURLs: list[str] = of(2, "repeated string")


@changeable
class MemberUpdateResponse(Message):
    """All members."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    members: list[Member] = of(2, "repeated Member")


@changeable
class RangeStreamResponse(Message):
    """One piece of a large range."""

    range_response: RangeResponse | None = of(1, "RangeResponse")


@changeable
class MemberListRequest(Message):
    """List all members; later clients may ask for a linearizable answer."""

    linearizable: bool = of(1, "bool")


@changeable
class MemberListResponse(Message):
    """All members."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    members: list[Member] = of(2, "repeated Member")


@changeable
class MemberPromoteRequest(Message):
    """Make a learner a voter."""

    ID: int = of(1, "uint64")


@changeable
class MemberPromoteResponse(Message):
    """All members."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    members: list[Member] = of(2, "repeated Member")


@changeable
class DefragmentRequest(Message):
    """Give free space back to the file system."""


@changeable
class DefragmentResponse(Message):
    """Done."""

    header: ResponseHeader | None = of(1, "ResponseHeader")


@changeable
class MoveLeaderRequest(Message):
    """Hand leadership to this member."""

    targetID: int = of(1, "uint64")


@changeable
class MoveLeaderResponse(Message):
    """Done."""

    header: ResponseHeader | None = of(1, "ResponseHeader")


@changeable
class AlarmRequest(Message):
    """Get, activate or deactivate alarms."""

    action: int = of(1, "AlarmAction")
    memberID: int = of(2, "uint64")
    alarm: int = of(3, "AlarmType")


@changeable
class AlarmMember(Message):
    """One alarm of one member."""

    memberID: int = of(1, "uint64")
    alarm: int = of(2, "AlarmType")


@changeable
class AlarmResponse(Message):
    """The alarms concerned."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    alarms: list[AlarmMember] = of(2, "repeated AlarmMember")


@changeable
class StatusRequest(Message):
    """Ask one member how it is."""


@changeable
class DowngradeRequest(Message):
    """Prepare a cluster for an older version."""

    action: int = of(1, "DowngradeAction")
    version: str = of(2, "string")


@changeable
class DowngradeResponse(Message):
    """The cluster's present version."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    version: str = of(2, "string")


@changeable
class DowngradeInfo(Message):
    """Whether a downgrade is under way, and to what."""

    enabled: bool = of(1, "bool")
    targetVersion: str = of(2, "string")


@changeable
class StatusResponse(Message):
    """How one member is."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    version: str = of(2, "string")
    dbSize: int = of(3, "int64")
    leader: int = of(4, "uint64")
    raftIndex: int = of(5, "uint64")
    raftTerm: int = of(6, "uint64")
    raftAppliedIndex: int = of(7, "uint64")
    errors: list[str] = of(8, "repeated string")
    dbSizeInUse: int = of(9, "int64")
    isLearner: bool = of(10, "bool")
    storageVersion: str = of(11, "string")
    dbSizeQuota: int = of(12, "int64")
    downgradeInfo: DowngradeInfo | None = of(13, "DowngradeInfo")
