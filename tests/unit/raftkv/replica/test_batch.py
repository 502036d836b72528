"""Entry data: batches of every size come back, damage is noticed."""

from __future__ import annotations

import pytest

from raftkv.log.record import PREFIX_BYTES, RECORD_BYTES_MAX
from raftkv.raft.errors import InvariantViolated
from raftkv.raft.messages import Append
from raftkv.replica import forwarding
from raftkv.replica.codecs.batch import (
    ENTRY_BYTES_MAX,
    HEADER_BYTES,
    cut_batches,
    decode_commands,
    decode_header,
    encode_batch,
)
from raftkv.replica.codecs.peer_messages import FRAME_BYTES_MAX, encode_frame
from raftkv.replica.effects import Rejection
from raftkv.replica.inputs import Propose
from raftkv.values import Entry, EntryKind, Index, Term
from tests.kit.scripted_cluster import ScriptedCluster


@pytest.mark.parametrize("count", [0, 1, 2, 63, 64, 65, 66, 1000])
def test_a_batch_comes_back(count: int) -> None:
    commands = [bytes([i % 256]) * (i % 7) for i in range(count)]
    data = encode_batch(1 << 63, 5, 9, commands)
    assert decode_header(data) == (1 << 63, 5, 9, count)
    assert decode_commands(data, count) == commands


def test_a_batch_cut_short_is_noticed() -> None:
    data = encode_batch(1, 1, 1, [b"one", b"two"])
    for cut in range(HEADER_BYTES):
        with pytest.raises(InvariantViolated):
            decode_header(data[:cut])
    with pytest.raises(InvariantViolated):
        decode_commands(data[:-1], 2)


def test_the_format_is_checked() -> None:
    data = encode_batch(1, 1, 1, [])
    with pytest.raises(InvariantViolated, match="format"):
        decode_header(b"\x09" + data[1:])


def test_the_layout_is_frozen() -> None:
    data = encode_batch(1, 2, 3, [b"ab", b"c"])
    assert data.hex() == (
        "01010000000000000002000000000000000300000000000000020000000200000001000000616263"
    )


@pytest.mark.parametrize(
    ("sizes", "cut"),
    [
        ([], [[]]),
        ([11], [[11]]),
        ([5, 5], [[5, 5]]),
        ([5, 5, 1], [[5, 5], [1]]),
        ([11, 1, 11, 11], [[11], [1], [11], [11]]),
        ([4] * 5, [[4, 4], [4, 4], [4]]),
    ],
)
def test_only_one_command_alone_has_more_than_a_batch_may(
    sizes: list[int], cut: list[list[int]]
) -> None:
    commands = [bytes(size) for size in sizes]
    batches = list(cut_batches(commands, range(len(sizes)), 10))
    assert [[len(command) for command in some] for some, _ in batches] == cut
    assert [waiter for _, waiters in batches for waiter in waiters] == list(range(len(sizes)))


def test_the_largest_entry_fits_into_a_record_and_a_frame() -> None:
    entry = Entry(Term(1), Index(1), EntryKind.COMMANDS, b"")
    alone = encode_frame(Append(Term(1), Index(0), Term(0), Index(0), (entry,)))
    assert ENTRY_BYTES_MAX + len(alone) <= FRAME_BYTES_MAX
    assert ENTRY_BYTES_MAX + 2 * PREFIX_BYTES <= RECORD_BYTES_MAX


def test_what_could_not_be_read_again_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = ScriptedCluster()
    cluster.run("cluster 1\ncampaign 1\nstabilize")
    replica = cluster.members[1].replica
    assert replica is not None
    monkeypatch.setattr(forwarding, "ENTRY_BYTES_MAX", HEADER_BYTES + 4 + 10)
    assert replica.step(Propose([bytes(10)], ["fits"])).rejected == []
    (refused,) = replica.step(Propose([bytes(11)], ["does not"])).rejected
    assert (refused.waiters, refused.reason) == (["does not"], Rejection.TOO_LARGE)
