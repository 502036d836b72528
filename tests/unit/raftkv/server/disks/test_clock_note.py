"""The note of how far the members' time is behind the time of day."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftkv.server.disks.directory.clock_note import CHANGE_MS, RENEW_MS, ClockNote
from raftkv.server.process.steady_clock import NO_LAG, Lag

HOUR = Lag(3_600_000, 1_700_000_000_000)


def open_note(member: Path) -> ClockNote:
    return ClockNote(member, lambda work, done: done(work()))


@pytest.mark.parametrize(
    ("nearer_ms", "later_ms", "is_written"),
    [(CHANGE_MS - 1, RENEW_MS - 1, False), (CHANGE_MS, 0, True), (0, RENEW_MS, True)],
)
def test_it_is_written_when_it_is_outdated(
    tmp_path: Path, nearer_ms: int, later_ms: int, is_written: bool
) -> None:
    note = open_note(tmp_path)
    note.keep(HOUR)
    later = Lag(HOUR.behind_ms - nearer_ms, HOUR.now_ms + later_ms)
    note.keep(later)
    assert open_note(tmp_path).noted == (later if is_written else HOUR)


def test_a_clock_that_is_right_leaves_no_file(tmp_path: Path) -> None:
    open_note(tmp_path).keep(HOUR)
    open_note(tmp_path).keep(HOUR._replace(behind_ms=CHANGE_MS - 1))
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("text", [b"", b"5 1", b"-5 1\n", b"\xff\0", b"1 " + b"9" * 20 + b"\n"])
def test_a_damaged_one_is_ignored(tmp_path: Path, text: bytes) -> None:
    (tmp_path / "clock").write_bytes(text)
    assert open_note(tmp_path).noted == NO_LAG


def test_a_failure_is_logged_once_and_tried_again(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    member = tmp_path / "member"
    note = open_note(member)
    note.keep(HOUR)
    note.keep(HOUR)
    assert len(caplog.records) == 1
    member.mkdir()
    note.keep(HOUR)
    assert open_note(member).noted == HOUR
