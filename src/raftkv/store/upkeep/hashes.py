"""The hash of a key space at a revision, equal to etcd's ``HashKV`` for the same history.

etcd hashes its bucket "key": the bucket's name, then for each row in order the 17 bytes of the
revision (main, ``_``, sub; big-endian; ``t`` behind a deletion's) and the KeyValue. Of the rows at
or below the last compaction only those count that are visible at the asked revision, so it does not
matter how far the rows of a compaction are gone already. A deletion's row holds only the key.
"""

from __future__ import annotations

import struct
from typing import Final

from etcdwire.changes.rows import REVISION_SHIFT, key_of
from etcdwire.errors import COMPACTED, FUTURE_REVISION
from etcdwire.hot import encode_field
from raftkv.store import limits
from raftkv.store.index import last_row_id
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.upkeep.checksum import crc32c

_REVISION: Final = struct.Struct(">QBQ")
_PLACE_MASK: Final = (1 << REVISION_SHIFT) - 1


class KeyValueHash:
    """One hash under way; the store may change between steps."""

    def __init__(self, store: KeyValueStore, revision: int) -> None:
        """Begin; a revision of 0 means the present one.

        Raises:
            RequestError: compacted, or in the future.
        """
        if 0 < revision < store.compact_revision:
            raise COMPACTED.copy()
        if revision > store.revision:
            raise FUTURE_REVISION.copy()
        self._store = store
        self.revision = revision or store.revision
        self.compact_revision = store.compact_revision
        self._next = 0
        self._crc = crc32c(b"key")
        self._is_held = False

    def hold(self) -> None:
        """Keep the rows that count now, whatever is compacted, until ``release``."""
        self._is_held = True
        self._store.compactor.pin(self.compact_revision)

    def release(self) -> None:
        """End a ``hold``, if there is one."""
        if self._is_held:
            self._is_held = False
            self._store.compactor.unpin(self.compact_revision)

    def is_of(self, store: KeyValueStore) -> bool:
        """Whether this store's rows are hashed."""
        return self._store is store

    @property
    def value(self) -> int:
        """The hash, once ``step`` has said that it is done."""
        return self._crc

    def step(self) -> bool:
        """Hash some more rows; whether that was the last of them.

        Raises:
            RequestError: the revision was compacted meanwhile.
        """
        store = self._store
        if store.compact_revision != self.compact_revision and not self._is_held:
            if store.compact_revision > self.revision:
                raise COMPACTED.copy()
            self.compact_revision = store.compact_revision  # other rows count now: start again
            self._next = 0
            self._crc = crc32c(b"key")
        parts: list[bytes] = []
        rows_left, bytes_left = limits.HASH_SLICE_ROWS, limits.HASH_SLICE_BYTES
        is_done, until = True, last_row_id(self.revision)
        for row_id, row in store.rows.scan(self._next):
            main = row_id >> REVISION_SHIFT
            if main > self.revision:
                break
            if rows_left <= 0 or bytes_left <= 0:
                self._next, is_done = row_id, False
                break
            rows_left -= 1
            bytes_left -= len(row)
            if main <= self.compact_revision and store.index.find(key_of(row), until) != row_id:
                continue
            parts.append(_REVISION.pack(main, 0x5F, (row_id & _PLACE_MASK) >> 1))
            if row_id & 1:
                parts.append(b"t" + encode_field(b"\x0a", key_of(row)))
            elif row[1]:  # it has a key
                parts.append(row)
        self._crc = crc32c(b"".join(parts), self._crc)
        return is_done
