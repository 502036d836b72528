"""What the member that holds a store adds to it. No entry's result depends on this."""

from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

from etcdwire.errors import RequestError
from raftkv.store import limits

T = TypeVar("T")


class StoreHost:
    """Part of the local state."""

    def __init__(self) -> None:
        self.refusal: RequestError | None = None
        """Why this member serves no reads until it applies the next entry."""
        self.on_progress: Callable[[], None] = lambda: None
        """Called during a change of many keys. The store is then half changed: do not read it."""

    def split(self, items: Sequence[T]) -> Iterator[Sequence[T]]:
        """Yield the items in slices, and report progress between them."""
        size = limits.PROGRESS_KEYS
        for at in range(0, len(items), size):
            if at:
                self.on_progress()
            yield items[at : at + size]
