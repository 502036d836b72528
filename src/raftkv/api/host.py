"""Interfaces between the API and the server: what handlers need of a member."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Protocol, TypeVar
from weakref import WeakSet

from etcdwire.data_classes import frozen
from etcdwire.errors import ApiError
from etcdwire.hot import HeaderEncoder
from etcdwire.own_services.samples import MemberSample
from etcdwire.protobuf import REQUEST_FIELDS_MAX
from raftkv.api.admission import Mode
from raftkv.api.audit.lines import AuditSink
from raftkv.api.catch_ups import CatchUps
from raftkv.api.freshness import Freshness
from raftkv.api.known_passwords import KnownPasswords
from raftkv.api.measures.counters import Metrics
from raftkv.api.open_streams import OpenStreams
from raftkv.api.turns import Turns
from raftkv.api.waiters import ReadyWaiter, ResultWaiter
from raftkv.replica.leases import LeaseAsks
from raftkv.replica.state.machine import Machine
from raftkv.replica.state.standby import StandbyState
from raftkv.replica.views import FollowerProgress, ReplicaViews
from raftkv.store.range_cache import RangeCache
from raftkv.values import ClusterId, MemberId, Membership, MembershipChange, Term
from raftkv.watch.change_readers import ChangeReaders

T = TypeVar("T")


class Logins(Protocol):
    """How users prove who they are: the tokens of one member."""

    def user_of(self, token: str) -> str | None:
        """The user behind a token, None when it is unknown or over."""

    def issue(self, name: str, credential_revision: int, answer: Callable[[object], None]) -> None:
        """Make a token for a user whose password was right.

        ``answer`` gets the token's text, or the ``ApiError`` that stands in its place.
        """


@frozen
class Limits:
    """Limits that an operator may set."""

    max_txn_ops: int
    max_request_bytes: int
    quota_bytes: int

    @property
    def fields_max(self) -> int:
        """Of a request, transactions included: a guard and two operations have some twenty."""
        return max(REQUEST_FIELDS_MAX, 24 * self.max_txn_ops)


class AuthChange(Protocol):
    """A change of users or roles that waits for its turn (``v3.auth_changes``)."""

    def begin(self) -> None:
        """Those before it have ended."""

    def fail(self, error: ApiError) -> None:
        """It will not get its turn."""


class Listener(Protocol):
    """A client's call that is told what is applied."""

    def leave(self, error: ApiError) -> None:
        """End the call: it cannot be told all that it should."""


class Recheckable(Listener, Protocol):
    """Something open that rests on a user's rights."""

    def recheck(self) -> None:
        """Users or roles changed: end what is no longer allowed."""


class Samples(Protocol):
    """What a member notes of itself every few seconds."""

    @property
    def is_just_started(self) -> bool:
        """Whether it has noted nothing since its start."""

    def read(self, after_ms: int, until_ms: int, limit: int | None = None) -> list[MemberSample]:
        """Samples of a time, the oldest so many in order; from any thread."""

    def read_times_later(self) -> Callable[[], bytes]:
        """What reads, on any thread, when revisions were made (``etcdwire.changes.times``)."""


class AuditSearch(Protocol):
    """The audit log of this member, to be read again."""

    def search(
        self, wanted: tuple[bytes, bytes], since_ms: int, file_id: int, offset: int
    ) -> AuditFound:
        """Look for changes of a range in one piece of it; from any thread.

        Raises:
            OSError: it cannot be read, or was rotated.
        """


@frozen
class AuditFound:
    """What a piece of the audit log holds, and where the next one begins; 0 at the end."""

    lines: list[bytes]
    """JSON, the oldest first."""
    next_file_id: int = 0
    next_offset: int = 0
    damaged: str = ""
    """The name of a file of which only a part could be read."""
    dropped: int = 0
    """How many requests it says were not logged."""
    shortened: int = 0
    """How many of its lines may have left out a wanted key."""


class Timer(Protocol):
    """A callback that is scheduled."""

    def cancel(self) -> None: ...


class Host(Protocol):
    """The member as its API sees it."""

    machine: Machine
    metrics: Metrics
    headers: HeaderEncoder
    limits: Limits
    cluster_id: ClusterId
    member_id: MemberId
    name: str
    advertised_urls: tuple[str, ...]
    """Where clients reach this member."""
    enable_v2: bool
    enable_gateway: bool
    strict_reconfig: bool
    range_cache: RangeCache
    new_voters_wait: bool
    """Whether a member that is added as a voter first catches up as a learner."""
    logins: Logins
    auth_changes: deque[AuthChange]
    """The first one is under way."""
    bcrypt_cost: int
    passwords: KnownPasswords
    lease_ttl_min_s: int
    watch_streams: set[Recheckable]
    """Open Watch calls: they end when their user loses the right to them."""
    open_streams: OpenStreams
    change_readers: ChangeReaders
    streams_needing_leader: WeakSet[Any]
    """Streams whose clients would rather try another member than wait for a leader here."""
    audit: AuditSink | None
    """Takes note of requests that have ended; None when nobody asked for it."""
    audit_search: AuditSearch | None
    """None when no audit log is kept in a file."""
    samples: Samples | None
    turns: Turns
    catch_ups: CatchUps
    freshness: Freshness

    @property
    def term(self) -> Term:
        """The current Raft term."""

    @property
    def leader_id(self) -> MemberId:
        """The known leader, 0 when none."""

    @property
    def membership(self) -> Membership:
        """The applied membership."""

    def peer_trouble(self, member_id: MemberId) -> str:
        """Why a member cannot be reached; empty when it can."""

    @property
    def replica(self) -> ReplicaViews:
        """The state of Raft and its log."""

    @property
    def was_out_of_touch(self) -> bool:
        """Whether this member hung or had no leader lately: what clients did may be old news."""

    def probe_full_disk(self) -> bool:
        """Ask the disks whether one is full, or will be after the next few writes."""

    @property
    def mode(self) -> Mode:
        """The modes that limit clients' writes at this member (``admission``)."""

    def explain_mode(self) -> ApiError:
        """The error for a write that the mode refuses."""

    @property
    def standby(self) -> StandbyState:
        """The cluster's part as clients see it: one that is about to follow another is a standby already."""

    @property
    def now_ms(self) -> int:
        """Wall clock, milliseconds."""

    def progress(self) -> dict[MemberId, FollowerProgress]:
        """Followers as the leader sees them."""

    def size_bytes(self) -> int:
        """Size of the backend's file."""

    def used_bytes(self) -> int:
        """Bytes of it in use."""

    def live_bytes(self) -> int:
        """About how many of those a compaction of all history would leave."""

    @property
    def is_history_shortened(self) -> bool:
        """Whether early compaction has made history shorter than configured."""

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        """Replicate and apply one command."""

    def propose_all(self, commands: Sequence[bytes], waiters: Sequence[ResultWaiter]) -> None:
        """Replicate and apply several commands; there has to be a leader."""

    def read(self, waiter: ReadyWaiter) -> None:
        """Call ``waiter.ready`` when a linearizable read may be answered."""

    def ask_lease(self, kind: LeaseAsks, lease_id: int, waiter: ResultWaiter) -> None:
        """Ask the leader about a lease; ``waiter.applied`` gets a ``LeaseAnswer``."""

    def new_lease_id(self) -> int:
        """A random id: positive, 63 bits."""

    def change_membership(self, change: MembershipChange, waiter: ReadyWaiter) -> None:
        """Propose one membership change."""

    def transfer_leadership(self, to: MemberId, waiter: ReadyWaiter) -> None:
        """Hand leadership to another member."""

    def export_snapshot(
        self, deliver: Callable[[SnapshotSource | ApiError], None]
    ) -> Callable[[], object]:
        """Flush, then hand over a snapshot file in etcd's form, or why there is none.

        Returns what gives it up before that.
        """

    def when_forgotten(self, done: Callable[[], None]) -> None:
        """Call this once what compactions allowed to forget is gone from the backend."""

    def hash_backend(self, done: Callable[[int], None]) -> None:
        """Call this with a checksum of all replicated rows of the backend."""

    def defragment(self, done: Callable[[ApiError | None], None]) -> None:
        """Rewrite the backend's file without its free pages; then call this."""

    def expect_standby(self) -> None:
        """Make sure, as leader, that all members can take part in handing over."""

    def following_progress(self) -> FollowingProgress | None:
        """What this member knows of the primary; None when it does not read it."""

    def switch_over(self, done: Callable[[ApiError | float], None], *, is_rehearsal: bool) -> None:
        """Let this standby take over from its primary, without a loss.

        ``done`` gets the seconds in which neither took writes, in a rehearsal those to expect.
        """

    def read_in_background(self, work: Callable[[], T], done: Callable[[T], None]) -> None:
        """As ``run_in_background``, on a thread of its own: no login waits for a disk."""

    def search_in_background(self, work: Callable[[], T], done: Callable[[T], None]) -> None:
        """The same for the audit log, whose disk may hang while that of the data is well."""

    def run_in_background(self, work: Callable[[], T], done: Callable[[T], None]) -> None:
        """Do slow arithmetic on another thread, then call ``done`` on the loop.

        Raises:
            UnavailableError: too much of it is waiting already.
        """

    def call_later(self, delay_s: float, callback: Callable[[], None], /) -> Timer:
        """Run something later on the loop."""


@frozen
class FollowingProgress:
    """How far a standby is, as the member knows that reads the primary."""

    source_revision: int
    """The primary's, when it was asked last."""
    lag_s: float
    """How old the standby's state is."""
    error: str
    """Why nothing is followed at the moment; empty when all is well."""
    is_promoting: bool = False


class SnapshotSource(Protocol):
    """A snapshot being read."""

    size_bytes: int

    def next_chunk(self) -> bytes | None:
        """The next piece, None at the end."""

    def close(self) -> None:
        """Release the view."""


def list_reached(host: Host) -> frozenset[MemberId]:
    """The other members that this one reaches.

    A leader also knows who answers: the connection to a machine that is lost stands for a while.
    """
    reached = {i for i in host.membership.members if i != host.member_id}
    progress = host.progress()
    if progress:
        reached &= {i for i, p in progress.items() if p.is_active or p.was_active}
    return frozenset(i for i in reached if not host.peer_trouble(i))
