"""Delivery of results to clients: a bug in one answer costs one client its answer.

What was applied stays applied, and the rest of a step must happen, so nothing is passed on. A
stream that fails is ended: it must neither miss an event nor outlive a right.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import starmap
from operator import methodcaller
from typing import Any, Final, TypeVar, cast

from etcdwire.errors import COMPACTED, internal_error
from raftkv.api.host import Listener
from raftkv.api.v3.watch import WatchStream
from raftkv.api.waiters import ReadyWaiter, ResultWaiter
from raftkv.replica.effects import Rejected
from raftkv.store.v2.tree import EventV2
from raftkv.watch.history_v2 import EventWaiter
from raftkv.watch.hub import Delivery, Watcher

_LOG: Final = logging.getLogger("raftkv.answers")
L = TypeVar("L", bound=Listener)


def notify_applied(waiters: Sequence[object], results: Sequence[object]) -> None:
    """Each waiter's command was applied, with this result.

    Raises:
        ValueError: not one result for each; that is no bug of an answer.
    """
    notify_answered(list(zip(waiters, results, strict=True)))


def notify_answered(answers: Iterable[tuple[object, object]]) -> None:
    """Each waiter's question was answered, with this."""
    _tell(starmap(_applied, cast("Iterable[tuple[ResultWaiter, object]]", answers)))


def notify_ready(waiters: Iterable[object]) -> None:
    """What each of them waits for is there."""
    _tell(map(_ready, cast("Iterable[ReadyWaiter]", waiters)))


def notify_rejected(rejection: Rejected) -> None:
    """There is no result for its waiters."""
    _tell(map(methodcaller("rejected", rejection), rejection.waiters))


def notify_watchers(deliveries: Iterable[Delivery]) -> None:
    """Pass events on to the streams that are owed them."""
    for delivery in deliveries:
        for stream, watch_ids in cast("list[tuple[WatchStream, list[int]]]", delivery.receivers):
            try:
                stream.deliver(delivery, watch_ids)
            except Exception as error:  # noqa: BLE001 - see above
                _end(stream, error)


def notify_waiters_v2(owed: Iterable[tuple[EventWaiter, EventV2 | None]]) -> None:
    """The same for version 2; a wait that has missed events ends."""
    for waiter, event in owed:
        call: Any = waiter.call
        tell = (
            methodcaller("leave", COMPACTED) if event is None else methodcaller("deliver", event)
        )
        notify_listener(call, tell)


def notify_replaced(watchers: Iterable[Watcher]) -> None:
    """A snapshot has taken the place of the state that these watched."""
    for watcher in watchers:
        notify_listener(cast(Listener, watcher.stream), methodcaller("catch_up_later", watcher))


def notify_listener(listener: L, tell: Callable[[L], object]) -> None:
    """Tell one stream something."""
    try:
        tell(listener)
    except Exception as error:  # noqa: BLE001 - see above
        _end(listener, error)


def _end(listener: Listener, error: Exception) -> None:
    _LOG.error("a stream failed", exc_info=error)
    listener.leave(internal_error(error))


def _applied(waiter: ResultWaiter, result: object) -> None:
    waiter.applied(result)


def _ready(waiter: ReadyWaiter) -> None:
    waiter.ready()  # faster than a ``methodcaller``


def _tell(calls: Iterator[None]) -> None:
    """Make all calls; an iterator of C's goes on behind one that failed."""
    while True:
        try:
            for _ in calls:
                pass
        except Exception:  # noqa: BLE001 - see above
            _LOG.exception("an answer failed")
        else:
            return
