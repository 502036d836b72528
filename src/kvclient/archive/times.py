"""Times as people write them."""

from __future__ import annotations

import re
from datetime import datetime, timezone
from typing import Final

_SHORT_OFFSET: Final = re.compile(r"(?<=\d)([+-]\d\d)(\d\d)?$")
_FRACTION: Final = re.compile(r"[.,](\d+)")
_MISREAD: Final = re.compile(r"\d\d(-(?!\d\d:\d\d$)|(:?\d\d)?[.,])")
"""Python takes 14.03 for 14:00 and a fraction of a second, and 14-03 for 14:00 with an offset."""


def read_time(text: str) -> datetime:
    """A day, perhaps with a time and an offset: what ``date``, logs and etcd write.

    Raises:
        ValueError: it is something else.
    """
    return datetime.fromisoformat(" ".join(_in_one_form(text)).rstrip())


def _in_one_form(text: str) -> tuple[str, str]:
    """Day and time in the one form that Python 3.10 reads; later versions know more."""
    words = text.strip()
    words = words[:-1].rstrip() + "+00:00" if words[-1:] in ("Z", "z") else words
    words = words[:-3].rstrip() + "+00:00" if words.endswith("UTC") else words
    date, _, clock = words.replace("T", " ", 1).partition(" ")
    clock = clock.replace(" ", "")
    if _MISREAD.match(clock):
        raise ValueError("a colon is missing")
    clock = _SHORT_OFFSET.sub(lambda found: f"{found[1]}:{found[2] or '00'}", clock)
    return date, _FRACTION.sub(lambda found: f".{found[1][:6]:0<6}", clock)


def parse_time(text: str) -> int:
    """Seconds since 1970 of ``2026-12-18 14:03:20``, in UTC unless an offset such as +01:00 follows.

    Raises:
        ValueError: anything else; says how to write it.
    """
    try:
        date, clock = _in_one_form(text)
        found = datetime.fromisoformat(f"{date} {clock or '-'}")
        found = found if found.tzinfo else found.replace(tzinfo=timezone.utc)
        return int(found.astimezone(timezone.utc).timestamp())
    except (ValueError, OverflowError):
        raise ValueError(
            f"{text!r} is no time: write it like 2026-12-18 14:03:20, which is UTC, or with an "
            "offset like 2026-12-18 15:03:20+01:00"
        ) from None


def format_time(second: int) -> str:
    """A time as ``parse_time`` reads it."""
    return datetime.fromtimestamp(second, timezone.utc).strftime("%Y-%m-%d %H:%M:%S UTC")
