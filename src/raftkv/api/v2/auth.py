"""``/v2/auth``: users, roles, and whether v2 asks for them. Answers are etcd 3.4's."""

from __future__ import annotations

import json
from functools import partial
from typing import Any, Final

from etcdwire.errors import AUTH_OLD_REVISION, USER_EMPTY, ApiError
from etcdwire.texts.json_v3 import JsonError, read_document
from raftkv.api.admission import Write
from raftkv.api.calls import check_write
from raftkv.api.host import Host
from raftkv.api.pages.http import JSON, HttpReply, HttpRequest, method_not_allowed
from raftkv.api.v2.access import admit, deny, propose_checked, read_barrier
from raftkv.api.waiters import OnReady, OnResult
from raftkv.auth.passwords import hash_password
from raftkv.auth.v2_state import ROOT, V2Auth, V2AuthError, V2AuthOp, is_empty, kv_of
from raftkv.replica.codecs.commands import encode_v2_auth
from raftkv.replica.effects import Rejected

PREFIX: Final = "/v2/auth/"
_ERRORS: Final = 400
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


def handle(host: Host, request: HttpRequest, reply: HttpReply) -> None:
    """Serve one request; whether its sender may was decided before (``v2_access``)."""
    family, _, name = request.path[len(PREFIX) :].partition("/")
    name = name.strip("/")
    allowed = ("GET", "PUT", "DELETE") if family == "enable" or name else ("GET",)
    if "/" in name:
        reply.respond(400, (JSON,), b'{"message":"Invalid path"}')
    elif request.method not in allowed:
        method_not_allowed(reply, ",".join(allowed))
    elif request.method == "GET":
        waiter = OnReady(partial(_get, host, reply, family, name), partial(_reject, host, reply))
        read_barrier(host, request, reply, handle, waiter)
    elif family == "enable":
        op = V2AuthOp.ENABLE if request.method == "PUT" else V2AuthOp.DISABLE
        _propose(host, request, reply, op, {})
    elif request.method == "DELETE":
        op = V2AuthOp.DELETE_USER if family == "users" else V2AuthOp.DELETE_ROLE
        _propose(host, request, reply, op, {"user": name, "role": name})
    else:
        _put(host, request, reply, family, name)


def _put(host: Host, request: HttpRequest, reply: HttpReply, family: str, name: str) -> None:
    body = _read(family, request.body)
    if body is None:
        _respond(host, reply, 400, {"message": "Invalid JSON in request body."})
        return
    field, title = ("user", "User") if family == "users" else ("role", "Role")
    if body.get(field) != name:
        text = f"{title} JSON name does not match the name in the URL"
        _respond(host, reply, 400, {"message": text})
        return
    if family == "roles":
        changes = not is_empty(body.get("grant")) or not is_empty(body.get("revoke"))
        if changes and not is_empty(body.get("permissions")):
            text = "Role JSON contains both permissions and grant/revoke"
            _respond(host, reply, 400, {"message": text})
            return
        _propose(host, request, reply, V2AuthOp.PUT_ROLE, body)
        return
    if body.get("roles") and (body.get("grant") or body.get("revoke")):
        text = "User JSON contains both roles and grant/revoke"
        _respond(host, reply, 400, {"message": text})
        return
    password = body.get("password")
    if not password:
        _propose(host, request, reply, V2AuthOp.PUT_USER, body)
        return
    cost = host.bcrypt_cost

    def go_on(hashed: str) -> None:
        body["password"] = hashed
        _propose(host, request, reply, V2AuthOp.PUT_USER, body)

    try:
        host.run_in_background(lambda: hash_password(password, cost), go_on)
    except ApiError as error:
        _respond(host, reply, 503, {"message": error.message})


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


def _propose(
    host: Host, request: HttpRequest, reply: HttpReply, op: V2AuthOp, body: dict[str, Any]
) -> None:
    try:
        check_write(host, Write.OTHER)
    except ApiError as error:
        _respond(host, reply, 409, {"message": error.message})
        return
    data = json.dumps(body, separators=(",", ":"), sort_keys=True).encode()
    waiter = OnResult(partial(_applied, host, request, reply), partial(_reject, host, reply))
    propose_checked(host, request, encode_v2_auth(op, data), waiter)


def _respond(host: Host, reply: HttpReply, status: int, document: Any) -> None:
    body = b"" if document is None else json.dumps(document, separators=(",", ":")).encode()
    if body and status < _ERRORS:
        body += b"\n"
    reply.respond(status, (JSON, (b"X-Etcd-Cluster-Id", b"%x" % host.cluster_id)), body)


def _reject(host: Host, reply: HttpReply, rejection: Rejected) -> None:
    _respond(host, reply, 503, {"message": f"etcdserver: {rejection.reason.value}"})


def _applied(host: Host, request: HttpRequest, reply: HttpReply, result: object) -> None:
    if isinstance(result, V2AuthError):
        _respond(host, reply, result.status, {"message": result.message})
    elif result in (AUTH_OLD_REVISION, USER_EMPTY):  # rights changed, nothing was done: retry
        admit(host, request, reply, lambda: handle(host, request, reply))
    elif isinstance(result, ApiError):
        deny(host, reply)
    else:
        assert isinstance(result, tuple)
        _respond(host, reply, *result)


def _get(host: Host, reply: HttpReply, family: str, name: str) -> None:
    _respond(host, reply, *_describe(host.machine.v2_auth, family, name))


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
