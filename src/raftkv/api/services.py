"""Every v3 method: its paths, messages, handler, permission and read barrier.

``dispatch`` serves this table over gRPC and JSON. Any method fails without a leader if its client
asks for that (``hasleader``).
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from functools import partial
from typing import Final

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire import messages_lock as ml
from etcdwire.changes.times import TIMES_PATH, TimesRequest, TimesResponse
from etcdwire.data_classes import frozen
from etcdwire.own_services import standby as ms
from etcdwire.own_services import usage as mu
from etcdwire.own_services.audit import AUDIT_PATH, AuditRequest, AuditResponse
from etcdwire.own_services.samples import SAMPLES_PATH, SamplesRequest, SamplesResponse
from etcdwire.protobuf import Message
from raftkv.api.access import Caller, Level
from raftkv.api.calls import Call, OutStream, StreamHandler, find_stale_refusal, read, when_current
from raftkv.api.host import Host
from raftkv.api.measures.counters import CALL_BUCKETS_S, Histogram, MethodCounter
from raftkv.api.v3 import auth as v3_auth
from raftkv.api.v3 import cluster as v3_cluster
from raftkv.api.v3 import health as grpc_health
from raftkv.api.v3 import kv as v3_kv
from raftkv.api.v3 import lease as v3_lease
from raftkv.api.v3 import lock as v3_lock
from raftkv.api.v3 import maintenance as v3_maintenance
from raftkv.api.v3 import standby as v3_standby
from raftkv.api.v3 import usage
from raftkv.api.v3.large_ranges import RangeStream
from raftkv.api.v3.snapshot import SnapshotStream
from raftkv.api.v3.watch import WatchStream

Handler = Callable[[Host, Call, bytes], None]


class Barrier(enum.Enum):
    """What a method waits for before its handler runs."""

    NONE = enum.auto()
    """Nothing: it goes through the log, reads local state, or decides by its request."""
    STATE = enum.auto()
    """The member has applied all that was committed when the call arrived."""
    KEYS = enum.auto()
    """The same, and this cluster has the latest keys: it neither awaits a copy nor has retired."""


@frozen
class Unary:
    """One unary method."""

    path: bytes
    request: type[Message]
    response: type[Message]
    handler: Handler
    """With its barrier."""
    gateway: str
    """Path behind ``/v3``; empty for what the gateway of etcd does not serve either."""
    level: Level
    """What it asks of its caller while auth is on; the handler checks rights on keys."""


@frozen
class Streamed:
    """One streaming method; see ``Unary``."""

    path: bytes
    request: type[Message]
    response: type[Message]
    open: Callable[[Host, OutStream, Caller], StreamHandler]
    gateway: str
    level: Level | None
    """Checked before each request. None if the handler checks the caller together with the keys
    that a request names: a refused watch, for one, leaves its stream open."""
    takes_one: bool = True
    """Whether only the server streams."""
    is_endless: bool = False
    """Whether it runs until the client leaves."""


def _wait_then(
    barrier: Barrier, level: Level, handler: Handler, host: Host, call: Call, data: bytes
) -> None:
    def serve(call: Call) -> None:
        refusal = find_stale_refusal(host) if barrier is Barrier.KEYS else None
        if refusal is None:
            handler(host, call, data)
        else:
            call.fail(refusal)

    if level is Level.OPEN:
        when_current(host, partial(serve, call), call.fail)
    else:
        read(host, call, serve)


def _unary(
    path: bytes,
    request: type[Message],
    response: type[Message],
    handler: Handler,
    gateway: str,
    level: Level = Level.USER,
    barrier: Barrier = Barrier.NONE,
) -> Unary:
    if barrier is not Barrier.NONE:
        handler = partial(_wait_then, barrier, level, handler)
    return Unary(path, request, response, handler, gateway, level)


_KV: Final = b"/etcdserverpb.KV/"
_CLUSTER: Final = b"/etcdserverpb.Cluster/"
_MAINTENANCE: Final = b"/etcdserverpb.Maintenance/"
_AUTH: Final = b"/etcdserverpb.Auth/"
_LEASE: Final = b"/etcdserverpb.Lease/"
_LOCK: Final = b"/v3lockpb.Lock/"
_ELECTION: Final = b"/v3electionpb.Election/"
_OPEN, _USER, _ROOT = Level.OPEN, Level.USER, Level.ROOT
_STATE, _KEYS = Barrier.STATE, Barrier.KEYS
RANGE_PATH: Final = _KV + b"Range"
TXN_PATH: Final = _KV + b"Txn"
RANGE_STREAM_PATH: Final = _KV + b"RangeStream"

# fmt: off
UNARY: Final = (
    _unary(_KV + b"Put", m.PutRequest, m.PutResponse, v3_kv.put, "/kv/put"),
    _unary(RANGE_PATH, m.RangeRequest, m.RangeResponse, v3_kv.range_, "/kv/range"),
    _unary(_KV + b"DeleteRange", m.DeleteRangeRequest, m.DeleteRangeResponse,
           v3_kv.delete_range, "/kv/deleterange"),
    _unary(TXN_PATH, m.TxnRequest, m.TxnResponse, v3_kv.txn, "/kv/txn"),
    _unary(_KV + b"Compact", m.CompactionRequest, m.CompactionResponse,
           v3_kv.compact, "/kv/compaction"),

    _unary(_CLUSTER + b"MemberList", m.MemberListRequest, m.MemberListResponse,
           v3_cluster.member_list, "/cluster/member/list"),
    _unary(_CLUSTER + b"MemberAdd", m.MemberAddRequest, m.MemberAddResponse,
           v3_cluster.member_add, "/cluster/member/add", _ROOT),
    _unary(_CLUSTER + b"MemberPromote", m.MemberPromoteRequest, m.MemberPromoteResponse,
           v3_cluster.member_promote, "/cluster/member/promote", _ROOT),
    _unary(_CLUSTER + b"MemberRemove", m.MemberRemoveRequest, m.MemberRemoveResponse,
           v3_cluster.member_remove, "/cluster/member/remove", _ROOT),
    _unary(_CLUSTER + b"MemberUpdate", m.MemberUpdateRequest, m.MemberUpdateResponse,
           v3_cluster.member_update, "/cluster/member/update", _ROOT),

    _unary(_MAINTENANCE + b"Status", m.StatusRequest, m.StatusResponse,
           v3_maintenance.status, "/maintenance/status", _OPEN),
    _unary(_MAINTENANCE + b"Alarm", m.AlarmRequest, m.AlarmResponse,
           v3_maintenance.alarm, "/maintenance/alarm"),
    _unary(_MAINTENANCE + b"MoveLeader", m.MoveLeaderRequest, m.MoveLeaderResponse,
           v3_maintenance.move_leader, "/maintenance/transfer-leadership", _ROOT),

    _unary(_LEASE + b"LeaseGrant", m.LeaseGrantRequest, m.LeaseGrantResponse,
           v3_lease.grant, "/lease/grant"),
    _unary(_LEASE + b"LeaseRevoke", m.LeaseRevokeRequest, m.LeaseRevokeResponse,
           v3_lease.revoke, "/lease/revoke"),
    _unary(_LEASE + b"LeaseTimeToLive", m.LeaseTimeToLiveRequest, m.LeaseTimeToLiveResponse,
           v3_lease.time_to_live, "/lease/timetolive", _USER, _KEYS),
    _unary(_LEASE + b"LeaseLeases", m.LeaseLeasesRequest, m.LeaseLeasesResponse,
           v3_lease.leases, "/lease/leases", _USER, _KEYS),

    _unary(_LOCK + b"Lock", ml.LockRequest, ml.LockResponse, v3_lock.lock, "/lock/lock"),
    _unary(_LOCK + b"Unlock", ml.UnlockRequest, ml.UnlockResponse, v3_lock.unlock, "/lock/unlock"),
    _unary(_ELECTION + b"Campaign", ml.CampaignRequest, ml.CampaignResponse,
           v3_lock.campaign, "/election/campaign"),
    _unary(_ELECTION + b"Proclaim", ml.ProclaimRequest, ml.ProclaimResponse,
           v3_lock.proclaim, "/election/proclaim"),
    _unary(_ELECTION + b"Leader", ml.LeaderRequest, ml.LeaderResponse,
           v3_lock.leader, "/election/leader", _USER, _KEYS),
    _unary(_ELECTION + b"Resign", ml.ResignRequest, ml.ResignResponse,
           v3_lock.resign, "/election/resign"),

    _unary(_MAINTENANCE + b"HashKV", m.HashKVRequest, m.HashKVResponse,
           v3_maintenance.hash_kv, "/maintenance/hashkv", _ROOT),
    _unary(_MAINTENANCE + b"Hash", m.HashRequest, m.HashResponse,
           v3_maintenance.hash_backend, "/maintenance/hash", _ROOT),
    _unary(_MAINTENANCE + b"Downgrade", m.DowngradeRequest, m.DowngradeResponse,
           v3_maintenance.downgrade, "/maintenance/downgrade", _ROOT),
    _unary(_MAINTENANCE + b"Defragment", m.DefragmentRequest, m.DefragmentResponse,
           v3_maintenance.defragment, "/maintenance/defragment", _ROOT),

    _unary(mu.USAGE_PATH, mu.UsageRequest, mu.UsageResponse, usage.keys, "/usage/keys"),
    _unary(AUDIT_PATH, AuditRequest, AuditResponse, usage.audit_log, "/usage/audit", _ROOT),
    _unary(TIMES_PATH, TimesRequest, TimesResponse, usage.times, "/usage/times"),
    _unary(SAMPLES_PATH, SamplesRequest, SamplesResponse, usage.samples, "/usage/samples", _ROOT),
    _unary(mu.REQUESTS_PATH, mu.RequestsRequest, mu.RequestsResponse,
           usage.requests, "/usage/requests", _ROOT),

    _unary(ms.SERVICE + b"StandbyStatus", ms.StandbyStatusRequest, ms.StandbyStatusResponse,
           v3_standby.status, "/standby/status", _OPEN),
    _unary(ms.SERVICE + b"Changes", ms.ChangesRequest, ms.ChangesResponse,
           v3_standby.changes, "", _ROOT),
    _unary(ms.SERVICE + b"Grants", ms.GrantsRequest, ms.GrantsResponse,
           v3_standby.grants, "", _ROOT),
    _unary(ms.SERVICE + b"Users", ms.UsersRequest, ms.UsersResponse,
           v3_standby.users, "", _ROOT, _STATE),
    _unary(ms.SERVICE + b"Promote", ms.PromoteRequest, ms.PromoteResponse,
           v3_standby.promote, "/standby/promote", _ROOT),
    _unary(ms.SERVICE + b"Rehearse", ms.RehearseRequest, ms.RehearseResponse,
           v3_standby.rehearse, "/standby/rehearse", _ROOT),
    _unary(ms.SERVICE + b"HandOver", ms.HandOverRequest, ms.HandOverResponse,
           v3_standby.hand_over, "", _ROOT),
    _unary(ms.SERVICE + b"Retire", ms.RetireRequest, ms.RetireResponse,
           v3_standby.retire, "/standby/retire", _ROOT),

    _unary(grpc_health.SERVICE + b"Check", grpc_health.HealthCheckRequest,
           grpc_health.HealthCheckResponse, grpc_health.check, "", _OPEN),

    _unary(_AUTH + b"AuthEnable", ma.Nothing, ma.HeaderOnly, v3_auth.enable, "/auth/enable", _ROOT),
    _unary(_AUTH + b"AuthDisable", ma.Nothing, ma.HeaderOnly,
           v3_auth.disable, "/auth/disable", _ROOT),
    _unary(_AUTH + b"AuthStatus", ma.Nothing, ma.AuthStatusResponse,
           v3_auth.status, "/auth/status", _OPEN, _STATE),
    _unary(_AUTH + b"Authenticate", ma.AuthenticateRequest, ma.AuthenticateResponse,
           v3_auth.authenticate, "/auth/authenticate", _OPEN),
    _unary(_AUTH + b"UserAdd", ma.AuthUserAddRequest, ma.HeaderOnly,
           v3_auth.user_add, "/auth/user/add", _ROOT),
    _unary(_AUTH + b"UserGet", ma.AuthUserNameRequest, ma.AuthUserGetResponse,
           v3_auth.user_get, "/auth/user/get", _USER, _STATE),
    _unary(_AUTH + b"UserList", ma.Nothing, ma.AuthUserListResponse,
           v3_auth.user_list, "/auth/user/list", _ROOT, _STATE),
    _unary(_AUTH + b"UserDelete", ma.AuthUserNameRequest, ma.HeaderOnly,
           v3_auth.user_delete, "/auth/user/delete", _ROOT),
    _unary(_AUTH + b"UserChangePassword", ma.AuthUserChangePasswordRequest, ma.HeaderOnly,
           v3_auth.user_change_password, "/auth/user/changepw", _ROOT),
    _unary(_AUTH + b"UserGrantRole", ma.AuthUserGrantRoleRequest, ma.HeaderOnly,
           v3_auth.user_grant_role, "/auth/user/grant", _ROOT),
    _unary(_AUTH + b"UserRevokeRole", ma.AuthUserRevokeRoleRequest, ma.HeaderOnly,
           v3_auth.user_revoke_role, "/auth/user/revoke", _ROOT),
    _unary(_AUTH + b"RoleAdd", ma.AuthRoleAddRequest, ma.HeaderOnly,
           v3_auth.role_add, "/auth/role/add", _ROOT),
    _unary(_AUTH + b"RoleGet", ma.AuthRoleRequest, ma.AuthRoleGetResponse,
           v3_auth.role_get, "/auth/role/get", _USER, _STATE),
    _unary(_AUTH + b"RoleList", ma.Nothing, ma.AuthRoleListResponse,
           v3_auth.role_list, "/auth/role/list", _ROOT, _STATE),
    _unary(_AUTH + b"RoleDelete", ma.AuthRoleRequest, ma.HeaderOnly,
           v3_auth.role_delete, "/auth/role/delete", _ROOT),
    _unary(_AUTH + b"RoleGrantPermission", ma.AuthRoleGrantPermissionRequest, ma.HeaderOnly,
           v3_auth.role_grant_permission, "/auth/role/grant", _ROOT),
    _unary(_AUTH + b"RoleRevokePermission", ma.AuthRoleRevokePermissionRequest, ma.HeaderOnly,
           v3_auth.role_revoke_permission, "/auth/role/revoke", _ROOT),
)
_STREAMED: Final = (
    Streamed(b"/etcdserverpb.Watch/Watch", m.WatchRequest, m.WatchResponse,
             WatchStream, "/watch", None, takes_one=False, is_endless=True),
    Streamed(_LEASE + b"LeaseKeepAlive", m.LeaseKeepAliveRequest, m.LeaseKeepAliveResponse,
             v3_lease.KeepAliveStream, "/lease/keepalive", None, takes_one=False),
    Streamed(_MAINTENANCE + b"Snapshot", m.SnapshotRequest, m.SnapshotResponse,
             SnapshotStream, "/maintenance/snapshot", _ROOT),
    Streamed(RANGE_STREAM_PATH, m.RangeRequest, m.RangeStreamResponse, RangeStream, "", None),
    Streamed(_ELECTION + b"Observe", ml.LeaderRequest, ml.LeaderResponse,
             v3_lock.Observation, "/election/observe", _USER, is_endless=True),
    Streamed(grpc_health.SERVICE + b"Watch", grpc_health.HealthCheckRequest,
             grpc_health.HealthCheckResponse, grpc_health.HealthStream, "", _OPEN, is_endless=True),
)
# fmt: on
UNARY_BY_PATH: Final = {method.path: method for method in UNARY}
STREAMED: Final = {method.path: method for method in _STREAMED}
_ALIASES: Final = {
    "/lease/revoke": "/kv/lease/revoke",
    "/lease/timetolive": "/kv/lease/timetolive",
    "/lease/leases": "/kv/lease/leases",
}
"""Paths of etcd 3.1 that 3.4 still serves."""
BY_GATEWAY: Final[dict[str, Unary | Streamed]] = {
    prefix + path: method
    for methods in (UNARY, _STREAMED)
    for method in methods
    for path in (method.gateway, _ALIASES.get(method.gateway))
    for prefix in ("/v3", "/v3beta", "/v3alpha")
    if path
}


def new_method_counters(*, are_timed: bool = False) -> dict[bytes, MethodCounter]:
    """A counter for every method that is served, by path."""
    counters = {path: MethodCounter(path, "unary") for path in UNARY_BY_PATH}
    for path, method in STREAMED.items():
        counters[path] = MethodCounter(
            path, "server_stream" if method.takes_one else "bidi_stream"
        )
    if are_timed:
        for counter in counters.values():
            counter.handling = Histogram(CALL_BUCKETS_S)
    return counters
