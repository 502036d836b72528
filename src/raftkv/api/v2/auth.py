"""``/v2/auth``: users, roles, and whether v2 asks for them. Answers are etcd 3.4's."""

from __future__ import annotations

import json
from functools import partial
from typing import Any, Final

from etcdwire.data_classes import changeable
from etcdwire.errors import AUTH_OLD_REVISION, USER_EMPTY, ApiError
from etcdwire.texts.json_v3 import JsonError, read_document
from raftkv.api.admission import Write
from raftkv.api.interfaces import Consensus
from raftkv.api.pages.http import JSON, HttpReply, HttpRequest, method_not_allowed
from raftkv.api.proposer import Proposer
from raftkv.api.scheduler import Scheduler
from raftkv.api.v2.access import V2Access
from raftkv.api.waiters import OnReady, OnResult
from raftkv.auth.passwords import hash_password
from raftkv.auth.v2_state import ROOT, V2Auth, V2AuthError, V2AuthOp, is_empty, kv_of
from raftkv.replica.codecs.commands import encode_v2_auth
from raftkv.replica.effects import Rejected
from raftkv.replica.state.replicated import CurrentV2Auth

PREFIX: Final = "/v2/auth/"
_ERRORS: Final = 400
_ROOT_WAS_REVOKED: Final = f"auth: Revoking ungranted role {ROOT} for user {ROOT}"
_USER_FIELDS: Final[dict[str, type]] = {
    "user": str,
    "password": str,
    "roles": list,
    "grant": list,
    "revoke": list,
}
_ROLE_FIELDS: Final[dict[str, type]] = {
    "role": str,
    "permissions": dict,
    "grant": dict,
    "revoke": dict,
}


def is_auth_path(path: str) -> bool:
    """Whether this module serves a path."""
    family = path[len(PREFIX) :].partition("/")[0]
    return path == f"{PREFIX}enable" or family in ("users", "roles")


@changeable
class V2AuthService:
    """Serves v2's users and roles to senders that ``V2Access`` has admitted."""

    consensus: Consensus
    v2_auth: CurrentV2Auth
    access: V2Access
    proposer: Proposer
    scheduler: Scheduler
    bcrypt_cost: int

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
        family, _, name = request.path[len(PREFIX) :].partition("/")
        name = name.strip("/")
        allowed = ("GET", "PUT", "DELETE") if family == "enable" or name else ("GET",)
        if "/" in name:
            reply.respond(400, (JSON,), b'{"message":"Invalid path"}')
        elif request.method not in allowed:
            method_not_allowed(reply, ",".join(allowed))
        elif request.method == "GET":
            waiter = OnReady(partial(self._get, reply, family, name), partial(self._reject, reply))
            self.access.read_barrier(request, reply, self.handle, waiter)
        elif family == "enable":
            op = V2AuthOp.ENABLE if request.method == "PUT" else V2AuthOp.DISABLE
            self._propose(request, reply, op, {})
        elif request.method == "DELETE":
            op = V2AuthOp.DELETE_USER if family == "users" else V2AuthOp.DELETE_ROLE
            self._propose(request, reply, op, {"user": name, "role": name})
        else:
            self._put(request, reply, family, name)

    def _put(self, request: HttpRequest, reply: HttpReply, family: str, name: str) -> None:
        body = _read(family, request.body)
        if body is None:
            self._respond(reply, 400, {"message": "Invalid JSON in request body."})
            return
        field, title = ("user", "User") if family == "users" else ("role", "Role")
        if body.get(field) != name:
            text = f"{title} JSON name does not match the name in the URL"
            self._respond(reply, 400, {"message": text})
            return
        if family == "roles":
            changes = not is_empty(body.get("grant")) or not is_empty(body.get("revoke"))
            if changes and not is_empty(body.get("permissions")):
                text = "Role JSON contains both permissions and grant/revoke"
                self._respond(reply, 400, {"message": text})
                return
            self._propose(request, reply, V2AuthOp.PUT_ROLE, body)
            return
        if body.get("roles") and (body.get("grant") or body.get("revoke")):
            text = "User JSON contains both roles and grant/revoke"
            self._respond(reply, 400, {"message": text})
            return
        password = body.get("password")
        if not password:
            self._propose(request, reply, V2AuthOp.PUT_USER, body)
            return
        cost = self.bcrypt_cost

        def propose(hashed: str) -> None:
            body["password"] = hashed
            self._propose(request, reply, V2AuthOp.PUT_USER, body)

        try:
            self.scheduler.password_thread.submit(lambda: hash_password(password, cost), propose)
        except ApiError as error:
            self._respond(reply, 503, {"message": error.message})

    def _propose(
        self, request: HttpRequest, reply: HttpReply, op: V2AuthOp, body: dict[str, Any]
    ) -> None:
        try:
            self.proposer.check_write(Write.OTHER)
        except ApiError as error:
            self._respond(reply, 409, {"message": error.message})
            return
        applied = partial(self._applied, request, reply, body)
        waiter = OnResult(applied, partial(self._reject, reply))
        self.access.propose_checked(request, _encode(op, body), waiter)

    def _retry(self, request: HttpRequest, reply: HttpReply) -> None:
        self.access.admit(request, reply, lambda: self.handle(request, reply))

    def _grant_root_and_retry(self, request: HttpRequest, reply: HttpReply) -> None:
        """Let root lose its role once more: in etcd it always has one to revoke.

        This takes an entry of its own, because earlier versions must apply each entry alike.
        """
        grant = _encode(V2AuthOp.PUT_USER, {"user": ROOT, "grant": [ROOT]})
        waiter = OnResult(lambda _: self._retry(request, reply), partial(self._reject, reply))
        self.access.propose_checked(request, grant, waiter)

    def _respond(self, reply: HttpReply, status: int, document: Any) -> None:
        body = b"" if document is None else json.dumps(document, separators=(",", ":")).encode()
        if body and status < _ERRORS:
            body += b"\n"
        reply.respond(
            status, (JSON, (b"X-Etcd-Cluster-Id", b"%x" % self.consensus.cluster_id)), body
        )

    def _reject(self, reply: HttpReply, rejection: Rejected) -> None:
        self._respond(reply, 503, {"message": f"etcdserver: {rejection.reason.value}"})

    def _applied(
        self, request: HttpRequest, reply: HttpReply, body: dict[str, Any], result: object
    ) -> None:
        if isinstance(result, V2AuthError):
            if result.message == _ROOT_WAS_REVOKED and body["revoke"].count(ROOT) == 1:
                self._grant_root_and_retry(request, reply)
            else:
                self._respond(reply, result.status, {"message": result.message})
        elif result in (AUTH_OLD_REVISION, USER_EMPTY):  # rights changed, nothing was done: retry
            self._retry(request, reply)
        elif isinstance(result, ApiError):
            self.access.deny(reply)
        else:
            assert isinstance(result, tuple)
            self._respond(reply, *result)

    def _get(self, reply: HttpReply, family: str, name: str) -> None:
        self._respond(reply, *_describe(self.v2_auth(), family, name))


def _encode(op: V2AuthOp, body: dict[str, Any]) -> bytes:
    return encode_v2_auth(op, json.dumps(body, separators=(",", ":"), sort_keys=True).encode())


def _read(family: str, data: bytes) -> dict[str, Any] | None:
    """The fields that count, each of the type that it should have; None for anything else.

    Nothing else may reach the log: every member applies it.
    """
    try:
        body = read_document(data)
    except JsonError:
        return None
    if body is None:
        return {}
    if not isinstance(body, dict):
        return None
    kinds = _USER_FIELDS if family == "users" else _ROLE_FIELDS
    found = {name: body[name] for name in kinds if body.get(name) is not None}
    lists: list[Any]
    for name, value in found.items():
        if kinds[name] is dict:
            if not isinstance(value, dict) or not isinstance(value.get("kv") or {}, dict):
                return None
            found[name] = {"kv": kv_of(value)}
            lists = [each for each in kv_of(value).values() if each is not None]
        else:
            if not isinstance(value, kinds[name]):
                return None
            lists = [value] if kinds[name] is list else []
        for each in lists:
            if not isinstance(each, list) or not all(isinstance(item, str) for item in each):
                return None
    return found


def _describe(state: V2Auth, family: str, name: str) -> tuple[int, Any]:
    """Return the status and the document for a GET."""
    if family == "enable":
        return 200, {"enabled": state.enabled}
    if family == "users" and not name:
        return 200, {"users": [_user(state, user) for user in sorted(state.users)] or None}
    if not name:
        return 200, {"roles": [state.role(role) for role in sorted({*state.roles, ROOT})]}
    if family == "users" and name not in state.users:
        return 404, {"message": f"auth: User {name} does not exist."}
    for role in state.roles_of(name) if family == "users" else [name]:
        if state.role(role) is None:
            return 404, {"message": f"auth: Role {role} does not exist."}
    return 200, _user(state, name) if family == "users" else state.role(name)


def _user(state: V2Auth, name: str) -> dict[str, Any]:
    roles = [found for role in state.roles_of(name) if (found := state.role(role))]
    return {"user": name, "roles": roles} if roles else {"user": name}
