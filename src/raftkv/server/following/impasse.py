"""A revision of an etcd that has more changes than a standby can number.

Nothing behind it can be followed until the primary has compacted it. Each attempt to read it costs both
sides many seconds, so none is made for a while. A later one is: a primary that was restored from before
that revision may have the same ID, and as many revisions again.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from etcdwire.changes.rows import TooManyChangesError
from raftkv.server.following.download import choose_rest_s


class Impasse:
    """What one thread knows of such a revision."""

    def __init__(self) -> None:
        self._revision = 0
        self._text = ""
        self._until_s = -math.inf

    def note(self, error: TooManyChangesError, began_s: float, now_s: float) -> None:
        """An attempt has met one."""
        self._revision, self._text = error.revision, str(error)
        self._until_s = now_s + choose_rest_s(now_s - began_s)

    def review(self, primary_revision: int, has_compacted: Callable[[int], bool]) -> None:
        """Forget it if the primary has it no more, or would refuse a watch from before it."""
        revision = self._revision
        if revision and (primary_revision < revision or has_compacted(revision - 1)):
            self._revision, self._until_s = 0, -math.inf

    def is_resting(self, now_s: float) -> bool:
        """Whether it is too early for another attempt."""
        return now_s < self._until_s

    def describe(self, revision: int) -> str:
        """What stops a standby that is at this revision; empty if nothing does."""
        return self._text if revision < self._revision else ""
