"""Renewal of kept leases: the policy of both clients.

Nothing here reads a clock or waits: the time, in seconds, is an argument.
"""

from __future__ import annotations

from typing import Final

RETRY_S: Final = 0.2


class Renewal:
    """Of one lease.

    Its time counts from the moment at which the last answered request was sent: the server cannot
    have counted from an earlier one.
    """

    def __init__(self, sent_s: float, ttl_s: int) -> None:
        self.ttl_s = ttl_s
        self.until_s = sent_s + ttl_s

    def renewed(self, sent_s: float, ttl_s: int) -> None:
        """The server answered that the lease has so long again."""
        self.until_s = sent_s + ttl_s

    def left_s(self, now_s: float) -> float:
        """How long the lease is sure to live on; 0 when it may be gone."""
        return max(self.until_s - now_s, 0)

    def attempt_s(self, now_s: float, endpoint_count: int) -> float:
        """How long to wait for the answer to a renewal.

        Time is left for one endpoint more than there are: where all were silent, the connection may
        have been dead and not the server.
        """
        return self.left_s(now_s) * endpoint_count / (endpoint_count + 1)

    def pause_s(self, now_s: float) -> float:
        """When to ask next: once a third of its time is gone, and then until nothing is left.

        What the last answer took is part of that third, or the next one would have less time.
        """
        left_s = self.left_s(now_s)
        return min(max(left_s - self.ttl_s * 2 / 3, RETRY_S), left_s)
