"""Transactions of comparisons only, as the API serves them: do they read a state that is current?

The API's own code decides whether such a transaction waits for the leader. The registers of the
simulation are no key space, so the guard is evaluated on an empty one: what is checked is the
position in the log at which the member answered.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from etcdwire.errors import ApiError
from etcdwire.messages import Compare, CompareTarget, TxnRequest
from etcdwire.protobuf import encode
from raftkv.api.waiters import ReadyWaiter
from raftkv.replica.views import ReplicaViews
from tests.kit.kv_service import make_kv_service
from tests.kit.one_member import Answer, new_machine

_EMPTY: Final = new_machine()
_GUARD: Final = encode(TxnRequest([Compare(target=CompareTarget.VERSION, key=b"k", version=0)]))


class _Call(Answer):
    """A call that passes its answer on."""

    def __init__(self, done: Callable[[], None]) -> None:
        super().__init__()
        self._done = done

    def ok(self, body: bytes) -> None:
        super().ok(body)
        self._done()

    def fail(self, error: ApiError) -> None:
        raise AssertionError(f"a comparison failed: {error}")


def compare(
    status: ReplicaViews, read: Callable[[ReadyWaiter], None], done: Callable[[], None]
) -> None:
    """Send one to a member that reads with ``read``; ``done`` is called with its answer."""
    make_kv_service(_EMPTY, read=read, status=status).txn(
        [(_Call(done), _GUARD, None)], _Call.fail
    )
