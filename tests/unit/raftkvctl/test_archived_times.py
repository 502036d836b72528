"""``revert --changes --to-time`` with two clocks: the archiver's, and that of the members."""

from __future__ import annotations

import random
from itertools import accumulate
from pathlib import Path

import pytest

from etcdwire.changes.segments import Moment, SegmentBuilder, name_segment
from etcdwire.hot import encode_tombstone
from kvbackup.revert.noted_times import MemberTimes, RepeatedTimeError, find_agreed, find_archived
from kvclient.archive import ArchiveError
from kvclient.archive.folder import History

NOON = 1_800_000_000


def archive(folder: Path, seconds: dict[int, int]) -> History:
    builder = SegmentBuilder(1)
    for revision, second in seconds.items():
        builder.add([(revision << 21 | 1, encode_tombstone(b"k", revision))], second)
    (folder / name_segment(builder.first, builder.last)).write_bytes(builder.finish({}))
    return History(folder, builder.first - 1)


@pytest.mark.long
@pytest.mark.parametrize("ahead_s", [-60, -3, -1, -0.2, 0, 0.2, 1, 3, 60])
@pytest.mark.parametrize("seed", range(5))
def test_no_change_stays_that_either_clock_has_shown_with_the_time(
    seed: int, ahead_s: float, tmp_path: Path
) -> None:
    chance = random.Random(seed)
    made = dict(enumerate(accumulate(chance.choices((0.1, 0.7, 9), k=60), initial=NOON), 2))
    archived = {revision: int(at + ahead_s) for revision, at in made.items() if revision < 55}
    joined = chance.choice((2, 20))
    noted = {revision: int(at) for revision, at in made.items() if revision >= joined}
    member = MemberTimes("m", 1, [Moment(at, n, n == joined) for n, at in noted.items()])
    since = noted.pop(joined)
    history = archive(tmp_path, archived)
    for second in range(archived[2] + 1, archived[54] + 1):
        try:
            revision = find_archived(history, member, second)
        except ArchiveError:
            assert abs(ahead_s) > 1 or second == since
            continue
        for shown in (archived, noted):
            assert all(at < second for n, at in shown.items() if n <= revision)
            assert all(at >= second - 1 for n, at in shown.items() if n > revision)


def test_the_end_of_an_archive_is_not_offered_for_a_later_time(tmp_path: Path) -> None:
    history = archive(tmp_path, {2: NOON + 2, 3: NOON + 3})
    member = MemberTimes("m", 1, [Moment(NOON + n, n, n == 1) for n in range(1, 60)])
    with pytest.raises(ArchiveError, match="of the members it was 49: name that revision"):
        find_archived(history, member, NOON + 50)


def test_a_revert_to_before_the_archive_is_not_told_to_take_a_snapshot(tmp_path: Path) -> None:
    history = archive(tmp_path, {2: NOON + 2, 3: NOON + 3})
    member = MemberTimes("m", 1, [Moment(NOON + 9, 3, is_late=True)])
    with pytest.raises(ArchiveError, match=r"before revision 1, .* not know: name a revision$"):
        find_archived(history, member, NOON)


def test_a_time_that_the_members_had_twice_is_refused_with_an_archive_too(tmp_path: Path) -> None:
    """The first change after the clock was set back is the one to undo."""
    history = archive(tmp_path, {n: NOON + n for n in range(2, 60)})
    before = [Moment(NOON + n, n, n == 1) for n in range(1, 60)]
    after = [Moment(NOON + 20, 59, is_late=True), Moment(NOON + 30, 60)]
    member = MemberTimes("m", 1, [*before, *after])
    assert find_archived(history, member, NOON + 10) == 9
    with pytest.raises(ArchiveError, match="it was this time twice"):
        find_archived(history, member, NOON + 30)


def test_a_member_that_was_away_does_not_hide_that_a_time_came_twice() -> None:
    before = [Moment(NOON + n, n, n == 1) for n in range(1, 60)]
    after = [Moment(NOON + 20, 59, is_late=True), Moment(NOON + 30, 60)]
    away = MemberTimes("a", 1, [before[0], Moment(NOON + 59, 59, is_late=True), *after])
    with pytest.raises(RepeatedTimeError):
        find_agreed([away, MemberTimes("b", 2, [*before, *after])], NOON + 30)


def test_an_archive_knows_the_times_that_a_member_jumped_over_and_back(tmp_path: Path) -> None:
    history = archive(tmp_path, {n: NOON + n for n in range(2, 60)})
    jumps = [Moment(NOON + at, 1, is_late=True) for at in (0, 9000, 1)]
    member = MemberTimes("m", 1, [*jumps, *(Moment(NOON + n, n) for n in range(2, 60))])
    assert find_archived(history, member, NOON + 30) == 29
