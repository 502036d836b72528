"""Progress of long transfers."""

import time
from collections.abc import Callable, Iterable, Iterator
from typing import IO, Any, TypeVar, cast

T = TypeVar("T")


class Meter:
    """Reports how far a transfer is: nothing at first, then a line after each pause."""

    def __init__(self, say: Callable[[str], None] = lambda _: None, pause_s: float = 3.0) -> None:
        self._say = say
        self._pause_s = pause_s
        self._next_s = time.monotonic() + pause_s

    def tell(self, line: str) -> None:
        """Report a line if it is time for one."""
        if time.monotonic() >= self._next_s:
            self._say(line)
            self._next_s = time.monotonic() + self._pause_s

    def count(self, pieces: Iterable[bytes], verb: str, total_bytes: int = 0) -> Iterator[bytes]:
        """Pass pieces on, and report their size."""
        done_bytes = 0
        total = f" of {total_bytes >> 20:,}" if total_bytes else ""
        for piece in pieces:
            yield piece
            done_bytes += len(piece)
            self.tell(f"{verb} {done_bytes >> 20:,}{total} MiB")

    def count_items(self, items: Iterable[T], what: str) -> Iterator[T]:
        """Pass items on, and report their number."""
        for count, item in enumerate(items):
            if time.monotonic() >= self._next_s:
                self.tell(f"{count} {what}")
            yield item

    def watch(self, file: IO[bytes], verb: str, total_bytes: int) -> IO[bytes]:
        """Return a file that reports its position when it is read."""
        return cast(
            "IO[bytes]", _WatchedFile(file, self, f"{verb} {{:,}} of {total_bytes >> 20:,} MiB")
        )


class _WatchedFile:
    def __init__(self, file: IO[bytes], meter: Meter, template: str) -> None:
        self._file, self._meter, self._template = file, meter, template

    def read(self, size: int = -1) -> bytes:
        self._meter.tell(self._template.format(self._file.tell() >> 20))
        return self._file.read(size)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)
