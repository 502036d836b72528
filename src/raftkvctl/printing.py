"""etcdctl's output formats: simple, json, fields, protobuf, table."""

from __future__ import annotations

import base64
import json
import sys
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from etcdwire import messages as m
from etcdwire.messages import KeyValue, ResponseHeader
from etcdwire.messages_auth import (
    AuthRoleGetResponse,
    AuthRoleListResponse,
    AuthStatusResponse,
    AuthUserGetResponse,
    AuthUserListResponse,
    PermissionType,
)
from etcdwire.protobuf import Kind, Message, encode
from raftkvctl.options import Options, UsageError

FORMATS: Final = ("simple", "json", "fields", "protobuf", "table")


class UnsupportedFormatError(Exception):
    """A command does not know this output format; exit code 4, as etcdctl's."""


def refuse(output: str) -> None:
    """Say that a format is not for this command.

    Raises:
        UnsupportedFormatError: always.
    """
    raise UnsupportedFormatError(f"{output} not supported as output format")


def require_simple(flag: str) -> None:
    """Say that a flag is for the simple format alone.

    Raises:
        UsageError: always.
    """
    raise UsageError(f"{flag} is only for `--write-out=simple`")


def check_format(output: str) -> None:
    """Raises:
    UnsupportedFormatError: there is no such format.
    """
    if output not in FORMATS:
        names = ", ".join(FORMATS)
        raise UnsupportedFormatError(f"unsupported output format {output!r}: choose from {names}")


def show(
    options: Options,
    answer: Message,
    simple: Callable[[], None],
    *,
    table: Callable[[], None] | None = None,
) -> None:
    """Print an answer in the format that was asked for.

    Raises:
        UnsupportedFormatError: a table of what has none.
    """
    output = options.output
    if output == "json":
        plain = to_plain(answer)
        has_members = isinstance(answer, _WITH_MEMBERS)
        print_plain(_with_hex_ids(plain) if options.use_hex and has_members else plain)
    elif output == "fields":
        print_fields(answer, use_hex=options.use_hex)
    elif output == "protobuf":
        write_raw(encode(answer))
    elif output != "table":
        simple()
    elif table is not None:
        table()
    else:
        refuse(output)


_WITH_MEMBERS: Final = (
    m.MemberAddResponse,
    m.MemberListResponse,
    m.MemberPromoteResponse,
    m.MemberRemoveResponse,
    m.MemberUpdateResponse,
)
"""Answers whose JSON has hexadecimal IDs with ``--hex``, as etcdctl's."""


def _with_hex_ids(plain: Any) -> Any:
    """The same document with IDs as text: many JSON parsers round numbers of 64 bits."""
    if isinstance(plain, list):
        return [_with_hex_ids(item) for item in plain]
    if not isinstance(plain, dict):
        return plain
    return {
        name: f"{value:x}" if name in ("ID", "cluster_id", "member_id") else _with_hex_ids(value)
        for name, value in plain.items()
    }


def write(data: bytes) -> None:
    """Bytes to standard output, and a newline."""
    write_raw(data + b"\n")


def write_raw(data: bytes) -> None:
    """Bytes to standard output, behind what ``print`` holds back."""
    sys.stdout.flush()
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()


# --- json -----------------------------------------------------------------------------------


def to_plain(message: Message) -> dict[str, Any]:
    """A message as etcdctl's JSON shows it: numbers as numbers, defaults left out."""
    out: dict[str, Any] = {}
    for field in message.FIELDS:
        value = getattr(message, field.name)
        if not value:
            continue
        if field.repeated:
            out[field.name] = [_plain(field.kind, item) for item in value]
        else:
            out[field.name] = _plain(field.kind, value)
    return out


def _plain(kind: Kind, value: Any) -> Any:
    if kind is Kind.MESSAGE:
        return _plain_operation(value) if isinstance(value, m.ResponseOp) else to_plain(value)
    if kind is Kind.BYTES:
        return base64.b64encode(value).decode("ascii")
    if kind is Kind.ENUM:
        return int(value) if isinstance(value, int) else value
    return value


def _plain_operation(operation: m.ResponseOp) -> dict[str, Any]:
    """What came of one operation, under the name that etcdctl 3.7 gives it, and under that of 3.4."""
    for name, value in to_plain(operation).items():
        return {"Response": {name: value, _title(name): value}}
    return {"Response": {}}


_GO_JSON_ESCAPES: Final = {
    ord("<"): "\\u003c",
    ord(">"): "\\u003e",
    ord("&"): "\\u0026",
    0x2028: "\\u2028",
    0x2029: "\\u2029",
}


def print_plain(document: object) -> None:
    """One line of JSON, escaped as Go does."""
    text = json.dumps(document, separators=(",", ":"), ensure_ascii=False)
    print(text.translate(_GO_JSON_ESCAPES), flush=True)


# --- fields ---------------------------------------------------------------------------------


def print_fields(message: Message, *, use_hex: bool = False) -> None:
    """``"Name" : value`` lines.

    Raises:
        UnsupportedFormatError: etcdctl has none for this answer.
    """
    if isinstance(message, _WITHOUT_FIELDS):
        refuse("fields")
    print_header_fields(getattr(message, "header", None), use_hex=use_hex)
    if isinstance(message, m.PutResponse):
        if message.prev_kv is not None:
            print_key_value_fields(message.prev_kv, "Prev", use_hex=use_hex)
    elif isinstance(message, m.RangeResponse):
        for row in message.kvs:
            print_key_value_fields(row, use_hex=use_hex)
        print(f'"More" : {str(message.more).lower()}\n"Count" : {message.count}')
    elif isinstance(message, m.WatchResponse):
        for event in message.events:
            print(f'"Type" : {"DELETE" if event.type else "PUT"}')
            if event.prev_kv is not None:
                print_key_value_fields(event.prev_kv, "Prev", use_hex=use_hex)
            print_key_value_fields(event.kv or KeyValue(), use_hex=use_hex)
    elif isinstance(message, m.DeleteRangeResponse):
        print(f'"Deleted" : {message.deleted}')
        for row in message.prev_kvs:
            print_key_value_fields(row, "Prev", use_hex=use_hex)
    elif isinstance(message, m.TxnResponse):
        print(f'"Succeeded" : {str(message.succeeded).lower()}')
        for operation in message.responses:
            inner = (
                operation.response_range
                or operation.response_put
                or operation.response_delete_range
                or operation.response_txn
            )
            if inner is not None:
                print_fields(inner, use_hex=use_hex)
    elif isinstance(message, m.AlarmResponse):
        for alarm in message.alarms:
            print(f'"MemberID" : {_id_text(alarm.memberID, use_hex=use_hex)}')
            print(f'"AlarmType" : {m.AlarmType.name_of(alarm.alarm)}\n')
    elif isinstance(message, m.MemberListResponse):
        for member in message.members:
            _print_member_fields(member, use_hex=use_hex)
    elif isinstance(message, AuthRoleGetResponse):
        for permission in message.perm:
            print(f'"PermType" :  {PermissionType.name_of(permission.permType)}')
            print(f'"Key" : {quoted(permission.key)}')
            print(f'"RangeEnd" : {quoted(permission.range_end)}')
    elif isinstance(message, AuthRoleListResponse):
        print('"Roles" :' + "".join(f" {quoted(name.encode())}" for name in message.roles))
    sys.stdout.flush()


_WITHOUT_FIELDS: Final = (
    AuthStatusResponse,
    AuthUserGetResponse,
    AuthUserListResponse,
    m.DowngradeResponse,
    m.MoveLeaderResponse,
)


def _id_text(number: int, *, use_hex: bool) -> str:
    return f"{number:x}" if use_hex else str(number)


def _print_member_fields(member: m.Member, *, use_hex: bool) -> None:
    print(f'"ID" : {_id_text(member.ID, use_hex=use_hex)}')
    print(f'"Name" : {quoted(member.name.encode())}')
    for url in member.peerURLs:
        print(f'"PeerURL" : {quoted(url.encode())}')
    for url in member.clientURLs:
        print(f'"ClientURL" : {quoted(url.encode())}')
    print(f'"IsLearner" : {str(member.isLearner).lower()}\n')


def print_key_value_fields(row: KeyValue, prefix: str = "", *, use_hex: bool = False) -> None:
    """The lines of one row."""
    print(f'"{prefix}Key" : {quoted(row.key)}')
    print(f'"{prefix}CreateRevision" : {row.create_revision}')
    print(f'"{prefix}ModRevision" : {row.mod_revision}')
    print(f'"{prefix}Version" : {row.version}')
    print(f'"{prefix}Value" : {quoted(row.value)}')
    print(f'"{prefix}Lease" : {lease_text(row.lease, use_hex=use_hex)}')


def lease_text(lease_id: int, *, use_hex: bool) -> str:
    """A lease's ID in the fields format."""
    return f"{lease_id:016x}" if use_hex else str(lease_id)


def print_header_fields(header: ResponseHeader | None, *, use_hex: bool = False) -> None:
    """The header's lines of the fields format."""
    found = header or ResponseHeader()
    print(f'"ClusterID" : {_id_text(found.cluster_id, use_hex=use_hex)}')
    print(f'"MemberID" : {_id_text(found.member_id, use_hex=use_hex)}')
    if found.revision:  # answers about members have none
        print(f'"Revision" : {found.revision}')
    print(f'"RaftTerm" : {found.raft_term}')


def _title(name: str) -> str:
    return "".join(part[:1].upper() + part[1:] for part in name.split("_"))


def quoted(data: bytes) -> str:
    """Bytes as Go's ``%q`` writes a string."""
    out = ['"']
    for char in data.decode("utf-8", "surrogateescape"):
        code = ord(char)
        if char in '"\\':
            out.append("\\" + char)
        elif char in _GO_ESCAPES:
            out.append(_GO_ESCAPES[char])
        elif 0xDC80 <= code <= 0xDCFF:
            out.append(f"\\x{code - 0xDC00:02x}")
        elif code < 0x20 or code == 0x7F:
            out.append(f"\\x{code:02x}")
        elif char.isprintable():
            out.append(char)
        else:
            out.append(f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}")
    return "".join(out) + '"'


_GO_ESCAPES: Final = {
    "\a": "\\a", "\b": "\\b", "\f": "\\f", "\n": "\\n", "\r": "\\r", "\t": "\\t", "\v": "\\v",
}  # fmt: skip


# --- simple and table -----------------------------------------------------------------------


def hexadecimal(data: bytes) -> str:
    """Bytes as ``--hex`` shows them."""
    return "".join(f"\\x{byte:02x}" for byte in data)


def print_key_values(
    rows: Iterable[KeyValue],
    *,
    use_hex: bool = False,
    values_only: bool = False,
    keys_only: bool = False,
) -> None:
    """Key and value on lines of their own, as ``etcdctl get`` does."""

    def shown(data: bytes) -> bytes:
        return hexadecimal(data).encode() if use_hex else data

    for row in rows:
        if not values_only:
            write(shown(row.key))
        if not keys_only or values_only:
            write(shown(row.value))
        elif keys_only:
            write(b"")


def print_table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """A table with etcdctl's borders: cells to the right, titles in the middle."""
    widths = [max([len(header[i]), *(len(row[i]) for row in rows)]) for i in range(len(header))]
    lines = ["─" * (width + 2) for width in widths]
    # An odd space goes to the right of a title, as in Go's table writer.
    titles = (
        " " * ((width - len(name)) // 2)
        + name
        + " " * (width - len(name) - (width - len(name)) // 2)
        for name, width in zip(header, widths, strict=True)
    )
    print("┌" + "┬".join(lines) + "┐")
    print("│" + "│".join(f" {title} " for title in titles) + "│")
    print("├" + "┼".join(lines) + "┤")
    for row in rows:
        print(
            "│"
            + "│".join(f" {cell:>{width}} " for cell, width in zip(row, widths, strict=True))
            + "│"
        )
    print("└" + "┴".join(lines) + "┘")


def duration_text(seconds: float) -> str:
    """A duration as Go prints it, such as ``1.5ms``."""
    nanoseconds = round(seconds * 1e9)
    if nanoseconds == 0:
        return "0s"
    for unit, size in (("ns", 1), ("µs", 1_000), ("ms", 1_000_000)):
        if nanoseconds < size * 1000:
            return (
                f"{nanoseconds / size:.{len(str(size)) - 1}f}".rstrip("0").rstrip(".") + unit
                if size > 1
                else f"{nanoseconds}{unit}"
            )
    minutes, rest = divmod(nanoseconds, 60_000_000_000)
    text = f"{rest / 1e9:.9f}".rstrip("0").rstrip(".") + "s"
    if not minutes:
        return text
    hours, minutes = divmod(minutes, 60)
    return (f"{hours}h" if hours else "") + f"{minutes}m" + text


def size_text(size_bytes: int) -> str:
    """Sizes as etcdctl prints them: powers of a thousand, two digits."""
    size = float(size_bytes)
    for unit in ("B", "kB", "MB", "GB"):
        if size < 1000 or unit == "GB":
            return f"{size:.0f} {unit}" if size >= 10 or unit == "B" else f"{size:.1f} {unit}"
        size /= 1000
    return f"{size_bytes} B"
