"""What an archiver makes of a watch's answers."""

from __future__ import annotations

import threading
import time
from itertools import combinations, pairwise
from types import SimpleNamespace
from typing import Any

import pytest

from etcdwire import messages as m
from etcdwire.changes import rows as change_rows
from etcdwire.changes.rows import rows_of
from etcdwire.changes.segments import decode_segment, name_segment
from etcdwire.errors import AUTH_OLD_REVISION, PERMISSION_DENIED, TOO_MANY_REQUESTS, ApiError, Code
from etcdwire.hot import encode_tombstone
from etcdwire.protobuf import encode
from kvclient import Client, RequestError, Unavailable
from kvclient.archive import ArchiveError, following
from kvclient.archive.collector import ASKS_MAX, Collector
from kvclient.archive.errors import DivergedError
from kvclient.archive.following import ANSWERS_MAX, REFUSALS_MAX, Backlog, Following, RowCursor
from raftkv.lease.lessor import UNKNOWN_TTL_S
from tests.kit.strict_server import Line, StrictServer


def test_more_changes_than_can_be_numbered_end_it_with_the_remedy(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """An etcd has so many if a request deleted a million keys; they come in fragments."""
    monkeypatch.setattr(change_rows, "CHANGES_MAX", 3)
    events = [m.Event(1, m.KeyValue(b"k%d" % i, mod_revision=4)) for i in range(2)]
    cursor = RowCursor(Collector(4))
    assert cursor.take(encode(m.WatchResponse(fragment=True, events=events))) is None
    with pytest.raises(ArchiveError, match="compacted them; then run the command again"):
        cursor.take(encode(m.WatchResponse(events=events)))


@pytest.mark.parametrize(("value_bytes", "count"), [(10, ANSWERS_MAX), (20_000, 4), (100_000, 1)])
def test_fewer_answers_wait_the_larger_they_are(value_bytes: int, count: int) -> None:
    """An etcd sends a watch that is behind a thousand revisions in each."""
    backlog, rows = Backlog(), [(0, bytes(value_bytes))] * 1000
    for _ in range(2):
        for second in range(count):
            backlog.put_nowait(((rows, set()), 0.0, second))
        assert backlog.full()
        for second in range(count):
            assert backlog.get_nowait() == ((rows, set()), 0.0, second)
        assert backlog.empty()


def test_a_large_revision_that_comes_again_is_compared_in_linear_time() -> None:
    rows = [(5 << 21 | n << 1 | 1, encode_tombstone(b"k%d" % n, 5)) for n in range(60_000)]
    cursor = RowCursor(Collector(6, newest=rows))
    began = time.process_time()
    assert not cursor.take_rows(rows, set())
    with pytest.raises(DivergedError, match="another revision 5"):
        cursor.take_rows([*rows[:-1], (rows[-1][0], encode_tombstone(b"other", 5))], set())
    assert time.process_time() - began < 2, "60,000 times 60,000 comparisons take a minute"


def put(key: bytes, revision: int) -> m.Event:
    return m.Event(kv=m.KeyValue(key, revision, revision, 1))


@pytest.mark.parametrize(("value_bytes", "sizes"), [(1, [9]), (300_000, [4, 4, 1])])
def test_overdue_answers_share_a_segment_until_it_is_full(
    value_bytes: int, sizes: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a segment for each, those behind them get overdue too: a slow disk never caught up."""
    monkeypatch.setattr("kvclient.archive.collector.SEGMENT_BYTES", 1_000_000)
    monkeypatch.setattr("etcdwire.limits.BLOCK_BYTES", 1000)
    answers, kept = Backlog(), []
    for revision in range(2, 11):
        event = m.Event(kv=m.KeyValue(b"k", 2, revision, revision - 1, bytes(value_bytes)))
        answers.put_nowait(((list(rows_of([event])), set()), time.monotonic() - 60, 0))
    client: Any = None
    collector = Collector(2)
    archiver = Following(client, collector, lambda _, data: kept.append(data), pytest.fail)
    while not answers.empty() or collector.wait_s is not None:
        archiver._take(answers)
    assert [len(list(decode_segment(data).rows())) for data in kept] == sizes


def test_an_overdue_segment_takes_more_than_the_backlog_holds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A watch of etcd has an answer for each revision: a slow disk got only so many at a time."""
    monkeypatch.setattr(following, "LOOK_S", 60)
    monkeypatch.setattr(following, "REFILL_S", 60)
    answers, kept, last = Backlog(), [], 5 * ANSWERS_MAX

    def read() -> None:
        for revision in range(2, last + 1):
            rows = list(rows_of([put(b"k", revision)]))
            answers.put(((rows, set()), time.monotonic() - 60, 0))

    threading.Thread(target=read, daemon=True).start()
    client: Any = None
    archiver = Following(client, Collector(2), lambda name, _: kept.append(name), pytest.fail)
    archiver._revision = last
    while not kept:
        archiver._take(answers)
    assert kept == [name_segment(2, last)]


def take_in_fragments(cursor: RowCursor, events: list[m.Event], cuts: tuple[int, ...]) -> None:
    for first, end in pairwise((0, *cuts, len(events))):
        cursor.take(encode(m.WatchResponse(fragment=end < len(events), events=events[first:end])))


@pytest.mark.parametrize("cuts", [one for n in range(4) for one in combinations((1, 2, 3), n)])
def test_histories_are_compared_however_an_answer_is_cut(cuts: tuple[int, ...]) -> None:
    """Who has much to catch up on gets fragments."""
    last, later = [put(b"a", 5), put(b"b", 5)], [put(b"c", 6), put(b"d", 7)]
    collector = Collector(6, newest=list(rows_of(last)))
    cursor = RowCursor(collector)
    take_in_fragments(cursor, [*last, *later], cuts)
    assert (cursor.taken[0], cursor.next_revision) == (list(rows_of(later)), 8)
    with pytest.raises(DivergedError, match="another revision 5"):
        take_in_fragments(RowCursor(collector), [last[0], put(b"other", 5), *later], cuts)


@pytest.mark.parametrize(
    "answer",
    [
        m.WatchResponse(m.ResponseHeader(2), created=True),
        m.WatchResponse(m.ResponseHeader(2), events=[put(b"other", 6)]),
        m.WatchResponse(m.ResponseHeader(2), canceled=True, compact_revision=9),
    ],
)
def test_a_watch_that_resumes_at_another_cluster_takes_nothing(answer: m.WatchResponse) -> None:
    cursor = RowCursor(Collector(6, cluster_id=1))
    for cluster_id in (1, 0):
        cursor.request()
        cursor.take(encode(m.WatchResponse(m.ResponseHeader(cluster_id), created=True)))
    with pytest.raises(ArchiveError, match="is of cluster 1, and 2 answers"):
        cursor.take(encode(answer))
    assert cursor.next_revision == 6


def test_a_revision_whose_deletions_were_compacted_is_the_same() -> None:
    """An etcd before 3.4.34 and 3.5.16 has only the other changes of the compacted revision."""
    last = [m.Event(1, m.KeyValue(b"a", mod_revision=5)), put(b"b", 5)]
    cursor = RowCursor(Collector(6, newest=list(rows_of(last))))
    take_in_fragments(cursor, [last[1], put(b"c", 6)], ())
    assert cursor.next_revision == 7


def test_a_lease_without_an_answer_is_told_of_in_the_next_segment() -> None:
    collector = Collector(2)
    told = []
    for revision, leases in ((2, {5}), (3, set()), (4, set())):
        event = m.Event(kv=m.KeyValue(b"k", 2, revision, revision - 1))
        collector.take(list(rows_of([event])), leases, 0, 0)
        segment = collector.cut()
        assert segment is not None
        told.append(decode_segment(segment[1]).leases)
        collector.learn(dict.fromkeys(collector.list_new_leases(), 900))
    assert told == [{5: 0}, {5: 900}, {}]


def test_a_standby_is_not_asked_for_ever_for_a_lease_that_has_the_guessed_time() -> None:
    collector = Collector(2)
    collector.take(list(rows_of([m.Event(kv=m.KeyValue(b"k", 2, 2, 1))])), {5}, 0, 0)
    for _ in range(ASKS_MAX):
        assert collector.list_new_leases() == [5]
        collector.learn({5: UNKNOWN_TTL_S}, [5])
    assert not collector.list_new_leases()


@pytest.mark.parametrize(
    ("refusal", "looks"),
    [
        (AUTH_OLD_REVISION, REFUSALS_MAX + 2),
        (TOO_MANY_REQUESTS, REFUSALS_MAX + 2),
        (PERMISSION_DENIED, 1),
    ],
)
def test_refusals_that_may_pass_end_it_only_if_they_do_not(
    refusal: ApiError, looks: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An etcd refuses a read during which users changed. Here one look in between is answered."""
    tries = 2 if refusal is AUTH_OLD_REVISION else 1  # the client itself repeats such a call once
    monkeypatch.setattr(following, "PAUSE_S", 0)

    def behave(line: Line, stream_id: int) -> None:
        if len(server.calls) in (1, 2 * tries + 2):
            line.answer(stream_id)
        else:
            line.fail(stream_id, refusal.code, refusal.message)

    with (
        StrictServer(behave) as server,
        Client([server.url]) as client,
        pytest.raises(RequestError, match=refusal.message),
    ):
        Following(client, Collector(8), lambda *_: None, print).run()
    assert len(server.calls) == 2 * tries * looks + 2, (
        "a refused look is followed by a question why"
    )


def test_each_reason_of_an_outage_is_told_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(following, "PAUSE_S", 0)
    reasons = ["", "refused", "expired", "refused", "expired"]

    def read(_: m.RangeRequest) -> m.RangeResponse:
        reason = reasons.pop(0) if reasons else ""
        if not reasons:
            archiver.stop()
        if reason:
            raise Unavailable(reason)
        return m.RangeResponse(m.ResponseHeader(revision=7))

    client: Any = SimpleNamespace(range=read, log_in_again=lambda: None)
    told: list[str] = []
    archiver = Following(client, Collector(8), lambda *_: None, pytest.fail, warn=told.append)
    archiver.run()
    assert told == [f"Archiving waits for the cluster: {one}" for one in ("refused", "expired")]
    archiver.run()  # one more look
    assert told[2:] == ["The cluster answers again"]


@pytest.mark.parametrize(
    "text", ["no leader", "leader changed", "request timed out, possibly due to connection lost"]
)
def test_an_outage_is_known_without_its_code(text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """So etcd's gRPC proxy passes it on."""
    monkeypatch.setattr(following, "PAUSE_S", 0)

    def behave(line: Line, stream_id: int) -> None:
        if len(server.calls) == 1:
            line.answer(stream_id)
        else:
            archiver.stop()
            line.fail(stream_id, Code.UNKNOWN, f"etcdserver: {text}")

    told: list[str] = []
    with StrictServer(behave) as server, Client([server.url], timeout_s=1) as client:
        archiver = Following(client, Collector(8), lambda *_: None, print, warn=told.append)
        archiver.run()
    assert told[0].startswith("Archiving waits for the cluster")


def test_an_outage_lasts_while_only_reads_are_answered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(following, "PAUSE_S", 0)
    tries = [1, 2]

    def refuse() -> None:
        tries.pop()
        if not tries:
            archiver.stop()
        raise Unavailable("no answer")

    ahead = m.RangeResponse(m.ResponseHeader(revision=9))
    client: Any = SimpleNamespace(
        range=lambda _: ahead, status=refuse, endpoints=["a"], log_in_again=lambda: None
    )
    told: list[str] = []
    archiver = Following(client, Collector(8), lambda *_: None, pytest.fail, warn=told.append)
    archiver.run()
    assert told == ["Archiving waits for the cluster: no answer"]
