"""Two standbys of one primary, and promotions that end at any step.

The primary is raftkvd or etcd, which differ in how they stop writing. Between any two calls of a
switch clients write, standbys follow, the other standby tries the same, or the member that leads the
switch dies, or is replaced and goes on all the same. Any of them may pause while others go on. A member
of the primary is cut off, and answers what needs no quorum. An old etcd withholds deletions.
The primary may be far away or behind etcd's proxy, and a standby's disk may fill at any time.
Whatever happens: what was acknowledged is in the cluster that takes writes, there is one in the end,
and a standby that cannot be up to date any more says so. Planted bugs must be found.
"""

from __future__ import annotations

import os
import random
import re
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cache, partial
from itertools import count, cycle, product, takewhile
from pathlib import Path
from types import SimpleNamespace
from typing import Any, TypeVar, cast

import pytest

from etcdwire import messages as m
from etcdwire.changes.rows import key_of, origin_of
from etcdwire.errors import ApiError, Code
from etcdwire.messages_auth import AuthRoleAddRequest, HeaderOnly
from etcdwire.own_services.standby import SERVICE, StandbyStatusResponse, is_stop_mark
from etcdwire.protobuf import Message, decode
from kvclient import Client, KvClientError, RequestError, Unavailable
from kvclient.archive.phases import read_part
from kvclient.methods.applied_index import TEMPORARY_ROLE
from raftkv.api.host import Waiter
from raftkv.lease.lessor import UNKNOWN_TTL_S
from raftkv.replica.effects import Rejected, Rejection
from raftkv.replica.state.standby import VOID, Phase, StandbyCommand, StandbyOp, encode_standby
from raftkv.server.following import calls, comparison, etcd_stop, lookout, switch
from raftkv.server.following.comparison import Comparison
from raftkv.server.following.course import Course, Standing
from raftkv.server.following.lookout import Lookout
from raftkv.server.following.part import HAND_OVER_S, Following
from raftkv.server.following.proposals import (
    DISK_FULL,
    NotAppliedError,
    Proposals,
    confirm_leadership,
    list_client_urls,
)
from raftkv.server.following.room import Room
from raftkv.server.following.source import TIMEOUT_S, Source
from raftkv.server.following.status import Progress
from raftkv.server.following.switch import Switch
from raftkv.server.settings.following import FollowSettings
from raftkv.values import MemberId, Term
from tests.simulation.promotions.cluster import Cluster

SEEDS = 2000 if os.environ.get("RAFTKV_LONG") else 150
MUTANT_SEEDS = 300
RIVAL = etcd_stop.make_mark(4, ["http://c"], 0)
ROOMS = (Room(), Room(), Room(("m2",)), Room(("m2", "m3"), has_quorum=False))
STEPS = 40
CALLS_MAX = 2000
"""Of one switch."""
DEPTH_MAX = 2
"""So many things happen within each other; without a limit some seeds never end."""
R = TypeVar("R", bound=Message)


class KilledError(BaseException):
    """The process of a standby's leader ended."""


class StaleMember(Cluster):
    """Of the primary: it has a part of the log, and reaches no quorum."""

    def __init__(self, primary: Cluster, chance: random.Random) -> None:
        super().__init__(primary.cluster_id, chance)
        self.member_id = MemberId(7)
        self.headers = type(self.headers)(self.cluster_id, self.member_id)
        self.is_old_etcd = primary.is_old_etcd
        self._primary = primary
        self._reads_alone = False

    def catch_up(self) -> None:
        for command in self._primary.log[len(self.log) :]:
            self.apply(command)

    def answer(
        self, path: bytes, request: Message, response: type[R], *, is_etcd: bool
    ) -> R | None:
        """None where the client has to go on to another member."""
        self._reads_alone = is_etcd and path.endswith(b"/LeaseLeases")
        try:
            return self.ask(path, request, response)
        except Unavailable:
            return None

    def read(self, waiter: Waiter) -> None:
        if not self._reads_alone:
            raise Unavailable("no leader")
        waiter.ready()

    def propose(self, command: bytes, waiter: Waiter) -> None:
        raise Unavailable("no leader")


class Task(threading.Thread):
    """What stops between two calls for as long as others go on: only one thread runs at a time."""

    def __init__(self, world: World, run: Callable[[], None]) -> None:
        super().__init__(daemon=True)
        self._world = world
        self._run = run
        self._turn = threading.Semaphore(0)
        self._back = threading.Semaphore(0)
        self._error: BaseException | None = None
        self.start()

    def run(self) -> None:
        self._turn.acquire()
        try:
            self._run()
        except BaseException as error:  # noqa: BLE001 - raised where it was resumed
            self._error = error
        self._back.release()

    def resume(self) -> None:
        """Run until it pauses or ends."""
        world = self._world
        before, world.task = (world.task, world.depth), self
        self._turn.release()
        self._back.acquire()
        world.task, world.depth = before
        if self._error is not None:
            raise self._error

    def pause(self) -> None:
        self._world.paused.append(self)
        self._back.release()
        self._turn.acquire()


class Leader:
    """A member that leads a cluster, until another one does."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.leader_id = cluster.member_id

    def __getattr__(self, name: str) -> Any:
        return getattr(self._cluster, name)

    def propose(self, command: bytes, waiter: Waiter) -> None:
        if self.leader_id == self._cluster.member_id:
            self._cluster.propose(command, waiter)
        else:
            waiter.rejected(Rejected((), Rejection.LEADER_CHANGED))


class Turn:
    """``Progress.turn`` without threads: who would have to wait tries again later."""

    is_taken = False

    def __enter__(self) -> None:
        if self.is_taken:
            raise NotAppliedError("another thread asks the primary")
        self.is_taken = True

    def __exit__(self, *_: object) -> None:
        self.is_taken = False


class PrimaryClient(Client):
    """Calls of one standby, between any two of which something else happens."""

    def __init__(self, world: World, standby: Standby) -> None:
        super().__init__("http://p")
        self.world = world
        self.standby = standby
        self.switching: Progress | None = None
        """That of the switch whose calls these are."""
        self.turn = standby.progress.turn
        self.calls_count = 0
        self.has_begun_stop = False

    def call(self, path: bytes, request: Message, response: type[R], **how: Any) -> R:
        world = self.world
        is_brought = path.startswith((b"/etcdserverpb.Lease/", b"/etcdserverpb.Auth/"))
        is_brought &= world.primary.machine.standby.phase != Phase.RETIRED  # asked for its header
        is_brought &= not path.endswith((b"/RoleAdd", b"/RoleDelete"))  # these ask for nothing
        assert cast(Turn, self.turn).is_taken or not is_brought, "older answers may replace it"
        assert not world.has_lone_guard(), "a member that restarts would miss writes"
        if self.switching:
            self.check_switch(self.switching)
        world.now_s += world.round_trip_s
        if path.endswith(b"/HashKV") or (
            isinstance(request, m.RangeRequest) and request.limit > 1
        ):
            self.await_rows(how.get("timeout_s") or TIMEOUT_S, 1 if how.get("endpoint") else 3)
        world.happen(self.standby)
        if (world.is_etcd or self.standby is world.proxied) and path.startswith(SERVICE):
            raise RequestError(Code.UNIMPLEMENTED, "unknown service")
        rivalry = 0.2 if path.endswith((b"/Alarm", b"/HandOver")) else 0
        world.pause(rivalry)
        world.primary = next(world.answering, world.primary)
        answer = world.ask_any_member(path, request, response)
        world.pause(rivalry)
        world.happen(self.standby)
        if not world.is_quiet and world.chance.random() < 0.003:
            raise Unavailable("the connection broke before the answer", is_ambiguous=True)
        return answer

    def await_rows(self, timeout_s: float, endpoints_count: int) -> None:
        """The endpoints that may be asked share the time."""
        if self.world.reading_s > timeout_s / endpoints_count:
            self.world.now_s += timeout_s
            raise Unavailable("no answer in time")
        self.world.now_s += self.world.reading_s

    def check_switch(self, progress: Progress) -> None:
        self.calls_count += 1
        assert self.calls_count < CALLS_MAX, "it never ends"
        assert progress.is_promoting, "the status hides that it may take over"
        if progress.is_switching and not self.has_begun_stop:
            self.has_begun_stop = True
            assert not self.standby.room.full, "a member would refuse writes"
            assert not progress.is_doubted, "it stops a primary that may have another history"
            progress.is_doubted = self.world.has_break(0.5)
        elif not self.has_begun_stop:
            progress.is_doubted |= self.world.has_break(0.05)

    def dial(self, timeout_s: float | None = None) -> Any:
        """For the ends of alarms, which are sent together."""

        def unary_many(path: bytes, bodies: Sequence[bytes], *_: object) -> list[bytes]:
            world = self.world
            world.happen(self.standby)
            world.pause(0.2)
            for body in bodies:
                world.primary.ask(path, decode(m.AlarmRequest, body), m.AlarmResponse)
            world.happen(self.standby)
            return [b""]

        return SimpleNamespace(unary_many=unary_many, close=lambda: None)


class PrimarySource(Source):
    """Without a socket."""

    def __init__(self, client: PrimaryClient) -> None:
        self.client = client

    def pin(self, seen: m.ResponseHeader) -> Source:
        return self

    def find_compacted(self, known: int) -> int:
        return max(known, cast(PrimaryClient, self.client).world.compacted)

    def list_leases(self, read: m.ResponseHeader) -> list[int]:
        world = cast(PrimaryClient, self.client).world
        before = dict(world.primary.machine.lessor.leases)
        listed, after = super().list_leases(read), world.primary.machine.lessor.leases
        lasting = {lease_id for lease_id in before if after.get(lease_id) is before[lease_id]}
        assert lasting.issubset(listed), "the standby would end a lease that lives"
        return listed

    def save_snapshot(self, path: Path, is_over: Callable[[], bool]) -> None:
        """See ``World.read_users``."""

    def read_lease_times(self, lease_ids: Sequence[int]) -> dict[int, int]:
        found = {lease_id: self.client.lease_time_to_live(lease_id) for lease_id in lease_ids}
        return {lease_id: left.granted_s for lease_id, left in found.items() if left is not None}


class Standby:
    """A cluster that follows the primary, and the member that leads it."""

    def __init__(self, world: World, number: int, name: str) -> None:
        self.world = world
        self.cluster = Cluster(number, world.chance, name)
        self.leader = Leader(self.cluster)
        self.switching: Leader | None = None
        self.room = Room()
        self.copy()

    def copy(self) -> None:
        self.apply(StandbyCommand(StandbyOp.BEGIN, other="http://p"))
        copied = self.cluster.machine.standby.number
        source_id = self.world.primary.cluster_id
        self.apply(StandbyCommand(StandbyOp.COMPLETE, copied, source_id=source_id, revision=1))
        self.start()
        self.follow()

    def apply(self, command: StandbyCommand) -> None:
        assert isinstance(self.cluster.apply(encode_standby(command)), tuple)

    @property
    def phase(self) -> int:
        return self.cluster.machine.standby.phase

    def start(self) -> None:
        """Another member leads from now on; the former one may not know it yet."""
        self.leader.leader_id = MemberId(99)
        self.leader = Leader(self.cluster)
        self.begin()

    def begin(self) -> None:
        self.progress = Progress(self.world.now_s)
        self.progress.turn = cast(Any, Turn())
        self.progress.is_doubted = True
        self.lookout = self.new_lookout()

    def regain(self) -> None:
        """The same member leads again, after another one that did nothing."""
        self.cluster.term = Term(self.cluster.term + 1)
        self.lookout.stop()  # a look that has begun goes on
        self.begin()

    def new_lookout(self) -> Lookout:
        made = Lookout(cast(Any, self.leader), SETTINGS, Path("unused"), self.progress)
        made.source = PrimarySource(PrimaryClient(self.world, self))
        return made

    def follow(self, withheld: bytes | None = None) -> None:
        """Take over all that the primary has, but for the deletion of one key."""
        kv, theirs = self.cluster.machine.kv, self.world.primary.machine.kv
        if not self.room.has_quorum:
            return
        if self.phase == Phase.FOLLOWING and self.progress.differences:
            self.copy()
        elif self.phase == Phase.FOLLOWING:
            header = m.ResponseHeader(self.world.primary.cluster_id, revision=theirs.revision)
            course = Course(Standing(self.cluster.machine.standby, kv.revision), header)
            rows = list(theirs.history(course.start_revision))
            rows = [row for row in rows if not (row[0] & 1 and key_of(row[1]) == withheld)]
            for command in course.take(self.world.primary.cluster_id, rows):
                assert isinstance(self.cluster.apply(command), tuple)
            self.progress.compared_at_s = 0.0
            lasting = 0.95 if self.progress.is_switching else 0.7
            self.progress.is_doubted &= (
                not self.world.is_quiet and self.world.chance.random() < lasting
            )

    def look(self) -> None:
        """What the lookout's thread does every second."""
        if self.phase in (Phase.COPYING, Phase.FOLLOWING):
            self.guard(self.lookout.look)
            if self.progress.retirement and not (self.world.is_etcd or self.world.proxied):
                assert self.world.primary.machine.standby.phase == Phase.RETIRED, "wrong advice"

    def promote(self, *, is_rehearsal: bool = False) -> None:
        if self.phase == Phase.FOLLOWING and self.switching is not self.leader:
            leader = self.switching = self.leader
            has_retired = self.world.primary.machine.standby.phase == Phase.RETIRED
            hear = partial(self.hear, None if has_retired else self.progress)
            looking = self.new_lookout()
            if not is_rehearsal:
                cast(PrimaryClient, looking.source.client).switching = self.progress
            made = Switch(
                cast(Any, leader),
                looking,
                self.progress,
                hear,
                ask_room=lambda: self.room,
                is_rehearsal=is_rehearsal,
            )
            self.guard(made.run)
            if self.switching is leader:
                self.switching = None

    def hear(self, progress: Progress | None, result: ApiError | float) -> None:
        """What is said of a promotion is true, unless another member went on with it."""
        assert isinstance(result, float) or "AssertionError" not in result.message, result
        assert VOID.message not in str(result), "that tells an operator nothing"
        assert progress is None or not progress.is_promoting
        if isinstance(result, ApiError) and result.code == Code.UNAVAILABLE:
            assert "may still take over" in result.message, result.message
            is_stopped = not self.world.takes_writes(self.world.primary)
            assert is_stopped or "the primary has stopped" not in result.message, result.message
        if isinstance(result, ApiError) and self.phase == Phase.PRIMARY:
            assert "took over already" in result.message, result.message
        if isinstance(result, float):
            assert self.phase == Phase.PRIMARY
            is_doubted = result > 0 and progress is not None and progress.is_doubted
            assert not is_doubted, "the primary may have had another history"
            primary = self.world.primary
            if not self.world.is_etcd and primary.machine.standby.phase == Phase.PRIMARY:
                assert not primary.has_late_expiry, "the old primary's revision runs on"
        elif self.progress is progress and "not promoted" in result.message:
            theirs, ours = self.world.primary.machine.standby, self.cluster.machine.standby
            assert (theirs.phase, theirs.number) != (Phase.RETIRED, ours.hand_over), result.message

    def guard(self, run: Callable[[], None]) -> None:
        try:
            run()
        except (KvClientError, NotAppliedError):
            pass
        except KilledError:
            self.start()  # if it was replaced before, its successor dies as well


def count_versions(cluster: Cluster) -> dict[bytes, int]:
    """Of each key, by its rows, as a member of an earlier release does: a missing deletion shows."""
    versions: dict[bytes, int] = {}
    for row_id, row in cluster.machine.kv.rows_from(0):
        former = versions.pop(key_of(row), None)
        if not row_id & 1:
            versions[key_of(row)] = origin_of(row)[1] if former is None else former + 1
    return versions


class World:
    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.now_s = 1000.0
        self.is_etcd = self.chance.random() < 0.5
        self.primary = Cluster(1, self.chance)
        self.primary.is_old_etcd = self.is_etcd and seed % 2 == 0
        self.compacted = 0
        """What the primary says; it keeps its history, of which copies are made here."""
        self.had_rival = False
        self.answering: Iterator[Cluster] = iter(())
        """Who is at the primary's address for each of the next calls; the last one stays."""
        self.part = Following(cast(Any, self.primary), lambda: self.now_s)
        other = self.chance.choice([2, 3])  # founded with the default peer URL, both have one ID
        self.is_quiet = False
        self.standbys = [
            Standby(self, 2, "a"),
            Standby(self, other, "a" if seed % 3 == 2 else "b"),
        ]
        """Started with the same flags, both have one URL as well."""
        self.proxied = self.standbys[1] if not self.is_etcd and seed % 4 == 3 else None
        """It reaches a raftkvd through etcd's proxy, and so takes it for an etcd."""
        self.expected: dict[bytes, bytes] = {}
        """What all acknowledged writes make."""
        self.leases: dict[int, int] = {}
        """Seconds by lease that was granted."""
        self.roles: set[str] = set()
        self.count = 0
        self.depth = 0
        self.task: Task | None = None
        """The one that runs."""
        self.paused: list[Task] = []
        if self.chance.random() < 0.2:
            self.fill(self.standbys[0].cluster)
        self.disks_fill = seed % 5 == 4
        self.round_trip_s = 0.3 if seed % 7 == 6 else 0.0
        self.reading_s = 20.0 if seed % 14 == 13 else 0.0
        """How long a hash or a page of keys takes to arrive."""
        self.promotions = False
        self.stale = StaleMember(self.primary, self.chance)
        self.stale_share = self.chance.choice([0, 0.1, 0.4])
        """Of the calls, that a load balancer gives to that member."""

    def ask_any_member(self, path: bytes, request: Message, response: type[R]) -> R:
        answer = None
        if not self.is_quiet and self.chance.random() < self.stale_share:
            if self.chance.random() < 0.03:
                self.stale.catch_up()
            answer = self.stale.answer(path, request, response, is_etcd=self.is_etcd)
        return self.primary.ask(path, request, response) if answer is None else answer

    def read_users(self, _: Path) -> list[m.KeyValue]:
        """Those in a snapshot of any member. Few are fetched, so the stale one gets more of them."""
        is_stale = not self.is_quiet and self.chance.random() < 2 * self.stale_share
        member = self.stale if is_stale else self.primary
        return [m.KeyValue(key, value=row) for key, row in member.machine.auth.rows()]

    def retire_for(self, successor: Cluster) -> None:
        primary, url = self.primary, successor.client_url
        command = StandbyCommand(StandbyOp.HAND_OVER, other=url, source_id=successor.cluster_id)
        primary.apply(encode_standby(command))
        number, copied = primary.machine.standby.number, successor.machine.standby.number
        successor.apply(encode_standby(StandbyCommand(StandbyOp.ROWS, copied, hand_over=number)))
        command = StandbyCommand(StandbyOp.RETIRE, number)
        primary.apply(encode_standby(command))

    def takes_writes(self, cluster: Cluster) -> bool:
        machine = cluster.machine
        return machine.standby.phase == Phase.PRIMARY and not machine.alarms.active

    def fill(self, cluster: Cluster) -> None:
        """It reaches its quota, and nobody makes room."""
        cluster.set_alarm(m.AlarmAction.ACTIVATE, cluster.member_id, m.AlarmType.NOSPACE)

    def clusters(self) -> Iterator[Cluster]:
        yield self.primary
        yield from (standby.cluster for standby in self.standbys)

    def run(self) -> None:
        if not self.is_etcd and self.chance.random() < 0.5:  # the stale member missed the way back
            self.retire_for(self.chance.choice(self.standbys).cluster)
            self.stale.catch_up()
            self.primary.apply(encode_standby(StandbyCommand(StandbyOp.PROMOTE, is_forced=True)))
        for _ in range(STEPS):
            self.write()
            self.grant()
            standby = self.chance.choice(self.standbys)
            if self.primary.is_old_etcd and self.chance.random() < 0.1:
                self.withhold_deletion(standby)
            run = self.chance.choice([standby.follow, standby.look, standby.promote, self.wait])
            Task(self, run).resume()
            self.resume()
        self.settle()

    def resume(self) -> None:
        """One that paused goes on, perhaps."""
        if self.paused and self.chance.random() < 0.5:
            self.paused.pop(self.chance.randrange(len(self.paused))).resume()

    def pause(self, probability: float) -> None:
        """Others go on, perhaps, while the present task does not."""
        if self.task is not None and not self.is_quiet and self.chance.random() < probability:
            self.task.pause()

    def happen(self, caller: Standby) -> None:
        """Something at the same time as a call."""
        self.pause(0.02)
        if self.is_quiet or self.depth == DEPTH_MAX:
            return
        self.depth += 1
        try:
            self.interfere()
            self.choose(caller)
        finally:
            self.depth -= 1

    def interfere(self) -> None:
        """A third standby tries to stop an etcd that is stopped already, and gives up soon."""
        is_there = (RIVAL, etcd_stop.ALARM) in self.primary.machine.alarms.active
        if self.primary.machine.alarms.active and self.chance.random() < (
            0.4 if is_there else 0.15
        ):
            self.set_rival(m.AlarmAction.DEACTIVATE if is_there else m.AlarmAction.ACTIVATE)

    def has_break(self, probability: float) -> bool:
        """Whether the connection to a distant primary breaks, so that it may have been replaced."""
        return bool(self.round_trip_s) and not self.is_quiet and self.chance.random() < probability

    def has_lone_guard(self) -> bool:
        """Whether an old etcd does not obey a guard that is on, unless a rival without one caused that."""
        self.had_rival &= bool(self.primary.machine.alarms.active)
        guards = [one for one, kind in self.primary.machine.alarms.active if is_stop_mark(one)]
        return bool(guards) and not self.primary.obeyed and not self.had_rival

    def set_rival(self, action: m.AlarmAction) -> None:
        self.had_rival = True
        self.primary.set_alarm(action, RIVAL, etcd_stop.ALARM)

    def choose(self, caller: Standby) -> None:
        """One thing of many. Most promotions have to come as far as their last steps."""
        draw = self.chance.random()
        other = next(one for one in self.standbys if one is not caller)
        if draw < 0.3:
            self.write()
            self.grant()
            if draw < 0.03 and not (self.is_etcd or self.proxied):  # no alarm stops that
                self.add_role()
        elif draw < 0.5:
            self.chance.choice(self.standbys).follow()
        elif draw < 0.53:
            self.chance.choice(self.standbys).look()
        elif draw < 0.55:
            Task(self, other.promote).resume()
        elif draw < 0.555:
            raise KilledError
        elif draw < 0.56:
            caller.start()
            self.chance.choice([caller.look, caller.promote])()
        elif draw < 0.58:
            caller.regain()
            caller.look()
        elif draw < 0.65:
            self.resume()
        elif draw < 0.7 and self.disks_fill:
            caller.room = self.chance.choice(ROOMS)

    def write(self) -> None:
        """A client tries any cluster, with any kind of write."""
        cluster = self.chance.choice(list(self.clusters()))
        self.count += 1
        key, value = b"%d" % self.chance.randrange(5), b"%d" % self.count
        put = m.TxnRequest(success=[m.RequestOp(request_put=m.PutRequest(key, value))])
        is_deletion = self.chance.random() < 0.4
        try:
            if is_deletion:
                path, request = b"/etcdserverpb.KV/DeleteRange", m.DeleteRangeRequest(key)
                cluster.ask(path, request, m.DeleteRangeResponse)
            else:
                nested = m.TxnRequest(success=[m.RequestOp(request_txn=put)])
                cluster.ask(b"/etcdserverpb.KV/Txn", nested, m.TxnResponse)
        except RequestError:
            return
        if is_deletion:
            self.expected.pop(key, None)
        else:
            self.expected[key] = value

    def withhold_deletion(self, standby: Standby) -> None:
        """An old etcd compacts at the revision that comes next for this standby's watch."""
        if not self.takes_writes(self.primary):
            return
        key = b"gone%d" % self.count
        self.primary.must("Put", m.PutRequest(key), m.PutResponse)
        deletion = m.RequestOp(request_delete_range=m.DeleteRangeRequest(key))
        put = m.RequestOp(request_put=m.PutRequest(b"kept"))
        self.primary.must("Txn", m.TxnRequest(success=[deletion, put]), m.TxnResponse)
        if self.count % 2:  # it comes back, and another compaction follows before anybody looks
            self.primary.must("Put", m.PutRequest(key), m.PutResponse)
            self.expected[key] = b""
        self.expected[b"kept"], self.compacted = b"", self.primary.machine.kv.revision
        standby.follow(withheld=key)

    def grant(self) -> None:
        """A client wants a lease of any cluster, with an ID of its own; or it ends one."""
        cluster = self.chance.choice(list(self.clusters()))
        lease_id, ttl_s = self.chance.randrange(1, 9), self.chance.choice([UNKNOWN_TTL_S, 86400])
        try:
            if lease_id in self.leases:
                revoke = m.LeaseRevokeRequest(lease_id)
                cluster.ask(b"/etcdserverpb.Lease/LeaseRevoke", revoke, m.LeaseRevokeResponse)
                del self.leases[lease_id]
            else:
                request = m.LeaseGrantRequest(ttl_s, lease_id)
                cluster.ask(b"/etcdserverpb.Lease/LeaseGrant", request, m.LeaseGrantResponse)
                self.leases[lease_id] = ttl_s
        except RequestError:
            return

    def add_role(self) -> None:
        name = f"r{self.count}"
        with suppress(RequestError):
            self.primary.ask(b"/etcdserverpb.Auth/RoleAdd", AuthRoleAddRequest(name), HeaderOnly)
            self.roles.add(name)

    def wait(self) -> None:
        self.now_s += self.chance.choice([1, HAND_OVER_S + 1])
        self.part.tick()

    def sleep(self, seconds: float) -> None:
        """Within a switch, which waits for what the other threads bring."""
        self.now_s += seconds
        for standby in self.standbys:
            if self.chance.random() < 0.3:
                standby.follow()

    def settle(self) -> None:
        """Nobody dies any more."""
        self.is_quiet = True
        self.set_rival(m.AlarmAction.DEACTIVATE)
        for standby in self.standbys:
            standby.room = Room()
        while self.paused:
            self.paused.pop().resume()
        for standby in self.standbys * 2:
            standby.follow()
            standby.look()
        phase = self.primary.machine.standby.phase
        assert phase != Phase.HANDING_OVER, "it waits for a switch that nobody leads"
        for _ in range(3):
            self.now_s += HAND_OVER_S + 1
            self.part.tick()
            for standby in self.standbys:
                standby.follow()
                standby.look()
        writable = [cluster for cluster in self.clusters() if self.takes_writes(cluster)]
        assert len(writable) == 1, f"{len(writable)} clusters take writes"
        found = writable[0].must("Range", m.RangeRequest(b"\0", b"\0"), m.RangeResponse)
        assert {row.key: row.value for row in found.kvs} == self.expected
        for row in found.kvs:  # comparisons and the next put go by the index
            numbers = (row.mod_revision, row.create_revision, row.version)
            assert writable[0].machine.kv.numbers(row.key) == numbers
        assert count_versions(writable[0]) == {row.key: row.version for row in found.kvs}
        leases = writable[0].machine.lessor.leases.values()
        assert {lease.lease_id: lease.granted_s for lease in leases} == self.leases
        assert writable[0].machine.auth.roles.keys() - {TEMPORARY_ROLE} == self.roles
        self.promotions = writable[0] is not self.primary
        if self.promotions and self.primary.is_old_etcd:
            self.fill(self.primary)
            assert self.primary.obeyed == {m.AlarmType.CORRUPT}, "it takes deletions again"
        for standby in self.standbys:
            if standby.phase == Phase.FOLLOWING:
                is_told = bool(standby.progress.problem)
                assert is_told == self.promotions, "its data is old, and it is silent"


SETTINGS = FollowSettings(("http://p",))


@pytest.fixture(autouse=True)
def clocks(monkeypatch: pytest.MonkeyPatch) -> Callable[[World], None]:
    def use(world: World) -> None:
        clock = SimpleNamespace(monotonic=lambda: world.now_s, sleep=world.sleep)
        for module in (lookout, switch, calls):
            monkeypatch.setattr(module, "time", clock)
        monkeypatch.setattr(lookout, "LEASES_PER_LOOK", 2)
        monkeypatch.setattr(lookout, "read_users", world.read_users)

    return use


def run(seed: int, clocks: Callable[[World], None]) -> World:
    world = World(seed)
    clocks(world)
    world.run()
    return world


def test_one_cluster_has_all_that_was_acknowledged(clocks: Callable[[World], None]) -> None:
    promotions = {False: 0, True: 0}
    for seed in range(SEEDS):
        world = run(seed, clocks)
        promotions[world.is_etcd] += world.promotions
    assert min(promotions.values()) > SEEDS / 10


def test_answers_of_a_former_lead_replace_no_newer_ones(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A lease is granted again while who asked for it loses the lead, and has it back."""
    world = World(0)
    clocks(world)
    world.is_quiet = True
    standby, primary = world.standbys[0], world.primary
    primary.must("LeaseGrant", m.LeaseGrantRequest(60, 5), m.LeaseGrantResponse)
    read = PrimarySource.read_lease_times

    def read_slowly(source: PrimarySource, lease_ids: Sequence[int]) -> dict[int, int]:
        old = read(source, lease_ids)
        monkeypatch.setattr(PrimarySource, "read_lease_times", read)
        primary.must("LeaseRevoke", m.LeaseRevokeRequest(5), m.LeaseRevokeResponse)
        primary.must("LeaseGrant", m.LeaseGrantRequest(86400, 5), m.LeaseGrantResponse)
        standby.regain()
        standby.lookout.look(is_whole=True)
        return old

    monkeypatch.setattr(PrimarySource, "read_lease_times", read_slowly)
    standby.look()
    assert standby.cluster.machine.lessor.leases[5].granted_s == 86400


@pytest.mark.parametrize("kind", ["raftkvd", "etcd", "old etcd"])
def test_a_look_of_a_former_lead_ends_no_stop_of_a_later_one(
    kind: str, clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It hangs while its member loses the lead and has it back, up to any step of a promotion."""

    def promote(hangs_at: int, goes_on_at: int) -> bool:
        """Whether it went on within the promotion."""
        world = make_quiet_world(clocks, is_etcd=kind != "raftkvd")
        world.primary.is_old_etcd = kind == "old etcd"
        standby, looked, switched = world.standbys[1], count(), count()

        def interleave(_: Standby) -> None:
            if world.task is not None:
                if next(looked) == hangs_at:
                    world.task.pause()
            elif next(switched) == goes_on_at and world.paused:
                world.paused.pop().resume()
                world.write()

        monkeypatch.setattr(world, "happen", interleave)
        Task(world, standby.look).resume()
        standby.regain()
        standby.follow()
        standby.promote()
        has_more_steps = next(switched) > goes_on_at
        world.settle()
        return has_more_steps

    for hangs_at in (0, 3):
        assert list(takewhile(partial(promote, hangs_at), count()))


@pytest.mark.parametrize("is_old", [False, True])
def test_a_look_ends_no_stop_whose_promotion_may_still_be_committed(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch, *, is_old: bool
) -> None:
    """The look's entry is the last one that its leader commits. The next leader has the promotion."""
    world = make_quiet_world(clocks, is_etcd=True)
    world.primary.is_old_etcd = is_old
    standby, retire = world.standbys[1], etcd_stop.StoppedEtcd.retire
    logged: list[bytes] = []

    def confirm_slowly(host: Any) -> None:
        confirm_leadership(host)
        assert world.task is not None
        world.task.pause()

    def lose_lead(command: bytes, waiter: Waiter) -> None:
        logged.append(command)
        waiter.rejected(Rejected((), Rejection.LEADER_CHANGED))

    def retire_beside_a_look(stopped: etcd_stop.StoppedEtcd) -> None:
        retire(stopped)
        monkeypatch.setattr(lookout, "confirm_leadership", confirm_slowly)
        Task(world, standby.look).resume()
        monkeypatch.setattr(lookout, "confirm_leadership", confirm_leadership)
        monkeypatch.setattr(standby.leader, "propose", lose_lead)

    monkeypatch.setattr(etcd_stop.StoppedEtcd, "retire", retire_beside_a_look)
    standby.promote()
    world.paused.pop().resume()
    standby.cluster.apply(logged[0])
    standby.start()
    world.settle()
    assert world.promotions


def test_a_replaced_leader_does_not_call_an_etcd_stopped_that_went_on(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who believed that would finish by force, and lose what was written since."""
    world = make_quiet_world(clocks, is_etcd=True)
    standby, retire = world.standbys[1], etcd_stop.StoppedEtcd.retire

    def retire_and_be_replaced(stopped: etcd_stop.StoppedEtcd) -> None:
        retire(stopped)
        standby.start()
        standby.look()

    heard: list[str] = []
    monkeypatch.setattr(etcd_stop.StoppedEtcd, "retire", retire_and_be_replaced)
    monkeypatch.setattr(standby, "hear", lambda _, result: heard.append(str(result)))
    standby.promote()
    assert world.takes_writes(world.primary)
    assert "may take writes again" in heard[0]
    assert "has stopped" not in heard[0]


def test_a_promotion_says_that_the_primary_was_retired_meanwhile(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Then neither cluster takes writes."""
    world = make_quiet_world(clocks, is_etcd=False)
    standby, heard = world.standbys[1], list[str]()
    retire = encode_standby(StandbyCommand(StandbyOp.RETIRE, is_forced=True))
    monkeypatch.setattr(Switch, "_demand_compared", lambda _: world.primary.apply(retire))
    monkeypatch.setattr(standby, "hear", lambda _, result: heard.append(str(result)))
    standby.promote()
    assert "not promoted, and the primary is retired" in heard[0]


@pytest.mark.parametrize("lost_count", [1, 2, 1000])
@pytest.mark.parametrize("kind", ["raftkvd", "etcd", "old etcd"])
def test_a_promotion_that_is_cut_off_says_what_became_of_the_primary(
    kind: str, lost_count: int, clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """So many requests and answers are lost, from any one on."""

    def promote(first_lost: int) -> tuple[str, bool]:
        world, steps = World(0), count()
        clocks(world)
        world.is_quiet, world.is_etcd = True, kind != "raftkvd"
        world.primary.is_old_etcd = kind == "old etcd"
        standby = world.standbys[1]

        def travel(_: Standby) -> None:
            if 0 <= next(steps) - first_lost < lost_count:
                raise Unavailable("the connection broke", is_ambiguous=True)

        heard: list[ApiError | float] = []
        monkeypatch.setattr(world, "happen", travel)
        monkeypatch.setattr(standby, "hear", lambda _, result: heard.append(result))
        standby.promote()
        text = heard[0].message if isinstance(heard[0], ApiError) else ""
        takes_writes = world.takes_writes(world.primary)
        if text and not takes_writes and world.primary.is_old_etcd:
            world.fill(world.primary)
            monkeypatch.setattr(world, "happen", lambda _: None)
            standby.look()
            assert world.primary.obeyed or not world.primary.machine.alarms.active
        return text, takes_writes

    failures = list(takewhile(lambda one: one[0], map(promote, count())))
    assert lost_count == 1 or not all(takes_writes for _, takes_writes in failures)
    way_out = switch.RAFTKVD_LEFT if kind == "raftkvd" else switch.ETCD_LEFT
    for text, takes_writes in failures:
        assert takes_writes or way_out in text or "was told to retire" in text, text
        assert lost_count > 1 or not (takes_writes and way_out in text), text


@pytest.mark.parametrize("is_etcd", [False, True])
def test_a_standby_takes_over_from_a_distant_primary(
    clocks: Callable[[World], None], *, is_etcd: bool
) -> None:
    world = World(0)
    clocks(world)
    world.is_quiet, world.is_etcd, world.round_trip_s = True, is_etcd, 2 * switch.READY_S
    world.standbys[1].promote()
    assert world.standbys[1].phase == Phase.PRIMARY


@pytest.mark.parametrize("is_etcd", [False, True])
def test_a_slow_comparison_ends_and_holds_no_promotion_up(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch, *, is_etcd: bool
) -> None:
    world = World(0)
    clocks(world)
    world.is_quiet, world.is_etcd, world.reading_s = True, is_etcd, 2 * TIMEOUT_S
    standby, source = world.standbys[1], world.standbys[1].lookout.source
    standby.follow()
    monkeypatch.setattr(source, "recover", lambda error: pytest.fail(str(error)))
    differences: list[str] = []
    Comparison(cast(Any, standby.leader), source, standby.progress, differences.append).run()
    assert differences == [""]
    began_s = world.now_s
    standby.promote()
    assert standby.phase == Phase.PRIMARY
    assert world.now_s - began_s <= 2 * switch.OWN_COMPARISON_S


def test_a_long_history_of_an_etcd_holds_no_promotion_up(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    world = make_quiet_world(clocks, is_etcd=True)
    standby, began_s = world.standbys[1], world.now_s
    for _ in range(30):
        world.primary.must("Put", m.PutRequest(b"k"), m.PutResponse)
    standby.follow()

    def take_a_second(*_: object) -> bool:
        world.now_s += 1
        return True

    monkeypatch.setattr(comparison, "SEARCH_ROWS", 1)
    monkeypatch.setattr(comparison, "_follows_on", take_a_second)
    standby.promote()
    assert standby.phase == Phase.PRIMARY
    assert world.now_s - began_s <= 2 * switch.OWN_COMPARISON_S


@pytest.mark.parametrize("is_etcd", [False, True])
@pytest.mark.parametrize("reading_s", [0, 2])
def test_a_primary_that_was_replaced_without_a_break_is_copied_first(
    reading_s: float, clocks: Callable[[World], None], *, is_etcd: bool
) -> None:
    world = World(0)
    clocks(world)
    world.is_quiet, world.is_etcd, world.reading_s = True, is_etcd, reading_s
    standby = world.standbys[1]
    world.primary.must("Put", m.PutRequest(b"k", b"old"), m.PutResponse)
    standby.follow()
    world.primary = Cluster(1, world.chance)
    world.primary.must("Put", m.PutRequest(b"k", b"new"), m.PutResponse)
    world.expected[b"k"] = b"new"
    standby.promote()
    assert len(world.primary.log) == 1, "it was stopped"
    standby.follow()
    standby.promote()
    world.settle()
    assert world.promotions


@pytest.mark.parametrize("is_etcd", [False, True])
@pytest.mark.parametrize("ahead_count", [0, 2])
@pytest.mark.parametrize("ours", range(4))
@pytest.mark.parametrize("theirs", range(6))
def test_no_compaction_hides_that_the_primary_was_replaced(
    ours: int, theirs: int, ahead_count: int, clocks: Callable[[World], None], *, is_etcd: bool
) -> None:
    """Both have compacted at any revision, and the former one's changes still arrive."""
    world = make_quiet_world(clocks, is_etcd=is_etcd)
    standby, former, new = world.standbys[1], world.primary, Cluster(1, world.chance)
    for cluster, value, compacted, more in (
        (former, b"old", ours, 0),
        (new, b"new", theirs, ahead_count),
    ):
        for key in (b"k", *[b"heartbeat"] * (1 + more)):
            cluster.must("Put", m.PutRequest(key, value * (key == b"k")), m.PutResponse)
        if cluster is former:
            standby.follow()
        if compacted := min(compacted, cluster.machine.kv.revision):
            cluster.must("Compact", m.CompactionRequest(compacted), m.CompactionResponse)
        world.compacted = compacted
        if cluster is former:
            standby.look()
    world.primary, stopped_at = new, len(new.log)
    standby.promote()
    assert standby.phase == Phase.FOLLOWING
    assert standby.progress.differences
    assert len(new.log) == stopped_at, "it was stopped"


@pytest.mark.parametrize("is_etcd", [False, True])
@pytest.mark.parametrize("theirs", ["".join(steps) for steps in product("-pd", repeat=3)])
@pytest.mark.parametrize("ours", ["--", "p-", "-p", "pp", "pd"])
def test_no_later_change_hides_that_the_primary_was_replaced(
    ours: str, theirs: str, clocks: Callable[[World], None], *, is_etcd: bool
) -> None:
    """Each revision puts a key, deletes it or leaves it. The last one arrives before the comparison."""
    world = make_quiet_world(clocks, is_etcd=is_etcd)
    standby, former, new = world.standbys[1], world.primary, Cluster(1, world.chance)
    beat = m.RequestOp(request_put=m.PutRequest(b"heartbeat"))
    changes = {
        "-": [beat],
        "p": [beat, m.RequestOp(request_put=m.PutRequest(b"k"))],
        "d": [beat, m.RequestOp(request_delete_range=m.DeleteRangeRequest(b"k"))],
    }
    for cluster, steps in ((former, f"{ours}-"), (new, f"{theirs[:2]}-{theirs[2]}")):
        for step in steps:
            cluster.must("Txn", m.TxnRequest(success=changes[step]), m.TxnResponse)
        world.primary = cluster
        standby.follow()
    standby.promote()
    if standby.phase == Phase.PRIMARY:
        assert standby.cluster.machine.kv.numbers(b"k") == new.machine.kv.numbers(b"k")
        assert count_versions(standby.cluster) == count_versions(new)
    else:
        assert standby.progress.differences
        assert ours != theirs[:2]


def make_quiet_world(clocks: Callable[[World], None], *, is_etcd: bool) -> World:
    world = World(0)
    clocks(world)
    world.is_quiet, world.is_etcd = True, is_etcd
    return world


@pytest.mark.parametrize("is_etcd", [False, True])
@pytest.mark.parametrize("effect", ["none yet", "changes stop", "another leader"])
def test_a_disk_that_fills_in_the_pause_lets_the_primary_go_on_at_once(
    effect: str, clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch, *, is_etcd: bool
) -> None:
    world = make_quiet_world(clocks, is_etcd=is_etcd)
    standby, began_s = world.standbys[1], world.now_s

    def fill(_: Standby) -> None:
        if standby.progress.is_switching and not standby.room.full:
            standby.room, standby.cluster.is_disk_full = Room(("m",), has_quorum=False), True
            if effect != "none yet":
                world.primary.must("Put", m.PutRequest(b"k"), m.PutResponse)
            if effect == "changes stop":
                standby.progress.error = DISK_FULL
            elif effect == "another leader":
                standby.start()

    heard: list[str] = []
    monkeypatch.setattr(world, "happen", fill)
    monkeypatch.setattr(standby, "hear", lambda _, result: heard.append(str(result)))
    standby.promote()
    assert re.search("free space|another member leads", heard[0])
    assert world.takes_writes(world.primary)
    assert world.now_s - began_s < 1


@pytest.mark.parametrize("is_proxied_first", [False, True])
@pytest.mark.parametrize("step", [b"/HandOver", b"/Retire"])
def test_an_alarm_and_a_handing_over_exclude_each_other(
    step: bytes,
    clocks: Callable[[World], None],
    monkeypatch: pytest.MonkeyPatch,
    *,
    is_proxied_first: bool,
) -> None:
    """One standby waits before its alarm, and the other before this step."""
    world = World(0)
    clocks(world)
    direct, proxied = world.standbys = [Standby(world, 2, "a"), Standby(world, 3, "b")]
    world.is_quiet, world.is_etcd, world.proxied = True, False, proxied
    ask, steps = world.ask_any_member, [b"/Alarm", step]

    def ask_late(path: bytes, request: Message, response: type[R]) -> R:
        if steps and path.endswith(steps[0]) and world.task is not None:
            del steps[0]
            world.task.pause()
        return ask(path, request, response)

    monkeypatch.setattr(world, "ask_any_member", ask_late)
    for standby in (proxied, direct):
        Task(world, standby.promote).resume()
    assert not steps
    world.paused.pop(0 if is_proxied_first else 1).resume()
    world.settle()
    assert world.promotions


def test_a_promotion_waits_for_the_expiries_behind_its_alarm(
    clocks: Callable[[World], None],
) -> None:
    world = World(0)
    clocks(world)
    standby = world.standbys[1]
    world.is_quiet, world.is_etcd, world.proxied = True, False, standby
    world.primary.is_old_etcd = False
    standby.promote()
    assert standby.phase == Phase.PRIMARY
    assert not world.primary.has_late_expiry


def test_a_proxy_does_not_hide_that_the_primary_is_a_standby(
    clocks: Callable[[World], None],
) -> None:
    world = World(0)
    clocks(world)
    standby = world.standbys[1]
    world.is_quiet, world.is_etcd, world.proxied = True, False, standby
    world.primary.machine.standby.phase = Phase.FOLLOWING
    standby.promote()
    assert (standby.phase, world.primary.log) == (Phase.FOLLOWING, [])


@pytest.mark.parametrize("is_proxy", [False, True])
def test_a_watch_that_a_proxy_has_lost_begins_anew(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch, *, is_proxy: bool
) -> None:
    world = World(0)
    clocks(world)
    world.is_quiet = world.is_etcd = True
    monkeypatch.setattr(lookout, "is_proxy", lambda _: is_proxy)
    standby, ends = world.standbys[1], []
    standby.progress.end_changes = lambda: ends.append(world.now_s)
    for second in range(100):
        world.now_s = second
        standby.look()
        if second == 55:
            standby.follow()
        if second in (20, 80):
            world.primary.must("Put", m.PutRequest(b"k"), m.PutResponse)
    assert ends == ([30, 50, 90] if is_proxy else [])


def test_a_promotion_by_force_leaves_the_primary_as_it_is(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also while another promotion has stopped it: what it has more may be wanted."""
    world = make_quiet_world(clocks, is_etcd=False)
    standby, primary = world.standbys[1], world.primary

    def force(_: Switch) -> None:
        if primary.machine.standby.phase == Phase.HANDING_OVER:
            standby.apply(StandbyCommand(StandbyOp.PROMOTE, is_forced=True))

    monkeypatch.setattr(Switch, "_demand_room", force)
    monkeypatch.setattr(standby, "hear", lambda _, result: heard.append(str(result)))
    heard: list[str] = []
    standby.promote()
    assert "perhaps by force, the primary goes on" in heard[0]
    assert primary.machine.standby.phase == Phase.PRIMARY


@pytest.mark.parametrize("primary", ["raftkvd", "retired raftkvd", "revived raftkvd", "etcd"])
@pytest.mark.parametrize("beside", ["nothing", "lag", "new leader", "silence", "dry run"])
def test_a_promotion_by_force_does_not_pass_for_a_planned_one(
    primary: str, beside: str, clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It comes before each request and each answer of the planned one in turn."""

    def promote(steps_before: int) -> bool:
        """Whether it came."""
        world = make_quiet_world(clocks, is_etcd=primary == "etcd")
        standby, steps, forced_at_s = world.standbys[1], count(), list[float]()
        if beside == "lag" or primary.startswith("revived"):
            world.primary.must("Put", m.PutRequest(b"k"), m.PutResponse)
        if primary.startswith("re"):
            world.retire_for(standby.cluster)
        if primary.startswith("revived"):
            standby.look()  # too early to take over
            world.primary.apply(encode_standby(StandbyCommand(StandbyOp.PROMOTE, is_forced=True)))
            standby.follow()
            standby.look()

        def force(_: Standby) -> None:
            is_due = next(steps) == steps_before
            if is_due and beside == "new leader":
                standby.start()
                standby.look()
            if is_due and standby.phase == Phase.FOLLOWING:
                standby.apply(StandbyCommand(StandbyOp.PROMOTE, is_forced=True))
                forced_at_s.append(world.now_s)
                if beside != "lag":
                    standby.cluster.must("Put", m.PutRequest(b"own"), m.PutResponse)
            if forced_at_s and beside == "silence":
                raise Unavailable("the connection broke", is_ambiguous=True)

        heard: list[ApiError | float] = []
        monkeypatch.setattr(world, "happen", force)
        monkeypatch.setattr(standby, "hear", lambda _, result: heard.append(result))
        standby.promote(is_rehearsal=beside == "dry run")
        if isinstance(heard[0], ApiError):
            told = heard[0].message
            assert ("took over already" in told) == (standby.phase == Phase.PRIMARY), told
            assert not forced_at_s or switch.ETCD_LEFT not in told
            assert "the primary goes on" not in told or world.takes_writes(world.primary)
        elif standby.phase == Phase.PRIMARY:
            assert not world.takes_writes(world.primary), steps_before
            assert standby.cluster.machine.standby.promoted_at == world.primary.machine.kv.revision
        assert all(world.now_s - at_s < 1 for at_s in forced_at_s), "it waits in vain"
        return next(steps) > steps_before

    assert list(takewhile(promote, count()))


@pytest.mark.parametrize("quorum", ["none", "knows better", "agrees"])
def test_one_member_s_word_of_a_retirement_promotes_nobody(
    quorum: str, clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may have been away since, while its cluster took over again."""
    world = make_quiet_world(clocks, is_etcd=False)
    standby, primary, ask = world.standbys[1], world.primary, world.primary.ask
    world.retire_for(standby.cluster)

    def catch_up(path: bytes, request: Message, response: type[R]) -> R:
        if isinstance(request, m.RangeRequest):
            if quorum == "none":
                raise Unavailable("no leader")
            if quorum == "knows better":
                primary.apply(encode_standby(StandbyCommand(StandbyOp.PROMOTE, is_forced=True)))
        return ask(path, request, response)

    monkeypatch.setattr(primary, "ask", catch_up)
    standby.look()
    standby.look()
    assert (standby.phase == Phase.PRIMARY) == (quorum == "agrees")
    if quorum == "none":
        with pytest.raises(Unavailable, match="retired for http://b, but no quorum confirms"):
            standby.lookout.look()


@pytest.mark.parametrize("primary", ["raftkvd", "raftkvd that has just taken over", "etcd"])
def test_a_retirement_serves_for_one_promotion(
    primary: str, clocks: Callable[[World], None]
) -> None:
    """Nothing was written since, and a third cluster with the primary's ID may have taken over."""
    world = World(0)
    clocks(world)
    world.is_quiet, world.is_etcd = True, primary == "etcd"
    standby = world.standbys[1]
    if primary.endswith("over"):
        world.retire_for(world.standbys[0].cluster)
        world.primary.apply(encode_standby(StandbyCommand(StandbyOp.PROMOTE, is_forced=True)))
    standby.promote()
    standby.apply(StandbyCommand(StandbyOp.RETIRE, is_forced=True))
    standby.copy()
    standby.look()
    standby.promote()
    assert not any(map(world.takes_writes, world.clusters()))
    assert "an earlier promotion" in standby.progress.problem


@pytest.mark.parametrize("is_etcd", [False, True])
def test_a_promotion_works_again_at_the_same_revision(
    clocks: Callable[[World], None], *, is_etcd: bool
) -> None:
    world = make_quiet_world(clocks, is_etcd=is_etcd)
    standby = world.standbys[1]
    standby.apply(StandbyCommand(StandbyOp.PROMOTE, is_forced=True))
    standby.apply(StandbyCommand(StandbyOp.RETIRE, is_forced=True))
    standby.copy()
    standby.promote()
    assert list(filter(world.takes_writes, world.clusters())) == [standby.cluster]


@pytest.mark.parametrize("members_count", range(2, 8))
def test_a_promotion_works_through_a_proxy_that_asks_each_member_in_turn(
    members_count: int, clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    world = make_quiet_world(clocks, is_etcd=False)
    ask, member_ids = world.primary.ask, cycle(range(members_count))

    def ask_next(path: bytes, request: Message, response: type[R]) -> R:
        member_id, answer = next(member_ids), ask(path, request, response)
        cast(Any, answer).header.member_id = member_id
        return answer

    monkeypatch.setattr(world.primary, "ask", ask_next)
    standby = world.standbys[1]
    standby.lookout.look(is_whole=True)
    world.retire_for(standby.cluster)
    standby.lookout.look()
    assert standby.phase == Phase.PRIMARY


@pytest.mark.parametrize("was_etcd", [False, True])
def test_a_primary_may_change_its_engine(
    clocks: Callable[[World], None], *, was_etcd: bool
) -> None:
    """It does so while the standbys keep their leaders; then one of them takes over."""
    world = World(1)
    clocks(world)
    world.is_quiet, world.is_etcd = True, was_etcd
    for standby in world.standbys:
        standby.look()
    world.is_etcd = not was_etcd
    world.standbys[1].promote()
    world.settle()
    assert "has retired" in world.standbys[0].progress.problem


@pytest.mark.parametrize(("cluster_id", "writes"), [(1, 0), (9, 5)], ids=["emptied", "another"])
@pytest.mark.parametrize("is_whole", [False, True])
def test_a_stranger_at_the_primary_s_address_takes_no_lease_away(
    cluster_id: int, writes: int, clocks: Callable[[World], None], *, is_whole: bool
) -> None:
    """It comes before each call of a look in turn."""
    for calls_before in range(20):
        world = World(0)
        clocks(world)
        world.is_quiet, world.is_etcd = True, False
        standby, stranger = world.standbys[1], Cluster(cluster_id, world.chance)
        for _ in range(writes):
            stranger.must("Put", m.PutRequest(b"k"), m.PutResponse)
        world.primary.must("Put", m.PutRequest(b"k"), m.PutResponse)
        world.primary.must("LeaseGrant", m.LeaseGrantRequest(600, 5), m.LeaseGrantResponse)
        standby.follow()
        standby.look()
        world.answering = iter([world.primary] * calls_before + [stranger])
        standby.guard(partial(standby.lookout.look, is_whole=is_whole))
        assert list(standby.cluster.machine.lessor.leases) == [5], calls_before
    assert world.primary is not stranger, "a look has more calls than were tried"


def let_deletions_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    """etcd is stopped by NOSPACE: its revision runs on after the promotion."""
    monkeypatch.setattr(etcd_stop, "KIND", "NOSPACE")
    monkeypatch.setattr(etcd_stop, "ALARM", m.AlarmType.NOSPACE)


def raise_no_guard(monkeypatch: pytest.MonkeyPatch) -> None:
    """The full quota of an old etcd takes the place of the alarm that stops it."""
    monkeypatch.setattr(etcd_stop, "_NEEDS_GUARD", re.compile("none"))


def leave_the_alarm(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who follows a leader that died in a switch does not look for what it left."""
    monkeypatch.setattr(Lookout, "_may_end_stops", lambda _: False)


def trust_a_retired_primary(monkeypatch: pytest.MonkeyPatch) -> None:
    """A standby has all that its primary has, so it calls itself up to date."""
    monkeypatch.setattr(lookout, "RETIRED", "")


def ignore_other_standbys(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two standbys take over from one etcd."""
    monkeypatch.setattr(etcd_stop.StoppedEtcd, "_demand_sole", lambda _: None)
    monkeypatch.setattr(lookout, "RETIRED", "")


def leave_leases_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    """A promotion brings no more leases than any other look."""
    look = Lookout.look
    monkeypatch.setattr(Lookout, "look", lambda lookout, **_: look(lookout))


def trust_known_leases(monkeypatch: pytest.MonkeyPatch) -> None:
    """A lease that was granted again with its ID keeps the time that it had before."""
    bring = Lookout._bring_leases

    def bring_new(made: Lookout, here: Any, asked: Sequence[int], proposals: Proposals) -> None:
        times = here.leases
        unknown = [i for i in asked if times.get(i, UNKNOWN_TTL_S) == UNKNOWN_TTL_S]
        bring(made, here, unknown, proposals)

    monkeypatch.setattr(Lookout, "_bring_leases", bring_new)


def promote_a_full_standby(monkeypatch: pytest.MonkeyPatch) -> None:
    """The primary retires for a cluster that takes no writes."""
    monkeypatch.setattr(Switch, "_demand_room", lambda _: None)


def ask_disks_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """A disk that fills while the standby catches up does not keep it from stopping the primary."""
    monkeypatch.setattr(Switch, "_demand_disks", cache(Switch._demand_disks))


def overlook_rivals(monkeypatch: pytest.MonkeyPatch) -> None:
    """While another standby tries to stop the etcd as well, no leases are brought."""
    look = Lookout.look

    def look_away(made: Lookout, *, is_whole: bool = False) -> None:
        try:
            look(made, is_whole=is_whole)
        except NotAppliedError as error:
            if "has retired" not in str(error):
                raise

    monkeypatch.setattr(Lookout, "look", look_away)


def promote_in_any_term(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who lost the lead within a switch and has it again finishes what the next look has ended."""
    begin = Proposals.__init__
    monkeypatch.setattr(
        Proposals, "__init__", lambda one, host, *given, **_: begin(one, host, *given)
    )


def promote_in_doubt(monkeypatch: pytest.MonkeyPatch) -> None:
    """The primary is stopped before its rows are compared."""
    monkeypatch.setattr(Switch, "_await_comparison", lambda _: None)


def compare_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """A break while a promotion is prepared does not keep it from stopping the primary."""
    monkeypatch.setattr(Switch, "_await_comparison", cache(Switch._await_comparison))


def overlook_a_late_break(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whichever cluster got the stop retires."""
    monkeypatch.setattr(Switch, "_demand_compared", lambda _: None)


def trust_any_compaction(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody counts the keys after an old etcd's compaction."""
    monkeypatch.setattr(lookout, "keeps_deletions", lambda _: True)


def mark_by_urls_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    """A standby ends the alarm of one that has the same flags."""
    for module in (lookout, switch):
        monkeypatch.setattr(module, "list_names", list_client_urls)


def trust_as_many_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody looks for keys that were created again after a withheld deletion."""
    monkeypatch.setattr(lookout, "find_misfits", lambda *_: ())


def trust_any_member(kind: type[Message], monkeypatch: pytest.MonkeyPatch) -> None:
    """An answer of this kind counts, whoever gave it."""
    ask_current = Source._ask_current

    def ask_any(made: Source, read: m.ResponseHeader, ask: Callable[[], Any]) -> Any:
        answer = ask()
        return answer if isinstance(answer, kind) else ask_current(made, read, ask)

    monkeypatch.setattr(Source, "_ask_current", ask_any)


def trust_any_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    """Users come from whichever member a proxy chooses."""
    monkeypatch.setattr(lookout, "are_older", lambda *_: False)


def trust_a_retired_member_s_revision(monkeypatch: pytest.MonkeyPatch) -> None:
    """The status of a member that calls itself retired counts as a linearizable read."""
    read_header = Source.read_header

    def read_any(source: Source) -> m.ResponseHeader:
        part = read_part(source.client)
        return part.header if part.header and part.phase == "retired" else read_header(source)

    monkeypatch.setattr(Source, "read_header", read_any)


@pytest.mark.parametrize(
    "plant",
    [
        let_deletions_pass,
        raise_no_guard,
        leave_the_alarm,
        trust_a_retired_primary,
        ignore_other_standbys,
        leave_leases_behind,
        trust_known_leases,
        promote_a_full_standby,
        ask_disks_once,
        overlook_rivals,
        promote_in_any_term,
        promote_in_doubt,
        compare_once,
        overlook_a_late_break,
        pytest.param(partial(trust_any_member, StandbyStatusResponse), id="trust_any_status"),
        pytest.param(partial(trust_any_member, m.LeaseLeasesResponse), id="trust_any_leases"),
        trust_any_snapshot,
        mark_by_urls_alone,
        trust_any_compaction,
        trust_as_many_keys,
        trust_a_retired_member_s_revision,
    ],
)
def test_planted_bugs_are_found(
    plant: Callable[[pytest.MonkeyPatch], None],
    monkeypatch: pytest.MonkeyPatch,
    clocks: Callable[[World], None],
) -> None:
    plant(monkeypatch)
    for seed in range(MUTANT_SEEDS):
        try:
            run(seed, clocks)
        except AssertionError:
            return
    pytest.fail(f"{MUTANT_SEEDS} seeds did not find it")
