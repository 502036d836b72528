"""What the times of a member's crashes say about it."""

import enum
from collections.abc import Sequence
from typing import Final

from etcd_charm.cluster.ages import has_passed

REPEATED: Final = 3
WINDOW_S: Final = 3600
"""So many crashes within this time are reported, even if the member has recovered from each."""
RECENT_S: Final = 60
"""Only one crash a minute triggers a hook, so a unit polls for this long after each."""
POLL_S: Final = 15
STABLE_S: Final = 10
LOOP_S: Final = 60
"""By then a hook has restored the member's files, and systemd has started it on them."""


class Kill(enum.Enum):
    """What can end a member from outside, without last words."""

    OUT_OF_MEMORY = enum.auto()
    SIGNAL = enum.auto()


def are_repeated(crashes_s: Sequence[int]) -> bool:
    """Whether the last crash was one of several."""
    return len(crashes_s) >= REPEATED and crashes_s[-1] - crashes_s[-REPEATED] < WINDOW_S


def is_recent(crashes_s: Sequence[int], now_s: int) -> bool:
    """Whether another crash might not trigger a hook."""
    return bool(crashes_s) and 0 <= now_s - crashes_s[-1] < RECENT_S


def have_ended(crashes_s: Sequence[int], now_s: int) -> bool:
    """Whether the member has now run twice as long as it did between its last two crashes."""
    if len(crashes_s) <= 1:
        return False
    return now_s - crashes_s[-1] >= max(STABLE_S, 2 * (crashes_s[-1] - crashes_s[-2]))


def has_lasted(since_s: int, now_s: int) -> bool:
    """Whether a crash loop needs the operator. It began at ``since_s``; 0 means that there is none."""
    return bool(since_s) and has_passed(LOOP_S, since_s, now_s)


def is_looping(crashes_s: Sequence[int], now_s: int) -> bool:
    """Whether the member has just crashed several times in a row, and is likely to again."""
    is_rapid = len(crashes_s) >= REPEATED and is_recent(crashes_s[: 1 - REPEATED], now_s)
    return is_rapid and not have_ended(crashes_s, now_s)
