"""The v2 API's JSON, as Go's encoder writes it: key order of etcd's structs, <, > and & escaped."""

from __future__ import annotations

import codecs
import datetime as dt
from json.encoder import encode_basestring
from typing import Final, NamedTuple

from etcdwire import limits

_NO_TEXT: Final = "etcdwire.json"


def _replace(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeEncodeError)
    return "\\ufffd" * (error.end - error.start), error.end


codecs.register_error(_NO_TEXT, _replace)
"""Values keep bytes that are no UTF-8 as surrogates; Go shows each as U+FFFD."""

_CHANGED: Final = bytes(
    byte if 0x20 <= byte < 0x7F and byte not in b'"\\' else (byte + 0x80) % 0x100
    for byte in range(0x100)
)
"""Changes the bytes that JSON escapes, and those that are not ASCII."""
_SHORT: Final = 64


def quote(text: str) -> str:
    """A JSON string. Python's own function is slow for long texts, of which most need no escapes."""
    if len(text) > _SHORT and text.isascii():
        data = text.encode()
        if data.translate(_CHANGED) == data:
            return f'"{text}"'
    return encode_basestring(text)


class NodeView(NamedTuple):
    """A node as an answer or event shows it."""

    key: str
    value: str | None
    is_dir: bool
    expires_ms: int
    ttl_s: int
    modified: int
    created: int
    nodes: tuple[NodeView, ...] | None = None
    """Children of a listed directory; None when not listed."""


_LAST_S: Final = 253_402_300_799
"""The end of the year 9999."""


def _encode(text: str) -> bytes:
    """A whole answer; Go escapes the three characters that HTML minds, which only strings have."""
    if "<" in text or ">" in text or "&" in text:
        text = text.replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")
    return text.encode("utf-8", _NO_TEXT)


def format_time(ms: int) -> str:
    """RFC 3339 in UTC with as few digits as Go's encoder needs; later times than it has: its last."""
    moment = dt.datetime.fromtimestamp(min(ms // 1000, _LAST_S), tz=dt.timezone.utc)
    text = moment.strftime("%Y-%m-%dT%H:%M:%S")
    fraction = f".{ms % 1000:03d}".rstrip("0").rstrip(".")
    return f"{text}{fraction}Z"


def _node(node: NodeView) -> str:
    """One node with all below it, however deep: nothing here calls itself."""
    if not node.nodes:
        return _flat(node)
    found: list[str] = []
    stack: list[str | NodeView] = [node]
    while stack:
        item = stack.pop()
        if isinstance(item, str):
            found.append(item)
        elif not item.nodes:
            found.append(_flat(item))
        else:
            before, after = _halves(item)
            found.append("".join(["{", *(f"{part}," for part in before), '"nodes":[']))
            stack.append("".join(["]", *(f",{part}" for part in after), "}"]))
            if not any(child.nodes for child in item.nodes):
                found.append(",".join(map(_flat, item.nodes)))
                continue
            for number, child in enumerate(reversed(item.nodes)):
                stack += [",", child] if number else [child]
    return "".join(found)


def _flat(node: NodeView) -> str:
    """A node without others below it."""
    key, value, _, expires_ms, _, modified, created, _ = node
    if value is not None and not expires_ms and modified and created:  # most are like this
        return (
            f'{{"key":{encode_basestring(key)},"value":{quote(value)},'
            f'"modifiedIndex":{modified},"createdIndex":{created}}}'
        )
    before, after = _halves(node)
    return "{" + ",".join(before + after) + "}"


def _halves(node: NodeView) -> tuple[list[str], list[str]]:
    """What stands before and behind the nodes below; the root has no key."""
    parts: list[str] = []
    if node.key != "/":
        parts.append(f'"key":{encode_basestring(node.key)}')
    if node.value is not None:
        parts.append(f'"value":{quote(node.value)}')
    if node.is_dir:
        parts.append('"dir":true')
    if node.expires_ms:
        parts.append(f'"expiration":"{format_time(node.expires_ms)}"')
        if node.ttl_s:  # nothing is left of a key that expires
            parts.append(f'"ttl":{node.ttl_s}')
    indices = (("modifiedIndex", node.modified), ("createdIndex", node.created))
    return parts, [f'"{name}":{index}' for name, index in indices if index]


TEXTS_MAX: Final = limits.TEXTS_MAX
"""The released name."""
TEXT_BYTES_MAX: Final = 1024
"""Of those that are kept: four megabytes together."""


class NodeTexts:
    """Values of one tree as answers show them. What was written or read last is soon shown again."""

    def __init__(self) -> None:
        self.kept: dict[int, bytes] = {}
        """By the index that made them: each index makes one value."""

    def encode(self, node: NodeView) -> bytes:
        """One node."""
        _, value, _, expires_ms, _, modified, _, _ = node
        if value is None or expires_ms or not modified:
            return _encode(_node(node))
        text = self.kept.get(modified)
        if text is None:
            text = _encode(_node(node))
            if len(text) <= TEXT_BYTES_MAX:
                if len(self.kept) >= limits.TEXTS_MAX:
                    self.kept.clear()
                self.kept[modified] = text
        return text

    def encode_event(self, action: str, node: NodeView, previous: NodeView | None) -> bytes:
        """One event or answer, with the newline that etcd ends it with."""
        name, text = action.encode(), self.encode(node)
        if previous is None:
            return b'{"action":"%b","node":%b}\n' % (name, text)
        return b'{"action":"%b","node":%b,"prevNode":%b}\n' % (name, text, self.encode(previous))


def encode_event(action: str, node: NodeView, previous: NodeView | None) -> bytes:
    """``NodeTexts.encode_event`` without a cache."""
    return NodeTexts().encode_event(action, node, previous)


def encode_error(number: int, message: str, cause: str, index: int) -> bytes:
    """One numbered error."""
    return _encode(
        f'{{"errorCode":{number},"message":{quote(message)},"cause":{quote(cause)},'
        f'"index":{index}}}\n'
    )
