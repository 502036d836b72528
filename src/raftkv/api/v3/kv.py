"""The KV service. Its handlers check each call of a batch, then make one proposal or one read round."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from etcdwire import errors
from etcdwire import limits as wire_limits
from etcdwire.data_classes import changeable
from etcdwire.errors import Code, RequestError
from etcdwire.hot import decode_put, decode_range, decode_txn
from etcdwire.messages import (
    CompactionRequest,
    DeleteRangeRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from etcdwire.protobuf import TooDeepError, decode_request
from etcdwire.usual_txn import UsualTxn, read_usual_txn
from raftkv.api.access import Authorizer, Caller
from raftkv.api.admission import Write
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import Batch, Call, InterceptedCall, OutStream, Refuse
from raftkv.api.freshness import parse_age
from raftkv.api.interfaces import Backend
from raftkv.api.proposer import Proposer, WriteWaiter
from raftkv.api.settings import Limits
from raftkv.api.v3.large_ranges import RangeStream
from raftkv.api.v3.reads import RangeReader
from raftkv.auth import policy
from raftkv.replica.codecs.commands import CommandKind, encode_compact
from raftkv.replica.state.local import LocalState
from raftkv.store.txn import (
    check_compares,
    check_delete,
    check_put,
    check_range,
    check_txn,
    list_operations,
)

_PUT: Final = bytes((CommandKind.PUT,))
_DELETE_RANGE: Final = bytes((CommandKind.DELETE_RANGE,))
_TXN: Final = bytes((CommandKind.TXN,))
_GROWS, _OTHER = Write.GROWS, Write.OTHER  # an enum's member is slow to look up
_CACHED_BYTES_MAX: Final = 64 << 10
"""A longer transaction is decoded again when it is applied, because thousands may be pending."""
_SERIALIZABLE: Final = b"\x38\x01"
"""Field 7 of a ``RangeRequest``. It can be appended, because a field's last value counts."""

_Prepare = Callable[[Call, bytes, UsualTxn | None], tuple[bytes, Write] | None]
"""Validates and authorizes a request. Returns its command, or None if it needs none."""


@changeable
class KVService:
    """Put, DeleteRange, Txn, Range and Compact."""

    local: LocalState
    proposer: Proposer
    reader: RangeReader
    barrier: ReadBarrier
    authorizer: Authorizer
    backend: Backend
    limits: Limits

    def put(self, batch: Batch, refuse: Refuse) -> None:
        self._write(batch, refuse, _prepare_put)

    def delete_range(self, batch: Batch, refuse: Refuse) -> None:
        self._write(batch, refuse, _prepare_delete)

    def txn(self, batch: Batch, refuse: Refuse) -> None:
        self._write(batch, refuse, self._prepare_txn)

    def _write(self, batch: Batch, refuse: Refuse, prepare: _Prepare) -> None:
        proposer, admitted = self.proposer, None
        commands, waiters = [], []
        for call, data, txn in batch:
            try:
                prepared = prepare(call, data, txn)
                if prepared is None:
                    continue
                if len(data) > self.limits.max_request_bytes:
                    raise errors.REQUEST_TOO_LARGE.copy()  # noqa: TRY301 - like the other checks
                command, write = prepared
                if write is not admitted:
                    proposer.check_write(write)
                    admitted = write
            except Exception as error:  # noqa: BLE001 - a bug fails this call, not the batch
                refuse(call, error)
                continue
            user = call.identity
            commands.append(command)
            waiters.append(WriteWaiter(proposer.headers, call))
        try:
            if commands:
                proposer.propose_as(user, commands, waiters)
        except Exception as error:  # noqa: BLE001 - it fails these calls, not their connection
            for waiter in waiters:
                refuse(waiter.call, error)

    def _prepare_txn(
        self, call: Call, data: bytes, usual: UsualTxn | None
    ) -> tuple[bytes, Write] | None:
        request = usual or read_usual_txn(data, self.limits.max_txn_ops) or self._decode_txn(data)
        if call.identity is not None:
            policy.check_txn(call.identity.rights, request)
        if isinstance(request, tuple):
            _guards, _success, _failure, has_puts = request
            kept_bytes_max = _CACHED_BYTES_MAX
        else:
            if len(data) > self.limits.max_request_bytes:
                raise errors.REQUEST_TOO_LARGE.copy()
            operations = list_operations(request)
            has_puts, has_deletes = _find_writes(operations)
            if not (has_puts or has_deletes):
                self.reader.read_txn(call, request, operations)
                return None
            kept_bytes_max = wire_limits.TXN_BYTES_MAX
        command = _TXN + data
        if len(data) <= kept_bytes_max:
            self.local.cache_txn(command, request)
        return command, _GROWS if has_puts else _OTHER

    def _decode_txn(self, data: bytes) -> TxnRequest:
        try:
            if len(data) <= wire_limits.TXN_BYTES_MAX:  # too short to have too many fields
                request = decode_txn(data)
            else:
                request = decode_request(TxnRequest, data, self.limits.fields_max)
        except TooDeepError:
            raise errors.TOO_MANY_OPS.copy() from None
        check_txn(request, self.limits.max_txn_ops)
        check_compares(request)
        return request

    def range(self, batch: Batch, refuse: Refuse) -> None:
        linearizable: list[tuple[Call, RangeRequest]] = []
        serializable: list[tuple[Call, RangeRequest]] = []
        for call, data, _ in batch:
            try:
                request = decode_range(data)
                check_range(request)
                if call.identity is not None:
                    policy.check_range(call.identity.rights, request)
            except Exception as error:  # noqa: BLE001 - a bug fails this call, not the batch
                refuse(call, error)
            else:
                (serializable if request.serializable else linearizable).append((call, request))
        if serializable:
            self.reader.read_serializable(serializable)
        if linearizable:
            self.reader.read_linearizable(linearizable)

    def range_within(self, batch: Batch, refuse: Refuse, *, max_age: bytes) -> None:
        """Serve ranges without a read round if the local state is at most ``max_age`` seconds old."""
        try:
            age_s = parse_age(max_age)
        except ValueError as error:
            for call, _, _ in batch:
                refuse(call, RequestError(Code.INVALID_ARGUMENT, f"raftkv: {error}"))
            return
        is_retired = self.barrier.find_retired_refusal() is not None
        if self.barrier.freshness.is_within(age_s) and not is_retired:
            batch = [(call, data + _SERIALIZABLE, None) for call, data, _ in batch]
        self.range(batch, refuse)

    def range_stream(self, stream: OutStream, caller: Caller) -> RangeStream:
        return RangeStream(self.reader.large, self.barrier, self.authorizer, stream, caller)

    def compact(self, call: Call, data: bytes) -> None:
        """With ``physical``, the response waits until the rows are deleted."""
        request = decode_request(CompactionRequest, data)
        if request.revision < 0:
            raise errors.COMPACTED.copy()
        if call.identity is not None and not call.identity.rights.has_all_keys:
            raise errors.PERMISSION_DENIED.copy()
        self.proposer.check_write(_OTHER)
        if request.physical:
            call = InterceptedCall(call, partial(self._respond_when_compacted, call))
        self.proposer.propose(call, encode_compact(request.revision))

    def _respond_when_compacted(self, call: Call, body: bytes) -> None:
        self.backend.when_compacted(partial(call.ok, body))


def _prepare_put(call: Call, data: bytes, _: object) -> tuple[bytes, Write]:
    request = decode_put(data)
    check_put(request)
    if call.identity is not None:
        policy.check_put(call.identity.rights, request)
    return _PUT + data, _GROWS


def _prepare_delete(call: Call, data: bytes, _: object) -> tuple[bytes, Write]:
    request = decode_request(DeleteRangeRequest, data)
    check_delete(request)
    if call.identity is not None:
        policy.check_delete(call.identity.rights, request)
    return _DELETE_RANGE + data, _OTHER


def _find_writes(operations: list[RequestOp]) -> tuple[bool, bool]:
    """Return whether there are puts and deletions. Raises ``ApiError`` for a negative revision."""
    has_puts = has_deletes = False
    for operation in operations:
        if operation.request_put is not None:
            has_puts = True
        elif operation.request_delete_range is not None:
            has_deletes = True
        elif operation.request_range is not None and operation.request_range.revision < 0:
            raise errors.COMPACTED.copy()
    return has_puts, has_deletes
