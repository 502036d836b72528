"""The ways to run work later, so that no request blocks the event loop."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from etcdwire.data_classes import frozen
from raftkv.api.catch_ups import CatchUps
from raftkv.api.interfaces import Executor
from raftkv.api.turns import Turns


class Timer(Protocol):
    """A scheduled callback."""

    def cancel(self) -> None: ...


CallLater = Callable[[float, Callable[[], None]], Timer]


@frozen
class Scheduler:
    """Each kind of slow work has its own thread, so that a hung disk delays no login."""

    call_later: CallLater
    turns: Turns
    catch_ups: CatchUps
    password_thread: Executor
    samples_thread: Executor
    audit_thread: Executor
