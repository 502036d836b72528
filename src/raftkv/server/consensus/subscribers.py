"""Delivers applied changes to the streams that watch them."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, cast

from etcdwire.data_classes import changeable
from raftkv.api.calls import Subscriber
from raftkv.api.v3.lock import ObserveStream
from raftkv.api.v3.watch import Watches
from raftkv.replica.state.local import LocalState
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import COPY_INCOMPLETE, find_read_refusal
from raftkv.server.consensus.notifications import (
    notify_subscriber,
    notify_waiters_v2,
    notify_watchers,
)


@changeable
class Subscribers:
    """The open streams of the Watch, Lock and v2 services."""

    state: ReplicatedState
    local: LocalState
    watches: Collection[Watches]
    observers: Collection[ObserveStream]
    v2_waits: Collection[Subscriber]
    _checked_auth: object = None

    def deliver(self) -> None:
        """End the streams that have lost their permission, then send the events to the others."""
        state, local = self.state, self.local
        # A standby's users may be replaced at the same revision, so the object counts too.
        auth = state.auth, state.auth.revision, state.v2_auth.revision
        if auth != self._checked_auth:
            self._checked_auth = auth
            streams: list[Subscriber] = [*self.watches, *self.observers, *self.v2_waits]
            for stream in streams:
                notify_subscriber(stream, lambda one: one.recheck())
        if local.must_end_watches:
            self._end_watches()
        if local.hub.has_deliveries:
            notify_watchers(local.hub.take_deliveries())
        history = local.history_v2
        if history.deliveries:
            owed, history.deliveries = history.deliveries, []
            notify_waiters_v2(owed)

    def _end_watches(self) -> None:
        """End the v3 streams of a history that has ended, so that their clients start again."""
        state, local = self.state, self.local
        reason = state.kv.refusal or find_read_refusal(state.standby) or COPY_INCOMPLETE
        watchers = [*local.detached_watchers, *local.hub.take_all(state.kv.revision)]
        local.must_end_watches, local.detached_watchers = False, []
        streams: list[Subscriber] = [*self.watches, *self.observers]
        for stream in streams:
            stream.leave(reason)
        for watcher in watchers:  # only the hub knows the callers that wait for a lock
            if not isinstance(watcher.stream, Watches | ObserveStream):
                cast(Any, watcher.stream).catch_up_later(watcher)
