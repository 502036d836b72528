"""Searching the audit log for changes of a key."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator, Mapping
from json.encoder import encode_basestring
from typing import Any, Final

from etcdwire.key_ranges import prefix_end
from etcdwire.own_services.audit import has_overlap, read_range
from raftkv.api.v2.keys import PREFIX

_MANY_KEYS: Final = (b'"range_end', b"_base64", PREFIX.encode())
"""What a line has that may be about a key which it does not name."""
_WRITES: Final = frozenset(
    {"Put", "DeleteRange", "Lock", "Unlock", "Campaign", "Proclaim", "Resign"}
)
_DROPPED: Final = re.compile(rb'\{"time":"([^"]*)","dropped":(\d+)\}')
_ONCE_LISTED_MAX: Final = 20
"""An earlier release named no more changes of a transaction, or keys of ended leases."""
_MANY_CHANGED: Final = re.compile(rb'\],"keys":(\d\d+)')
Range = tuple[bytes, bytes]


def find_changes(text: bytes, wanted: Range) -> list[bytes]:
    """The lines that tell of a change within a range, refused ones included."""
    key, end = wanted
    start = b"" if end == b"\0" else key  # what all keys of the range begin with
    # A prefix may end within a character. Keys that are no UTF-8 have marks of their own.
    named = encode_basestring(start.decode("utf-8", "ignore"))[: -1 if end else None].encode()
    marks = (named, *_MANY_KEYS)
    return [
        line
        for line in text.split(b"\n")
        if any(mark in line for mark in marks) and _tells_of(line, wanted)
    ]


def count_dropped(text: bytes, since_ms: int) -> int:
    """How many requests are missing, as lines say that were written since a time."""
    earliest = _format_time(since_ms)
    found = _DROPPED.findall(text) if b'"dropped":' in text else ()
    return sum(int(count) for written, count in found if written >= earliest)


def count_shortened(text: bytes, wanted: Range, since_ms: int) -> int:
    """How many lines since a time count more keys than they name, and name none of a range.

    A deleted range may stand for any number of keys: a line with one tells nothing.
    """
    earliest, count = b'{"time":"' + _format_time(since_ms), 0
    for found in _MANY_CHANGED.finditer(text):
        line = text[text.rfind(b"\n", 0, found.start()) + 1 : found.end()] + b"}"
        count += (
            line.count(b'{"method":"') == _ONCE_LISTED_MAX < int(found[1])
            and b',"range_end' not in line
            and line >= earliest
            and not _tells_of(line, wanted)
        )
    return count


def _format_time(at_ms: int) -> bytes:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(at_ms // 1000)).encode()


def _tells_of(line: bytes, wanted: Range) -> bool:
    try:
        record = json.loads(line)
    except ValueError:  # a process was killed while it wrote it
        return False
    if not isinstance(record, dict):
        return False
    # A line has a path of version 2 as text, whatever its bytes were.
    as_text = wanted[0].decode("utf-8", "replace").encode()
    forms = [wanted]
    if as_text != wanted[0] and PREFIX in str(record.get("method", "")):
        forms.append((as_text, prefix_end(as_text) if wanted[1] else b""))
    return any(has_overlap(one, form) for one in _changed(record) for form in forms)


def _changed(record: Mapping[str, Any]) -> Iterator[Range]:
    """The ranges that a request changed, or was to change."""
    method = str(record.get("method", ""))
    if method in _WRITES:
        yield read_range(record)
    for change in record.get("changes", ()):
        yield read_range(change)
    verb, _, path = method.partition(" ")
    if path.startswith(PREFIX) and verb not in ("GET", "HEAD"):
        key = path.removeprefix(PREFIX).rstrip("/").encode("utf-8", "surrogateescape")
        yield key, b""
        if verb == "POST":  # a directory, which got a key with a number
            yield key + b"/0", key + b"/:"
        elif verb != "PUT":  # one that ended with its keys
            yield key + b"/", key + b"0"
