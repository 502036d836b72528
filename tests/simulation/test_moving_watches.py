"""What etcd guarantees of watches, for clients that move between members that are not equally far.

Members apply one history, each at its own pace; some jump by a snapshot. Clients resume as etcd's own
do: behind the last event, or behind the last progress notification. Whatever they were sent, on
whichever member, must be ordered, unique, atomic (a revision is never split), reliable (nothing
is left out), resumable, and bookmarkable: a notification never names a revision below what the
client knows, nor one whose events are still to come.
"""

from __future__ import annotations

import random

import pytest

from etcdwire import messages as m
from etcdwire.changes.rows import key_of
from etcdwire.protobuf import decode, encode
from raftkv.api import limits as api_limits
from raftkv.api.access import Caller
from raftkv.api.v3.watch import Watches, WatchStream
from raftkv.replica.codecs.commands import CommandKind, encode_compact
from raftkv.store.compactor import Compactor
from raftkv.store.mvcc import KeyValueStore, main_revision
from raftkv.watch import limits
from raftkv.watch.hub import WatchHub
from tests.kit.one_member import OneMember
from tests.kit.rows import DictRows
from tests.kit.shrunken_limits import shrunken_limits
from tests.kit.slow_stream import SlowStream
from tests.kit.sweeps import SWEEP, list_seeds

SEEDS = 15 * SWEEP
MUTANT_SEEDS = 30
STEPS = 800
MEMBERS = 3
Seen = tuple[int, bytes, int]
"""(revision, key, kind of change)"""


class Client:
    """One watch that lives longer than its connections."""

    def __init__(self, key: bytes, end: bytes, member: OneMember) -> None:
        self.key, self.end = key, end
        self.next_revision = self.first = member.machine.state.kv.revision + 1
        self.seen: list[Seen] = []
        self.notified = 0
        self.is_compacted = False
        self.connect(member)

    def connect(self, member: OneMember) -> None:
        self.stream = SlowStream()
        self.watch = WatchStream(member.api.watch, self.stream, Caller())  # type: ignore[arg-type]
        create = m.WatchCreateRequest(self.key, self.end, self.next_revision, progress_notify=True)
        self.watch.receive(encode(m.WatchRequest(create_request=create)))

    def move(self, member: OneMember) -> None:
        """What was not read yet is lost with the connection."""
        self.stream.is_open = False
        self.watch.close()
        self.connect(member)

    def ask_progress(self) -> None:
        self.watch.receive(encode(m.WatchRequest(progress_request=m.WatchProgressRequest())))

    def take(self) -> None:
        bodies, self.stream.waiting = self.stream.waiting, []
        for body in bodies:
            self._take(decode(m.WatchResponse, body))

    def _take(self, answer: m.WatchResponse) -> None:
        assert answer.header is not None
        if answer.created:
            return
        if answer.canceled:
            assert answer.compact_revision > self.next_revision, "it could have been served"
            self.is_compacted = True
        elif answer.events:
            self._take_events(answer.events)
        else:
            revision = answer.header.revision
            assert revision >= self.next_revision - 1, "a notification takes the client back"
            assert revision >= self.notified
            self.notified = revision
            self.next_revision = revision + 1

    def _take_events(self, events: list[m.Event]) -> None:
        for event in events:
            assert event.kv is not None
            assert event.kv.mod_revision >= self.next_revision, "not behind what is known"
            self.seen.append((event.kv.mod_revision, event.kv.key, event.type))
        self.next_revision = self.seen[-1][0] + 1


class World:
    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.log: list[bytes] = []
        self.members = [OneMember() for _ in range(MEMBERS)]
        self.applied = [0] * MEMBERS
        self.flushed = [DictRows() for _ in range(MEMBERS)]
        """What each has in its backend: the rows of the snapshot that it installed."""
        self.clients: list[Client] = []
        self.reference = OneMember()
        """Applies everything at once: what happened."""
        self.history: list[Seen] = []

    def run(self) -> None:
        steps = [self.write] * 20 + [self.apply] * 20 + [self.take] * 10 + [self.loop] * 10
        steps += [self.move] * 3 + [self.ask] * 3 + [self.notify] * 2
        steps += [self.create, self.compact, self.compact, self.jump]
        for _ in range(STEPS):
            self.chance.choice(steps)()
        for number in range(MEMBERS):
            self.advance(number, len(self.log))
        while any(member.later for member in self.members):
            self.take_all()
            for member in self.members:
                member.run_later()
        self.take_all()
        self.check()

    def take_all(self) -> None:
        for client in self.clients:
            client.take()

    def write(self) -> None:
        key = b"%c%d" % (self.chance.choice(b"ab"), self.chance.randrange(3))
        if self.chance.random() < 0.6:
            put = m.PutRequest(key, bytes(self.chance.choice([1, 100])))
            command = bytes((CommandKind.PUT,)) + encode(put)
        else:
            end = self.chance.choice([b"", b"b"])
            command = bytes((CommandKind.DELETE_RANGE,)) + encode(m.DeleteRangeRequest(key, end))
        self.log.append(command)
        kv = self.reference.machine.state.kv
        before = kv.revision
        self.reference.apply(command)
        for row_id, row in kv.history(before + 1):
            kind = m.EventType.DELETE if row_id & 1 else m.EventType.PUT
            self.history.append((main_revision(row_id), key_of(row), kind))

    def compact(self) -> None:
        revision = self.reference.machine.state.kv.revision
        at = self.chance.randrange(max(revision - 10, 1), revision + 1)
        if self.clients and self.chance.random() < 0.8:  # just where somebody goes on
            at = self.chance.choice(self.clients).next_revision
        if self.reference.machine.state.kv.compact_revision < at <= revision:
            command = encode_compact(at)
            self.log.append(command)
            self.reference.apply(command)

    def apply(self) -> None:
        number = self.chance.randrange(MEMBERS)
        self.advance(number, self.applied[number] + self.chance.choice([1, 1, 3, 20]))

    def advance(self, number: int, to: int) -> None:
        member = self.members[number]
        for command in self.log[self.applied[number] : to]:
            member.apply(command)
        self.applied[number] = min(max(to, self.applied[number]), len(self.log))
        if self.clients and self.chance.random() < 0.2:  # a request that is handled in between
            self.chance.choice(self.clients).ask_progress()
        for delivery in member.machine.local.hub.take_deliveries():
            for stream, watch_ids in delivery.receivers:
                stream.deliver(delivery, watch_ids)  # type: ignore[attr-defined]
        for row_id in member.machine.state.kv.compactor.prune(self.chance.choice([2, 100])):
            self.flushed[number].rows.pop(row_id, None)

    def take(self) -> None:
        if self.clients:
            self.chance.choice(self.clients).take()

    def loop(self) -> None:
        self.chance.choice(self.members).run_later()

    def create(self) -> None:
        if len(self.clients) < 6:
            key, end = self.chance.choice([(b"a1", b""), (b"a", b"b"), (b"\0", b"\0")])
            self.clients.append(Client(key, end, self.chance.choice(self.members)))

    def move(self) -> None:
        if self.clients:
            self.chance.choice(self.clients).move(self.chance.choice(self.members))

    def ask(self) -> None:
        if self.clients:
            self.chance.choice(self.clients).ask_progress()

    def notify(self) -> None:
        for client in self.clients:
            client.watch.watches.notify_progress()

    def jump(self) -> None:
        """A member installs a snapshot of one that is ahead."""
        source, target = self.chance.sample(range(MEMBERS), 2)
        if self.applied[source] <= self.applied[target]:
            return
        kv, machine = self.members[source].machine.state.kv, self.members[target].machine
        rows = DictRows()
        rows.rows.update(kv.history(0))
        seen = machine.state.kv.revision
        machine.state.kv = KeyValueStore.load(rows, kv.revision, kv.compact_revision)
        self.flushed[target] = rows
        self.applied[target] = self.applied[source]
        for watcher in machine.local.hub.take_all(seen):
            watcher.stream.catch_up_later(watcher)  # type: ignore[attr-defined]

    def check(self) -> None:
        for client in self.clients:
            until = client.next_revision if client.is_compacted else 1 << 60
            expected = [
                one
                for one in self.history
                if client.first <= one[0] < until and _in(one[1], client.key, client.end)
            ]
            assert client.seen == expected, f"watch of {client.key!r} from {client.first}"


def _in(name: bytes, key: bytes, end: bytes) -> bool:
    if not end:
        return name == key
    return name >= key and (end == b"\0" or name < end)


@pytest.fixture(autouse=True)
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Falling behind, and catching up in several slices, at once."""
    monkeypatch.setattr(api_limits, "WATCH_PENDING_BYTES", 600)
    monkeypatch.setattr(limits, "SLICE_ROWS", 7)
    monkeypatch.setattr(limits, "INDEXED_ROWS", 15)
    monkeypatch.setattr(limits, "ANSWER_REVISIONS", 5)


def test_every_guarantee_holds_wherever_a_client_goes() -> None:
    for seed in list_seeds(SEEDS):
        World(seed).run()
        with shrunken_limits(random.Random(seed)):
            World(seed).run()


def _forget_tombstones(self: Compactor, steps_max: int) -> list[int]:
    """As if the compaction had been of the next revision."""
    self.revision += 1
    try:
        return _prune(self, steps_max)
    finally:
        self.revision -= 1


_prune = Compactor.prune
_MUTANTS: dict[str, tuple[type, str, object]] = {
    "a lagging member notifies": (
        Watches,
        "_is_up_to_date",
        lambda self, w: not self.lagging.places,
    ),
    "a notification overtakes events": (WatchHub, "has_deliveries", False),
    "deletions at the compacted revision go": (Compactor, "prune", _forget_tombstones),
}


@pytest.mark.parametrize("mutant", _MUTANTS)
def test_a_planted_bug_is_found(mutant: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*_MUTANTS[mutant])
    for seed in range(MUTANT_SEEDS):
        try:
            World(seed).run()
        except AssertionError:
            return
    pytest.fail("the planted bug was not found")
