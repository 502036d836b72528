"""gRPC over HTTP/2: message framing and trailers.

Source: the "gRPC over HTTP2" protocol description of the gRPC project.
"""

from __future__ import annotations

import zlib
from typing import Final

from etcdwire.errors import Code
from etcdwire.http.frames import SETTING_MAX
from etcdwire.http.hpack import Headers, encode_headers

RESPONSE_HEADERS: Final = encode_headers(
    ((b":status", b"200"), (b"content-type", b"application/grpc")),
)
MAX_AGE: Final = b"max-age"
"""Metadata of ours for a Range: how many seconds old the answer may be. An etcd ignores it."""
PREFIX_BYTES: Final = 5
MESSAGE_BYTES_MAX: Final = (1 << 31) - 1
"""Where nothing else limits a message."""
TRAILERS_OK: Final = encode_headers(((b"grpc-status", b"0"), (b"grpc-message", b"")))


_STATUS_BYTES: Final = 256
"""Of an answer that is only a status, without its text: four fields of HPACK's 32 bytes and their own."""
_GZIP_BITS: Final = 16 + zlib.MAX_WBITS
"""Tells zlib to expect gzip's header and trailer."""


class FramingError(ValueError):
    """The length-prefixed message is malformed, too long, or compressed in an unknown way."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.messages: list[bytes] = []
        """Those that ``MessageReader.feed`` completed before the error."""


def frame(message: bytes) -> bytes:
    """Prefix a message: one byte of compression flag, four bytes of length."""
    return b"\x00" + len(message).to_bytes(4, "big") + message


def read_length(start: bytes) -> int:
    """Return the length that a message's prefix declares."""
    return int.from_bytes(start[1:PREFIX_BYTES], "big")


def unframe_one(body: bytes, encoding: bytes = b"", limit_bytes: int = MESSAGE_BYTES_MAX) -> bytes:
    """The one message of a unary request's body; ``encoding`` is what ``grpc-encoding`` says.

    Raises:
        FramingError: not exactly one message that can be read.
    """
    if len(body) < 5:
        raise FramingError(Code.INTERNAL, "request body shorter than a message prefix")
    if int.from_bytes(body[1:5], "big") != len(body) - 5:
        raise FramingError(Code.INTERNAL, "request body is not exactly one message")
    return decompress(body[5:], encoding, limit_bytes) if body[0] else body[5:]


def decompress(message: bytes, encoding: bytes, limit_bytes: int) -> bytes:
    """A message whose flag says that it is compressed.

    Raises:
        FramingError: damaged, above the limit, or by anything but gzip.
    """
    if encoding in (b"", b"identity"):
        text = "grpc: compressed flag set with identity or empty encoding"
        raise FramingError(Code.INTERNAL, text)
    if encoding != b"gzip":
        name = encoding.decode("latin-1")
        text = f'grpc: Decompressor is not installed for grpc-encoding "{name}"'
        raise FramingError(Code.UNIMPLEMENTED, text)
    reader = zlib.decompressobj(_GZIP_BITS)
    try:
        unpacked = reader.decompress(message, limit_bytes + 1)
    except zlib.error as error:
        text = f"grpc: failed to decompress the message: {error}"
        raise FramingError(Code.INTERNAL, text) from None
    if len(unpacked) > limit_bytes:
        text = f"grpc: received message after decompression larger than max {limit_bytes}"
        raise FramingError(Code.RESOURCE_EXHAUSTED, text)
    if not reader.eof or reader.unused_data:
        text = "grpc: failed to decompress the message: it is not exactly one gzip stream"
        raise FramingError(Code.INTERNAL, text)
    return unpacked


class MessageReader:
    """Cuts a stream's data into messages."""

    __slots__ = ("_buffer", "_encoding", "_limit")

    def __init__(self, limit_bytes: int, encoding: bytes = b"") -> None:
        """``encoding``: what ``grpc-encoding`` says."""
        self._buffer = bytearray()
        self._limit = limit_bytes
        self._encoding = encoding

    def feed(self, data: bytes) -> list[bytes]:
        """Return the messages that are now complete.

        Raises:
            FramingError: longer than the limit, or it cannot be decompressed.
        """
        self._buffer += data
        out: list[bytes] = []
        try:
            self._cut(out)
        except FramingError as error:
            error.messages = out
            raise
        return out

    def _cut(self, out: list[bytes]) -> None:
        buffer = self._buffer
        at = 0
        while len(buffer) - at >= 5:
            length = int.from_bytes(buffer[at + 1 : at + 5], "big")
            if length > self._limit:
                raise FramingError(
                    Code.RESOURCE_EXHAUSTED,
                    f"grpc: received message larger than max ({length} vs. {self._limit})",
                )
            if len(buffer) - at - 5 < length:
                break
            message = bytes(buffer[at + 5 : at + 5 + length])
            if buffer[at]:
                message = decompress(message, self._encoding, self._limit)
            out.append(message)
            at += 5 + length
        if at:
            del buffer[:at]


_TIMEOUT_UNITS_S: Final = {
    b"n": 1e-9, b"u": 1e-6, b"m": 1e-3, b"S": 1.0, b"M": 60.0, b"H": 3600.0,
}  # fmt: skip


def parse_timeout(raw: bytes) -> float | None:
    """Seconds of a ``grpc-timeout`` header: up to eight digits and a unit; None when malformed."""
    unit = _TIMEOUT_UNITS_S.get(raw[-1:])
    digits = raw[:-1]
    if unit is None or not digits.isdigit() or len(digits) > 8:
        return None
    return int(digits) * unit


def encode_message_text(text: str) -> bytes:
    """Percent-encode a status text for the ``grpc-message`` trailer."""
    out = bytearray()
    for byte in text.encode():
        if 0x20 <= byte <= 0x7E and byte != 0x25:
            out.append(byte)
        else:
            out += b"%%%02X" % byte
    return bytes(out)


def decode_message_text(raw: bytes) -> str:
    """Undo ``encode_message_text``; malformed escapes stay as they are."""
    out = bytearray()
    at = 0
    while at < len(raw):
        if raw[at] == 0x25 and at + 2 < len(raw):
            try:
                out.append(int(raw[at + 1 : at + 3], 16))
                at += 3
                continue
            except ValueError:
                pass
        out.append(raw[at])
        at += 1
    return out.decode("utf-8", "replace")


def trailers(code: Code, message: str, list_bytes: int = SETTING_MAX) -> bytes:
    """The trailers' header block of an answer that sent its headers already.

    ``list_bytes``: what the client takes of headers; a longer text is cut.
    """
    if code is Code.OK:
        return TRAILERS_OK
    return encode_headers(_status(code, message, list_bytes))


def trailers_only(code: Code, message: str, list_bytes: int = SETTING_MAX) -> bytes:
    """The single header block of an answer that is only a status; see ``trailers``."""
    return encode_headers(
        (
            (b":status", b"200"),
            (b"content-type", b"application/grpc"),
            *_status(code, message, list_bytes),
        ),
    )


def _status(code: Code, message: str, list_bytes: int) -> Headers:
    text = encode_message_text(message)
    room = max(list_bytes - _STATUS_BYTES, 0)
    if len(text) > room:
        text = text[:room]
        escape = text.rfind(b"%", -2)
        text = text[:escape] if escape >= 0 else text
    return (b"grpc-status", b"%d" % code), (b"grpc-message", text)
