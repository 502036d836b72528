"""Files of the audit log: their names sort by time, and all that can be read is searched."""

from __future__ import annotations

import gc
import gzip
import os
import random
from contextlib import suppress
from itertools import count, pairwise
from pathlib import Path
from typing import Any

import pytest

from raftkv.server.audit import files as audit_files
from raftkv.server.audit.files import AuditFiles, RotatedError
from raftkv.server.audit.log import next_place

NOON_S = 1_800_014_400


def test_names_sort_by_time_whatever_the_clock_says() -> None:
    names = [""]
    for now_s in (NOON_S, NOON_S, NOON_S - 3600, *([NOON_S] * 1000), NOON_S + 60):
        names.append(next_place(names[-1], now_s))
    assert names == sorted(set(names))
    assert names[1:4] == [f"20270115T120000Z-00{number}" for number in range(3)]
    assert names[-2:] == ["20270115T120001Z-002", "20270115T120100Z-000"]


def test_a_damaged_archive_gives_what_it_has_and_its_name(tmp_path: Path) -> None:
    noise = random.Random(1)
    lines = [
        b'{"method":"Put","key":"k","user":"%x"}' % noise.getrandbits(400) for _ in range(5000)
    ]
    archive = gzip.compress(b"\n".join(lines))
    (tmp_path / "audit.log.1.gz").write_bytes(archive[: len(archive) // 2])
    (tmp_path / "audit.log-old").mkdir()
    (tmp_path / "audit.log").write_bytes(b'["k"]\n' + lines[0])
    files = AuditFiles(str(tmp_path / "audit.log"))
    newest = files.search((b"k", b""), 0, 0, 0)
    assert (newest.lines, newest.damaged) == (lines[:1], "")
    behind = files.search((b"k", b""), 0, newest.next_file_id, newest.next_offset)
    assert not behind.lines
    found = files.search((b"k", b""), 0, behind.next_file_id, behind.next_offset)
    assert (found.damaged, found.next_file_id) == ("audit.log.1.gz", 0)
    assert 1000 < len(found.lines) < 4000
    assert found.lines == lines[: len(found.lines)]


@pytest.mark.parametrize("link", [os.link, os.symlink])
@pytest.mark.parametrize("name", ["audit.log", "audit.log.1"])
def test_a_file_with_two_names_is_searched_once(tmp_path: Path, link: Any, name: str) -> None:
    lines = [b'{"revision":%d,"method":"Put","key":"k"}' % number for number in (2, 1)]
    (tmp_path / "audit.log").write_bytes(lines[0])
    (tmp_path / "audit.log.1").write_bytes(lines[1])
    link(tmp_path / name, tmp_path / "audit.log.evidence")
    files = AuditFiles(str(tmp_path / "audit.log"))
    pieces = [files.search((b"k", b""), 0, 0, 0)]
    while (last := pieces[-1]).next_file_id and len(pieces) < 20:
        pieces.append(files.search((b"k", b""), 0, last.next_file_id, last.next_offset))
    assert [line for piece in pieces for line in piece.lines] == lines


def search_all(log: Path, since_s: int = 0) -> tuple[list[bytes], list[str]]:
    """The lines of the key ``k``, and the files that are damaged."""
    files, wanted, since_ms = AuditFiles(str(log)), (b"k", b""), since_s * 1000
    pieces = [files.search(wanted, since_ms, 0, 0)]
    while (last := pieces[-1]).next_file_id:
        pieces.append(files.search(wanted, since_ms, last.next_file_id, last.next_offset))
    lines = [line for piece in pieces for line in piece.lines]
    return lines, [piece.damaged for piece in pieces if piece.damaged]


@pytest.mark.parametrize("size", [0, 10, 3000, None])
def test_an_archive_that_is_being_written_is_left_out(tmp_path: Path, size: int | None) -> None:
    """The original goes only when logrotate has finished."""
    line = b'{"time":"2027-01-01T12:00:00.000Z","method":"Put","key":"k","revision":%d}'
    lines = [line % number for number in range(3000)]
    log, original, archive = (tmp_path / f"audit.log{end}" for end in ("", ".1", ".1.gz"))
    original.write_bytes(b"\n".join(lines))
    archive.write_bytes(gzip.compress(original.read_bytes())[:size])
    os.utime(original, (NOON_S, NOON_S))
    os.utime(archive, (NOON_S, NOON_S + 9))
    assert search_all(log) == (lines, [])
    assert search_all(log, NOON_S + 1) == ([], [])


@pytest.mark.parametrize(("day", "written_s"), [(1, NOON_S + 9), (2, NOON_S - 9)])
def test_an_archive_is_read_beside_a_part_of_it_or_another_file(
    tmp_path: Path, day: int, written_s: int
) -> None:
    line = b'{"time":"2027-01-0%dT12:00:00.00%dZ","method":"Put","key":"k"}'
    log, plain, archive = (tmp_path / f"audit.log{end}" for end in ("", ".1", ".1.gz"))
    archive.write_bytes(gzip.compress(line % (1, 1) + b"\n" + line % (1, 2)))
    plain.write_bytes(line % (day, 1))
    os.utime(archive, (NOON_S, NOON_S))
    os.utime(plain, (NOON_S, written_s))
    assert line % (1, 2) in search_all(log)[0]


def test_an_archive_of_another_kind_is_named(tmp_path: Path) -> None:
    (tmp_path / "audit.log.1.xz").write_bytes(b"\xfd7zXZ\0")
    found = AuditFiles(str(tmp_path / "audit.log")).search((b"k", b""), 0, 0, 0)
    assert found.damaged == "audit.log.1.xz"


def test_changes_of_version_2_are_found_whatever_their_bytes(tmp_path: Path) -> None:
    put, head = (f'{{"method":"{verb} /v2/keys/caf\ufffd"}}'.encode() for verb in ("PUT", "HEAD"))
    (tmp_path / "audit.log").write_bytes(b"\n".join((put, head)))
    files = AuditFiles(str(tmp_path / "audit.log"))
    for wanted in ((b"/caf\xe9", b""), (b"/caf\xe9", b"/caf\xea"), (b"/c", b"/d")):
        assert files.search(wanted, 0, 0, 0).lines == [put]


@pytest.mark.long
@pytest.mark.parametrize("others", [0, 1, audit_files.PAUSED_MAX])
def test_an_archive_is_unpacked_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, others: int
) -> None:
    """Its beginning is destroyed after the first piece. Many searches beside it only cost time."""
    monkeypatch.setattr(audit_files, "PIECE_BYTES", audit_files.READ_BYTES)
    monkeypatch.setattr(audit_files, "STEP_BYTES", audit_files.READ_BYTES)
    lines = [b'{"method":"Put","key":"k","revision":%d}' % number for number in range(9000)]
    packed = gzip.compress(b"\n".join(lines) + b"\n")
    archive = tmp_path / "audit.log.2.gz"
    archive.write_bytes(packed)
    files = AuditFiles(str(tmp_path / "audit.log"))
    pieces = [files.search((b"k", b""), 0, 0, 0)]
    while (last := pieces[-1]).next_file_id:
        archive.write_bytes(packed)
        for _ in range(others):
            files.search((b"k", b""), 0, 0, 0)
        if others < audit_files.PAUSED_MAX:
            archive.write_bytes(packed[:50] + bytes(50) + packed[100:])
        pieces.append(files.search((b"k", b""), 0, last.next_file_id, last.next_offset))
    assert len(pieces) > 3
    assert [line for piece in pieces for line in piece.lines] == lines


@pytest.mark.parametrize("is_shifted", [False, True], ids=["by size", "by logrotate"])
def test_a_rotation_at_any_moment_of_a_search_hides_no_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_shifted: bool
) -> None:
    lines = [b'{"revision":%d,"method":"Put","key":"k"}' % number for number in range(3)]
    path_open = Path.open

    def search(folder: Path, moment: int) -> tuple[list[bytes], bool]:
        """Also whether the search has opened so many files."""
        names = ["audit.log", "audit.log.1", "audit.log.2", "audit.log.3"]
        for age, (name, line) in enumerate(zip(names, lines, strict=False)):
            (folder / name).write_bytes(line)
            os.utime(folder / name, (NOON_S - age, NOON_S - age))
        moves = list(pairwise(names))[::-1] if is_shifted else [("audit.log", "audit.log-full")]
        opened = count()

        def rotate_and_open(path: Path, *arguments: Any, **options: Any) -> Any:
            if next(opened) == moment:
                for old, new in moves:
                    (folder / old).rename(folder / new)
                (folder / "audit.log").touch()
                os.utime(folder / "audit.log", (NOON_S + 1, NOON_S + 1))
            return path_open(path, *arguments, **options)

        files = AuditFiles(str(folder / "audit.log"))
        with monkeypatch.context() as patch:
            patch.setattr(Path, "open", rotate_and_open)
            pieces = [files.search((b"k", b""), 0, 0, 0)]
            while (last := pieces[-1]).next_file_id:
                pieces.append(files.search((b"k", b""), 0, last.next_file_id, last.next_offset))
        return [line for piece in pieces for line in piece.lines], next(opened) > moment

    for moment in count():
        (folder := tmp_path / str(moment)).mkdir()
        with suppress(RotatedError):  # raftkvctl then asks again
            found, has_rotated = search(folder, moment)
            assert found == lines, moment
            if not has_rotated:
                break


@pytest.mark.parametrize("seed", range(20))
def test_files_are_searched_by_the_times_of_their_lines(tmp_path: Path, seed: int) -> None:
    """``raftkvctl audit`` reads less once it has enough. A file that was unpacked or copied looks new."""
    rng = random.Random(seed)
    line = b'{"time":"2027-01-%02dT12:00:00.00%dZ","method":"Put","key":"k"}\n'
    days = [line % (20 - age, 1) + line % (20 - age, 2) for age in range(6)]
    (tmp_path / "audit.log").write_bytes(days[0])
    for age, text in enumerate(days[1:], 1):
        whole = rng.choice((b"", b"\0\0\n")) + text
        forms = {"": whole, ".gz": gzip.compress(whole)}
        for end in rng.sample(list(forms), rng.randint(1, 2)):
            path = tmp_path / f"audit.log.{age}{end}"
            path.write_bytes(forms[end])
            os.utime(path, (NOON_S, NOON_S + rng.randrange(1000)))
    files = AuditFiles(str(tmp_path / "audit.log"))
    pieces = [files.search((b"k", b""), 0, 0, 0)]
    while (last := pieces[-1]).next_file_id:
        pieces.append(files.search((b"k", b""), 0, last.next_file_id, last.next_offset))
    found = (b"\n".join((*piece.lines, b"")) for piece in pieces if piece.lines)
    assert list(dict.fromkeys(found)) == days


def test_a_search_leaves_nothing_to_the_collector(tmp_path: Path) -> None:
    """A compressed file may be read for long enough to be frozen (ADR 17)."""
    (tmp_path / "audit.log.1.gz").write_bytes(gzip.compress(b'{"method":"Put","key":"k"}\n'))
    gc.collect()
    gc.disable()
    try:
        assert AuditFiles(str(tmp_path / "audit.log")).search((b"k", b""), 0, 0, 0).lines
        assert gc.collect() == 0
    finally:
        gc.enable()


@pytest.mark.parametrize("seed", range(20))
def test_a_search_ends_although_the_log_grows_in_each_round_trip(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """It has each earlier line once, wherever steps and pieces end."""
    rng, log = random.Random(seed), tmp_path / "audit.log"
    made = (b'{"revision":%d,"method":"Put","key":"k"}\n' % number for number in count(1000))
    size = len(next(made))
    for name, least in (("READ_BYTES", 1), ("STEP_BYTES", 2), ("PIECE_BYTES", 4)):
        monkeypatch.setattr(audit_files, name, size * least + rng.choice((-1, 0, 1, 50)))
    texts = [b"".join(next(made) for _ in range(rng.randint(1, 30))) for _ in range(3)]
    log.write_bytes(texts[0])
    (tmp_path / "audit.log.1").write_bytes(texts[1])
    (tmp_path / "audit.log.2.gz").write_bytes(gzip.compress(texts[2]))
    files = AuditFiles(str(log), clock=rng.random)
    pieces = [files.search((b"k", b""), 0, 0, 0)]
    while (last := pieces[-1]).next_file_id:
        assert len(pieces) < 100
        with log.open("ab") as file:
            file.write(b'{"method":"Put","key":"other"}\n')
        pieces.append(files.search((b"k", b""), 0, last.next_file_id, last.next_offset))
    assert sorted(line for piece in pieces for line in piece.lines) == b"".join(texts).split()


def test_a_piece_that_takes_long_ends_early(tmp_path: Path) -> None:
    log = tmp_path / "audit.log"
    log.write_bytes((b" " * 1023 + b"\n") * 3000)
    slow, fast = (
        AuditFiles(str(log), clock=count(0, step_s).__next__).search((b"k", b""), 0, 0, 0)
        for step_s in (1, 0)
    )
    assert slow.next_offset == audit_files.STEP_BYTES + 1024
    assert fast.next_offset == audit_files.BEHIND_END
