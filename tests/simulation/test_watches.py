"""Watches in every order of writing, falling behind, catching up and jumping: nothing is missed.

One member's real watch streams over a simulated loop: clients that take what they are sent or do not,
cancel watches and use their ids again, watches that begin in the past, writes between every two steps,
compactions behind them, and a state that jumps (a snapshot is installed). Each watch must have been
sent exactly the changes that it asked for, once, in order, and nothing after its end; an answer to a
progress request must come behind all events up to its revision. Planted bugs must be found.
"""

from __future__ import annotations

import random
from bisect import bisect_left, bisect_right
from dataclasses import dataclass, field
from operator import attrgetter

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from raftkv.api import limits as api_limits
from raftkv.api.access import Caller
from raftkv.api.v3.watch import EncodedEvents, Watches, WatchStream
from raftkv.replica.codecs.commands import CommandKind, encode_compact
from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import REVISION_END, KeyValueStore
from raftkv.store.txn import in_range
from raftkv.watch import cohort, limits
from raftkv.watch.hub import Delivery, Watcher, WatchHub
from tests.kit.one_member import OneMember, Stream
from tests.kit.shrunken_limits import shrunken_limits
from tests.kit.slow_stream import SlowStream
from tests.kit.sweeps import SWEEP, list_seeds

SEEDS = 5 * SWEEP
FAILED_ONCE = 30
"""A closed stream lets its watches go while a step of its catch-up is still due."""
STEPS = 1500
MUTANT_SEEDS = 20
NEVER = (REVISION_END, 2 * REVISION_END, (1 << 63) - 1)
"""Revisions for which there are no row ids."""


@dataclass(frozen=True)
class Seen:
    """One change."""

    revision: int
    key: bytes
    kind: int
    previous: bytes | None
    """The value before it."""


@dataclass
class Watch:
    """What a client asked for, and what it got."""

    request: m.WatchCreateRequest
    first: int
    seen: list[Seen] = field(default_factory=list)
    has_ended: bool = False

    def wants(self, change: Seen) -> bool:
        excluded = m.WatchFilter.NODELETE if change.kind else m.WatchFilter.NOPUT
        return (
            change.revision >= self.first
            and excluded not in self.request.filters
            and in_range(change.key, self.request.key, self.request.range_end)
        )


@dataclass
class Client:
    """One stream, and its watches."""

    stream: SlowStream
    watch: WatchStream
    asked: dict[int, list[Watch]] = field(default_factory=dict)
    """By id, which may be used again."""
    open: set[int] = field(default_factory=set)
    """Ids of watches that the client has not cancelled."""

    def send(self, request: m.WatchRequest) -> None:
        self.watch.receive(encode(request))


class World:
    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.host = OneMember()
        self.history: list[Seen] = []
        self.clients: list[Client] = []
        self.flushed = _View({})

    def run(self, steps_count: int = STEPS) -> None:
        steps = [self.write] * 24 + [self.take] * 6 + [self.loop] * 12 + [self.create] * 2
        steps += [self.jump, self.cancel, self.ask_progress, self.compact, self.hang_up]
        for _ in range(steps_count):
            self.chance.choice(steps)()
        while self.host.later:
            for client in self.clients:
                client.stream.take()
            self.loop()
        while self.clients:
            self.check(self.clients.pop())

    def write(self) -> None:
        """Some changes that are applied together."""
        for _ in range(self.chance.choice([1, 1, 4, 8])):
            self.change()
        self.deliver()

    def change(self) -> None:
        key = b"%c%d" % (self.chance.choice(b"abc"), self.chance.randrange(4))
        kv = self.host.machine.state.kv
        before = decode(m.KeyValue, row).value if (row := kv.latest(key)) else None
        if self.chance.random() < 0.8:
            put = m.PutRequest(key, self.chance.randbytes(self.chance.choice([1, 200])))
            self.host.apply(bytes((CommandKind.PUT,)) + encode(put))
            self.history.append(Seen(kv.revision, key, m.EventType.PUT, before))
        else:
            delete = m.DeleteRangeRequest(key)
            self.host.apply(bytes((CommandKind.DELETE_RANGE,)) + encode(delete))
            if before is not None:
                self.history.append(Seen(kv.revision, key, m.EventType.DELETE, before))

    def deliver(self) -> None:
        for delivery in self.host.machine.local.hub.take_deliveries():
            for stream, watch_ids in delivery.receivers:
                assert isinstance(stream, Watches)
                stream.deliver(delivery, watch_ids)

    def take(self) -> None:
        if self.clients:
            self.chance.choice(self.clients).stream.take()

    def loop(self) -> None:
        self.host.run_later()
        steps = [*self.host.later, *self.host.catch_ups._steps]
        reading = [step for step in steps if getattr(step, "__name__", "") != "close"]
        streams = [getattr(step, "__self__", None) for step in reading]
        assert len(streams) == len(set(streams)), "a stream reads history twice in one turn"

    def create(self, ahead: int = 3) -> None:
        chance = self.chance
        if len(self.clients) < 3:
            stream = SlowStream()
            watch = WatchStream(self.host.api.watch, stream, Caller())  # type: ignore[arg-type]
            self.clients.append(Client(stream, watch))
        client = chance.choice(self.clients)
        kv = self.host.machine.state.kv
        oldest = max(kv.compact_revision, 2)
        first = chance.choice([0, oldest, max(kv.revision - 20, oldest), kv.revision + ahead])
        if chance.random() < 0.1:
            first = chance.choice(NEVER)
        # With 0 the server chooses, which begins there, too.
        free = sorted(client.asked.keys() - client.open - {0})
        watch_id = chance.choice([len(client.asked), *free[:1]])
        request = m.WatchCreateRequest(
            *chance.choice([(b"a1", b""), (b"a", b"b"), (b"\0", b"\0"), (b"c3", b"")]),
            start_revision=first,
            watch_id=watch_id,
            fragment=chance.random() < 0.5,
            prev_kv=chance.random() < 0.3,
        )
        if chance.random() < 0.2:
            request.filters = [chance.choice(list(m.WatchFilter))]
        client.send(m.WatchRequest(create_request=request))
        client.asked.setdefault(watch_id, []).append(Watch(request, first or kv.revision + 1))
        client.open.add(watch_id)

    def cancel(self) -> None:
        client = self.chance.choice(self.clients) if self.clients else None
        if client is not None and client.open and self.chance.random() < 0.5:
            watch_id = self.chance.choice(sorted(client.open))
            client.open.remove(watch_id)
            client.send(m.WatchRequest(cancel_request=m.WatchCancelRequest(watch_id)))

    def hang_up(self) -> None:
        """Another client takes its place, whose watches begin with the first id again."""
        if len(self.clients) == 3:
            client = self.clients.pop(0)
            client.watch.close()
            client.stream.is_open = False
            self.check(client)

    def ask_progress(self) -> None:
        if self.clients:
            request = m.WatchRequest(progress_request=m.WatchProgressRequest())
            self.chance.choice(self.clients).send(request)

    def compact(self) -> None:
        """Now and then so much that a watch which is behind has to end."""
        kv = self.host.machine.state.kv
        revision = kv.revision - self.chance.choice([0, 50, 200, 200, 200])
        if revision > kv.compact_revision:
            self.host.apply(encode_compact(revision))
        self.flushed.forget(kv.compactor.prune(self.chance.choice([1, 10, 1000])))

    def jump(self) -> None:
        """A snapshot of the same history, some entries further, takes the place of the state."""
        if self.chance.random() < 0.8:
            return
        self.create(ahead=20)
        machine = self.host.machine
        seen = machine.state.kv.revision
        self.flushed = _View(dict(machine.state.kv.history(0)))
        other = KeyValueStore.load(self.flushed, seen, machine.state.kv.compact_revision)
        machine.state.kv = other
        for _ in range(self.chance.choice([0, 1, 10, 30])):
            self.write_unseen()
        for watcher in machine.local.hub.take_all(seen):
            assert isinstance(watcher, Watcher)
            stream = watcher.stream
            assert isinstance(stream, Watches)
            stream.catch_up_later(watcher)

    def write_unseen(self) -> None:
        hub = self.host.machine.local.hub
        watchers_count, hub.watchers_count = hub.watchers_count, 0
        self.write()
        hub.watchers_count = watchers_count

    # --- what the client got ----------------------------------------------------------------

    def check(self, client: Client) -> None:
        client.stream.take()
        began: dict[int, int] = dict.fromkeys(client.asked, 0)
        for body in client.stream.taken:
            response = decode(m.WatchResponse, body)
            assert response.header is not None
            if response.watch_id == -1:
                self.check_progress(client, began, response.header.revision)
                continue
            began[response.watch_id] += response.created
            watch = client.asked[response.watch_id][began[response.watch_id] - 1]
            assert not watch.has_ended, "sent to a watch that has ended"
            watch.seen += [self.read(watch, event) for event in response.events]
            watch.has_ended = response.canceled
            if response.compact_revision:
                assert not watch.seen or watch.seen[-1].revision < response.compact_revision
        for watch_id, watches in client.asked.items():
            assert began[watch_id] == len(watches)
            for watch in watches:
                expected = list(filter(watch.wants, self.history))
                if watch.has_ended or not client.stream.is_open:
                    del expected[len(watch.seen) :]
                assert watch.seen == expected, f"watch {watch.request} from {watch.first}"

    def check_progress(self, client: Client, began: dict[int, int], revision: int) -> None:
        for watch_id, count in began.items():
            watch = client.asked[watch_id][count - 1]
            if count and not watch.has_ended:
                until = bisect_right(self.history, revision, key=attrgetter("revision"))
                owed = sum(map(watch.wants, self.history[:until]))
                assert len(watch.seen) >= owed, f"watch {watch.request} is not at {revision}"

    def read(self, watch: Watch, event: m.Event) -> Seen:
        """What an event says; the value before it where that was not asked for, or is compacted."""
        assert event.kv is not None
        revision = event.kv.mod_revision
        previous = event.prev_kv.value if event.prev_kv is not None else None
        if previous is None and (
            not watch.request.prev_kv or revision <= self.host.machine.state.kv.compact_revision
        ):
            at = bisect_left(self.history, revision, key=attrgetter("revision"))
            previous = self.history[at].previous
        return Seen(revision, event.kv.key, event.type, previous)


class _View(NoRows):
    """Rows that are all flushed."""

    def __init__(self, rows: dict[int, bytes]) -> None:
        self._rows = rows
        self._ids = sorted(rows)

    def get_row(self, row_id: int) -> bytes | None:
        return self._rows.get(row_id)

    def scan_rows(self, first: int, end: int):  # type: ignore[no-untyped-def]
        first.to_bytes(8, "big")  # fails where the backend's view does
        span = slice(bisect_left(self._ids, first), bisect_left(self._ids, end))
        return ((i, self._rows[i]) for i in self._ids[span] if i in self._rows)

    def forget(self, row_ids: list[int]) -> None:
        for row_id in row_ids:
            self._rows.pop(row_id, None)


@pytest.fixture(autouse=True)
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Falling behind, catching up in several slices, and several answers at once, some in pieces."""
    monkeypatch.setattr(api_limits, "WATCH_PENDING_BYTES", 600)
    monkeypatch.setattr(api_limits, "FRAGMENT_BYTES", 200)
    monkeypatch.setattr(limits, "SLICE_ROWS", 7)
    monkeypatch.setattr(limits, "INDEXED_ROWS", 15)
    monkeypatch.setattr(limits, "ANSWER_BYTES", 200)


class Crowds(World):
    """Clients that watch the same several times."""

    def create(self, ahead: int = 3) -> None:
        seed = self.chance.random()
        for _ in range(self.chance.choice([1, 5])):
            self.chance.seed(seed)
            super().create(ahead)


def test_equal_watches_are_let_go_in_several_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(api_limits, "TOLD_TOGETHER", 2)
    for seed in list_seeds(SEEDS):
        Crowds(seed).run(STEPS // 5)


@pytest.mark.parametrize("first", sorted({*list_seeds(SEEDS, 5), FAILED_ONCE}))
def test_no_watch_misses_or_repeats_anything(first: int) -> None:
    for seed in range(first, first + 5):
        World(seed).run()
    with shrunken_limits(random.Random(first)):
        World(first).run(STEPS // 5)


def test_a_stream_that_fails_to_catch_up_is_ended(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Else its watches would be silent for ever."""
    world = World(0)
    world.change()
    stream = Stream()
    watch = WatchStream(world.host.api.watch, stream, Caller())  # type: ignore[arg-type]
    watch.receive(encode(m.WatchRequest(m.WatchCreateRequest(b"a", start_revision=1))))
    monkeypatch.setattr(cohort.Cohort, "read_slice", lambda *_: 1 // 0)
    world.loop()
    assert "ZeroDivisionError" in caplog.text
    assert stream.error is not None


def test_an_event_lost_at_the_hand_over_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    read_slice = cohort.Cohort.read_slice

    def hand_over_early(self: cohort.Cohort, kv: KeyValueStore, hub: WatchHub) -> bool:
        is_there = read_slice(self, kv, hub)
        if is_there and not self.is_read:
            self.next_revision, self.is_read = kv.revision + 1, True
        return is_there

    monkeypatch.setattr(cohort.Cohort, "read_slice", hand_over_early)
    assert is_found()


def test_events_from_before_a_future_revision_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    read_slice = cohort.Cohort.read_slice

    def go_on_from_now(self: cohort.Cohort, kv: KeyValueStore, hub: WatchHub) -> bool:
        is_there = read_slice(self, kv, hub)
        if self.is_read and not self.events:
            self.next_revision = min(self.next_revision, kv.revision + 1)
        return is_there

    monkeypatch.setattr(cohort.Cohort, "read_slice", go_on_from_now)
    assert is_found()


def test_an_event_that_overtakes_those_that_wait_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    deliver = Watches.deliver

    def send_at_once(self: Watches, delivery: Delivery, watch_ids: list[int]) -> None:
        if watch_ids == [0] and len(delivery.events) == 1:
            answers = EncodedEvents(
                self._service.headers, delivery.interest, delivery.revision, delivery.events
            )
            self._stream.send(answers.header + answers.bodies[0])
        else:
            deliver(self, delivery, watch_ids)

    monkeypatch.setattr(Watches, "deliver", send_at_once)
    assert is_found()


def is_found() -> bool:
    for seed in range(MUTANT_SEEDS):
        try:
            World(seed).run()
        except AssertionError:
            return True
    return False
