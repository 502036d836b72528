"""What a watch that begins in the past is answered, and which watches are refused."""

from __future__ import annotations

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from raftkv.api.access import Caller
from raftkv.api.limits import TOLD_TOGETHER, TOLD_TOGETHER_BYTES, WATCH_PENDING_BYTES
from raftkv.api.v3.watch import WatchStream
from raftkv.watch.limits import ANSWER_BYTES, ANSWER_REVISIONS, SLICE_ROWS
from tests.kit.one_member import OneMember, Stream


class Watching:
    """A member with keys, and one stream."""

    def __init__(self) -> None:
        self.member = OneMember()
        self.stream = Stream()
        self.watch = WatchStream(self.member.api.watch, self.stream, Caller())

    def put(self, key: bytes, value: bytes = b"") -> None:
        self.member.must("Put", m.PutRequest(key, value), m.PutResponse)

    def create(self, request: m.WatchCreateRequest) -> m.WatchResponse:
        """The first answer to it."""
        del self.stream.sent[:]
        self.watch.receive(encode(m.WatchRequest(create_request=request)))
        return decode(m.WatchResponse, self.stream.sent.pop())

    def answers(self) -> list[tuple[int, list[int]]]:
        """(revision of the header, revisions of its events) of each answer behind it."""
        self.member.deliver()
        found = [decode(m.WatchResponse, body) for body in self.stream.sent]
        return [
            (
                one.header.revision if one.header else 0,
                [e.kv.mod_revision for e in one.events if e.kv],
            )
            for one in found
        ]


def test_changes_of_several_revisions_come_together() -> None:
    watching = Watching()
    for number in range(3 * SLICE_ROWS):  # so much between them that it is read in steps
        watching.put(b"a" if number % SLICE_ROWS == 0 else b"other")
    watching.create(m.WatchCreateRequest(b"a", start_revision=1))
    step = SLICE_ROWS
    assert watching.answers() == [(3 * step + 1, [2, step + 2, 2 * step + 2])]


def test_no_answer_has_more_than_a_thousand_revisions() -> None:
    watching = Watching()
    count = 2 * ANSWER_REVISIONS + 5
    for _ in range(count):
        watching.put(b"a")
    watching.create(m.WatchCreateRequest(b"a", start_revision=2))
    answers = watching.answers()
    assert [len(revisions) for _, revisions in answers] == [ANSWER_REVISIONS, ANSWER_REVISIONS, 5]
    assert [revision for _, revisions in answers for revision in revisions] == [
        *range(2, count + 2)
    ]
    assert {revision for revision, _ in answers} == {count + 1}, "the store's, as in etcd"


def test_large_values_are_sent_in_several_answers() -> None:
    watching = Watching()
    for _ in range(5):
        watching.put(b"a", bytes(ANSWER_BYTES // 2))
    watching.create(m.WatchCreateRequest(b"a", start_revision=2))
    assert [revisions for _, revisions in watching.answers()] == [[2, 3], [4, 5], [6]]


def test_buffered_events_precede_the_compaction_notice() -> None:
    watching = Watching()
    for _ in range(SLICE_ROWS + 10):
        watching.put(b"a")
    watching.create(m.WatchCreateRequest(b"a", start_revision=2))
    watching.member.run_later()
    watching.member.must("Compact", m.CompactionRequest(SLICE_ROWS + 8), m.CompactionResponse)
    watching.member.deliver()
    first, last = (decode(m.WatchResponse, body) for body in watching.stream.sent)
    assert len(first.events) == SLICE_ROWS
    assert (last.canceled, last.compact_revision) == (True, SLICE_ROWS + 8)


def revisions_by_watch(watching: Watching) -> dict[int, list[int]]:
    found: dict[int, list[int]] = {}
    for body in watching.stream.sent:
        answer = decode(m.WatchResponse, body)
        found.setdefault(answer.watch_id, []).extend(
            e.kv.mod_revision for e in answer.events if e.kv
        )
    return found


def test_equally_lagging_watches_share_one_history_read() -> None:
    watching = Watching()
    for _ in range(20):
        watching.put(b"a")
    for _ in range(100):
        watching.create(m.WatchCreateRequest(b"a", b"b", start_revision=2))
    watching.member.run_later()
    assert revisions_by_watch(watching) == {i: [*range(2, 22)] for i in range(100)}


def test_unread_watches_share_the_buffer_limit_of_their_stream() -> None:
    watching = Watching()
    for _ in range(1000):
        watching.create(m.WatchCreateRequest(b"a", b"b"))
    del watching.stream.sent[:]
    watching.stream.is_read = False
    for _ in range(3):
        watching.put(b"a", bytes(100_000))
    watching.member.deliver_once()
    assert watching.stream.pending_bytes() > WATCH_PENDING_BYTES
    assert watching.stream.pending_bytes() < WATCH_PENDING_BYTES + 2 * TOLD_TOGETHER_BYTES
    watching.stream.is_read = True
    watching.member.deliver()
    assert revisions_by_watch(watching) == {i: [2, 3, 4] for i in range(1000)}


def test_no_event_overtakes_those_that_wait_for_the_client() -> None:
    """Another watch has filled the stream, so fragments have to wait; then so has a small event."""
    watching = Watching()
    watching.create(m.WatchCreateRequest(b"a", fragment=True))
    watching.create(m.WatchCreateRequest(b"b"))
    watching.stream.is_read = False
    large = bytes(ANSWER_BYTES * 3 // 4)
    count = WATCH_PENDING_BYTES // len(large) + 1
    for _ in range(count):
        watching.put(b"b", large)
    for value in (large, large, b"small"):
        watching.put(b"a", value)
    watching.member.deliver_once()
    watching.stream.is_read = True
    watching.member.deliver()
    assert revisions_by_watch(watching)[0] == [count + 2, count + 3, count + 4]


@pytest.mark.parametrize(
    ("request_", "reason"),
    [
        (m.WatchCreateRequest(b"b", b"a"), "mvcc: watcher range is empty"),
        (m.WatchCreateRequest(b"b", b"b"), "mvcc: watcher range is empty"),
        (
            m.WatchCreateRequest(b"a", start_revision=-1),
            "etcdserver: mvcc: required revision has been compacted",
        ),
        (
            m.WatchCreateRequest(b"a", watch_id=7),
            "mvcc: duplicate watch ID provided on the WatchStream",
        ),
    ],
)
def test_refusals_say_why(request_: m.WatchCreateRequest, reason: str) -> None:
    watching = Watching()
    assert not watching.create(m.WatchCreateRequest(b"a", watch_id=7)).canceled
    answer = watching.create(request_)
    assert (answer.watch_id, answer.created, answer.canceled) == (-1, True, True)
    assert answer.cancel_reason == reason


def test_refused_watch_consumes_no_id() -> None:
    watching = Watching()
    assert watching.create(m.WatchCreateRequest(b"b", b"a")).canceled
    assert [watching.create(m.WatchCreateRequest(b"a")).watch_id for _ in range(2)] == [0, 1]


def test_cancelled_explicit_id_is_assigned_again() -> None:
    watching = Watching()
    for chosen in (0, 1, 7):
        watching.create(m.WatchCreateRequest(b"a", watch_id=chosen))
    watching.watch.receive(encode(m.WatchRequest(cancel_request=m.WatchCancelRequest(1))))
    assert watching.create(m.WatchCreateRequest(b"a")).watch_id == 1


def test_client_can_choose_any_watch_id() -> None:
    """Also a negative one, as in etcd."""
    member, stream = OneMember(), Stream()
    watch = WatchStream(member.api.watch, stream, Caller())  # type: ignore[arg-type]
    create = m.WatchCreateRequest(b"k", watch_id=-5)
    watch.receive(encode(m.WatchRequest(create_request=create)))
    member.must("Put", m.PutRequest(b"k", b"v"), m.PutResponse)
    member.deliver()
    watch.receive(encode(m.WatchRequest(cancel_request=m.WatchCancelRequest(-5))))
    answers = [decode(m.WatchResponse, body) for body in stream.sent]
    assert [answer.watch_id for answer in answers] == [-5, -5, -5]
    assert [len(answer.events) for answer in answers] == [0, 1, 0]
    assert answers[-1].canceled


def test_watches_get_events_while_their_cohort_is_released() -> None:
    watching = Watching()
    count = TOLD_TOGETHER + 2
    for _ in range(count):
        watching.create(m.WatchCreateRequest(b"a"))
    machine = watching.member.machine
    for watcher in machine.local.hub.take_all(machine.state.kv.revision):  # as after a snapshot
        watching.watch.watches.catch_up_later(watcher)
    watching.member.run_later()
    watching.put(b"a")
    for _ in range(5):
        watching.member.run_later()
    assert not watching.member.later
    watching.member.deliver()
    assert revisions_by_watch(watching) == {i: [2] for i in range(count)}
