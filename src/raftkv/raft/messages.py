"""What members say to each other: one class per kind.

Every message of the algorithm carries the sender's ``term``. Messages that only ask a service of
the leader (``Forward``, ``ReadIndex``, ``TransferRequest`` and their answers) carry none: they
are valid in any term, and 0 tells the core not to compare.

How they look on the wire is known by ``replica.codecs.peer_messages`` alone.
"""

from __future__ import annotations

from typing import ClassVar

from etcdwire.data_classes import frozen
from raftkv.values import Entry, EntryKind, Index, MemberId, Term

NO_TERM = Term(0)


@frozen
class PreVote:
    """Would you vote for me in ``term`` (one above mine)? Changes no member's state (thesis 9.6)."""

    term: Term
    last_index: Index
    last_term: Term


@frozen
class PreVoteReply:
    """Granted: ``term`` is the asked one. Refused: ``term`` is the answering member's own."""

    term: Term
    is_granted: bool


@frozen
class Vote:
    """Vote for me in ``term``. Leaves only after the candidate's own vote is on disk."""

    term: Term
    last_index: Index
    last_term: Term
    is_transfer: bool
    """The old leader asked for this election: a living leader does not stand in the way."""


@frozen
class VoteReply:
    """The answer; a granted vote leaves only after it is on disk."""

    term: Term
    is_granted: bool


@frozen
class Append:
    """Entries that follow ``prev_index``; without any, the message carries only the commit index."""

    term: Term
    prev_index: Index
    prev_term: Term
    commit: Index
    entries: tuple[Entry, ...]

    @property
    def size_bytes(self) -> int:
        """Of the entries' data."""
        return sum([len(entry.data) for entry in self.entries])


@frozen
class AppendReply:
    """Everything up to ``match`` equals the leader's log and is on this member's disk."""

    term: Term
    match: Index


@frozen
class AppendRejected:
    """My log has no entry ``prev_index`` with that term; try at or before the hint."""

    term: Term
    prev_index: Index
    hint_index: Index
    hint_term: Term


@frozen
class Heartbeat:
    """I am still the leader. ``round_id`` counts read rounds of this term; 0 is none."""

    term: Term
    commit: Index
    round_id: int


@frozen
class Commit:
    """Everything up to ``commit`` is committed, and the leader knows that you hold it.

    Sent when no entries are due that would carry the commit index; it has no answer.
    """

    term: Term
    commit: Index


@frozen
class HeartbeatReply:
    """You still are, as far as I know."""

    term: Term
    round_id: int


@frozen
class StaleTerm:
    """You speak in an old term; mine is ``term``.

    Without it a member that reached a higher term while cut off could never rejoin: a leader
    with pre-vote and stickiness would ignore it for ever (etcd: the empty append response).
    """

    term: Term


@frozen
class Snapshot:
    """The driver received the state at ``index`` for this member and has verified the file."""

    term: Term
    index: Index
    snapshot_term: Term


@frozen
class TimeoutNow:
    """You hold all entries: campaign at once (thesis 3.10)."""

    term: Term


@frozen
class Forward:
    """A batch of the sender's clients for the leader, already encoded as entry data."""

    term: ClassVar[Term] = NO_TERM
    kind: EntryKind
    data: bytes


@frozen
class ForwardRefused:
    """The forwarded batch was not appended here. ``reason`` is a name of ``Rejection``."""

    term: ClassVar[Term] = NO_TERM
    incarnation: int
    sequence: int
    reason: str
    detail: str


@frozen
class ReadIndex:
    """From which index on may I answer linearizable reads? ``context`` comes back."""

    term: ClassVar[Term] = NO_TERM
    context: int


@frozen
class ReadIndexReply:
    """Answer as soon as ``index`` is applied."""

    term: ClassVar[Term] = NO_TERM
    context: int
    index: Index


@frozen
class TransferRequest:
    """Please hand leadership to this member."""

    term: ClassVar[Term] = NO_TERM
    target: MemberId


@frozen
class LeaseAsk:
    """Questions of the sender's clients about leases: (kind, lease id) of each."""

    term: ClassVar[Term] = NO_TERM
    sequence: int
    rows: tuple[tuple[int, int], ...]


@frozen
class LeaseReply:
    """(seconds left, seconds granted) of each question; none at all: ask the leader."""

    term: ClassVar[Term] = NO_TERM
    sequence: int
    rows: tuple[tuple[int, int], ...]


@frozen
class Mark:
    """What I applied up to ``index``: a checksum chained over it since ``origin``."""

    term: ClassVar[Term] = NO_TERM
    index: int
    origin: int
    chain: int


@frozen
class RowsMark:
    """The same for the rows on my disk at ``index``, read again."""

    term: ClassVar[Term] = NO_TERM
    index: int
    origin: int
    """The last compaction, which decides which rows count."""
    chain: int
    """The hash over all rows."""


@frozen
class LeaderTime:
    """What time it is for all members; from one that led in ``leader_term``, whatever leads now."""

    term: ClassVar[Term] = NO_TERM
    leader_term: Term
    now_ms: int


@frozen
class HistoryNote:
    """What the sender knows for early compaction; 0 where there is nothing to say."""

    term: ClassVar[Term] = NO_TERM
    needed_revision: int
    """The oldest that one of its readers has yet to get."""
    early_revision: int
    """Of the last early compaction, while history is shorter than configured."""


@frozen
class Diverged:
    """Your state at ``index`` is not what a majority has: stop, and keep your files."""

    term: ClassVar[Term] = NO_TERM
    index: int


Message = (
    PreVote
    | PreVoteReply
    | Vote
    | VoteReply
    | Append
    | AppendReply
    | AppendRejected
    | Heartbeat
    | Commit
    | HeartbeatReply
    | StaleTerm
    | Snapshot
    | TimeoutNow
    | Forward
    | ForwardRefused
    | ReadIndex
    | ReadIndexReply
    | TransferRequest
    | LeaseAsk
    | LeaseReply
    | Mark
    | RowsMark
    | Diverged
    | LeaderTime
    | HistoryNote
)
