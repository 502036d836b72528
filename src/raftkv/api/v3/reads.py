"""Serving ranges and read-only transactions: short ones at once, longer ones in their client's turn."""

from __future__ import annotations

from dataclasses import field
from functools import partial

from etcdwire.data_classes import changeable
from etcdwire.errors import AUTH_OLD_REVISION, ApiError, RequestError
from etcdwire.messages import RangeRequest, RequestOp, TxnRequest
from raftkv.api import limits
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import Call, LongCall, to_api_error
from raftkv.api.headers import ResponseHeaders
from raftkv.api.interfaces import Consensus
from raftkv.api.turns import Turns
from raftkv.api.v3.large_ranges import LargeRanges, TxnRanges, has_few_keys, is_page
from raftkv.api.waiters import error_of
from raftkv.replica.effects import Rejected
from raftkv.replica.state.replicated import CurrentStore
from raftkv.store.range_cache import RangeCache
from raftkv.store.ranges import LargeAnswerError, answer_range, is_filtered
from raftkv.store.txn import DecidedReads

Ranges = list[tuple[Call, RangeRequest]]


def may_read_locally(operations: list[RequestOp]) -> bool:
    """Whether a read-only transaction is serializable. One that only compares is linearizable."""
    if not operations:
        return False
    return all(o.request_range is not None and o.request_range.serializable for o in operations)


def _join_txn(header: bytes, reads: DecidedReads, answers: list[bytes]) -> bytes:
    return header + reads.join(answers)


@changeable
class RangeReader:
    """Reads from the store for calls that are validated and authorized."""

    consensus: Consensus
    store: CurrentStore
    barrier: ReadBarrier
    headers: ResponseHeaders
    turns: Turns
    large: LargeRanges
    cache: RangeCache = field(default_factory=RangeCache)

    def read_serializable(self, ranges: Ranges) -> None:
        self.respond(self.turns.client, ranges)

    def read_linearizable(self, ranges: Ranges) -> None:
        self.consensus.read(_RangeWaiter(self, self.turns.client, ranges))

    def respond(self, client: int, ranges: Ranges, *, has_turn: bool = False) -> None:
        kv, header = self.store(), self.headers.encode()
        for call, request in ranges:
            try:
                if self.barrier.is_unidentified(call):
                    call.fail(AUTH_OLD_REVISION)
                elif not request.range_end:
                    call.ok(header + answer_range(kv, request))
                elif (
                    not has_turn
                    and kv.keys_at_most(request.key, request.range_end) > limits.SHORT_KEYS
                ):
                    self.turns.add(
                        client, partial(self._take_turn, client, request, LongCall(call))
                    )
                elif (body := self._read_whole(request)) is not None:
                    call.ok(header + body)
                else:
                    self.large.respond(client, call, request)
            except Exception as error:  # noqa: BLE001 - a bug fails this call, not the batch
                call.fail(to_api_error(error))

    def _take_turn(self, client: int, request: RangeRequest, call: LongCall) -> None:
        if call.is_open:
            self.respond(client, [(call.end(), request)], has_turn=True)

    def _read_whole(self, request: RangeRequest) -> bytes | None:
        """Return the response without its header; None if it is too large for one step."""
        kv = self.store()
        if not has_few_keys(kv, request):
            return None
        is_cached = not (is_filtered(request) or is_page(request))
        body = self.cache.find(kv, request) if is_cached else None
        if body is None:
            try:
                body = answer_range(kv, request, limits.LARGE_BYTES)
            except LargeAnswerError:
                return None
            if is_cached:
                self.cache.keep(request, body)
        return body

    def read_txn(self, call: Call, request: TxnRequest, operations: list[RequestOp]) -> None:
        """Serve a read-only transaction, which does not go through the log."""
        client = self.turns.client
        if may_read_locally(operations):
            self._schedule_txn(client, request, operations, call)
        else:
            self.barrier.read(call, partial(self._resume_txn, client, request, operations))

    def _resume_txn(
        self, client: int, request: TxnRequest, operations: list[RequestOp], call: Call
    ) -> None:
        if refusal := self.barrier.find_retired_refusal():
            call.fail(refusal)
        else:
            self._schedule_txn(client, request, operations, call)

    def _schedule_txn(
        self, client: int, request: TxnRequest, operations: list[RequestOp], call: Call
    ) -> None:
        ranges = [one.request_range for one in operations if one.request_range is not None]
        if self._count_keys(ranges) > limits.SHORT_KEYS:
            self.turns.add(client, partial(self._take_txn_turn, client, request, LongCall(call)))
        else:
            self._respond_txn(client, request, call)

    def _take_txn_turn(self, client: int, request: TxnRequest, call: LongCall) -> None:
        if call.is_open:
            self._respond_txn(client, request, call.end())

    def _count_keys(self, ranges: list[RangeRequest]) -> int:
        """Return an upper bound, without the reads of single keys."""
        kv = self.store()
        return sum(kv.keys_at_most(one.key, one.range_end) for one in ranges if one.range_end)

    def _respond_txn(self, client: int, request: TxnRequest, call: Call) -> None:
        """Evaluate the comparisons now; read large ranges in steps."""
        if self.barrier.is_unidentified(call):
            call.fail(AUTH_OLD_REVISION)
            return
        kv = self.store()
        try:
            reads = DecidedReads(kv, request)
        except RequestError as error:
            call.fail(error)
            return
        join = partial(_join_txn, self.headers.encode(reads.revision), reads)
        if self._count_keys(reads.ranges) > limits.LARGE_KEYS:
            TxnRanges(self.large, client, call, reads.ranges, join).start()
        else:
            call.ok(join([answer_range(kv, one) for one in reads.ranges]))


@changeable
class _RangeWaiter:
    """Linearizable ranges that wait for their read round."""

    reader: RangeReader
    client: int
    ranges: Ranges

    def ready(self) -> None:
        if refusal := self.reader.barrier.find_retired_refusal():
            self._fail(refusal)  # another cluster has taken over
        else:
            self.reader.respond(self.client, self.ranges)

    def rejected(self, rejection: Rejected) -> None:
        self._fail(error_of(rejection))

    def _fail(self, error: ApiError) -> None:
        for call, _ in self.ranges:
            call.fail(error)
