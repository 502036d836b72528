"""The state machine of a lock or an election, without any I/O.

``kvclient.locks`` and ``kvclient.aio_locks`` carry out its steps. They add only what differs between
threads and tasks: taking turns at one object, and cleaning up after an interrupt or a cancellation.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, ClassVar, Generic, Protocol, TypeVar

from etcdwire import messages as m
from kvclient.connections.failover import ROUND_PAUSE_S
from kvclient.coordination.blocks import Blocks
from kvclient.coordination.recipes import (
    LockLostError,
    Patience,
    Predecessor,
    enter_queue,
    find_predecessor,
)
from kvclient.errors import RequestError, Unavailable
from kvclient.methods.calls import Question, Steps
from kvclient.text import Text, as_bytes

Step = Question[Any] | Predecessor | None
"""Ask this; wait a while for this candidate to leave; or pause for ``ROUND_PAUSE_S``."""


class Lease(Protocol):
    """A lease that a thread or a task keeps alive."""

    lease_id: int
    ttl_s: int
    lost: Any

    @property
    def is_lost(self) -> bool:
        """Whether it has, or may have, ended."""


L = TypeVar("L", bound=Lease)


class Candidacy(Generic[L]):
    """A place in the queue below a name: idle without a lease, then waiting, and held with a token."""

    _keeps_turn: ClassVar[bool] = False
    """Whether threads or tasks that share this object wait until its holder has released it."""

    def __init__(self, name: Text, ttl_s: int) -> None:
        self._prefix = as_bytes(name) + b"/"
        self._ttl_s = ttl_s
        self._lease: L | None = None
        self._left_count = 0
        """How often a place was given up, perhaps before it was taken."""
        self._blocks = Blocks()
        self.key = b""
        self.fencing_token = 0
        """The revision that made the key: greater for each holder; 0 while it is not held."""

    @property
    def is_lost(self) -> bool:
        """Whether somebody else may have it: its lease may have expired, or it is not held (yet)."""
        lease = self._lease
        return not self.fencing_token or lease is None or lease.is_lost

    def _check(self, left_count: int, lease: L | None = None) -> None:
        """Raise if the place was given up since ``_left_count`` was read, or the lease has ended."""
        if self._left_count != left_count:
            raise LockLostError("the place in the queue was given up")
        if lease is not None and lease.is_lost:
            raise LockLostError("the lease ended while waiting")

    def _key_of(self, lease: L) -> bytes:
        return self._prefix + b"%x" % lease.lease_id

    def _enter(self, lease: L, value: bytes | None) -> Steps[int]:
        """Join the queue; return the revision of the key."""
        try:
            return (yield from enter_queue(self._key_of(lease), value, lease.lease_id))
        except LockLostError:
            lease.lost.set()
            raise

    def _wait(
        self,
        lease: L,
        revision: int,
        left_count: int,
        clock: Callable[[], float],
        left_s: Callable[[], float],
    ) -> Generator[Step, Any, bool]:
        """Wait for the first place; False when ``left_s`` runs out. Throw a step's error in."""
        is_first = is_over = False
        patience = Patience(lease.ttl_s)
        while True:
            self._check(left_count, lease)
            if is_first or is_over:
                return is_first
            try:
                before = yield find_predecessor(self._prefix, self._key_of(lease), revision)
                is_first = before is None
                patience.answered()
                if not is_first and left_s() > 0:
                    yield before
            except (Unavailable, RequestError) as error:
                may_go_on = patience.outlasts_failure(error, clock()) and not lease.is_lost
                if not may_go_on or left_s() <= ROUND_PAUSE_S:
                    raise
                yield None
            is_over = left_s() <= 0

    def _proclamation(self, value: Text) -> list[m.RequestOp]:
        lease = self._lease
        if lease is None:
            raise LockLostError("this candidate was not elected")
        return [m.RequestOp(request_put=m.PutRequest(self.key, as_bytes(value), lease.lease_id))]
