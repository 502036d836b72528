"""What a standby does with what its primary says. Pure: no connection, no clock.

``Course`` decides at each new connection whether the standby can go on from where it is, and makes
commands of whole revisions. ``Copy`` makes commands of a snapshot's rows. Whatever goes wrong
between here and the log, the next course begins with what the standby then has.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import groupby
from typing import Final

from etcdwire import messages as m
from etcdwire.changes.rows import Row, change_of, encode_rows, lease_of, revision_of
from etcdwire.data_classes import frozen
from etcdwire.own_services.standby import StandbyStatusResponse
from raftkv.auth.v2_state import is_v2_row
from raftkv.backend import schema
from raftkv.backend.environment import RowWrite
from raftkv.backend.schema import Table
from raftkv.lease.lessor import Lessor
from raftkv.replica.state.standby import (
    FollowedLease,
    Phase,
    StandbyCommand,
    StandbyOp,
    StandbyState,
    encode_standby,
)
from raftkv.server import limits

LARGE_BYTES: Final = 4 << 20
"""Of a revision: less reaches the members well within an election timeout."""
LARGE_ROWS: Final = 4
"""A copy helps only with a revision that is so many times its largest row: it splits no row."""
TERMS_MAX: Final = 2
"""In which one member proposes the same large revision: one may end for any reason."""


class NewCopyNeeded(Exception):  # noqa: N818 - it names the decision
    """The standby cannot go on from where it is; says why."""


@frozen
class Standing:
    """What the standby has."""

    state: StandbyState
    revision: int
    last_rows: Sequence[Row] | None = None
    """Of this revision; None where a compaction may have taken some of them."""


def find_loss(standing: Standing, header: m.ResponseHeader, endpoints: str) -> str:
    """Why a primary that answers so is not to take the place of what is here; empty if it may.

    One that lost its data is empty only until a client writes. A primary, or the successor of a
    retired one, had all that is here: it is known by one of its endpoints or by its ID. Who names
    another cluster, or lets this one retire in nobody's favour, gives its data up.
    """
    state, revision = standing.state, header.revision
    if revision <= 1 < standing.revision:
        return "the primary is empty, and may have lost its data: what is here stays"
    had_all = _is_as_before(state, endpoints) or header.cluster_id == state.source_id != 0
    if (
        state.phase in (Phase.FOLLOWING, Phase.RETIRED)
        and had_all
        and 2 * revision <= standing.revision
    ):
        return (
            "the primary has no more than half of the revisions that are here, and may have lost its "
            "data: what is here stays. `standby promote --force` lets this cluster take over; "
            "`standby retire` after that gives its data up for the primary's"
        )
    return ""


def _is_as_before(state: StandbyState, endpoints: str) -> bool:
    return not set(state.other.split(",")).isdisjoint(endpoints.split(","))


def is_no_successor(standing: Standing, endpoints: str, promoted_at: int) -> bool:
    """Whether this cluster retired for another one than the one at these endpoints.

    ``--follow`` may still name the primary that it once took over from by force. A successor, and its
    own ones, are also known by ``promoted_at``, the revision at which they took over. IDs do not tell:
    clusters with the default peer URL have the same.
    """
    state = standing.state
    if state.phase != Phase.RETIRED or not state.other:
        return False
    return not _is_as_before(state, endpoints) and promoted_at < standing.revision


def leads_in_circle(standing: Standing, status: StandbyStatusResponse, endpoints: str) -> bool:
    """Whether the endpoints that were followed now lead to another cluster, which follows them, too.

    A name or a load balancer was turned to a standby, perhaps this one: nothing new comes from there.
    """
    state = standing.state
    return (
        _is_another_standby(state, status)
        and _is_as_before(state, endpoints)
        and _is_as_before(state, status.other)
    )


def leads_back(
    standing: Standing,
    status: StandbyStatusResponse,
    cluster_id: int,
    own_urls: Collection[str],
    list_its_urls: Callable[[], Iterable[str]],
) -> bool:
    """Whether who answers so is this standby itself, or follows it.

    A copy would bring nothing new. And once one of itself has begun, no later leader can complete it.
    ``list_its_urls``: those that it advertises, as standbys with the default peer URL have equal IDs.
    """
    if not _is_another_standby(standing.state, status):
        return False
    urls, header = set(own_urls), status.header or m.ResponseHeader()
    if not urls.isdisjoint(status.other.split(",")):
        return True
    return header.cluster_id == cluster_id and not urls.isdisjoint(list_its_urls())


def _is_another_standby(state: StandbyState, status: StandbyStatusResponse) -> bool:
    """Whether a complete copy is here, and a standby answers that it was not made of."""
    header = status.header or m.ResponseHeader()
    return (
        state.phase == Phase.FOLLOWING
        and status.phase == "following"
        and header.cluster_id != state.source_id
    )


def may_go_back(standing: Standing, header: m.ResponseHeader) -> bool:
    """Whether a copy of who answers so may be older than a complete one that is here."""
    state = standing.state
    is_ahead = header.cluster_id == state.source_id and header.revision >= standing.revision
    return state.phase == Phase.FOLLOWING and not is_ahead


class LargeRevisions:
    """One member's attempts at a large revision; they outlast its terms.

    A request of some bytes may delete a million keys. Here their rows are one entry, and heartbeats wait
    behind it. If that takes longer than an election timeout, each leader is replaced before the entry is
    committed, and the next one proposes it again. A copy brings the same rows in pieces.
    """

    def __init__(self) -> None:
        self._revision = 0
        self._terms: set[int] = set()

    def note(self, term: int, piece: Sequence[Row]) -> None:
        """These rows are to be proposed as one command; a large revision is the last of them.

        Raises:
            NewCopyNeeded: that has come to nothing too often.
        """
        sizes = [len(row) for _, row in piece]
        if sum(sizes) <= max(LARGE_BYTES, LARGE_ROWS * max(sizes)):
            return
        revision = revision_of(piece[-1])
        if revision != self._revision:
            self._revision, self._terms = revision, set()
        self._terms.add(term)
        if len(self._terms) > TERMS_MAX:
            raise NewCopyNeeded(
                f"revision {revision} has {sum(sizes) >> 20} MiB, and the leader changed each time "
                "that it was replicated"
            )


class Course:
    """Following the primary over one connection."""

    def __init__(
        self,
        standing: Standing,
        header: m.ResponseHeader,
        has_compacted: Callable[[int], bool] = lambda _: True,
        endpoints: str = "",
    ) -> None:
        """Decide where to begin.

        Args:
            standing: what is here.
            header: of a linearizable read of the primary, or of the copy that was just made.
            has_compacted: whether the primary has compacted a revision.
            endpoints: where it is reached. Each command says so: a member that ran a former version
                when they changed has missed that, and ``find_loss`` asks for it once that one leads.

        Raises:
            NewCopyNeeded: it is another cluster, or was set back.
        """
        state = standing.state
        if state.phase != Phase.FOLLOWING:
            raise NewCopyNeeded("there is no complete copy")
        if header.cluster_id != state.source_id:
            raise NewCopyNeeded(f"the primary is another cluster now, {header.cluster_id:x}")
        if header.revision < standing.revision:
            raise NewCopyNeeded(
                f"the primary is at revision {header.revision}, before {standing.revision}: "
                "it was restored"
            )
        before = standing.revision - 1
        if before and standing.last_rows is None and not has_compacted(before):
            raise NewCopyNeeded(
                f"the primary still has revision {before}, which is compacted here: it was restored"
            )
        self._number = state.number
        self._endpoints = endpoints
        self._source_id = state.source_id
        self._last_rows = frozenset(map(change_of, standing.last_rows or ()))
        self.revision = standing.revision
        """The last one that was turned into a command."""

    @property
    def start_revision(self) -> int:
        """Where to begin to watch: the last revision comes again.

        It shows whether both have one history. And only from there on does a primary refuse if its
        compaction has taken deletions that are not here.
        """
        return self.revision

    def take(
        self, cluster_id: int, rows: list[Row], note: Callable[[list[Row]], None] = lambda _: None
    ) -> Iterator[bytes]:
        """Commands for the changes of whole revisions, which a cluster has sent.

        ``note`` gets the rows of each command first.

        Raises:
            NewCopyNeeded: they are not from the history that the standby has.
        """
        if cluster_id != self._source_id:
            raise NewCopyNeeded("another cluster answers at the primary's address")
        if rows and revision_of(rows[0]) <= self.revision:
            rows = self._pass_over(rows)
        for due, (revision, _) in enumerate(groupby(rows, revision_of), self.revision + 1):
            if revision != due:
                raise NewCopyNeeded(
                    f"the primary lacks revision {due}: it was restored, or a proxy left that out"
                )
        for piece in split_revisions(rows):
            note(piece)
            command = StandbyCommand(
                StandbyOp.ROWS,
                self._number,
                self._endpoints,
                after=self.revision,
                rows=encode_rows(piece),
            )
            self.revision = revision_of(piece[-1])
            yield encode_standby(command)

    def _pass_over(self, rows: list[Row]) -> list[Row]:
        """What is new among rows that begin with what is here."""
        count = bisect_right(rows, self.revision, key=revision_of)
        last = rows[bisect_left(rows, self.revision, hi=count, key=revision_of) : count]
        # Some of the revision may be compacted there, or all of it here.
        if self._last_rows and not self._last_rows.issuperset(map(change_of, last)):
            raise NewCopyNeeded(f"the primary has another revision {self.revision}")
        if count < len(rows):
            self._last_rows = frozenset()
        return rows[count:]


def split_revisions(rows: Iterable[Row]) -> Iterator[list[Row]]:
    """Rows in pieces of whole revisions."""
    piece: list[Row] = []
    size = 0
    for row in rows:
        is_full = size >= limits.COMMAND_BYTES or len(piece) >= limits.COMMAND_ROWS
        if is_full and revision_of(row) != revision_of(piece[-1]):
            yield piece
            piece, size = [], 0
        piece.append(row)
        size += len(row[1])
    if piece:
        yield piece


class Copy:
    """A snapshot's rows as commands; takes what ``snapshot.restore`` writes into a backend."""

    def __init__(self, number: int, source_id: int, submit: Callable[[bytes], None]) -> None:
        self._number = number
        self._source_id = source_id
        self._submit = submit
        self._rows: list[Row] = []
        self._size_bytes = 0
        self._count = 0
        self._leases: list[FollowedLease] = []
        self._named: set[int] = set()
        """Leases of rows. A row brings its lease into being, even one that ended long ago."""
        self._users: list[m.KeyValue] = []
        self._meta: dict[bytes, int] = {}

    def append_rows(self, table: Table, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Take rows of keys."""
        assert table is Table.ROWS
        for key, row in rows:
            self._rows.append((int.from_bytes(key, "big"), row))
            self._named.add(lease_of(row))
            self._size_bytes += len(row)
            if self._size_bytes >= limits.COMMAND_BYTES or len(self._rows) >= limits.COMMAND_ROWS:
                self._flush()

    def write_rows(self, rows: Iterable[RowWrite]) -> None:
        """Take rows of the other tables; those of v2 are not followed."""
        for table, key, row in rows:
            if row is None:
                continue
            if table is Table.LEASES:
                self._leases += leases_of(Lessor.load([(key, row)]))
            elif table is Table.AUTH and not is_v2_row(key):
                self._users.append(m.KeyValue(key, value=row))
            elif table is Table.META:
                self._meta[key] = schema.decode_number(row)

    def _flush(self) -> None:
        command = StandbyCommand(
            StandbyOp.ROWS, self._number, after=self._count, rows=encode_rows(self._rows)
        )
        self._submit(encode_standby(command))
        self._count += len(self._rows)
        self._rows, self._size_bytes = [], 0

    def complete(self) -> None:
        """All rows were taken: from now on the standby shows them."""
        self._flush()
        for command in split_leases(self._leases, self._number, self._count):
            self._submit(command)
        ended = sorted(self._named - {0, *(lease.ID for lease in self._leases)})
        while len(ended) > limits.LEASES_PER_COMMAND:
            some = [ended.pop() for _ in range(limits.LEASES_PER_COMMAND)]
            ending = StandbyCommand(StandbyOp.ROWS, self._number, after=self._count, ended=some)
            self._submit(encode_standby(ending))
        last = StandbyCommand(
            StandbyOp.COMPLETE,
            self._number,
            after=self._count,
            source_id=self._source_id,
            revision=self._meta.get(schema.META_REVISION, 0),
            compact_revision=self._meta.get(schema.META_COMPACT_REVISION, 0),
            ended=ended,
            users=self._users,
        )
        self._submit(encode_standby(last))


def split_leases(leases: list[FollowedLease], number: int, after: int = 0) -> Iterator[bytes]:
    """Commands that bring leases; ``number`` and ``after`` as in ``StandbyCommand``."""
    for start in range(0, len(leases), limits.LEASES_PER_COMMAND):
        some = leases[start : start + limits.LEASES_PER_COMMAND]
        yield encode_standby(StandbyCommand(StandbyOp.ROWS, number, after=after, leases=some))


def leases_of(lessor: Lessor) -> Iterator[FollowedLease]:
    """Leases with the whole time that they were granted for."""
    return (FollowedLease(lease.lease_id, lease.granted_s) for lease in lessor.leases.values())
