"""Delivers applied changes to the streams that watch them."""

from __future__ import annotations

from collections.abc import Collection

from etcdwire.data_classes import changeable
from raftkv.api.barrier import find_stale_refusal
from raftkv.api.calls import Subscriber
from raftkv.api.v3.lock import ObserveStream
from raftkv.api.v3.watch import WatchStream
from raftkv.replica.state.machine import Machine
from raftkv.replica.state.standby import COPY_INCOMPLETE
from raftkv.server.consensus.notifications import (
    notify_subscriber,
    notify_waiters_v2,
    notify_watchers,
)


@changeable
class Subscribers:
    """The open streams of the Watch, Lock and v2 services."""

    machine: Machine
    watches: Collection[WatchStream]
    observers: Collection[ObserveStream]
    v2_waits: Collection[Subscriber]
    _checked_auth: object = None

    def deliver(self) -> None:
        """End the streams that have lost their permission, then send the events to the others."""
        machine = self.machine
        # A standby's users may be replaced at the same revision, so the object counts too.
        auth = machine.auth, machine.auth.revision, machine.v2_auth.revision
        if auth != self._checked_auth:
            self._checked_auth = auth
            streams: list[Subscriber] = [*self.watches, *self.observers, *self.v2_waits]
            for stream in streams:
                notify_subscriber(stream, lambda one: one.recheck())
        if machine.stranded is not None:
            self.end_stranded()
        if machine.hub.has_deliveries:
            notify_watchers(machine.hub.take_deliveries())
        history = machine.history_v2
        if history.deliveries:
            owed, history.deliveries = history.deliveries, []
            notify_waiters_v2(owed)

    def end_stranded(self) -> None:
        """End the v3 streams of a history that has ended, so that their clients start again."""
        machine = self.machine
        reason = find_stale_refusal(machine) or COPY_INCOMPLETE
        stranded = [*(machine.stranded or ()), *machine.hub.take_all(machine.kv.revision)]
        machine.stranded = None
        streams: list[Subscriber] = [*self.watches, *self.observers]
        for stream in streams:
            stream.leave(reason)
        for watcher in stranded:  # only the hub knows the callers that wait for a lock
            if not isinstance(watcher.stream, WatchStream | ObserveStream):
                watcher.stream.catch_up_later(watcher)
