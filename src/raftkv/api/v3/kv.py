"""The KV service: Put, Range, DeleteRange, Txn."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from etcdwire import errors
from etcdwire import limits as wire_limits
from etcdwire.errors import AUTH_OLD_REVISION, Code, RequestError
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
from raftkv.api import limits
from raftkv.api.admission import Write
from raftkv.api.audit.lines import AuditedRequest
from raftkv.api.calls import (
    AlteredCall,
    Call,
    LongCall,
    WriteWaiter,
    check_write,
    is_unidentified,
    propose,
    propose_as,
    read,
)
from raftkv.api.freshness import parse_age
from raftkv.api.host import Host
from raftkv.api.v3 import large_ranges
from raftkv.api.waiters import error_of
from raftkv.auth import policy
from raftkv.replica.codecs.commands import CommandKind, encode_compact
from raftkv.replica.effects import Rejected
from raftkv.replica.state.standby import find_read_refusal
from raftkv.store.ranges import LargeAnswerError, answer_range, is_filtered
from raftkv.store.txn import (
    DecidedReads,
    check_compares,
    check_delete,
    check_put,
    check_range,
    check_txn,
    list_operations,
)

PUT_COMMAND = bytes((CommandKind.PUT,))
_DELETE_RANGE = bytes((CommandKind.DELETE_RANGE,))
TXN_COMMAND = bytes((CommandKind.TXN,))
_GROWS = Write.GROWS
_EXPECTED_BYTES_MAX = 64 << 10
"""A longer transaction is decoded again when it is applied: thousands may be kept."""
SERIALIZABLE = b"\x38\x01"
"""Field 7 of a ``RangeRequest``. Behind the message, where the last value of a field counts."""


def put(host: Host, call: Call, data: bytes) -> None:
    accept_put(host, call, data)
    propose_as(host, call.identity, PUT_COMMAND + data, WriteWaiter(host, call))


def accept_put(host: Host, call: Call, data: bytes) -> bytes:
    """Return the key of a put that may be proposed.

    Raises:
        ApiError, DecodeError: it may not.
    """
    request = decode_put(data)
    check_put(request)
    if call.identity is not None:
        policy.check_put(call.identity.rights, request)
    _check_size(host, data)
    check_write(host, _GROWS)
    return request.key


def delete_range(host: Host, call: Call, data: bytes) -> None:
    """DeleteRange."""
    request = decode_request(DeleteRangeRequest, data)
    check_delete(request)
    if call.identity is not None:
        policy.check_delete(call.identity.rights, request)
    _check_size(host, data)
    check_write(host, Write.OTHER)
    propose(host, call, _DELETE_RANGE + data)


def range_(host: Host, call: Call, data: bytes) -> None:
    request = decode_range(data)
    check_range(request)
    if call.identity is not None:
        policy.check_range(call.identity.rights, request)
    if request.serializable:
        _answer(host, host.turns.client, request, call)
        return
    host.read(_RangeWaiter(host, call, request))


def range_of_age(text: bytes) -> Callable[[Host, Call, bytes], None]:
    """Return the handler of ranges whose caller says how many seconds old the answer may be."""

    def answer(host: Host, call: Call, data: bytes) -> None:
        try:
            age_s = parse_age(text)
        except ValueError as error:
            raise RequestError(Code.INVALID_ARGUMENT, f"raftkv: {error}") from error
        is_retired = find_read_refusal(host.machine.standby) is not None
        if host.freshness.is_within(age_s) and not is_retired:
            data += SERIALIZABLE
        range_(host, call, data)

    return answer


def compact(host: Host, call: Call, data: bytes) -> None:
    """Compact; with ``physical`` it is answered when the rows are gone, else when they may go."""
    request = decode_request(CompactionRequest, data)
    if request.revision < 0:
        raise errors.COMPACTED.copy()
    if call.identity is not None and not call.identity.rights.has_all_keys:
        raise errors.PERMISSION_DENIED.copy()
    check_write(host, Write.OTHER)
    answered = call
    if request.physical:  # answered once the rows are gone
        answered = AlteredCall(call, lambda body: host.when_forgotten(lambda: call.ok(body)))
    propose(host, answered, encode_compact(request.revision))


def txn(host: Host, call: Call, data: bytes) -> None:
    """Txn; one that only reads does not go through the log."""
    if isinstance(call, AuditedRequest):
        usual = call.usual
    else:
        usual = read_usual_txn(data, host.limits.max_txn_ops)
    if usual is not None:
        _propose_usual_txn(host, call, data, usual)
        return
    # What is so short cannot hold too many fields.
    is_short = len(data) <= wire_limits.TXN_BYTES_MAX
    try:
        request = (
            decode_txn(data)
            if is_short
            else decode_request(TxnRequest, data, host.limits.fields_max)
        )
    except TooDeepError:
        raise errors.TOO_MANY_OPS.copy() from None
    check_txn(request, host.limits.max_txn_ops)
    check_compares(request)
    if call.identity is not None:
        policy.check_txn(call.identity.rights, request)
    _check_size(host, data)
    operations = list_operations(request)
    has_puts = has_deletes = False
    for operation in operations:
        if operation.request_put is not None:
            has_puts = True
        elif operation.request_delete_range is not None:
            has_deletes = True
        elif operation.request_range is not None and operation.request_range.revision < 0:
            raise errors.COMPACTED.copy()
    if has_puts or has_deletes:
        check_write(host, _GROWS if has_puts else Write.OTHER)
        command = TXN_COMMAND + data
        if is_short:
            host.machine.expect(command, request)
        propose(host, call, command)
        return

    _read_txn(host, call, request, operations)


def _read_txn(host: Host, call: Call, request: TxnRequest, operations: list[RequestOp]) -> None:
    """Answer a transaction that writes nothing as a range is: now, or in the client's turn."""
    client = host.turns.client

    def take_turn(waiting: LongCall) -> None:
        if waiting.is_open:
            _answer_reads(host, client, request, waiting.end())

    def answer(call: Call) -> None:
        ranges = [one.request_range for one in operations if one.request_range is not None]
        if _count_keys(host, ranges) > limits.SHORT_KEYS:
            host.turns.add(client, partial(take_turn, LongCall(call)))
        else:
            _answer_reads(host, client, request, call)

    def answer_anew(call: Call) -> None:
        if not _is_retired(host, call):
            answer(call)

    if may_read_locally(operations):
        answer(call)
    else:
        read(host, call, answer_anew)


def _count_keys(host: Host, ranges: list[RangeRequest]) -> int:
    """More keys than these are not in the ranges that have an end."""
    kv = host.machine.kv
    return sum(kv.keys_at_most(one.key, one.range_end) for one in ranges if one.range_end)


def _answer_reads(host: Host, client: int, request: TxnRequest, call: Call) -> None:
    """Decide it now; read its ranges in steps if they have very many keys."""
    if is_unidentified(host, call):
        call.fail(AUTH_OLD_REVISION)
        return
    kv = host.machine.kv
    try:
        reads = DecidedReads(kv, request)
    except RequestError as error:
        call.fail(error)
        return
    head = host.headers.encode(reads.revision, host.term)

    def join(answers: list[bytes]) -> bytes:
        return head + reads.join(answers)

    if _count_keys(host, reads.ranges) > limits.LARGE_KEYS:
        large_ranges.Gathering(host, client, call, reads.ranges, join).step()
    else:
        call.ok(join([answer_range(kv, one) for one in reads.ranges]))


def _propose_usual_txn(host: Host, call: Call, data: bytes, usual: UsualTxn) -> None:
    if call.identity is not None and not policy.may_run_usual_txn(call.identity.rights, usual):
        raise errors.PERMISSION_DENIED.copy()
    _check_size(host, data)
    check_write(host, _GROWS if usual[3] else Write.OTHER)
    command = TXN_COMMAND + data
    expect_usual_txn(host, command, usual)
    propose(host, call, command)


def expect_usual_txn(host: Host, command: bytes, usual: UsualTxn) -> None:
    """Spare this member reading a transaction again when it applies it."""
    if len(command) <= _EXPECTED_BYTES_MAX:
        host.machine.expect(command, usual)


def may_read_locally(operations: list[RequestOp]) -> bool:
    """Whether a transaction that writes nothing accepts this member's own, perhaps stale, state.

    Only its ranges can say so. Comparisons read as well: a transaction that has nothing else is
    linearizable.
    """
    if not operations:
        return False
    return all(o.request_range is not None and o.request_range.serializable for o in operations)


class _RangeWaiter:
    """A linearizable range: a class of its own, because there are many."""

    __slots__ = ("_call", "_client", "_host", "_request")

    def __init__(self, host: Host, call: Call, request: RangeRequest) -> None:
        self._host = host
        self._client = host.turns.client
        self._call = call
        self._request = request

    def ready(self) -> None:
        """Answer."""
        if _is_retired(self._host, self._call):
            return
        _answer(self._host, self._client, self._request, self._call)

    def rejected(self, rejection: Rejected) -> None:
        """Answer that there is no result."""
        self._call.fail(error_of(rejection))


def _is_retired(host: Host, call: Call) -> bool:
    """Refuse a linearizable read where another cluster has newer data; whether that was so."""
    if not host.machine.is_guarded:  # nearly always
        return False
    refusal = find_read_refusal(host.machine.standby)
    if refusal is not None:
        call.fail(refusal)
    return refusal is not None


def _answer(host: Host, client: int, request: RangeRequest, call: Call) -> None:
    """Answer now, or when it is the client's turn."""
    keys = host.machine.kv.keys_at_most(request.key, request.range_end)
    if keys > limits.SHORT_KEYS:
        host.turns.add(client, partial(_take_turn, host, client, request, LongCall(call)))
    else:
        _answer_now(host, client, request, call)


def _take_turn(host: Host, client: int, request: RangeRequest, call: LongCall) -> None:
    if call.is_open:
        _answer_now(host, client, request, call.end())


def _answer_now(host: Host, client: int, request: RangeRequest, call: Call) -> None:
    if is_unidentified(host, call):
        call.fail(AUTH_OLD_REVISION)
        return
    kv = host.machine.kv
    try:
        if request.range_end:
            body = _answer_many(host, client, request, call)
            if body is None:
                return
        else:
            body = answer_range(kv, request)
    except RequestError as error:
        call.fail(error)
        return
    call.ok(host.headers.encode(kv.revision, host.term) + body)


def _answer_many(host: Host, client: int, request: RangeRequest, call: Call) -> bytes | None:
    """The answer to a range, None when it is given in steps."""
    kv = host.machine.kv
    is_plain = not is_filtered(request)
    is_page = request.count_only or (is_plain and 0 < request.limit <= limits.LARGE_KEYS)
    if not is_page and large_ranges.is_large(host, request):
        large_ranges.answer(host, client, call, request)
        return None
    is_cached = is_plain and not is_page
    body = host.range_cache.find(kv, request) if is_cached else None
    if body is None:
        try:
            body = answer_range(kv, request, limits.LARGE_BYTES)
        except LargeAnswerError:
            large_ranges.answer(host, client, call, request)
            return None
        if is_cached:
            host.range_cache.keep(request, body)
    return body


def _check_size(host: Host, data: bytes) -> None:
    if len(data) > host.limits.max_request_bytes:
        raise errors.REQUEST_TOO_LARGE.copy()
