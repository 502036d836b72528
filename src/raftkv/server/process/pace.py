"""How fast work in the background goes (copies of snapshots, defragmentation, forgetting after a
compaction), so that clients do not feel it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

BUSY_BYTES_PER_S: Final = 32 << 20
QUIET_BYTES_PER_S: Final = 256 << 20
BUSY_BATCHES_PER_S: Final = 200
"""Where syncs take five milliseconds, more than two hundred batches a second is all there can be."""
JUDGED_EVERY_S: Final = 0.5
FORGET_STEPS_BUSY: Final = 64
FORGET_STEPS_QUIET: Final = 2048
FORGET_BACKLOG_MAX: Final = 2
FORGET_DUE_MAX: Final = 20_000
"""With more steps due, forgetting no longer waits for the flush thread: that may never catch up."""
FORGET_WRITTEN_MAX: Final = 25_000
"""More comes at once only of one deletion; as many steps again would hold everybody up again."""
FORGET_DUE_PART: Final = 4
"""One in so many steps that are due is taken at once."""


class Forgetting:
    """How many steps (``Compactor.prune``) a compaction may take now.

    Each step of writing makes two due, and they stay due until they are taken. So no compaction is
    slower than what it has to follow, however rarely it has its turn.
    """

    def __init__(self) -> None:
        self._due = 0

    def note(self, written: int, *, has_garbage: bool) -> None:
        """So many steps were written since the last time."""
        self._due = self._due + 2 * min(written, FORGET_WRITTEN_MAX) if has_garbage else 0

    def take(self, backlog: int, *, is_busy: bool) -> tuple[int, int]:
        """(steps of its own, steps that are due).

        Args:
            backlog: batches that the flush thread has not begun: when it is behind, it comes first.
            is_busy: clients write.
        """
        is_behind = backlog > FORGET_BACKLOG_MAX
        if is_behind and self._due <= FORGET_DUE_MAX:
            return 0, 0
        due = min(-(-self._due // FORGET_DUE_PART), 2 * FORGET_WRITTEN_MAX)
        self._due -= due
        return FORGET_STEPS_BUSY if is_busy or is_behind else FORGET_STEPS_QUIET, due


class Pace:
    """How fast bytes may be copied now: slower while clients write.

    Whoever gives a rate gets that one.
    """

    def __init__(
        self,
        given_bytes_per_s: int,
        read_applied_index: Callable[[], int],
        busy_batches_per_s: int = BUSY_BATCHES_PER_S,
        busy_bytes_per_s: int = BUSY_BYTES_PER_S,
        *,
        is_busy: bool = True,
    ) -> None:
        """0 is no rate given; the index is that of the last applied batch of commands.

        ``is_busy`` holds until the first judgement.
        """
        self._given_bytes_per_s = given_bytes_per_s
        self._read_applied_index = read_applied_index
        self._busy_batches_per_s = busy_batches_per_s
        self._busy_bytes_per_s = busy_bytes_per_s
        self._noted: tuple[float, int] | None = None
        self._is_busy = is_busy

    def read_bytes_per_s(self, now_s: float) -> int:
        """The rate at this moment."""
        if self._given_bytes_per_s:
            return self._given_bytes_per_s
        return self._busy_bytes_per_s if self.is_busy(now_s) else QUIET_BYTES_PER_S

    def is_busy(self, now_s: float) -> bool:
        """Whether clients write, as far as is known."""
        applied = self._read_applied_index()
        if self._noted is None:
            self._noted = now_s, applied
        elapsed_s = now_s - self._noted[0]
        if elapsed_s >= JUDGED_EVERY_S:
            self._is_busy = applied - self._noted[1] > self._busy_batches_per_s * elapsed_s
            self._noted = now_s, applied
        return self._is_busy
