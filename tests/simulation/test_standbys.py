"""A standby in every order of writing, losing, failing over, compacting and restoring.

The primary has three members, each at its own pace, with real watch streams. The standby is its state
machine, behind a log that loses commands and mixes those of two leaders. At any time what it shows
must be the state of one revision of the primary's history, or of one that the primary had before it
was restored; in the end it must have the same rows. Planted bugs must be found.
"""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from kvclient.archive.feed import FeedCursor
from kvclient.watches import CompactedError
from raftkv.api.access import Caller
from raftkv.api.v3.watch import WatchStream
from raftkv.backend import schema
from raftkv.backend.schema import Table
from raftkv.replica.codecs.commands import CommandKind, encode_compact, encode_grant, encode_revoke
from raftkv.replica.state.machine import Machine
from raftkv.replica.state.standby import (
    Phase,
    StandbyCommand,
    StandbyOp,
    StandbyState,
    encode_standby,
)
from raftkv.replication import session
from raftkv.replication.full_copy import Copy, NewCopyNeeded
from raftkv.replication.session import ReplicaPosition, ReplicationSession
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.upkeep.hashes import KeyValueHash
from tests.kit.one_member import OneMember, new_machine
from tests.kit.slow_stream import SlowStream
from tests.kit.sweeps import SWEEP, list_seeds

SEEDS = 20 * SWEEP
MUTANT_SEEDS = 60
STEPS = 500
MEMBERS = 3
EVERYTHING = (b"\0", b"\0")
Change = Callable[[StandbyCommand], None]
"""What a planted bug does to each command of a standby that has a copy."""


def hash_of(kv: KeyValueStore) -> int:
    work = KeyValueHash(kv, 0)
    while not work.step():
        pass
    return work.value


def state_at(kv: KeyValueStore, revision: int) -> list[bytes]:
    return kv.rows.get_many(kv.row_ids(*EVERYTHING, revision))


class Primary:
    """Members that apply one log, and all that was ever true."""

    def __init__(self, chance: random.Random) -> None:
        self.chance = chance
        self.keeps_deletions = chance.random() < 0.5
        """Those of the compacted revision, as etcd does since 3.4.34 and 3.5.16."""
        self.cluster_id = 1
        self.log: list[bytes] = []
        self.histories = [new_machine()]
        """Never compacted; the last one is the present one."""
        self.start()

    def start(self) -> None:
        self.members = [OneMember() for _ in range(MEMBERS)]
        self.applied = [0] * MEMBERS
        self.reference = OneMember()
        for member in (*self.members, self.reference):
            member.cluster_id = self.cluster_id  # type: ignore[assignment]
        for command in self.log:
            self.reference.apply(command)

    def write(self) -> None:
        chance = self.chance
        key = b"%c%d" % (chance.choice(b"ab"), chance.randrange(3))
        draw = chance.random()
        if draw < 0.6:
            put = m.PutRequest(key, b"%d" % chance.randrange(9), chance.choice([0, 0, 7]))
            command = bytes((CommandKind.PUT,)) + encode(put)
        elif draw < 0.9:
            request = m.DeleteRangeRequest(key, chance.choice([b"", b"b"]))
            command = bytes((CommandKind.DELETE_RANGE,)) + encode(request)
        else:
            command = chance.choice([encode_grant(7, 100), encode_revoke(7)])
        self.do(command)

    def do(self, command: bytes) -> None:
        self.log.append(command)
        self.reference.apply(command)
        if command[0] != CommandKind.COMPACT:
            self.apply_to(self.histories[-1], command)

    def apply_to(self, machine: Machine, command: bytes) -> None:
        machine.apply(self.reference.applied_index, self.reference.term, [command], False)

    def compact(self, wanted: int) -> None:
        kv = self.reference.machine.state.kv
        at = self.chance.choice(
            [wanted, self.chance.randrange(max(kv.revision - 10, 1), kv.revision + 1)]
        )
        if kv.compact_revision < at <= kv.revision:
            self.do(encode_compact(at))

    def advance(self, number: int, to: int) -> None:
        member = self.members[number]
        for command in self.log[self.applied[number] : to]:
            member.apply(command)
        self.applied[number] = min(max(to, self.applied[number]), len(self.log))
        member.deliver_once()
        kv = member.machine.state.kv
        kv.compactor.revision += not self.keeps_deletions
        kv.compactor.prune(self.chance.choice([2, 100]))
        kv.compactor.revision -= not self.keeps_deletions

    def restore(self) -> None:
        """An older state, with the same identity or another one; who was connected is cut off."""
        self.log = self.log[: self.chance.randrange(len(self.log) + 1)]
        self.cluster_id += self.chance.choice([0, 0, 1])
        self.start()
        history = new_machine()
        for command in self.log:
            if command[0] != CommandKind.COMPACT:
                self.apply_to(history, command)
        self.histories.append(history)


class Reader:
    """What ``replicator`` does, one step at a time: the standby's present leader."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.session: ReplicationSession | None = None
        self.sent: list[bytes] = []
        """Commands under way."""
        self.is_lost = False
        self.epoch = 0
        """Which history of the primary the watch is of; 0 without one."""
        self.has_backlog = False
        """Whether the watch was opened for the copy that is being made."""

    def connect(self) -> None:
        world, primary = self.world, self.world.primary
        self.session, self.is_lost = None, False
        if self.sent:
            return  # the thread waits for them, or for their loss
        kv, state = world.machine.state.kv, world.machine.state.standby
        is_whole = state.phase == Phase.FOLLOWING and kv.revision > kv.compact_revision
        rows = list(kv.history(kv.revision)) if is_whole else []
        position = ReplicaPosition(decode(StandbyState, encode(state)), kv.revision, rows)
        revision = primary.reference.machine.state.kv.revision
        header = m.ResponseHeader(primary.cluster_id, revision=revision)
        try:
            made = ReplicationSession(position, header)
        except NewCopyNeeded:
            self.copy()
            return
        self.session = made
        if not self.has_backlog or self.epoch != len(primary.histories):
            self.open(made.revision, primary.chance.choice(primary.members))
        self.has_backlog = False

    def open(self, start_revision: int, host: OneMember) -> None:
        self.epoch = len(self.world.primary.histories)
        self.stream = SlowStream()
        self.cursor = FeedCursor(start_revision)
        self.host = host
        self.watch = WatchStream(self.host.api.watch, self.stream, Caller())  # type: ignore[arg-type]
        self.watch.receive(self.cursor.request())

    def copy(self) -> None:
        """What changes meanwhile is read from before the copy on."""
        world, primary = self.world, self.world.primary
        number = primary.chance.randrange(MEMBERS)
        primary.advance(number, len(primary.log))  # it answered the linearizable read
        member = primary.members[number]
        kv = member.machine.state.kv
        self.open(kv.revision, member)
        member.deliver()
        self.has_backlog = True
        rows = [(i.to_bytes(8, "big"), row) for i, row in kv.history(0)]
        encode_number = schema.encode_number
        begin = StandbyCommand(StandbyOp.BEGIN, source_id=primary.cluster_id)
        world.apply(encode_standby(begin))
        copy = Copy(world.machine.state.standby.number, primary.cluster_id, self.sent.append)
        copy.append_rows(Table.ROWS, rows)
        copy.write_rows([
            (Table.META, schema.META_REVISION, encode_number(kv.revision)),
            (Table.META, schema.META_COMPACT_REVISION, encode_number(kv.compact_revision)),
        ])  # fmt: skip
        copy.complete()

    def read(self) -> None:
        """Take what came, if the connection stands."""
        made = self.session
        if made is None or self.is_lost or self.epoch != len(self.world.primary.histories):
            self.connect()
            return
        bodies, self.stream.waiting = self.stream.waiting, []
        try:
            for body in bodies:
                if self.cursor.take(body) is not None:
                    self.sent += made.take(self.cursor.cluster_id, self.cursor.taken[0])
        except (CompactedError, NewCopyNeeded):
            self.session = None
            if not self.sent:
                self.copy()


class World:
    def __init__(self, seed: int, change: Change = lambda _: None) -> None:
        self.chance = random.Random(seed)
        self.change = change
        self.primary = Primary(self.chance)
        self.machine = new_machine()
        self.index = 0
        self.reader = Reader(self)
        self.former: list[bytes] = []
        """What the leader before had under way: it may still come."""
        self.copies_count = 0

    def run(self) -> None:
        steps = [self.primary.write] * 20 + [self.advance] * 20 + [self.read] * 15
        steps += [self.land] * 30 + [self.elect, self.compact]
        for number in range(STEPS):
            self.chance.choice(steps)()
            if self.chance.random() < 0.004:
                self.primary.restore()
            if number % 5 == 0:
                self.check()
        self.settle()

    def advance(self) -> None:
        number = self.chance.randrange(MEMBERS)
        self.primary.advance(number, self.primary.applied[number] + self.chance.choice([1, 3, 20]))

    def read(self) -> None:
        self.reader.read()

    def compact(self) -> None:
        """Also just where the standby goes on."""
        self.primary.compact(self.machine.state.kv.revision + 1)

    def land(self) -> None:
        """The next command of one of the leaders is applied, or was lost."""
        is_former = bool(self.former) and self.chance.random() < 0.3
        queue = self.former if is_former else self.reader.sent
        if not queue:
            return
        command = queue.pop(0)
        if self.chance.random() < 0.05:
            self.reader.is_lost |= not is_former
        else:
            result = self.apply(command)
            self.reader.is_lost |= not is_former and not isinstance(result, tuple)

    def elect(self) -> None:
        self.former += self.reader.sent
        self.reader = Reader(self)

    def apply(self, data: bytes) -> object:
        command = decode(StandbyCommand, data[1:])
        self.copies_count += command.op == StandbyOp.COMPLETE
        if self.machine.state.standby.phase == Phase.FOLLOWING:
            self.change(command)
        self.index += 1
        log = (self.index, 1, [encode_standby(command)], False)
        self.machine.local.must_end_watches = False
        result = self.machine.apply(*log)[0]  # type: ignore[arg-type]
        if command.op == StandbyOp.COMPLETE and isinstance(result, tuple):
            leases = self.machine.state.lessor.leases.values()  # these snapshots list none
            assert all(lease.keys for lease in leases), "an old row brought its lease back"
        return result

    def check(self) -> None:
        """What can be read was true once, as a whole."""
        kv = self.machine.state.kv
        if self.machine.state.standby.phase != Phase.FOLLOWING or kv.revision == 1:
            return
        shown = state_at(kv, 0)
        histories = [machine.state.kv for machine in self.primary.histories]
        assert any(
            kv.revision <= history.revision and shown == state_at(history, kv.revision)
            for history in histories
        ), f"revision {kv.revision} never was like this"

    def hurry(self) -> None:
        """The primary compacts all that it has, more often than a copy is made."""
        primary, copies = self.primary, []
        for _ in range(24):
            copies.append(self.copies_count)
            primary.do(bytes((CommandKind.PUT,)) + encode(m.PutRequest(b"now")))
            primary.do(encode_compact(primary.reference.machine.state.kv.revision))
            for number in range(MEMBERS):
                primary.advance(number, len(primary.log))
            self.read()
            self.land()
        assert self.copies_count == copies[12], "one copy after the other"

    def settle(self) -> None:
        """Nothing fails any more."""
        self.chance.random = lambda: 1.0  # type: ignore[method-assign]
        primary, wanted = self.primary, self.primary.reference.machine.state.kv
        self.former.clear()
        self.hurry()
        for _ in range(40):
            for number in range(MEMBERS):
                primary.advance(number, len(primary.log))
            self.read()
            while self.reader.sent:
                self.land()
        compact = StandbyCommand(
            StandbyOp.ROWS,
            self.machine.state.standby.number,
            compact_revision=wanted.compact_revision,
        )
        self.apply(encode_standby(compact))
        assert self.machine.state.standby.phase == Phase.FOLLOWING
        assert self.machine.state.kv.revision == wanted.revision
        assert hash_of(self.machine.state.kv) == hash_of(wanted)


def test_a_standby_shows_what_was_true_and_ends_up_equal() -> None:
    copies = 0
    for seed in sorted({*range(SEEDS), *list_seeds(SEEDS)}):
        world = World(seed)
        world.run()
        copies += world.copies_count
    assert copies > SEEDS, "some were copied anew"


def forget_what_rows_follow_on(command: StandbyCommand) -> None:
    command.after = 0


def split_anywhere(rows: list[session.Row]) -> list[list[session.Row]]:
    return [[row] for row in rows]


def is_found(change: Change = lambda _: None) -> bool:
    for seed in range(MUTANT_SEEDS):
        try:
            World(seed, change).run()
        except AssertionError:
            return True
    return False


def test_a_lost_command_that_nobody_misses_is_found() -> None:
    assert is_found(forget_what_rows_follow_on)


def test_halves_of_revisions_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "split_revisions", split_anywhere)
    assert is_found()


def test_a_watch_that_begins_behind_what_is_here_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Deletions of the compacted revision are missed."""
    begin = FeedCursor.__init__
    monkeypatch.setattr(FeedCursor, "__init__", lambda made, revision: begin(made, revision + 1))
    assert is_found()


def test_going_on_after_a_restore_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def trust(self: ReplicationSession, position: ReplicaPosition, _: m.ResponseHeader) -> None:
        if position.state.phase != Phase.FOLLOWING:
            raise NewCopyNeeded
        self._state, self._endpoints, self._last_rows = position.state, "", ()
        self.revision = position.revision

    monkeypatch.setattr(ReplicationSession, "__init__", trust)
    assert is_found()
