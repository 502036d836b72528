"""Prunes compacted rows from the index, in small steps.

Members may do this at different times: all refuse reads below the compacted revision at once.
Tombstones of that revision stay until the next compaction, because a watch may start there.
"""

from raftkv.store.index import KeyIndex


class Compactor:
    """Tracks how far the store is compacted, and how far it is pruned."""

    def __init__(self, index: KeyIndex, revision: int) -> None:
        self.index = index
        self.revision = revision
        self.pruned_revision = 0
        self._target = 0
        """The revision of the current pass; 0 between passes."""
        self._pinned: list[int] = []

    def pin(self, revision: int) -> None:
        """Keep the rows that are visible at a revision, even if it is compacted."""
        self._pinned.append(revision)

    def unpin(self, revision: int) -> None:
        """Undo one ``pin``."""
        self._pinned.remove(revision)

    @property
    def is_pruning(self) -> bool:
        """Whether a pass is under way. A later compaction waits for the next pass."""
        return self._target > 0

    @property
    def has_garbage(self) -> bool:
        """Whether ``prune`` has work to do."""
        return self.is_pruning or min([self.revision, *self._pinned]) > self.pruned_revision

    def prune(self, steps_max: int, due: int = 0) -> list[int]:
        """Return row ids that the backend may delete, each key's oldest first.

        A step visits one row or key; ``due`` extra steps keep pace with writes. Pruned rows stay in
        the overlay until they are flushed, because the backend may still show rows that they hide.
        """
        if not self.has_garbage:
            return []
        self._target = self._target or min([self.revision, *self._pinned])
        obsolete, is_complete = self.index.prune(self._target, steps_max, due)
        if is_complete:
            self.pruned_revision, self._target = self._target, 0
        return obsolete
