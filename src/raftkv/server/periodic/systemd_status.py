"""Keeps systemd informed about a running member."""

from __future__ import annotations

import time
from collections.abc import Callable

from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import describe
from raftkv.server.process.notify import Watchdog, notify_systemd
from raftkv.server.startup.readiness import Readiness


class SystemdStatus:
    """Feeds the watchdog, and reports what the member does. The charm and the unit file read the texts."""

    def __init__(
        self, state: ReplicatedState, readiness: Readiness, describe_transfer: Callable[[], str]
    ) -> None:
        self._state, self._readiness = state, readiness
        self._describe_transfer = describe_transfer
        self._watchdog = Watchdog()
        self._status = self._final = ""

    def announce_ready(self) -> None:
        notify_systemd("READY=1")

    def announce_final(self, status: str, error_number: int = 0) -> None:
        """Show this until the process ends. Programs read the number, as `StatusErrno`."""
        if error_number:
            notify_systemd(f"ERRNO={error_number}")
        self._final = status
        self.update()

    def update(self) -> None:
        self._watchdog.feed(time.monotonic())
        status = self._final or self._describe_transfer() or self._readiness.describe_wait()
        if not status:
            role = describe(self._state.standby)
            status = f"serving, {role}" if role else "serving"
        if status != self._status:
            self._status = status
            notify_systemd(f"STATUS={status}")
