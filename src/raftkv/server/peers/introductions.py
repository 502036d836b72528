r"""Reading the first lines of a connection between members.

A connection begins with a magic line and one JSON line that says who calls whom:

    RKVPEER1\n
    {"kind": "messages" | "snapshot" | "check", "cluster": hex, "from": hex, "to": hex, "level": 2}\n

and the acceptor answers one JSON line, ``{"ok": true, "level": 2, "pages": ...}`` or ``{"error": ...}``:
``pages`` says which files of a store it can open (``backend.pages``). Who sends
messages also names its own ``urls``: the acceptor may have missed that it joined or moved. The
level is what a member understands (``replica.members.levels``); the first version does not tell one. Who
understands less than the cluster agreed on is refused. Frames of
``peer_codec`` follow, and come back only to a caller that says ``way_back``.
A caller also names the URL that it has ``dialled``. A ``check`` is a member's call to itself, and ends with the answer.
Anything else on this port is plain HTTP (``/members``).
"""

from __future__ import annotations

import json
import socket
from typing import Any, Final
from urllib.parse import urlsplit

from raftkv.replica.members.levels import FIRST_LEVEL

MAGIC: Final = b"RKVPEER1\n"
HELLO_BYTES_MAX: Final = 4096
URLS_MAX: Final = 4
"""Of a caller."""


def read_hello(caller: socket.socket) -> dict[str, Any]:
    """What ``links.hello`` has written; empty for anything else. Blocks."""
    with caller.makefile("rb") as file:
        is_member = file.read(len(MAGIC)) == MAGIC
        return read_json(file.readline(HELLO_BYTES_MAX)) if is_member else {}


def read_level(line: dict[str, Any]) -> int:
    """What the other end understands."""
    level = line.get("level", FIRST_LEVEL)
    return level if isinstance(level, int) else FIRST_LEVEL


def read_urls(line: dict[str, Any]) -> tuple[str, ...]:
    """Where the caller says that it can be reached, without what is no peer URL."""
    urls = line.get("urls")
    found = urls[:URLS_MAX] if isinstance(urls, list) else []
    return tuple(url for url in found if isinstance(url, str) and _is_peer_url(url))


def _is_peer_url(text: str) -> bool:
    try:
        url = urlsplit(text)
        return url.scheme in ("http", "https") and bool(url.hostname and url.port)
    except ValueError:
        return False


def read_json(line: bytes) -> dict[str, Any]:
    """An introduction or its answer; empty if it is malformed."""
    try:
        data = json.loads(line)
    except (ValueError, RecursionError):
        return {}
    return data if isinstance(data, dict) else {}
