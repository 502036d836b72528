"""When the gRPC proxy pings a member, and when it gives the member up. Pure: time passes in checks."""

from __future__ import annotations

import enum
from typing import Final

from etcdwire.data_classes import frozen

CHECK_EVERY_S: Final = 0.5
_BACKLOG_BYTES: Final = 16 << 10
"""Less is no transfer: the kernel of a frozen member still acknowledges small requests."""


@frozen
class KeepalivePolicy:
    """The flags ``--dial-keepalive-time``, ``--dial-keepalive-timeout`` and ``--permit-without-stream``."""

    silent_s: float = 5.0
    """0 means never. etcd disconnects clients that ping more often than every 5 s."""
    answer_s: float = 3.0
    pings_without_calls: bool = False


class Due(enum.Enum):
    """What a connection needs now."""

    NOTHING = enum.auto()
    PING = enum.auto()
    CLOSE = enum.auto()


class Keepalive:
    """One connection's silence. It counts checks, so a pause of the proxy is not held against a member."""

    def __init__(self, policy: KeepalivePolicy) -> None:
        self._policy = policy
        self._silent_s = 0.0
        self._pinged_at_s: float | None = None
        self._taken_bytes = 0
        self._was_sending = False

    def note_life(self) -> None:
        self._silent_s, self._pinged_at_s = -CHECK_EVERY_S, None  # a check may follow at once

    def check(self, written_bytes: int, unsent_bytes: int, *, has_calls: bool) -> Due:
        """Call this every ``CHECK_EVERY_S``. A ping may wait behind a request that is making progress."""
        policy, taken_bytes = self._policy, written_bytes - unsent_bytes
        is_sending = unsent_bytes > _BACKLOG_BYTES
        if self._was_sending and taken_bytes > self._taken_bytes:
            self.note_life()
        self._taken_bytes, self._was_sending = taken_bytes, is_sending
        self._silent_s += CHECK_EVERY_S
        if self._pinged_at_s is not None:
            is_late = 0 < policy.answer_s <= self._silent_s - self._pinged_at_s
            return Due.CLOSE if is_late else Due.NOTHING
        if 0 < policy.silent_s <= self._silent_s and (has_calls or policy.pings_without_calls):
            self._pinged_at_s = self._silent_s
            return Due.PING
        return Due.NOTHING
