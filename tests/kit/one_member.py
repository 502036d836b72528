"""The API over a state machine, without Raft, sockets or threads: each call is answered at once."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from itertools import count
from pathlib import Path
from typing import Any, TypeVar

from etcdwire.errors import NO_SPACE, ApiError, Code
from etcdwire.protobuf import Message, decode, encode
from raftkv.api.access import Caller
from raftkv.api.admission import Mode
from raftkv.api.audit.lines import Sender
from raftkv.api.calls import BodyWriter, BufferedBody
from raftkv.api.catch_ups import CatchUps
from raftkv.api.dispatch import Client
from raftkv.api.interfaces import FollowingProgress
from raftkv.api.known_passwords import KnownPasswords
from raftkv.api.logins import SimpleLogins
from raftkv.api.measures.counters import Metrics
from raftkv.api.pages.http import Headers
from raftkv.api.scheduler import Scheduler
from raftkv.api.services import STREAMED, UNARY, Unary, new_method_counters
from raftkv.api.settings import ApiSettings, Limits
from raftkv.api.turns import Turns
from raftkv.api.v3.standby import NOT_HERE
from raftkv.api.waiters import ReadyWaiter, ResultWaiter
from raftkv.api.wiring import Api, build_api
from raftkv.replica.leases import LeaseAsks, Leases
from raftkv.replica.state.machine import Machine
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import Phase, StandbyState, find_write_refusal
from raftkv.replication.standby import Standby
from raftkv.server.consensus.subscribers import Subscribers
from raftkv.server.disks.snapshots.leftovers import SPOOL_PREFIX
from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.v2.tree import TreeV2
from raftkv.values import ClusterId, Index, Member, MemberId, Membership, Term

T = TypeVar("T")
R = TypeVar("R", bound=Message)
METHODS = {method.path.decode().rpartition("/")[2]: method for method in UNARY}
WATCH = b"/etcdserverpb.Watch/Watch"
OBSERVE = b"/v3electionpb.Election/Observe"


def new_machine() -> Machine:
    return Machine(ReplicatedState(KeyValueStore(NoRows()), TreeV2()))


@dataclass
class Answer:
    """What became of one call (``calls.Call``)."""

    body: bytes | None = None
    error: ApiError | None = None
    identity: None = None

    closed: Callable[[], None] | None = None

    def on_close(self, callback: Callable[[], None] | None) -> None:
        self.closed = callback

    def begin(self, length: int) -> BodyWriter:
        self.announced = length
        return BufferedBody(self)

    announced: int = 0

    def ok(self, body: bytes) -> None:
        assert self.body is None
        assert self.error is None
        self.body = body

    def fail(self, error: ApiError) -> None:
        assert self.body is None
        assert self.error is None
        self.error = error


@dataclass
class HttpAnswer:
    """A plain request's (``api.pages.http.HttpReply``), as far as it is whole."""

    status: int = 0
    body: bytes = b""
    is_open: bool = True

    def respond(self, status: int, headers: Headers, body: bytes) -> None:
        del headers
        assert not self.status
        self.status, self.body = status, body


@dataclass
class Stream:
    """A streamed call (``calls.OutStream``)."""

    sent: list[bytes] = field(default_factory=list)
    is_open: bool = True
    error: ApiError | None = None
    is_read: bool = True

    def send(self, body: bytes) -> None:
        self.sent.append(body)

    def send_framed(self, data: bytes) -> int:
        self.send(data[5:])
        return self.pending_bytes()

    def send_all(self, bodies: list[bytes]) -> None:
        self.sent.extend(bodies)

    def pending_bytes(self) -> int:
        return 0 if self.is_read else sum(map(len, self.sent))

    def finish(self, error: ApiError | None = None) -> None:
        self.is_open = False
        self.error = error


class OneMember:
    """The real services over one fake of all ``api.interfaces``. It also serves as a ``Target``."""

    def __init__(self) -> None:
        self.machine = new_machine()
        self.metrics = Metrics(methods=new_method_counters())
        self.limits = Limits(128, 1 << 20, 2 << 30)
        self.cluster_id = ClusterId(1)
        self.member_id = MemberId(2)
        self.leader_id = MemberId(2)
        self.term = Term(3)
        self.name = "m"
        self.advertised_urls = ("http://c",)
        self.pending_count = 0
        self.is_learner = False
        self.withdrawal = ""
        self.was_recently_leaderless = False
        self.is_full = self.is_disk_full = False
        self.log_syncs_count = 0
        self.now_ms = 1_000_000
        self.applied_index = Index(10)
        self.log_start = Index(0)
        self.clock = Leases(lambda: self.machine.state.lessor, 1000, incarnation=1)
        self.clock.lead(3)
        self.passwords: Any = KnownPasswords(b"key", self.submit)
        self.is_history_shortened = False
        self.samples = None
        self.live_bytes = 4096
        self.later: list[Callable[[], None]] = []
        self.turns = Turns(partial(self.call_later, 0), clock=count().__next__)  # one piece a turn
        self.catch_ups = CatchUps(partial(self.call_later, 0), clock=count().__next__)
        self.aside: list[Callable[[], None]] = []
        self.holds_aside = False
        """Whether work for another thread waits until it is asked for."""
        self.before_apply: Callable[[], None] = lambda: None
        """Called once before the next command is applied: what a race would do in between."""
        numbers = count(1)
        self.logins = SimpleLogins(
            self, self.machine.local.tokens, lambda: self.now_ms, lambda: f"text{next(numbers)}"
        )

    @property
    def status(self) -> Any:
        return self

    consensus = backend = admission = status

    @property
    def replicated(self) -> ReplicatedState:
        return self.machine.state

    @property
    def local(self):
        return self.machine.local

    @cached_property
    def scheduler(self) -> Scheduler:
        return Scheduler(self.call_later, self.turns, self.catch_ups, self, self, self)

    @cached_property
    def api(self) -> Api:
        """Built at its first use, so that a test can replace parts before."""
        settings = ApiSettings(self.name, self.advertised_urls, self.limits, 4, 2)
        return build_api(
            settings=settings, consensus=self, machine=self.machine, backend=self, admission=self,
            quota=self, standby=self, peers=self, scheduler=self.scheduler, metrics=self.metrics,
            logins=self.logins, passwords=self.passwords, audit=None, audit_search=None,
            samples=self.samples, now_ms=lambda: self.now_ms, new_lease_id=self.new_id,
        )  # fmt: skip

    def use_machine(self, machine: Machine) -> None:
        """Restart the services with another state."""
        self.machine, self.logins.tokens = machine, machine.local.tokens
        vars(self).pop("api", None)

    def open_stream(self, path: bytes, stream: Any, caller: Caller) -> Any:
        """Return the handler of a streaming method, without the dispatcher's checks."""
        method = STREAMED[path]
        return method.open(self.api.dispatcher.services[method.service], stream, caller)

    def audit(self, call: Any, path: bytes, message: bytes, sender: Sender) -> Any:
        """Wrap a call as the dispatcher does."""
        return self.api.auditor.wrap_batch(path, [(call, message, None)], sender)[0][0]

    def service(self, name: str) -> Any:
        return self.api.dispatcher.services[f"etcdserverpb.{name}"]

    @cached_property
    def subscribers(self) -> Subscribers:
        api = self.api
        return Subscribers(
            self.machine.state,
            self.machine.local,
            api.watch.streams,
            api.lock.observers,
            api.http.v2.keys.waits,
        )

    @property
    def commit_index(self) -> Index:
        return self.applied_index

    @property
    def membership(self) -> Membership:
        return Membership(
            {self.member_id: Member(self.member_id, "m", ("http://p",), ("http://c",))}
        )

    def progress(self) -> dict[Any, Any]:
        return {}

    def size_bytes(self) -> int:
        return 8192

    def used_bytes(self) -> int:
        return 4096

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        before, self.before_apply = self.before_apply, lambda: None
        before()
        waiter.applied(self.apply(command))

    def propose_all(self, commands: Sequence[bytes], waiters: Sequence[ResultWaiter]) -> None:
        for command, waiter in zip(commands, waiters, strict=True):
            self.propose(command, waiter)

    def apply(self, command: bytes) -> object:
        self.applied_index = Index(self.applied_index + 1)
        (result,) = self.machine.apply(self.applied_index, self.term, (command,), True)
        return result

    def read(self, waiter: ReadyWaiter) -> None:
        waiter.ready()

    def ask_lease(self, kind: LeaseAsks, lease_id: int, waiter: ResultWaiter) -> None:
        self.clock.tick(self.now_ms)
        answers, _ = self.clock.answer(((kind, lease_id),))
        assert answers is not None
        waiter.applied(answers[0])

    @property
    def state(self) -> StandbyState:
        return self.machine.state.standby

    is_unsound = False

    def probe_full_disk(self) -> bool:
        return self.is_disk_full

    @property
    def mode(self) -> Mode:
        mode = Mode.DISK_FULL if self.is_disk_full else Mode.NORMAL
        if (
            self.machine.state.kv.refusal is not None
            and self.machine.state.standby.phase == Phase.PRIMARY
        ):
            return mode | Mode.AWAITING_COPY
        return mode | Mode.OVER_QUOTA if self.is_full else mode

    def explain_mode(self) -> ApiError:
        return find_write_refusal(self.state) or NO_SPACE

    def expect_standby(self) -> None:
        pass

    def report(self) -> FollowingProgress | None:
        return None

    def switch_over(
        self, done: Callable[[ApiError | float], None], *, is_rehearsal: bool = False
    ) -> None:
        del is_rehearsal
        done(NOT_HERE.copy())

    def new_id(self) -> int:
        return 1 << 40

    def change_membership(self, change: Any, waiter: ReadyWaiter) -> None:
        waiter.ready()

    def transfer_leadership(self, to: MemberId, waiter: ReadyWaiter) -> None:
        waiter.ready()

    def when_compacted(self, done: Callable[[], None]) -> None:
        while self.machine.state.kv.compactor.has_garbage:
            self.machine.state.kv.compactor.prune(100)
        done()

    def trouble(self, member_id: MemberId) -> str:
        return ""

    def export_snapshot(self, deliver: Callable[[ApiError], None]) -> Callable[[], None]:
        deliver(ApiError(Code.UNAVAILABLE, "there is no disk here"))
        return lambda: None

    def hash_backend(self, done: Callable[[int], None]) -> None:
        done(7)

    def defragment(self, done: Callable[[ApiError | None], None]) -> None:
        done(None)

    def submit(self, work: Callable[[], T], done: Callable[[T], None]) -> None:
        if self.holds_aside:
            self.aside.append(lambda: done(work()))
        else:
            done(work())

    def run_held_aside(self) -> None:
        """Do what was put off to another thread, in order."""
        while self.aside:
            self.aside.pop(0)()

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> None:
        self.later.append(callback)

    # --- asking -----------------------------------------------------------------------------

    def call(self, name: str, request: Message, caller: Caller | None = None) -> Answer:
        """Call a method as the codecs do."""
        return self.call_bytes(METHODS[name], encode(request), caller or Caller())

    def call_bytes(self, method: Unary, data: bytes, caller: Caller, call: Any = None) -> Answer:
        answer = call or Answer()
        client = Client(self.turns.client, caller.common_name, "there")
        metadata = {b"token": caller.token.encode("latin-1")}
        self.api.dispatcher.call(client, method, metadata, [(answer, data, None)])
        error = getattr(answer, "error", None)
        assert error is None or error.code != Code.INTERNAL or "unmarshalling" in error.message, (
            error
        )
        return answer

    def must(
        self, name: str, request: Message, response: type[R], caller: Caller | None = None
    ) -> R:
        """Call a method that has to succeed."""
        answer = self.call(name, request, caller)
        assert answer.error is None, (name, answer.error)
        assert answer.body is not None
        return decode(response, answer.body)

    def deliver(self) -> None:
        """Pass what was applied to those who watch, and what was put off along with it."""
        while self.machine.local.hub.has_deliveries or self.later:
            self.deliver_once()

    def deliver_once(self) -> None:
        """The same, without what follows from it."""
        for delivery in self.machine.local.hub.take_deliveries():
            for stream, watch_ids in delivery.receivers:
                stream.deliver(delivery, watch_ids)  # type: ignore[attr-defined]
        self.run_later()

    def run_later(self) -> None:
        """Run what was put off once."""
        later, self.later = self.later, []
        for callback in later:
            callback()


def make_standby(member: Any, clock: Callable[[], float] = time.monotonic) -> Standby:
    """Return the standby of a ``OneMember`` that has a ``config``."""
    spool = Path(member.config.data_dir) / "member" / SPOOL_PREFIX
    return Standby(member, member.config.follow, spool, lambda _: None, tuple, clock)


Change = Callable[[OneMember], object]


class Laggard(OneMember):
    """Applies the news when it asks the others for anything."""

    news: Change | None = None

    def catch_up(self) -> None:
        news, self.news = self.news, None
        if news is not None:
            news(self)

    def read(self, waiter: ReadyWaiter) -> None:
        self.catch_up()
        super().read(waiter)

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        self.catch_up()
        super().propose(command, waiter)
