"""Answering a RangeRequest: selection, filters, order, limit, and the response's bytes.

Rows are stored as encoded KeyValues, so the answer is a join of stored bytes; only sorting by value
decodes them. Revisions and versions of present keys stand in the index.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from etcdwire.changes.rows import origin_of
from etcdwire.hot import encode_field
from etcdwire.messages import KeyValue, RangeRequest, SortOrder, SortTarget
from etcdwire.protobuf import decode, encode_varint
from raftkv.store import limits
from raftkv.store.index import ROW_END, Origin, last_row_id
from raftkv.store.mvcc import KeyValueStore, main_revision
from raftkv.store.pages import find_keys, join_rows, read_rows, without_value

_NO_LIMIT: Final = 1 << 40
_ASCEND: Final = int(SortOrder.ASCEND)
_SORT_KEYS: Final[dict[int, Callable[[Origin], int]]] = {
    SortTarget.VERSION: lambda one: one[2],
    SortTarget.CREATE: lambda one: one[1],
    SortTarget.MOD: lambda one: main_revision(one[0]),
}


class LargeAnswerError(Exception):
    """The answer is more work than should be done at once."""


def answer_range(
    store: KeyValueStore, request: RangeRequest, bytes_max: int | None = None
) -> bytes:
    """The RangeResponse without its header.

    Raises:
        RequestError: compacted or future revision.
        LargeAnswerError: its rows exceed ``bytes_max``, or with that, it takes a long scan.
    """
    store.check_revision(request.revision)
    if not request.range_end and (request.count_only or not has_revision_filters(request)):
        return _answer_one(store, request)
    if request.count_only:
        return encode_tail(_count(store, request.key, request, bytes_max))
    if not is_filtered(request):
        return _answer_page(store, request, bytes_max)
    found = _origins(store, request, bytes_max)
    row_ids = _choose(store, request, found, bytes_max)
    more = 0 < request.limit < len(row_ids)
    rows = _read_rows(store, row_ids[: request.limit] if more else row_ids, bytes_max)
    if request.keys_only:
        rows = [without_value(row) for row in rows]
    return join_rows(rows, encode_tail(len(found), more=more))


def _answer_page(store: KeyValueStore, request: RangeRequest, bytes_max: int | None) -> bytes:
    """Keys in their order, up to the limit; the rest of the range is only counted."""
    wanted = min(request.limit, _NO_LIMIT) if request.limit > 0 else _NO_LIMIT
    keys_max = _NO_LIMIT if bytes_max is None else limits.PAGE_KEYS
    keys, row_ids, rest = find_keys(
        store, request.key, request.range_end, request.revision, wanted, keys_max
    )
    if rest is not None and len(keys) < wanted:
        raise LargeAnswerError
    others = 0 if rest is None else _count(store, rest, request, bytes_max)
    rows = read_rows(store, keys, row_ids, bytes_max or ROW_END, keys_only=request.keys_only)
    if len(rows) < len(keys):
        raise LargeAnswerError
    return join_rows(rows, encode_tail(len(keys) + others, more=others > 0))


def _count(
    store: KeyValueStore, first: bytes, request: RangeRequest, bytes_max: int | None
) -> int:
    """The keys of a range from one of them on."""
    total = 0
    rest: bytes | None = first
    while rest is not None:
        count, rest = store.count_from(rest, request.range_end, request.revision, limits.PAGE_KEYS)
        if rest is not None and bytes_max is not None:
            raise LargeAnswerError
        total += count
    return total


def _read_rows(store: KeyValueStore, row_ids: list[int], bytes_max: int | None) -> list[bytes]:
    rows = store.rows.get_many(row_ids, bytes_max or ROW_END)
    if len(rows) < len(row_ids):
        raise LargeAnswerError
    return rows


def answer_key(store: KeyValueStore, key: bytes) -> bytes:
    """``answer_range`` for one key without options, inside an open revision."""
    row_id = store.index.find(key)
    return encode_field(b"\x12", store.rows.get(row_id)) + b"\x20\x01" if row_id else b""


def _answer_one(store: KeyValueStore, request: RangeRequest) -> bytes:
    row_id = store.index.find(request.key, last_row_id(request.revision))
    if not row_id:
        return b""
    if request.count_only:
        return b"\x20\x01"
    row = store.rows.get(row_id)
    if request.keys_only:
        row = without_value(row)
    return encode_field(b"\x12", row) + b"\x20\x01"


def encode_tail(count: int, *, more: bool = False) -> bytes:
    """What follows the rows: whether the limit left some out, and how many keys the range has."""
    return (b"\x18\x01" if more else b"") + (b"\x20" + encode_varint(count) if count else b"")


def is_filtered(request: RangeRequest) -> bool:
    """Whether rows have to be looked into, or put in another order than the index has."""
    return bool(
        request.sort_order > _ASCEND or request.sort_target or has_revision_filters(request)
    )


def has_revision_filters(request: RangeRequest) -> bool:
    """Whether keys are chosen by when they were made or changed."""
    return bool(
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )


def passes(request: RangeRequest, created: int, modified: int) -> bool:
    """Whether the filters let a key with these revisions through; 0 filters nothing."""
    return (
        request.min_mod_revision <= modified
        and (not request.max_mod_revision or modified <= request.max_mod_revision)
        and request.min_create_revision <= created
        and (not request.max_create_revision or created <= request.max_create_revision)
    )


def order_of(request: RangeRequest) -> int:
    """The order of the answer; like etcd, a target without an order sorts ascending.

    But for the key: keys without an order are as the index has them.
    """
    if request.sort_order == SortOrder.NONE and request.sort_target != SortTarget.KEY:
        return SortOrder.ASCEND
    return request.sort_order


def _choose(
    store: KeyValueStore, request: RangeRequest, found: list[Origin], bytes_max: int | None
) -> list[int]:
    """The rows that the filters let through, in the order of the answer."""
    chosen = [one for one in found if passes(request, one[1], main_revision(one[0]))]
    row_ids = [row_id for row_id, _, _ in chosen]
    order, target = order_of(request), request.sort_target
    is_reversed = order == SortOrder.DESCEND
    if target == SortTarget.KEY:
        return row_ids[::-1] if is_reversed else row_ids
    if target == SortTarget.VALUE:
        rows = _read_rows(store, row_ids, bytes_max)
        values = {i: decode(KeyValue, row).value for i, row in zip(row_ids, rows, strict=True)}
        return sorted(row_ids, key=values.__getitem__, reverse=is_reversed)
    chosen.sort(key=_SORT_KEYS[target], reverse=is_reversed)
    return [row_id for row_id, _, _ in chosen]


def _origins(store: KeyValueStore, request: RangeRequest, bytes_max: int | None) -> list[Origin]:
    """All keys of a range; of earlier ones only the rows say when they were made."""
    if request.revision <= 0:
        return store.index.origins(request.key, request.range_end)
    row_ids = store.row_ids(request.key, request.range_end, request.revision)
    rows = _read_rows(store, row_ids, bytes_max)
    return [(i, *origin_of(row)) for i, row in zip(row_ids, rows, strict=True)]
