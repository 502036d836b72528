"""Constructs each service from the parts that it uses."""

from __future__ import annotations

from collections.abc import Callable

from etcdwire.data_classes import frozen
from raftkv.api.access import Authorizer
from raftkv.api.audit.calls import Auditor
from raftkv.api.audit.lines import AuditSink
from raftkv.api.barrier import ReadBarrier
from raftkv.api.dispatch import Dispatcher
from raftkv.api.gateway import Gateway
from raftkv.api.headers import ResponseHeaders
from raftkv.api.interfaces import (
    Admission,
    AuditSearch,
    Backend,
    Consensus,
    PeerHealth,
    QuotaUsage,
    Samples,
    StandbyControl,
)
from raftkv.api.known_passwords import KnownPasswords
from raftkv.api.logins import Logins
from raftkv.api.measures.counters import Metrics
from raftkv.api.measures.metrics import MetricSources
from raftkv.api.pages.dashboard import Dashboard
from raftkv.api.pages.health import HealthChecks
from raftkv.api.pages.plain import HttpRouter
from raftkv.api.proposer import Proposer
from raftkv.api.scheduler import Scheduler
from raftkv.api.settings import ApiSettings
from raftkv.api.v2.access import V2Access
from raftkv.api.v2.auth import V2AuthService
from raftkv.api.v2.keys import V2KeysService
from raftkv.api.v2.members import V2MembersService
from raftkv.api.v2.router import V2Router
from raftkv.api.v2.stats import V2StatsService
from raftkv.api.v3.auth import AuthService
from raftkv.api.v3.auth_changes import AuthChanges
from raftkv.api.v3.cluster import ClusterService
from raftkv.api.v3.kv import KVService
from raftkv.api.v3.large_ranges import LargeRanges
from raftkv.api.v3.lease import LeaseService
from raftkv.api.v3.lock import LockService
from raftkv.api.v3.maintenance import MaintenanceService
from raftkv.api.v3.reads import RangeReader
from raftkv.api.v3.standby import StandbyService
from raftkv.api.v3.usage import UsageService
from raftkv.api.v3.watch import WatchService
from raftkv.replica.state.machine import Machine


@frozen
class Api:
    """The entry points for transports, and what the server's own tasks need. No handler sees this."""

    dispatcher: Dispatcher
    http: HttpRouter
    barrier: ReadBarrier
    auditor: Auditor
    watch: WatchService
    lock: LockService
    standby: StandbyService


# Formatted, this would exceed the length limit: see PACKED_FUNCTIONS in tests/rules/test_tidy.py.
# fmt: off
def build_api(
    *, settings: ApiSettings, consensus: Consensus, machine: Machine, backend: Backend,
    admission: Admission, quota: QuotaUsage, standby: StandbyControl, peers: PeerHealth,
    scheduler: Scheduler, metrics: Metrics, logins: Logins, passwords: KnownPasswords,
    audit: AuditSink | None, audit_search: AuditSearch | None, samples: Samples | None,
    now_ms: Callable[[], int], new_lease_id: Callable[[], int],
) -> Api:
    limits, name, cost = settings.limits, settings.name, settings.bcrypt_cost
    state, local = machine.state, machine.local
    store, users, lessor = lambda: state.kv, lambda: state.auth, lambda: state.lessor
    tree, v2_users, alarms = lambda: state.tree, lambda: state.v2_auth, lambda: state.alarms
    headers, barrier = ResponseHeaders(consensus, store), ReadBarrier(consensus, state)
    proposer = Proposer(consensus, users, admission, barrier, headers)
    authorizer = Authorizer(consensus, users, logins, barrier, scheduler)
    auditor = Auditor(users, lessor, logins, barrier, limits, audit)

    large = LargeRanges(store, headers, scheduler)
    reader = RangeReader(consensus, store, barrier, headers, scheduler.turns, large)
    kv = KVService(local, proposer, reader, barrier, authorizer, backend, limits)
    watch = WatchService(store, local.hub, barrier, authorizer, headers, scheduler)
    lease = LeaseService(consensus, lessor, proposer, barrier, authorizer, headers, standby,
                         settings.lease_ttl_min_s, new_lease_id)
    changes = AuthChanges(proposer, scheduler)
    auth = AuthService(consensus, users, changes, barrier, headers, logins, passwords,
                       scheduler, cost)
    cluster = ClusterService(consensus, barrier, headers, peers, settings, now_ms)
    maintenance = MaintenanceService(consensus, store, alarms, backend, proposer, barrier, authorizer,
                                     headers, standby, scheduler, limits)
    lock = LockService(kv, lease, consensus, store, local.hub, barrier, authorizer, headers, scheduler, now_ms)
    standby_service = StandbyService(consensus, state, local, proposer, barrier, headers, standby,
                                     admission, scheduler, name)
    services = {
        "etcdserverpb.KV": kv,
        "etcdserverpb.Watch": watch,
        "etcdserverpb.Lease": lease,
        "etcdserverpb.Auth": auth,
        "etcdserverpb.Cluster": cluster,
        "etcdserverpb.Maintenance": maintenance,
        "v3lockpb.Lock": lock,
        "v3electionpb.Election": lock,
        "raftkv.Standby": standby_service,
        "raftkv.Usage": UsageService(store, lessor, barrier, headers, auditor, scheduler, samples, audit_search, name),
        "grpc.health.v1.Health": None,  # it has no state
    }
    dispatcher = Dispatcher(services, consensus, authorizer, auditor, barrier,
                            scheduler.turns, limits, metrics.methods)

    access = V2Access(consensus, users, v2_users, proposer, barrier, authorizer, passwords)
    v2 = V2Router(
        access, auditor,
        V2KeysService(consensus, tree, local, access, admission, now_ms),
        V2MembersService(consensus, cluster, access, backend),
        V2AuthService(consensus, v2_users, access, proposer, scheduler, cost),
        V2StatsService(consensus, local, metrics, name),
    )
    http = HttpRouter(
        v2,
        Gateway(dispatcher, scheduler, limits, local.store_host),
        Dashboard(consensus, state, local, metrics, backend, peers, authorizer, scheduler, samples, settings),
        HealthChecks(consensus, store, alarms, backend, admission, standby, metrics),
        MetricSources(metrics, consensus, state, local, machine.unflushed, backend, quota, standby, peers, watch, limits),
        settings, consensus.cluster_id,
    )
    return Api(dispatcher, http, barrier, auditor, watch, lock, standby_service)
# fmt: on
