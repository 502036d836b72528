"""Facts about what a person is doing to this unit's member, outside the charm."""

import enum
import errno
from typing import Final

from etcdwire.data_classes import frozen

WAIT_S: Final = 900
"""How long a stopped member stays stopped, from the stop or from the last change of its data."""
EDITED: Final = "edited"
"""Takes the place of the configuration's fingerprint if the member was started on an edited one."""


class Withdrawal(enum.Enum):
    """Why a raftkvd has stopped serving, by the error number that it gives systemd."""

    MOVED = errno.ESTALE
    OVERWRITTEN = errno.EIO


def find_withdrawal(error_number: str, status_text: str) -> Withdrawal | None:
    """Read systemd's `StatusErrno`. Engines before 0.6.0 say it only in their `StatusText`."""
    if found := next((one for one in Withdrawal if str(one.value) == error_number), None):
        return found
    if not status_text.startswith("files moved"):
        return None
    return Withdrawal.OVERWRITTEN if status_text.endswith("was overwritten") else Withdrawal.MOVED


@frozen
class ManualStop:
    """The member is stopped, and the charm did not stop it."""

    idle_s: int = 0
    """The time since the stop, or since the data last changed."""
    has_changed_data: bool = False
    is_emptied: bool = False
    """The data directory is in its place, and has nothing in it."""
    age_s: int = 0
    """The time since the stop itself."""


@frozen
class StrayData:
    """The configuration or a link sends the member to a directory that the charm does not manage."""

    found: str
    expected: str


@frozen
class ManualWork:
    """Everything of that kind on one machine."""

    stop: ManualStop | None = None
    stray: StrayData | None = None
    has_lost_files: bool = False
    """The files of the running process were moved, replaced or deleted."""
    has_files_back: bool = False
    """The engine stopped serving because of that, and the files are in place again."""

    def is_stopped_since(self, ordered_s: int, now_s: int) -> bool:
        """Whether a stop lasts that came after an operator's order. The order overrides an earlier one."""
        if self.stop is None or not ordered_s:
            return False
        return self.stop.idle_s < WAIT_S and now_s - self.stop.age_s > ordered_s
