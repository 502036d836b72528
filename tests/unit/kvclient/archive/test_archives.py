"""Folders of segments, times, and what is said when something is missing."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from datetime import datetime, timedelta, timezone
from itertools import count, product
from pathlib import Path
from types import FrameType

import pytest

from etcdwire.changes.rows import Row, revision_of
from etcdwire.changes.segments import (
    HEADER_BYTES,
    SegmentBuilder,
    Span,
    decode_segment,
    make_link,
    name_segment,
)
from etcdwire.hot import encode_key_value
from kvbackup.revert.states import open_history, read_archived
from kvclient.archive import ArchiveError
from kvclient.archive.chain import find_chain
from kvclient.archive.collector import Collector, Look
from kvclient.archive.folder import History, drop_partial, list_spans, read_end, write_segment
from kvclient.archive.times import format_time, parse_time, read_time
from kvclient.archive.verification import Verified, verify
from raftkvctl.past.archived import Continuation

DAY = 1_766_000_000


def keep(
    folder: Path,
    first: int,
    last: int,
    *,
    cluster: int = 1,
    late: bool = False,
    value: bytes = b"",
    is_linked: bool = False,
) -> Path:
    """A segment of a revision a second."""
    before, *rows = (
        (revision << 21, encode_key_value(b"k", 2, revision, revision - 1, value, 0))
        for revision in range(first - 1, last + 1)
    )
    builder = SegmentBuilder(cluster, make_link([before], first - 1) if is_linked else b"")
    for row in rows:
        builder.add([row], DAY + revision_of(row), is_late=late)
    name = name_segment(first, last)
    write_segment(folder, name, builder.finish({}))
    return folder / name


@pytest.mark.parametrize(
    ("text", "second"),
    [
        ("2026-12-18 14:03:20", 1797602600),
        ("2026-12-18T14:03:20Z", 1797602600),
        ("2026-12-18 14:03:20 UTC", 1797602600),
        ("2026-12-18 15:03:20+01:00", 1797602600),
        ("2026-12-18 15:03:20 +0100", 1797602600),
        ("2026-12-18 09:03:20-05", 1797602600),
        ("2026-12-18 14:03", 1797602580),
        ("2026-12-18 14:03:20,602", 1797602600),
        ("2026-12-18T14:03:20.123456789Z", 1797602600),
        ("2026-12-18T15:03:20.5 +01", 1797602600),
        ("2026-12-18 14:03:20.5 +0000 UTC", 1797602600),
        ("20261218T103320-0330", 1797602600),
    ],
)
def test_times_are_utc_unless_they_say_otherwise(text: str, second: int) -> None:
    assert parse_time(text) == second


@pytest.mark.parametrize(
    "text",
    ["", "14:03:20", "2026-12-18", "yesterday", "2026-13-18 14:00:00", "9999-12-31 23:00-02:00"],
)
def test_what_is_no_time_is_refused_with_an_example(text: str) -> None:
    with pytest.raises(ValueError, match=r"write it like 2026-12-18 14:03:20"):
        parse_time(text)


@pytest.mark.parametrize(
    "clock",
    [
        *("14.03", "14,03", "14-03", "14:03.20", "1403.20", "14.03.20", "14:03-20", "14 3 2"),
        *("02:03:20.367 PM UTC", "02:03p+01:00", "14:03:20+05.5", "14:03:20+0575"),
        *("14:03:20.5 +0100 UTC", "14:03:20.5 \N{MINUS SIGN}01:00 UTC"),
    ],
)
def test_a_time_in_another_form_is_not_taken_for_another_time(clock: str) -> None:
    with pytest.raises(ValueError, match="is no time"):
        parse_time(f"2026-12-18 {clock}")


def test_times_are_read_right_or_refused_however_they_are_written() -> None:
    clocks = [f"%H{mark}%M{rest}%S" for mark in ":.- " for rest in ":.- "]
    clocks += ["%H%M%S", "%I:%M:%S{fraction} %p", "%I:%M:%S{fraction}%p"]
    zones = ["%z", "{colon}", "{decimal}", "%z UTC", "GMT%z", "UTC{colon}", "%Z"]
    read = 0
    for minutes, clock, fraction, gap, zone in product(
        (-720, -210, -30, 0, 60, 330, 840), clocks, ("", ".367", ",5"), ("", " "), zones
    ):
        offset = timezone(timedelta(minutes=minutes), "CET" if minutes else "UTC")
        moment = datetime.fromtimestamp(1797602600, offset)
        form = f"%Y-%m-%d {clock}{'' if '{' in clock else fraction}{gap}{zone}"
        colon, decimal = moment.isoformat()[-6:], f"{minutes / 60:+05.1f}"
        text = moment.strftime(form.format(fraction=fraction, colon=colon, decimal=decimal))
        with suppress(ValueError):
            assert parse_time(text) == 1797602600, text
            read += 1
    assert read > 100


def test_a_day_alone_and_a_fraction_are_read() -> None:
    assert read_time("2026-12-18").isoformat() == "2026-12-18T00:00:00"
    assert read_time("2026-12-18 14:03:20.25-0330").isoformat().endswith("20.250000-03:30")


def test_a_whole_hour_may_have_an_offset_with_a_colon() -> None:
    assert parse_time("2026-12-18 14-05:00") == parse_time("2026-12-18 19:00")


@pytest.mark.parametrize(
    "text", ["2026-W53-5 00:30+01:00", "2026W535T0030+010000", "2027-01-01 00:30:00+01:00:00"]
)
def test_week_dates_and_offsets_with_seconds_are_read(text: str) -> None:
    assert parse_time(text) == parse_time("2026-12-31 23:30")


def test_a_shown_time_can_be_typed() -> None:
    assert parse_time(format_time(DAY)) == DAY


@pytest.mark.parametrize(
    ("spans", "revision", "chain"),
    [
        ([(2, 5), (6, 9)], 1, [(2, 5), (6, 9)]),
        ([(2, 5), (6, 9)], 5, [(2, 5), (6, 9)]),
        ([(2, 5), (6, 9)], 6, [(6, 9)]),
        ([(6, 9)], 5, [(6, 9)]),
        ([(7, 9)], 5, []),
        ([(2, 5), (7, 9)], 3, [(2, 5)]),
        ([(2, 5), (2, 8), (3, 4), (6, 7), (9, 9)], 2, [(2, 8), (9, 9)]),
        ([], 5, []),
    ],
)
def test_a_chain_has_no_gap(
    spans: list[tuple[int, int]], revision: int, chain: list[tuple[int, int]]
) -> None:
    assert find_chain([Span(*span) for span in spans], revision) == chain


def test_overlapping_segments_are_one_history(tmp_path: Path) -> None:
    for first, last in ((2, 6), (5, 9), (2, 3), (8, 12)):
        keep(tmp_path, first, last)
    history = History(tmp_path, 4)
    assert (history.last_revision, history.last_second) == (12, DAY + 12)
    assert [revision_of(row) for row in history.rows(11)] == [5, 6, 7, 8, 9, 10, 11]
    end = read_end(tmp_path)
    assert end is not None
    header, newest = end
    assert header.last == 12
    assert [revision_of(row) for row in newest] == [12]


@pytest.mark.parametrize("place", [0, 1])
@pytest.mark.parametrize("is_deletion", [False, True])
@pytest.mark.parametrize("last", [6, 9])
def test_a_snapshot_of_another_history_is_refused(
    place: int, is_deletion: bool, last: int, tmp_path: Path
) -> None:
    """Whatever its last revision did: there the archive has a put of one key."""
    keep(tmp_path, 2, last)
    keep(tmp_path, last + 1, 12)
    (same,) = (row for row in History(tmp_path, 5).rows(6))
    assert [revision_of(row) for row in History(tmp_path, 6).rows(8, same)] == [7, 8]
    other = same[0] | place << 1 | is_deletion, b"another"
    with pytest.raises(ArchiveError, match="another revision 6"):
        next(History(tmp_path, 6).rows(8, other))


@pytest.mark.parametrize("size", [0, 10, HEADER_BYTES, -1])
def test_a_damaged_file_is_named_with_the_last_point(tmp_path: Path, size: int) -> None:
    keep(tmp_path, 2, 6)
    damaged = keep(tmp_path, 7, 9)
    keep(tmp_path, 10, 12)
    damaged.write_bytes(damaged.read_bytes()[:size])
    history = History(tmp_path, 4)
    with pytest.raises(ArchiveError) as refused:
        history.demand(12)
        list(history.rows(12))
    assert damaged.name in str(refused.value)
    assert f"is revision 6 of {format_time(DAY + 6)}" in str(refused.value)


@pytest.mark.parametrize("gap", ["missing", "empty"])
def test_a_history_with_a_gap_is_not_taken_for_a_whole_one(tmp_path: Path, gap: str) -> None:
    keep(tmp_path, 2, 6)
    lost = keep(tmp_path, 7, 9)
    keep(tmp_path, 10, 12)
    if gap == "empty":
        lost.write_bytes(b"")
    else:
        lost.unlink()
    with pytest.raises(ArchiveError) as refused:
        Continuation(tmp_path, 0, 0).follow(4, (0, b""))
    assert str(7) in str(refused.value)
    assert f"is revision 6 of {format_time(DAY + 6)}: name that one" in str(refused.value)
    before = Continuation(tmp_path, 6, 0)
    assert [revision_of(row) for row in before.follow(4, (0, b""))] == [5, 6]
    after = Continuation(tmp_path, 0, 0)
    assert [revision_of(row) for row in after.follow(10, (0, b""))] == [11, 12]
    with pytest.raises(ArchiveError, match="is revision 6 of"):  # 7 may be of the same second
        Continuation(tmp_path, 0, DAY + 7).follow(4, (0, b""))


def test_gaps_and_damage_are_found_without_a_restore(tmp_path: Path) -> None:
    for first, last in ((2, 6), (5, 9), (12, 14), (20, 22)):
        keep(tmp_path, first, last)
    assert verify(tmp_path) == Verified((Span(2, 9), Span(12, 14), Span(20, 22)), ())
    damaged = keep(tmp_path, 15, 19)
    damaged.write_bytes(damaged.read_bytes()[:-1])
    keep(tmp_path, 22, 25, value=b"after a restore")
    found = verify(tmp_path)
    assert found.runs == (Span(2, 9), Span(12, 14), Span(20, 25))
    assert [name for name, _ in found.damaged] == [damaged.name]
    assert ["another revision 22" in text for text in found.foreign] == [True]
    with pytest.raises(ArchiveError, match="no segments"):
        (tmp_path / "empty").mkdir()
        verify(tmp_path / "empty")


def test_a_damaged_end_keeps_the_archiver_from_going_on(tmp_path: Path) -> None:
    assert read_end(tmp_path) is None
    path = keep(tmp_path, 2, 6)
    path.write_bytes(path.read_bytes()[:-1])
    with pytest.raises(ArchiveError, match="move it away"):
        read_end(tmp_path)


def test_a_segment_with_fewer_revisions_than_it_says_keeps_the_archiver_from_going_on(
    tmp_path: Path,
) -> None:
    builder = SegmentBuilder(1)
    builder.add([(2 << 21, encode_key_value(b"k", 2, 2, 1, b"", 0))], DAY, is_late=False)
    builder.last = 3
    write_segment(tmp_path, name_segment(2, 3), builder.finish({}))
    with pytest.raises(ArchiveError, match="ends at revision 2, not at 3: move it away"):
        read_end(tmp_path)


def test_an_interrupt_at_any_line_leaves_whole_segments() -> None:
    def rows(first: int, last: int) -> list[Row]:
        return [
            (revision << 21, encode_key_value(b"k", 2, revision, 1, b"", 0))
            for revision in range(first, last + 1)
        ]

    segments = 0
    for interrupted_line in count(1):
        collector = Collector(2, cluster_id=1)
        collector.take(rows(2, 5), set(), 0.0, DAY)
        lines = count(1)

        def trace(frame: FrameType, event: str, _: object) -> object:
            if event == "line" and next(lines) == interrupted_line:  # noqa: B023 - used at once
                raise KeyboardInterrupt
            return trace

        sys.settrace(trace)
        try:
            collector.take(rows(6, 9), set(), 0.0, DAY + 1)
        except KeyboardInterrupt:
            pass
        else:
            break
        finally:
            sys.settrace(None)
        made = collector.cut()
        if made is not None:
            segments += 1
            assert decode_segment(made[1]).read_last()
    assert interrupted_line > 10
    assert segments


def test_two_clusters_in_a_folder_are_refused(tmp_path: Path) -> None:
    keep(tmp_path, 2, 6)
    keep(tmp_path, 7, 9, cluster=2)
    with pytest.raises(ArchiveError, match="a folder of its own"):
        History(tmp_path, 2)


def test_two_histories_of_one_cluster_are_refused(tmp_path: Path) -> None:
    keep(tmp_path, 2, 6)
    keep(tmp_path, 6, 9, value=b"after a restore")
    with pytest.raises(ArchiveError, match="a cluster was restored") as refused:
        list(History(tmp_path, 3).rows(9))
    assert name_segment(6, 9) in str(refused.value)
    newest = next(History(tmp_path, 5).rows(6))
    with pytest.raises(ArchiveError, match="a cluster was restored"):
        list(History(tmp_path, 6).rows(9, (newest[0], b"of the snapshot")))


@pytest.mark.parametrize("first", [5, 7])
def test_nobody_reads_from_one_history_into_another(tmp_path: Path, first: int) -> None:
    keep(tmp_path, 2, 6, value=b"lost")
    keep(tmp_path, first, 9, is_linked=True)
    refusal = f"{name_segment(first, 9)} has another revision 6"
    history = History(tmp_path, 3)
    with pytest.raises(ArchiveError, match=refusal):
        list(history.rows(7))
    with pytest.raises(ArchiveError, match=refusal):
        list(read_archived(history, b"k", b""))
    with pytest.raises(ArchiveError, match=refusal):
        history.find_revision(DAY + 7)
    assert refusal in verify(tmp_path).foreign[0]
    assert history.find_revision(DAY + 6) == 5
    assert len(list(history.rows(6))) == 3
    assert len(list(History(tmp_path, 7).rows(9))) == 2, "a later snapshot is continued"


def test_segments_with_and_without_links_are_one_history(tmp_path: Path) -> None:
    for first, is_linked in ((2, False), (4, True), (6, True), (8, False)):
        keep(tmp_path, first, first + 1, is_linked=is_linked)
    history = History(tmp_path, 1)
    assert [revision_of(row) for row in history.rows(9)] == list(range(2, 10))
    assert [history.find_revision(DAY + last + 1) for last in (3, 5, 7)] == [3, 5, 7]


def test_a_renamed_segment_does_not_count(tmp_path: Path) -> None:
    keep(tmp_path, 2, 6).rename(tmp_path / name_segment(2, 9))
    with pytest.raises(ArchiveError, match="it was renamed"):
        History(tmp_path, 2).demand(3)


def test_a_time_means_what_was_there_when_it_began(tmp_path: Path) -> None:
    keep(tmp_path, 2, 6)
    keep(tmp_path, 7, 9)
    history = History(tmp_path, 4)
    assert [history.find_revision(DAY + second) for second in range(5, 10)] == [4, 5, 6, 7, 8]
    with pytest.raises(ArchiveError, match="take an older snapshot"):
        history.find_revision(DAY + 4)
    with pytest.raises(ArchiveError, match=r"after the last archived change, revision 9 of"):
        history.find_revision(DAY + 10)
    keep(tmp_path, 11, 12)
    with pytest.raises(ArchiveError, match=r"lacks revisions 10 to 10; .* is revision 9 of"):
        History(tmp_path, 4).find_revision(DAY + 12)


@pytest.mark.parametrize(
    "late", [[(2, 14)], [(5, 14)], [(3, 9), (10, 16)], [(4, 11), (5, 19)], [(2, 7), (9, 18)]]
)
def test_an_archiver_that_was_held_up_hides_no_times_of_another_one(
    tmp_path: Path, late: list[tuple[int, int]]
) -> None:
    for first in range(2, 20, 3):
        keep(tmp_path, first, first + 2)
    for first, last in late:
        builder = SegmentBuilder(1)
        builder.add(list(History(tmp_path, first - 1).rows(last)), DAY + 99, is_late=True)
        write_segment(tmp_path, name_segment(first, last), builder.finish({}))
    for revision in range(2, 19):
        history = History(tmp_path, 2)
        assert history.find_revision(DAY + revision + 1) == revision
        assert len(list(history.rows(19))) == 17


def test_a_time_among_late_changes_is_refused(tmp_path: Path) -> None:
    keep(tmp_path, 2, 6)
    keep(tmp_path, 9, 12)
    builder = SegmentBuilder(1)
    for revision in (7, 8):
        row = encode_key_value(b"k", 2, revision, revision - 1, b"", 0)
        builder.add([(revision << 21, row)], DAY + 8, is_late=True)
    write_segment(tmp_path, name_segment(7, 8), builder.finish({}))
    history = History(tmp_path, 4)
    with pytest.raises(ArchiveError, match="revisions 7 to 8 were archived late"):
        history.find_revision(DAY + 8)
    assert history.find_revision(DAY + 9) == 8


def test_a_folder_is_private_and_has_whole_files_only(tmp_path: Path) -> None:
    path = keep(tmp_path, 2, 6)
    assert path.stat().st_mode & 0o777 == 0o600
    (tmp_path / f".{name_segment(7, 9)}.part").write_bytes(b"half")
    assert list_spans(tmp_path) == [Span(2, 6)]
    drop_partial(tmp_path)
    assert list(tmp_path.iterdir()) == [path]
    in_the_way = tmp_path / name_segment(7, 9)
    in_the_way.mkdir()
    with pytest.raises(OSError, match=in_the_way.name):
        keep(tmp_path, 7, 9)
    assert sorted(tmp_path.iterdir()) == [path, in_the_way], "it takes no room"
    with pytest.raises(ArchiveError, match="no segments"):
        (tmp_path / "empty").mkdir()
        History(tmp_path / "empty", 1)


@pytest.mark.parametrize(("owner", "step"), [(os, "fsync"), (Path, "replace")])
def test_an_archiver_that_begins_leaves_what_another_one_writes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, owner: object, step: str
) -> None:
    """Both may write the same revisions, and so the same name, at the same time."""
    go_on, depth = getattr(owner, step), count()

    def begin_another(*arguments: object) -> None:
        if next(depth) == 0:
            drop_partial(tmp_path)
            keep(tmp_path, 2, 6)
        go_on(*arguments)

    monkeypatch.setattr(owner, step, begin_another)
    path = keep(tmp_path, 2, 6)
    assert list(tmp_path.iterdir()) == [path]
    assert [revision_of(row) for row in History(tmp_path, 1).rows(6)] == [2, 3, 4, 5, 6]


def test_another_segment_stands_in_for_a_damaged_one(tmp_path: Path) -> None:
    """Archivers that take turns leave segments that overlap."""
    for first, last in ((2, 6), (7, 8), (8, 10), (11, 12)):
        keep(tmp_path, first, last)
    damaged = keep(tmp_path, 7, 10)
    damaged.write_bytes(damaged.read_bytes()[:-1])
    assert [revision_of(row) for row in History(tmp_path, 6).rows(12)] == [7, 8, 9, 10, 11, 12]
    assert History(tmp_path, 4).find_revision(DAY + 9) == 8


def test_verification_looks_behind_headers(tmp_path: Path) -> None:
    keep(tmp_path, 2, 6)
    damaged = keep(tmp_path, 7, 9)
    damaged.write_bytes(damaged.read_bytes()[:-1])
    wanted = Continuation(tmp_path, 0, 0, verify(tmp_path).damaged)
    with pytest.raises(ArchiveError, match=r"cut short: .* is revision 6 of"):
        wanted.follow(4, (0, b""))


def test_a_damaged_beginning_can_be_moved_away(tmp_path: Path) -> None:
    damaged = keep(tmp_path, 2, 4)
    keep(tmp_path, 5, 6)
    damaged.write_bytes(damaged.read_bytes()[:-1])

    def read() -> list[int]:
        found = read_archived(open_history(tmp_path), b"k", b"")
        return [event.kv.mod_revision for event, _ in found if event.kv]

    with pytest.raises(ArchiveError, match="move the damaged file away"):
        read()
    damaged.unlink()
    assert read() == [5, 6]


def keep_by_calendar(folder: Path, errors: dict[int, int], size: int, restart: int = 0) -> History:
    """Revisions 2 to 39, each made at its second. ``errors``: of the calendar, from a revision on."""
    collector, error = Collector(2, cluster_id=1), 0
    for revision in range(2, 40):
        error = errors.get(revision, error)
        now_s, second = float(revision), DAY + revision + error
        if revision == restart:
            collector = Collector(revision, 1, collector.second)
        collector.see(1, Look(revision - 1, now_s - 0.5, now_s - 0.5, second))
        row = encode_key_value(b"k", 2, revision, revision - 1, b"", 0)
        collector.take([(revision << 21, row)], set(), now_s, second)
        if (revision % size == 0 or revision + 1 in (restart, 40)) and (made := collector.cut()):
            write_segment(folder, *made)
    return History(folder, 2)


@pytest.mark.parametrize("size", [1, 4, 100])
def test_a_time_that_the_calendar_had_twice_is_refused(size: int, tmp_path: Path) -> None:
    """The archiver starts with a clock that is ahead, so it sees no jump before the correction."""
    history = keep_by_calendar(tmp_path, {10: 3600, 13: 0}, size, restart=10)
    assert history.find_revision(DAY + 8) == 7
    for second in (20, 100, 3611):
        with pytest.raises(ArchiveError, match=r"clock was set back, .* revision \d+ and at"):
            history.find_revision(DAY + second)


@pytest.mark.parametrize("size", [1, 4, 100])
def test_a_calendar_that_jumped_ahead_costs_only_the_times_of_then(
    size: int, tmp_path: Path
) -> None:
    history = keep_by_calendar(tmp_path, {10: 86400, 15: 0}, size)
    for second in (*range(3, 10), *range(16, 40)):
        assert history.find_revision(DAY + second) == second - 1
    for second in range(10, 16):
        with pytest.raises(ArchiveError, match=r"name (a|the) revision"):
            history.find_revision(DAY + second)


def test_a_calendar_that_fell_behind_leaves_the_revision_in_the_error(tmp_path: Path) -> None:
    """Nobody knows that it was right before."""
    history = keep_by_calendar(tmp_path, {10: -3600, 15: 0}, 4)
    assert history.find_revision(DAY + 20) == 19
    with pytest.raises(ArchiveError, match="at revision 5 and at revision 14: name a revision"):
        history.find_revision(DAY + 6)


@pytest.mark.parametrize("is_asking", [False, True])
def test_what_was_made_while_the_archiver_slept_is_late(tmp_path: Path, is_asking: bool) -> None:
    """Only its calendar goes on meanwhile, and it has taken no change since its start."""
    keep(tmp_path, 2, 5)
    collector = Collector(6, 1, DAY + 5)
    collector.see(1, Look(5, 100, 100, DAY + 10))
    if is_asking:  # it reads an answer from before when it wakes
        collector.see(1, Look(5, 100.4, 100.4, DAY + 3600))
        assert collector.find_whole_second() <= DAY + 11
    collector.see(1, Look(7, 100.5, 100.5, DAY + 3600))
    for revision in (6, 7):
        row = encode_key_value(b"k", 2, revision, revision - 1, b"", 0)
        collector.take([(revision << 21, row)], set(), 100.6, DAY + 3600)
    made = collector.cut()
    assert made is not None
    write_segment(tmp_path, *made)
    with pytest.raises(ArchiveError, match="revisions 6 to 7 were archived late"):
        History(tmp_path, 2).find_revision(DAY + 1800)


def test_the_times_of_leases_are_gathered_without_a_copy_for_each_segment(tmp_path: Path) -> None:
    """Ten new leases a second made the restore of a day's changes take minutes longer."""
    told = ({1: 30, 2: 0, 3: 0, 4: 30}, {1: 0, 2: 40, 4: 50}, {5: 0})
    for revision, leases in enumerate(told, 2):
        builder = SegmentBuilder(1)
        builder.add([(revision << 21, encode_key_value(b"k", 2, revision, 1, b"", 0))], DAY)
        write_segment(tmp_path, name_segment(revision, revision), builder.finish(leases))
    history = History(tmp_path, 1)
    gathered = history.leases
    assert len(list(history.rows(4))) == 3
    assert history.leases is gathered
    assert gathered == {1: 30, 2: 40, 3: 0, 4: 50, 5: 0}


@pytest.mark.parametrize("target", ["gone", ".", name_segment(5, 7), "/proc/self/mem"])
def test_a_segment_that_cannot_be_read_costs_no_other(tmp_path: Path, target: str) -> None:
    """Links stand for the faults. Nothing is mapped at address 0, so the last one gives EIO."""
    keep(tmp_path, 2, 4)
    (tmp_path / name_segment(5, 7)).symlink_to(target)
    with pytest.raises(ArchiveError, match=r"cannot be read \(.*move it away"):
        read_end(tmp_path)
    keep(tmp_path, 8, 9)
    assert [revision_of(row) for row in History(tmp_path, 1).rows(4)] == [2, 3, 4]
    assert [revision_of(row) for row in History(tmp_path, 7).rows(9)] == [8, 9]
    with pytest.raises(ArchiveError, match=r"cannot be read \(.* is revision 4"):
        History(tmp_path, 1).demand_end()
    found = verify(tmp_path)
    assert found.runs == (Span(2, 4), Span(8, 9))
    assert list(dict(found.damaged)) == [name_segment(5, 7)]
