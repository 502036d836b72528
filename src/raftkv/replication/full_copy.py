"""Full copies: turning a snapshot's rows into commands, and when large revisions call for one. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from etcdwire import messages as m
from etcdwire.changes.rows import Row, encode_rows, lease_of, revision_of
from raftkv.auth.v2_state import is_v2_row
from raftkv.backend import schema
from raftkv.backend.environment import RowWrite
from raftkv.backend.schema import Table
from raftkv.lease.lessor import Lessor
from raftkv.replica.state.standby import FollowedLease, StandbyCommand, StandbyOp, encode_standby
from raftkv.replication import limits

LARGE_BYTES: Final = 4 << 20
"""Of a revision: less reaches the members well within an election timeout."""
LARGE_ROWS: Final = 4
"""A copy helps only with a revision that is so many times its largest row: it splits no row."""
TERMS_MAX: Final = 2
"""In which one member proposes the same large revision: one may end for any reason."""


class NewCopyNeeded(Exception):  # noqa: N818 - it names the decision
    """The standby cannot go on from where it is; says why."""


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
                leases = Lessor.load([(key, row)]).leases.values()
                self._leases += (FollowedLease(one.lease_id, one.granted_s) for one in leases)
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
