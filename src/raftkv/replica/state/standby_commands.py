"""Applies the commands of a standby and its primary. ``standby`` has the phases and the formats."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby
from typing import Final, Protocol

from etcdwire.changes.rows import decode_rows, revision_of
from etcdwire.errors import ApiError
from etcdwire.protobuf import decode, encode
from raftkv.auth.state import AuthState
from raftkv.replica.state import standby as rules
from raftkv.replica.state.local import LocalState
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import VOID, Phase, StandbyCommand, StandbyOp
from raftkv.store.mvcc import KeyValueStore


class Applier(Protocol):
    """What these commands need of ``machine.Machine``."""

    state: ReplicatedState
    local: LocalState

    def forget_keys(self) -> None: ...

    def replay(self, rows: Iterable[tuple[int, bytes]]) -> None: ...


def apply_standby(machine: Applier, index: int, data: bytes) -> tuple[int, bytes] | ApiError:
    """Return the store's revision and the encoded standby state, or the refusal."""
    command, state = decode(StandbyCommand, data), machine.state
    error = _APPLY[StandbyOp(command.op)](machine, command, index)
    if error is not None:
        return error
    state.update_guards()
    return state.kv.revision, encode(state.standby)


def _begin(machine: Applier, command: StandbyCommand, index: int) -> ApiError | None:
    standby = machine.state.standby
    if standby.phase == Phase.HANDING_OVER:
        return rules.refuse_phase(standby)
    if standby.phase == Phase.PRIMARY and (standby.number or machine.state.kv.revision > 1):
        return rules.HOLDS_DATA
    machine.forget_keys()
    standby.phase, standby.number, standby.loaded_count = Phase.COPYING, index, 0
    standby.other, standby.source_id = command.other, command.source_id
    return None


def _add_rows(machine: Applier, command: StandbyCommand, _: int) -> ApiError | None:
    standby, kv, lessor = machine.state.standby, machine.state.kv, machine.state.lessor
    if command.number != standby.number:
        return VOID
    if standby.phase == Phase.COPYING and command.after == standby.loaded_count:
        rows = list(decode_rows(command.rows))
        standby.loaded_count += len(rows)
    elif standby.phase == Phase.FOLLOWING and command.after <= kv.revision:
        rows = [row for row in decode_rows(command.rows) if revision_of(row) > kv.revision]
        # Older versions ignore these fields. That is safe: no checksum or command reads them.
        standby.other = command.other or standby.other
        standby.token = command.token or standby.token
        standby.hand_over = command.hand_over or standby.hand_over
    else:
        return VOID
    for lease in command.leases:
        lessor.follow(lease.ID, lease.TTL)
    for _revision, changes in groupby(rows, revision_of):
        machine.replay(changes)
    for ended in map(lessor.leases.get, command.ended):
        if ended is not None and not ended.keys:  # the primary deletes a lease's keys first
            lessor.remove(ended)
    if command.users:
        _replace_users(machine, [(row.key, row.value) for row in command.users])
    _compact(kv, command.compact_revision)
    return None


def _replace_users(machine: Applier, rows: list[tuple[bytes, bytes]]) -> None:
    state = machine.state
    before, unflushed = dict(state.auth.rows()), state.auth.writes
    if before != dict(rows):
        state.auth = AuthState.load(rows)
        state.auth.writes = {**dict.fromkeys((*unflushed, *before)), **dict(rows)}
        machine.local.tokens.clear()


def _compact(kv: KeyValueStore, revision: int) -> None:
    if kv.compact_revision < revision <= kv.revision:
        kv.compact(revision)


def _complete(machine: Applier, command: StandbyCommand, index: int) -> ApiError | None:
    standby, kv = machine.state.standby, machine.state.kv
    error = _add_rows(machine, command, index) if standby.phase == Phase.COPYING else VOID
    if error is None:
        kv.revision = max(kv.revision, command.revision)
        _compact(kv, command.compact_revision)
        standby.phase, standby.source_id = Phase.FOLLOWING, command.source_id
    return error


def _promote(machine: Applier, command: StandbyCommand, _: int) -> ApiError | None:
    """Unless it is forced, a promotion requires the revision ``command.after``."""
    standby, revision = machine.state.standby, machine.state.kv.revision
    is_following = standby.phase == Phase.FOLLOWING
    if command.is_forced:
        if standby.phase == Phase.COPYING:
            return rules.refuse_phase(standby)
        if standby.phase == Phase.PRIMARY:
            return rules.find_promotion_refusal(standby)
    elif not is_following or command.number != standby.number or command.after > revision:
        return VOID
    standby.phase, standby.promoted_at = Phase.PRIMARY, revision
    return None


def _hand_over(machine: Applier, command: StandbyCommand, index: int) -> ApiError | None:
    standby = machine.state.standby
    if standby.phase not in (Phase.PRIMARY, Phase.HANDING_OVER):
        return rules.refuse_phase(standby)
    standby.phase, standby.number = Phase.HANDING_OVER, index
    standby.other, standby.source_id = command.other, command.source_id
    return None


def _go_on(machine: Applier, command: StandbyCommand, _: int) -> ApiError | None:
    standby = machine.state.standby
    if standby.phase != Phase.HANDING_OVER or command.number != standby.number:
        return VOID
    standby.phase = Phase.PRIMARY
    return None


def _retire(machine: Applier, command: StandbyCommand, _: int) -> ApiError | None:
    standby = machine.state.standby
    if command.is_forced:
        if standby.phase not in (Phase.PRIMARY, Phase.HANDING_OVER):
            return rules.refuse_phase(standby)
        standby.other, standby.source_id = "", 0  # there is no successor
    elif standby.phase != Phase.HANDING_OVER or command.number != standby.number:
        return VOID
    standby.phase = Phase.RETIRED
    machine.local.must_end_watches = True  # they would wait for ever
    return None


_APPLY: Final = {
    StandbyOp.BEGIN: _begin,
    StandbyOp.ROWS: _add_rows,
    StandbyOp.COMPLETE: _complete,
    StandbyOp.PROMOTE: _promote,
    StandbyOp.HAND_OVER: _hand_over,
    StandbyOp.GO_ON: _go_on,
    StandbyOp.RETIRE: _retire,
}
