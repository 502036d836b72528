"""State-machine commands as bytes: what stands in a batch of the log.

    kind u8 | payload

A v3 command's payload is the client's own request message, unchanged: what was validated is what
is applied, on every member, and nothing is encoded twice. A v2 command carries the request's
fields and the proposer's clock, because applying may not look at a clock.

**The one door to the log.** What no member could store and load again never becomes a command:
encoding it raises ``NOT_STORABLE``, which the caller gets as an answer. Later it would be too late:
each member that applies the entry would end, and again at each start.
"""

from __future__ import annotations

import enum
import struct
from collections.abc import Sequence
from typing import Final, NamedTuple

from etcdwire.errors import NOT_STORABLE
from etcdwire.hot import decode_txn
from etcdwire.messages import TxnRequest
from raftkv.store.upkeep.alarms import is_storable


class CommandKind(enum.IntEnum):
    """The first byte of a command. Values are part of the log's format."""

    PUT = 1
    DELETE_RANGE = 2
    TXN = 3
    V2 = 4
    V2_EXPIRE = 5
    COMPACT = 6
    AUTH = 7
    """A change of users, roles, or of whether auth is on; see ``auth.state.AuthOp``."""
    AUTHENTICATE = 8
    AS_USER = 9
    """Another command, on behalf of a user whose rights were checked at an auth revision."""
    ALARM = 10
    MEMBER_ALARM = 11
    """As ``ALARM``, raised or ended by a member itself."""
    MEMBER_COMPACT = 12
    """As ``COMPACT``, by the leader itself."""
    LEASE_GRANT = 13
    LEASE_REVOKE = 14
    LEASE_EXPIRE = 15
    """By a leader, of what its clock says; void in another term."""
    LEASE_CHECKPOINT = 16
    """By a leader: how much is left of leases; void in another term."""
    V2_AUTH = 17
    """A change of v2's own users and roles; see ``auth.v2_state.V2AuthOp``."""
    V2_CHECKED = 18
    """A v2 command whose sender's rights were checked at a revision of v2's users."""
    SCRUB = 19
    """By a leader: read all rows again and compare. From level 2 on."""
    STANDBY = 20
    """A step in the life of a standby or of its primary; see ``standby``. From level 3 on."""


CLIENT_KINDS: Final = frozenset(
    {
        CommandKind.PUT,
        CommandKind.DELETE_RANGE,
        CommandKind.TXN,
        CommandKind.V2,
        CommandKind.COMPACT,
        CommandKind.AUTH,
        CommandKind.ALARM,
        CommandKind.LEASE_GRANT,
        CommandKind.LEASE_REVOKE,
        CommandKind.V2_AUTH,
    },
)
"""What clients ask for: with auth on it is only applied inside ``AS_USER``."""


def pack(layout: struct.Struct, *numbers: int) -> bytes:
    """Numbers in the widths that they are stored with.

    Raises:
        RequestError: one of them does not fit.
    """
    try:
        return layout.pack(*numbers)
    except struct.error:
        raise NOT_STORABLE.copy() from None


LOGGED_DEPTH_MAX: Final = 1000
"""Of the messages in a command: earlier versions accepted as many as Python's stack had room for."""


def decode_logged_txn(command: bytes, *, has_reads: bool = True) -> TxnRequest:
    """The transaction of a command, whichever version accepted it; see ``hot.decode_txn``."""
    return decode_txn(command[1:], has_reads=has_reads, depth_max=LOGGED_DEPTH_MAX)


class MethodV2(enum.IntEnum):
    """What a v2 command does."""

    SET = 0
    CREATE = 1
    CREATE_UNIQUE = 2
    UPDATE = 3
    COMPARE_AND_SWAP = 4
    DELETE = 5
    COMPARE_AND_DELETE = 6


class CommandV2(NamedTuple):
    """One v2 write."""

    method: MethodV2
    path: str
    value: str = ""
    previous_value: str = ""
    previous_index: int = 0
    expires_ms: int = 0
    now_ms: int = 0
    is_dir: bool = False
    recursive: bool = False
    refresh: bool = False


_V2: Final = struct.Struct(">BBBQQQIII")
_SET: Final = struct.Struct(">QIII")
"""What an unconditional set of a value has behind its beginning: clock and sizes."""
_SET_BEGINNING: Final = bytes((CommandKind.V2, MethodV2.SET)) + bytes(17)
_SET_BYTES: Final = len(_SET_BEGINNING) + _SET.size
_NUMBER: Final = struct.Struct(">BQ")
"""Kind and one number."""
_METHODS: Final = {int(method): method for method in MethodV2}


def encode_v2(command: CommandV2) -> bytes:
    """Encode one v2 write."""
    method, key, text, former, index, expires_ms, now_ms, is_dir, recursive, refresh = command
    path = key.encode("utf-8", "surrogateescape")
    value = text.encode("utf-8", "surrogateescape")
    previous = former.encode("utf-8", "surrogateescape")
    flags = is_dir | recursive << 1 | refresh << 2
    sizes = len(path), len(value), len(previous)
    head = pack(_V2, CommandKind.V2, method, flags, index, expires_ms, now_ms, *sizes)
    return head + path + value + previous


def decode_v2(data: bytes) -> CommandV2:
    """Decode what ``encode_v2`` gave."""
    (_, method, flags, previous_index, expires_ms, now_ms, path_bytes, value_bytes, _) = (
        _V2.unpack_from(data)
    )
    path_end = _V2.size + path_bytes
    value_end = path_end + value_bytes
    return CommandV2(
        _METHODS[method],
        data[_V2.size : path_end].decode("utf-8", "surrogateescape"),
        data[path_end:value_end].decode("utf-8", "surrogateescape"),
        data[value_end:].decode("utf-8", "surrogateescape"),
        previous_index,
        expires_ms,
        now_ms,
        bool(flags & 1),
        bool(flags & 2),
        bool(flags & 4),
    )


def encode_set(path: bytes, value: bytes, now_ms: int) -> bytes:
    """As ``encode_v2`` encodes the usual write: this value, for ever, whatever there was."""
    try:  # as ``pack``, whose call would take as long again
        return _SET_BEGINNING + _SET.pack(now_ms, len(path), len(value), 0) + path + value
    except struct.error:
        raise NOT_STORABLE.copy() from None


def time_of(data: bytes) -> int:
    """When a v2 write with a TTL was asked for, in milliseconds; 0 for all other commands."""
    if data[0] == CommandKind.V2_CHECKED:
        data = decode_v2_checked(data)[1]
    elif data[0] == CommandKind.AS_USER:
        data = decode_as_user(data)[2]
    if data[0] != CommandKind.V2:
        return 0
    _, _, _, _, expires_ms, now_ms, *_ = _V2.unpack_from(data)
    return int(now_ms) if expires_ms else 0


def split_set(data: bytes) -> tuple[bytes, bytes] | None:
    """(path, value) of what ``encode_set`` gave; None for all other commands."""
    if not data.startswith(_SET_BEGINNING):
        return None
    _, path_bytes, _, previous_bytes = _SET.unpack_from(data, len(_SET_BEGINNING))
    path_end = _SET_BYTES + path_bytes
    return None if previous_bytes else (data[_SET_BYTES:path_end], data[path_end:])


def encode_compact(revision: int, kind: CommandKind = CommandKind.COMPACT) -> bytes:
    """Encode the wish to forget what is older than a revision."""
    return pack(_NUMBER, kind, revision)


def decode_compact(data: bytes) -> int:
    """The revision."""
    revision: int = _NUMBER.unpack(data)[1]
    return revision


def encode_expire(now_ms: int) -> bytes:
    """Encode the leader's word on what time it is, for v2 TTLs."""
    return pack(_NUMBER, CommandKind.V2_EXPIRE, now_ms)


def decode_expire(data: bytes) -> int:
    """The time in milliseconds."""
    now_ms: int = _NUMBER.unpack(data)[1]
    return now_ms


_AS_USER: Final = struct.Struct(">BQI")
"""Kind, auth revision, length of the name; name and command follow."""
_LOGIN: Final = struct.Struct(">BQII")
"""Kind, the user's credential revision, lengths; name and token prefix follow."""


def encode_as_user(name: str, auth_revision: int, command: bytes) -> bytes:
    """Wrap a command: apply it only if rights have not changed since they were checked."""
    user = name.encode("utf-8", "surrogateescape")
    try:  # as in ``encode_set``
        return _AS_USER.pack(CommandKind.AS_USER, auth_revision, len(user)) + user + command
    except struct.error:
        raise NOT_STORABLE.copy() from None


def decode_as_user(data: bytes) -> tuple[str, int, bytes]:
    """(user, auth revision, command)."""
    _, revision, size = _AS_USER.unpack_from(data)
    end = _AS_USER.size + size
    return data[_AS_USER.size : end].decode("utf-8", "surrogateescape"), revision, data[end:]


def encode_auth(op: int, request: bytes) -> bytes:
    """One change of the auth state: operation and the request's message."""
    return bytes((CommandKind.AUTH, op)) + request


def encode_v2_auth(op: int, request: bytes) -> bytes:
    """One change of v2's users and roles: operation and JSON."""
    return bytes((CommandKind.V2_AUTH, op)) + request


def encode_v2_checked(revision: int, command: bytes) -> bytes:
    """Wrap a v2 command: apply it only if v2's users are still those of this revision."""
    return pack(_NUMBER, CommandKind.V2_CHECKED, revision) + command


def decode_v2_checked(data: bytes) -> tuple[int, bytes]:
    """(revision, command)."""
    return _NUMBER.unpack_from(data)[1], data[_NUMBER.size :]


def encode_login(name: str, credential_revision: int, token_prefix: str) -> bytes:
    """A login whose password was checked against the hash of that revision."""
    user, prefix = name.encode("utf-8", "surrogateescape"), token_prefix.encode()
    head = pack(_LOGIN, CommandKind.AUTHENTICATE, credential_revision, len(user), len(prefix))
    return head + user + prefix


def decode_login(data: bytes) -> tuple[str, int, str]:
    """(name, credential revision, token prefix)."""
    _, revision, name_size, _ = _LOGIN.unpack_from(data)
    middle = _LOGIN.size + name_size
    name = data[_LOGIN.size : middle].decode("utf-8", "surrogateescape")
    return name, revision, data[middle:].decode()


_ALARM: Final = struct.Struct(">BBQI")
"""Kind, whether it is raised, member, alarm."""


def encode_alarm(kind: CommandKind, member: int, alarm: int, *, is_raised: bool) -> bytes:
    """Raise or end an alarm of a member.

    Raises:
        RequestError: no alarm has that number.
    """
    if not is_storable(alarm):
        raise NOT_STORABLE.copy()
    return pack(_ALARM, kind, is_raised, member, alarm)


def decode_alarm(data: bytes) -> tuple[bool, int, int]:
    """(whether it is raised, member, alarm)."""
    _, is_raised, member, alarm = _ALARM.unpack(data)
    return bool(is_raised), member, alarm


_GRANT: Final = struct.Struct(">Bqq")
"""Kind, lease, seconds."""
_REVOKE: Final = struct.Struct(">Bq")
_TERM: Final = struct.Struct(">BQ")
"""Kind and the term that the proposer led in; leases follow."""
_LEASE: Final = struct.Struct(">q")
_LEFT: Final = struct.Struct(">qq")


def encode_grant(lease_id: int, ttl_s: int) -> bytes:
    """Make a lease."""
    return pack(_GRANT, CommandKind.LEASE_GRANT, lease_id, ttl_s)


def decode_grant(data: bytes) -> tuple[int, int]:
    """(lease, seconds)."""
    _, lease_id, ttl_s = _GRANT.unpack(data)
    return lease_id, ttl_s


def encode_revoke(lease_id: int) -> bytes:
    """End a lease and delete its keys, because a client wants it."""
    return pack(_REVOKE, CommandKind.LEASE_REVOKE, lease_id)


def decode_revoke(data: bytes) -> int:
    """The lease."""
    lease_id: int = _REVOKE.unpack(data)[1]
    return lease_id


def encode_lease_expire(term: int, lease_ids: Sequence[int]) -> bytes:
    """End leases whose time is over, says the leader of this term."""
    head = pack(_TERM, CommandKind.LEASE_EXPIRE, term)
    return head + b"".join(pack(_LEASE, lease_id) for lease_id in lease_ids)


def decode_lease_expire(data: bytes) -> tuple[int, list[int]]:
    """(term, leases)."""
    _, term = _TERM.unpack_from(data)
    return term, [row[0] for row in _LEASE.iter_unpack(data[_TERM.size :])]


def encode_checkpoint(term: int, left: Sequence[tuple[int, int]]) -> bytes:
    """So many seconds are left of these leases, says the leader of this term."""
    head = pack(_TERM, CommandKind.LEASE_CHECKPOINT, term)
    return head + b"".join(pack(_LEFT, *pair) for pair in left)


def decode_checkpoint(data: bytes) -> tuple[int, list[tuple[int, int]]]:
    """(term, (lease, seconds) of each)."""
    _, term = _TERM.unpack_from(data)
    return term, [(row[0], row[1]) for row in _LEFT.iter_unpack(data[_TERM.size :])]
