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

from etcdwire.errors import HTTP_STATUS, ApiError
from etcdwire.messages import AlarmType
from raftkv.api.access import Caller, Level, admit, caller_of, identify
from raftkv.api.host import Host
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
from raftkv.api.versions import API_VERSION, PROGRAM_VERSION
from raftkv.replica.state import standby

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


def handle(host: Host, request: HttpRequest, reply: HttpReply) -> None:
    """Serve one request below ``/dashboard``."""
    if request.method not in ("GET", "HEAD"):
        method_not_allowed(reply, "GET,HEAD")
    elif (respond := _find_responder(request.path)) is not None:
        caller = caller_of(request.headers, request.common_name)
        admit(
            host,
            caller,
            Level.USER,
            lambda: respond(host, request, caller, reply),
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


def _find_responder(path: str) -> Callable[[Host, HttpRequest, Caller, HttpReply], None] | None:
    if path == STATE:
        return _respond_state
    if HISTORY.fullmatch(path):
        return _respond_history
    return _respond_times if TIMES.fullmatch(path) else None


def _refuse(reply: HttpReply, error: ApiError) -> None:
    body = json.dumps({"message": error.message}).encode()
    reply.respond(HTTP_STATUS[error.code], (JSON,), body)


def _respond_state(host: Host, request: HttpRequest, caller: Caller, reply: HttpReply) -> None:
    del request
    user = identify(host, caller).name if host.machine.auth.enabled else ""
    _respond(reply, {**describe(host), "user": user, "hasToken": bool(caller.token)})


def _respond_history(host: Host, request: HttpRequest, caller: Caller, reply: HttpReply) -> None:
    """From the samples that this member keeps."""
    del caller
    seconds = min(max(int(request.path.rpartition("/")[2]), 60), HISTORY_MAX_S)
    until_s = int(time.time())
    first_s = until_s - seconds
    kept, traffic = host.samples, host.metrics.traffic.describe(seconds)

    def read() -> dict[str, Any]:
        samples = kept.read(first_s * 1000, until_s * 1000) if kept is not None else []
        return {"now": until_s, **traffic, **describe_samples(samples, first_s, seconds)}

    host.read_in_background(read, lambda found: _respond(reply, found))


def _respond_times(host: Host, request: HttpRequest, caller: Caller, reply: HttpReply) -> None:
    del caller
    revisions = request.path.rpartition("/")[2].split(",")
    read_slots = host.samples.read_times_later() if host.samples is not None else bytes

    def read() -> dict[str, Any]:
        slots = read_slots()
        return {revision: find_time(slots, int(revision)) for revision in revisions}

    host.read_in_background(read, lambda found: _respond(reply, found))


def _respond(reply: HttpReply, document: dict[str, Any]) -> None:
    body = json.dumps(document, separators=(",", ":")).encode()
    reply.respond(200, (JSON, (b"Cache-Control", b"no-store")), body)


def describe(host: Host) -> dict[str, Any]:
    """This member's state as the page wants it; times in milliseconds, sizes in bytes."""
    metrics, machine = host.metrics, host.machine
    progress = host.progress()
    members = []
    for member_id, member in sorted(host.membership.members.items(), key=lambda i: i[1].name):
        row: dict[str, Any] = {
            "id": f"{member_id:x}",
            "name": member.name,
            "isLearner": member.is_learner,
            "clientURLs": list(member.client_urls),
            "trouble": "" if member_id == host.member_id else host.peer_trouble(member_id),
            "silentSince": metrics.activity.silent_since.get(member_id, 0),
        }
        if member_id == host.member_id:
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
        "name": host.name,
        "id": f"{host.member_id:x}",
        "cluster": f"{host.cluster_id:x}",
        "isLeader": host.leader_id == host.member_id,
        "leader": f"{host.leader_id:x}",
        "term": host.term,
        "commit": host.replica.commit_index,
        "applied": host.replica.applied_index,
        "pending": host.replica.pending_count,
        "revision": machine.kv.revision,
        "keys": machine.kv.index.live_count,
        "watchers": machine.hub.watchers_count + machine.history_v2.waiters_count,
        "leases": len(machine.lessor.leases),
        "sizeBytes": host.size_bytes(),
        "usedBytes": host.used_bytes(),
        "quotaBytes": host.limits.quota_bytes,
        "members": members,
        "part": standby.describe(machine.standby),
        "isStoppedByStandby": machine.alarms.is_stopped,
        "alarms": [
            {"member": f"{member_id:x}", "type": AlarmType.name_of(kind)}
            for member_id, kind in sorted(machine.alarms.active)
        ],
        "minute": metrics.activity.describe() | metrics.traffic.describe(60),
    }
