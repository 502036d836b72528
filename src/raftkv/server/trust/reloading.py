"""Certificate files are looked at while a process serves: what is new and fits is used at once.

Files that cannot be used (a certificate was replaced, its key not yet; it is not valid now) are
reported once, and the former ones stay in use until they can.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import logging
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final, Generic, TypeVar

from raftkv.server.settings.config import TlsFiles
from raftkv.server.settings.flags import ConfigError
from raftkv.server.trust.tls_files import check_validity

LOOK_EVERY_S: Final = 1.0
T = TypeVar("T")
_LOG: Final = logging.getLogger("raftkv.tls")


class Reloader(Generic[T]):
    """Rebuilds what a process uses (``T``) when one of its files has changed."""

    def __init__(self, files: Iterable[TlsFiles], load: Callable[[], T]) -> None:
        """``load`` raises ConfigError for files that cannot be used."""
        planes = tuple(files)
        self._paths = tuple(path for plane in planes for path in plane.paths)
        self._certificates = {
            p for plane in planes for p in (plane.cert_file, plane.dial_cert_file)
        }
        self._load = load
        self._loaded = self._look()
        self._failed: object = None
        self._timer: asyncio.TimerHandle | None = None

    def watch(self, loop: asyncio.AbstractEventLoop, use: Callable[[T], None]) -> None:
        """Look every second from now on, and call ``use`` with what is new."""
        if self._paths:
            self._timer = loop.call_later(LOOK_EVERY_S, self._look_again, loop, use)

    def stop(self) -> None:
        """Look no more."""
        if self._timer is not None:
            self._timer.cancel()

    def _look_again(self, loop: asyncio.AbstractEventLoop, use: Callable[[T], None]) -> None:
        self.watch(loop, use)
        seen = self._look()
        if seen == self._loaded:
            return
        try:
            made = self._load()
            self._check_new(seen)
        except (ConfigError, OSError) as error:
            if seen != self._failed:
                self._failed = seen
                _LOG.warning("certificate files changed, the former ones stay in use: %s", error)
            return
        if seen != self._look():  # they changed while they were read
            return
        self._loaded = seen
        self._failed = None
        _LOG.info("certificate files were read again")
        use(made)

    def _check_new(self, seen: tuple[object, ...]) -> None:
        """A peer that sees an invalid certificate disconnects, and the former one still works."""
        now = dt.datetime.now(dt.timezone.utc)
        for path, before, after in zip(self._paths, self._loaded, seen, strict=True):
            if path in self._certificates and before != after:
                check_validity(path, now)

    def _look(self) -> tuple[object, ...]:
        return tuple(map(_identity, self._paths))


def _identity(path: str) -> object:
    try:
        found = Path(path).stat()
    except OSError:
        return None
    return found.st_mtime_ns, found.st_ino, found.st_size
