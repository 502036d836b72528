"""Snapshots of the primary on a disk without room, and while the leader changes."""

from __future__ import annotations

import errno
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest

from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.disk_answers import RESERVE_BYTES
from raftkv.replication.download import Download
from raftkv.replication.proposals import STOPPED, NotAppliedError
from raftkv.replication.settings import FollowSettings
from raftkv.replication.source import Source
from tests.kit.strict_server import Line, StrictServer


@dataclass
class Disk:
    error: int
    free_bytes: int = 0
    now_s: float = 0
    attempts: list[float] = field(default_factory=list)

    def save(self, path: Path) -> None:
        self.attempts.append(self.now_s)
        path.write_bytes(b"some")
        if self.error:
            raise OSError(self.error, "refused")


@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EDQUOT])
def test_it_is_fetched_ever_more_seldom_until_there_is_room(error: int, tmp_path: Path) -> None:
    disk = Disk(error)
    download = Download(tmp_path / "spool", lambda: disk.now_s, lambda _: disk.free_bytes)
    while len(disk.attempts) < 7:
        disk.now_s += 10
        with pytest.raises(NotAppliedError, match="free space there"), download.fetch(disk.save):
            pass
        assert not list(tmp_path.iterdir())
    assert [b - a for a, b in pairwise(disk.attempts)] == [60, 120, 240, 480, 600, 600]
    disk.error, disk.free_bytes = 0, 2 * RESERVE_BYTES
    with download.fetch(disk.save) as path:
        assert path.read_bytes() == b"some"
    assert not list(tmp_path.iterdir())


def test_other_errors_stay_what_they_are(tmp_path: Path) -> None:
    disk = Disk(errno.EIO)
    download = Download(tmp_path / "spool", lambda: 0)
    for _ in range(2):
        with pytest.raises(OSError, match="refused"), download.fetch(disk.save):
            pass


def test_the_thread_of_a_later_term_waits_for_the_file(tmp_path: Path) -> None:
    """The former one would delete it when it ends."""
    former, later, other = (Download(tmp_path / name) for name in ("copy", "copy", "users"))
    with former.fetch(Disk(0).save):
        assert later._turn.locked()
        assert not other._turn.locked()
    assert not later._turn.locked()


def test_one_that_is_not_wanted_any_more_ends_at_its_next_piece(tmp_path: Path) -> None:
    with StrictServer(Line.answer) as server:
        source = Source(FollowSettings((server.url,)))
        save = partial(source.save_snapshot, is_over=lambda: True)
        with (
            closing(source.client),
            pytest.raises(NotAppliedError, match=STOPPED),
            Download(tmp_path / "spool").fetch(save),
        ):
            pass
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(("took_s", "pause_s"), [(0, 10), (7, 70), (900, 600)])
def test_an_unreadable_one_is_not_fetched_again_at_once(
    took_s: int, pause_s: int, tmp_path: Path
) -> None:
    disk = Disk(0)
    download = Download(tmp_path / "spool", lambda: disk.now_s)

    def read() -> None:
        with download.fetch(disk.save):
            disk.now_s += took_s
            raise DamagedDatabaseError("an odd row")

    while len(disk.attempts) < 2:
        with pytest.raises((DamagedDatabaseError, NotAppliedError), match="an odd row"):
            read()
        disk.now_s += 1
    assert disk.attempts == [0, took_s + pause_s]
    assert not list(tmp_path.iterdir())
