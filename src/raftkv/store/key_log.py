"""The keys that were created and deleted lately.

A count at an earlier revision is the present count, less the keys created since, plus those deleted.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from itertools import repeat

from raftkv.store import limits


class KeyLog:
    """Keys with the revision at which something happened to them, the oldest first."""

    __slots__ = ("_complete_after", "_keys", "_revisions")

    def __init__(self, complete_after: int) -> None:
        self._complete_after = complete_after
        self._revisions = array("q")
        self._keys: list[bytes] = []

    def add(self, revision: int, key: bytes) -> None:
        """Note one key."""
        self._revisions.append(revision)
        self._keys.append(key)
        if len(self._keys) > 2 * limits.LOGGED_KEYS:
            self._drop(len(self._keys) - limits.LOGGED_KEYS)

    def add_all(self, revision: int, keys: list[bytes]) -> None:
        """Note several keys of one revision."""
        self._revisions.extend(repeat(revision, len(keys)))
        self._keys += keys
        if len(self._keys) > 2 * limits.LOGGED_KEYS:
            self._drop(len(self._keys) - limits.LOGGED_KEYS)

    def compact(self, revision: int) -> None:
        """Forget what only counts before a revision need."""
        if dropped := bisect_right(self._revisions, revision):
            self._drop(dropped)

    def _drop(self, dropped: int) -> None:
        self._complete_after = max(self._complete_after, self._revisions[dropped - 1])
        del self._revisions[:dropped], self._keys[:dropped]

    def covers(self, revision: int) -> bool:
        """Whether it has everything that happened after a revision."""
        return revision >= self._complete_after

    def count_after(self, revision: int, start: bytes, end: bytes | None) -> int:
        """The entries after a revision that it ``covers``, for start <= key < end."""
        keys = self._keys[bisect_right(self._revisions, revision) :]
        if end is None:
            return sum(map(start.__le__, keys))
        return len([key for key in keys if start <= key < end])
