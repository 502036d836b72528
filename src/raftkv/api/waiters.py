"""Waiters: the callbacks that the driver runs when a proposal or a read barrier ends.

Most callers pass two functions in an ``OnResult`` or an ``OnReady``. Puts and ranges have classes
of their own, which cost less than two closures.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Protocol

from etcdwire import errors
from etcdwire.data_classes import changeable
from etcdwire.errors import ApiError
from raftkv.replica.effects import Rejected, Rejection


class ResultWaiter(Protocol):
    """Waits for a proposal, or for the leader's response about a lease."""

    def applied(self, result: object, /) -> None:
        """Take the result."""

    def rejected(self, rejection: Rejected, /) -> None:
        """There is no result."""


class ReadyWaiter(Protocol):
    """Waits for a read barrier, a membership change or a leadership transfer."""

    def ready(self) -> None:
        """It is complete."""

    def rejected(self, rejection: Rejected, /) -> None:
        """It failed or timed out."""


@changeable
class OnResult:
    """A ``ResultWaiter`` made of two functions."""

    applied: Callable[[object], None]
    rejected: Callable[[Rejected], None]


@changeable
class OnReady:
    """A ``ReadyWaiter`` made of two functions."""

    ready: Callable[[], None]
    rejected: Callable[[Rejected], None]


class OwnWaiter:
    """Waits for what the member itself proposed."""

    def __init__(
        self,
        finished: Callable[[], None] | None = None,
        note: Callable[[Any], None] = lambda _: None,
    ) -> None:
        self._finished = finished
        self._note = note

    def finish(self) -> None:
        """Whatever became of it."""
        finished, self._finished = self._finished, None
        if finished is not None:
            finished()

    def applied(self, result: object) -> None:
        """Done."""
        self._note(result)
        self.finish()

    def ready(self) -> None:
        """Done."""
        self.finish()

    def rejected(self, rejection: Rejected) -> None:  # noqa: ARG002 - see ``ResultWaiter``
        """Not done; tried again when still needed."""
        self.finish()


def as_error(fail: Callable[[ApiError], None]) -> Callable[[Rejected], None]:
    """Return a callback that passes a rejection to ``fail`` as the error that clients see."""
    return lambda rejection: fail(error_of(rejection))


_REJECTIONS: Final[dict[Rejection, ApiError]] = {
    Rejection.NO_LEADER: errors.NO_LEADER,
    Rejection.LEADER_CHANGED: errors.TIMEOUT,
    Rejection.OVERLOADED: errors.TOO_MANY_REQUESTS,
    Rejection.TOO_LARGE: errors.REQUEST_TOO_LARGE,
    Rejection.REMOVED: errors.STOPPED,
    Rejection.TRANSFER_FAILED: errors.TIMEOUT_LEADER_TRANSFER,
}
_CHANGE_REFUSALS: Final[dict[str, ApiError]] = {
    "member exists": errors.MEMBER_EXISTS,
    "member was removed": errors.MEMBER_EXISTS,
    "member not found": errors.MEMBER_NOT_FOUND,
    "peer URL exists": errors.PEER_URL_EXISTS,
    "member is not a learner": errors.MEMBER_NOT_LEARNER,
    "learner is not in sync with the leader": errors.LEARNER_NOT_READY,
    "too many learners": errors.TOO_MANY_LEARNERS,
    "last voter": errors.MEMBER_NOT_ENOUGH_STARTED,
    "another change is in flight": errors.UNHEALTHY_CLUSTER,
    "the voters that answer would be no quorum": errors.UNHEALTHY_CLUSTER,
    "a name or URL is too long": errors.BAD_MEMBER_URLS,
}


def error_of(rejection: Rejected) -> ApiError:
    """The answer that stands for a rejection."""
    if rejection.reason is Rejection.INVALID_CHANGE:
        return _CHANGE_REFUSALS.get(rejection.detail, errors.UNHEALTHY_CLUSTER)
    return _REJECTIONS[rejection.reason]
