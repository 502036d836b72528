"""Lets the users of ``rights`` ask two servers, and finds the first answer that differs."""

from __future__ import annotations

import json
from typing import Any, Final

from tests.conformance.api.runner import GrpcServer, encode_body, normalise, parse
from tests.differential.comparison import Difference
from tests.differential.rights import LEASES, ROLES, ROOT, USERS, Request, make_requests

FLAGS: Final = ("--bcrypt-cost=4",)
"""Logins are many here."""


class RightsRun:
    """One sequence at one server; a context manager that leaves neither users nor keys."""

    def __init__(self, url: str) -> None:
        self._server = GrpcServer(url)
        self._tokens = {"": ""}
        self._revision = self._server.revision()

    def __enter__(self) -> RightsRun:  # noqa: PYI034 - Self needs Python 3.11
        self._remove_users()  # other comparisons try such names, too
        for name in (ROOT, *USERS):
            self._ask("auth/user/add", {"name": name, "password": name})
        for name in (ROOT, *ROLES):
            self._ask("auth/role/add", {"name": name})
        self._ask("auth/user/grant", {"user": ROOT, "role": ROOT})
        self._ask("auth/enable", {})
        for name in (ROOT, *USERS):
            self._log_in({"name": name, "password": name})
        return self

    def _log_in(self, login: dict[str, Any]) -> tuple[int, Any]:
        status, answer = self._ask("auth/authenticate", login)
        if status == 200:
            self._tokens[login["name"]] = answer["token"]
        return status, answer

    def __exit__(self, *_: object) -> None:
        self._log_in({"name": ROOT, "password": ROOT})
        self._ask("auth/disable", {}, ROOT)
        self._remove_users()
        for lease in LEASES:
            self._ask("lease/revoke", {"ID": lease})
        self._ask("kv/deleterange", {"key": "\0", "range_end": "\0"})
        self._server.close()

    def _remove_users(self) -> None:
        for name in (ROOT, *USERS):
            self._ask("auth/user/delete", {"name": name})
        for name in (ROOT, *ROLES):
            self._ask("auth/role/delete", {"role": name})

    def _ask(self, path: str, body: dict[str, Any], user: str = "") -> tuple[int, Any]:
        data = json.dumps(encode_body(body, "", self._revision)).encode()
        token = self._tokens[user]
        kind = "application/json"
        status, _, answer = self._server.ask("POST", f"/v3/{path}", data, kind, token)
        return status, parse(answer)

    def ask(self, request: Request) -> Any:
        """A normalised answer."""
        if request.path == "auth/authenticate":
            status, answer = self._log_in(request.body)
        else:
            status, answer = self._ask(request.path, request.body, request.user)
        found = normalise(answer, self._revision)
        if request.path in ("cluster/member/list", "maintenance/hashkv") and status == 200:
            found = "<served>"
        if isinstance(found, dict):
            if isinstance(found.get("error"), dict):  # of a stream, which is one answer here
                # raftkvd adds the fields of etcd 3.4 for older clients.
                found = {name: found["error"].get(name) for name in ("code", "message")}
            found.pop("header", None)
            if "grantedTTL" in found:
                del found["TTL"]  # one server may be some seconds ahead
            if "keys" in found:
                found["keys"] = sorted(found["keys"])  # of a Go map
        return {"status": status, "body": found}


def compare_rights(theirs: str, ours: str, seed: int, length: int) -> Difference | None:
    """The first difference, or None."""
    with RightsRun(theirs) as first, RightsRun(ours) as second:
        for number, request in enumerate(make_requests(seed, length)):
            answers = first.ask(request), second.ask(request)
            if answers[0] != answers[1]:
                return Difference(seed, number, request, *answers)
    return None
