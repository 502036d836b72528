"""Every v3 method: its paths, messages, handler, permission and read barrier.

``dispatch`` serves this table over gRPC and JSON. Any method fails without a leader if its client
asks for that (``hasleader``).
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, Final

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire import messages_lock as ml
from etcdwire.changes.times import TIMES_PATH, TimesRequest, TimesResponse
from etcdwire.own_services import standby as ms
from etcdwire.own_services import usage as mu
from etcdwire.own_services.audit import AUDIT_PATH, AuditRequest, AuditResponse
from etcdwire.own_services.samples import SAMPLES_PATH, SamplesRequest, SamplesResponse
from etcdwire.protobuf import Message
from raftkv.api.access import Caller, Level
from raftkv.api.calls import OutStream, StreamHandler
from raftkv.api.measures.counters import CALL_BUCKETS_S, Histogram, MethodCounter
from raftkv.api.v3 import health as grpc_health
from raftkv.api.v3.auth import AuthService
from raftkv.api.v3.cluster import ClusterService
from raftkv.api.v3.kv import KVService
from raftkv.api.v3.lease import KeepAliveStream, LeaseService
from raftkv.api.v3.lock import LockService, ObserveStream
from raftkv.api.v3.maintenance import MaintenanceService
from raftkv.api.v3.snapshot import SnapshotStream
from raftkv.api.v3.standby import StandbyService
from raftkv.api.v3.usage import UsageService
from raftkv.api.v3.watch import WatchStream
from raftkv.auth.state import AuthOp


class Barrier(enum.Enum):
    """What a method waits for before its handler runs."""

    NONE = enum.auto()
    """Nothing: it goes through the log, reads local state, or decides by its request."""
    STATE = enum.auto()
    """The member has applied all that was committed when the call arrived."""
    KEYS = enum.auto()
    """The same, and this cluster has the latest keys: it neither awaits a copy nor has retired."""


@dataclass(frozen=True)
class _Method:
    path: bytes
    request: type[Message]
    response: type[Message]

    @cached_property
    def service(self) -> str:
        return self.path.split(b"/")[1].decode()


@dataclass(frozen=True)
class Unary(_Method):
    """One unary method."""

    handler: Callable[..., None]
    """Takes the service, a ``Call`` and its message; it may raise."""
    gateway: str
    """Path behind ``/v3``; empty for what the gateway of etcd does not serve either."""
    level: Level = Level.USER
    """What it asks of its caller while auth is on; the handler checks rights on keys."""
    barrier: Barrier = Barrier.NONE
    takes_batch: bool = False
    """Whether the handler takes the service, a ``Batch`` and a ``Refuse`` instead."""


@dataclass(frozen=True)
class Streamed(_Method):
    """One streaming method; see ``Unary``."""

    open: Callable[[Any, OutStream, Caller], StreamHandler]
    gateway: str
    level: Level | None
    """Checked before each request. None if the handler checks the caller together with the keys
    that a request names: a refused watch, for one, leaves its stream open."""
    takes_one: bool = True
    """Whether only the server streams."""
    is_endless: bool = False
    """Whether it runs until the client leaves."""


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
RANGE_STREAM_PATH: Final = _KV + b"RangeStream"

# fmt: off
UNARY: Final = (
    Unary(_KV + b"Put", m.PutRequest, m.PutResponse,
          KVService.put, "/kv/put", takes_batch=True),
    Unary(RANGE_PATH, m.RangeRequest, m.RangeResponse,
          KVService.range, "/kv/range", takes_batch=True),
    Unary(_KV + b"DeleteRange", m.DeleteRangeRequest, m.DeleteRangeResponse,
          KVService.delete_range, "/kv/deleterange", takes_batch=True),
    Unary(_KV + b"Txn", m.TxnRequest, m.TxnResponse,
          KVService.txn, "/kv/txn", takes_batch=True),
    Unary(_KV + b"Compact", m.CompactionRequest, m.CompactionResponse,
          KVService.compact, "/kv/compaction"),

    Unary(_CLUSTER + b"MemberList", m.MemberListRequest, m.MemberListResponse,
          ClusterService.member_list, "/cluster/member/list"),
    Unary(_CLUSTER + b"MemberAdd", m.MemberAddRequest, m.MemberAddResponse,
          ClusterService.member_add, "/cluster/member/add", _ROOT),
    Unary(_CLUSTER + b"MemberPromote", m.MemberPromoteRequest, m.MemberPromoteResponse,
          ClusterService.member_promote, "/cluster/member/promote", _ROOT),
    Unary(_CLUSTER + b"MemberRemove", m.MemberRemoveRequest, m.MemberRemoveResponse,
          ClusterService.member_remove, "/cluster/member/remove", _ROOT),
    Unary(_CLUSTER + b"MemberUpdate", m.MemberUpdateRequest, m.MemberUpdateResponse,
          ClusterService.member_update, "/cluster/member/update", _ROOT),

    Unary(_MAINTENANCE + b"Status", m.StatusRequest, m.StatusResponse,
          MaintenanceService.status, "/maintenance/status", _OPEN),
    Unary(_MAINTENANCE + b"Alarm", m.AlarmRequest, m.AlarmResponse,
          MaintenanceService.alarm, "/maintenance/alarm"),
    Unary(_MAINTENANCE + b"MoveLeader", m.MoveLeaderRequest, m.MoveLeaderResponse,
          MaintenanceService.move_leader, "/maintenance/transfer-leadership", _ROOT),

    Unary(_LEASE + b"LeaseGrant", m.LeaseGrantRequest, m.LeaseGrantResponse,
          LeaseService.grant, "/lease/grant"),
    Unary(_LEASE + b"LeaseRevoke", m.LeaseRevokeRequest, m.LeaseRevokeResponse,
          LeaseService.revoke, "/lease/revoke"),
    Unary(_LEASE + b"LeaseTimeToLive", m.LeaseTimeToLiveRequest, m.LeaseTimeToLiveResponse,
          LeaseService.time_to_live, "/lease/timetolive", _USER, _KEYS),
    Unary(_LEASE + b"LeaseLeases", m.LeaseLeasesRequest, m.LeaseLeasesResponse,
          LeaseService.leases, "/lease/leases", _USER, _KEYS),

    Unary(_LOCK + b"Lock", ml.LockRequest, ml.LockResponse, LockService.lock, "/lock/lock"),
    Unary(_LOCK + b"Unlock", ml.UnlockRequest, ml.UnlockResponse,
          LockService.unlock, "/lock/unlock"),
    Unary(_ELECTION + b"Campaign", ml.CampaignRequest, ml.CampaignResponse,
          LockService.campaign, "/election/campaign"),
    Unary(_ELECTION + b"Proclaim", ml.ProclaimRequest, ml.ProclaimResponse,
          LockService.proclaim, "/election/proclaim"),
    Unary(_ELECTION + b"Leader", ml.LeaderRequest, ml.LeaderResponse,
          LockService.leader, "/election/leader", _USER, _KEYS),
    Unary(_ELECTION + b"Resign", ml.ResignRequest, ml.ResignResponse,
          LockService.resign, "/election/resign"),

    Unary(_MAINTENANCE + b"HashKV", m.HashKVRequest, m.HashKVResponse,
          MaintenanceService.hash_kv, "/maintenance/hashkv", _ROOT),
    Unary(_MAINTENANCE + b"Hash", m.HashRequest, m.HashResponse,
          MaintenanceService.hash, "/maintenance/hash", _ROOT),
    Unary(_MAINTENANCE + b"Downgrade", m.DowngradeRequest, m.DowngradeResponse,
          MaintenanceService.downgrade, "/maintenance/downgrade", _ROOT),
    Unary(_MAINTENANCE + b"Defragment", m.DefragmentRequest, m.DefragmentResponse,
          MaintenanceService.defragment, "/maintenance/defragment", _ROOT),

    Unary(mu.USAGE_PATH, mu.UsageRequest, mu.UsageResponse, UsageService.keys, "/usage/keys"),
    Unary(AUDIT_PATH, AuditRequest, AuditResponse, UsageService.audit_log, "/usage/audit", _ROOT),
    Unary(TIMES_PATH, TimesRequest, TimesResponse, UsageService.times, "/usage/times"),
    Unary(SAMPLES_PATH, SamplesRequest, SamplesResponse,
          UsageService.samples, "/usage/samples", _ROOT),
    Unary(mu.REQUESTS_PATH, mu.RequestsRequest, mu.RequestsResponse,
          UsageService.requests, "/usage/requests", _ROOT),

    Unary(ms.SERVICE + b"StandbyStatus", ms.StandbyStatusRequest, ms.StandbyStatusResponse,
          StandbyService.status, "/standby/status", _OPEN),
    Unary(ms.SERVICE + b"Changes", ms.ChangesRequest, ms.ChangesResponse,
          StandbyService.changes, "", _ROOT),
    Unary(ms.SERVICE + b"Grants", ms.GrantsRequest, ms.GrantsResponse,
          StandbyService.grants, "", _ROOT),
    Unary(ms.SERVICE + b"Users", ms.UsersRequest, ms.UsersResponse,
          StandbyService.users, "", _ROOT, _STATE),
    Unary(ms.SERVICE + b"Promote", ms.PromoteRequest, ms.PromoteResponse,
          StandbyService.promote, "/standby/promote", _ROOT),
    Unary(ms.SERVICE + b"Rehearse", ms.RehearseRequest, ms.RehearseResponse,
          StandbyService.rehearse, "/standby/rehearse", _ROOT),
    Unary(ms.SERVICE + b"HandOver", ms.HandOverRequest, ms.HandOverResponse,
          StandbyService.hand_over, "", _ROOT),
    Unary(ms.SERVICE + b"Retire", ms.RetireRequest, ms.RetireResponse,
          StandbyService.retire, "/standby/retire", _ROOT),

    Unary(grpc_health.SERVICE + b"Check", grpc_health.HealthCheckRequest,
          grpc_health.HealthCheckResponse, grpc_health.check, "", _OPEN),

    Unary(_AUTH + b"AuthEnable", ma.Nothing, ma.HeaderOnly,
          partial(AuthService.change, op=AuthOp.ENABLE), "/auth/enable", _ROOT),
    Unary(_AUTH + b"AuthDisable", ma.Nothing, ma.HeaderOnly,
          partial(AuthService.change, op=AuthOp.DISABLE), "/auth/disable", _ROOT),
    Unary(_AUTH + b"AuthStatus", ma.Nothing, ma.AuthStatusResponse,
          AuthService.status, "/auth/status", _OPEN, _STATE),
    Unary(_AUTH + b"Authenticate", ma.AuthenticateRequest, ma.AuthenticateResponse,
          AuthService.authenticate, "/auth/authenticate", _OPEN),
    Unary(_AUTH + b"UserAdd", ma.AuthUserAddRequest, ma.HeaderOnly,
          AuthService.user_add, "/auth/user/add", _ROOT),
    Unary(_AUTH + b"UserGet", ma.AuthUserNameRequest, ma.AuthUserGetResponse,
          AuthService.user_get, "/auth/user/get", _USER, _STATE),
    Unary(_AUTH + b"UserList", ma.Nothing, ma.AuthUserListResponse,
          AuthService.user_list, "/auth/user/list", _ROOT, _STATE),
    Unary(_AUTH + b"UserDelete", ma.AuthUserNameRequest, ma.HeaderOnly,
          partial(AuthService.change, op=AuthOp.USER_DELETE), "/auth/user/delete", _ROOT),
    Unary(_AUTH + b"UserChangePassword", ma.AuthUserChangePasswordRequest, ma.HeaderOnly,
          AuthService.user_change_password, "/auth/user/changepw", _ROOT),
    Unary(_AUTH + b"UserGrantRole", ma.AuthUserGrantRoleRequest, ma.HeaderOnly,
          partial(AuthService.change, op=AuthOp.USER_GRANT_ROLE), "/auth/user/grant", _ROOT),
    Unary(_AUTH + b"UserRevokeRole", ma.AuthUserRevokeRoleRequest, ma.HeaderOnly,
          partial(AuthService.change, op=AuthOp.USER_REVOKE_ROLE), "/auth/user/revoke", _ROOT),
    Unary(_AUTH + b"RoleAdd", ma.AuthRoleAddRequest, ma.HeaderOnly,
          AuthService.role_add, "/auth/role/add", _ROOT),
    Unary(_AUTH + b"RoleGet", ma.AuthRoleRequest, ma.AuthRoleGetResponse,
          AuthService.role_get, "/auth/role/get", _USER, _STATE),
    Unary(_AUTH + b"RoleList", ma.Nothing, ma.AuthRoleListResponse,
          AuthService.role_list, "/auth/role/list", _ROOT, _STATE),
    Unary(_AUTH + b"RoleDelete", ma.AuthRoleRequest, ma.HeaderOnly,
          partial(AuthService.change, op=AuthOp.ROLE_DELETE), "/auth/role/delete", _ROOT),
    Unary(_AUTH + b"RoleGrantPermission", ma.AuthRoleGrantPermissionRequest, ma.HeaderOnly,
          AuthService.role_grant_permission, "/auth/role/grant", _ROOT),
    Unary(_AUTH + b"RoleRevokePermission", ma.AuthRoleRevokePermissionRequest, ma.HeaderOnly,
          partial(AuthService.change, op=AuthOp.ROLE_REVOKE_PERMISSION),
          "/auth/role/revoke", _ROOT),
)
_STREAMED: Final = (
    Streamed(b"/etcdserverpb.Watch/Watch", m.WatchRequest, m.WatchResponse,
             WatchStream, "/watch", None, takes_one=False, is_endless=True),
    Streamed(_LEASE + b"LeaseKeepAlive", m.LeaseKeepAliveRequest, m.LeaseKeepAliveResponse,
             KeepAliveStream, "/lease/keepalive", None, takes_one=False),
    Streamed(_MAINTENANCE + b"Snapshot", m.SnapshotRequest, m.SnapshotResponse,
             SnapshotStream, "/maintenance/snapshot", _ROOT),
    Streamed(RANGE_STREAM_PATH, m.RangeRequest, m.RangeStreamResponse,
             KVService.range_stream, "", None),
    Streamed(_ELECTION + b"Observe", ml.LeaderRequest, ml.LeaderResponse,
             ObserveStream, "/election/observe", _USER, is_endless=True),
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
