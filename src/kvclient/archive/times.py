"""Times as people write them."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import datetime, timedelta, timezone
from typing import Final

_TIME: Final = re.compile(
    r"""(?P<year>\d{4}) (?P<dash>-?)
    (?: (?P<month>\d\d) (?P=dash) (?P<day>\d\d) | W (?P<week>\d\d) (?P=dash) (?P<weekday>\d) )
    (?: (?:T|\ +) (?P<hour>\d\d) (?!-\d+$)  # 14-03 is more likely 14:03 than an offset
      (?: (?P<colon>:?) (?P<minute>\d\d)
        (?: (?P=colon) (?P<second>\d\d) (?: [.,] (?P<fraction>\d+) )? )? )?\ *
      (?: (?P<offset>\+0\d|\+1[0-4]|-0\d|-1[0-2])
          (?: (?P<mark>:?) (?P<offset_minutes>[0-5]\d) (?: (?P=mark) 00 )? )?
        | (?P<utc> (?:\+0000\ )? UTC | Z ) )? )?""",
    re.ASCII | re.IGNORECASE | re.VERBOSE,
)
"""What ``date``, logs and etcd write, with the offsets that there are on earth.

``datetime.fromisoformat`` takes more, and misreads it: 14.03 as 14:00, 02:03:20.5 PM UTC as 02:03:20.
"""
_FIELDS: Final = ("year", "month", "day", "hour", "minute", "second")


def read_time(text: str) -> datetime:
    """A day, perhaps with a time and an offset.

    Raises:
        ValueError: it is something else.
    """
    found = _TIME.fullmatch(text.strip())
    if found is None:
        raise ValueError(f"{text!r} is no time")
    return _moment_of(found)


def _moment_of(found: re.Match[str]) -> datetime:
    year, month, day, hour, minute, second = (int(found[name] or 0) for name in _FIELDS)
    if found["week"]:
        named = datetime.fromisocalendar(year, int(found["week"]), int(found["weekday"]))
        year, month, day = named.year, named.month, named.day
    microsecond = int(f"{found['fraction'] or '':0<6.6}")
    zone = timezone.utc if found["utc"] else None
    if hours := found["offset"]:
        minutes = hours[0] + (found["offset_minutes"] or "00")
        zone = timezone(timedelta(hours=int(hours), minutes=int(minutes)))
    return datetime(year, month, day, hour, minute, second, microsecond, zone)


def parse_time(text: str) -> int:
    """Seconds since 1970 of ``2026-12-18 14:03:20``, in UTC unless an offset such as +01:00 follows.

    Raises:
        ValueError: anything else; says how to write it.
    """
    found = _TIME.fullmatch(text.strip())
    if found and found["hour"]:
        with suppress(ValueError, OverflowError):
            moment = _moment_of(found).replace(microsecond=0)
            moment = moment if moment.tzinfo else moment.replace(tzinfo=timezone.utc)
            return int(moment.astimezone(timezone.utc).timestamp())
    raise ValueError(
        f"{text!r} is no time: write it like 2026-12-18 14:03:20, which is UTC, or with an "
        "offset like 2026-12-18 15:03:20+01:00"
    )


def format_time(second: int) -> str:
    """A time as ``parse_time`` reads it."""
    return datetime.fromtimestamp(second, timezone.utc).strftime("%Y-%m-%d %H:%M:%S UTC")
