"""Effects: what a replica wants done after one step. The driver executes them in any order.

Order that must hold: ``persist`` requests reach the disk in their sequence; messages to one peer
leave in list order. Nothing here waits for anything else: what must wait for the disk is only
emitted by the step that takes the matching ``Persisted``.
"""

from __future__ import annotations

import enum
from collections.abc import Sequence

from etcdwire.data_classes import frozen
from raftkv.raft.messages import Message
from raftkv.raft.outputs import LogWrite
from raftkv.replica.leases import LeaseAnswer
from raftkv.values import Index, MemberId, Term


class Rejection(enum.Enum):
    """Why a proposal or read got no result."""

    NO_LEADER = "no leader"
    """Certainly not applied: no leader has got it."""
    LEADER_CHANGED = "leader changed"
    """Unknown: it may still be applied, or never."""
    OVERLOADED = "too many requests"
    """Certainly not applied."""
    TOO_LARGE = "request is too large"
    """Certainly not applied, and never will be."""
    REMOVED = "member removed"
    """This member is no longer part of the cluster."""
    TRANSFER_FAILED = "leadership transfer failed"
    INVALID_CHANGE = "membership change refused"
    """The reason stands in ``detail``."""


Persist = LogWrite
"""Write to the log, then answer ``Persisted(sequence)``. The core makes it; it is handed on as
is, because one object per batch is saved on the hot path."""


@frozen
class InstallSnapshot:
    """Replace the backend by the received snapshot that ends here, then ``SnapshotInstalled``.

    Until then nothing is applied. The snapshot must be durable before that answer.
    """

    index: Index
    term: Term


@frozen
class SendSnapshot:
    """This follower needs more than the log holds: stream the backend's state to it.

    The driver sends a snapshot of any applied index >= ``at_least`` and answers ``SnapshotSent``.
    """

    to: MemberId
    at_least: Index
    term: Term


@frozen
class ReadKept:
    """This follower needs trimmed entries: read those after an index and up to another one from the
    files of the log, until there are enough bytes of them, and answer ``KeptRead``.
    """

    to: MemberId
    after: Index
    until: Index
    bytes_enough: int
    term: Term
    """Only entries of this one count: others may have been replaced."""


@frozen
class Rejected:
    """No result for these waiters."""

    waiters: Sequence[object]
    reason: Rejection
    detail: str = ""
    is_proposal: bool = True
    """If not, they wait for a read, an answer about a lease, or another leader."""


class Effects:
    """The union of what one or several steps want done."""

    install_snapshot: InstallSnapshot | None = None
    applied: Index | None = None
    """Set when the applied index moved in this step."""
    trim_log_to: Index | None = None
    """The log may drop everything up to and including this index."""
    keep_log_after: Index | None = None
    """With the above: a follower will need what comes after this one, so files should keep it. None:
    what they kept before may go as well."""
    read_kept: Sequence[ReadKept] = ()
    membership_changed = False
    leadership_changed = False
    removed = False
    """This member was removed: answer what is pending, then stop for good."""
    diverged_at = 0
    """A majority has another state than this member at this index: stop now, keep all files."""
    is_outdated = False
    """With the above: this member lacks entries that it has acknowledged."""

    def __init__(self) -> None:
        self.persist: list[Persist] = []
        self.send: list[tuple[MemberId, Message]] = []
        """(to, message)."""
        self.send_snapshot: list[SendSnapshot] = []
        self.replies: list[tuple[Sequence[object], Sequence[object]]] = []
        """(waiters, results) of one applied batch of this member's own proposals."""
        self.late_results: list[object] = []
        """Of its own commands that were applied after their waiters had been rejected."""
        self.rejected: list[Rejected] = []
        self.reads_ready: list[object] = []
        self.membership_done: list[object] = []
        """Tokens of this member's own membership changes and transfers that took effect."""
        self.lease_answers: list[tuple[object, LeaseAnswer]] = []
        """(waiter, answer) of this member's own questions."""
        self.propose: list[bytes] = []
        """Commands that this member itself wants proposed; no client waits for their results."""
