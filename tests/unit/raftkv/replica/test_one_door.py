"""Whatever clients send: it is refused, or every member can store it and load it again.

Each method gets messages of odd values.
"""

from __future__ import annotations

import random
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote_from_bytes, urlencode

import pytest

from etcdwire.errors import RequestError
from etcdwire.protobuf import encode
from raftkv.api.access import Caller
from raftkv.api.pages.http import HttpRequest, split_target
from raftkv.api.services import UNARY
from raftkv.auth.state import AuthOp
from raftkv.replica.codecs import commands
from raftkv.replica.codecs.commands import CommandKind
from raftkv.replica.members.membership import decode_change, encode_change
from raftkv.values import Member, MemberId, MembershipChange, MembershipChangeKind
from tests.kit.odd_messages import NUMBERS, draw
from tests.kit.one_member import HttpAnswer, OneMember
from tests.kit.ways_back import WaysBack

WORDS: Final = (b"a", b"a", b"b", b"caf\xe9", b"\xff", b"\0", b"_h", b"..", b" ", b"\xed\xa0\x80")
QUIET: Final = frozenset(
    {"Defragment", "Hash", "HashKV", "MoveLeader", "Lock", "Campaign", "Requests", "Changes"}
)
"""They wait for others, or read the state alone."""
METHODS: Final = [
    (method, name)
    for method in UNARY
    if (name := method.path.decode().rpartition("/")[2]) not in QUIET
    for _ in range(
        5 if method.path.startswith((b"/etcdserverpb.KV", b"/etcdserverpb.Lease")) else 1
    )
]


def ask_v2(host: OneMember, chance: random.Random) -> int:
    """One request of version 2; its status."""
    method = chance.choice(("PUT", "PUT", "PUT", "POST", "DELETE"))
    names = b"/".join(chance.choice(WORDS) for _ in range(chance.randrange(1, 4)))
    fields: dict[str, Any] = {"value": chance.choice(WORDS)}
    for name, odd in (
        ("ttl", (1, 1 << 40, (1 << 64) - 1)),
        ("prevIndex", (0, 4, (1 << 64) - 1)),
        ("prevValue", WORDS),
        ("dir", ("true",)),
        ("recursive", ("true",)),
    ):
        if chance.random() < 0.2:
            fields[name] = chance.choice(odd)
    if chance.random() < 0.1:
        family = chance.choice(("users", "roles"))
        target = f"/v2/auth/{family}/{quote_from_bytes(chance.choice(WORDS))}"
        text = chance.choice(("a", "root", "\\ud800", "caf\\udce9"))
        body = b'{"user":"%b","role":"%b","password":"%b"}' % ((text.encode(),) * 3)
    else:
        target, body = f"/v2/keys/{quote_from_bytes(names)}", urlencode(fields).encode()
        if method == "DELETE":
            target, body = f"{target}?{urlencode(fields)}", b""
    path, query = split_target(target)
    headers = {b"content-type": b"application/x-www-form-urlencoded"}
    reply = HttpAnswer()
    assert host.api.http.v2.handle(HttpRequest(method, path, query, headers, body), reply)  # type: ignore[arg-type]
    return reply.status


def let_all_in(host: OneMember) -> None:
    """The next caller has no login, and writes."""
    host.apply(commands.encode_auth(AuthOp.DISABLE, b""))
    for member, alarm in sorted(host.machine.state.alarms.active):
        host.apply(commands.encode_alarm(CommandKind.ALARM, member, alarm, is_raised=False))


@pytest.mark.parametrize("seed", range(6))
def test_what_is_accepted_comes_back(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    host, ways = OneMember(), WaysBack(tmp_path)
    host.use_machine(ways.machine)
    accepted: set[str] = set()
    for number in range(1, 601):
        host.now_ms += chance.randrange(2000)
        if chance.random() < 0.3:
            status = ask_v2(host, chance)
            assert status, "it was answered"
            accepted |= {"v2"} if status < 400 else set()
        else:
            method, name = chance.choice(METHODS)
            request = draw(method.request, chance)
            answer = host.call_bytes(method, encode(request), Caller())
            assert answer.body is not None or answer.error is not None, (name, request)
            accepted |= {name} if answer.error is None else set()
            let_all_in(host)
        if number % 100 == 0:
            ways.check()
    ways.close()
    assert accepted >= {"v2", "Put", "Txn", "LeaseGrant"}


def _odd_commands(chance: random.Random) -> Iterator[tuple[CommandKind, Any]]:
    """What makes a command of each kind that has numbers, with odd ones."""

    def number() -> int:
        return chance.choice((*NUMBERS, 1 << 64))

    text = chance.choice(("", "a", "caf\udce9", "\0"))
    yield (
        CommandKind.V2,
        lambda: commands.encode_v2(
            commands.CommandV2(
                commands.MethodV2.SET, f"/{text}", text, text, number(), number(), number()
            )
        ),
    )
    yield CommandKind.V2, lambda: commands.encode_set(b"/\xe9", b"\xe9", number())
    yield CommandKind.V2_EXPIRE, lambda: commands.encode_expire(number())
    yield CommandKind.COMPACT, lambda: commands.encode_compact(number())
    yield CommandKind.AS_USER, lambda: commands.encode_as_user(text, number(), b"\x01")
    yield (
        CommandKind.V2_CHECKED,
        lambda: commands.encode_v2_checked(number(), commands.encode_set(b"/a", b"", 0)),
    )
    yield CommandKind.AUTHENTICATE, lambda: commands.encode_login(text, number(), "t")
    for kind in (CommandKind.ALARM, CommandKind.MEMBER_ALARM):
        yield (
            kind,
            lambda kind=kind: commands.encode_alarm(
                kind, number(), number(), is_raised=chance.random() < 0.7
            ),
        )
    yield CommandKind.LEASE_GRANT, lambda: commands.encode_grant(number(), 1)
    yield CommandKind.LEASE_REVOKE, lambda: commands.encode_revoke(number())
    yield CommandKind.LEASE_EXPIRE, lambda: commands.encode_lease_expire(number(), [number()])
    yield (
        CommandKind.LEASE_CHECKPOINT,
        lambda: commands.encode_checkpoint(number(), [(number(), number())]),
    )


@pytest.mark.parametrize("seed", range(3))
def test_what_cannot_be_stored_never_becomes_a_command(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    host, ways = OneMember(), WaysBack(tmp_path)
    host.use_machine(ways.machine)
    refused: set[CommandKind] = set()
    for _ in range(200):
        for kind, make in _odd_commands(chance):
            try:
                command = make()
            except RequestError:
                refused.add(kind)
                continue
            assert command[0] == kind
            host.apply(command)
    ways.check()
    ways.close()
    assert refused == {kind for kind, _ in _odd_commands(chance)}


@pytest.mark.parametrize(
    "member",
    [
        Member(MemberId(1), peer_urls=("http://" + "x" * 65_536 + ":1",)),
        Member(MemberId(1), peer_urls=("http://a:1",) * 65_536),
        Member(MemberId(1), "n" * 65_536),
        Member(MemberId(1), client_urls=("ü" * 32_768,)),
    ],
)
def test_a_member_that_no_table_can_hold_is_refused(member: Member) -> None:
    with pytest.raises(RequestError):
        encode_change(MembershipChange(MembershipChangeKind.ADD_VOTER, member))


def test_the_longest_name_that_fits() -> None:
    change = MembershipChange(MembershipChangeKind.PUBLISH, Member(MemberId(1), "n" * 65_535))
    assert decode_change(encode_change(change)) == change


def test_logs_of_earlier_versions_are_read_past_what_no_row_can_hold(tmp_path: Path) -> None:
    """They may hold an alarm with the number 300, which ended every member at each start."""
    host, ways = OneMember(), WaysBack(tmp_path)
    host.use_machine(ways.machine)
    host.apply(struct.pack(">BBQI", CommandKind.ALARM, 1, 7, 300))
    assert not host.machine.state.alarms.active
    ways.check()
    ways.close()
