"""Running ``python -m raftkv.snapshot``: the work on snapshots that the loop must not wait for."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from pathlib import Path
from typing import Final

from raftkv.backend.directory import DATA
from raftkv.backend.errors import DAMAGE_EXIT_CODE
from raftkv.server.process.python import list_module_command

_CRASHES: Final = frozenset({signal.SIGSEGV, signal.SIGBUS, signal.SIGABRT, signal.SIGFPE})
"""How LMDB ends a process that reads a damaged page."""
_READ_BYTES: Final = 1 << 20


class WriterError(Exception):
    """The process failed; says what it complained of."""


class DamageError(WriterError):
    """What the process read is damaged."""


class Writers:
    """The processes that are at work."""

    def __init__(self) -> None:
        self._running: set[Writer] = set()
        self._is_stopping = False

    async def run(self, verb: str, *paths: Path) -> bytes:
        """Run one, and return what it printed. If this is cancelled, the process ends first.

        Raises:
            WriterError: it could not do its work.
            OSError: it could not be started.
        """
        writer = Writer(verb, *paths)
        if self._is_stopping:
            writer.kill()
        self._running.add(writer)
        ended = asyncio.get_running_loop().run_in_executor(None, writer.run)
        try:
            return await asyncio.shield(ended)
        except asyncio.CancelledError:
            writer.kill()
            if self._is_stopping:
                ended.cancel()  # the loop ends; the next start removes what was written
            else:
                await asyncio.gather(ended, return_exceptions=True)  # the caller removes it
            raise
        finally:
            self._running.discard(writer)

    def stop(self) -> None:
        """They end with us."""
        self._is_stopping = True
        for writer in self._running:
            writer.kill()


class Writer:
    """One process, which may be killed before it is there."""

    def __init__(self, verb: str, *paths: Path) -> None:
        self._verb, self._paths = verb, paths
        self._process: subprocess.Popen[bytes] | None = None
        self._is_killed = False

    def run(self) -> bytes:
        """In a thread: unlike an event loop, Python's own way copies no page tables.

        For a member with a million keys that is 10 ms, and as much again for what it writes next.

        Raises:
            WriterError, OSError: see ``Writers.run``.
        """
        self._process = process = subprocess.Popen(
            list_module_command("raftkv.snapshot", self._verb, *map(os.fspath, self._paths)),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        if self._is_killed:
            process.kill()
        printed, complaint = process.communicate()
        code = process.returncode
        if not code:
            return printed
        if self._verb != "unpack" and -code in _CRASHES:
            _read_through(self._paths[0] / DATA)  # a disk that cannot be read is SIGBUS too
            raise DamageError(f"reading its pages ends with {signal.Signals(-code).name}")
        lines = complaint.decode("utf-8", "replace").strip().splitlines()
        kind = DamageError if code == DAMAGE_EXIT_CODE else WriterError
        raise kind(lines[-1] if lines else f"the writer ended with {code}")

    def kill(self) -> None:
        self._is_killed = True
        if self._process is not None:
            self._process.kill()


def _read_through(path: Path) -> None:
    with path.open("rb", buffering=0) as file:
        while file.read(_READ_BYTES):
            pass
