"""Format of the audit log. Values and passwords never appear."""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from json.encoder import encode_basestring
from typing import Any, Final, Protocol

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire import messages_lock as ml
from etcdwire import usual_txn
from etcdwire.data_classes import frozen
from etcdwire.hot import decode_put, decode_range, decode_txn
from etcdwire.key_ranges import prefix_end
from etcdwire.protobuf import DecodeError, Message, decode, decode_varint

LISTED_MAX: Final = 1000
"""Keys of ended leases in one line; there are as many lines as it takes."""
LEASE_EXPIRE: Final = b"LeaseExpire"
"""No request: the leader ended leases whose time was over."""
PUT: Final = b"/etcdserverpb.KV/Put"
_OK: Final = '"ok"'
_THOUSANDTHS: Final = tuple(f"{number:03d}" for number in range(1000))
_KEY_VALUES: Final = 0x12
_SUCCEEDED: Final = b"\x10\x01"
"""Behind the header of a transaction's answer."""
_ALARM_ACTIONS: Final = {action.value: action.name.lower() for action in m.AlarmAction}
Range = tuple[bytes, bytes]


class Sender:
    """Who sent a request, and how a line names them."""

    __slots__ = ("find_again", "remote", "text", "user")

    def __init__(
        self, user: str, remote: str, find_again: Callable[[], Sender] | None = None
    ) -> None:
        self.user = user
        self.remote = remote
        self.find_again = find_again
        """Where the user is not known yet: looks again."""
        self.text = f'"user":{encode_basestring(user)},"remote":{encode_basestring(remote)}'


NO_SENDER: Final = Sender("", "")


class AuditedRequest:
    """One request; what follows ``began_s`` is set when it has ended."""

    __slots__ = (
        "answer", "began_s", "deleted", "ended_s", "error", "message", "path", "sender",
        "streamed_bytes", "streamed_keys", "usual",
    )  # fmt: skip

    def __init__(self, path: bytes, message: bytes, sender: Sender, began_s: float) -> None:
        self.path = path
        """Of the gRPC method, or method and path of plain HTTP."""
        self.message = message
        self.sender = sender
        self.began_s = self.ended_s = began_s
        """Wall clock."""
        self.answer = b""
        self.error = ""
        self.deleted: Sequence[bytes] = ()
        """Keys that went with a lease, a lock or leadership: no answer tells of them."""
        self.streamed_bytes = self.streamed_keys = 0
        """Of an answer that was sent in pieces."""
        self.usual: usual_txn.UsualTxn | None = None
        """What the message says, if it is a transaction of the usual shape."""

    def find_user_again(self) -> None:
        """Name a user whose login this member has applied only since the request came."""
        if self.sender.find_again is not None:
            self.sender = self.sender.find_again()


class AuditSink(Protocol):
    """Takes requests that have ended."""

    reads: bool
    """Whether it wants those that change nothing, too."""

    def note(self, request: AuditedRequest) -> None:
        """Log one, soon."""


@frozen
class AuditFilter:
    """Which requests are logged."""

    reads: bool = False
    prefixes: tuple[bytes, ...] = ()
    """Only requests that concern such keys; empty for all."""
    excluded_prefixes: tuple[bytes, ...] = ()
    users: frozenset[str] = frozenset()
    """Only their requests; empty for all."""
    excluded_users: frozenset[str] = frozenset()

    def has_user(self, name: str) -> bool:
        """Whether this user's requests are logged."""
        return name not in self.excluded_users and (not self.users or name in self.users)

    def has_keys(self, ranges: Sequence[Range]) -> bool:
        """Whether a request for these ranges is logged; one that names no keys always is."""
        if not ranges or not (self.prefixes or self.excluded_prefixes):
            return True
        return any(
            (not self.prefixes or any(_overlaps(one, prefix) for prefix in self.prefixes))
            and not any(_is_below(one, prefix) for prefix in self.excluded_prefixes)
            for one in ranges
        )


def _end_of(one: Range) -> bytes | None:
    key, end = one
    return None if end == b"\0" else end or key + b"\0"


def _overlaps(one: Range, prefix: bytes) -> bool:
    end, last = _end_of(one), prefix_end(prefix)
    return (end is None or end > prefix) and (last == b"\0" or one[0] < last)


def _is_below(one: Range, prefix: bytes) -> bool:
    end, last = _end_of(one), prefix_end(prefix)
    return one[0] >= prefix and (last == b"\0" or (end is not None and end <= last))


def dropped_line(count: int, now_s: float) -> str:
    """Say that so many requests before this line are missing."""
    return f'{{"time":"{_time_text(int(now_s * 1000))}","dropped":{count}}}\n'


@lru_cache(100)
def _time_text(now_ms: int) -> str:
    """A time in UTC, with milliseconds."""
    return f"{_second_text(now_ms // 1000)}.{_THOUSANDTHS[now_ms % 1000]}Z"


@lru_cache(2)
def _second_text(now_s: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(now_s))


def _duration_text(took_s: float) -> str:
    """In milliseconds, with three places."""
    took_us = max(int(took_s * 1_000_000 + 0.5), 0)
    return f"{took_us // 1000}.{_THOUSANDTHS[took_us % 1000]}"


def _split_deleted(request: AuditedRequest) -> Iterator[AuditedRequest]:
    """An end of leases as several, with some of the keys each."""
    for start in range(0, len(request.deleted), LISTED_MAX):
        part = AuditedRequest(request.path, request.message, request.sender, request.began_s)
        part.ended_s, part.answer, part.error = request.ended_s, request.answer, request.error
        part.deleted = request.deleted[start : start + LISTED_MAX]
        yield part


class AuditLines:
    """Makes lines."""

    def __init__(self, wanted: AuditFilter) -> None:
        self._filter = wanted
        self._is_filtered = wanted != AuditFilter(reads=wanted.reads)
        self._revision_at = 0
        """Where an answer has it; before it are two numbers that never change."""

    def line(self, request: AuditedRequest) -> str:
        """One line of JSON; empty when the filter leaves the request out."""
        if len(request.deleted) > LISTED_MAX:
            return "".join(map(self.line, _split_deleted(request)))
        if self._is_filtered and not self._filter.has_user(request.sender.user):
            return ""
        details = self._describe(request)
        if details is None:
            return ""
        path, error = request.path, request.error
        if path[:1] == b"/" and (revision := self._revision_of(request.answer)):
            details = f'{details},"revision":{revision}'
        return (
            f'{{"time":"{_time_text(int(request.ended_s * 1000))}",{request.sender.text},'
            f'"method":{_method_text(path)}{details},'
            f'"result":{encode_basestring(error) if error else _OK},'
            f'"ms":{_duration_text(request.ended_s - request.began_s)}}}\n'
        )

    def _revision_of(self, answer: bytes) -> int:
        """The revision in an answer's header."""
        at = self._revision_at
        if not at and answer[:1] == b"\x0a":
            at = 1
            for _ in range(3):  # the header's length, the cluster's and the member's id
                at = decode_varint(answer, at)[1] + 1
            self._revision_at = at
        return decode_varint(answer, at)[0] if answer[at - 1 : at] == b"\x18" else 0

    def _describe(self, request: AuditedRequest) -> str | None:
        """Further fields; None when the filter leaves the request out."""
        if key := _find_only_put(request):
            if self._is_filtered and not self._filter.has_keys([(key, b"")]):
                return None
            name = encode_basestring(key.decode())
            if request.path == PUT:
                return f',"key":{name},"keys":1'
            return f',"succeeded":true,"changes":[{{"method":"Put","key":{name}}}],"keys":1'
        describe = _DESCRIBED.get(request.path)
        if describe is None:
            return ""
        try:
            ranges, fields = describe(request)
        except DecodeError:  # it was refused for that
            return ""
        if fields is None or not self._filter.has_keys(ranges):
            return None
        text = json.dumps(fields, ensure_ascii=False, separators=(",", ":"))[1:-1]
        return f",{text}" if text else ""


@lru_cache(1000)
def _method_text(path: bytes) -> str:
    name = path[path.rindex(b"/") + 1 :] if path[:1] == b"/" else path
    return encode_basestring(name.decode("utf-8", "replace"))


def _key_fields(key: bytes, range_end: bytes = b"") -> dict[str, str]:
    """Key and end of a range; in base64 when they are not UTF-8."""
    fields = {}
    for name, value in (("key", key), ("range_end", range_end)):
        if value or name == "key":
            try:
                fields[name] = value.decode()
            except UnicodeDecodeError:
                fields[f"{name}_base64"] = base64.b64encode(value).decode()
    return fields


Described = tuple[Sequence[Range], dict[str, Any] | None]
"""Ranges that the request concerns, and its fields; None for one that is not to be logged."""


def _put(request: AuditedRequest) -> Described:
    try:
        key = decode_put(request.message).key
    except DecodeError:
        key = b""
    return [(key, b"")], {**_key_fields(key), "keys": 0 if request.error else 1}


def _range(request: AuditedRequest) -> Described:
    asked = decode_range(request.message)
    fields: dict[str, Any] = _key_fields(asked.key, asked.range_end)
    return [(asked.key, asked.range_end)], {
        **fields,
        "keys": request.streamed_keys or count_rows(request.answer),
    }


def _range_stream(request: AuditedRequest) -> Described:
    asked = decode_range(request.message)
    return [(asked.key, asked.range_end)], _key_fields(asked.key, asked.range_end)


def count_rows(answer: bytes) -> int:
    """How many keys an answer to a range holds, without decoding them."""
    at = count = 0
    while at < len(answer):
        tag = answer[at]
        value, at = decode_varint(answer, at + 1)
        if tag & 7 == 2:
            at += value
            count += tag == _KEY_VALUES
    return count


def _delete(request: AuditedRequest) -> Described:
    asked = decode(m.DeleteRangeRequest, request.message)
    deleted = decode(m.DeleteRangeResponse, request.answer).deleted
    fields: dict[str, Any] = _key_fields(asked.key, asked.range_end)
    return [(asked.key, asked.range_end)], {**fields, "keys": deleted}


def _txn(request: AuditedRequest) -> Described:
    asked = decode_txn(request.message)
    answer = decode(m.TxnResponse, request.answer)
    wanted = list(dict.fromkeys(_writes(asked)))
    # After a time limit nobody knows whether it was carried out.
    changes = [(*one, 0) for one in wanted] if request.error else list(_changes(asked, answer))
    listed = [{"method": method, **_key_fields(*one)} for method, one, _ in changes]
    fields = {
        "succeeded": answer.succeeded,
        "changes": listed,
        "keys": sum(count for _, _, count in changes),
    }
    return [one for _, one, _ in changes] or [one for _, one in wanted], fields


def _find_only_put(request: AuditedRequest) -> bytes:
    """Return the ASCII key of a successful request whose only write is a put; else empty.

    Most writes are like that. The general description would cost as much as the write.
    """
    answer = request.answer
    if request.path == PUT and answer:
        key = decode_put(request.message).key
        return key if key.isascii() else b""
    if request.usual is not None and answer and answer.startswith(_SUCCEEDED, 2 + answer[1]):
        writes = [(tag, key) for tag, key, _, _ in request.usual[1] if tag != usual_txn.RANGE]
        if len(writes) == 1 and writes[0][0] == usual_txn.PUT and writes[0][1].isascii():
            return writes[0][1]
    return b""


def _changes(asked: m.TxnRequest, answer: m.TxnResponse) -> Iterator[tuple[str, Range, int]]:
    """What a transaction has written: method, range, number of keys."""
    operations = asked.success if answer.succeeded else asked.failure
    for operation, response in zip(operations, answer.responses, strict=False):
        put, delete = operation.request_put, operation.request_delete_range
        if put is not None:
            yield "Put", (put.key, b""), 1
        elif delete is not None:
            deleted = response.response_delete_range or m.DeleteRangeResponse()
            yield "DeleteRange", (delete.key, delete.range_end), deleted.deleted
        elif operation.request_txn is not None and response.response_txn is not None:
            yield from _changes(operation.request_txn, response.response_txn)


def _writes(asked: m.TxnRequest) -> Iterator[tuple[str, Range]]:
    """What a transaction might have written: method and range."""
    for operation in (*asked.success, *asked.failure):
        put, delete = operation.request_put, operation.request_delete_range
        if put is not None:
            yield "Put", (put.key, b"")
        elif delete is not None:
            yield "DeleteRange", (delete.key, delete.range_end)
        elif operation.request_txn is not None:
            yield from _writes(operation.request_txn)


def has_writes(message: bytes) -> bool:
    """Whether a transaction may write."""
    try:
        return next(_writes(decode_txn(message)), None) is not None
    except DecodeError:
        return True  # and it is refused


def _lease(request: AuditedRequest) -> Described:
    """Grant, revocation or end of leases; the last two delete keys."""
    if request.path == LEASE_EXPIRE:
        leases = [int(text) for text in request.message.split()]
    elif request.path.endswith(b"Grant"):
        leases = [decode(m.LeaseGrantResponse, request.answer).ID]
    else:
        leases = [decode(m.LeaseRevokeRequest, request.message).ID]
    fields: dict[str, Any] = {"leases": [f"{lease:016x}" for lease in leases]}
    if request.deleted:
        fields["changes"] = [
            {"method": "DeleteRange", **_key_fields(key)} for key in request.deleted
        ]
        fields["keys"] = 0 if request.error else len(request.deleted)
    return [(key, b"") for key in request.deleted], fields


def _lock(request: AuditedRequest) -> Described:
    name = decode(ml.LockRequest, request.message).name
    return _place_below(name, decode(ml.LockResponse, request.answer).key)


def _campaign(request: AuditedRequest) -> Described:
    name = decode(ml.CampaignRequest, request.message).name
    leader = decode(ml.CampaignResponse, request.answer).leader
    return _place_below(name, leader.key if leader is not None else b"")


def _place_below(name: bytes, key: bytes) -> Described:
    """Waiting for a lock or an election: a key below its name, which is not known after a failure."""
    prefix = name + b"/"
    place = (key, b"") if key else (prefix, prefix_end(prefix))
    return [place], {"name": _plain(name), **_key_fields(*place)}


def _unlock(request: AuditedRequest) -> Described:
    key = decode(ml.UnlockRequest, request.message).key
    return [(key, b"")], {**_key_fields(key), "keys": len(request.deleted)}


def _as_leader(request: AuditedRequest) -> Described:
    """Both requests begin with the leader's key."""
    leader = decode(ml.ResignRequest, request.message).leader or ml.LeaderKey()
    return [(leader.key, b"")], _key_fields(leader.key)


def _resign(request: AuditedRequest) -> Described:
    ranges, fields = _as_leader(request)
    return ranges, {**(fields or {}), "keys": len(request.deleted)}


def _watch(request: AuditedRequest) -> Described:
    asked = decode(m.WatchRequest, request.message).create_request
    if asked is None:
        return (), None
    return [(asked.key, asked.range_end)], _key_fields(asked.key, asked.range_end)


def _alarm(request: AuditedRequest) -> Described:
    asked = decode(m.AlarmRequest, request.message)
    if asked.action == m.AlarmAction.GET:
        return (), None
    action = _ALARM_ACTIONS.get(asked.action, str(asked.action))
    kind = m.AlarmType.name_of(asked.alarm)
    return (), {"action": action, "alarm": kind, "member": f"{asked.memberID:x}"}


def _named(message_type: type[Message], **names: str) -> Callable[[AuditedRequest], Described]:
    """Describe a request by some of its fields; never by those that hold secrets."""

    def describe(request: AuditedRequest) -> Described:
        asked = decode(message_type, request.message)
        return (), {name: _plain(getattr(asked, field)) for name, field in names.items()}

    return describe


def _plain(value: object) -> object:
    return value.decode("utf-8", "backslashreplace") if isinstance(value, bytes) else value


def _member(message_type: type[Message]) -> Callable[[AuditedRequest], Described]:
    def describe(request: AuditedRequest) -> Described:
        asked: Any = decode(message_type, request.message)
        fields: dict[str, Any] = {}
        if hasattr(asked, "ID"):
            fields["member"] = f"{asked.ID:x}"
        if hasattr(asked, "peerURLs"):
            fields["peer_urls"] = asked.peerURLs
        return (), fields

    return describe


def _grant_permission(request: AuditedRequest) -> Described:
    asked = decode(ma.AuthRoleGrantPermissionRequest, request.message)
    perm = asked.perm or ma.Permission()
    kind = ma.PermissionType.name_of(perm.permType)
    return (), {"role": asked.name, "permission": kind, **_key_fields(perm.key, perm.range_end)}


def _revoke_permission(request: AuditedRequest) -> Described:
    asked = decode(ma.AuthRoleRevokePermissionRequest, request.message)
    return (), {"role": asked.role, **_key_fields(asked.key, asked.range_end)}


def _paths(service: str, described: Iterable[tuple[str, Any]]) -> dict[bytes, Any]:
    return {f"/{service}/{name}".encode(): describe for name, describe in described}


_DESCRIBED: Final[dict[bytes, Callable[[AuditedRequest], Described]]] = {
    LEASE_EXPIRE: _lease,
    **_paths(
        "etcdserverpb.KV",
        (
            ("Put", _put),
            ("Range", _range),
            ("RangeStream", _range_stream),
            ("DeleteRange", _delete),
            ("Txn", _txn),
            ("Compact", _named(m.CompactionRequest, compacted="revision")),
        ),
    ),
    **_paths("etcdserverpb.Lease", (("LeaseGrant", _lease), ("LeaseRevoke", _lease))),
    **_paths("etcdserverpb.Watch", (("Watch", _watch),)),
    **_paths(
        "etcdserverpb.Maintenance",
        (("Alarm", _alarm), ("Downgrade", _named(m.DowngradeRequest, version="version"))),
    ),
    **_paths(
        "etcdserverpb.Cluster",
        (
            ("MemberAdd", _member(m.MemberAddRequest)),
            ("MemberRemove", _member(m.MemberRemoveRequest)),
            ("MemberUpdate", _member(m.MemberUpdateRequest)),
            ("MemberPromote", _member(m.MemberPromoteRequest)),
        ),
    ),
    **_paths(
        "etcdserverpb.Auth",
        (
            ("Authenticate", _named(ma.AuthenticateRequest, name="name")),
            ("UserAdd", _named(ma.AuthUserAddRequest, name="name")),
            ("UserDelete", _named(ma.AuthUserNameRequest, name="name")),
            ("UserChangePassword", _named(ma.AuthUserChangePasswordRequest, name="name")),
            ("UserGrantRole", _named(ma.AuthUserGrantRoleRequest, name="user", role="role")),
            ("UserRevokeRole", _named(ma.AuthUserRevokeRoleRequest, name="name", role="role")),
            ("RoleAdd", _named(ma.AuthRoleAddRequest, role="name")),
            ("RoleDelete", _named(ma.AuthRoleRequest, role="role")),
            ("RoleGrantPermission", _grant_permission),
            ("RoleRevokePermission", _revoke_permission),
        ),
    ),
    **_paths("v3lockpb.Lock", (("Lock", _lock), ("Unlock", _unlock))),
    **_paths(
        "v3electionpb.Election",
        (("Campaign", _campaign), ("Proclaim", _as_leader), ("Resign", _resign)),
    ),
}
