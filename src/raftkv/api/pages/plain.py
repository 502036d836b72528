"""Routing of plain HTTP: ``/health``, ``/version``, ``/metrics`` and others."""

from __future__ import annotations

import json
import posixpath
import re
from typing import Final
from urllib.parse import quote

from etcdwire.data_classes import changeable
from raftkv.api.gateway import Gateway
from raftkv.api.measures import metrics
from raftkv.api.measures.metrics import MetricSources
from raftkv.api.pages import dashboard
from raftkv.api.pages.dashboard import Dashboard
from raftkv.api.pages.health import HealthChecks
from raftkv.api.pages.http import JSON, HttpReply, HttpRequest, method_not_allowed, not_found
from raftkv.api.services import BY_GATEWAY
from raftkv.api.settings import ApiSettings
from raftkv.api.v2.router import V2Router
from raftkv.api.versions import API_VERSION, CLUSTER_VERSION, STORAGE_VERSION
from raftkv.values import ClusterId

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


@changeable
class HttpRouter:
    """Routes the plain HTTP requests of the client, metrics and peer ports."""

    v2: V2Router
    gateway: Gateway
    dashboard: Dashboard
    health: HealthChecks
    metric_sources: MetricSources
    settings: ApiSettings
    cluster_id: ClusterId

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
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
            if self.settings.enable_v2 and self.v2.handle(request, reply):
                return
        elif path in BY_GATEWAY:
            if self.settings.enable_gateway:
                self.gateway.handle(request, reply)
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
            self.dashboard.handle(request, reply)
            return
        else:
            self.handle_metrics_plane(request, reply)
            return
        not_found(reply)

    def handle_metrics_plane(self, request: HttpRequest, reply: HttpReply) -> None:
        """Serve the health checks and ``/metrics``."""
        if request.path == "/health":
            if request.method in ("GET", "HEAD"):
                self.health.check_health(request, reply)
            else:
                method_not_allowed(reply, "GET")
        elif request.path == "/metrics":
            body = metrics.render(self.metric_sources)
            reply.respond(200, ((b"Content-Type", metrics.CONTENT_TYPE),), body)
        elif not (
            request.path.startswith(("/livez", "/readyz")) and self.health.probe(request, reply)
        ):
            not_found(reply)

    def handle_peer_plane(self, request: HttpRequest, reply: HttpReply) -> None:
        """Serve what joining members and proxies ask on the peer port."""
        if request.path == "/members":
            reply.respond(
                200,
                (JSON, (b"X-Etcd-Cluster-Id", b"%x" % self.cluster_id)),
                self.v2.members.encode_peer_members(),
            )
        elif request.path == "/version":
            reply.respond(200, (JSON,), _VERSION)
        else:
            not_found(reply)
