"""How far the time that TTLs of version 2 end by is behind the time of day, for the next start.

A cluster that began before a time server answered, or whose machines were paused, stays behind for twenty
times as long (``process.steady_clock``). A start at the time of day would take the difference off each TTL.
The note is there only while there is a difference:

    behind_ms now_ms        decimal, one line
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from raftkv.disk_answers import sync
from raftkv.log.segment import sync_directory
from raftkv.replica.booting import find_known_ms
from raftkv.server.disks.directory.data_dir import Opened
from raftkv.server.process.steady_clock import NO_LAG, Lag, SteadyClock

CHANGE_MS: Final = 1000
"""A difference that has changed by less is not worth a write."""
RENEW_MS: Final = 60_000
"""If the time of day is put back during a stop, TTLs last this much longer at most, and the stop's time."""
_NOTE: Final = "clock"
_LINE: Final = re.compile(rb"(\d{1,13}) (\d{1,13})\n")
_LOG: Final = logging.getLogger("raftkv")
Submit = Callable[[Callable[[], bool], Callable[[bool], None]], None]
"""Runs something off the loop, and then the other with its result."""


class ClockNote:
    """The note in a member's directory."""

    def __init__(self, member: Path, submit: Submit) -> None:
        self._path = member / _NOTE
        self._submit = submit
        self._is_writing = self._has_failed = False
        try:
            found = _LINE.fullmatch(self._path.read_bytes())
        except OSError:
            found = None
        self.noted = Lag(int(found[1]), int(found[2])) if found else NO_LAG

    def resume(self, opened: Opened) -> SteadyClock:
        """The clock to start with. Where no TTL is running, it is right at once."""
        logged_ms = find_known_ms(opened.boot)
        has_ttls = logged_ms or opened.machine.state.tree.next_expiry_ms
        return SteadyClock(
            known_ms=max(opened.machine.known_ms, logged_ms),
            lag=self.noted if has_ttls else NO_LAG,
        )

    def keep(self, lag: Lag) -> None:
        """Note this, unless the note says about the same; what fails is tried at the next call."""
        if lag.behind_ms < CHANGE_MS:
            lag = NO_LAG
        noted = self.noted
        has_changed = abs(lag.behind_ms - noted.behind_ms) >= CHANGE_MS
        if not self._is_writing and (has_changed or abs(lag.now_ms - noted.now_ms) >= RENEW_MS):
            self._is_writing = True
            self._submit(partial(self._write, lag), partial(self._end_write, lag))

    def _write(self, lag: Lag) -> bool:
        try:
            if lag == NO_LAG:
                self._path.unlink(missing_ok=True)
            else:
                following = self._path.with_suffix(".next")
                following.touch(0o600)
                with following.open("wb") as file:
                    file.write(b"%d %d\n" % lag)
                    file.flush()
                    sync(file.fileno())
                following.replace(self._path)
            sync_directory(self._path.parent)
        except OSError as error:
            if not self._has_failed:
                _LOG.warning("%s: %s: a restart may end v2 TTLs early", self._path, error)
            return False
        return True

    def _end_write(self, lag: Lag, is_written: bool) -> None:  # noqa: FBT001 - see ``Submit``
        self._is_writing, self._has_failed = False, not is_written
        if is_written:
            self.noted = lag
