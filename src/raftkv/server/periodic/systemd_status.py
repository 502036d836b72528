"""Keeps systemd informed about a running member."""

from __future__ import annotations

import time

from raftkv.replica.state.machine import Machine
from raftkv.server.process.notify import Watchdog, describe_serving, notify_systemd


class SystemdStatus:
    """Feeds the watchdog, and reports when the cluster starts or stops taking writes."""

    def __init__(self, machine: Machine) -> None:
        self._machine, self._watchdog = machine, Watchdog()
        self._status = describe_serving(machine.standby)

    def announce_ready(self) -> None:
        notify_systemd("READY=1")
        notify_systemd(describe_serving(self._machine.standby))

    def update(self) -> None:
        self._watchdog.feed(time.monotonic())
        if (status := describe_serving(self._machine.standby)) != self._status:
            self._status = status
            notify_systemd(status)
