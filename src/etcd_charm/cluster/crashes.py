"""What the times of a member's crashes say about it."""

from collections.abc import Sequence
from typing import Final

REPEATED: Final = 3
WINDOW_S: Final = 3600
"""So many crashes within this time are reported, even if the member has recovered from each."""
RECENT_S: Final = 60
"""Only one crash a minute triggers a hook, so a unit polls for this long after each."""
POLL_S: Final = 15
STABLE_S: Final = 10
LOOP_S: Final = 60


def are_repeated(crashes_s: Sequence[int]) -> bool:
    """Whether the last crash was one of several."""
    return len(crashes_s) >= REPEATED and crashes_s[-1] - crashes_s[-REPEATED] < WINDOW_S


def is_recent(crashes_s: Sequence[int], now_s: int) -> bool:
    """Whether another crash might not trigger a hook."""
    return bool(crashes_s) and 0 <= now_s - crashes_s[-1] < RECENT_S


def is_looping(crashes_s: Sequence[int], now_s: int, *, is_ready: bool) -> bool:
    """Whether the member has kept crashing for `LOOP_S`, and never ran that long in between.

    The loop ends once it serves, and has run twice as long as between its last two crashes.
    """
    since_s, count = now_s, 0
    for at_s in reversed(crashes_s):
        if not 0 <= since_s - at_s < LOOP_S:
            break
        since_s, count = at_s, count + 1
    if count < REPEATED or now_s - since_s < LOOP_S:
        return False
    stable_s = max(STABLE_S, 2 * (crashes_s[-1] - crashes_s[-2]))
    return not is_ready or now_s - crashes_s[-1] < stable_s
