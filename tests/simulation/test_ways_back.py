"""A member's state is the same in whichever way it comes back, and reads are those of a plain model.

Random entries of every kind are applied by a member with real files, whose limits are drawn from the
seed, most of them tiny. Between two entries it is killed and started, saved and restored, copied to a
member that joins or lags, and followed by a standby, which is killed as well. Followers of both get
snapshots while they run. All are defragmented, and their disks fill. Planted bugs must be found.
"""

from __future__ import annotations

import random
import shutil
from collections import defaultdict
from operator import attrgetter
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire.changes.rows import Row, decode_rows, encode_rows, key_of
from etcdwire.own_services.standby import ChangesRequest, ChangesResponse
from etcdwire.protobuf import decode, encode
from raftkv.api.access import Caller
from raftkv.auth.state import ROOT, AuthState
from raftkv.backend.environment import Environment
from raftkv.backend.errors import StorageError
from raftkv.lease.clock import LeaseClock
from raftkv.lease.lessor import Lessor
from raftkv.replica.codecs.commands import CommandKind, encode_grant, encode_lease_expire
from raftkv.replica.leases import Leases
from raftkv.replica.state import standby_commands
from raftkv.replica.state.machine import Machine
from raftkv.replica.state.standby import (
    FollowedLease,
    Phase,
    StandbyCommand,
    StandbyOp,
    encode_standby,
)
from raftkv.replication.full_copy import Copy
from raftkv.replication.session import split_revisions
from raftkv.server.disks.directory.data_dir import StoreView, load_machine
from raftkv.snapshot import etcd_form
from raftkv.snapshot.between_members import unpack_file
from raftkv.snapshot.export import export_file
from raftkv.snapshot.restore import import_file
from raftkv.store import limits, range_cache
from raftkv.store.mvcc import SUB_BITS, KeyValueStore, main_revision
from raftkv.values import Index, Term
from tests.kit.entries import Entries, hash_of, whole_state_of
from tests.kit.one_member import OneMember
from tests.kit.shrunken_limits import shrunken_limits
from tests.kit.stored_member import Entry, StoredMember, load_files
from tests.kit.sweeps import SWEEP, list_seeds
from tests.kit.ways_back import SPOOLS

SEEDS = 10 * SWEEP
MUTANT_SEEDS = 100
STEPS = 150
KEYS = [b"%c%02d" % (letter, number) for letter in b"abc" for number in range(12)]
KEYS += [b"\x01" * 129, b"x" * 200, b"\0", b"\xff\xff"]


SORTED_BY = {
    m.SortTarget.KEY: "key",
    m.SortTarget.VERSION: "version",
    m.SortTarget.CREATE: "create_revision",
    m.SortTarget.MOD: "mod_revision",
    m.SortTarget.VALUE: "value",
}


class Model:
    """Every change there was, and what can be read of them without any index."""

    def __init__(self) -> None:
        self.changes: dict[bytes, list[tuple[int, bytes]]] = defaultdict(list)
        self.next_row = 0

    def follow(self, kv: KeyValueStore) -> None:
        for row_id, row in kv.rows.scan(self.next_row):
            self.changes[key_of(row)].append((row_id, row))
            self.next_row = row_id + 1

    def answer(self, request: m.RangeRequest) -> tuple[list[m.KeyValue], int, bool]:
        """(keys, how many there are, whether some were left out)."""
        found = []
        for key in sorted(self.changes):
            is_asked = key == request.key if not request.range_end else key >= request.key
            if not is_asked or (
                request.range_end not in (b"", b"\0") and key >= request.range_end
            ):
                continue
            until = request.revision or 1 << 60
            seen = [one for one in self.changes[key] if main_revision(one[0]) <= until]
            if seen and not seen[-1][0] & 1:
                found.append(decode(m.KeyValue, seen[-1][1]))
        count = len(found)
        found = [kv for kv in found if kv.mod_revision >= request.min_mod_revision]
        if request.sort_target or request.sort_order:
            found.sort(
                key=attrgetter(SORTED_BY[request.sort_target]),
                reverse=request.sort_order == m.SortOrder.DESCEND,
            )
        shown = found[: request.limit or None]
        if request.count_only:
            return [], count, False
        if request.keys_only:
            for kv in shown:
                kv.value = b""
        return shown, count, len(shown) < len(found)


class World:
    def __init__(self, seed: int, directory: Path) -> None:
        self.chance = random.Random(seed)
        self.directory = directory
        self.member = StoredMember(directory / "member")
        self.entries = Entries(self.chance, keys=KEYS)
        self.log: list[Entry] = []
        self.term = Term(1)
        self.model = Model()
        self.host = OneMember()
        self.standby = StoredMember(directory / "standby")
        self.standby_log: list[Entry] = []
        self.laggard: tuple[Machine, int] | None = None
        self.pairs = [
            (self.member, StoredMember(directory / "follower"), self.log),
            (self.standby, StoredMember(directory / "standby-follower"), self.standby_log),
        ]
        """Leader, follower and log of both clusters."""
        self.members = [member for *both, _ in self.pairs for member in both]
        self.asked = [self.new_question() for _ in range(4)]

    def run(self) -> None:
        ways = [self.restart, self.restore, self.join, self.follow, self.restart_standby]
        ways += [self.install, self.defragment]
        steps = [*([self.write] * 20), *([self.read] * 15), *([self.wait] * 5), *ways]
        steps += [self.write_many, self.write_many, self.read_around, self.lead]
        steps += [self.lag, self.lag, self.copy_on, self.copy_on, self.fill_disk, self.free_disks]
        try:
            for _ in range(STEPS):
                self.chance.choice(steps)()
            for way in (*ways, self.lead, self.restart):
                way()
            self.free_disks()
            for member in self.members:
                for _ in range(3):  # a copy may take over meanwhile
                    member.run(1)
                assert not (member.directory / "store.old").exists(), (
                    "former files keep their room"
                )
        finally:
            for member in self.members:
                member.close()

    # --- changes ----------------------------------------------------------------------------

    def apply(self, commands: list[bytes]) -> None:
        entry = (Index(len(self.log) + 1), self.term, commands)
        self.log.append(entry)
        self.member.apply(entry)
        self.model.follow(self.member.machine.state.kv)

    def write(self) -> None:
        self.term = Term(self.term + (self.chance.random() < 0.02))
        self.apply(self.entries.next(self.member.machine, self.term))

    def write_many(self) -> None:
        """As many changes as some ring or block holds, or all keys in one revision."""
        for _ in range(self.chance.choice([1, 10, 40])):
            self.write()

    def wait(self) -> None:
        self.run_for_a_while(self.member, [0.02, 0.2, 2.0])

    def run_for_a_while(self, member: StoredMember, seconds: list[float]) -> None:
        """Its disk may be behind, and its loop may not have heard of the last commit."""
        member.run(
            self.chance.choice(seconds),
            batches_left=self.chance.choice([0, 0, 0, 1, 2, 5]),
            is_report_late=self.chance.random() < 0.2,
        )

    def lead(self) -> None:
        """Whatever a former leader began to end is ended by the next one."""
        machine = self.member.machine
        if self.chance.random() < 0.5 and 5 not in machine.state.lessor.leases:
            puts = [m.RequestOp(request_put=m.PutRequest(key, b"v", 5)) for key in KEYS]
            txn = bytes((CommandKind.TXN,)) + encode(m.TxnRequest(success=puts))
            self.apply([encode_grant(5, 60), txn, encode_lease_expire(self.term, [5])])
        ending = {i for i, lease in machine.state.lessor.leases.items() if lease.is_ending}
        self.term = Term(self.term + 1)
        leases = Leases(lambda: machine.state.lessor, 1000, 1)
        leases.lead(self.term)
        for tick in range(1, 300):
            for command in leases.tick(tick * 100):
                if command[0] == CommandKind.LEASE_EXPIRE:
                    self.apply([command])
        assert not ending & machine.state.lessor.leases.keys(), "what was expired lives on"

    # --- reads ------------------------------------------------------------------------------

    def new_question(self) -> m.RangeRequest:
        chance = self.chance
        key, end = chance.choice([(b"a", b"b"), (b"\0", b"\0"), (b"b05", b"c"), (b"a00", b"a06"),
                                  (b"c", b"\0"), (chance.choice(KEYS), b"")])  # fmt: skip
        request = m.RangeRequest(key, end, limit=chance.choice([0, 0, 0, 3]))
        if chance.random() < 0.3:
            request.sort_target = chance.choice(list(m.SortTarget))
            request.sort_order = chance.choice(list(m.SortOrder))
        if chance.random() < 0.1:
            request.min_mod_revision = self.member.machine.state.kv.revision - 5
        request.keys_only = chance.random() < 0.1
        request.count_only = chance.random() < 0.1
        return request

    def read(self) -> None:
        """One that was asked before, or another one; now or in the past."""
        chance, kv = self.chance, self.member.machine.state.kv
        self.host.use_machine(self.member.machine)
        if chance.random() < 0.3:
            self.asked[chance.randrange(len(self.asked))] = self.new_question()
        request = chance.choice(self.asked)
        past = chance.randrange(max(kv.compact_revision, 1), kv.revision + 1)
        request.revision = chance.choice([0, 0, 0, past])
        self.ask(request)

    def read_around(self) -> None:
        """What is asked again right after many keys have gone."""
        self.host.use_machine(self.member.machine)
        request = m.RangeRequest(*self.chance.choice([(b"a", b"b"), (b"a05", b"b05")]))
        self.ask(request)
        delete = m.DeleteRangeRequest(self.chance.choice(KEYS[:12]), b"\0")
        self.apply([bytes((CommandKind.DELETE_RANGE,)) + encode(delete)])
        self.ask(request)

    def ask(self, request: m.RangeRequest) -> None:
        answer = self.host.call("Range", request, Caller("", ROOT))
        while self.host.later:
            self.host.run_later()
        assert answer.error is None, answer.error
        assert answer.body is not None
        found = decode(m.RangeResponse, answer.body)
        assert (found.kvs, found.count, found.more) == self.model.answer(request), request

    # --- ways back --------------------------------------------------------------------------

    def check(self, machine: Machine, way: str) -> None:
        assert whole_state_of(machine) == whole_state_of(self.member.machine), way

    def restart(self) -> None:
        before = whole_state_of(self.member.machine)
        self.member.restart(self.log)
        assert whole_state_of(self.member.machine) == before, "restart"

    def restore(self) -> None:
        """``snapshot save``, then ``snapshot restore``."""
        place = self.directory / "restored"
        shutil.rmtree(place, ignore_errors=True)
        environment = Environment(place)
        import_file(self.save(), environment)
        environment.commit()
        machine, _, _, _ = load_machine(StoreView(environment.view()))
        assert kept_by_snapshots(machine) == kept_by_snapshots(self.member.machine), "restore"
        environment.close()

    def save(self) -> Path:
        store = self.member.copy_files(self.directory / "copy")
        file = self.directory / "snapshot"
        file.unlink(missing_ok=True)
        export_file(store, file)
        return file

    def join(self) -> None:
        """A snapshot between members; who lags goes on from it, and applies what comes after."""
        if self.laggard is not None:
            machine, applied = self.laggard
            for entry in self.log[applied:]:
                machine.apply(*entry, False)
            self.check(machine, "entries behind a snapshot")
        store = self.member.copy_files(self.directory / "copy")
        file = self.directory / "spool"
        file.unlink(missing_ok=True)
        SPOOLS[len(self.log) % 2](store, file)
        unpacked = self.directory / f"unpacked-{len(self.log)}"
        unpack_file(file, unpacked)
        machine, applied = load_files(unpacked)
        self.check(machine, "join")
        self.laggard = machine, applied

    def lag(self) -> None:
        """Followers apply some of what they have not, or are killed."""
        for _, follower, log in self.pairs:
            self.follow_log(follower, log[follower.applied :][: self.chance.choice([1, 20, 100])])
            if self.chance.random() < 0.2:
                follower.restart(log[: follower.applied])
            self.run_for_a_while(follower, [0, 0.02, 0.5])

    def follow_log(self, follower: StoredMember, entries: list[Entry]) -> None:
        for entry in entries:
            follower.apply(entry, is_answered=False)

    def install(self) -> None:
        """A follower gets a snapshot while it writes or copies its files, and goes on from it."""
        leader, follower, log = self.chance.choice(self.pairs)
        if follower.applied < len(log):
            file = self.directory / "spool"
            file.unlink(missing_ok=True)
            SPOOLS[len(log) % 2](leader.copy_files(self.directory / "copy"), file)
            unpack_file(file, follower.directory / "store.next")
            follower.install(follower.directory / "store.next")
            assert whole_state_of(follower.machine) == whole_state_of(leader.machine), "install"
        self.write()
        self.lag()
        self.follow_log(follower, log[follower.applied :])
        assert whole_state_of(follower.machine) == whole_state_of(leader.machine), "after install"

    def defragment(self) -> None:
        """Begin to copy the files of a member; the copy goes on between other steps."""
        member = self.chance.choice(self.members)
        member.thread.is_copy_refused = self.chance.random() < 0.3
        member.flushing.defragment(lambda _: None)
        self.copy_on()

    def copy_on(self) -> None:
        for member in self.members:
            member.write(self.chance.choice([1, 5, 20, 1000]))

    def fill_disk(self) -> None:
        self.chance.choice(self.members).thread.is_disk_full = True

    def free_disks(self) -> None:
        for member in self.members:
            member.thread.is_disk_full = False

    def follow(self) -> None:
        """A standby is copied, or learns what came since."""
        ours, theirs = self.member.machine.state, self.standby.machine.state
        is_new = theirs.standby.phase != Phase.FOLLOWING or self.chance.random() < 0.1
        if is_new or ours.kv.compact_revision > theirs.kv.revision:
            begin = StandbyCommand(StandbyOp.BEGIN, source_id=1)
            if theirs.standby.phase == Phase.PRIMARY and theirs.kv.revision > 1:
                raise AssertionError("the standby was never promoted")
            self.apply_to_standby(encode_standby(begin))
            copy = Copy(theirs.standby.number, 1, self.apply_to_standby)
            import_file(self.save(), copy)
            copy.complete()
        number = theirs.standby.number
        while theirs.kv.revision < ours.kv.revision:
            for piece in split_revisions(self.changes_from(theirs.kv.revision + 1)):
                rows = StandbyCommand(
                    StandbyOp.ROWS, number, after=theirs.kv.revision, rows=encode_rows(piece)
                )
                self.apply_to_standby(encode_standby(rows))
        rest = StandbyCommand(StandbyOp.ROWS, number, compact_revision=ours.kv.compact_revision)
        granted = {i: lease.granted_s for i, lease in ours.lessor.leases.items()}
        rest.leases = [FollowedLease(*pair) for pair in granted.items()]
        rest.ended = sorted(theirs.lessor.leases.keys() - granted.keys())
        rest.users = [m.KeyValue(key, value=row) for key, row in ours.auth.rows()]
        self.apply_to_standby(encode_standby(rest))
        self.check_standby()

    def changes_from(self, revision: int) -> list[Row]:
        """What a primary answers to its standby."""
        self.host.use_machine(self.member.machine)
        answer = self.host.call("Changes", ChangesRequest(revision), Caller("", ROOT))
        while self.host.later:
            self.host.run_later()
        assert answer.body is not None, answer.error
        return list(decode_rows(decode(ChangesResponse, answer.body).rows))

    def apply_to_standby(self, command: bytes) -> None:
        entry = (Index(len(self.standby_log) + 1), Term(1), [command])
        self.standby_log.append(entry)
        (result,) = self.standby.apply(entry)
        assert isinstance(result, tuple), result
        self.standby.machine.local.must_end_watches = False
        if self.chance.random() < 0.3:
            self.run_for_a_while(self.standby, [0.02, 0.5])
        if (
            self.chance.random() < 0.1
            and self.standby.machine.state.standby.phase == Phase.COPYING
        ):
            self.save_incomplete()

    def save_incomplete(self) -> None:
        """A backup of half a copy would pass for a whole one."""
        store, file = self.standby.copy_files(self.directory / "half"), self.directory / "none"
        with pytest.raises(StorageError, match="being filled"):
            export_file(store, file)
        assert not file.exists()

    def check_standby(self) -> None:
        ours, theirs = self.member.machine.state, self.standby.machine.state
        assert hash_of(theirs.kv) == hash_of(ours.kv), "standby"
        assert dict(theirs.auth.rows()) == dict(ours.auth.rows())
        assert theirs.lessor.leases.keys() == ours.lessor.leases.keys()

    def restart_standby(self) -> None:
        before = whole_state_of(self.standby.machine)
        self.standby.restart(self.standby_log)
        assert whole_state_of(self.standby.machine) == before, "restart of a standby"


def kept_by_snapshots(machine: Machine) -> dict[str, object]:
    """Not alarms, how much is left of a lease that ends, and what only we note of users."""
    state = whole_state_of(machine)
    state["users"] = etcd_form.export_auth(machine.state.auth)
    leases = machine.state.lessor.leases.values()
    state["leases"] = sorted((one.lease_id, one.granted_s, sorted(one.keys)) for one in leases)
    return {
        name: state[name]
        for name in state
        if name not in ("chain", "alarms", "standby", "v2 events")
    }


def run(seed: int, directory: Path) -> None:
    directory.mkdir()
    with shrunken_limits(random.Random(seed)):
        World(seed, directory).run()
    shutil.rmtree(directory)


@pytest.mark.parametrize("first", list_seeds(SEEDS, 10))
def test_each_way_leads_to_the_same_state(tmp_path: Path, first: int) -> None:
    for seed in range(first, first + 10):
        run(seed, tmp_path / str(seed))


def _trust_half_a_revision(
    self: KeyValueStore, revision: int, key: bytes, range_end: bytes
) -> bool:
    recent = self.recent
    if revision < self.revision and (not recent or recent[0][0] > revision + 1):
        return False
    changed = [name for changed_at, name in recent if changed_at > revision]
    return not any(name >= key and (range_end == b"\0" or name < range_end) for name in changed)


def _count_round(self: KeyValueStore, _: int) -> range:
    """As if the place within a revision had no end."""
    place, self._sub = self._sub % limits.CHANGES_PER_REVISION, self._sub + 1
    row_id = (self.revision + 1) << (SUB_BITS + 1) | place << 1 | 1
    return range(row_id, row_id + 1)


def _replace_users(machine: Machine, rows: list[tuple[bytes, bytes]]) -> None:
    before = dict(machine.state.auth.rows())
    if before != dict(rows):
        machine.state.auth = AuthState.load(rows)
        machine.state.auth.writes = {**dict.fromkeys(before), **dict(rows)}


def _start(self: LeaseClock, lessor: Lessor, extra_ms: int) -> None:
    for lease in lessor.leases.values():
        self._known[lease.lease_id] = lease
        self._give(lease.lease_id, lease.remaining_s * 1000 + extra_ms)
    lessor.changed.clear()


def _key_alone(row: bytes) -> bytes:
    key = key_of(row)
    return row[: row.index(key, 2) + len(key)]


_MUTANTS: dict[str, tuple[int, object, str, object]] = {
    "kept answers trust half a revision": (
        20476, range_cache, "_is_unchanged_since", _trust_half_a_revision,
    ),
    "a revision has more changes than it can count": (
        0, KeyValueStore, "_new_deletion_ids", _count_round,
    ),
    "users that were deleted come back": (4, standby_commands, "_replace_users", _replace_users),
    "a lease that was ending lives on": (0, LeaseClock, "start", _start),
    "a key is looked for in its own length": (0, etcd_form, "_key_alone", _key_alone),
}  # fmt: skip
"""With the seed that finds it, which is tried first."""


@pytest.mark.parametrize("mutant", _MUTANTS)
def test_a_planted_bug_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mutant: str
) -> None:
    known, *planted = _MUTANTS[mutant]
    monkeypatch.setattr(*planted)
    for number, seed in enumerate((known, *range(MUTANT_SEEDS))):
        try:
            run(seed, tmp_path / str(number))
        except (AssertionError, StorageError):
            return
    pytest.fail("the planted bug was not found")
