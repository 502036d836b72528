"""``/dashboard``: a page about this member and its cluster, and a browser of keys.

The page holds no secret and is served to everybody who may connect. What it shows comes from
``/dashboard/state``, which asks for a user while auth is on, and from the same v3 and v2 paths that
every client uses, with the rights of its user: by certificate, or by name and password.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from etcdwire.data_classes import changeable
from etcdwire.errors import HTTP_STATUS, ApiError
from etcdwire.messages import AlarmType
from raftkv.api.access import Authorizer, Caller, Level, caller_of
from raftkv.api.interfaces import Backend, Consensus, PeerHealth, Samples
from raftkv.api.measures.counters import Metrics
from raftkv.api.pages.activity import describe_samples
from raftkv.api.pages.http import (
    JSON,
    NO_SNIFF,
    HttpReply,
    HttpRequest,
    method_not_allowed,
    not_found,
)
from raftkv.api.pages.revision_times import find_time
from raftkv.api.scheduler import Scheduler
from raftkv.api.settings import ApiSettings
from raftkv.api.versions import API_VERSION, PROGRAM_VERSION
from raftkv.replica.state import standby
from raftkv.replica.state.local import LocalState
from raftkv.replica.state.replicated import ReplicatedState

PREFIX: Final = "/dashboard"
STATE: Final = f"{PREFIX}/state"
HISTORY: Final = re.compile(f"{PREFIX}/history/([0-9]{{1,5}})")
"""Charts of so many seconds until now."""
TIMES: Final = re.compile(f"{PREFIX}/times/[0-9]{{1,19}}(,[0-9]{{1,19}}){{0,99}}")
"""When these revisions were written."""
HISTORY_MAX_S: Final = 86_400
_WEB: Final = Path(__file__).with_name("web")
_SCRIPT: Final = b"text/javascript; charset=utf-8"
_FILES: Final = {
    PREFIX: ("index.html", b"text/html; charset=utf-8"),
    f"{PREFIX}/": ("index.html", b"text/html; charset=utf-8"),
    f"{PREFIX}/style.css": ("style.css", b"text/css; charset=utf-8"),
    **{f"{PREFIX}/{path.name}": (path.name, _SCRIPT) for path in sorted(_WEB.glob("*.js"))},
}
_POLICY: Final = (
    b"default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; connect-src 'self'; "
    b"base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
)


@changeable
class Dashboard:
    """Serves the page and its data."""

    consensus: Consensus
    state: ReplicatedState
    local: LocalState
    metrics: Metrics
    backend: Backend
    peers: PeerHealth
    authorizer: Authorizer
    scheduler: Scheduler
    samples: Samples | None
    settings: ApiSettings

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
        """Serve one request below ``/dashboard``."""
        if request.method not in ("GET", "HEAD"):
            method_not_allowed(reply, "GET,HEAD")
        elif (respond := self._find_responder(request.path)) is not None:
            caller = caller_of(request.headers, request.common_name)
            self.authorizer.admit(
                caller,
                Level.USER,
                lambda: respond(request, caller, reply),
                lambda error: _refuse(reply, error),
            )
        elif request.path in _FILES:
            name, kind = _FILES[request.path]
            body = (_WEB / name).read_bytes()
            headers = (
                (b"Content-Type", kind),
                (b"Content-Security-Policy", _POLICY),
                (b"Referrer-Policy", b"no-referrer"),
                (b"Cache-Control", b"no-cache"),
                NO_SNIFF,
            )
            reply.respond(200, headers, body)
        else:
            not_found(reply)

    def _find_responder(
        self, path: str
    ) -> Callable[[HttpRequest, Caller, HttpReply], None] | None:
        if path == STATE:
            return self._respond_state
        if HISTORY.fullmatch(path):
            return self._respond_history
        return self._respond_times if TIMES.fullmatch(path) else None

    def _respond_state(self, request: HttpRequest, caller: Caller, reply: HttpReply) -> None:
        del request
        user = self.authorizer.identify(caller).name if self.state.auth.enabled else ""
        _respond(reply, {**self.describe(), "user": user, "hasToken": bool(caller.token)})

    def _respond_history(self, request: HttpRequest, caller: Caller, reply: HttpReply) -> None:
        """From the samples that this member keeps."""
        del caller
        seconds = min(max(int(request.path.rpartition("/")[2]), 60), HISTORY_MAX_S)
        until_s = int(time.time())
        first_s = until_s - seconds
        kept, traffic = self.samples, self.metrics.traffic.describe(seconds)

        def read() -> dict[str, Any]:
            samples = kept.read(first_s * 1000, until_s * 1000) if kept is not None else []
            return {"now": until_s, **traffic, **describe_samples(samples, first_s, seconds)}

        self.scheduler.samples_thread.submit(read, lambda found: _respond(reply, found))

    def _respond_times(self, request: HttpRequest, caller: Caller, reply: HttpReply) -> None:
        del caller
        revisions = request.path.rpartition("/")[2].split(",")
        read_slots = self.samples.read_times_later() if self.samples is not None else bytes

        def read() -> dict[str, Any]:
            slots = read_slots()
            return {revision: find_time(slots, int(revision)) for revision in revisions}

        self.scheduler.samples_thread.submit(read, lambda found: _respond(reply, found))

    def describe(self) -> dict[str, Any]:
        """This member's state as the page wants it; times in milliseconds, sizes in bytes."""
        metrics, state = self.metrics, self.state
        progress = self.consensus.status.progress()
        members = []
        for member_id, member in sorted(
            self.consensus.membership.members.items(), key=lambda i: i[1].name
        ):
            row: dict[str, Any] = {
                "id": f"{member_id:x}",
                "name": member.name,
                "isLearner": member.is_learner,
                "clientURLs": list(member.client_urls),
                "trouble": ""
                if member_id == self.consensus.member_id
                else self.peers.trouble(member_id),
                "silentSince": metrics.activity.silent_since.get(member_id, 0),
            }
            if member_id == self.consensus.member_id:
                row["version"] = PROGRAM_VERSION
            elif member_id in metrics.peers:
                row["version"] = metrics.peers[member_id].version
            if member_id in progress:
                row["match"] = progress[member_id].match
            members.append(row)
        return {
            "now": round(time.time(), 3),
            "version": PROGRAM_VERSION,
            "api": API_VERSION,
            "name": self.settings.name,
            "id": f"{self.consensus.member_id:x}",
            "cluster": f"{self.consensus.cluster_id:x}",
            "isLeader": self.consensus.leader_id == self.consensus.member_id,
            "leader": f"{self.consensus.leader_id:x}",
            "term": self.consensus.term,
            "commit": self.consensus.status.commit_index,
            "applied": self.consensus.status.applied_index,
            "pending": self.consensus.status.pending_count,
            "revision": state.kv.revision,
            "keys": state.kv.index.live_count,
            "watchers": self.local.hub.watchers_count + self.local.history_v2.waiters_count,
            "leases": len(state.lessor.leases),
            "sizeBytes": self.backend.size_bytes(),
            "usedBytes": self.backend.used_bytes(),
            "quotaBytes": self.settings.limits.quota_bytes,
            "members": members,
            "part": standby.describe(state.standby),
            "isStoppedByStandby": state.alarms.is_stopped,
            "alarms": [
                {"member": f"{member_id:x}", "type": AlarmType.name_of(kind)}
                for member_id, kind in sorted(state.alarms.active)
            ],
            "minute": metrics.activity.describe() | metrics.traffic.describe(60),
        }


def _refuse(reply: HttpReply, error: ApiError) -> None:
    body = json.dumps({"message": error.message}).encode()
    reply.respond(HTTP_STATUS[error.code], (JSON,), body)


def _respond(reply: HttpReply, document: dict[str, Any]) -> None:
    body = json.dumps(document, separators=(",", ":")).encode()
    reply.respond(200, (JSON, (b"Cache-Control", b"no-store")), body)
