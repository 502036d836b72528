"""What the services need from the server. Each interface names its one implementation."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol, TypeVar

from etcdwire.data_classes import frozen
from etcdwire.errors import ApiError
from etcdwire.own_services.samples import MemberSample
from raftkv.api.admission import Mode
from raftkv.api.waiters import ReadyWaiter, ResultWaiter
from raftkv.replica.leases import LeaseAsks
from raftkv.replica.state.standby import StandbyState
from raftkv.replica.views import ReplicaViews
from raftkv.values import ClusterId, MemberId, Membership, MembershipChange, Term

T = TypeVar("T")


class Consensus(Protocol):
    """This member's side of Raft (``server.consensus.driver.Driver``)."""

    cluster_id: ClusterId
    member_id: MemberId
    status: ReplicaViews
    withdrawal: str
    """Why this member takes no part in Raft until it restarts; empty while it does."""

    @property
    def term(self) -> Term: ...

    @property
    def leader_id(self) -> MemberId:
        """``NO_MEMBER`` if no leader is known."""

    @property
    def membership(self) -> Membership:
        """The applied membership."""

    @property
    def was_recently_leaderless(self) -> bool:
        """Whether this member stalled or had no leader within the last election timeout."""

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        """Replicate and apply a command. Without a leader, it waits for up to two elections."""

    def propose_all(self, commands: Sequence[bytes], waiters: Sequence[ResultWaiter]) -> None:
        """Propose several commands in order."""

    def read(self, waiter: ReadyWaiter) -> None:
        """Call ``waiter.ready`` once a linearizable read is safe (Raft's ReadIndex)."""

    def ask_lease(self, kind: LeaseAsks, lease_id: int, waiter: ResultWaiter) -> None:
        """Ask the leader about a lease; ``waiter.applied`` gets a ``LeaseAnswer``."""

    def change_membership(self, change: MembershipChange, waiter: ReadyWaiter) -> None: ...

    def transfer_leadership(self, to: MemberId, waiter: ReadyWaiter) -> None: ...

    def expect_standby(self) -> None:
        """Raise the cluster's level, so that it can follow or be followed."""


class Admission(Protocol):
    """What limits writes at this member (``server.consensus.admission.WriteAdmission``)."""

    @property
    def mode(self) -> Mode: ...

    def explain_mode(self) -> ApiError:
        """Return the error for a write that the mode refuses."""


class SnapshotSource(Protocol):
    """An open snapshot file."""

    size_bytes: int

    @property
    def is_ready(self) -> bool:
        """Whether ``next_chunk`` returns without waiting for the disk."""

    def when_ready(self, then: Callable[[], None]) -> None: ...

    def next_chunk(self) -> bytes | None:
        """Return None at the end."""

    def close(self) -> None: ...


class Backend(Protocol):
    """The store's files (``server.disks.member_store.MemberStore``)."""

    @property
    def is_unsound(self) -> bool:
        """Whether an entry has waited too long for this member's disk (ADR 10)."""

    def size_bytes(self) -> int: ...

    def used_bytes(self) -> int:
        """Return the bytes in use at the last commit."""

    def probe_full_disk(self) -> bool:
        """Whether a disk is full, or will be after the next few writes."""

    def export_snapshot(
        self, deliver: Callable[[SnapshotSource | ApiError], None]
    ) -> Callable[[], object]:
        """Write a snapshot in etcd's format. Return a function that cancels the export."""

    def when_compacted(self, done: Callable[[], None]) -> None:
        """Call ``done`` once all compacted rows are deleted."""

    def hash_backend(self, done: Callable[[int], None]) -> None:
        """Pass a checksum of all replicated rows to ``done``."""

    def defragment(self, done: Callable[[ApiError | None], None]) -> None: ...


class QuotaUsage(Protocol):
    """How history uses the quota (``server.periodic.quota.Quota``)."""

    live_bytes: int
    """About how much a compaction of all history would leave."""

    @property
    def is_history_shortened(self) -> bool:
        """Whether early compaction has made history shorter than configured."""


@frozen
class FollowingProgress:
    """A standby's progress, as its leader sees it."""

    source_revision: int
    """The primary's revision at the last poll."""
    lag_s: float
    error: str
    """Why replication has stopped; empty while it runs."""
    is_promoting: bool = False


class StandbyControl(Protocol):
    """The cluster's role in replication (``replication.standby.Standby``)."""

    @property
    def state(self) -> StandbyState:
        """The role that clients see: a cluster that is about to follow is already a standby."""

    def report(self) -> FollowingProgress | None:
        """Return None unless this member reads from a primary."""

    def switch_over(self, done: Callable[[ApiError | float], None], *, is_rehearsal: bool) -> None:
        """Take over without loss. ``done`` gets the seconds in which neither cluster took writes."""


class PeerHealth(Protocol):
    """The connections to other members (``server.peers.peers.Peers``)."""

    def trouble(self, member_id: MemberId) -> str:
        """Return why a member is unreachable; empty if it is reachable."""


def list_reachable(consensus: Consensus, peers: PeerHealth) -> frozenset[MemberId]:
    """A leader also requires recent responses: a connection outlasts a lost machine for a while."""
    others = {i for i in consensus.membership.members if i != consensus.member_id}
    if progress := consensus.status.progress():
        others &= {i for i, p in progress.items() if p.is_active or p.was_active}
    return frozenset(i for i in others if not peers.trouble(i))


class Samples(Protocol):
    """A member's recorded measurements (``server.samples.recorder.Recorder``)."""

    @property
    def is_just_started(self) -> bool:
        """Whether it has recorded nothing since the start."""

    def read(self, after_ms: int, until_ms: int, limit: int | None = None) -> list[MemberSample]:
        """Return the oldest samples of a period. Thread-safe."""

    def read_times_later(self) -> Callable[[], bytes]:
        """Return a thread-safe reader of the revisions' times (``etcdwire.changes.times``)."""


@frozen
class AuditFound:
    """The matches in one chunk of the audit log. The next position is 0 at the end."""

    lines: list[bytes]
    """JSON, the oldest first."""
    next_file_id: int = 0
    next_offset: int = 0
    damaged: str = ""
    """The name of a file that could be read only in part."""
    dropped: int = 0
    """The number of requests that were not logged."""
    shortened: int = 0
    """The number of lines that may have left out a wanted key."""


class AuditSearch(Protocol):
    """The audit log's files (``server.audit.files.AuditFiles``)."""

    def search(
        self, wanted: tuple[bytes, bytes], since_ms: int, file_id: int, offset: int
    ) -> AuditFound:
        """Search one chunk for changes of a range. Thread-safe; may raise ``OSError``."""


class Executor(Protocol):
    """A thread for slow work (``server.process.background.BackgroundThread``)."""

    def submit(self, work: Callable[[], T], done: Callable[[T], None]) -> None:
        """Run ``work`` there and ``done`` on the loop. Raises ``ApiError`` if the queue is full."""
