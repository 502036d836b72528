"""The shell around the state machine: it starts the tasks of a term, and applies their events."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Concatenate, ParamSpec

from raftkv.replication.state import State

_P = ParamSpec("_P")


def spawn(name: str, run: Callable[[], None]) -> threading.Thread:
    """Run a task on its own thread, because its calls to the primary block."""
    thread = threading.Thread(target=run, name=f"raftkv-{name}", daemon=True)
    thread.start()
    return thread


class Replication:
    """One term of a standby's leader. Any thread may read ``state`` and send events."""

    def __init__(self, state: State) -> None:
        self.state = state
        self.stopped = threading.Event()
        self.metadata_lock = threading.Lock()
        """Held from a request for metadata until it is replicated, so old never replaces new."""
        self.end_session: Callable[[], None] = lambda: None
        """Closes the change feed. The replicator sets it."""
        self._lock = threading.Lock()

    def send(
        self, event: Callable[Concatenate[State, _P], State], *args: _P.args, **named: _P.kwargs
    ) -> None:
        """Apply an event, which is a method of ``State``."""
        with self._lock:
            self.state = event(self.state, *args, **named)

    def report_fork(self, number: int, reason: str) -> None:
        """Replace the copy with this number. No promotion works until then."""
        self.send(State.forked, number, reason)
        self.end_session()

    def stop(self) -> None:
        """Let the tasks end soon."""
        self.stopped.set()
        self.end_session()
