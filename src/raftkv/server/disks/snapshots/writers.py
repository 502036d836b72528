"""Running ``python -m raftkv.snapshot``: the work on snapshots that the loop must not wait for."""

from __future__ import annotations

import asyncio
import os
import subprocess
from pathlib import Path

from raftkv.server.process.python import list_module_command


class WriterError(Exception):
    """The process failed; says what it complained of."""


class Writers:
    """The processes that are at work."""

    def __init__(self) -> None:
        self._running: set[_Writer] = set()
        self._is_stopping = False

    async def run(self, verb: str, source: Path, target: Path) -> bytes:
        """Run one, and return what it printed. If this is cancelled, the process ends first.

        Raises:
            WriterError: it could not do its work.
            OSError: it could not be started.
        """
        writer = _Writer(verb, source, target)
        if self._is_stopping:
            writer.kill()
        self._running.add(writer)
        ended = asyncio.get_running_loop().run_in_executor(None, writer.run)
        try:
            code, printed, complaint = await asyncio.shield(ended)
        except asyncio.CancelledError:
            writer.kill()
            if self._is_stopping:
                ended.cancel()  # the loop ends; the next start removes what was written
            else:
                await asyncio.wait([ended])  # the caller removes it
            raise
        finally:
            self._running.discard(writer)
        if code:
            lines = complaint.decode("utf-8", "replace").strip().splitlines()
            raise WriterError(lines[-1] if lines else f"the writer ended with {code}")
        return printed

    def stop(self) -> None:
        """They end with us."""
        self._is_stopping = True
        for writer in self._running:
            writer.kill()


class _Writer:
    """One process, which may be killed before it is there."""

    def __init__(self, verb: str, source: Path, target: Path) -> None:
        self._arguments = verb, os.fspath(source), os.fspath(target)
        self._process: subprocess.Popen[bytes] | None = None
        self._is_killed = False

    def run(self) -> tuple[int, bytes, bytes]:
        """In a thread: unlike an event loop, Python's own way copies no page tables.

        For a member with a million keys that is 10 ms, and as much again for what it writes next.
        """
        self._process = process = subprocess.Popen(
            list_module_command("raftkv.snapshot", *self._arguments),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        if self._is_killed:
            process.kill()
        printed, complaint = process.communicate()
        return process.returncode, printed, complaint

    def kill(self) -> None:
        self._is_killed = True
        if self._process is not None:
            self._process.kill()
