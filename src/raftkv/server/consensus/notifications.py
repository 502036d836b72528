"""Calls waiters and streams, so that a bug in one of them affects only its client.

The rest of a step must still happen, so no exception propagates. A stream that fails is ended: it must
neither miss an event nor outlive a permission.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import starmap
from operator import methodcaller
from typing import Any, Final, cast

from etcdwire.errors import COMPACTED, internal_error
from raftkv.api.calls import Subscriber
from raftkv.api.measures.counters import Metrics
from raftkv.api.v3.watch import Watches
from raftkv.api.waiters import OwnWaiter, ReadyWaiter, ResultWaiter
from raftkv.replica.effects import Rejected, Rejection
from raftkv.store.v2.tree import EventV2
from raftkv.watch.history_v2 import EventWaiter
from raftkv.watch.hub import Delivery, Watcher

_LOG: Final = logging.getLogger("raftkv.notifications")
_UNCOUNTED: Final = Rejection.INVALID_CHANGE, Rejection.TRANSFER_FAILED
"""Neither a write nor a read has failed. A learner's promotion is refused until it has caught up."""


def notify_applied(waiters: Sequence[object], results: Sequence[object]) -> None:
    """Pass each waiter its result. Raises ``ValueError`` if their numbers differ."""
    notify_answered(list(zip(waiters, results, strict=True)))


def notify_answered(answers: Iterable[tuple[object, object]]) -> None:
    _call_all(starmap(_applied, cast("Iterable[tuple[ResultWaiter, object]]", answers)))


def notify_ready(waiters: Iterable[object]) -> None:
    _call_all(map(_ready, cast("Iterable[ReadyWaiter]", waiters)))


def notify_rejected(rejection: Rejected) -> None:
    _call_all(map(methodcaller("rejected", rejection), rejection.waiters))


def notify_failed(rejection: Rejected, metrics: Metrics) -> None:
    """Notify the waiters of a rejection, and count them."""
    waiters = () if rejection.reason in _UNCOUNTED else rejection.waiters
    if rejection.is_proposal:  # the member retries its own, and no client waits for them
        metrics.proposals_failed += sum(not isinstance(one, OwnWaiter) for one in waiters)
    else:
        metrics.reads_failed += len(waiters)
    notify_rejected(rejection)


def notify_watchers(deliveries: Iterable[Delivery]) -> None:
    for delivery in deliveries:
        for stream, watch_ids in cast("list[tuple[Watches, list[int]]]", delivery.receivers):
            try:
                stream.deliver(delivery, watch_ids)
            except Exception as error:  # noqa: BLE001 - see above
                _end(stream, error)


def notify_waiters_v2(owed: Iterable[tuple[EventWaiter, EventV2 | None]]) -> None:
    """A wait that has missed events gets None, and ends."""
    for waiter, event in owed:
        call: Any = waiter.call
        notify = (
            methodcaller("leave", COMPACTED) if event is None else methodcaller("deliver", event)
        )
        notify_subscriber(call, notify)


def notify_replaced(watchers: Iterable[Watcher]) -> None:
    """A snapshot has taken the place of the state that these watched."""
    for watcher in watchers:
        notify_subscriber(
            cast(Subscriber, watcher.stream), methodcaller("catch_up_later", watcher)
        )


def notify_subscriber(subscriber: Subscriber, notify: Callable[[Subscriber], object]) -> None:
    try:
        notify(subscriber)
    except Exception as error:  # noqa: BLE001 - see above
        _end(subscriber, error)


def _end(subscriber: Subscriber, error: Exception) -> None:
    _LOG.error("a stream failed", exc_info=error)
    subscriber.leave(internal_error(error))


def _applied(waiter: ResultWaiter, result: object) -> None:
    waiter.applied(result)


def _ready(waiter: ReadyWaiter) -> None:
    waiter.ready()  # faster than a ``methodcaller``


def _call_all(calls: Iterator[None]) -> None:
    """Exhaust a ``map`` or ``starmap``, which continues after an exception, unlike a generator."""
    while True:
        try:
            for _ in calls:
                pass
        except Exception:  # noqa: BLE001 - see above
            _LOG.exception("sending a response failed")
        else:
            return
