"""Two standbys of one primary, and promotions that end at any step.

The primary is raftkvd or etcd, which differ in how they stop writing. Between any two calls of a
switch clients write, standbys follow, the other standby tries the same, or the member that leads the
switch dies, or is replaced and goes on all the same. Any of them may pause while others go on. A member
of the primary is cut off, and answers what needs no quorum. An old etcd withholds deletions.
The primary may be far away or behind etcd's proxy, and a standby's disk may fill at any time.
Whatever happens: what was acknowledged is in the cluster that takes writes, there is one in the end,
and a standby that cannot be up to date any more says so.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, TypeVar, cast

from etcdwire import messages as m
from etcdwire.changes.rows import key_of, origin_of
from etcdwire.errors import ApiError, Code
from etcdwire.messages_auth import (
    AuthRoleAddRequest,
    AuthUserAddRequest,
    AuthUserChangePasswordRequest,
    HeaderOnly,
)
from etcdwire.own_services.standby import SERVICE, is_stop_mark
from etcdwire.protobuf import Message, decode
from kvclient import Client, KvClientError, RequestError, Unavailable
from kvclient.methods.applied_index import TEMPORARY_ROLE
from raftkv.api.waiters import ReadyWaiter, ResultWaiter
from raftkv.lease.lessor import UNKNOWN_TTL_S
from raftkv.replica.effects import Rejected, Rejection
from raftkv.replica.state.standby import VOID, Phase, StandbyCommand, StandbyOp, encode_standby
from raftkv.replication import etcd_stop
from raftkv.replication.disk_space import DiskSpace
from raftkv.replication.poller import MetadataPoller
from raftkv.replication.promotion import Promotion
from raftkv.replication.proposals import NotAppliedError, list_names
from raftkv.replication.session import ReplicaPosition, ReplicationSession
from raftkv.replication.settings import FollowSettings
from raftkv.replication.source import TIMEOUT_S
from raftkv.replication.standby import HAND_OVER_S
from raftkv.replication.state import Stage, State
from raftkv.replication.tasks import Replication
from raftkv.values import MemberId, Term
from tests.kit.one_member import make_standby
from tests.simulation.promotions import scheduler
from tests.simulation.promotions.cluster import UPGRADES, Cluster, SocketlessSource

RIVAL = etcd_stop.make_mark(4, ["http://c"], 0)
ROOMS = (DiskSpace(), DiskSpace(), DiskSpace(("m2",)), DiskSpace(("m2", "m3"), has_quorum=False))
SETTINGS = FollowSettings(("http://p",))
STEPS = 40
CALLS_MAX = 2000
"""Of one switch."""
DEPTH_MAX = 2
"""So many things happen within each other; without a limit some seeds never end."""
R = TypeVar("R", bound=Message)


class KilledError(BaseException):
    """The process of a standby's leader ended."""


class NoQuorumError(BaseException):
    """A request would never end. It passes through the dispatcher, which catches only ``Exception``."""


class StaleMember(Cluster):
    """Of the primary: it has a part of the log, and reaches no quorum."""

    def __init__(self, primary: Cluster, chance: random.Random) -> None:
        super().__init__(primary.cluster_id, chance)
        self.member_id = MemberId(7)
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
        except NoQuorumError:
            return None

    def read(self, waiter: ReadyWaiter) -> None:
        if not self._reads_alone:
            raise NoQuorumError
        waiter.ready()

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        raise NoQuorumError


class Task(scheduler.Task):
    """What stops between two calls for as long as others go on: only one thread runs at a time."""

    def __init__(self, world: World, run: Callable[[], None]) -> None:
        super().__init__("", run)
        self._world = world

    def resume(self) -> None:
        world = self._world
        before, world.task = (world.task, world.depth), self
        super().resume()
        world.task, world.depth = before
        if self.error is not None:
            raise self.error

    def pause(self) -> None:
        self._world.paused.append(self)
        super().pause()


class Leader:
    """A member that leads a cluster, until another one does."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.leader_id = cluster.member_id
        self.consensus = self

    def __getattr__(self, name: str) -> Any:
        return getattr(self._cluster, name)

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        if self.leader_id == self._cluster.member_id:
            self._cluster.propose(command, waiter)
        else:
            waiter.rejected(Rejected((), Rejection.LEADER_CHANGED))


class Turn:
    """``Replication.metadata_lock`` without threads: who would have to wait tries again later."""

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
        super().__init__([*world.primary.versions] or "http://p")
        self.world = world
        self.standby = standby
        self.switching: Replication | None = None
        """That of the switch whose calls these are."""
        self.turn = standby.replication.metadata_lock
        self.calls_count = 0
        self.has_begun_stop = False

    def call(self, path: bytes, request: Message, response: type[R], **how: Any) -> R:
        world = self.world
        is_brought = path.startswith((b"/etcdserverpb.Lease/", b"/etcdserverpb.Auth/"))
        is_brought &= (
            world.primary.machine.state.standby.phase != Phase.RETIRED
        )  # asked for its header
        is_brought &= not path.endswith((b"/RoleAdd", b"/RoleDelete"))  # these ask for nothing
        assert cast(Turn, self.turn).is_taken or not is_brought, "older answers may replace it"
        assert not world.has_lone_guard(), "a member that restarts would miss writes"
        if self.switching:
            self.check_switch(self.switching)
        world.now_s += world.round_trip_s
        if path.endswith(b"/HashKV") or (isinstance(request, m.RangeRequest) and request.limit):
            self.await_rows(how.get("timeout_s") or TIMEOUT_S, 1 if how.get("endpoint") else 3)
        world.happen(self.standby)
        if (world.is_etcd or self.standby is world.proxied) and path.startswith(SERVICE):
            raise RequestError(Code.UNIMPLEMENTED, "unknown service")
        if world.is_early_raftkvd and path.endswith(b"/Users"):
            raise RequestError(Code.UNIMPLEMENTED, "unknown method")
        rivalry = 0.2 if path.endswith((b"/Alarm", b"/HandOver")) else 0
        world.pause(rivalry)
        world.primary = next(world.answering, world.primary)
        answer = world.ask_any_member(path, request, response)
        answer = world.primary.answer_from(how.get("endpoint"), request, answer)
        world.pause(rivalry)
        world.happen(self.standby)
        if not world.is_quiet and world.chance.random() < 0.003:
            raise Unavailable("the connection broke before the answer", is_ambiguous=True)
        return answer

    def await_rows(self, timeout_s: float, endpoints_count: int) -> None:
        """The endpoints that may be asked share the time."""
        world = self.world
        is_too_large = world.primary.is_old_etcd  # so only counting finds withheld deletions
        if is_too_large or world.reading_s > timeout_s / endpoints_count:
            world.now_s += timeout_s
            raise Unavailable("no answer in time")
        world.now_s += world.reading_s

    def check_switch(self, replication: Replication) -> None:
        self.calls_count += 1
        state = replication.state
        assert self.calls_count < CALLS_MAX, "it never ends"
        assert state.stage is not Stage.IDLE, "the status hides that it may take over"
        if self.has_begun_stop:
            return
        self.has_begun_stop = state.stage is Stage.SWITCHING
        if self.has_begun_stop:
            assert not self.standby.room.full, "a member would refuse writes"
            assert state.is_verified, "it stops a primary that may have another history"
        if self.world.has_break(0.5 if self.has_begun_stop else 0.05):
            replication.send(State.session_closed)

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


class PrimarySource(SocketlessSource):
    def find_compacted(self, known: int) -> int:
        return max(known, cast(PrimaryClient, self.client).world.compacted)

    def has_compacted(self, revision: int) -> bool:
        world = cast(PrimaryClient, self.client).world
        return super().has_compacted(revision) or revision < world.compacted

    def list_leases(self, read: m.ResponseHeader) -> list[int]:
        world = cast(PrimaryClient, self.client).world
        before = dict(world.primary.machine.state.lessor.leases)
        listed, after = super().list_leases(read), world.primary.machine.state.lessor.leases
        lasting = {lease_id for lease_id in before if after.get(lease_id) is before[lease_id]}
        assert lasting.issubset(listed), "the standby would end a lease that lives"
        return listed

    def save_snapshot(self, path: Path, is_over: Callable[[], bool]) -> None:
        """See ``World.read_users``."""
        world = cast(PrimaryClient, self.client).world
        assert world.is_etcd or world.proxied or world.is_early_raftkvd, "users cost a snapshot"


class Standby:
    """A cluster that follows the primary, and the member that leads it."""

    def __init__(self, world: World, number: int, name: str) -> None:
        self.world = world
        self.cluster = Cluster(number, world.chance, name)
        self.leader = Leader(self.cluster)
        self.switching: Leader | None = None
        self.room = DiskSpace()
        self.copy()

    def copy(self) -> None:
        self.apply(StandbyCommand(StandbyOp.BEGIN, other="http://p"))
        copied = self.cluster.machine.state.standby.number
        source_id = self.world.primary.cluster_id
        self.apply(StandbyCommand(StandbyOp.COMPLETE, copied, source_id=source_id, revision=1))
        self.start()
        self.follow()

    def apply(self, command: StandbyCommand) -> None:
        assert isinstance(self.cluster.apply(encode_standby(command)), tuple)

    @property
    def phase(self) -> int:
        return self.cluster.machine.state.standby.phase

    def start(self) -> None:
        """Another member leads from now on; the former one may not know it yet."""
        self.leader.leader_id = MemberId(99)
        self.leader = Leader(self.cluster)
        self.begin()

    def begin(self) -> None:
        self.replication = Replication(State.begin(self.world.now_s))
        self.replication.metadata_lock = cast(Any, Turn())
        self.poller = self.new_poller()

    def regain(self) -> None:
        """The same member leads again, after another one that did nothing."""
        self.cluster.term = Term(self.cluster.term + 1)
        self.replication.stop()  # a look that has begun goes on
        self.begin()

    def new_poller(self) -> MetadataPoller:
        made = MetadataPoller(cast(Any, self.leader), SETTINGS, self.replication, Path("unused"))
        made.source = PrimarySource(PrimaryClient(self.world, self))
        return made

    def follow(self, withheld: bytes | None = None) -> None:
        """Take over all that the primary has, but for the deletion of one key."""
        kv, theirs = self.cluster.machine.state.kv, self.world.primary.machine.state.kv
        if not self.room.has_quorum:
            return
        if self.phase == Phase.FOLLOWING and self.replication.state.fork:
            self.copy()
        elif self.phase == Phase.FOLLOWING:
            header = m.ResponseHeader(self.world.primary.cluster_id, revision=theirs.revision)
            session = ReplicationSession(
                ReplicaPosition(self.cluster.machine.state.standby, kv.revision), header
            )
            rows = list(theirs.history(session.revision))
            rows = [row for row in rows if not (row[0] & 1 and key_of(row[1]) == withheld)]
            for command in session.take(self.world.primary.cluster_id, rows):
                assert isinstance(self.cluster.apply(command), tuple)
            self.replication.send(State.changes_applied)
            state = self.replication.state
            lasting = 0.95 if state.stage is Stage.SWITCHING else 0.7
            if self.world.is_quiet or self.world.chance.random() >= lasting:
                self.replication.send(State.verified, state.epoch)

    def look(self) -> None:
        """What the poller's thread does every second."""
        if self.phase in (Phase.COPYING, Phase.FOLLOWING):
            self.guard(self.poller.poll)
            if self.replication.state.retirement and not (
                self.world.is_etcd or self.world.proxied
            ):
                assert self.world.primary.machine.state.standby.phase == Phase.RETIRED, (
                    "wrong advice"
                )

    def promote(self, *, is_rehearsal: bool = False) -> None:
        if self.phase == Phase.FOLLOWING and self.switching is not self.leader:
            leader = self.switching = self.leader
            has_retired = self.world.primary.machine.state.standby.phase == Phase.RETIRED
            hear = partial(self.hear, None if has_retired else self.replication)
            looking = self.new_poller()
            if not is_rehearsal:
                cast(PrimaryClient, looking.source.client).switching = self.replication
            made = Promotion(
                cast(Any, leader),
                looking,
                hear,
                ask_disks=lambda: self.room,
                is_rehearsal=is_rehearsal,
            )
            self.guard(made.run)
            if self.switching is leader:
                self.switching = None

    def hear(self, replication: Replication | None, result: ApiError | float) -> None:
        """What is said of a promotion is true, unless another member went on with it."""
        assert isinstance(result, float) or "AssertionError" not in result.message, result
        assert VOID.message not in str(result), "that tells an operator nothing"
        assert replication is None or replication.state.stage is Stage.IDLE
        if replication is self.replication:
            self.check_cut_off()
        if isinstance(result, ApiError) and result.code == Code.UNAVAILABLE:
            assert "may still take over" in result.message, result.message
            is_stopped = not self.world.takes_writes(self.world.primary)
            assert is_stopped or "the primary has stopped" not in result.message, result.message
        if isinstance(result, ApiError) and self.phase == Phase.PRIMARY:
            assert "took over already" in result.message, result.message
        if isinstance(result, float):
            assert self.phase == Phase.PRIMARY
            is_doubted = (
                result > 0 and replication is not None and not replication.state.is_verified
            )
            assert not is_doubted, "the primary may have had another history"
            primary = self.world.primary
            if not self.world.is_etcd and primary.machine.state.standby.phase == Phase.PRIMARY:
                assert not primary.has_late_expiry, "the old primary's revision runs on"
        elif self.replication is replication and "not promoted" in result.message:
            theirs, ours = (
                self.world.primary.machine.state.standby,
                self.cluster.machine.state.standby,
            )
            assert (theirs.phase, theirs.number) != (Phase.RETIRED, ours.hand_over), result.message

    def guard(self, run: Callable[[], None]) -> None:
        try:
            run()
        except (KvClientError, NotAppliedError):
            pass
        except KilledError:
            self.start()  # if it was replaced before, its successor dies as well
            self.check_cut_off()

    def check_cut_off(self) -> None:
        """A load balancer may drop a primary that this standby has stopped: the status would say so."""
        cluster, alarms = self.cluster, self.world.primary.machine.state.alarms.active
        names = list_names(cast(Any, cluster))
        if any(etcd_stop.is_mark_of(mark, cluster.cluster_id, names) for mark, _ in alarms):
            later = self.replication.state.poll_failed("refused")
            has_switched = bool(cluster.machine.state.standby.token)
            told = later.describe_problem(self.world.now_s + TIMEOUT_S, has_switched=has_switched)
            assert later.retirement or "load balancer" in told, "nobody takes writes, and why?"


def count_versions(cluster: Cluster) -> dict[bytes, int]:
    """Of each key, by its rows, as a member of an earlier release does: a missing deletion shows."""
    versions: dict[bytes, int] = {}
    for row_id, row in cluster.machine.state.kv.rows.scan(0):
        former = versions.pop(key_of(row), None)
        if not row_id & 1:
            versions[key_of(row)] = origin_of(row)[1] if former is None else former + 1
    return versions


class World:
    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.now_s = 1000.0
        self.is_etcd = self.chance.random() < 0.5
        self.is_early_raftkvd = seed % 3 == 0
        """It reveals passwords only in snapshots."""
        self.primary = Cluster(1, self.chance)
        self.primary.is_old_etcd = self.is_etcd and seed % 2 == 0
        self.primary.versions = UPGRADES.get(seed % 16, {}) if self.is_etcd else {}
        self.compacted = 0
        """What the primary says; it keeps its history, of which copies are made here."""
        self.had_rival = False
        self.answering: Iterator[Cluster] = iter(())
        """Who is at the primary's address for each of the next calls; the last one stays."""
        self.part = make_standby(cast(Any, self.primary), lambda: self.now_s)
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
        self.has_user = seed % 8 in (2, 5) and not (self.is_etcd and self.stale_share)
        """Not where an etcd's snapshot may be out of date: 3.4 does not tell."""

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
        return [m.KeyValue(key, value=row) for key, row in member.machine.state.auth.rows()]

    def retire_for(self, successor: Cluster) -> None:
        primary, url = self.primary, successor.client_url
        command = StandbyCommand(StandbyOp.HAND_OVER, other=url, source_id=successor.cluster_id)
        primary.apply(encode_standby(command))
        number, copied = (
            primary.machine.state.standby.number,
            successor.machine.state.standby.number,
        )
        successor.apply(encode_standby(StandbyCommand(StandbyOp.ROWS, copied, hand_over=number)))
        command = StandbyCommand(StandbyOp.RETIRE, number)
        primary.apply(encode_standby(command))

    def takes_writes(self, cluster: Cluster) -> bool:
        machine = cluster.machine
        return machine.state.standby.phase == Phase.PRIMARY and not machine.state.alarms.active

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
        if self.has_user:
            self.change_password()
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
        is_there = (RIVAL, etcd_stop.ALARM) in self.primary.machine.state.alarms.active
        if self.primary.machine.state.alarms.active and self.chance.random() < (
            0.4 if is_there else 0.15
        ):
            self.set_rival(m.AlarmAction.DEACTIVATE if is_there else m.AlarmAction.ACTIVATE)

    def has_break(self, probability: float) -> bool:
        """Whether the connection to a distant primary breaks, so that it may have been replaced."""
        return bool(self.round_trip_s) and not self.is_quiet and self.chance.random() < probability

    def has_lone_guard(self) -> bool:
        """Whether an old etcd does not obey a guard that is on, unless a rival without one caused that."""
        self.had_rival &= bool(self.primary.machine.state.alarms.active)
        guards = [
            one for one, kind in self.primary.machine.state.alarms.active if is_stop_mark(one)
        ]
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
        self.expected[b"kept"], self.compacted = b"", self.primary.machine.state.kv.revision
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

    def change_password(self) -> None:
        """That alone, once the standbys have its user."""
        added = AuthUserAddRequest("ann", hashedPassword="b2xk")
        self.primary.ask(b"/etcdserverpb.Auth/UserAdd", added, HeaderOnly)
        self.is_quiet = True
        for standby in self.standbys:
            standby.look()
        self.is_quiet = False
        changed = AuthUserChangePasswordRequest("ann", hashedPassword="bmV3")
        self.primary.ask(b"/etcdserverpb.Auth/UserChangePassword", changed, HeaderOnly)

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
            standby.room = DiskSpace()
        while self.paused:
            self.paused.pop().resume()
        for standby in self.standbys * 2:
            standby.follow()
            standby.look()
        phase = self.primary.machine.state.standby.phase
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
            assert writable[0].machine.state.kv.index.revisions(row.key) == numbers
        assert count_versions(writable[0]) == {row.key: row.version for row in found.kvs}
        leases = writable[0].machine.state.lessor.leases.values()
        assert {lease.lease_id: lease.granted_s for lease in leases} == self.leases
        assert writable[0].machine.state.auth.roles.keys() - {TEMPORARY_ROLE} == self.roles
        assert writable[0].machine.state.auth.users == self.primary.machine.state.auth.users
        self.promotions = writable[0] is not self.primary
        if self.promotions and self.primary.is_old_etcd:
            self.fill(self.primary)
            assert self.primary.obeyed == {m.AlarmType.CORRUPT}, "it takes deletions again"
        for standby in self.standbys:
            if standby.phase == Phase.FOLLOWING:
                is_told = bool(standby.replication.state.problem)
                assert is_told == self.promotions, "its data is old, and it is silent"
