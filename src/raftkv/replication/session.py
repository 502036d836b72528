"""A replication session turns the primary's changes into commands for the standby's log. Pure.

A session lasts for one connection. Whatever is lost on the way to the log, the next session starts from
the position that the standby has then.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby

from etcdwire.changes.rows import Row, encode_rows, revision_of
from etcdwire.data_classes import frozen
from etcdwire.messages import ResponseHeader
from kvclient.archive.histories import Evidence, Verdict, compare_histories, split_overlap
from raftkv.replica.state.standby import (
    Phase,
    StandbyCommand,
    StandbyOp,
    StandbyState,
    encode_standby,
)
from raftkv.replication import limits
from raftkv.replication.full_copy import NewCopyNeeded


@frozen
class ReplicaPosition:
    """How far the standby is."""

    state: StandbyState
    revision: int
    last_rows: Sequence[Row] | None = None
    """The rows of this revision; None if a compaction may have removed some."""

    def is_forked_from(self, header: ResponseHeader) -> bool:
        """Whether a linearizable read shows that the primary lacks the complete copy that is here."""
        verdict = compare_header(self.state.source_id, self.revision, header)
        return self.state.phase == Phase.FOLLOWING and verdict.is_forked


def compare_header(cluster_id: int, revision: int, header: ResponseHeader) -> Verdict:
    """Compare a revision of a cluster with the header of a later linearizable read."""
    source = Evidence(header.cluster_id, header.revision)
    return compare_histories(Evidence(cluster_id, revision), source)


def _refuse_fork(verdict: Verdict) -> None:
    if verdict.is_forked:
        raise NewCopyNeeded(f"the primary {verdict.reason}")


class ReplicationSession:
    """Follows the primary over one connection. Each method raises ``NewCopyNeeded`` at a fork."""

    def __init__(
        self,
        position: ReplicaPosition,
        header: ResponseHeader,
        has_compacted: Callable[[int], bool] = lambda _: True,
        endpoints: str = "",
    ) -> None:
        """Check that the standby can resume.

        Args:
            position: where the standby is.
            header: of a linearizable read of the primary, or of the copy that was just made.
            has_compacted: whether the primary has compacted a revision.
            endpoints: the primary's. Each command repeats them for ``find_loss``, because a member
                that ran an earlier release when they changed has missed that.
        """
        self._state, self._endpoints = position.state, endpoints
        self._last_rows = position.last_rows or ()
        self.revision = position.revision
        """The last one that was turned into a command."""
        if self._state.phase != Phase.FOLLOWING:
            raise NewCopyNeeded("there is no complete copy")
        _refuse_fork(compare_header(self._state.source_id, self.revision, header))
        before = self.revision - 1
        if before and position.last_rows is None and not has_compacted(before):
            _refuse_fork(
                compare_histories(Evidence(oldest=self.revision), Evidence(oldest=before))
            )

    def take(
        self, cluster_id: int, rows: list[Row], note: Callable[[list[Row]], None] = lambda _: None
    ) -> Iterator[bytes]:
        """Yield commands for the whole revisions that a cluster has sent. ``note`` gets their rows."""
        _refuse_fork(compare_histories(Evidence(self._state.source_id), Evidence(cluster_id)))
        verdict, rows = split_overlap(self.revision, self._last_rows, rows)
        _refuse_fork(verdict)
        for due, (revision, _) in enumerate(groupby(rows, revision_of), self.revision + 1):
            if revision != due:
                raise NewCopyNeeded(
                    f"the primary lacks revision {due}: it was restored, or a proxy left that out"
                )
        for piece in split_revisions(rows):
            note(piece)
            command = StandbyCommand(
                StandbyOp.ROWS,
                self._state.number,
                self._endpoints,
                after=self.revision,
                rows=encode_rows(piece),
            )
            self.revision, self._last_rows = revision_of(piece[-1]), ()
            yield encode_standby(command)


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
