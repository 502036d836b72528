"""Routing of ``/v2``."""

from __future__ import annotations

from typing import Final

from etcdwire.data_classes import changeable
from raftkv.api.audit.calls import Auditor
from raftkv.api.pages.http import HttpReply, HttpRequest, not_found
from raftkv.api.v2 import auth, keys, members, stats
from raftkv.api.v2.access import V2Access

_PATHS: Final = (keys.PREFIX, members.PREFIX, "/v2/machines", stats.PREFIX, auth.PREFIX)
_KEYS: Final = keys.PREFIX + "/"


@changeable
class V2Router:
    """Audits and authorizes a request, then passes it to its service."""

    access: V2Access
    auditor: Auditor
    keys: keys.V2KeysService
    members: members.V2MembersService
    auth: auth.V2AuthService
    stats: stats.V2StatsService

    def handle(self, request: HttpRequest, reply: HttpReply) -> bool:
        """Return False for an unknown path."""
        if not request.path.startswith(_PATHS):
            return False
        if self.auditor.sink is not None:
            reply = self.auditor.wrap_v2_reply(request, reply)
        if self.access.auth().enabled or self.access.v2_auth().enabled:
            self.access.admit(request, reply, lambda: self._route(request, reply))
        else:
            self._route(request, reply)
        return True

    def _route(self, request: HttpRequest, reply: HttpReply) -> None:
        path = request.path
        if path.startswith(_KEYS) or path == keys.PREFIX:
            self.keys.handle(request, reply)
        elif path == members.PREFIX or path.startswith(members.PREFIX + "/"):
            self.members.handle(request, reply)
        elif path == "/v2/machines":
            self.members.machines(request, reply)
        elif auth.is_auth_path(path):
            self.auth.handle(request, reply)
        elif stats.is_stats_path(path):
            self.stats.handle(request, reply)
        else:
            not_found(reply)
