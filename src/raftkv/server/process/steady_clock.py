"""The time that TTLs of version 2 end by: that of the leader, which never jumps.

They end at a time of day, which any member reckons and the leader compares. If each read its own clock,
one that is set a day ahead would end them all at once, and what is written through a member that is
an hour behind would end at the next tick. So the leader tells the others what time it is, and who
leads next goes on from there. ``CLOCK_BOOTTIME`` goes on while the machine sleeps, and is never set.

When all members start again, a machine's clock may be hours behind until a time server answers. What was
written before would last so much longer, so the time goes on from what the store knows at least. And if
this clock was behind the time of day, it begins as far behind: else each TTL would lose the difference.

What the leader tells may have waited: in a socket while this member hung, or behind entries on a slow link.
A member that went back to that time would take the delay off each TTL. So it goes back only as far as
a read proves, which comes the same way. But no delay makes a new leader tell an earlier time than the
former one did: its clock is behind, and by that much the others go back at once. One of them may lead next.

No member knows by itself that its time is still the leader's: a machine may be paused with all its clocks.
So a TTL begins, and ends, only after a read.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final, NamedTuple

from raftkv.api.waiters import OnReady

APPROACH: Final = 20
"""A clock that is wrong gains or loses one second in so many: no TTL is more than that part off."""
TELL_TIME_MS: Final = 1000
AHEAD_MS: Final = 100
"""To be no more ahead of what the leader tells is not worth a read."""


class Lag(NamedTuple):
    """How far a clock was behind the time of day, and what it showed then."""

    behind_ms: int
    now_ms: int


NO_LAG: Final = Lag(0, 0)


def monotonic_ms() -> int:
    return time.monotonic_ns() // 1_000_000


def boot_ns() -> int:
    """A clock that is never set, and goes on while the machine sleeps."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


class SteadyClock:
    """Milliseconds since 1970, as of the start of the process, going on steadily.

    No command holds a time before that: a clock that is so far behind begins in 1970.
    """

    def __init__(
        self,
        wall_ns: Callable[[], int] = time.time_ns,
        steady_ns: Callable[[], int] = boot_ns,
        *,
        known_ms: int = 0,
        lag: Lag = NO_LAG,
    ) -> None:
        """Begin; ``known_ms`` has passed whatever the time of day says, ``lag`` is of the last run."""
        self._wall_ns = wall_ns
        self._steady_ns = steady_ns
        self._approached_ns = steady_ns()
        passed_ns = max(known_ms, lag.now_ms) * 1_000_000
        begin_ns = max(wall_ns() - lag.behind_ms * 1_000_000, passed_ns)
        self._offset_ns = begin_ns - self._approached_ns

    def now_ms(self) -> int:
        return (self._steady_ns() + self._offset_ns) // 1_000_000

    def steady_ms(self) -> int:
        """For durations: nothing sets it."""
        return self._steady_ns() // 1_000_000

    def find_lag(self) -> Lag:
        """For the next start. One that is ahead has none: to begin earlier ends no TTL."""
        now_ms = self.now_ms()
        return Lag(max(self._wall_ns() // 1_000_000 - now_ms, 0), now_ms)

    def follow(self, now_ms: int) -> None:
        """Go on from this time."""
        self._offset_ns = now_ms * 1_000_000 - self._steady_ns()

    def approach_time_of_day(self) -> None:
        """Take back a part of the difference, as much as the time since the last call allows."""
        steady_ns = self._steady_ns()
        most_ns = (steady_ns - self._approached_ns) // APPROACH
        self._approached_ns = steady_ns
        difference_ns = max(self._wall_ns(), 0) - steady_ns - self._offset_ns
        self._offset_ns += min(max(difference_ns, -most_ns), most_ns)


class ToldTime:
    """Sets a member's clock by what its leaders tell."""

    def __init__(self, clock: SteadyClock, read: Callable[[OnReady], None]) -> None:
        self.clock = clock
        self._read = read
        self.is_shared = False
        """Whether the clock has been the cluster's: this member has told, or has been told."""
        self._last = (0, 0)
        """The term and the time that this member last told, or was told."""
        self._is_reading = False
        self._proof: tuple[int, int] | None = None
        """When the last read was asked for and how long it took, until the next message uses that."""

    def tell(self, term: int, send: Callable[[int], bool]) -> None:
        """As leader; ``send`` says whether all members go by the leader's time."""
        now_ms = self.clock.now_ms()
        if send(now_ms):
            self.is_shared, self._last = True, (term, now_ms)

    def hear(self, term: int, told_ms: int) -> None:
        """The clock of this term's leader showed this some time ago."""
        last_term, last_ms = self._last
        if term < last_term:
            return
        clock, self._last = self.clock, (term, told_ms)
        if term > last_term and told_ms < last_ms:
            clock.follow(clock.now_ms() - (last_ms - told_ms))
        proof, self._proof = self._proof, None
        if not self.is_shared or told_ms >= clock.now_ms():
            self.is_shared = True
            clock.follow(told_ms)
        elif proof is not None:
            asked_ms, took_ms = proof
            # It was sent after the read's answer, and it was due within TELL_TIME_MS of that.
            delay_ms = max(took_ms, clock.steady_ms() - asked_ms - TELL_TIME_MS)
            clock.follow(min(told_ms + delay_ms, clock.now_ms()))
        elif told_ms + AHEAD_MS < clock.now_ms() and not self._is_reading:
            self._measure_delay()

    def _measure_delay(self) -> None:
        asked_ms = self.clock.steady_ms()

        def end(proof: tuple[int, int] | None) -> None:
            self._is_reading, self._proof = False, proof

        def answered() -> None:
            end((asked_ms, self.clock.steady_ms() - asked_ms))

        self._is_reading = True
        self._read(OnReady(answered, lambda _: end(None)))
