"""Applying transactions of the usual shape; the result is that of ``txn.apply_txn``, to the byte."""

from __future__ import annotations

from collections.abc import Callable
from operator import eq, gt, lt, ne
from typing import Final

from etcdwire.hot import encode_field
from etcdwire.protobuf import encode_varint
from etcdwire.usual_txn import DELETE, PUT, RANGE, Guard, Operation, UsualTxn
from raftkv.store.mvcc import KeyValueStore

_RELATIONS: Final[tuple[Callable[[int, int], bool], ...]] = (eq, gt, lt, ne)
"""In ``CompareResult``'s order."""
_PLACES: Final = (2, 1, 0)
"""Of version, create and mod revision in ``KeyValueStore.numbers``."""


def apply_usual_txn(
    store: KeyValueStore, txn: UsualTxn, *, is_answered: bool
) -> tuple[int, bytes]:
    """Run a whole transaction as one revision: (revision after it, response without header).

    Raises:
        RequestError: a put names a lease that does not exist; nothing is done then.
    """
    guards, success, failure, _ = txn
    succeeded = _all_hold(store, guards)
    operations = success if succeeded else failure
    for operation in operations:
        if operation[3]:
            store.leases.require(operation[3])
    store.begin()
    if not is_answered:
        for tag, key, value, lease in operations:
            if tag == PUT:
                store.put(key, value, lease)
            elif tag == DELETE:
                store.delete_range(key, b"")
        return store.commit(), b""
    parts = [b"\x10\x01"] if succeeded else []
    seen, header = -1, b""
    for operation in operations:
        answer_tag, body = _run(store, operation)
        revision = store.revision_so_far
        if revision != seen:
            seen, number = revision, encode_varint(revision)
            header = b"\x0a%c\x18%b" % (len(number) + 1, number)
        size = encode_varint(len(header) + len(body))
        whole = encode_varint(len(header) + len(body) + len(size) + 1)
        parts += (b"\x1a", whole, answer_tag, size, header, body)
    return store.commit(), b"".join(parts)


def _all_hold(store: KeyValueStore, guards: list[Guard]) -> bool:
    for key, target, result, number in guards:
        if not _RELATIONS[result](store.index.revisions(key)[_PLACES[target]], number):
            return False
    return True


def _run(store: KeyValueStore, operation: Operation) -> tuple[bytes, bytes]:
    """Do one operation: (the tag of its answer, the answer without header)."""
    tag, key, value, lease = operation
    if tag == PUT:
        store.put(key, value, lease)
        return b"\x12", b""
    if tag == RANGE:
        row = store.latest(key)
        return b"\x0a", encode_field(b"\x12", row) + b"\x20\x01" if row is not None else b""
    return b"\x1a", b"\x10\x01" if store.delete_range(key, b"") else b""
