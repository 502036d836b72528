"""Protocol buffers, table driven: a message is a dataclass whose fields say number and kind.

Wire format: https://protobuf.dev/programming-guides/encoding/. Only what etcd's API uses exists:
varint and length-delimited fields, packed or unpacked repeated varints. Unknown fields are
skipped, as every protobuf reader must, so that newer clients keep working.

The few messages on the hot path are written by hand in ``etcdwire.hot``.
"""

from __future__ import annotations

import dataclasses
import enum
import struct
from collections.abc import Callable
from functools import cache
from typing import Any, ClassVar, Final, TypeVar

from etcdwire.data_classes import frozen

U64 = (1 << 64) - 1
M = TypeVar("M", bound="Message")


class DecodeError(ValueError):
    """These bytes are not a message of the expected type."""


class TooDeepError(DecodeError):
    """Too many messages lie within each other."""


class Kind(enum.Enum):
    """How a field's value is carried."""

    BYTES = "bytes"
    STRING = "string"
    INT64 = "int64"
    UINT64 = "uint64"
    INT32 = "int32"
    UINT32 = "uint32"
    BOOL = "bool"
    ENUM = "enum"
    MESSAGE = "message"


_SCALARS: Final = {kind.value: kind for kind in Kind}
VARINT_KINDS = frozenset(
    {Kind.INT64, Kind.UINT64, Kind.INT32, Kind.UINT32, Kind.BOOL, Kind.ENUM},
)


_BYTES, _MESSAGE, _TEXT, _NUMBER, _SWITCH = range(5)
_CARRIED: Final = {
    Kind.BYTES: _BYTES,
    Kind.MESSAGE: _MESSAGE,
    Kind.STRING: _TEXT,
    Kind.BOOL: _SWITCH,
}
"""Numbers for the decoder's loop: comparing members of an enumeration takes longer than a field."""


@frozen
class Field:
    """One row of a message's table."""

    number: int
    name: str
    kind: Kind
    type_name: str = ""
    repeated: bool = False
    tag: bytes = b""
    oneof: bool = False
    """Member of the message's oneof: written although zero, because presence is its meaning."""


TYPES: dict[str, type[Message]] = {}
ENUMS: dict[str, type[enum.IntEnum]] = {}
_DEFAULTS: Final[dict[Kind, Any]] = {
    Kind.BYTES: b"",
    Kind.STRING: "",
    Kind.BOOL: False,
    Kind.MESSAGE: None,
}
"""Of single fields; numbers begin with 0."""


class _Table:
    """A table of a message's fields, which is made when the first message is read or written."""

    __slots__ = ("_make", "_name")

    def __init__(self, name: str, make: Callable[[type[Message]], Any]) -> None:
        self._name = name
        self._make = make

    def __get__(self, _: object, message_type: type[Message]) -> Any:
        table = self._make(message_type)
        setattr(message_type, self._name, table)
        return table


def _list_by_tag(message_type: type[Message]) -> dict[int, tuple[str, int, Field]]:
    return {
        row.tag[0]: (row.name, _CARRIED.get(row.kind, _NUMBER), row)
        for row in message_type.FIELDS
        if len(row.tag) == 1 and not (row.repeated and row.kind in VARINT_KINDS)
    }


_TABLES: Final = (
    _Table("FIELDS", lambda kind: tuple(map(_read_row, dataclasses.fields(kind)))),  # type: ignore[arg-type]
    _Table("BY_NUMBER", lambda kind: {row.number: row for row in kind.FIELDS}),
    _Table("BY_TAG", _list_by_tag),
)


class Message:
    """Base of all messages: dataclasses with slots whose fields are made by ``of``."""

    __slots__ = ()
    FIELDS: ClassVar[tuple[Field, ...]] = ()
    BY_NUMBER: ClassVar[dict[int, Field]] = {}
    BY_TAG: ClassVar[dict[int, tuple[str, int, Field]]] = {}
    """(name, how it is carried, field) of the usual fields: one byte says number and wire type."""

    def __init_subclass__(cls) -> None:
        """Make it known by its name."""
        cls.FIELDS, cls.BY_NUMBER, cls.BY_TAG = _TABLES  # type: ignore[assignment]
        TYPES[cls.__name__] = cls


def of(number: int, type_text: str) -> Any:
    """A message's field: its number, and a scalar kind, an enum's or a message's name; ``repeated``
    or ``oneof`` may precede.
    """
    kind, _, is_repeated, is_oneof = _read_type(type_text)
    metadata = {"number": number, "type": type_text}
    if is_repeated:
        return dataclasses.field(default_factory=list, metadata=metadata)
    default = None if is_oneof else _DEFAULTS.get(kind, 0)
    return dataclasses.field(default=default, metadata=metadata)


@cache
def _read_type(type_text: str) -> tuple[Kind, str, bool, bool]:
    """(kind, its name, whether it is repeated, whether it is of a oneof)."""
    *label, name = type_text.split()
    kind = Kind.ENUM if name in ENUMS else _SCALARS.get(name, Kind.MESSAGE)
    return kind, name, "repeated" in label, "oneof" in label


def declare(message: type[Message], table: str) -> None:
    """Describe a message's fields without ``of``: one ``number name type`` per line."""
    rows = (line.split(maxsplit=2) for line in table.strip().splitlines())
    message.FIELDS = tuple(_make_field(int(number), name, text) for number, name, text in rows)


def _read_row(field: dataclasses.Field[Any]) -> Field:
    return _make_field(field.metadata["number"], field.name, field.metadata["type"])


def _make_field(number: int, name: str, type_text: str) -> Field:
    kind, type_name, is_repeated, is_oneof = _read_type(type_text)
    tag = encode_varint(number << 3 | (0 if kind in VARINT_KINDS else 2))
    return Field(number, name, kind, type_name, is_repeated, tag, oneof=is_oneof)


_SMALL = [bytes((i,)) for i in range(128)]
_pack_two, _pack_three, _pack_four = (struct.Struct(f"{size}B").pack for size in (2, 3, 4))


def encode_varint(value: int) -> bytes:
    """Encode one varint; negative numbers take ten bytes (two's complement, 64 bits)."""
    if 0 <= value < 128:
        return _SMALL[value]
    if 0 < value < 16384:
        return _pack_two(value & 127 | 128, value >> 7)
    if 0 < value < 2097152:
        return _pack_three(value & 127 | 128, value >> 7 & 127 | 128, value >> 14)
    if 0 < value < 268435456:
        low, high = value & 127 | 128, value >> 14
        return _pack_four(low, value >> 7 & 127 | 128, high & 127 | 128, high >> 7)
    value &= U64
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)


def decode_varint(data: bytes, at: int) -> tuple[int, int]:
    """Return the unsigned value at ``at`` and the position after it."""
    try:
        byte = data[at]
        at += 1
        if byte < 128:
            return byte, at
        value = byte & 127
        shift = 7
        while True:
            byte = data[at]
            at += 1
            value |= (byte & 127) << shift
            if byte < 128:
                return value & U64, at
            shift += 7
            if shift > 63:
                raise DecodeError("varint longer than ten bytes")
    except IndexError:
        raise DecodeError("truncated varint") from None


def to_signed(value: int) -> int:
    """Read an unsigned 64-bit varint as int64."""
    return value - (1 << 64) if value >> 63 else value


_LEASE_IDS: Final = ("lease", "ID")
"""Signed on the wire, but any 64 bits name a lease: programs make them from hashes."""


def _encode_scalar(field: Field, value: Any) -> bytes:
    kind = field.kind
    raw: bytes
    if kind is Kind.BYTES:
        raw = value
        try:
            return encode_varint(len(raw)) + raw
        except TypeError:
            raise TypeError(f"{field.name} takes bytes, not {value!r}") from None
    if kind is Kind.STRING:
        raw = value.encode("utf-8", "surrogateescape")
        return encode_varint(len(raw)) + raw
    if kind is Kind.MESSAGE:
        raw = encode(value)
        return encode_varint(len(raw)) + raw
    number = int(value)
    is_unsigned = kind is Kind.UINT64 or field.name in _LEASE_IDS
    if not -1 << 63 <= number < 1 << (64 if is_unsigned else 63):
        raise OverflowError(f"{field.name}: {number} has more than 64 bits")
    return encode_varint(number)


def encode(message: Message) -> bytes:
    """Encode a message; fields at their default are left out (proto3)."""
    parts: list[bytes] = []
    for field in message.FIELDS:
        value = getattr(message, field.name)
        if field.repeated:
            if value and field.kind in VARINT_KINDS:
                packed = b"".join(encode_varint(int(v)) for v in value)
                parts.append(encode_varint(field.number << 3 | 2))
                parts.append(encode_varint(len(packed)))
                parts.append(packed)
            else:
                for item in value:
                    parts.append(field.tag)
                    parts.append(_encode_scalar(field, item))
        elif value is not None and (value or field.oneof or field.kind is Kind.MESSAGE):
            parts.append(field.tag)
            parts.append(_encode_scalar(field, value))
    return b"".join(parts)


REQUEST_FIELDS_MAX: Final = 10_000
"""Each takes up to 2 us to decode, and 1.5 MiB may hold 750,000 of them."""
DEPTH_MAX: Final = 270
"""Messages within each other; the 128 levels of etcd's deepest transaction have two each.

Python's own limit would depend on who calls: what one caller decodes, the next one could not. It
is 1000 frames, and a message takes up to three.
"""


class _Budget:
    """Fields that may still come, in a message and all within it."""

    __slots__ = ("left",)

    def __init__(self, left: int) -> None:
        self.left = left

    def spend(self) -> None:
        self.left -= 1
        if self.left < 0:
            raise DecodeError("too many fields")


def _decode_value(
    field: Field, data: bytes, at: int, budget: _Budget | None, depth_max: int
) -> tuple[Any, int]:
    value, at = decode_varint(data, at)
    if field.kind in VARINT_KINDS:
        return _read_number(field.kind, value), at
    stop = at + value
    if stop > len(data):
        raise DecodeError(f"field {field.name}: {value} bytes announced, {len(data) - at} left")
    raw = data[at:stop]
    if field.kind is Kind.MESSAGE:
        return _decode(TYPES[field.type_name], raw, budget, depth_max - 1), stop
    return (raw if field.kind is Kind.BYTES else _read_text(field.name, raw)), stop


def decode(message_type: type[M], data: bytes, depth_max: int = DEPTH_MAX) -> M:
    """Decode one message.

    Raises:
        DecodeError: truncated or contradictory bytes, or messages that are nested too deeply.
    """
    return _decode(message_type, data, None, depth_max)


def decode_request(message_type: type[M], data: bytes, fields_max: int = REQUEST_FIELDS_MAX) -> M:
    """Decode what a client sent: not more of it than is done in a moment.

    Raises:
        DecodeError: see ``decode``; or it has too many fields.
    """
    # A field has two bytes at least.
    budget = _Budget(fields_max) if len(data) > 2 * fields_max else None
    return _decode(message_type, data, budget, DEPTH_MAX)


def _decode(message_type: type[M], data: bytes, budget: _Budget | None, depth_max: int) -> M:
    if not depth_max:
        raise TooDeepError("messages are nested too deeply")
    message = message_type()
    by_tag = message_type.BY_TAG
    at, end = 0, len(data)
    while at < end:
        if budget is not None:
            budget.spend()
        row = by_tag.get(data[at])
        if row is None:
            at = _decode_unusual(message, data, at, budget, depth_max)
            continue
        name, carried, field = row
        value: Any
        at += 1
        if at < end and data[at] < 128:
            value = data[at]
            at += 1
        else:
            value, at = decode_varint(data, at)
        if carried < _NUMBER:
            stop = at + value
            if stop > end:
                raise DecodeError(f"field {name}: {value} bytes announced, {end - at} left")
            raw = data[at:stop]
            at = stop
            if carried == _MESSAGE:
                value = _decode(TYPES[field.type_name], raw, budget, depth_max - 1)
            else:
                value = raw if carried == _BYTES else _read_text(name, raw)
        elif value > 127 or carried == _SWITCH:
            value = _read_number(field.kind, value)
        if field.repeated:
            getattr(message, name).append(value)
        else:
            setattr(message, name, value)
            if field.oneof:
                _leave_only(message, name)
    return message


def _leave_only(message: Message, name: str) -> None:
    """Of a oneof the last member counts, whatever came before it: all who read must agree."""
    for field in message.FIELDS:
        if field.oneof and field.name != name:
            setattr(message, field.name, None)


def _read_text(name: str, raw: bytes) -> str:
    try:
        return raw.decode("utf-8")
    except UnicodeDecodeError:
        raise DecodeError(f"field {name}: invalid UTF-8") from None


def _read_number(kind: Kind, value: int) -> object:
    """Return an int or a bool. If this said ``int``, compiled code would turn True into 1."""
    if kind is Kind.BOOL:
        return bool(value)
    if kind is Kind.UINT64:
        return value
    if kind is Kind.UINT32:
        return value & 0xFFFFFFFF
    return to_signed(value)


def _decode_unusual(
    message: Message, data: bytes, at: int, budget: _Budget | None, depth_max: int
) -> int:
    """A field with a large number, of another wire type, unknown, or of packed numbers."""
    tag, at = decode_varint(data, at)
    field = message.BY_NUMBER.get(tag >> 3)
    wire = tag & 7
    if field is None:
        return skip_field(tag, data, at)
    if field.repeated and field.kind in VARINT_KINDS and wire == 2:
        length, at = decode_varint(data, at)
        stop = at + length
        if stop > len(data):
            raise DecodeError(f"field {field.name}: truncated")
        while at < stop:
            if budget is not None:
                budget.spend()
            number, at = decode_varint(data, at)
            getattr(message, field.name).append(_read_number(field.kind, number))
        return at
    expected = 0 if field.kind in VARINT_KINDS else 2
    if wire != expected:
        raise DecodeError(f"field {field.name}: wire type {wire}")
    value, at = _decode_value(field, data, at, budget, depth_max)
    if field.repeated:
        getattr(message, field.name).append(value)
    else:
        setattr(message, field.name, value)
        if field.oneof:
            _leave_only(message, field.name)
    return at


def skip_field(tag: int, data: bytes, at: int) -> int:
    """Return the position after an unknown field's value."""
    wire = tag & 7
    if tag >> 3 == 0:
        raise DecodeError("field number 0")
    if wire == 0:
        return decode_varint(data, at)[1]
    if wire == 1:
        at += 8
    elif wire == 5:
        at += 4
    elif wire == 2:
        length, at = decode_varint(data, at)
        at += length
    else:
        raise DecodeError(f"wire type {wire}")
    if at > len(data):
        raise DecodeError("truncated field")
    return at
