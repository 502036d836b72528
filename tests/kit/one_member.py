"""The API over a state machine, without Raft, sockets or threads: each call is answered at once."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Any, TypeVar, cast
from weakref import WeakSet

from etcdwire.errors import NO_SPACE, ApiError, Code
from etcdwire.hot import HeaderEncoder
from etcdwire.protobuf import Message, decode, encode
from raftkv.api.access import Caller, GuardedCall
from raftkv.api.admission import Mode
from raftkv.api.audit.lines import AuditSink
from raftkv.api.calls import BodyWriter, GatheredBody
from raftkv.api.catch_ups import CatchUps
from raftkv.api.host import AuthChange, FollowingProgress, Limits, Logins, Recheckable
from raftkv.api.known_passwords import KnownPasswords
from raftkv.api.logins import SimpleLogins
from raftkv.api.measures.counters import Metrics
from raftkv.api.open_streams import OpenStreams
from raftkv.api.pages.http import Headers
from raftkv.api.services import UNARY, Unary, new_method_counters
from raftkv.api.turns import Turns
from raftkv.api.v3.standby import NOT_HERE
from raftkv.api.waiters import ReadyWaiter, ResultWaiter
from raftkv.replica.leases import LeaseAsks, Leases
from raftkv.replica.state.machine import Machine
from raftkv.replica.state.standby import Phase, StandbyState, find_write_refusal
from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.range_cache import RangeCache
from raftkv.store.v2.tree import TreeV2
from raftkv.values import ClusterId, Index, Member, MemberId, Membership, Term
from raftkv.watch.change_readers import ChangeReaders

T = TypeVar("T")
R = TypeVar("R", bound=Message)
METHODS = {method.path.decode().rpartition("/")[2]: method for method in UNARY}


def new_machine() -> Machine:
    return Machine(KeyValueStore(NoRows()), TreeV2())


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
        return GatheredBody(self)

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
    """Implements ``api.host.Host``."""

    def __init__(self) -> None:
        self.machine = new_machine()
        self.headers = HeaderEncoder(1, 2)
        self.metrics = Metrics(methods=new_method_counters())
        self.limits = Limits(128, 1 << 20, 2 << 30)
        self.cluster_id = ClusterId(1)
        self.member_id = MemberId(2)
        self.leader_id = MemberId(2)
        self.term = Term(3)
        self.name = "m"
        self.advertised_urls = ("http://c",)
        self.enable_v2 = True
        self.enable_gateway = True
        self.strict_reconfig = True
        self.new_voters_wait = True
        self.pending_count = 0
        self.range_cache = RangeCache()
        self.is_learner = False
        self.was_out_of_touch = False
        self.is_full = self.is_disk_full = False
        self.log_syncs_count = 0
        self.now_ms = 1_000_000
        self.applied_index = Index(10)
        self.log_start = Index(0)
        self.auth_changes: deque[AuthChange] = deque()
        self.bcrypt_cost = 4
        self.lease_ttl_min_s = 2
        self.clock = Leases(lambda: self.machine.lessor, 1000, incarnation=1)
        self.clock.lead(3)
        self.logins: Logins = cast(Logins, None)
        self.passwords: Any = KnownPasswords(b"key", self.run_in_background)
        self.watch_streams: set[Recheckable] = set()
        self.open_streams = OpenStreams()
        self.change_readers = ChangeReaders()
        self.is_history_shortened = False
        self.streams_needing_leader: WeakSet[Any] = WeakSet()
        self.audit: AuditSink | None = None
        self.audit_search = None
        self.samples = None
        self.later: list[Callable[[], None]] = []
        self.turns = Turns(partial(self.call_later, 0), clock=count().__next__)  # one piece a turn
        self.catch_ups = CatchUps(partial(self.call_later, 0), clock=count().__next__)
        self.aside: list[Callable[[], None]] = []
        self.holds_aside = False
        """Whether work for another thread waits until it is asked for."""
        self.before_apply: Callable[[], None] = lambda: None
        """Called once before the next command is applied: what a race would do in between."""
        numbers = count(1)
        self.logins = SimpleLogins(self, lambda: self.now_ms, lambda: f"text{next(numbers)}")  # type: ignore[arg-type]

    @property
    def replica(self) -> Any:
        return self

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

    def live_bytes(self) -> int:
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
    def standby(self) -> StandbyState:
        return self.machine.standby

    def probe_full_disk(self) -> bool:
        return self.is_disk_full

    @property
    def mode(self) -> Mode:
        mode = Mode.DISK_FULL if self.is_disk_full else Mode.NORMAL
        if self.machine.kv.refusal is not None and self.machine.standby.phase == Phase.PRIMARY:
            return mode | Mode.AWAITING_COPY
        return mode | Mode.OVER_QUOTA if self.is_full else mode

    def explain_mode(self) -> ApiError:
        return find_write_refusal(self.standby) or NO_SPACE

    def expect_standby(self) -> None:
        pass

    def following_progress(self) -> FollowingProgress | None:
        return None

    def switch_over(
        self, done: Callable[[ApiError | float], None], *, is_rehearsal: bool = False
    ) -> None:
        del is_rehearsal
        done(NOT_HERE.copy())

    def new_lease_id(self) -> int:
        return 1 << 40

    def change_membership(self, change: Any, waiter: ReadyWaiter) -> None:
        waiter.ready()

    def transfer_leadership(self, to: MemberId, waiter: ReadyWaiter) -> None:
        waiter.ready()

    def when_forgotten(self, done: Callable[[], None]) -> None:
        while self.machine.kv.compactor.has_garbage:
            self.machine.kv.compactor.prune(100)
        done()

    def peer_trouble(self, member_id: MemberId) -> str:
        return ""

    def export_snapshot(self, deliver: Callable[[ApiError], None]) -> Callable[[], None]:
        deliver(ApiError(Code.UNAVAILABLE, "there is no disk here"))
        return lambda: None

    def hash_backend(self, done: Callable[[int], None]) -> None:
        done(7)

    def defragment(self, done: Callable[[ApiError | None], None]) -> None:
        done(None)

    def run_in_background(self, work: Callable[[], T], done: Callable[[T], None]) -> None:
        if self.holds_aside:
            self.aside.append(lambda: done(work()))
        else:
            done(work())

    read_in_background = search_in_background = run_in_background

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

    def call_bytes(self, method: Unary, data: bytes, caller: Caller) -> Answer:
        answer = Answer()
        host: Any = self
        try:
            if self.machine.auth.enabled:
                GuardedCall(host, answer, caller, method, data).run()
            else:
                method.handler(host, answer, data)
        except ApiError as error:
            answer.fail(error)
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
        while self.machine.hub.has_deliveries or self.later:
            self.deliver_once()

    def deliver_once(self) -> None:
        """The same, without what follows from it."""
        for delivery in self.machine.hub.take_deliveries():
            for stream, watch_ids in delivery.receivers:
                stream.deliver(delivery, watch_ids)  # type: ignore[attr-defined]
        self.run_later()

    def run_later(self) -> None:
        """Run what was put off once."""
        later, self.later = self.later, []
        for callback in later:
            callback()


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
