"""Which address of a host is tried first, where one name stands for several members.

A member that is cut off from its peers takes connections as well as any other. So connecting alone
would always end at the same one.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import Any

from kvclient.errors import Unavailable

Place = tuple[int, Any]
"""A family of addresses, and an address of it as sockets take it."""


class PlaceOrder:
    """Of one endpoint: the address at which a call failed last is tried after all others."""

    __slots__ = ("_has_several", "_left")

    def __init__(self) -> None:
        self._has_several = False
        self._left: Place | None = None

    def arrange(self, places: Sequence[Place]) -> list[Place]:
        """The host's present addresses, as they are tried."""
        self._has_several = len(set(places)) > 1
        left = self._left
        first = places.index(left) + 1 if left is not None and left in places else 0
        return [*places[first:], *places[:first]]

    def leave(self, place: Place | None) -> None:
        """The server at this address could not answer."""
        if self._has_several:
            self._left = place

    @contextlib.contextmanager
    def leave_if_unavailable(self, place: Place | None) -> Iterator[None]:
        """The same, if the block says so."""
        try:
            yield
        except Unavailable as error:
            if not error.is_untouched:
                self.leave(place)
            raise

    def is_left(self, place: Place | None) -> bool:
        """Whether new calls need another connection than one to this address."""
        return place is not None and place == self._left

    def reach(self, place: Place) -> None:
        """A connection was made; if to the address that was left, no other one takes any."""
        if self.is_left(place):
            self._left = None
