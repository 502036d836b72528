"""Segments: what goes in comes out, and no damaged or hostile file gets through."""

from __future__ import annotations

import hashlib
import struct
import zlib

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from etcdwire import limits
from etcdwire.changes import segments as change_segments
from etcdwire.changes.rows import Row, revision_of
from etcdwire.changes.segments import (
    HEADER_BYTES,
    Moment,
    SegmentBuilder,
    SegmentError,
    Span,
    decode_header,
    decode_segment,
    make_link,
    name_segment,
    parse_name,
)
from etcdwire.hot import encode_key_value, encode_tombstone
from raftkv.replica.codecs.batch import ENTRY_BYTES_MAX

PIECE = st.binary(max_size=40)


def make_rows(revision: int, values: list[bytes]) -> list[Row]:
    """One revision: a deletion, then puts."""
    rows = [(revision << 21 | 1, encode_tombstone(b"gone", revision))]
    for place, value in enumerate(values, 1):
        row = encode_key_value(b"k%d" % place, revision, revision, 1, value, 0)
        rows.append((revision << 21 | place << 1, row))
    return rows


def build(first: int = 7, count: int = 3, size: int = 10) -> bytes:
    builder = SegmentBuilder(0xAB)
    for revision in range(first, first + count):
        builder.add(make_rows(revision, [b"v" * size]), 1000 + revision)
    return builder.finish({5: 60, -1: 0})


@settings(max_examples=60, derandomize=True)
@given(
    st.lists(st.tuples(st.lists(PIECE, max_size=4), st.integers(0, 2)), min_size=1, max_size=8),
    st.integers(2, 1 << 41),
    st.dictionaries(st.integers(1, (1 << 63) - 1), st.integers(0, 1 << 40), max_size=3),
)
def test_a_segment_holds_what_was_added(
    revisions: list[tuple[list[bytes], int]], first: int, leases: dict[int, int]
) -> None:
    builder = SegmentBuilder(3)
    wanted: list[Row] = []
    seen: dict[int, int] = {}
    second = 100
    for revision, (values, pause) in enumerate(revisions, first):
        rows = make_rows(revision, values)
        wanted += rows
        second += pause
        seen[second] = revision
        builder.add(rows, second)
    segment = decode_segment(builder.finish(leases))
    assert list(segment.rows()) == wanted
    assert segment.leases == leases
    assert segment.moments == tuple(Moment(*moment) for moment in seen.items())
    header = segment.header
    assert (header.cluster_id, header.first) == (3, first)
    assert header.last == revision_of(wanted[-1])
    assert (header.first_second, header.last_second) == (min(seen), max(seen))


def test_rows_fill_several_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BLOCK_BYTES", 100)
    data = build(count=50, size=30)
    assert len({revision_of(row) for row in decode_segment(data).rows()}) == 50


def test_late_changes_keep_a_moment_of_their_own() -> None:
    builder = SegmentBuilder(1)
    builder.add(make_rows(2, []), 9, is_late=True)
    builder.add(make_rows(3, []), 9)
    builder.add(make_rows(4, []), 9)
    moments = decode_segment(builder.finish({})).moments
    assert moments == (Moment(9, 2, is_late=True), Moment(9, 4))


@settings(max_examples=80, derandomize=True)
@given(st.data())
def test_damage_is_noticed(data: st.DataObject) -> None:
    whole = build()
    at = data.draw(st.integers(0, len(whole) - 1))
    flipped = bytes((whole[at] ^ 1 << data.draw(st.integers(0, 7)),))
    for damaged in (whole[:at], whole[:at] + flipped + whole[at + 1 :], whole + b"\0"):
        with pytest.raises(SegmentError):
            decode_segment(damaged)


def test_another_file_and_a_newer_version_are_told_apart() -> None:
    with pytest.raises(SegmentError, match="is no segment"):
        decode_header(b"SQLite format 3\0" * 9)
    head = bytearray(build()[: HEADER_BYTES - 4])
    head[9] = 2
    with pytest.raises(SegmentError, match="newer version"):
        decode_header(bytes(head) + struct.pack(">I", zlib.crc32(head)))


def test_a_block_has_room_for_the_largest_write() -> None:
    assert change_segments.BLOCK_BYTES_MAX >= ENTRY_BYTES_MAX + limits.BLOCK_BYTES


def forge(*blocks: bytes) -> bytes:
    """A file whose checksums are right."""
    content = build()[:HEADER_BYTES] + b"".join(blocks)
    return content + hashlib.sha256(content).digest()


def block(content: bytes, claimed: int | None = None) -> bytes:
    stored = zlib.compress(content)
    return struct.pack(">II", len(content) if claimed is None else claimed, len(stored)) + stored


INDEX = block(struct.pack(">IIQQ?", 1, 0, 1, 7, False))


@pytest.mark.parametrize(
    "blocks",
    [
        (),
        (block(b"\0" * 8),),
        (block(struct.pack(">II", 5, 5)),),
        (INDEX, b"\0\0\0"),
        (INDEX, block(b"x" * 20)),
        (INDEX, block(b"x" * 20, claimed=change_segments.BLOCK_BYTES_MAX + 1)),
        (INDEX, block(bytes(1 << 20), claimed=100)),
        (INDEX, block(b"x" * 20, claimed=100)),
        (INDEX, struct.pack(">II", 20, 3) + b"abc"),
        (INDEX, block(struct.pack(">QI", 7 << 21, 1) + b"x")),
        (INDEX, block(struct.pack(">QI", 9 << 21, 1) + b"x")),
    ],
)
def test_a_forged_file_is_refused(blocks: tuple[bytes, ...]) -> None:
    with pytest.raises(ValueError, match=r"is damaged|cut short|lacks revision|ends at revision"):
        list(decode_segment(forge(*blocks)).rows())


def test_names_say_the_revisions() -> None:
    name = name_segment(7, 1 << 41)
    assert parse_name(name) == Span(7, 1 << 41)
    assert name_segment(9, 9) < name_segment(10, 10)
    assert parse_name(f".{name}.part") is None
    assert parse_name("notes.txt") is None


def test_a_link_tells_of_all_changes_of_one_revision() -> None:
    rows = make_rows(6, [b"a", b"b"])
    link = make_link(rows, 6)
    assert link == make_link([*make_rows(5, [b"c"]), *reversed(rows)], 6)
    assert link != make_link(make_rows(6, [b"other", b"b"]), 6)
    assert not make_link(rows, 7)


def test_a_joined_segment_has_the_link_of_its_first_part() -> None:
    joined = SegmentBuilder(0xAB)
    links = [make_link(make_rows(revision, []), revision) for revision in (6, 7)]
    for revision, link in enumerate(links, 7):
        builder = SegmentBuilder(0xAB, link)
        builder.add(make_rows(revision, []), 1000)
        joined.join(decode_segment(builder.finish({})))
    assert decode_segment(joined.finish({})).link == links[0]


def test_a_segment_of_the_release_47ef7f0_is_read_and_continued() -> None:
    released = bytes.fromhex(
        "6b766368616e6765000100000000000000ab0000000000000007000000000000000700000000000003e80000"
        "0000000003e830d4c5a8000000290000001d78016360606064806020c5fc024880003b8462606085326c0019"
        "3901360000001400000019780163600082070c8c4092838b253d3f2f55821d0015a802c029e526db651d3ee0"
        "fc6d734ced55648cef640cd3bd3177a6843828af38c8fdb2"
    )
    segment = decode_segment(released)
    assert (list(segment.rows()), segment.leases) == (make_rows(7, []), {5: 60})
    assert segment.follows(decode_segment(build(6, 1)))
    builder = SegmentBuilder(0xAB, make_link(make_rows(7, []), 7))
    builder.add(make_rows(8, []), 1001)
    assert decode_segment(builder.finish({})).follows(segment)


def test_a_link_of_a_later_version_is_skipped() -> None:
    builder = SegmentBuilder(0xAB, b"\x02" + bytes(32))
    builder.add(make_rows(8, []), 1001)
    assert decode_segment(builder.finish({})).follows(decode_segment(build(7, 1)))
