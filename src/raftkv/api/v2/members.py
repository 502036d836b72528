"""``/v2/members`` and ``/v2/machines``."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from etcdwire.errors import (
    MEMBER_EXISTS,
    MEMBER_NOT_FOUND,
    PEER_URL_EXISTS,
    ApiError,
)
from raftkv.api.host import Host
from raftkv.api.pages.http import JSON, NO_SNIFF, TEXT, HttpReply, HttpRequest, method_not_allowed
from raftkv.api.v2 import access as v2_access
from raftkv.api.v3.cluster import (
    addition,
    check_quorum_after_remove,
    known_members,
)
from raftkv.api.waiters import OnReady, error_of
from raftkv.member_ids import parse_peer_urls
from raftkv.replica.effects import Rejected
from raftkv.values import Member, MemberId, MembershipChange, MembershipChangeKind

PREFIX: Final = "/v2/members"
_ID: Final = re.compile("0*[0-9A-Fa-f]{1,16}")


def member_json(member: Member) -> dict[str, Any]:
    """One member in v2's form; learners are not known to v2, so nothing marks them."""
    return {
        "id": f"{member.member_id:x}",
        "name": member.name,
        "peerURLs": list(member.peer_urls),
        "clientURLs": list(member.client_urls),
    }


def encode_members(host: Host) -> bytes:
    """The list of all members."""
    members = [member_json(member) for member in known_members(host)]
    return _dump({"members": members})


def encode_peer_members(host: Host) -> bytes:
    """The list as the peer port gives it to joining members and proxies: ids are numbers.

    A leader adds how far each follower acknowledged its log: a disk that holds less is an old one.
    A member adds that its own disk is full: the leader of a standby asks for that.
    """
    progress = host.progress()
    rows: list[dict[str, Any]] = []
    for _, member in sorted(host.membership.members.items()):
        row: dict[str, Any] = {"id": member.member_id, "peerURLs": list(member.peer_urls)}
        if member.is_learner:
            row["isLearner"] = True
        if member.name:
            row["name"] = member.name
        if member.client_urls:
            row["clientURLs"] = list(member.client_urls)
        if member.member_id in progress:
            row["matchIndex"] = progress[member.member_id].match
        if member.member_id == host.member_id and host.probe_full_disk():
            row["isDiskFull"] = True
        rows.append(row)
    return json.dumps(rows, separators=(",", ":")).encode() + b"\n"


def machines(host: Host, request: HttpRequest, reply: HttpReply) -> None:
    """All client URLs on one line."""
    if request.method not in ("GET", "HEAD"):
        method_not_allowed(reply, "GET,HEAD")
        return
    urls = [url for member in known_members(host) for url in member.client_urls]
    reply.respond(200, (TEXT,), ", ".join(urls).encode())


def handle(host: Host, request: HttpRequest, reply: HttpReply) -> None:
    """Serve one request under ``/v2/members``."""
    rest = request.path[len(PREFIX) :].removeprefix("/")
    if request.method == "GET":
        _get(host, rest, reply)
    elif request.method == "POST":
        _add(host, request, reply)
    elif request.method not in ("PUT", "DELETE"):
        method_not_allowed(reply, "GET,POST,DELETE,PUT")
    elif not rest:
        headers = (_cluster_header(host), TEXT, NO_SNIFF)
        reply.respond(405, headers, b"Method Not Allowed\n")
    elif request.method == "PUT":
        _update(host, rest, request, reply)
    else:
        _remove(host, rest, request, reply)


def _get(host: Host, rest: str, reply: HttpReply) -> None:
    if not rest:
        _respond(host, reply, 200, encode_members(host))
        return
    if rest == "leader":
        leader = next((m for m in known_members(host) if m.member_id == host.leader_id), None)
        if leader is None:
            _error(host, reply, 503, "During election")
        else:
            _respond(host, reply, 200, _dump(member_json(leader)))
        return
    _error(host, reply, 404, "Not found")


def _read_urls(host: Host, request: HttpRequest, reply: HttpReply) -> tuple[str, ...] | None:
    """The peer URLs that a request names; None when it was answered, because it names none."""
    kind = request.headers.get(b"content-type", b"").decode("latin-1")
    if ";" in kind:
        kind = kind.partition(";")[0].lower().strip()
    if kind != "application/json":
        _error(host, reply, 415, f"Bad Content-Type {kind}, accept application/json")
        return None
    try:
        return _parse_urls(request.body)
    except (ValueError, RecursionError) as error:
        _error(host, reply, 400, str(error))
        return None


def _parse_urls(body: bytes) -> tuple[str, ...]:
    data = json.loads(body)
    fields = {} if data is None else data
    if isinstance(fields, dict):
        urls = {name.lower(): value for name, value in fields.items()}.get("peerurls") or []
        if isinstance(urls, list) and all(isinstance(url, str) for url in urls):
            return parse_peer_urls(urls)
    raise ValueError('the body must be {"peerURLs": ["http://HOST:PORT"]}')


def _add(host: Host, request: HttpRequest, reply: HttpReply) -> None:
    urls = _read_urls(host, request, reply)
    if urls is None:
        return
    try:
        change = addition(host, urls, is_learner=False)
    except ApiError as error:
        _error(host, reply, 500, str(error))
        return
    _change(
        host,
        request,
        reply,
        change,
        lambda: _respond(host, reply, 201, _dump(member_json(change.member))),
    )


def _update(host: Host, rest: str, request: HttpRequest, reply: HttpReply) -> None:
    member_id = _read_id(host, rest, reply)
    urls = None if member_id is None else _read_urls(host, request, reply)
    if member_id is None or urls is None or not _is_known(host, member_id, reply):
        return
    change = MembershipChange(
        MembershipChangeKind.UPDATE_PEER_URLS, Member(member_id, peer_urls=urls)
    )
    _change(host, request, reply, change, lambda: _respond(host, reply, 204, b""))


def _remove(host: Host, rest: str, request: HttpRequest, reply: HttpReply) -> None:
    member_id = _read_id(host, rest, reply)
    if member_id is None or not _is_known(host, member_id, reply):
        return
    try:
        check_quorum_after_remove(host, member_id)
    except ApiError as error:
        _error(host, reply, 500, str(error))
        return
    change = MembershipChange(MembershipChangeKind.REMOVE, Member(member_id))
    _change(host, request, reply, change, lambda: _respond(host, reply, 204, b""))


def _read_id(host: Host, text: str, reply: HttpReply) -> MemberId | None:
    """The member that a path names; None when it was answered, because it names none."""
    if _ID.fullmatch(text) is None:
        _error(host, reply, 404, f"No such member: {text}")
        return None
    return MemberId(int(text, 16))


def _is_known(host: Host, member_id: MemberId, reply: HttpReply) -> bool:
    """Whether there is such a member; answered when there is not."""
    if member_id in host.membership.members:
        return True
    if member_id in host.membership.removed:
        _error(host, reply, 410, f"Member permanently removed: {member_id:x}")
    else:
        _error(host, reply, 404, f"No such member: {member_id:x}")
    return False


def _change(
    host: Host,
    request: HttpRequest,
    reply: HttpReply,
    change: MembershipChange,
    done: Callable[[], None],
) -> None:
    """Also while auth is off here: this member may lag behind its beginning."""
    rejected = partial(_reject, host, reply)
    propose = partial(host.change_membership, change, OnReady(done, rejected))
    v2_access.read_barrier(host, request, reply, handle, OnReady(propose, rejected))


def _reject(host: Host, reply: HttpReply, rejection: Rejected) -> None:
    error = error_of(rejection)
    if error in (PEER_URL_EXISTS, MEMBER_EXISTS):
        _error(host, reply, 409, "membership: peerURL exists")
    elif error == MEMBER_NOT_FOUND:
        _error(host, reply, 404, str(error))
    else:
        _error(host, reply, 500, str(error))


def _cluster_header(host: Host) -> tuple[bytes, bytes]:
    return b"X-Etcd-Cluster-Id", b"%x" % host.cluster_id


def _respond(host: Host, reply: HttpReply, status: int, body: bytes) -> None:
    headers = (_cluster_header(host),)
    reply.respond(status, (JSON, *headers) if body else headers, body)


def _error(host: Host, reply: HttpReply, status: int, message: str) -> None:
    _respond(host, reply, status, _dump({"message": message})[:-1])


def _dump(data: dict[str, Any]) -> bytes:
    return json.dumps(data, separators=(",", ":")).encode() + b"\n"
