"""Progress messages on standard error."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterable, Iterator
from typing import Final, TypeVar

T = TypeVar("T")
PAUSE_S: Final = 3.0


class Progress:
    """Lines about work that takes long: none at first, then one every few seconds."""

    def __init__(self) -> None:
        self._next_s = time.monotonic() + PAUSE_S

    @property
    def is_due(self) -> bool:
        """Whether it is time for a line."""
        return time.monotonic() >= self._next_s

    def tell(self, template: str, *numbers: int) -> None:
        """Print a line if it is time for one."""
        if self.is_due:
            self.say(template.format(*numbers))

    def say(self, line: str) -> None:
        """Print one."""
        print(line, file=sys.stderr, flush=True)
        self._next_s = time.monotonic() + PAUSE_S


def with_progress(items: Iterable[T], what: str) -> Iterator[T]:
    """The same items; every few seconds a line says how many there were."""
    progress = Progress()
    for count, item in enumerate(items):
        if progress.is_due:
            progress.say(f"{count} {what}")
        yield item
