"""Random work on a log of tiny segments: ``python -m tests.kit.log_writer DIRECTORY SEED``.

To be run under strace. Before and after each step it prints what a start after a power cut may find.
"""

from __future__ import annotations

import json
import os
import random
import sys
from pathlib import Path

from raftkv.log.wal import Metadata, Wal
from raftkv.replica.effects import Persist
from raftkv.values import Entry, EntryKind, HardState, Index, MemberId, Term
from tests.kit.power_cut import SECTOR_BYTES

SEGMENT_BYTES = SECTOR_BYTES
"""As the usual size, it ends where a sector does."""
STEPS = 120


class Writer:
    """Does to a log what a member does."""

    def __init__(self, directory: Path, seed: int) -> None:
        self._chance = random.Random(seed)
        self._wal = Wal.create(directory, Metadata(7, 3), segment_bytes=SEGMENT_BYTES)
        self._terms = {0: 0}
        """Of the entries from the log's start on, by index."""
        self._term, self._commit = 1, 0

    def step(self) -> None:
        steps = (self._append, self._replace, self._note_commit, self._trim, self._reset)
        self._chance.choices(steps, (8, 2, 6, 8, 1))[0]()

    def _write(
        self, entries: list[Entry], *, must_sync: bool, reset_to: tuple[Index, Term] | None = None
    ) -> None:
        state = HardState(Term(self._term), MemberId(3), Index(self._commit))
        self._tell("may")
        self._wal.write([Persist(1, state, tuple(entries), None, must_sync, reset_to=reset_to)])
        if must_sync:
            self._wal.sync()
            self._tell("must")

    def _tell(self, kind: str) -> None:
        os.write(1, json.dumps([kind, list(self._terms.items())]).encode())

    def _append(self) -> None:
        first = max(self._terms) + 1
        entries = [
            Entry(
                Term(self._term),
                Index(index),
                EntryKind.COMMANDS,
                self._chance.randbytes(self._chance.randrange(60)),
            )
            for index in range(first, first + self._chance.randint(1, 3))
        ]
        self._terms |= {entry.index: entry.term for entry in entries}
        self._write(entries, must_sync=True)

    def _replace(self) -> None:
        last = self._chance.randint(self._commit, max(self._terms))
        self._terms = {index: term for index, term in self._terms.items() if index <= last}
        self._term += 1
        self._append()

    def _note_commit(self) -> None:
        self._commit = self._chance.randint(self._commit, max(self._terms))
        self._write([], must_sync=False)

    def _trim(self) -> None:
        start = self._chance.randint(min(self._terms), self._commit)
        self._terms = {index: term for index, term in self._terms.items() if index >= start}
        self._tell("may")
        self._wal.trim_to(start, self._terms[start])

    def _reset(self) -> None:
        self._term += 1
        self._commit += self._chance.randint(1, 8)
        self._terms = {self._commit: self._term}
        self._write([], must_sync=True, reset_to=(Index(self._commit), Term(self._term)))


if __name__ == "__main__":
    writer = Writer(Path(sys.argv[1]), int(sys.argv[2]))
    for _ in range(STEPS):
        writer.step()
