"""``/v2/members`` and ``/v2/machines``."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from etcdwire.data_classes import changeable
from etcdwire.errors import MEMBER_EXISTS, MEMBER_NOT_FOUND, PEER_URL_EXISTS, ApiError
from raftkv.api.interfaces import Backend, Consensus
from raftkv.api.pages.http import JSON, NO_SNIFF, TEXT, HttpReply, HttpRequest, method_not_allowed
from raftkv.api.v2.access import V2Access
from raftkv.api.v3.cluster import ClusterService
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


@changeable
class V2MembersService:
    """Serves the member list and its changes in v2's format."""

    consensus: Consensus
    cluster: ClusterService
    access: V2Access
    backend: Backend

    def encode_members(self) -> bytes:
        members = [member_json(member) for member in self.cluster.list_members()]
        return _dump({"members": members})

    def encode_peer_members(self) -> bytes:
        """The list as the peer port gives it to joining members and proxies: ids are numbers.

        A leader adds how far each follower acknowledged its log: a disk that holds less is an old one.
        A member adds that its own disk is full: the leader of a standby asks for that.
        """
        progress = self.consensus.status.progress()
        rows: list[dict[str, Any]] = []
        for _, member in sorted(self.consensus.membership.members.items()):
            row: dict[str, Any] = {"id": member.member_id, "peerURLs": list(member.peer_urls)}
            if member.is_learner:
                row["isLearner"] = True
            if member.name:
                row["name"] = member.name
            if member.client_urls:
                row["clientURLs"] = list(member.client_urls)
            if member.member_id in progress:
                row["matchIndex"] = progress[member.member_id].match
            if member.member_id == self.consensus.member_id and self.backend.probe_full_disk():
                row["isDiskFull"] = True
            rows.append(row)
        return json.dumps(rows, separators=(",", ":")).encode() + b"\n"

    def machines(self, request: HttpRequest, reply: HttpReply) -> None:
        """All client URLs on one line."""
        if request.method not in ("GET", "HEAD"):
            method_not_allowed(reply, "GET,HEAD")
            return
        urls = [url for member in self.cluster.list_members() for url in member.client_urls]
        reply.respond(200, (TEXT,), ", ".join(urls).encode())

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
        rest = request.path[len(PREFIX) :].removeprefix("/")
        if request.method == "GET":
            self._get(rest, reply)
        elif request.method == "POST":
            self._add(request, reply)
        elif request.method not in ("PUT", "DELETE"):
            method_not_allowed(reply, "GET,POST,DELETE,PUT")
        elif not rest:
            headers = (self._cluster_header(), TEXT, NO_SNIFF)
            reply.respond(405, headers, b"Method Not Allowed\n")
        elif request.method == "PUT":
            self._update(rest, request, reply)
        else:
            self._remove(rest, request, reply)

    def _get(self, rest: str, reply: HttpReply) -> None:
        if not rest:
            self._respond(reply, 200, self.encode_members())
            return
        if rest == "leader":
            leader = next(
                (
                    m
                    for m in self.cluster.list_members()
                    if m.member_id == self.consensus.leader_id
                ),
                None,
            )
            if leader is None:
                self._error(reply, 503, "During election")
            else:
                self._respond(reply, 200, _dump(member_json(leader)))
            return
        self._error(reply, 404, "Not found")

    def _read_urls(self, request: HttpRequest, reply: HttpReply) -> tuple[str, ...] | None:
        """Return the request's peer URLs, or respond with an error and return None."""
        kind = request.headers.get(b"content-type", b"").decode("latin-1")
        if ";" in kind:
            kind = kind.partition(";")[0].lower().strip()
        if kind != "application/json":
            self._error(reply, 415, f"Bad Content-Type {kind}, accept application/json")
            return None
        try:
            return _parse_urls(request.body)
        except (ValueError, RecursionError) as error:
            self._error(reply, 400, str(error))
            return None

    def _add(self, request: HttpRequest, reply: HttpReply) -> None:
        urls = self._read_urls(request, reply)
        if urls is None:
            return
        try:
            change = self.cluster.plan_addition(urls, is_learner=False)
        except ApiError as error:
            self._error(reply, 500, str(error))
            return
        self._change(
            request,
            reply,
            change,
            lambda: self._respond(reply, 201, _dump(member_json(change.member))),
        )

    def _update(self, rest: str, request: HttpRequest, reply: HttpReply) -> None:
        member_id = self._read_id(rest, reply)
        urls = None if member_id is None else self._read_urls(request, reply)
        if member_id is None or urls is None or not self._is_known(member_id, reply):
            return
        change = MembershipChange(
            MembershipChangeKind.UPDATE_PEER_URLS, Member(member_id, peer_urls=urls)
        )
        self._change(request, reply, change, lambda: self._respond(reply, 204, b""))

    def _remove(self, rest: str, request: HttpRequest, reply: HttpReply) -> None:
        member_id = self._read_id(rest, reply)
        if member_id is None or not self._is_known(member_id, reply):
            return
        try:
            self.cluster.check_quorum_after_remove(member_id)
        except ApiError as error:
            self._error(reply, 500, str(error))
            return
        change = MembershipChange(MembershipChangeKind.REMOVE, Member(member_id))
        self._change(request, reply, change, lambda: self._respond(reply, 204, b""))

    def _read_id(self, text: str, reply: HttpReply) -> MemberId | None:
        """Return the member ID, or respond with an error and return None."""
        if _ID.fullmatch(text) is None:
            self._error(reply, 404, f"No such member: {text}")
            return None
        return MemberId(int(text, 16))

    def _is_known(self, member_id: MemberId, reply: HttpReply) -> bool:
        """Whether the member exists. Responds with an error if it does not."""
        if member_id in self.consensus.membership.members:
            return True
        if member_id in self.consensus.membership.removed:
            self._error(reply, 410, f"Member permanently removed: {member_id:x}")
        else:
            self._error(reply, 404, f"No such member: {member_id:x}")
        return False

    def _change(
        self,
        request: HttpRequest,
        reply: HttpReply,
        change: MembershipChange,
        done: Callable[[], None],
    ) -> None:
        """Propose after a barrier, even while auth is off here: it may have been enabled."""
        rejected = partial(self._reject, reply)
        propose = partial(self.consensus.change_membership, change, OnReady(done, rejected))
        self.access.read_barrier(request, reply, self.handle, OnReady(propose, rejected))

    def _reject(self, reply: HttpReply, rejection: Rejected) -> None:
        error = error_of(rejection)
        if error in (PEER_URL_EXISTS, MEMBER_EXISTS):
            self._error(reply, 409, "membership: peerURL exists")
        elif error == MEMBER_NOT_FOUND:
            self._error(reply, 404, str(error))
        else:
            self._error(reply, 500, str(error))

    def _cluster_header(self) -> tuple[bytes, bytes]:
        return b"X-Etcd-Cluster-Id", b"%x" % self.consensus.cluster_id

    def _respond(self, reply: HttpReply, status: int, body: bytes) -> None:
        headers = (self._cluster_header(),)
        reply.respond(status, (JSON, *headers) if body else headers, body)

    def _error(self, reply: HttpReply, status: int, message: str) -> None:
        self._respond(reply, status, _dump({"message": message})[:-1])


def _parse_urls(body: bytes) -> tuple[str, ...]:
    data = json.loads(body)
    fields = {} if data is None else data
    if isinstance(fields, dict):
        urls = {name.lower(): value for name, value in fields.items()}.get("peerurls") or []
        if isinstance(urls, list) and all(isinstance(url, str) for url in urls):
            return parse_peer_urls(urls)
    raise ValueError('the body must be {"peerURLs": ["http://HOST:PORT"]}')


def _dump(data: dict[str, Any]) -> bytes:
    return json.dumps(data, separators=(",", ":")).encode() + b"\n"
