"""Messages in bytes that the format allows but our encoder never writes, and some that are damaged."""

from __future__ import annotations

import random

from etcdwire.hot import encode_field
from etcdwire.protobuf import VARINT_KINDS, Kind, Message, encode_varint

_PUT = encode_field(b"\x12", b"\x0a\x01k\x12\x01v")


def encode_oddly(message: Message, chance: random.Random) -> bytes:
    """With empty fields, fields that come twice or out of order, and needlessly long numbers."""

    def number(value: int) -> bytes:
        data = encode_varint(value)
        is_padded = len(data) < 10 and chance.random() < 0.02
        return data[:-1] + bytes((data[-1] | 128, 0)) if is_padded else data

    parts: list[bytes] = []
    for field in message.FIELDS:
        value = getattr(message, field.name)
        is_written = bool(value) or field.oneof or chance.random() < 0.15
        for item in value if field.repeated else [value] * (value is not None and is_written):
            if field.kind in VARINT_KINDS:
                parts.append(number(field.number << 3) + number(int(item)))
                continue
            data = encode_oddly(item, chance) if field.kind is Kind.MESSAGE else item
            data = data.encode() if field.kind is Kind.STRING else data
            parts.append(number(field.number << 3 | 2) + number(len(data)) + data)
    if parts and chance.random() < 0.05:
        parts.append(chance.choice(parts))
    if chance.random() < 0.05:
        chance.shuffle(parts)
    whole = b"".join(parts)
    return whole[:-1] if chance.random() < 0.02 else whole


def hide_nesting(levels: int, *, has_long_tags: bool = False) -> bytes:
    """A transaction of one put, before which so many nested ones stand in the same operation.

    Of a oneof the last member counts: they are decoded, but no check sees them.
    """
    then, nested = (b"\x92\0", b"\xa2\0") if has_long_tags else (b"\x12", b"\x22")
    inner = b""
    for _ in range(levels - 1):
        inner = encode_field(then, encode_field(nested, inner))
    return encode_field(b"\x12", encode_field(nested, inner) + _PUT)
