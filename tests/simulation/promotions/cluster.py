"""The real API and state machine, which also play an etcd."""

from __future__ import annotations

import random
from collections.abc import Sequence
from types import SimpleNamespace
from typing import TypeVar

from etcdwire import messages as m
from etcdwire.protobuf import Message, decode, encode
from kvclient import Client, RequestError
from raftkv.api.access import Caller
from raftkv.api.services import UNARY
from raftkv.replication.source import Source
from raftkv.server.settings.config import check
from raftkv.server.settings.flags import read
from raftkv.values import ClusterId, Member, Membership
from tests.kit.one_member import OneMember

METHODS = {method.path: method for method in UNARY}
UPGRADES = {
    0: {"http://p": ("3.4.37", ""), "http://q": ("3.4.23", "")},
    8: {"http://p": ("3.4.37", ""), "http://q": ("3.4.23", "")},
    6: {"http://p": ("3.6.4", "3.5.0"), "http://q": ("3.5.9", "")},
    14: {"http://p": ("3.5.9", ""), "http://q": ("3.6.4", "3.5.0")},
}
"""Of an old etcd, by the seed's remainder of 16: each endpoint's version, and that of its storage."""
R = TypeVar("R", bound=Message)


class Cluster(OneMember):
    """A cluster in one member."""

    def __init__(self, number: int, chance: random.Random, name: str = "") -> None:
        super().__init__()
        self.client_url = f"http://{name or number}"
        self.cluster_id = ClusterId(number)
        self.config = check(read((), {}))
        self.loop = SimpleNamespace(call_soon_threadsafe=lambda run, *given: run(*given))
        self.new_id = lambda: chance.getrandbits(62)  # type: ignore[method-assign]
        self.is_old_etcd = False
        self.obeyed: set[int] = set()
        """By an old etcd: the kind of alarm that began last, unless one has ended since."""
        self.versions: dict[str, tuple[str, str]] = {}
        """In the middle of an upgrade: one of ``UPGRADES``."""
        self.log: list[bytes] = []
        self.has_late_expiry = False
        """Whether one may wait for the disk: the leader decided it before it applied a stop."""

    def apply(self, command: bytes) -> object:
        self.log.append(command)
        was_held, result = self.machine.state.lessor.is_held, super().apply(command)
        self.has_late_expiry = self.machine.state.lessor.is_held and not was_held
        return result

    @property
    def membership(self) -> Membership:
        me = Member(self.member_id, "m", ("http://p",), (self.client_url,))
        return Membership({self.member_id: me}, level=3)

    def ask(self, path: bytes, request: Message, response: type[R]) -> R:
        before = {kind for _, kind in self.machine.state.alarms.active}
        answer = self.call_bytes(METHODS[path], encode(request), Caller())
        while path.endswith(b"/HashKV") and answer.body is None and answer.error is None:
            self.later.pop(0)()
        after = {kind for _, kind in self.machine.state.alarms.active}
        if after != before:
            self.obeyed = after - before
        if answer.error is not None:
            raise RequestError(answer.error.code, answer.error.message)
        assert answer.body is not None
        found = decode(response, answer.body)
        if isinstance(found, m.StatusResponse) and self.is_old_etcd:
            found.version, found.storageVersion = "3.4.23", ""
            found.dbSizeInUse = 1 << 30
        return found

    def answer_from(self, endpoint: str | None, request: Message, answer: R) -> R:
        """What one member makes of an answer in the middle of an upgrade."""
        if self.versions and isinstance(answer, m.StatusResponse):
            answer.version, answer.storageVersion = self.versions[endpoint or "http://p"]
        if isinstance(request, m.AlarmRequest) and request.action == m.AlarmAction.ACTIVATE:
            releases = {version[:3] for version, _ in self.versions.values()}
            assert len(releases) <= 1, "members would disagree on what the alarms refuse"
        return answer

    def set_alarm(self, action: m.AlarmAction, member_id: int, kind: m.AlarmType) -> None:
        request = m.AlarmRequest(action, member_id, kind)
        self.ask(b"/etcdserverpb.Maintenance/Alarm", request, m.AlarmResponse)


class SocketlessSource(Source):
    """Of a client whose calls lead straight to a ``Cluster``."""

    def __init__(self, client: Client) -> None:
        self.client = client

    def pin(self, seen: m.ResponseHeader) -> Source:
        return self

    def read_lease_times(self, lease_ids: Sequence[int]) -> dict[int, int]:
        found = {lease_id: self.client.lease_time_to_live(lease_id) for lease_id in lease_ids}
        return {lease_id: left.granted_s for lease_id, left in found.items() if left is not None}
