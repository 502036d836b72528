"""Lag of a standby behind its primary."""

from __future__ import annotations

import math
import threading
from collections import deque
from collections.abc import Callable
from typing import Final

from etcdwire.errors import PERMISSION_DENIED

SILENT_S: Final = 3.0
"""The primary is asked every second: after so long without an answer nobody knows whether all is here."""
NEGLECT_S: Final = 5.0
"""So long users, leases and compactions may fail to come, as while the primary elects a leader."""
NEGLECTED: Final = "keys arrive, but users, leases or compactions do not: {}"
NEEDS_ROOT: Final = "{}: the standby's user needs the role root there"
"""Versions of etcd differ in which call they refuse first."""
LEFT_STOPPED: Final = (
    "{} (if a promotion was interrupted, the primary may refuse writes until this standby reaches it; "
    "if a load balancer takes it for unhealthy meanwhile, name its members in --follow)"
)
SEEN_MAX: Final = 3600
"""Beyond so many looks the lag counts from the oldest of them."""


class Progress:
    """Written by the threads that read the primary, read on the loop."""

    def __init__(self, now_s: float) -> None:
        self.error = ""
        """Why nothing is followed at the moment; empty when all is well."""
        self.retirement = ""
        """Why nothing new can come, although the primary answers; empty while it takes writes."""
        self.silence = ""
        """Why the primary did not answer when it was asked last."""
        self.is_promoting = False
        """Whether a planned promotion runs; it may outlast the command that asked for it."""
        self.is_switching = False
        """Whether this member has stopped the primary to take over from it."""
        self.switched_at_s = now_s
        """When the last switch ended, at the latest: that of a former leader ended before this began.
        It lasts as long as looks find one of its alarms."""
        self.retired_revision = 0
        """The primary's last one, while looks find it retired in this standby's favour."""
        self.end_changes: Callable[[], None] = lambda: None
        """Ends the connection over which changes are taken: the next one compares both histories."""
        self.endpoint = ""
        """Where that connection leads."""
        self.due_revision = 0
        """A member of the primary that lacks it lags, and is not read from."""
        self.compared_at_s = math.inf
        """From then on the primary counts as one that has the history that is here."""
        self.is_doubted = False
        """Whether the primary may have been replaced since all rows were compared, or copied."""
        self.are_users_doubted = False
        """The same for users: a primary that was restored counts their changes again."""
        self.differences: dict[int, str] = {}
        """What a comparison has found, by the number of the copy: a new one is needed."""
        self.is_comparison_futile = False
        """Whether attempts to end that doubt come to nothing, so that no promotion waits for them."""
        self.turn = threading.Lock()
        """Of who brings what no watch tells, from asking until it is replicated: older answers never
        replace newer ones."""
        self.timed_leases: dict[int, None] = {}
        """Leases that have the primary's time here; the first one was asked for the longest ago."""
        self.source_revision = 0
        """The primary's, when it was asked last."""
        self._neglect = ""
        """Why what no watch tells could not be brought at the last attempt."""
        self._neglected_at_s = now_s
        """When the first of the attempts began that have failed in a row."""
        self._seen: deque[tuple[float, int]] = deque(maxlen=SEEN_MAX)
        self._asked_at_s = now_s
        """When it was asked for the last answer."""
        self._current_at_s = now_s
        """When this standby had everything that the primary had, for the last time."""

    @property
    def problem(self) -> str:
        """What keeps this standby from being up to date; empty when all is well."""
        return self.error or self.retirement

    @property
    def is_comparing(self) -> bool:
        """Whether a promotion has to wait for the end of a doubt."""
        return self.is_doubted and not self.is_comparison_futile

    def find_problem(self, now_s: float, *, has_switched: bool = False) -> str:
        """The same, or why changes may still come but no promotion works: the primary answers no
        more, or what no watch tells does not arrive.

        ``has_switched``: this standby has tried to stop a primary, at any time.
        """
        cause = self._find_cause(now_s)
        if PERMISSION_DENIED.message in cause:
            cause = NEEDS_ROOT.format(cause)
        is_unreached = self.silence and self._is_silent(now_s) and not self.retirement
        if has_switched and is_unreached and self._asked_at_s <= self.switched_at_s:
            return LEFT_STOPPED.format(cause)
        return cause

    def _find_cause(self, now_s: float) -> str:
        if self.problem or (self.silence and self._is_silent(now_s)):
            return self.problem or self.silence
        is_lasting = self._neglect and now_s - self._neglected_at_s > NEGLECT_S
        return NEGLECTED.format(self._neglect) if is_lasting else ""

    def ask_for_copy(self, number: int, difference: str) -> None:
        """The copy with this number differs from the primary: no promotion works until the next one."""
        self.differences, self.error = {number: difference}, difference
        self.end_changes()

    def note_rest(self, asked_at_s: float, problem: str) -> None:
        """Why users, leases and compactions could not be brought; empty if they were."""
        if not self._neglect:
            self._neglected_at_s = asked_at_s
        self._neglect = problem

    def _is_silent(self, now_s: float) -> bool:
        return not self.source_revision or now_s - self._asked_at_s > SILENT_S

    def note(self, asked_at_s: float, revision: int) -> None:
        """The primary was at this revision when it was asked, or soon after."""
        self.source_revision = revision
        self._asked_at_s, self.silence = asked_at_s, ""
        while self._seen and self._seen[-1][1] > revision:  # it was restored: these never arrive
            self._seen.pop()
        self._seen.append((asked_at_s, revision))

    def lag_s(self, now_s: float, revision: int) -> float:
        """How old the state at this revision of the standby is."""
        while self._seen and self._seen[0][1] <= revision:
            self._current_at_s = self._seen.popleft()[0]
        is_current = not (self._seen or self.problem or self._is_silent(now_s))
        return 0.0 if is_current else now_s - self._current_at_s
