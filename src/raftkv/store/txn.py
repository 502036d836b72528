"""Applying writes: put, delete, and transactions with their guards.

Each function returns the response's bytes without the header: its revision is only known
when the whole transaction is done, and its ids differ per member.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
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
from raftkv.store.mvcc import Change, KeyValueStore
from raftkv.store.ranges import answer_range

_ORDER_MAX: Final = int(SortOrder.DESCEND)
_SORTED_BY_MAX: Final = int(SortTarget.VALUE)
_RESULT_MAX: Final = int(CompareResult.NOT_EQUAL)
_COMPARED_MAX: Final = int(CompareTarget.LEASE)
"""Reading these from the enumerations takes as long as all other checks of a request."""
NESTING_MAX: Final = 64
"""Transactions inside transactions; recursion on input stays bounded."""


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
        row = store.latest(request.key)
        if row is None:
            raise KEY_NOT_FOUND.copy()
        current = decode(KeyValue, row)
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
        parts += [encode_field(b"\x1a", store.rows.get(change.previous_id)) for change in deleted]
    return b"".join(parts)


def apply_txn(
    store: KeyValueStore, request: TxnRequest, *, is_answered: bool = True
) -> tuple[int, bytes]:
    """Run a whole transaction as one revision: (revision after it, response without header).

    The response is empty where no client waits for it: what only reads is then left out.

    Raises:
        RequestError: a read of a compacted revision or an ``ignore_*`` put of a missing key; both
            are found before the first write, so that nothing is half done.
    """
    path: dict[int, bool] = {}
    operations = _choose(store, request, path)
    _check_chosen(store, operations)
    store.begin()
    if is_answered:
        body = _run(store, request, path)
    else:
        _write(store, operations)
        body = b""
    return store.commit(), body


class DecidedReads:
    """A transaction that writes nothing, with its guards evaluated: its ranges may take many steps."""

    def __init__(self, store: KeyValueStore, request: TxnRequest) -> None:
        """Decide by the present revision.

        Raises:
            RequestError: one of the ranges cannot be read.
        """
        self._request = request
        self._path: dict[int, bool] = {}
        operations = _choose(store, request, self._path)
        _check_chosen(store, operations)
        store.check_revision(0)
        self.revision = store.revision
        self.ranges = [one.request_range for one in operations if one.request_range is not None]

    def join(self, answers: list[bytes]) -> bytes:
        """The response of ``apply_txn``, from those to ``ranges``; all without headers."""
        return self._join(self._request, iter(answers))

    def _join(self, request: TxnRequest, answers: Iterator[bytes]) -> bytes:
        succeeded = self._path[id(request)]
        parts = [b"\x10\x01"] if succeeded else []
        for operation in request.success if succeeded else request.failure:
            if operation.request_txn is None:
                parts += _wrap_answer(b"\x0a", self.revision, next(answers))
            else:
                parts.append(_wrap_nested(self._join(operation.request_txn, answers)))
        return b"".join(parts)


def _choose(store: KeyValueStore, request: TxnRequest, path: dict[int, bool]) -> list[RequestOp]:
    """Evaluate all guards against the state before the transaction, as etcd does.

    Returns what is to be done, in order, that of nested transactions in their place.
    """
    succeeded = True
    for guard in request.compare:
        if not _holds(store, guard):
            succeeded = False
            break
    path[id(request)] = succeeded
    chosen = request.success if succeeded else request.failure
    for operation in chosen:
        if operation.request_txn is not None:
            break
    else:
        return chosen
    found: list[RequestOp] = []
    for operation in chosen:
        inner = operation.request_txn
        found += [operation] if inner is None else _choose(store, inner, path)
    return found


def _check_chosen(store: KeyValueStore, operations: list[RequestOp]) -> None:
    """Find what cannot be done: all puts before the first range, as etcd does."""
    for operation in operations:
        put = operation.request_put
        if put is not None and (put.lease or put.ignore_value or put.ignore_lease):
            if (put.ignore_value or put.ignore_lease) and store.latest(put.key) is None:
                raise KEY_NOT_FOUND.copy()
            if put.lease:
                store.leases.require(put.lease)
    for operation in operations:
        if operation.request_range is not None and operation.request_range.revision:
            store.check_revision(operation.request_range.revision)


def _write(store: KeyValueStore, operations: list[RequestOp]) -> None:
    """Do what a transaction writes, and nothing else."""
    for operation in operations:
        if operation.request_put is not None:
            apply_put(store, operation.request_put)
        elif operation.request_delete_range is not None:
            delete = operation.request_delete_range
            store.delete_range(delete.key, delete.range_end)


def _run(store: KeyValueStore, request: TxnRequest, path: dict[int, bool]) -> bytes:
    succeeded = path[id(request)]
    parts = [b"\x10\x01"] if succeeded else []
    for operation in request.success if succeeded else request.failure:
        if operation.request_put is not None:
            tag, body = b"\x12", apply_put(store, operation.request_put)
        elif operation.request_range is not None:
            tag, body = b"\x0a", answer_range(store, operation.request_range)
        elif operation.request_delete_range is not None:
            tag, body = b"\x1a", apply_delete(store, operation.request_delete_range)
        else:
            assert operation.request_txn is not None
            parts.append(_wrap_nested(_run(store, operation.request_txn, path)))
            continue
        parts += _wrap_answer(tag, store.revision_so_far, body)
    return b"".join(parts)


def _wrap_answer(tag: bytes, revision: int, body: bytes) -> tuple[bytes, ...]:
    """The answer to one operation, as the parts of a field of the response."""
    number = encode_varint(revision)
    answer = b"\x0a%c\x18%b%b" % (len(number) + 1, number, body)
    size = encode_varint(len(answer))
    return b"\x1a", encode_varint(len(answer) + len(size) + 1), tag, size, answer


def _wrap_nested(body: bytes) -> bytes:
    """The response of a nested transaction as a field; etcd leaves its header empty."""
    return encode_field(b"\x1a", encode_field(b"\x22", b"\x0a\0" + body))


def _holds(store: KeyValueStore, guard: Compare) -> bool:
    """Whether a guard holds: for each key of its range, or against zeroes when none exists."""
    holds, target = _RELATIONS[guard.result], guard.target
    if target in _NUMBERS and not guard.range_end:  # nearly all: the index knows
        place, read = _NUMBERS[target]
        return holds(store.index.revisions(guard.key)[place], read(guard) or 0)
    row_ids = store.row_ids(guard.key, guard.range_end, 0)
    # One at a time: the values of a range may be more than the memory holds.
    rows = (decode(KeyValue, store.rows.get(row_id)) for row_id in row_ids) if row_ids else None
    if target == CompareTarget.VALUE:
        # A value that does not exist equals nothing, not even the empty value (etcd's rule).
        return rows is not None and all(holds(row.value, guard.value or b"") for row in rows)
    if target == CompareTarget.LEASE:
        return all(holds(row.lease, guard.lease or 0) for row in rows or (KeyValue(),))
    _, read = _NUMBERS[target]
    return all(holds(read(row), read(guard) or 0) for row in rows or (KeyValue(),))


_RELATIONS: Final[tuple[Callable[[Any, Any], bool], ...]] = (eq, gt, lt, ne)
"""In ``CompareResult``'s order."""
_NUMBERS: Final[dict[int, tuple[int, Callable[[Compare | KeyValue], Any]]]] = {
    int(target): (place, attrgetter(name))
    for place, (target, name) in enumerate(
        (
            (CompareTarget.MOD, "mod_revision"),
            (CompareTarget.CREATE, "create_revision"),
            (CompareTarget.VERSION, "version"),
        )
    )
}
"""Place in ``KeyIndex.revisions``, and the number in guards and rows alike."""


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
