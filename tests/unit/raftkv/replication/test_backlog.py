"""Changes that wait for a copy."""

from __future__ import annotations

import gc
import queue
import weakref
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from etcdwire.changes.rows import Row, revision_of
from raftkv.replication import backlog
from raftkv.replication.backlog import Backlog
from tests.kit.waiting import wait_for

Piece = tuple[int, list[Row]]


class ScriptedSource:
    """Sends what a test gives it, and ends where it gives an error or is broken off."""

    def __init__(self) -> None:
        self.given: queue.SimpleQueue[Piece | Exception | None] = queue.SimpleQueue()
        self.taken_count = 0
        self.client = SimpleNamespace(close=lambda: None)

    def changes(self, start_revision: int) -> Iterator[Piece]:
        assert start_revision == 5
        while (piece := self.given.get()) is not None:
            if isinstance(piece, Exception):
                raise piece
            self.taken_count += 1
            yield piece

    def break_off(self) -> None:
        self.given.put(None)


def piece(revision: int, size: int = 10) -> Piece:
    return 7, [(revision << 21, b"x" * size)]


def take(changes: Iterator[Piece], count: int) -> list[int]:
    """The next revisions, however many come together."""
    found: list[int] = []
    while len(found) < count:
        cluster_id, rows = next(changes)
        assert cluster_id == 7
        found += map(revision_of, rows)
    return found


def open_backlog(source: ScriptedSource, folder: Path) -> Backlog:
    return Backlog(cast(Any, source), 5, folder)


@pytest.mark.parametrize("memory_bytes", [1, 50, 1000])
def test_all_that_came_before_an_error_is_there(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, memory_bytes: int
) -> None:
    monkeypatch.setattr(backlog, "MEMORY_BYTES", memory_bytes)
    source = ScriptedSource()
    with open_backlog(source, tmp_path) as waiting:
        changes = waiting.changes()
        for revision in range(5, 9):
            source.given.put(piece(revision))
            if revision == 6:
                assert take(changes, 2) == [5, 6]
        source.given.put(OSError("gone"))
        assert take(changes, 2) == [7, 8]
        with pytest.raises(OSError, match="gone"):
            next(changes)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("memory_bytes", [1, 1000])
def test_what_waits_is_taken_together(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, memory_bytes: int
) -> None:
    """With a round of Raft for each revision, a standby of a busy etcd would never catch up."""
    monkeypatch.setattr(backlog, "MEMORY_BYTES", memory_bytes)
    source = ScriptedSource()
    with open_backlog(source, tmp_path) as waiting:
        for revision in range(5, 9):
            source.given.put(piece(revision))
        source.given.put((8, piece(9)[1]))
        source.given.put(None)
        waiting._reader.join()
        rows = [row for revision in range(5, 9) for row in piece(revision)[1]]
        assert list(waiting.changes()) == [(7, rows), (8, piece(9)[1])]


def test_the_file_is_taken_in_pieces(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backlog, "MEMORY_BYTES", 1)
    source = ScriptedSource()
    with open_backlog(source, tmp_path) as waiting:
        for revision in range(5, 10):
            source.given.put(piece(revision, backlog.BYTES_TOGETHER // 2))
        source.given.put(None)
        waiting._reader.join()
        found = [list(map(revision_of, rows)) for _, rows in waiting.changes()]
        assert found == [[5, 6], [7, 8], [9]]


def test_the_file_is_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backlog, "SIZE_MAX", 1000)
    monkeypatch.setattr(backlog, "MEMORY_BYTES", 1)
    source = ScriptedSource()
    with open_backlog(source, tmp_path) as waiting:
        pieces = [piece(revision, 400) for revision in range(5, 15)]
        for one in pieces:
            source.given.put(one)
        wait_for(lambda: source.taken_count == 4, 5, "three are kept, and one waits")
        changes = waiting.changes()
        assert take(changes, 10) == list(range(5, 15))


def test_who_waits_for_changes_hears_of_the_end(tmp_path: Path) -> None:
    source = ScriptedSource()
    with open_backlog(source, tmp_path) as waiting:
        waiting.stop()
        assert list(waiting.changes()) == []


def test_one_that_failed_is_not_left_to_the_collector(tmp_path: Path) -> None:
    """It lives long enough to be frozen, and its error would keep the last rows for ever (ADR 17)."""

    class Lost(ScriptedSource):
        def changes(self, *_: object) -> Iterator[Piece]:
            raise OSError("gone")

    def fail() -> weakref.ref[Backlog]:
        with suppress(OSError), open_backlog(Lost(), tmp_path) as waiting:
            next(waiting.changes())
        return weakref.ref(waiting)

    gc.disable()
    try:
        assert fail()() is None
    finally:
        gc.enable()
