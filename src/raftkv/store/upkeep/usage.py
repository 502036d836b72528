"""Statistics of the store: keys and bytes by group, counted in steps."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from etcdwire.key_ranges import prefix_end
from etcdwire.own_services.usage import UsageGroup, UsageRequest
from raftkv.store import limits
from raftkv.store.index import ROW_END
from raftkv.store.mvcc import KeyValueStore

_KUBERNETES: Final = b"/registry/"
_DOT: Final = ord(".")
_WITH_KINDS: Final = b"services"
"""The only resource of Kubernetes itself whose keys have a further part for the kind."""


def group_of(key: bytes, prefix: bytes, depth: int) -> bytes:
    """The beginning of a key that names its group: so many parts behind the prefix.

    Without a depth it is one part; in Kubernetes' layout, seen from above, it is the resource.
    """
    at = len(prefix)
    if not depth and at <= len(_KUBERNETES) and key.startswith(_KUBERNETES):
        at = len(_KUBERNETES)
        first = key[at : key.find(b"/", at)]
        depth = 2 if _DOT in first or first == _WITH_KINDS else 1
    elif key[at : at + 1] == b"/":
        at += 1
    end = at
    for _ in range(depth or 1):
        found = key.find(b"/", end)
        if found < 0:
            break
        end = found + 1
    return key[:end] if end > at else key[:at]


class UsageCount:
    """Counts one page."""

    def __init__(
        self, store: KeyValueStore, leased: Mapping[bytes, int], asked: UsageRequest
    ) -> None:
        self._store = store
        self._leased = leased
        self._asked = asked
        end = prefix_end(asked.prefix)
        self._end = None if end == b"\0" else end
        self._keys_left, self._rows_left = limits.USAGE_PAGE_KEYS, limits.USAGE_PAGE_ROWS
        self._counted_from = ROW_END
        """Of the next key, the rows from here on were counted."""
        self.next_key = max(asked.start, asked.prefix, b"\0")
        """Empty when the last key was counted."""
        self.groups: dict[bytes, UsageGroup] = {}

    def step(self) -> bool:
        """Count some rows; whether the page is complete."""
        rows_left, bytes_left = limits.USAGE_STEP_ROWS, limits.USAGE_STEP_BYTES
        store = self._store
        rows = store.index.versions(self.next_key, self._counted_from, self._end)
        for key, row_id, is_newest in rows:
            if key != self.next_key:
                self.next_key, self._counted_from = key, ROW_END
            if self._counted_from == ROW_END and (self._keys_left <= 0 or self._rows_left <= 0):
                return True  # never within a key
            if rows_left <= 0 or bytes_left <= 0:
                return False
            self._counted_from = row_id
            size = len(store.rows.get(row_id))
            rows_left -= 1
            bytes_left -= size
            self._rows_left -= 1
            self._keys_left -= is_newest
            group = self._group(key)
            if is_newest and not row_id & 1:
                self._add_live(group, key, size)
            else:
                group.old_rows += 1
                group.old_bytes += size
        self.next_key = b""
        return True

    def end_page(self) -> None:
        """Let the key that is being counted be the last one."""
        self._keys_left = 0

    def _group(self, key: bytes) -> UsageGroup:
        name = group_of(key, self._asked.prefix, self._asked.depth)
        group = self.groups.get(name)
        if group is None:
            group = self.groups[name] = UsageGroup(name)
        return group

    def _add_live(self, group: UsageGroup, key: bytes, size: int) -> None:
        group.keys += 1
        group.live_bytes += size
        group.leased += key in self._leased
        if size > group.largest:
            group.largest, group.largest_key = size, key
