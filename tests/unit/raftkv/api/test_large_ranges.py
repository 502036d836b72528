"""One large range holds nobody up and fills no memory."""

from __future__ import annotations

import gc
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire.errors import AUTH_OLD_REVISION, ApiError
from etcdwire.hot import HeaderEncoder
from etcdwire.protobuf import Message, decode, encode
from raftkv.api import limits
from raftkv.api.access import Caller
from raftkv.api.audit.lines import NO_SENDER
from raftkv.api.services import RANGE_PATH, RANGE_STREAM_PATH
from raftkv.api.turns import choose_pause_s
from raftkv.api.v3 import large_ranges
from raftkv.server.protocols.grpc_calls import UnaryCall
from raftkv.store.range_walk import RangeWalk
from raftkv.store.txn import apply_txn
from tests.kit.one_member import Answer, OneMember, Stream
from tests.unit.raftkv.api.test_audit_lines import Sink

KEYS = 12_000


def filled() -> OneMember:
    member = OneMember()
    kv = member.machine.state.kv
    kv.begin()
    for number in range(KEYS):
        kv.put(b"k%06d" % number, b"v" * 200, 0)
    kv.commit()
    kv.changes = []
    return member


def ask(member: OneMember, request: m.RangeRequest) -> tuple[Answer, int]:
    """The answer, and in how many turns of the loop it was made."""
    answer = member.call("Range", request)
    turns = 1
    while member.later:
        member.run_later()
        turns += 1
    return answer, turns


def test_large_range_is_sent_in_steps_after_its_length() -> None:
    member = filled()
    answer, turns = ask(member, m.RangeRequest(b"k", b"l"))
    assert answer.body is not None
    assert answer.announced == len(answer.body)
    found = decode(m.RangeResponse, answer.body)
    assert found.count == KEYS
    assert len(found.kvs) == KEYS
    assert not found.more
    assert turns > KEYS // limits.KEYS_PER_STEP
    assert not member.machine.state.kv.compactor._pinned


def test_sorted_range_frees_unused_rows_in_steps() -> None:
    member = filled()
    answer = member.call("Range", m.RangeRequest(b"k", b"l", 200, sort_target=m.SortTarget.VALUE))
    while answer.body is None:
        member.run_later()
    turns = 0
    while member.later:
        member.run_later()
        turns += 1
    assert turns > 5


def test_large_range_leaves_no_reference_cycles() -> None:
    member = filled()
    gc.collect()
    gc.disable()
    try:
        for target in m.SortTarget:
            ask(member, m.RangeRequest(b"k", b"l", sort_target=target))
        assert [found for found in gc.get_objects() if isinstance(found, RangeWalk)] == []
    finally:
        gc.enable()


def test_oversized_response_is_refused_and_pins_no_revision() -> None:
    member, ended = filled(), []
    session = SimpleNamespace(
        header_list_bytes=1 << 16,
        end=lambda _, block: ended.append(block),
        send_head=Mock(),
        streams={1: None},
    )
    carrier = Mock(session=session, expired=set(), begun={})
    member.api.auditor.sink = sink = Sink(reads=True)
    request = m.RangeRequest(b"k", b"l")
    call = UnaryCall(carrier, 1, member.metrics.methods[RANGE_PATH])
    call = member.audit(call, RANGE_PATH, encode(request), NO_SENDER)
    member.service("KV").reader.large.respond(0, call, request)
    (walk,) = [
        one for one in gc.get_referrers(member.machine.state.kv) if isinstance(one, RangeWalk)
    ]
    walk.size_bytes += 1 << 32  # as if the values were large
    member.deliver()
    assert b"larger than max" in ended[0]
    assert not member.machine.state.kv.compactor._pinned
    (line,) = sink.lines()
    assert (line["key"], line["keys"], line["result"]) == ("k", 0, "the answer was too large")


def test_a_small_range_of_a_large_store_is_answered_at_once() -> None:
    member = filled()
    answer, turns = ask(member, m.RangeRequest(b"k0000", b"k0001"))
    assert answer.body is not None
    assert decode(m.RangeResponse, answer.body).count == 100
    assert turns == 1


def test_a_page_of_a_large_range_takes_one_turn() -> None:
    member = filled()
    answer, turns = ask(member, m.RangeRequest(b"\0", b"\0", limit=1))
    assert answer.body is not None
    found = decode(m.RangeResponse, answer.body)
    assert (found.count, len(found.kvs), found.more) == (KEYS, 1, True)
    assert turns == 2, "the request's, and the answer's"


class SlowStream(Stream):
    """A client that takes nothing until it is told to."""

    is_slow = True

    def pending_bytes(self) -> int:
        return sum(map(len, self.sent)) if self.is_slow else 0


def test_slow_client_gets_backpressure() -> None:
    member = filled()
    stream = SlowStream()
    call = member.service("KV").range_stream(stream, Caller())  # type: ignore[arg-type]
    call.receive(encode(m.RangeRequest(b"k", b"l")))
    for _ in range(200):
        member.run_later()
    limit = limits.PENDING_BYTES + 2 * limits.BYTES_PER_STEP
    assert 0 < sum(map(len, stream.sent)) < limit
    stream.is_slow = False
    while member.later:
        member.run_later()
    assert not stream.is_open
    assert stream.error is None
    merged = b"".join(inner_of(body) for body in stream.sent)
    found = decode(m.RangeResponse, merged)
    assert [kv.key for kv in found.kvs] == [b"k%06d" % n for n in range(KEYS)]
    assert found.count == KEYS
    assert found.header is not None
    last = decode(m.RangeResponse, inner_of(stream.sent[-1]))
    assert last.kvs, "clients that page read header and count from the last rows"
    assert last.header is not None
    assert last.header.revision == member.machine.state.kv.revision
    assert not any(decode(m.RangeResponse, inner_of(body)).count for body in stream.sent[:-1])


def test_empty_range_stream_has_one_message() -> None:
    member = filled()
    stream = SlowStream()
    stream.is_slow = False
    member.service("KV").range_stream(stream, Caller()).receive(  # type: ignore[arg-type]
        encode(m.RangeRequest(b"nothing"))
    )
    while member.later:
        member.run_later()
    (only,) = stream.sent
    found = decode(m.RangeResponse, inner_of(only))
    assert found.header is not None
    assert not found.kvs


def streamed(member: OneMember, request: m.RangeRequest) -> m.RangeResponse | ApiError | None:
    """All messages of a stream merged, or its error."""
    stream = Stream()
    try:
        member.service("KV").range_stream(stream, Caller()).receive(encode(request))
    except ApiError as error:
        return error
    while member.later:
        member.run_later()
    if stream.error is not None:
        return stream.error
    return decode(m.RangeResponse, b"".join(map(inner_of, stream.sent)))


ORDERS = [(order, target) for order in m.SortOrder for target in m.SortTarget]


@pytest.mark.parametrize("end", [b"", b"\0", b"k1"])
@pytest.mark.parametrize(("order", "target"), ORDERS)
def test_range_stream_matches_range(end: bytes, order: m.SortOrder, target: m.SortTarget) -> None:
    member = OneMember()
    for key in (b"k0", b"k0\0", b"k01", b"k1", b"k0\0\0", b"k0"):
        member.must("Put", m.PutRequest(key, key[::-1] * 9), m.PutResponse)
    for limit in (0, 2):
        request = m.RangeRequest(b"k0", end, limit, sort_order=order, sort_target=target)
        found = streamed(member, request)
        if order == m.SortOrder.DESCEND or (order and target):
            assert isinstance(found, ApiError)
            assert found.message == "RangeStream does not support custom sort orders"
        else:
            assert found == member.must("Range", request, m.RangeResponse)


@pytest.mark.parametrize("large_bytes", [1, limits.BYTES_PER_STEP])
def test_a_single_large_key_is_streamed_alone(
    large_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "BYTES_PER_STEP", large_bytes)
    member = OneMember()
    for key in (b"k", b"k\0"):
        member.must("Put", m.PutRequest(key, b"value"), m.PutResponse)
    found = streamed(member, m.RangeRequest(b"k"))
    assert isinstance(found, m.RangeResponse)
    assert [kv.key for kv in found.kvs] == [b"k"]
    assert found.count == 1


def test_a_stream_takes_no_revision_filters() -> None:
    found = streamed(OneMember(), m.RangeRequest(b"k", min_mod_revision=2))
    assert isinstance(found, ApiError)
    assert found.message == "RangeStream does not support revision filters"


def inner_of(body: bytes) -> bytes:
    """Field 1 of a RangeStreamResponse."""
    assert body[0] == 0x0A
    at = 1
    while body[at] & 0x80:
        at += 1
    return body[at + 1 :]


def test_stalled_client_is_dropped_and_pins_no_revision() -> None:
    member = filled()
    stream = SlowStream()
    call = member.service("KV").range_stream(stream, Caller())  # type: ignore[arg-type]
    call.receive(encode(m.RangeRequest(b"k", b"l")))
    big = [b"x" * limits.PENDING_BYTES * 2]
    stream.sent += big
    for _ in range(int(large_ranges.STALLED_S / choose_pause_s(1)) + 50):
        member.run_later()
    assert stream.error is not None
    assert not member.machine.state.kv.compactor._pinned


@pytest.mark.parametrize(
    ("method", "asked"),
    [
        ("Range", m.RangeRequest(b"k", b"l", 1)),
        ("Range", m.RangeRequest(b"k", b"l", sort_target=m.SortTarget.VALUE)),
        ("HashKV", m.HashKVRequest()),
    ],
)
def test_work_ends_when_the_caller_gives_up(method: str, asked: Message) -> None:
    member = filled()
    answer = member.call(method, asked)
    assert answer.closed is not None
    answer.closed()
    member.run_later()
    assert not member.later
    assert not member.machine.state.kv.compactor._pinned
    assert (answer.body, answer.error) == (None, None)


def test_keys_beyond_the_limit_are_only_counted() -> None:
    answer, turns = ask(filled(), m.RangeRequest(b"k", b"l", 10))
    assert answer.body is not None
    found = decode(m.RangeResponse, answer.body)
    assert (len(found.kvs), found.count, found.more) == (10, KEYS, True)
    assert turns <= KEYS // limits.KEYS_PER_STEP // 2
    assert answer.closed is None, "nothing is kept for a call that is answered"


def reading_txn() -> m.TxnRequest:
    ranges = [
        m.RangeRequest(b"k", b"l", keys_only=True),
        m.RangeRequest(b"k000007"),
        m.RangeRequest(b"k", b"\0", 3, sort_order=m.SortOrder.DESCEND),
        m.RangeRequest(b"k", b"l", count_only=True),
        m.RangeRequest(b"k", b"l", revision=1),
    ]
    first, *others = (m.RequestOp(request_range=one) for one in ranges)
    guard = m.Compare(target=m.CompareTarget.VERSION, key=b"k000007", version=2)
    inner = m.RequestOp(request_txn=m.TxnRequest([guard], [first], others))
    return m.TxnRequest(success=[first, inner, others[0]])


@pytest.mark.parametrize("large_keys", [limits.LARGE_KEYS, 100 * KEYS])
def test_a_transaction_that_only_reads_takes_turns_and_sees_one_revision(
    large_keys: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LARGE_KEYS", large_keys)
    member = filled()
    kv = member.machine.state.kv
    revision, body = apply_txn(kv, reading_txn())
    answer = member.call("Txn", reading_txn())
    assert answer.body is None, "it waits for its turn"
    member.run_later()
    assert (answer.body is None) == (large_keys < KEYS)
    member.must("Put", m.PutRequest(b"k000007"), m.PutResponse)
    member.must("DeleteRange", m.DeleteRangeRequest(b"k01", b"l"), m.DeleteRangeResponse)
    member.must("Compact", m.CompactionRequest(kv.revision), m.CompactionResponse)
    while member.later:
        kv.compactor.prune(KEYS)
        member.run_later()
    assert answer.body == HeaderEncoder(1, 2).encode(revision, member.term) + body
    assert not kv.compactor._pinned


@pytest.mark.parametrize("trouble", ["given up", "snapshot"])
def test_a_transaction_that_cannot_be_answered_reads_no_more(trouble: str) -> None:
    member = filled()
    kv = member.machine.state.kv
    answer = member.call("Txn", reading_txn())
    member.run_later()
    assert kv.compactor._pinned
    if trouble == "snapshot":
        member.machine.replace(filled().machine)
    else:
        assert answer.closed is not None
        answer.closed()
    member.run_later()
    assert not kv.compactor._pinned
    assert answer.body is None
    assert (answer.error is not None) == (trouble == "snapshot")


def test_queued_anonymous_txn_is_refused_once_auth_is_enabled() -> None:
    member = filled()
    member.must("UserAdd", ma.AuthUserAddRequest("root", "p"), ma.HeaderOnly)
    member.must("UserGrantRole", ma.AuthUserGrantRoleRequest("root", "root"), ma.HeaderOnly)
    answer = member.call("Txn", reading_txn())
    member.must("AuthEnable", ma.Nothing(), ma.HeaderOnly)
    member.deliver()
    assert answer.error == AUTH_OLD_REVISION


@pytest.mark.parametrize("connections", [1, 40])
def test_under_overload_some_lists_finish_in_every_period(connections: int) -> None:
    """Forty clients list again and again. Each gives up after the time of ten lists."""
    member, request = filled(), m.RangeRequest(b"k", b"k003000")
    timeout = 10 * ask(member, request)[1]
    large = member.service("KV").reader.large
    calls: dict[int, tuple[Answer, int]] = {}
    finished = [0] * 5
    for turn in range(len(finished) * timeout):
        for client in range(min(40, 1 + turn * 40 // timeout)):
            answer, deadline = calls.get(client, (Answer(), 0))
            if answer.body is not None or turn >= deadline:
                finished[turn // timeout] += answer.body is not None
                if answer.closed is not None:
                    answer.closed()
                calls[client] = Answer(), turn + timeout
                large.respond(client % connections, calls[client][0], request)
        member.run_later()
    assert min(finished) >= 2, finished
    while member.later:
        member.run_later()
    assert all(answer.body for answer, _ in calls.values())
    assert not member.machine.state.kv.compactor._pinned


def test_clients_that_do_not_read_hold_up_no_list(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PENDING_BYTES", 1)
    member, request = filled(), m.RangeRequest(b"k", b"k003000")
    streams = [Stream(is_read=number == 5) for number in range(10)]
    for client, stream in enumerate(streams):
        member.turns.client = client
        member.open_stream(RANGE_STREAM_PATH, stream, Caller()).receive(encode(request))
    for _ in range(500):
        member.run_later()
    assert all(one.is_open != one.is_read and one.error is None for one in streams)


def test_a_page_of_large_values_does_not_wait_for_long_ranges(monkeypatch) -> None:
    monkeypatch.setattr(limits, "LARGE_BYTES", 1000)
    member = filled()
    by_value = m.RangeRequest(b"k", b"l", 1, 0, m.SortOrder.DESCEND, m.SortTarget.VALUE)
    long_ranges = [member.call("Range", by_value) for _ in range(4)]
    member.run_later()
    page = member.call("Range", m.RangeRequest(b"k", b"l", limit=10))
    while not page.body:
        member.run_later()
    assert len(decode(m.RangeResponse, page.body).kvs) == 10
    assert not any(one.body for one in long_ranges)
    while member.later:
        member.run_later()
