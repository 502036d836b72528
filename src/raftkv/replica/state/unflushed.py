"""The applied changes that ``server.disks.writing.flushing`` has yet to write to the backend."""

from __future__ import annotations

from etcdwire.data_classes import changeable
from raftkv.backend.schema import Table
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.store.mvcc import Change


@changeable
class FlushRows:
    """The rows of one flush. None deletes a row, and ``is_anew`` all earlier rows of v3 keys."""

    rows: list[Change]
    v2: dict[int, bytes | None]
    others: list[tuple[Table, bytes, bytes | None]]
    is_anew: bool


class Unflushed:
    """Collects the rows of v3 keys. The other parts of the state track their own writes."""

    def __init__(self, state: ReplicatedState) -> None:
        self._state = state
        self.rows: list[Change] = []
        self.is_anew = False

    def take(self, *, with_v2: bool = True) -> FlushRows:
        """Return the changes since the last call. Omitted v2 nodes stay for the next one."""
        state = self._state
        others = [(Table.AUTH, key, row) for key, row in state.auth.writes.items()]
        others += [(Table.AUTH, key, row) for key, row in state.v2_auth.writes.items()]
        others += [(Table.ALARMS, key, row) for key, row in state.alarms.writes.items()]
        for lease_id, row in state.lessor.writes.items():
            others.append((Table.LEASES, lease_id.to_bytes(8, "big", signed=True), row))
        taken = FlushRows(self.rows, {}, others, self.is_anew)
        if with_v2:
            taken.v2, state.tree.writes = state.tree.writes, {}
        self.rows, self.is_anew = [], False
        state.auth.writes, state.v2_auth.writes = {}, {}
        state.alarms.writes, state.lessor.writes = {}, {}
        return taken

    def count(self, *, deletions: bool) -> int:
        """Count either the deletions or the puts of v3 keys."""
        return sum(bool(change.row_id & 1) == deletions for change in self.rows)

    @property
    def has_more_than_v2_nodes(self) -> bool:
        state = self._state
        has_auth = bool(state.auth.writes or state.v2_auth.writes)
        return has_auth or bool(self.rows or state.alarms.writes or state.lessor.writes)
