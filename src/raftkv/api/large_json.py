"""Translates a large response to JSON in slices, so that heartbeats can leave in between."""

from collections.abc import Callable, Iterator
from typing import Final

from etcdwire.messages import RangeResponse
from etcdwire.protobuf import Message, decode, decode_varint, skip_field
from etcdwire.texts.json_v3 import dump_value, dumps, to_json

SLICE_BYTES: Final = 32 << 10


def translate(kind: type[Message], body: bytes, on_progress: Callable[[], None]) -> bytes:
    """Return the JSON text of an encoded message, and report progress between slices."""
    if len(body) <= SLICE_BYTES or kind is RangeResponse:  # long ranges arrive in pieces
        return dumps(decode(kind, body))
    texts: dict[str, list[bytes]] = {}
    for piece in _split(body):
        on_progress()
        for name, value in to_json(decode(kind, piece)).items():
            text = dump_value(value)
            texts.setdefault(name, []).append(text[1:-1] if isinstance(value, list) else text)
    return b"{%b}" % b",".join(
        (b'"%b":[%b]' if one.repeated else b'"%b":%b') % (one.name.encode(), b",".join(parts))
        for one in kind.FIELDS
        if (parts := texts.get(one.name))
    )


def _split(body: bytes) -> Iterator[bytes]:
    """Yield slices of whole fields."""
    start = end = 0
    while end < len(body):
        tag, at = decode_varint(body, end)
        end = skip_field(tag, body, at)
        if end - start >= SLICE_BYTES or end == len(body):
            yield body[start:end]
            start = end
