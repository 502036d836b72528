"""Routing of plain HTTP: ``/health``, ``/version``, ``/metrics`` and others."""

from __future__ import annotations

import json
import posixpath
import re
from typing import Final
from urllib.parse import parse_qsl, quote

from etcdwire.messages import AlarmType
from raftkv.api import gateway
from raftkv.api.admission import Mode
from raftkv.api.audit.calls import audit_reply
from raftkv.api.host import Host
from raftkv.api.measures import metrics
from raftkv.api.measures.counters import Metrics
from raftkv.api.pages import dashboard
from raftkv.api.pages.http import (
    JSON,
    NO_SNIFF,
    TEXT,
    HttpReply,
    HttpRequest,
    method_not_allowed,
    not_found,
)
from raftkv.api.services import BY_GATEWAY
from raftkv.api.v2 import access as v2_access
from raftkv.api.v2 import auth as v2_auth
from raftkv.api.v2 import keys as v2_keys
from raftkv.api.v2 import members as v2_members
from raftkv.api.v2 import stats as v2_stats
from raftkv.api.versions import API_VERSION, CLUSTER_VERSION, STORAGE_VERSION
from raftkv.replica.effects import Rejected
from raftkv.replica.state.standby import describe
from raftkv.values import NO_MEMBER

_VERSIONS: Final = {
    "etcdserver": API_VERSION,
    "etcdcluster": CLUSTER_VERSION,
    "storage": STORAGE_VERSION,
}
_VERSION: Final = json.dumps(_VERSIONS, separators=(",", ":")).encode()


_UNCLEAN: Final = re.compile(r"//|/\.\.?(/|\Z)")


def _clean(path: str) -> str:
    """The path without empty and dotted parts, as Go's server redirects to it."""
    return posixpath.normpath(path) + ("/" if path.endswith("/") else "")


def handle(host: Host, request: HttpRequest, reply: HttpReply) -> None:
    """Serve one plain request on the client plane."""
    path = request.path
    if request.method == "OPTIONS":
        reply.respond(200, (), b"")  # HAProxy's default health check
        return
    if ("/." in path or "//" in path) and _UNCLEAN.search(path):
        location = quote(_clean(path), errors="surrogateescape") + (
            f"?{request.query}" if request.query else ""
        )
        reply.respond(301, ((b"Location", location.encode("latin-1")),), b"")
        return
    if path.startswith("/v2/"):
        if host.enable_v2 and handle_v2(host, request, reply):
            return
    elif path in BY_GATEWAY:
        if host.enable_gateway:
            gateway.handle(host, request, reply)
            return
    elif path == "/version":
        if request.method == "GET":
            reply.respond(200, (JSON,), _VERSION)
        else:
            method_not_allowed(reply, "GET")
        return
    elif path == "/" and b"text/html" in request.headers.get(b"accept", b""):  # a browser
        reply.respond(302, ((b"Location", dashboard.PREFIX.encode()),), b"")
        return
    elif path.startswith(dashboard.PREFIX):
        dashboard.handle(host, request, reply)
        return
    elif handle_metrics_plane(host, request, reply):
        return
    not_found(reply)


def handle_metrics_plane(host: Host, request: HttpRequest, reply: HttpReply) -> bool:
    """Serve ``/health`` and ``/metrics``; whether the path was one of them."""
    if request.path == "/health":
        if request.method not in ("GET", "HEAD"):
            method_not_allowed(reply, "GET")
        else:
            _health(host, request, reply)
        return True
    if request.path.startswith(("/livez", "/readyz")):
        return _probe(host, request, reply)
    if request.path == "/metrics":
        body = metrics.render(host)
        reply.respond(200, ((b"Content-Type", metrics.CONTENT_TYPE),), body)
        return True
    return False


def _probe(host: Host, request: HttpRequest, reply: HttpReply) -> bool:
    """Serve ``/livez`` and ``/readyz`` as etcd does; whether the path is known.

    Alive is who answers: the loop turns. An alarm, a lost quorum or a long replay is no reason to
    be restarted. Ready is who votes, can serve a read through a quorum and holds no damaged data.
    """
    _, name, *check = request.path.split("/")
    checks = _PROBES.get(name, ())
    if check:
        checks = tuple(found for found in checks if [found] == check)
    if not checks:
        return False
    fields = parse_qsl(request.query, keep_blank_values=True)
    if not check:
        checks = tuple(found for found in checks if ("exclude", found) not in fields)
    answer = _ProbeAnswer(host, reply, checks, is_verbose="verbose" in dict(fields))
    if "linearizable_read" in checks and host.leader_id != NO_MEMBER:
        host.read(answer)
    else:
        answer.respond(can_read="linearizable_read" not in checks)
    return True


_PROBES: Final = {
    "livez": ("serializable_read",),
    "readyz": ("data_corruption", "serializable_read", "linearizable_read", "non_learner"),
}


class _ProbeAnswer:
    """One probe under way (``waiters``)."""

    __slots__ = ("_checks", "_host", "_is_verbose", "_reply")

    def __init__(
        self, host: Host, reply: HttpReply, checks: tuple[str, ...], *, is_verbose: bool
    ) -> None:
        self._host = host
        self._reply = reply
        self._checks = checks
        self._is_verbose = is_verbose

    def ready(self) -> None:
        """A quorum answered."""
        self.respond(can_read=True)

    def rejected(self, rejection: Rejected) -> None:
        """It did not."""
        del rejection
        self.respond(can_read=False)

    def respond(self, *, can_read: bool) -> None:
        """Answer with each check's outcome when asked for, or when one failed."""
        failures = {}
        if not can_read:
            failures["linearizable_read"] = "no leader, or no quorum in time"
        if self._host.machine.kv.refusal is not None:
            failures["linearizable_read"] = self._host.machine.kv.refusal.message
        if self._host.machine.alarms.is_corrupt:
            failures["data_corruption"] = "alarm activated: CORRUPT"
        if self._host.replica.is_learner:
            failures["non_learner"] = "not supported for learner"
        lines = [
            f"[-]{name} failed: {failures[name]}" if name in failures else f"[+]{name} ok"
            for name in self._checks
        ]
        is_ok = not any(name in failures for name in self._checks)
        text = "ok\n"
        if self._is_verbose or not is_ok:
            text = "\n".join([*lines, "ok" if is_ok else "not ok"]) + "\n"
        self._reply.respond(200 if is_ok else 503, (TEXT, NO_SNIFF), text.encode())


def handle_peer_plane(host: Host, request: HttpRequest, reply: HttpReply) -> None:
    """Serve what joining members and proxies ask on the peer port."""
    if request.path == "/members":
        reply.respond(
            200,
            (JSON, (b"X-Etcd-Cluster-Id", b"%x" % host.cluster_id)),
            v2_members.encode_peer_members(host),
        )
    elif request.path == "/version":
        reply.respond(200, (JSON,), _VERSION)
    else:
        not_found(reply)


def handle_v2(host: Host, request: HttpRequest, reply: HttpReply) -> bool:
    """Serve a request under ``/v2/``; whether the path is known."""
    if request.path == "/v2" or not request.path.startswith(_V2_PATHS):
        return False
    if host.audit is not None:
        reply = audit_reply(host, request, reply)
    if host.machine.auth.enabled or host.machine.v2_auth.enabled:
        v2_access.admit(host, request, reply, lambda: _route_v2(host, request, reply))
    else:
        _route_v2(host, request, reply)
    return True


_V2_PATHS: Final = (
    v2_keys.PREFIX,
    v2_members.PREFIX,
    "/v2/machines",
    v2_stats.PREFIX,
    v2_auth.PREFIX,
)


_V2_KEYS: Final = v2_keys.PREFIX + "/"


def _route_v2(host: Host, request: HttpRequest, reply: HttpReply) -> None:
    path = request.path
    if path.startswith(_V2_KEYS) or path == v2_keys.PREFIX:
        v2_keys.handle(host, request, reply)
    elif path == v2_members.PREFIX or path.startswith(v2_members.PREFIX + "/"):
        v2_members.handle(host, request, reply)
    elif path == "/v2/machines":
        v2_members.machines(host, request, reply)
    elif v2_auth.is_auth_path(path):
        v2_auth.handle(host, request, reply)
    elif v2_stats.is_stats_path(path):
        v2_stats.handle(host, request, reply)
    else:
        not_found(reply)


class _HealthWaiter:
    """An answer to ``/health``, which a linearizable read proves, as in etcd."""

    __slots__ = ("_metrics", "_part", "_reply")

    def __init__(self, metrics: Metrics, reply: HttpReply, part: str) -> None:
        """``part``: of a standby, what it is."""
        self._metrics = metrics
        self._reply = reply
        self._part = part

    def ready(self) -> None:
        """Healthy: a quorum answered."""
        self._metrics.health_success += 1
        part = ((b"X-Raftkv-Part", self._part.encode()),) if self._part else ()
        self._reply.respond(200, (TEXT, *part), b'{"health":"true"}')  # scripts compare it

    def rejected(self, rejection: Rejected) -> None:
        """No quorum answered."""
        del rejection
        self.fail()

    def fail(self) -> None:
        """Not healthy."""
        self._metrics.health_failures += 1
        self._reply.respond(503, (TEXT,), b'{"health":"false"}')


def _health(host: Host, request: HttpRequest, reply: HttpReply) -> None:
    """As in etcd an alarm is unhealthy, unless ``?exclude=NOSPACE`` says otherwise.

    A member that is above its quota refuses writes a moment before its alarm is raised.

    ``?serializable=true`` asks about this member alone, not whether it has a quorum.
    """
    asked = parse_qsl(request.query)
    alarms = {AlarmType(kind).name for _, kind in host.machine.alarms.active if kind in (1, 2)}
    if Mode.OVER_QUOTA in host.mode:
        alarms.add(AlarmType.NOSPACE.name)
    alarms -= {value for name, value in asked if name == "exclude"}
    is_alone = next((value for name, value in asked if name == "serializable"), "") == "true"
    answer = _HealthWaiter(host.metrics, reply, describe(host.standby))
    if alarms or (host.leader_id == NO_MEMBER and not is_alone):
        answer.fail()
    elif is_alone:
        answer.ready()
    else:
        host.read(answer)
