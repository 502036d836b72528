"""Settings of consensus. Units: ticks, entries, bytes."""

from __future__ import annotations

from etcdwire.data_classes import frozen


@frozen
class RaftSettings:
    """Limits and timeouts of one member. All members of a cluster should use the same ones.

    Raises:
        ValueError: when the timeouts cannot work together.
    """

    election_ticks: int = 10
    """A follower that hears nothing for this long (up to twice, at random) campaigns. etcd: 10."""
    heartbeat_ticks: int = 1
    """Ticks between a leader's heartbeats. etcd: 1."""
    unsound_ticks: int = 100
    """A member is unsound once an entry has waited so long for its sync (ADR 10)."""
    max_append_bytes: int = 1 << 20
    """Most entry data in one append message (one entry always fits). etcd: 1 MiB."""
    max_inflight_messages: int = 4096
    """Append messages under way to one follower. One whose disk stalls serves until then."""
    max_inflight_bytes: int = 4 << 20
    """Entry bytes under way to one follower: it may apply all of them in one turn of its loop."""
    max_uncommitted_bytes: int = 64 << 20
    """A leader that cannot commit refuses new proposals beyond this, instead of growing."""
    max_pending_batches: int = 4096
    """Batches of this member's own clients without a result; more are refused as overload."""
    proposal_ticks: int = 50
    """A batch without any result for this long is reported as lost. While a leader is at work on
    entries, it waits for two election timeouts more, as in etcd."""
    resend_ms: int = 5000
    """An older batch is not sent any more. This is elapsed time: a paused process counts no ticks."""
    retain_entries: int = 5000
    """Entries kept behind the durable state, so that a slow follower needs no snapshot."""
    retain_bytes: int = 64 << 20
    """The same limit in bytes, for clusters with large values."""
    newcomer_ticks: int = 6000
    """A new voter that never came is dropped after this long (10 minutes of etcd's ticks)."""
    guards_quorum: bool = False
    """Whether a leader refuses a change of voters after which those that it hears are no quorum."""
    hold_entries: int = 500_000
    """The log in memory keeps growing up to this for a follower that is fetching what it lacks, or
    that a snapshot is on its way to."""
    hold_bytes: int = 256 << 20
    """The same limit in bytes. Beyond either one the follower is sent entries from files (``log.kept``)
    or, if they are gone, the state once more."""

    def __post_init__(self) -> None:
        if self.heartbeat_ticks < 1:
            raise ValueError("heartbeat_ticks must be at least 1")
        if self.election_ticks <= self.heartbeat_ticks:
            raise ValueError("election_ticks must be greater than heartbeat_ticks")
