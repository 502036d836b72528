"""Reads and request latency over the last day, for the dashboard. They start afresh with the member."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from statistics import median
from typing import Any, Final, NamedTuple

from raftkv.api.pages.activity import KEPT_S, POINTS, Spread, spread_of

KEPT_MINUTES: Final = 24 * 60


class Interval(NamedTuple):
    """A second or a minute. A latency is None if no such request was timed."""

    at: int
    reads_per_s: float
    read_latency: Spread | None
    write_latency: Spread | None


class Traffic:
    """The last minute by the second, and the last day by the minute."""

    def __init__(self) -> None:
        self._seconds: deque[Interval] = deque(maxlen=KEPT_S)
        self._minutes: deque[Interval] = deque(maxlen=KEPT_MINUTES)
        self._reads = 0

    def note(
        self, at: int, reads: int, read_times_s: Sequence[float], write_times_s: Sequence[float]
    ) -> None:
        """Add the second that ends ``at``. ``reads`` counts from the member's start."""
        seconds = self._seconds
        if seconds and (minute := seconds[-1].at // 60) != at // 60:
            self._minutes.append(_merge([one for one in seconds if one.at // 60 == minute]))
        new, self._reads = max(reads - self._reads, 0), reads
        seconds.append(Interval(at, new, spread_of(read_times_s), spread_of(write_times_s)))

    def describe(self, span_s: int) -> dict[str, Any]:
        """Return the lines of the charts for the last ``span_s`` seconds, or somewhat more."""
        shown: Sequence[Interval] = self._seconds
        if span_s > KEPT_S:
            step = max(span_s // 60 // POINTS, 1)
            minutes = list(self._minutes)[-span_s // 60 :]
            shown = [_merge(minutes[at : at + step]) for at in range(0, len(minutes), step)]
        return {
            "reads": [(one.at, one.reads_per_s) for one in shown],
            "readLatency": [(one.at, *one.read_latency) for one in shown if one.read_latency],
            "writeLatency": [(one.at, *one.write_latency) for one in shown if one.write_latency],
        }


def _merge(parts: Sequence[Interval]) -> Interval:
    return Interval(
        parts[-1].at,
        round(sum(one.reads_per_s for one in parts) / len(parts), 1),
        _merge_spreads([one.read_latency for one in parts if one.read_latency]),
        _merge_spreads([one.write_latency for one in parts if one.write_latency]),
    )


def _merge_spreads(spreads: Sequence[Spread]) -> Spread | None:
    if not spreads:
        return None
    usual, longest = zip(*spreads, strict=True)
    return round(median(usual), 3), max(longest)
