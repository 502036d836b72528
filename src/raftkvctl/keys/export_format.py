"""The files of ``export`` and ``import``: JSON Lines, or the output of ``etcdctl get -w json``.

Each line is an object with ``key`` and ``value``. Bytes that are not text go into ``key_base64`` or
``value_base64`` instead. ``"leased": true`` marks a key that had a lease. There is no header, so that
files can be filtered, joined and compared line by line. The reader rejects unknown fields, so a later
version of the format can add one that changes a line's meaning.
"""

from __future__ import annotations

import base64
import itertools
import json
import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple, TextIO

from etcdwire import messages as m

READ_CHARS: Final = 1 << 16
RECORD_CHARS_MAX: Final = 64 << 20
"""Well above the largest request that etcd recommends, 10 MiB, in base64."""
_FIELDS: Final = frozenset({"key", "key_base64", "value", "value_base64", "leased"})
_RESPONSE_FIELDS: Final = ("header", "kvs", "count", "more")
_ROW_FIELDS: Final = frozenset(
    {"key", "value", "lease", "create_revision", "mod_revision", "version"}
)
_USE_GET: Final = "give the whole output of `etcdctl get -w json`"
_CONTROL: Final = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]")
_SPACE: Final = re.compile(r"[ \t\r\n\ufeff]*")
_RANGE_RESPONSE: Final = re.compile(r'\{\s*"(header|kvs|count|more)"')
_DECODER: Final = json.JSONDecoder()


class Record(NamedTuple):
    """One key of a file."""

    key: bytes
    value: bytes
    is_leased: bool
    line: int
    response: int = 0
    """Which of the file's etcdctl responses has the key, from 1; 0 for a line of ``export``."""


class FormatError(ValueError):
    """A line of the file is malformed."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(f"line {line}: {problem}")


def format_row(row: m.KeyValue) -> bytes:
    """Return a key's line."""
    fields: dict[str, object] = dict((_encode("key", row.key), _encode("value", row.value)))
    if row.lease:
        fields["leased"] = True
    line = json.dumps(fields, ensure_ascii=False)
    if not line.isprintable():  # editors drop or convert invisible characters
        line = json.dumps(fields)
    return line.encode() + b"\n"


def _encode(name: str, data: bytes) -> tuple[str, str]:
    if not _CONTROL.search(data):
        try:
            return name, data.decode()
        except UnicodeDecodeError:
            pass
    return f"{name}_base64", base64.b64encode(data).decode()


def read_records(source: TextIO) -> Iterator[Record]:
    """Yield the keys of a file, with one of them in memory at a time.

    Raises:
        FormatError: at the first malformed line.
    """
    scanner = _Scanner(source)
    numbers = itertools.count(1)
    while scanner.peek():
        if scanner.matches(_RANGE_RESPONSE):
            yield from _read_response(scanner, next(numbers))
        else:
            line = scanner.line
            yield _parse_line(scanner.read_value(), line)


def _parse_line(fields: Any, line: int) -> Record:
    if not isinstance(fields, dict):
        raise FormatError(line, 'expected an object such as {"key": "a", "value": "b"}')
    if unknown := fields.keys() - _FIELDS:
        if "mod_revision" in unknown:
            raise FormatError(line, f'this is one item of "kvs": {_USE_GET}')
        known = ", ".join(sorted(_FIELDS))
        raise FormatError(line, f"unknown field {json.dumps(min(unknown))}: use {known}")
    is_leased = fields.get("leased", False)
    if not isinstance(is_leased, bool):
        raise FormatError(line, '"leased" must be true or false')
    key = _read_field(fields, "key", line)
    return Record(_check_key(key, line), _read_field(fields, "value", line), is_leased, line)


def _read_field(fields: dict[str, Any], name: str, line: int) -> bytes:
    encoded = f"{name}_base64"
    if (name in fields) == (encoded in fields):
        raise FormatError(line, f'give exactly one of "{name}" and "{encoded}"')
    if encoded in fields:
        return _decode_base64(fields[encoded], encoded, line)
    text = fields[name]
    if not isinstance(text, str):
        raise FormatError(line, f'"{name}" must be a string: put it in double quotes')
    try:
        return text.encode()
    except UnicodeEncodeError:
        problem = f'"{name}" is not valid Unicode: save the file as UTF-8, or use "{encoded}"'
        raise FormatError(line, problem) from None


def _decode_base64(text: Any, name: str, line: int) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except (TypeError, ValueError):
        raise FormatError(line, f'"{name}" is not valid base64') from None


def _check_key(key: bytes, line: int) -> bytes:
    if not key:
        raise FormatError(line, "the key is empty")
    return key


def _read_response(scanner: _Scanner, number: int) -> Iterator[Record]:
    """Read a RangeResponse, which has all keys on one line and omits empty values."""
    fields: dict[str, Any] = {}
    for _ in scanner.read_items("{", "}"):
        name = scanner.read_value()
        if name not in _RESPONSE_FIELDS:
            raise FormatError(scanner.line, f"unknown field {json.dumps(name)}: {_USE_GET}")
        scanner.expect(":")
        fields[name] = None if name == "kvs" else scanner.read_value()
        if name == "kvs":
            for _ in scanner.read_items("[", "]"):
                line = scanner.line
                yield _parse_row(scanner.read_value(), line, number)
    if "kvs" not in fields and fields.get("count", 0) not in (0, "0"):
        raise FormatError(
            scanner.line, "keys are counted but missing: run `get` without --count-only"
        )
    if fields.get("more") is True:
        raise FormatError(scanner.line, "keys are missing: run `get` without --limit")


def _parse_row(row: Any, line: int, response: int) -> Record:
    if not isinstance(row, dict):
        raise FormatError(line, '"kvs" must be a list of objects')
    if unknown := row.keys() - _ROW_FIELDS:
        raise FormatError(line, f'unknown field {json.dumps(min(unknown))} in "kvs": {_USE_GET}')
    key = _check_key(_decode_base64(row.get("key", ""), "key", line), line)
    value = _decode_base64(row.get("value", ""), "value", line)
    return Record(key, value, row.get("lease", 0) not in (0, "0"), line, response)


class _Scanner:
    """Reads JSON values one at a time, and counts lines."""

    def __init__(self, source: TextIO) -> None:
        self._source = source
        self._text = ""
        self._at = 0
        self.line = 1

    def _read_more(self) -> bool:
        rest = self._text[self._at :]
        try:
            more = self._source.read(max(READ_CHARS, len(rest)))
        except UnicodeError:
            problem = "the text from here on has a broken encoding: save the file as UTF-8"
            raise FormatError(self.line, problem) from None
        self._text, self._at = rest + more, 0
        return bool(more)

    def _advance(self, end: int) -> None:
        self.line += self._text.count("\n", self._at, end)
        self._at = end

    def peek(self) -> str:
        """Skip white space and return the next character; empty at the end of the file."""
        while True:
            space = _SPACE.match(self._text, self._at)
            assert space is not None
            self._advance(space.end())
            if self._at < len(self._text) or not self._read_more():
                return self._text[self._at : self._at + 1]

    def matches(self, start: re.Pattern[str]) -> bool:
        """Whether the text continues with a short pattern."""
        while len(self._text) - self._at < 100 and self._read_more():
            pass
        return start.match(self._text, self._at) is not None

    def expect(self, sign: str) -> None:
        if (found := self.peek()) != sign:
            what = repr(found) if found else "the end of the file"
            raise FormatError(self.line, f"invalid JSON: expected {sign!r} and found {what}")
        self._at += 1

    def read_items(self, opening: str, closing: str) -> Iterator[None]:
        """Stop at each item of an object or a list; the caller reads it."""
        self.expect(opening)
        while self.peek() != closing:
            yield
            if self.peek() != closing:
                self.expect(",")
        self.expect(closing)

    def read_value(self) -> Any:
        self.peek()
        while True:
            try:
                value, end = _DECODER.raw_decode(self._text, self._at)
            except json.JSONDecodeError as error:
                # Without a line break after the error, the value may only be incomplete so far.
                is_final = self._text.find("\n", error.pos) >= 0
                if is_final or len(self._text) > RECORD_CHARS_MAX or not self._read_more():
                    problem = error.msg.removesuffix(" at").removesuffix(" starting")
                    raise FormatError(self.line, f"invalid JSON: {problem}") from None
            except (RecursionError, ValueError):
                problem = "invalid JSON: too deeply nested, or too long a number"
                raise FormatError(self.line, problem) from None
            else:
                size = end - self._at
                if end < len(self._text) or not self._read_more():  # a number may go on
                    self._advance(self._at + size)
                    return value
