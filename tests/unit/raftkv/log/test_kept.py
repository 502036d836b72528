"""What a log has trimmed comes back from the segments that it kept aside."""

import errno
import threading
from pathlib import Path

import pytest

from raftkv.log import kept, limits
from raftkv.log.kept import LogReader
from raftkv.log.wal import Wal
from tests.unit.raftkv.log.test_wal import METADATA, SEGMENT_BYTES, entry, persist, read

ENOUGH = 1 << 30


def write(wal: Wal, first: int, end: int, term: int = 1) -> None:
    for index in range(first, end):
        wal.write([persist(entry(index, term))])


@pytest.fixture
def log(tmp_path: Path) -> Path:
    return tmp_path / "wal"


@pytest.fixture
def wal(log: Path) -> Wal:
    return Wal.create(log, METADATA, segment_bytes=SEGMENT_BYTES)


def count_kept(log: Path) -> int:
    """Once all that go are deleted."""
    deleting = [thread for thread in threading.enumerate() if thread.name == "raftkv-delete"]
    for thread in deleting:
        thread.join()
    return len(list((log / "kept").glob("*")))


def indexes(
    reader: LogReader, after: int, until: int, enough: int = ENOUGH, term: int = 1
) -> range:
    found = reader.read(after, until, enough, term)
    assert found == [entry(after + 1 + at, term) for at in range(len(found))]
    return range(after + 1, after + 1 + len(found))


def test_trimmed_entries_are_read_part_by_part(log: Path, wal: Wal) -> None:
    write(wal, 1, 501)
    assert wal.trim_to(450, 1, needed_after=100, keep_bytes=ENOUGH) > 3
    reader = LogReader(log)
    after = 100
    while after < 450:
        found = indexes(reader, after, 450, enough=1000)
        assert len(found) == 25 or found[-1] == 450
        after = found[-1]
    write(wal, 501, 900)
    wal.trim_to(800, 1, needed_after=450, keep_bytes=ENOUGH)
    assert indexes(reader, 450, 800) == range(451, 801)
    assert indexes(reader, 460, 461) == range(461, 462)
    wal.close()
    assert count_kept(log)
    assert read(log).start_index == 800
    assert not count_kept(log)


@pytest.mark.parametrize("needed_after", [None, 0])
@pytest.mark.parametrize("number", [0, 2])
def test_a_trim_passes_over_a_segment_that_somebody_deleted(log, wal, needed_after, number):
    write(wal, 1, 501)
    sorted(log.glob("*.wal"))[number].unlink()
    assert wal.trim_to(450, 1, needed_after=needed_after, keep_bytes=ENOUGH) > 3
    write(wal, 501, 510)
    wal.close()
    assert not count_kept(log)
    assert [one.index for one in read(log).entries] == list(range(451, 510))


def test_what_nobody_needs_is_deleted(log: Path, wal: Wal) -> None:
    write(wal, 1, 1001)
    wal.trim_to(500, 1, needed_after=100, keep_bytes=ENOUGH)
    kept_at_first = count_kept(log)
    wal.trim_to(501, 1, needed_after=400, keep_bytes=ENOUGH)
    assert 0 < count_kept(log) < kept_at_first
    assert not LogReader(log).read(100, 500, ENOUGH, 1)
    assert indexes(LogReader(log), 400, 500) == range(401, 501)
    wal.trim_to(502, 1)
    assert not count_kept(log)


@pytest.mark.parametrize("reason", ["limit", "disk", "names"])
def test_without_room_nothing_is_kept_until_a_follower_needs_less(
    log: Path, wal: Wal, reason: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(wal, 1, 1001)
    wal.trim_to(300, 1, needed_after=100, keep_bytes=ENOUGH)
    if reason == "disk":
        monkeypatch.setattr(kept, "free_bytes", lambda _: limits.ROOM_BYTES)
    if reason == "names":  # inodes are used up, or a quota is

        def refuse(*_: object) -> None:
            raise OSError(errno.ENOSPC, "full")

        monkeypatch.setattr(Path, "rename", refuse)
    wal.trim_to(
        600, 1, needed_after=100, keep_bytes=SEGMENT_BYTES if reason == "limit" else ENOUGH
    )
    assert not LogReader(log).read(100, 600, ENOUGH, 1)
    monkeypatch.undo()
    wal.trim_to(800, 1, needed_after=100, keep_bytes=ENOUGH)
    assert not count_kept(log)
    wal.trim_to(900, 1, needed_after=850, keep_bytes=ENOUGH)
    assert indexes(LogReader(log), 850, 900) == range(851, 901)


def test_a_slow_file_system_does_not_hold_up_the_log(
    log: Path, wal: Wal, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(wal, 1, 1001)
    may_go_on = threading.Event()
    unlink = Path.unlink

    def unlink_slowly(path: Path, missing_ok: bool = False) -> None:
        assert may_go_on.wait(60)
        unlink(path, missing_ok)

    monkeypatch.setattr(Path, "unlink", unlink_slowly)
    wal.trim_to(500, 1)
    wal.trim_to(600, 1, needed_after=550, keep_bytes=ENOUGH)
    wal.trim_to(700, 1, needed_after=100, keep_bytes=0)
    write(wal, 1001, 1100)
    may_go_on.set()
    assert not count_kept(log)


def test_replaced_entries_are_passed_over(log: Path, wal: Wal) -> None:
    write(wal, 1, 200)
    write(wal, 150, 170, term=2)  # of a leader whose entries did not reach a majority
    write(wal, 160, 500, term=3)
    wal.trim_to(480, 3, needed_after=160, keep_bytes=ENOUGH)
    assert indexes(LogReader(log), 160, 480, term=3) == range(161, 481)


def test_a_segment_may_be_moved_while_it_is_read(log: Path, wal: Wal) -> None:
    write(wal, 1, 1001)
    reader = LogReader(log)
    assert indexes(reader, 0, 1000, enough=400) == range(1, 11)
    wal.trim_to(700, 1, needed_after=10, keep_bytes=ENOUGH)
    assert indexes(reader, 10, 1000) == range(11, 1001)


def test_a_gap_ends_the_reading(log: Path, wal: Wal) -> None:
    write(wal, 1, 500)
    wal.write([persist(reset_to=(599, 1))])
    write(wal, 600, 700)
    assert indexes(LogReader(log), 400, 700) == range(401, 500)
    assert not LogReader(log).read(550, 700, ENOUGH, 1)
