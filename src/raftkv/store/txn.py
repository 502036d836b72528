"""Applying writes: put, delete, and transactions with their guards.

Each function returns the response's bytes without the header: its revision is only known
when the whole transaction is done, and its ids differ per member.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from operator import attrgetter, eq, gt, lt, ne
from typing import Any, Final

from etcdwire.errors import (
    DUPLICATE_KEY,
    EMPTY_KEY,
    INVALID_SORT_OPTION,
    KEY_NOT_FOUND,
    LEASE_PROVIDED,
    TOO_MANY_OPS,
    VALUE_PROVIDED,
    RequestError,
)
from etcdwire.hot import encode_field
from etcdwire.messages import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    KeyValue,
    PutRequest,
    RangeRequest,
    RequestOp,
    SortOrder,
    SortTarget,
    TxnRequest,
)
from etcdwire.protobuf import decode, encode_varint
from etcdwire.usual_txn import DELETE, PUT, RANGE, UsualTxn
from raftkv.store.mvcc import Change, KeyValueStore
from raftkv.store.ranges import answer_key, answer_range

_ORDER_MAX: Final = int(SortOrder.DESCEND)
_SORTED_BY_MAX: Final = int(SortTarget.VALUE)
_RESULT_MAX: Final = int(CompareResult.NOT_EQUAL)
_COMPARED_MAX: Final = int(CompareTarget.LEASE)
"""Reading these from the enumerations takes as long as all other checks of a request."""
NESTING_MAX: Final = 64
"""Transactions inside transactions; recursion on input stays bounded."""

_Step = tuple[int, Any, bytes, int]
"""(kind, operand, value, lease), as ``read_usual_txn`` decodes an operation.

The operand of ``RANGE``, ``PUT`` and ``DELETE`` is a key, or the whole request if it may have options.
"""
_BEGIN: Final = 0
_END: Final = 1
"""These enclose a nested transaction. The value of ``_BEGIN`` is its field ``succeeded``."""
_SUCCEEDED: Final = b"\x10\x01"
_RELATIONS: Final[tuple[Callable[[Any, Any], bool], ...]] = (eq, gt, lt, ne)
"""By ``CompareResult``."""
_FIELDS: Final = [
    *map(attrgetter, ("version", "create_revision", "mod_revision", "value", "lease"))
]
"""By ``CompareTarget``. ``KeyIndex.revisions`` returns the first three in reverse order."""
_MOD: Final = int(CompareTarget.MOD)


# --- validation: before anything is proposed ------------------------------------------------


def check_put(request: PutRequest) -> None:
    """Refuse a put that contradicts itself.

    Raises:
        RequestError: as etcd words it.
    """
    if not request.key:
        raise EMPTY_KEY.copy()
    if request.ignore_value and request.value:
        raise VALUE_PROVIDED.copy()
    if request.ignore_lease and request.lease:
        raise LEASE_PROVIDED.copy()


def check_range(request: RangeRequest) -> None:
    """Refuse a range without a key or with unknown sorting.

    Raises:
        RequestError: as etcd words it.
    """
    if not request.key:
        raise EMPTY_KEY.copy()
    if not 0 <= request.sort_order <= _ORDER_MAX:
        raise INVALID_SORT_OPTION.copy()
    if not 0 <= request.sort_target <= _SORTED_BY_MAX:
        raise INVALID_SORT_OPTION.copy()


def check_delete(request: DeleteRangeRequest) -> None:
    """Refuse a deletion without a key.

    Raises:
        RequestError: as etcd words it.
    """
    if not request.key:
        raise EMPTY_KEY.copy()


def check_txn(request: TxnRequest, max_ops: int, depth: int = 0) -> None:
    """Refuse a transaction that is too large, names no key, or writes one key twice.

    Raises:
        RequestError: as etcd words it.
    """
    _check_operations(request, max_ops, depth)
    if depth == 0:
        for branch in (request.success, request.failure):
            writes = [operation for operation in branch if operation.request_range is None]
            if len(writes) > 1 or (writes and writes[0].request_txn is not None):
                _puts_and_deletes(writes)


def _check_operations(request: TxnRequest, max_ops: int, depth: int) -> None:
    if depth > NESTING_MAX:
        raise TOO_MANY_OPS.copy()
    if max(len(request.compare), len(request.success), len(request.failure)) > max_ops:
        raise TOO_MANY_OPS.copy()
    for guard in request.compare:
        if not guard.key:
            raise EMPTY_KEY.copy()
    for operation in (*request.success, *request.failure):
        if operation.request_range is not None:
            check_range(operation.request_range)
        elif operation.request_put is not None:
            check_put(operation.request_put)
        elif operation.request_delete_range is not None:
            check_delete(operation.request_delete_range)
        elif operation.request_txn is not None:
            _check_operations(operation.request_txn, max_ops, depth + 1)
        else:
            raise KEY_NOT_FOUND.copy()


_Puts = dict[bytes, bool]
"""Keys, and whether the former value or lease stays."""
_Deletes = list[tuple[bytes, bytes]]


def _puts_and_deletes(operations: list[RequestOp]) -> tuple[_Puts, _Deletes]:
    """Keys put and ranges deleted by one branch; a key may be written once (etcd's rule)."""
    puts: _Puts = {}
    deletes: _Deletes = []
    for operation in operations:
        delete = operation.request_delete_range
        if delete is not None:
            deletes.append((delete.key, delete.range_end))
    for operation in operations:
        if operation.request_txn is None:
            continue
        inner = operation.request_txn
        then_puts, then_deletes = _puts_and_deletes(inner.success)
        else_puts, else_deletes = _puts_and_deletes(inner.failure)
        both = then_puts | {k: keeps or then_puts.get(k, False) for k, keeps in else_puts.items()}
        if not puts.keys().isdisjoint(both):
            raise DUPLICATE_KEY.copy()
        _refuse_deleted(both, deletes)
        _refuse_deleted(puts, then_deletes + else_deletes)
        puts |= both
        deletes += then_deletes + else_deletes
    for operation in operations:
        put = operation.request_put
        if put is None:
            continue
        if put.key in puts:
            raise DUPLICATE_KEY.copy()
        puts[put.key] = put.ignore_value or put.ignore_lease
        _refuse_deleted({put.key: puts[put.key]}, deletes)
    return puts, deletes


def _refuse_deleted(puts: _Puts, deletes: _Deletes) -> None:
    """Refuse to put what is deleted as well.

    A deletion without an end is no contradiction, as in etcd: who replaces all keys deletes from the
    first one on, and puts. But there has to be something that a put can keep, else etcd ends.

    Raises:
        RequestError: as etcd words it.
    """
    for key, keeps in puts.items():
        for start, end in deletes:
            if (keeps or end != b"\0") and in_range(key, start, end):
                raise DUPLICATE_KEY.copy()


def in_range(key: bytes, start: bytes, end: bytes) -> bool:
    """Whether etcd's range [start, end) holds a key."""
    if not end:
        return key == start
    return start <= key and (end == b"\0" or key < end)


# --- application: deterministic, inside one revision ----------------------------------------


def apply_put(store: KeyValueStore, request: PutRequest) -> bytes:
    """Write one key inside an open revision.

    Raises:
        RequestError: ``ignore_value`` or ``ignore_lease`` on a key that does not exist; a lease
            that does not exist.
    """
    if request.lease:
        store.leases.require(request.lease)
    value, lease = request.value, request.lease
    if request.ignore_value or request.ignore_lease:
        current = decode(KeyValue, _require_key(store, request.key))
        value = current.value if request.ignore_value else value
        lease = current.lease if request.ignore_lease else lease
    change = store.put(request.key, value, lease)
    if request.prev_kv and change.previous_id:
        return encode_field(b"\x12", store.rows.get(change.previous_id))
    return b""


def apply_delete(store: KeyValueStore, request: DeleteRangeRequest) -> bytes:
    """Delete a range inside an open revision."""
    deleted: list[Change] = store.delete_range(request.key, request.range_end)
    if not deleted:
        return b""
    parts = [b"\x10" + encode_varint(len(deleted))]
    if request.prev_kv:
        for some in store.host.split(deleted):
            parts += [encode_field(b"\x1a", store.rows.get(one.previous_id)) for one in some]
    return b"".join(parts)


def apply_txn(
    store: KeyValueStore, txn: TxnRequest | UsualTxn, *, is_answered: bool = True
) -> tuple[int, bytes]:
    """Run a transaction as one revision; return (the store's revision, the response).

    If no client waits for the response, reads are skipped and it is empty.

    Raises:
        RequestError: see ``_check_steps``. Nothing has been written then.
    """
    succeeded, steps = _choose_branch(store, txn)
    _check_steps(store, steps)
    store.begin()
    results = []
    for kind, operand, value, lease in steps:
        body = value if kind == _BEGIN else b""
        if kind == PUT:
            if type(operand) is bytes:
                store.put(operand, value, lease)
            else:
                body = apply_put(store, operand)
        elif kind == DELETE:
            if type(operand) is bytes:
                body = b"\x10\x01" if store.delete_range(operand, b"") else b""
            elif is_answered:
                body = apply_delete(store, operand)
            else:
                store.delete_range(operand.key, operand.range_end)
        elif kind == RANGE and is_answered:
            body = (answer_key if type(operand) is bytes else answer_range)(store, operand)
        if is_answered:
            results.append((kind, store.revision_so_far, body))
    return store.commit(), _encode_response(succeeded, results) if is_answered else b""


class DecidedReads:
    """A read-only transaction whose branch is chosen. The caller reads its ranges, in many steps."""

    def __init__(self, store: KeyValueStore, request: TxnRequest) -> None:
        """Raise a ``RequestError`` if one of the ranges cannot be read."""
        self._succeeded, self._steps = _choose_branch(store, request)
        _check_steps(store, self._steps)
        store.check_revision(0)
        self.revision = store.revision
        self.ranges: list[RangeRequest] = [step[1] for step in self._steps if step[0] == RANGE]

    def join(self, answers: list[bytes]) -> bytes:
        """Return the response of ``apply_txn``, given the responses to ``ranges``."""
        bodies = iter(answers)
        results = [
            (kind, self.revision, next(bodies) if kind == RANGE else value)
            for kind, _, value, _ in self._steps
        ]
        return _encode_response(self._succeeded, results)


def _choose_branch(store: KeyValueStore, txn: TxnRequest | UsualTxn) -> tuple[bytes, list[_Step]]:
    """Return the encoded field ``succeeded``, and the steps to run.

    As in etcd, nested comparisons also see the state before the whole transaction.
    """
    if isinstance(txn, tuple):
        for key, target, result, number in txn[0]:
            if not _RELATIONS[result](store.index.revisions(key)[_MOD - target], number):
                return b"", txn[2]
        return _SUCCEEDED, txn[1]
    succeeded, branch = _SUCCEEDED, txn.success
    for compare in txn.compare:
        if not _holds(store, compare):
            succeeded, branch = b"", txn.failure
            break
    steps: list[_Step] = []
    for operation in branch:
        if operation.request_put is not None:
            steps.append((PUT, operation.request_put, b"", operation.request_put.lease))
        elif operation.request_range is not None:
            steps.append((RANGE, operation.request_range, b"", 0))
        elif operation.request_delete_range is not None:
            steps.append((DELETE, operation.request_delete_range, b"", 0))
        elif operation.request_txn is not None:
            outcome, nested = _choose_branch(store, operation.request_txn)
            steps += [(_BEGIN, None, outcome, 0), *nested, (_END, None, b"", 0)]
    return succeeded, steps


def _check_steps(store: KeyValueStore, steps: list[_Step]) -> None:
    """Refuse puts that need a missing key or lease, and then unreadable revisions: etcd's order."""
    revisions = []
    for kind, operand, _, lease in steps:
        if type(operand) is not bytes:
            if kind == RANGE and operand.revision:
                revisions.append(operand.revision)
            elif kind == PUT and (operand.ignore_value or operand.ignore_lease):
                _require_key(store, operand.key)
        if lease:
            store.leases.require(lease)
    for revision in revisions:
        store.check_revision(revision)


def _require_key(store: KeyValueStore, key: bytes) -> bytes:
    row = store.latest(key)
    if row is None:
        raise KEY_NOT_FOUND.copy()
    return row


def _encode_response(succeeded: bytes, results: list[tuple[int, int, bytes]]) -> bytes:
    """Encode (kind, revision, body) of each step. A response has the same tag as its request."""
    parts, outer = [succeeded], []
    encoded, number = 0, b""
    for kind, revision, body in results:
        if kind > _END:
            if revision != encoded:
                encoded, number = revision, encode_varint(revision)
            parts += (_encode_prefix(kind, len(number), len(body)), number, body)
        elif kind == _BEGIN:
            outer.append(parts)
            parts = [b"\x0a\0", body]  # etcd leaves a nested header empty
        else:
            nested, parts = b"".join(parts), outer.pop()
            parts.append(encode_field(b"\x1a", encode_field(b"\x22", nested)))
    return b"".join(parts)


@lru_cache(maxsize=4096)
def _encode_prefix(kind: int, revision_bytes: int, body_bytes: int) -> bytes:
    """Encode the tags and lengths that precede the revision in one step's response."""
    size = 3 + revision_bytes + body_bytes
    head = b"%c%b" % (kind, encode_varint(size))
    return b"\x1a%b%b\x0a%c\x18" % (encode_varint(len(head) + size), head, 1 + revision_bytes)


def _holds(store: KeyValueStore, compare: Compare) -> bool:
    """Whether a comparison holds for each key of its range, or for zeroes if there is none."""
    holds, target = _RELATIONS[compare.result], compare.target
    read = _FIELDS[target]
    if target <= _MOD and not compare.range_end:
        return holds(store.index.revisions(compare.key)[_MOD - target], read(compare) or 0)
    row_ids = store.row_ids(compare.key, compare.range_end, 0)
    is_value = target == CompareTarget.VALUE
    expected = read(compare) or (b"" if is_value else 0)
    if not row_ids:  # in etcd, every comparison with a missing value fails
        return not is_value and holds(0, expected)
    # One at a time: a range's values may not fit in memory.
    return all(holds(read(decode(KeyValue, store.rows.get(one))), expected) for one in row_ids)


def list_operations(request: TxnRequest) -> list[RequestOp]:
    """Return the operations of both branches, at any depth."""
    found = request.success + request.failure
    for operation in found:  # which grows meanwhile
        inner = operation.request_txn
        if inner is not None:
            found += inner.success
            found += inner.failure
    return found


def has_puts(request: TxnRequest) -> bool:
    """Whether a transaction may add data, in either branch, at any depth."""
    return any(operation.request_put is not None for operation in list_operations(request))


def leases_of(request: TxnRequest) -> set[int]:
    """Leases that puts of a transaction name, in either branch, at any depth."""
    puts = [operation.request_put for operation in list_operations(request)]
    return {put.lease for put in puts if put is not None}


def check_compares(request: TxnRequest) -> None:
    """Refuse unknown enum values in guards before they are proposed.

    For etcd such a guard holds: a client that is newer than the server would write unguarded.

    Raises:
        RequestError: it names the value.
    """
    for guard in request.compare:
        if not 0 <= guard.result <= _RESULT_MAX:
            raise RequestError(
                INVALID_SORT_OPTION.code, f"etcdserver: unknown comparison {guard.result}"
            )
        if not 0 <= guard.target <= _COMPARED_MAX:
            raise RequestError(
                INVALID_SORT_OPTION.code,
                f"etcdserver: unknown target {guard.target} of a comparison",
            )
    for operation in (*request.success, *request.failure):
        if operation.request_txn is not None:
            check_compares(operation.request_txn)
