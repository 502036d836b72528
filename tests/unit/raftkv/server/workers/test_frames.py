"""Frames between a member and its workers, however they arrive."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from raftkv.server import limits
from raftkv.server.workers import frames as f

Frame = tuple[int, int, int, int, bytes]
FRAMES = st.lists(
    st.tuples(
        st.integers(0, 255),
        st.integers(0, 255),
        st.integers(0, (1 << 64) - 1),
        st.integers(0, (1 << 64) - 1),
        st.binary(max_size=60),
    ),
    max_size=20,
)


def join(frames: list[Frame]) -> bytes:
    return b"".join(f.pack(*frame[:4], len(frame[4])) + frame[4] for frame in frames)


@given(FRAMES, st.lists(st.integers(1, 50), min_size=1))
def test_read_in_any_pieces(frames: list[Frame], sizes: list[int]) -> None:
    data, reader, found = join(frames), f.Reader(), []
    at = number = 0
    while at < len(data):
        size = sizes[number % len(sizes)]
        reader.feed(data[at : at + size])
        assert not reader.read(lambda *frame: found.append(frame))
        at, number = at + size, number + 1
    assert found == frames


def test_one_turn_takes_so_many() -> None:
    frames = [(1, 0, 1, number, b"x") for number in range(limits.FRAMES_PER_TURN + 3)]
    reader, found = f.Reader(), []
    reader.feed(join(frames))
    assert reader.read(lambda *frame: found.append(frame))
    assert len(found) == limits.FRAMES_PER_TURN
    assert not reader.read(lambda *frame: found.append(frame))
    assert found == frames


def test_connections_and_requests_are_counted_beyond_32_bits() -> None:
    frames = [(f.CALL, 0, 1 << 32, 1 << 32, b"x")]
    reader, found = f.Reader(), []
    reader.feed(join(frames))
    reader.read(lambda *frame: found.append(frame))
    assert found == frames


def test_values_there_and_back() -> None:
    values = (1, b"\0", "\udcff", None, {b"a": b"b"}, True)
    frame = f.pack_values(f.HEAD, 7, 9, *values, slot=3)
    found = []
    reader = f.Reader()
    reader.feed(frame)
    reader.read(lambda *fields: found.append(fields))
    ((kind, slot, connection, request, body),) = found
    assert (kind, slot, connection, request) == (f.HEAD, 3, 7, 9)
    assert f.load_values(body) == values
