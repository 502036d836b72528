"""A member's streaming calls, so that a shutdown ends them alike on every transport."""

from __future__ import annotations

from typing import Protocol
from weakref import WeakSet

from etcdwire.errors import STOPPED, ApiError


class Stream(Protocol):
    """The part of ``calls.OutStream`` that ends a call."""

    def finish(self, error: ApiError | None = None) -> None: ...


class OpenStreams:
    """Streams leave this set when their transport drops them."""

    def __init__(self) -> None:
        self._streams: WeakSet[Stream] = WeakSet()
        self.is_stopped = False

    def add(self, stream: Stream) -> None:
        self._streams.add(stream)

    def stop(self) -> None:
        """End all streams with an error that sends their clients to another member."""
        self.is_stopped = True
        for stream in list(self._streams):
            stream.finish(STOPPED)
