"""Messages of odd values to every method, from a seed, and whether two servers say the same of them.

Left out is what ends etcd, and what ``docs/reference/limits-and-differences.md`` names.
"""

from __future__ import annotations

import random
from contextlib import ExitStack, closing
from typing import Final

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire.protobuf import Message, encode
from kvclient import Client, RequestError
from raftkv.api.services import UNARY, Unary
from tests.differential.comparison import Difference
from tests.kit.odd_messages import draw

_NAMES: Final = (
    "Put", "Range", "DeleteRange", "Txn", "Compact", "LeaseGrant", "LeaseRevoke", "LeaseTimeToLive",
    "UserAdd", "UserGet", "UserList", "UserDelete", "UserChangePassword", "UserGrantRole",
    "UserRevokeRole", "RoleAdd", "RoleGet", "RoleList", "RoleDelete", "RoleGrantPermission",
    "RoleRevokePermission", "AuthDisable", "Authenticate", "HashKV", "Alarm",
)  # fmt: skip
METHODS: Final = {
    name: method for method in UNARY if (name := method.path.decode().rpartition("/")[2]) in _NAMES
}
_WEIGHTS: Final = [5 if name in _NAMES[:8] else 1 for name in METHODS]
_LONG_TEXT: Final = 1000


def make_odd_requests(seed: int, length: int) -> list[tuple[Unary, Message]]:
    """So many."""
    chance = random.Random(seed)
    found: list[tuple[Unary, Message]] = []
    while len(found) < length:
        (method,) = chance.choices(list(METHODS.values()), _WEIGHTS)
        request = draw(method.request, chance, only_known=True)
        if _is_comparable(request):
            found.append((method, request))
    return found


def _is_comparable(request: Message) -> bool:
    text = repr(request)
    if "x" * _LONG_TEXT in text:  # as a name it ends etcd for good
        return False
    if isinstance(request, m.TxnRequest):
        if " revision=-" in text:  # refused here in either branch
            return False
        # A put that keeps what the transaction deletes ends etcd too.
        return "ignore_value=True" not in text and "ignore_lease=True" not in text
    if isinstance(request, m.LeaseGrantRequest):
        request.TTL = 5000  # it is there to the end
    if isinstance(request, m.HashKVRequest):
        request.revision = 0  # etcd remembers some hashes of what is compacted
    if isinstance(request, m.AlarmRequest):
        request.action = m.AlarmAction.GET
    if isinstance(request, ma.AuthUserChangePasswordRequest):
        request.hashedPassword = ""
    return not (isinstance(request, m.CompactionRequest) and request.revision == 0)


def compare_odd_values(theirs: str, ours: str, seed: int, length: int) -> Difference | None:
    """The first request that one refuses otherwise, or not at all."""
    with Client([theirs]) as first, Client([ours]) as second, ExitStack() as stack:
        connections = [stack.enter_context(closing(one.dial())) for one in (first, second)]
        for number, (method, request) in enumerate(make_odd_requests(seed, length)):
            answers = []
            for connection in connections:
                try:
                    connection.unary(method.path, encode(request), 20.0, ())
                    answers.append("ok")
                except RequestError as error:
                    answers.append(f"{int(error.code)} {error.message}")
            if answers[0] != answers[1]:
                step = (method.path.decode(), request)
                return Difference(seed, number, step, *answers)
    return None
