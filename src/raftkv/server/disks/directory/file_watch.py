"""Notices that a running member's files were moved, replaced, deleted or overwritten.

A thread polls, because inotify reports neither a mount nor a change of a parent's symbolic link.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from typing import Final

from raftkv.anchors import Anchor

CHECK_EVERY_S: Final = 0.25


class FileWatch:
    """Its verdict is final: files that come back may have been changed meanwhile."""

    def __init__(self, list_anchors: Callable[[], Iterable[Anchor]]) -> None:
        self.change = ""
        """What happened to the files; empty while they are in place."""
        self._list_anchors = list_anchors
        self._on_change: Callable[[], object] = lambda: None
        self._stopped = threading.Event()

    def start(self, on_change: Callable[[], object]) -> None:
        """``on_change`` runs on each thread that finds the change."""
        self._on_change = on_change
        threading.Thread(target=self._run, name="raftkv-files", daemon=True).start()

    def stop(self) -> None:
        self._stopped.set()

    def _run(self) -> None:
        while self.is_in_place() and not self._stopped.wait(CHECK_EVERY_S):
            pass

    def is_in_place(self) -> bool:
        """Check now, from any thread. May wait for the disk."""
        for anchor in self._list_anchors():
            if not self.change and (change := anchor.find_change()):
                self.change = change
                self._on_change()
        return not self.change
