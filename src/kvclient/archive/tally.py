"""Noticing deletions that an etcd before 3.4.34 and 3.5.16 has withheld.

If it compacts at the very revision that a lagging watch is to get next, it sends that revision without
its deletions. The changes then lead to more keys than the cluster has.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import TYPE_CHECKING

from etcdwire import messages as m
from etcdwire.changes.rows import Row, origin_of, revision_of
from kvclient.errors import KvClientError, RequestError

if TYPE_CHECKING:
    from kvclient.client import Client


class Tally:
    """The number of keys that a cluster has, going by its changes."""

    def __init__(self, client: Client, revision: int) -> None:
        """Count the keys of a revision.

        Raises:
            KvClientError: it is compacted, or the cluster does not answer.
        """
        self._client = client
        self._revision = self._checked = revision
        self._keys = self._count(revision)

    def _count(self, revision: int, end: bytes = b"\0") -> int:
        request = m.RangeRequest(b"\0", end, revision=revision, count_only=True)
        return self._client.range(request).count

    def add(self, rows: Sequence[Row]) -> None:
        """Take the next revisions."""
        if rows:
            self._keys += sum(-1 if number & 1 else origin_of(kv)[1] == 1 for number, kv in rows)
            self._revision = revision_of(rows[-1])

    def has_missed(self) -> bool:
        """Whether deletions were withheld since the cluster last answered this.

        Counting walks its whole index, so that is done only if a compaction has reached these changes.
        """
        expected = self._keys
        with contextlib.suppress(KvClientError):  # the changes are to be kept all the same
            try:
                self._count(self._checked, end=b"")
            except RequestError:
                self._keys = self._count(self._revision)
            self._checked = self._revision
        return self._keys < expected
