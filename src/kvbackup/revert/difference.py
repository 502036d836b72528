"""Differences between two states of a range, and transactions that revert them.

Pure: it sees rows and makes requests, and others read and send them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from etcdwire import messages as m
from etcdwire.data_classes import frozen

TXN_BYTES_MAX: Final = 1 << 20
"""Of keys and values in one transaction, below the 1.5 MiB that a server takes by default."""
TXN_OPERATIONS_MAX: Final = 128
"""What a server takes by default."""


@frozen
class Change:
    """A key that differs, with the revisions that wrote it last; 0 where it does not exist."""

    key: bytes
    old_revision: int
    new_revision: int

    @property
    def action(self) -> str:
        """What brings the old state back."""
        if not self.new_revision:
            return "create"
        return "change" if self.old_revision else "delete"


def compare(
    old: Iterable[m.KeyValue], new: Iterable[m.KeyValue], *, trusts_revisions: bool = True
) -> Iterator[Change]:
    """The keys that were written or deleted between two states, both in the order of their keys.

    Without ``trusts_revisions``, every key that is in both counts as written.
    """
    olds, news = iter(old), iter(new)
    before, after = next(olds, None), next(news, None)
    while before is not None or after is not None:
        if after is None or (before is not None and before.key < after.key):
            assert before is not None
            yield Change(before.key, before.mod_revision, 0)
            before = next(olds, None)
        elif before is None or after.key < before.key:
            yield Change(after.key, 0, after.mod_revision)
            after = next(news, None)
        else:
            if before.mod_revision != after.mod_revision or not trusts_revisions:
                yield Change(after.key, before.mod_revision, after.mod_revision)
            before, after = next(olds, None), next(news, None)


def split(
    changes: Sequence[Change], old: Mapping[bytes, m.KeyValue], bytes_max: int = TXN_BYTES_MAX
) -> Iterator[list[Change]]:
    """Parts that each fit into one request; a key that is larger has a part of its own."""
    part: list[Change] = []
    size = 0
    for change in changes:
        row = old.get(change.key)
        # The key is in the comparison, in the write and in the question after a failure.
        own = 3 * len(change.key) + (len(row.value) if row is not None else 0)
        if part and size + own > bytes_max:
            yield part
            part, size = [], 0
        part.append(change)
        size += own
    if part:
        yield part


def build_txn(changes: Sequence[Change], old: Mapping[bytes, m.KeyValue]) -> m.TxnRequest:
    """Bring keys back to their old rows, if none of them was written since; else ask which was."""
    request = m.TxnRequest()
    for change in changes:
        key, row = change.key, old.get(change.key)
        request.compare.append(
            m.Compare(
                m.CompareResult.EQUAL, m.CompareTarget.MOD, key, mod_revision=change.new_revision
            )
        )
        request.success.append(
            m.RequestOp(request_delete_range=m.DeleteRangeRequest(key))
            if row is None
            else m.RequestOp(request_put=m.PutRequest(key, row.value, row.lease))
        )
        request.failure.append(m.RequestOp(request_range=m.RangeRequest(key, keys_only=True)))
    return request


def find_overtaken(changes: Sequence[Change], answer: m.TxnResponse) -> set[bytes]:
    """The keys that others wrote since, as the answer to a transaction that failed says."""
    overtaken = set()
    for change, response in zip(changes, answer.responses, strict=True):
        rows = response.response_range.kvs if response.response_range is not None else []
        if (rows[0].mod_revision if rows else 0) != change.new_revision:
            overtaken.add(change.key)
    return overtaken
