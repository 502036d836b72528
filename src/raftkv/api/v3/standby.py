"""Standbys: how far one is, and how it takes over. A service of our own, ``raftkv.Standby``.

A planned switch is led by the standby, which asks its primary to stop taking writes (``HandOver``)
and, once it has everything, to retire (``Retire``). Both are entries there; if the second does not
follow in time, the primary goes on.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import field
from functools import partial
from typing import Final

from etcdwire.changes.rows import Row, encode_rows, revision_of
from etcdwire.data_classes import changeable
from etcdwire.errors import (
    AUTH_OLD_REVISION,
    COMPACTED,
    NO_LEADER,
    NOT_CAPABLE,
    ApiError,
    Code,
    RequestError,
)
from etcdwire.messages import KeyValue
from etcdwire.own_services.standby import (
    LEADER_ONLY,
    ChangesRequest,
    ChangesResponse,
    GrantsRequest,
    GrantsResponse,
    HandOverRequest,
    HandOverResponse,
    PromoteRequest,
    PromoteResponse,
    RehearseRequest,
    RehearseResponse,
    RetireRequest,
    RetireResponse,
    StandbyStatusRequest,
    StandbyStatusResponse,
    UsersRequest,
    UsersResponse,
)
from etcdwire.protobuf import decode_request, encode, encode_varint
from raftkv.api import limits
from raftkv.api.access import GuardedCall
from raftkv.api.admission import Mode
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import Call, InterceptedCall
from raftkv.api.headers import ResponseHeaders
from raftkv.api.interfaces import Admission, Consensus, StandbyControl
from raftkv.api.proposer import Proposer
from raftkv.api.scheduler import Scheduler
from raftkv.raft.core import FORCED_TERMS
from raftkv.replica.members.levels import STANDBYS
from raftkv.replica.state.local import LocalState
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import (
    COPY_INCOMPLETE,
    Phase,
    StandbyCommand,
    StandbyOp,
    encode_standby,
)
from raftkv.values import NO_MEMBER
from raftkv.watch.change_readers import ChangeReaders

GATHER_S: Final = 0.05
GATHERS_MAX: Final = 20
NOT_HERE: Final = RequestError(Code.FAILED_PRECONDITION, LEADER_ONLY)

FORCED_DRY_RUN: Final = RequestError(
    Code.INVALID_ARGUMENT,
    "raftkv: set either dry_run or force: a forced promotion checks nothing, so it has no dry run",
)
OVERTAKEN: Final = RequestError(Code.ABORTED, "raftkv: another standby is taking over")
LEASE_ENDING: Final = RequestError(
    Code.FAILED_PRECONDITION,
    "raftkv: the primary is still deleting the keys of an expired lease: try again in a moment",
)
QUOTA_FULL: Final = "the quota is full (alarm NOSPACE): raise --quota-backend-bytes, or delete and compact at the primary"
DAMAGED: Final = (
    "the data of a member may be damaged (alarm CORRUPT): replace that member, then end the alarm"
)
STOPPED: Final = (
    "a standby has stopped this cluster to take over (alarm CORRUPT): leave the alarm on, unless that "
    "standby was lost for good before it took writes"
)
STOP_LEFT: Final = "the alarm CORRUPT is left from when a standby took over from this cluster: run `alarm disarm` here"
DISK_FULL: Final = "the disk of {} is full: free space there"


@changeable
class StandbyService:
    """The change feed, a standby's status, and both sides of a switchover."""

    consensus: Consensus
    state: ReplicatedState
    local: LocalState
    proposer: Proposer
    barrier: ReadBarrier
    headers: ResponseHeaders
    standby: StandbyControl
    admission: Admission
    scheduler: Scheduler
    name: str
    change_readers: ChangeReaders = field(default_factory=ChangeReaders)

    def _propose(self, call: Call, command: StandbyCommand) -> None:
        """Replicate a command, once all members understand it."""
        if self.consensus.membership.level < STANDBYS:
            is_beginning = (
                self.standby.state.phase == Phase.COPYING
            )  # not all members have started
            raise (COPY_INCOMPLETE if is_beginning else NOT_CAPABLE).copy()
        data = encode_standby(command)
        if call.identity is None:  # the log takes it for a member's own; but auth may be on by now
            self.barrier.confirm_rights(call, partial(self.proposer.propose, call, data))
        else:
            self.proposer.propose(call, data)

    def _find_write_obstacle(self) -> str:
        alarms = self.state.alarms
        if alarms.is_stopped:
            return (
                STOP_LEFT
                if self.standby.state.phase in (Phase.COPYING, Phase.FOLLOWING)
                else STOPPED
            )
        if alarms.is_corrupt:
            return DAMAGED
        if alarms.is_full:
            return QUOTA_FULL
        is_primary = (
            self.standby.state.phase == Phase.PRIMARY
        )  # a standby's progress tells of disks
        return (
            DISK_FULL.format(self.name)
            if is_primary and Mode.DISK_FULL in self.admission.mode
            else ""
        )

    def status(self, call: Call, data: bytes) -> None:
        # The level that this raises never falls again: with users switched on it is root's to raise.
        is_root = not self.state.auth.enabled or (
            isinstance(call, GuardedCall) and call.is_from_root()
        )
        if decode_request(StandbyStatusRequest, data).is_standby and is_root:
            self.consensus.expect_standby()
        state, progress = self.standby.state, self.standby.report()
        answer = StandbyStatusResponse(
            self.headers.make(),
            Phase(state.phase).name.lower().replace("_", "-"),
            state.other,
            state.promoted_at,
            successor_id=state.source_id if state.phase == Phase.RETIRED else 0,
            hand_over=state.number if state.phase == Phase.RETIRED else 0,
            write_obstacle=self._find_write_obstacle(),
            timeline=1 + self.consensus.term // FORCED_TERMS,
        )
        if progress is not None:
            answer.is_reader, answer.is_promoting = True, progress.is_promoting
            answer.source_revision, answer.error = progress.source_revision, progress.error
            answer.lag_ms = int(progress.lag_s * 1000)
        call.ok(encode(answer))

    def changes(self, call: Call, data: bytes) -> None:
        """Return the stored rows from a revision on, which is cheaper than a watch. Waits up to a second."""
        start_revision = decode_request(ChangesRequest, data).start_revision
        self.change_readers.note(start_revision)
        self.scheduler.call_later(
            GATHER_S, partial(self._answer_changes, call, start_revision, GATHERS_MAX)
        )

    def _answer_changes(self, call: Call, start_revision: int, waits: int) -> None:
        kv = self.state.kv
        if kv.refusal is not None:
            call.fail(kv.refusal)
        elif self.barrier.is_unidentified(call):
            call.fail(AUTH_OLD_REVISION)
        elif start_revision > kv.revision and waits:
            later = partial(self._answer_changes, call, start_revision, waits - 1)
            self.scheduler.call_later(GATHER_S, later)
        elif start_revision > kv.revision and self.consensus.leader_id == NO_MEMBER:
            call.fail(NO_LEADER)  # this member may be cut off: the caller goes to another one
        else:
            self._send_changes(call, start_revision)

    def _send_changes(self, call: Call, start_revision: int) -> None:
        kv = self.state.kv
        feed = self.local.open_feed(kv.revision)
        pieces = feed.read(start_revision, limits.CHANGES_BYTES)
        if pieces:
            next_revision = feed.find_next(start_revision, len(pieces))
        else:  # the feed may have what is compacted, the store has not
            if start_revision < kv.compact_revision:
                call.fail(COMPACTED)
                return
            rows = _take_revisions(kv.history(start_revision))
            pieces = [encode_rows(rows)]
            next_revision = revision_of(rows[-1]) + 1 if rows else start_revision
        self.change_readers.note_answer(start_revision, next_revision)
        size = sum(map(len, pieces))
        state = self.state.standby
        is_settled = state.phase in (
            Phase.PRIMARY,
            Phase.FOLLOWING,
        )  # else the number is no copy's
        answer = ChangesResponse(
            self.headers.make(), copy_number=state.number + 1 if is_settled else 0
        )
        head = encode(answer) + b"\x12" + encode_varint(size)
        writer = call.begin(len(head) + size)
        if writer is not None:  # else the call is repeated
            for piece in (head, *pieces):
                writer.send(piece)
            writer.finish()

    def grants(self, call: Call, data: bytes) -> None:
        """Return the granted TTLs of leases. They belong to the changes, so a retired cluster serves them too."""
        asked, state = decode_request(GrantsRequest, data).leases, self.state
        if state.kv.refusal is not None:
            call.fail(state.kv.refusal)
            return
        found = map(state.lessor.leases.get, asked)
        seconds = [lease.granted_s if lease is not None else 0 for lease in found]
        call.ok(encode(GrantsResponse(self.headers.make(), seconds)))

    def users(self, call: Call, data: bytes) -> None:
        """All users and roles. This saves a standby the download of a snapshot."""
        decode_request(UsersRequest, data)
        if (refusal := self.state.kv.refusal) is not None:  # a standby that is being filled
            raise refusal.copy()
        rows = [KeyValue(key, value=row) for key, row in self.state.auth.rows()]
        call.ok(encode(UsersResponse(self.headers.make(), rows)))

    def _switch_over(self, call: Call, answer: Callable[[float], None], *, dry_run: bool) -> None:
        """Run a planned promotion, and pass the length of its pause to ``answer``."""

        def done(result: ApiError | float) -> None:
            if isinstance(result, ApiError):
                call.fail(result)
            else:
                answer(result)

        self.barrier.confirm_rights(
            call, partial(self.standby.switch_over, done, is_rehearsal=dry_run)
        )

    def promote(self, call: Call, data: bytes) -> None:
        """Let this standby take writes, after its primary has stopped, or at once."""
        request = decode_request(PromoteRequest, data)

        def answer(pause_s: float) -> None:
            revision = 0 if request.dry_run else self.state.standby.promoted_at
            pause_us = int(pause_s * 1e6)
            call.ok(
                encode(PromoteResponse(self.headers.make(), revision, pause_us, request.dry_run))
            )

        if not request.force:
            self._switch_over(call, answer, dry_run=request.dry_run)
        elif request.dry_run:
            raise FORCED_DRY_RUN.copy()
        else:
            command = StandbyCommand(StandbyOp.PROMOTE, is_forced=True)
            self._propose(InterceptedCall(call, lambda _: answer(0)), command)

    def rehearse(self, call: Call, data: bytes) -> None:
        """Run the checks of a promotion, and estimate its pause."""
        decode_request(RehearseRequest, data)

        def answer(pause_s: float) -> None:
            auth, progress = self.state.auth, self.standby.report()
            behind = max(progress.source_revision - self.state.kv.revision, 0) if progress else 0
            found = int(pause_s * 1e6), behind, len(auth.users), auth.enabled
            call.ok(encode(RehearseResponse(self.headers.make(), *found)))

        self._switch_over(call, answer, dry_run=True)

    def _has_ending_lease(self) -> bool:
        """A successor would give it its full time again, with only the rest of its keys."""
        return any(lease.is_ending for lease in self.state.lessor.leases.values())

    def hand_over(self, call: Call, data: bytes) -> None:
        """Stop taking writes, and respond with the final revision."""
        request = decode_request(HandOverRequest, data)
        if self.state.standby.phase == Phase.PRIMARY and self._has_ending_lease():
            raise LEASE_ENDING.copy()

        def answer(_: bytes) -> None:
            # Not the command's result: others of the same entry may have followed, also another standby's,
            # whose handing over has the same number.
            revision, state = self.state.kv.revision, self.state.standby
            if (state.other, state.source_id) != (request.successor, request.successor_id):
                call.fail(OVERTAKEN.copy())
                return
            if self._has_ending_lease():  # it expired while the command was under way
                refused = InterceptedCall(call, lambda _: call.fail(LEASE_ENDING.copy()))
                self._propose(refused, StandbyCommand(StandbyOp.GO_ON, state.number))
                return
            call.ok(encode(HandOverResponse(self.headers.make(), revision, state.number)))

        command = StandbyCommand(
            StandbyOp.HAND_OVER, other=request.successor, source_id=request.successor_id
        )
        self._propose(InterceptedCall(call, answer), command)

    def retire(self, call: Call, data: bytes) -> None:
        """Retire for good, or resume after an abandoned handover."""
        request = decode_request(RetireRequest, data)
        op = StandbyOp.GO_ON if request.go_on else StandbyOp.RETIRE
        command = StandbyCommand(op, request.number, is_forced=not request.number)
        done = InterceptedCall(
            call, lambda _: call.ok(encode(RetireResponse(self.headers.make())))
        )
        self._propose(done, command)


def _take_revisions(history: Iterator[Row]) -> list[Row]:
    """Whole revisions, as many as an answer has."""
    rows: list[Row] = []
    size = 0
    for row in history:
        if size >= limits.CHANGES_BYTES and revision_of(row) != revision_of(rows[-1]):
            break
        rows.append(row)
        size += len(row[1])
    return rows
