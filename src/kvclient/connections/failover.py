"""Retry and failover policy of both clients.

Nothing here reads a clock or waits: the time (seconds, of any clock that only goes forward) is an
argument. The rules:

- What is left of the call's time is shared by the endpoints not yet asked in this round, so one
  that is silent cannot use it all up. One that has begun to answer may use all that is left.
- So may one that was sent a write, if it answered before or has just greeted a new connection: after a write nobody
  else is asked.
- An endpoint that did not look at a request is asked again at once, over another connection if it
  leaves this one; if it does so twice, like one that cannot answer.
- A write whose outcome is unknown ends the call; only the caller knows whether a retry is safe.
- A mistake of the set-up at every endpoint ends the call at once: time does not mend it.
- Of several problems the one that says most is reported: one server that refuses a certificate explains
  more than others that are off.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, SupportsFloat

from etcdwire.data_classes import frozen
from kvclient.connections.places import PlaceOrder
from kvclient.errors import RequestError, Unavailable

SAY_LITTLE: Final = ("no answer", "cannot connect")
"""Begin the messages of attempts that learnt little, the least first."""
LIMIT_MAX_S: Final = 4_000_000.0
"""46 days: as good as no limit, and not more than any system can be asked to wait."""
ROUND_PAUSE_S: Final = 0.05


def check_limit(timeout_s: float) -> float:
    """A time limit that a client can have.

    Raises:
        TypeError: it is no number.
        ValueError: it is "not a number".
    """
    if not isinstance(timeout_s, SupportsFloat):
        raise TypeError(f"`timeout_s` takes a number of seconds, not {timeout_s!r}")
    if math.isnan(timeout_s):
        raise ValueError(f"`timeout_s` takes a number of seconds, not {timeout_s!r}")
    return min(float(timeout_s), LIMIT_MAX_S)


class Preference:
    """Which endpoint is asked first: what one client learns, its clones know."""

    __slots__ = ("_orders", "endpoints", "first", "is_proven")

    def __init__(self, endpoints: Sequence[str]) -> None:
        """Begin with the first. Raises ValueError when there is none."""
        if not endpoints:
            raise ValueError("at least one endpoint is needed")
        self.endpoints = tuple(dict.fromkeys(endpoints))
        self.first = 0
        self.is_proven = False
        """Whether the first one has answered since it is the first."""
        self._orders = {endpoint: PlaceOrder() for endpoint in self.endpoints}

    @property
    def endpoint(self) -> str:
        """The one that answered last."""
        return self.endpoints[self.first]

    def in_order(self) -> list[str]:
        """All endpoints, as they are asked."""
        first = self.first
        return [*self.endpoints[first:], *self.endpoints[:first]]

    def order_at(self, endpoint: str) -> PlaceOrder:
        """Of an endpoint's addresses; nothing is remembered of one that only a call names."""
        return self._orders.get(endpoint) or PlaceOrder()

    def share_orders(self, other: Preference) -> None:
        """Use the other one's orders of addresses from now on."""
        self._orders = {endpoint: other.order_at(endpoint) for endpoint in self.endpoints}

    def leave(self, endpoint: str) -> None:
        """Begin with the one after ``endpoint`` from now on."""
        self.first = (self.endpoints.index(endpoint) + 1) % len(self.endpoints)
        self.is_proven = False

    def keep(self, endpoint: str) -> None:
        """Begin with ``endpoint`` from now on."""
        self.first = self.endpoints.index(endpoint)
        self.is_proven = True

    @contextlib.contextmanager
    def try_first(self, endpoint: str, *, only: str | None) -> Iterator[None]:
        """``endpoint`` has refused a token: begin there, and not again with a silent one before it.

        If it refuses the login or the call as well, as a standby does, the former one is first again.
        A call that names its endpoint (``only``) changes nothing.
        """
        if only is not None or endpoint == self.endpoint or endpoint not in self.endpoints:
            yield
            return
        former = self.first
        self.keep(endpoint)
        try:
            yield
        except RequestError:
            self.first, self.is_proven = former, False
            raise


@frozen
class Ask:
    """Ask this endpoint."""

    endpoint: str
    share_s: float
    """It has so long to take the connection."""
    begin_s: float = math.inf
    """It has so long to begin with its answer."""
    left_s: float = math.inf
    """It has so long for all of it."""

    def connected(self, took_s: float) -> Ask:
        """The same once there is a connection.

        Raises:
            Unavailable: that took all the time; nothing was sent.
        """
        left_s = self.left_s - took_s
        if left_s <= 0:
            raise Unavailable("no answer: the time was over once it was connected", self.endpoint)
        return replace(self, begin_s=min(self.begin_s, left_s), left_s=left_s)


@frozen
class Pause:
    """Everybody was asked: wait before the next round."""

    seconds: float


class Attempts:
    """The attempts of one call: ``next`` until one of them has ``answered``.

    With ``only`` no other endpoint is asked, and nothing is learnt about which to prefer.
    """

    def __init__(
        self,
        preference: Preference,
        deadline_s: float,
        *,
        is_write: bool,
        only: str | None = None,
    ) -> None:
        self._preference = preference if only is None else Preference((only,))
        self._deadline_s = deadline_s
        self.is_write = is_write
        self._begin_round()
        self._problem: Unavailable | None = None
        self._is_again = False

    def _begin_round(self) -> None:
        self._unasked = self._preference.in_order()
        self._all_permanent = True

    def next(self, now_s: float) -> Ask | Pause:
        """What to do now.

        Raises:
            Unavailable: no endpoint answered in time, or none ever will.
        """
        left_s = self._deadline_s - now_s
        if self._unasked and left_s > 0:
            endpoint, share_s = self._unasked[0], left_s / len(self._unasked)
            preference = self._preference
            is_proven = preference.is_proven and preference.endpoint == endpoint
            return Ask(
                endpoint, share_s, left_s if self.is_write and is_proven else share_s, left_s
            )
        if self._problem is not None and not self._unasked and self._all_permanent:
            raise self._problem
        if left_s <= ROUND_PAUSE_S:
            raise self._problem or Unavailable(
                "no answer: the time was over before anybody was asked"
            )
        self._begin_round()
        return Pause(ROUND_PAUSE_S)

    @property
    def problem(self) -> Unavailable | None:
        """What says most of why nobody has answered yet."""
        return self._problem

    def failed(self, error: Unavailable) -> None:
        """The endpoint of the last ``Ask`` could not answer.

        Raises:
            Unavailable: it was a write that may have been carried out.
        """
        if self._problem is None or _says_as_much(error, self._problem):
            self._problem = error
        self._is_again = error.is_untouched and not self._is_again
        if self._is_again:
            return
        endpoint = self._unasked.pop(0)
        self._all_permanent = self._all_permanent and error.is_permanent
        if self.is_write and error.is_ambiguous:
            self._preference.leave(endpoint)
            raise error

    def answered(self) -> None:
        """The endpoint of the last ``Ask`` answered."""
        self._preference.keep(self._unasked[0])


def _says_as_much(error: Unavailable, before: Unavailable) -> bool:
    """Whether a problem replaces an earlier one: an endpoint that is off now is no longer what it was."""
    rank = _rank(error)
    return rank >= _rank(before) or (rank > 0 and error.endpoint == before.endpoint)


def _rank(error: Unavailable) -> int:
    starts = enumerate(SAY_LITTLE)
    return next((rank for rank, text in starts if error.message.startswith(text)), len(SAY_LITTLE))
