"""The JSON gateway's form of v3 messages (grpc-gateway 1 with jsonpb, as etcd 3.4 runs it).

Out: original field names, 64-bit numbers as strings, bytes in base64, enums by name, defaults left
out. In: original or camelCase names, numbers or strings, enum names or numbers, base64 in the
standard or URL alphabet. Unknown fields are skipped, so that newer clients keep working.
"""

from __future__ import annotations

import base64
import binascii
import json
import re
from collections.abc import Iterable, Sequence
from typing import Any, Final, TypeVar

from etcdwire.messages import KeyValue, RangeResponse
from etcdwire.protobuf import ENUMS, REQUEST_FIELDS_MAX, TYPES, Field, Kind, Message

M = TypeVar("M", bound=Message)
_WIDE = frozenset({Kind.INT64, Kind.UINT64})
_LIMITS = {
    Kind.INT64: (-(1 << 63), (1 << 63) - 1),
    Kind.UINT64: (0, (1 << 64) - 1),
    Kind.INT32: (-(1 << 31), (1 << 31) - 1),
    Kind.UINT32: (0, (1 << 32) - 1),
}


class JsonError(ValueError):
    """This JSON is not the message; the text says where."""

    documents: Sequence[bytes] = ()
    """Those that ``DocumentSplitter.feed`` completed before the error."""


class DocumentTooLargeError(JsonError):
    """A document that is still incomplete exceeds the limit."""

    def __init__(self, size_bytes: int, limit_bytes: int) -> None:
        super().__init__(f"a document of more than {limit_bytes} bytes")
        self.size_bytes = size_bytes
        self.limit_bytes = limit_bytes


def to_camel(name: str) -> str:
    """``range_end`` to ``rangeEnd``."""
    return re.sub(r"_([a-z])", lambda match: match.group(1).upper(), name)


def to_json(message: Message) -> dict[str, Any]:
    """A message as a JSON object."""
    out: dict[str, Any] = {}
    for field in message.FIELDS:
        value = getattr(message, field.name)
        if field.repeated:
            if value:
                out[field.name] = [_value_out(field, item) for item in value]
        elif value is not None and (value or field.oneof or field.kind is Kind.MESSAGE):
            out[field.name] = _value_out(field, value)
    return out


def dumps(message: Message) -> bytes:
    """A message as compact JSON text."""
    if isinstance(message, RangeResponse) and len(message.kvs) > 1:
        outline = RangeResponse(message.header, [KeyValue()], message.more, message.count)
        return dumps(outline).replace(b"[{}]", b"[%b]" % dump_key_values(message.kvs))
    return dump_value(to_json(message))


def dump_value(value: object) -> bytes:
    """A result of ``to_json``, or a part of one, as compact JSON text."""
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode()


def dump_key_values(rows: Iterable[KeyValue]) -> bytes:
    """``dumps`` of each, joined by commas. Base64 needs no escaping, which ``json`` would look for."""
    objects = []
    for row in rows:
        fields = (
            b',"key":"%b"' % base64.b64encode(row.key) if row.key else b"",
            b',"create_revision":"%d"' % row.create_revision if row.create_revision else b"",
            b',"mod_revision":"%d"' % row.mod_revision if row.mod_revision else b"",
            b',"version":"%d"' % row.version if row.version else b"",
            b',"value":"%b"' % base64.b64encode(row.value) if row.value else b"",
            b',"lease":"%d"' % row.lease if row.lease else b"",
        )
        objects.append(b"{%b}" % b"".join(fields)[1:])
    return b",".join(objects)


def _value_out(field: Field, value: Any) -> Any:
    if field.kind in _WIDE:
        return str(value)
    if field.kind is Kind.BYTES:
        return base64.b64encode(value).decode("ascii")
    if field.kind is Kind.ENUM:
        try:
            return ENUMS[field.type_name](value).name
        except ValueError:
            return value
    if field.kind is Kind.MESSAGE:
        return to_json(value)
    return value


def loads(message_type: type[M], text: bytes, fields_max: int = REQUEST_FIELDS_MAX) -> M:
    """Read a message from JSON text; an empty text is the empty message.

    Raises:
        JsonError: not JSON, a value of the wrong kind, or too many fields.
    """
    if sum(map(text.count, _BETWEEN_FIELDS)) > fields_max:
        raise JsonError("too many fields")
    if not text.strip():
        return message_type()
    data = read_document(text)
    return message_type() if data is None else from_json(message_type, data)


def read_document(text: bytes) -> Any:
    """Read the first document of a text as Go's decoder does.

    What stands behind it is not looked at, and what is no character becomes U+FFFD.

    Raises:
        JsonError: it is not JSON.
    """
    try:
        whole = text.decode(json.detect_encoding(text), "replace").lstrip(" \t\r\n")
        data, _ = _DECODER.raw_decode(whole)
        return _without_surrogates(data) if _HALF_ESCAPE.search(whole) else data
    except (ValueError, RecursionError) as error:
        raise JsonError(str(error)) from None


_DECODER: Final = json.JSONDecoder()
_HALF_ESCAPE: Final = re.compile(r"\\u[dD][89a-fA-F]")
_HALF: Final = re.compile("[\ud800-\udfff]")


def _without_surrogates(data: Any) -> Any:
    """The same with U+FFFD for each half of a pair whose other half is missing."""
    if isinstance(data, str):
        return _HALF.sub("\ufffd", data)
    if isinstance(data, list):
        return [_without_surrogates(item) for item in data]
    if isinstance(data, dict):
        return {_HALF.sub("\ufffd", name): _without_surrogates(v) for name, v in data.items()}
    return data


def from_json(message_type: type[M], data: Any, depth: int = 0) -> M:
    """Read a message from a JSON object.

    Raises:
        JsonError: see ``loads``.
    """
    if not isinstance(data, dict):
        raise JsonError(f"json: cannot unmarshal {_kind_of(data)} into {message_type.__name__}")
    if depth > 32:
        raise JsonError("nested too deeply")
    names = _NAMES.get(message_type)
    if names is None:
        names = {}
        for field in message_type.FIELDS:
            names[field.name] = field
            names[to_camel(field.name)] = field
        _NAMES[message_type] = names
    message = message_type()
    chosen = 0
    for name, value in data.items():
        known = names.get(name)
        if known is None or value is None:
            continue
        if known.repeated:
            if not isinstance(value, list):
                raise JsonError(f"{name}: expected a list")
            setattr(message, known.name, [_value_in(known, item, depth) for item in value])
        else:
            setattr(message, known.name, _value_in(known, value, depth))
            chosen += known.oneof
            if chosen > 1:
                raise JsonError(f'error parsing "{name}": another of its oneof is already set')
    return message


_BETWEEN_FIELDS: Final = (b",", b"{", b"[")
_NAMES: dict[type[Message], dict[str, Field]] = {}


def _kind_of(data: Any) -> str:
    return {list: "array", str: "string", bool: "bool", int: "number", float: "number"}.get(
        type(data),
        "null",
    )


def _value_in(field: Field, value: Any, depth: int) -> Any:
    kind = field.kind
    if kind is Kind.BYTES:
        return _bytes_in(field, value)
    if kind is Kind.STRING:
        if not isinstance(value, str):
            raise JsonError(f"{field.name}: expected a string")
        return value
    if kind is Kind.BOOL:
        if not isinstance(value, bool):
            raise JsonError(f"{field.name}: expected true or false")
        return value
    if kind is Kind.MESSAGE:
        return from_json(TYPES[field.type_name], value, depth + 1)
    if kind is Kind.ENUM and isinstance(value, str):
        member = ENUMS[field.type_name].__members__.get(value)
        if member is None:
            raise JsonError(f'unknown value "{value}" for enum {field.type_name}')
        return int(member)
    return _number_in(field, value)


_NOT_BASE64 = re.compile(r"[^A-Za-z0-9+/=\r\n]")
"""Line ends are allowed, as the command ``base64`` makes them."""
_LINE_ENDS = str.maketrans("", "", "\r\n")


def _bytes_in(field: Field, value: Any) -> bytes:
    if not isinstance(value, str):
        raise JsonError(f"{field.name}: expected base64 text")
    text = value.replace("-", "+").replace("_", "/")
    bad = _NOT_BASE64.search(text)
    if bad is not None:
        raise JsonError(f"illegal base64 data at input byte {bad.start()}")
    text = text.translate(_LINE_ENDS)
    try:
        return base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
    except (binascii.Error, ValueError):
        raise JsonError(f"{field.name}: illegal base64 data") from None


def _number_in(field: Field, value: Any) -> int:
    if isinstance(value, bool):
        raise JsonError(f"{field.name}: expected a number")
    if isinstance(value, str):
        try:
            number = int(value)
        except ValueError:
            raise JsonError(f"{field.name}: not a number: {value!r}") from None
    elif isinstance(value, int) or (isinstance(value, float) and value.is_integer()):
        number = int(value)
    else:
        raise JsonError(f"{field.name}: expected a number")
    low, high = _LIMITS.get(field.kind, _LIMITS[Kind.INT32])
    if not low <= number <= high:
        raise JsonError(f"{field.name}: {number} is out of range")
    return number


class DocumentSplitter:
    """Cuts a body that comes in pieces into its JSON objects, whatever stands between them."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit = limit_bytes
        self._buffer = bytearray()
        self._at = 0
        """How far the buffer was looked through."""
        self._depth = 0
        self._is_in_string = False

    def feed(self, data: bytes) -> list[bytes]:
        """The objects that are complete now.

        Raises:
            JsonError: one is longer than the limit, or what stands there is no object.
        """
        self._buffer += data
        found: list[bytes] = []
        try:
            self._cut(found)
        except JsonError as error:
            error.documents = found
            raise
        return found

    def _cut(self, found: list[bytes]) -> None:
        buffer = self._buffer
        start = 0
        while True:
            match = (_IN_STRING if self._is_in_string else _OUTSIDE).search(buffer, self._at)
            if match is None:
                self._at = len(buffer)
                break
            sign = match.group()
            self._at = match.end()
            if self._is_in_string:
                if sign == b"\\":
                    if self._at == len(buffer):  # what it escapes comes with the next piece
                        self._at -= 1
                        break
                    self._at += 1
                else:
                    self._is_in_string = False
            elif sign == b'"':
                self._is_in_string = True
            elif sign == b"{":
                self._depth += 1
            else:
                self._depth -= 1
                if self._depth == 0:
                    found.append(bytes(buffer[start : self._at]))
                    start = self._at
                elif self._depth < 0:
                    raise JsonError("invalid character '}' looking for beginning of value")
        del buffer[:start]
        self._at -= start
        if not self._depth and buffer.strip():
            raise JsonError(f"invalid character {chr(buffer.strip()[0])!r} in the request")
        if len(buffer) > self._limit:
            raise DocumentTooLargeError(len(buffer), self._limit)

    @property
    def is_between(self) -> bool:
        """Whether no object has begun and not ended."""
        return not self._depth


_OUTSIDE: Final = re.compile(rb'["{}]')
_IN_STRING: Final = re.compile(rb'["\\]')
