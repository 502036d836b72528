"""The state machine of a standby's leader, for one term. Pure: each event returns a new state.

::

    session    closed ──session_opened──► open ──session_closed──► closed, in the next epoch
    history    unverified ──verified──► verified ──session_closed──► unverified
                   └─────────forked─────────┴──► forked, until the next full copy
    promotion  IDLE ──► PREPARING ──► SWITCHING ──► IDLE

Between two sessions the primary may be restored or replaced unseen. So a check of its history or its
users counts only in the epoch in which the check began. ``raftkv.replica.state.standby`` has the part
of the state that the members replicate.
"""

from __future__ import annotations

import enum
import math
from dataclasses import replace
from itertools import takewhile
from typing import Final

from etcdwire.data_classes import frozen
from etcdwire.errors import PERMISSION_DENIED, USER_EMPTY

SILENT_S: Final = 3.0
"""The primary is polled every second. After this long without a response, the lag is unknown."""
REPEAT_S: Final = 2.0
"""A new session repeats the last revision or fails within this time, unless that has no change left."""
METADATA_GRACE_S: Final = 5.0
"""Metadata may fail to arrive for this long, as while the primary elects a leader."""
POLLS_MAX: Final = 3600
NO_METADATA: Final = "keys arrive, but users, leases or compactions do not: {}"
NEEDS_ROOT: Final = "{}: the standby's user needs the role root there"
"""Versions of etcd differ in which call they refuse first."""
NEEDS_LOGIN: Final = (
    "{}: the primary requires a login. Start the standby with --follow-user and "
    "--follow-password-file, or with --follow-cert-file and --follow-key-file"
)
LEFT_STOPPED: Final = (
    "{} (if a promotion was interrupted, the primary may refuse writes until this standby reaches it; "
    "if a load balancer takes it for unhealthy meanwhile, name its members in --follow)"
)


class Stage(enum.Enum):
    """How far a planned promotion is. A dry run stays ``IDLE``."""

    IDLE = enum.auto()
    PREPARING = enum.auto()
    SWITCHING = enum.auto()
    """This member may have stopped the primary."""


@frozen
class Lag:
    """The primary's revisions over time."""

    polled_at_s: float
    current_at_s: float
    """The last time at which the primary had nothing that is missing here."""
    revision: int = 0
    polls: tuple[tuple[float, int], ...] = ()
    """(time, revision) since then."""

    def add(self, at_s: float, revision: int, applied: int) -> Lag:
        """Add a poll. Higher revisions of earlier polls were lost in a restore, and never arrive."""
        polls = (*(poll for poll in self.polls if poll[1] <= revision), (at_s, revision))
        return Lag(at_s, self.current_at_s, revision, polls[-POLLS_MAX:]).advance(applied)

    def advance(self, applied: int) -> Lag:
        """Drop the polls that a standby at this revision has caught up with."""
        done = list(takewhile(lambda poll: poll[1] <= applied, self.polls))
        current_at_s = done[-1][0] if done else self.current_at_s
        return replace(self, current_at_s=current_at_s, polls=self.polls[len(done) :])

    def is_stale(self, now_s: float) -> bool:
        """Whether the primary has not responded lately."""
        return not self.revision or now_s - self.polled_at_s > SILENT_S


@frozen
class State:
    """What the leader knows about its replication."""

    lag: Lag
    switched_at_s: float
    """The last time at which this standby may have kept the primary stopped."""
    epoch: int = 1
    endpoint: str = ""
    """The member of the primary that serves the session."""
    trusted_at_s: float = math.inf
    """From then on the open session has revealed no fork, so metadata may be copied."""
    error: str = ""
    """Why no changes arrive."""
    history_epoch: int = 0
    users_epoch: int = 0
    """The epochs in which the history and the users were last verified."""
    fork: tuple[int, str] | None = None
    """The number of a copy that differs from the primary, and how."""
    poll_error: str = ""
    metadata_error: tuple[float, str] | None = None
    """Since when metadata has failed to arrive, and the last reason."""
    due_revision: int = 0
    """A member of the primary that lacks this revision is too far behind to serve a session."""
    retirement: str = ""
    """Why the primary will have no more changes, although it responds."""
    retired_revision: int = 0
    """The primary's last revision, while it is retired in this standby's favour."""
    stage: Stage = Stage.IDLE

    @staticmethod
    def begin(now_s: float, error: str = "") -> State:
        """Return the state at the start of a term. A former leader may just have left a promotion."""
        return State(Lag(now_s, now_s), now_s, error=error)

    # --- events of the session --------------------------------------------------------------

    def session_opened(self, now_s: float, endpoint: str, error: str = "") -> State:
        """The change feed is open; ``error`` is an obstacle that lies ahead."""
        return replace(self, endpoint=endpoint, trusted_at_s=now_s + REPEAT_S, error=error)

    def changes_applied(self) -> State:
        """The session has passed the revision that it repeats."""
        return replace(self, trusted_at_s=-math.inf)

    def session_closed(self) -> State:
        """A session or an attempt at one has ended, for any reason."""
        return replace(self, epoch=self.epoch + 1, trusted_at_s=math.inf)

    def failed(self, error: str) -> State:
        """No changes arrive, for this reason; an empty one ends that."""
        return replace(self, error=error)

    def verified(self, epoch: int) -> State:
        """A comparison or a full copy that began in this epoch has ruled out a fork."""
        return replace(self, history_epoch=max(epoch, self.history_epoch))

    def users_verified(self, epoch: int) -> State:
        """The same for users: a restored primary may count as many changes of them."""
        return replace(self, users_epoch=max(epoch, self.users_epoch))

    def forked(self, number: int, reason: str) -> State:
        """The copy with this number differs from the primary."""
        return replace(self, fork=(number, reason), error=reason, history_epoch=0)

    # --- events of the metadata poller ------------------------------------------------------

    def polled(self, at_s: float, revision: int, applied: int) -> State:
        """The primary was at ``revision`` at this time or soon after, and the standby at ``applied``."""
        return replace(self, lag=self.lag.add(at_s, revision, applied), poll_error="")

    def poll_failed(self, error: str) -> State:
        """A poll has ended early."""
        return replace(self, poll_error=error)

    def metadata_copied(self, began_s: float, error: str = "") -> State:
        """An attempt to copy users, leases and compactions has ended."""
        since_s = self.metadata_error[0] if self.metadata_error else began_s
        return replace(self, metadata_error=(since_s, error) if error else None)

    def revision_due(self, revision: int) -> State:
        """Every healthy member of the primary has this revision by now."""
        return replace(self, due_revision=revision)

    def primary_stopped(self, reason: str) -> State:
        """The primary takes no writes, for this reason; an empty one ends that."""
        return replace(self, retirement=reason)

    def retired_for_us(self, revision: int) -> State:
        """The primary has retired for this standby at a revision; 0 if it has not."""
        return replace(self, retired_revision=revision)

    # --- events of a promotion --------------------------------------------------------------

    def promotion_reached(self, stage: Stage) -> State:
        """A planned promotion has moved on, or has ended."""
        return replace(self, stage=stage)

    def stop_seen(self, now_s: float) -> State:
        """This standby may have kept the primary stopped until now."""
        return replace(self, switched_at_s=now_s)

    # --- decisions --------------------------------------------------------------------------

    @property
    def is_open(self) -> bool:
        """Whether a session is open."""
        return self.trusted_at_s != math.inf

    @property
    def is_verified(self) -> bool:
        """Whether the primary is known to have this standby's history. Unknown counts as no."""
        return self.history_epoch == self.epoch

    @property
    def are_users_verified(self) -> bool:
        """Whether the users were compared since the last break."""
        return self.users_epoch == self.epoch

    @property
    def problem(self) -> str:
        """What keeps this standby from being up to date."""
        return self.error or self.retirement

    def find_fork(self, number: int) -> str:
        """Return how the copy with this number differs from the primary, if that is known."""
        return self.fork[1] if self.fork and self.fork[0] == number else ""

    def describe_problem(self, now_s: float, *, has_switched: bool = False) -> str:
        """Return ``problem``, or why no promotion would work although changes may still arrive.

        ``has_switched``: this standby has tried to stop a primary, at any time.
        """
        silence = self.poll_error if self.lag.is_stale(now_s) else ""
        cause = self.problem or silence
        since_s, error = self.metadata_error or (now_s, "")
        if not cause and now_s - since_s > METADATA_GRACE_S:
            cause = NO_METADATA.format(error)
        if PERMISSION_DENIED.message in cause:
            cause = NEEDS_ROOT.format(cause)
        elif USER_EMPTY.message in cause:
            cause = NEEDS_LOGIN.format(cause)
        may_be_stopped = has_switched and self.lag.polled_at_s <= self.switched_at_s
        if may_be_stopped and silence and not self.retirement:
            return LEFT_STOPPED.format(cause)
        return cause

    def measure_lag_s(self, now_s: float, applied: int) -> float:
        """Return the age of the data of a standby at this revision."""
        lag = self.lag.advance(applied)
        is_current = not (lag.polls or self.problem or lag.is_stale(now_s))
        return 0.0 if is_current else now_s - lag.current_at_s
