"""Name look-ups that delay only those who need that name.

``getaddrinfo`` cannot be cancelled, and waits 5 s or more for each silent name server. So each name has
a thread of its own, and callers share the look-up that is under way. A slow answer may come after all
its callers have given up. Later callers get it at once, while the name is looked up again.

There is no lock, because of forks and signal handlers. A race only costs another look-up.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Hashable
from concurrent.futures import Future
from typing import Final

from kvclient.connections.places import Place

SLOW_S: Final = 0.25
"""A quicker answer is not kept, so a host that moves is found at once."""
KEPT_S: Final = 300.0
"""Longer than the pauses between the attempts of clients, members and proxies."""

Lookup = Future[list[Place]]

_running: dict[tuple[int, Hashable], Lookup] = {}
"""By process and name: a forked process has none of its parent's threads."""
_slow_answers: dict[Hashable, tuple[float, list[Place]]] = {}


def share_lookup(name: Hashable, ask: Callable[[], list[Place]]) -> Lookup:
    """Return the future addresses of a name. ``ask`` finds them, and may block."""
    _forget_old()
    kept = _slow_answers.get(name)
    key = os.getpid(), name
    lookup = _running.get(key)
    if lookup is None:
        lookup = _running[key] = _start(name, ask)
    return lookup if kept is None else make_finished(kept[1])


def make_finished(places: list[Place]) -> Lookup:
    lookup: Lookup = Future()
    lookup.set_result(places)
    return lookup


def _forget_old() -> None:
    for key, lookup in _running.copy().items():
        if key[0] != os.getpid() or lookup.done():
            _running.pop(key, None)
    for name, (answered_s, _) in _slow_answers.copy().items():
        if time.monotonic() - answered_s > KEPT_S:
            _slow_answers.pop(name, None)


def _start(name: Hashable, ask: Callable[[], list[Place]]) -> Lookup:
    lookup: Lookup = Future()
    lookup.set_running_or_notify_cancel()  # no caller can cancel it for the others

    def run() -> None:
        began_s = time.monotonic()
        try:
            places = ask()
        except Exception as error:  # noqa: BLE001 - the callers get it
            _slow_answers.pop(name, None)
            lookup.set_exception(error)
            return
        if time.monotonic() - began_s >= SLOW_S:
            _slow_answers[name] = time.monotonic(), places
        else:
            _slow_answers.pop(name, None)
        lookup.set_result(places)

    try:
        threading.Thread(target=run, name="kvclient-names", daemon=True).start()
    except RuntimeError:  # Python is ending and starts no threads any more
        run()
    return lookup
