"""A rate limit for warnings that a flood of connections would repeat."""

import math
from typing import Final

WARNING_INTERVAL_S: Final = 10.0


class Throttle:
    """Lets one warning through in each interval."""

    def __init__(self) -> None:
        self._next_s = -math.inf

    def admit(self, now_s: float) -> bool:
        """Tell whether a warning may be logged now; if so, the next interval begins."""
        if now_s < self._next_s:
            return False
        self._next_s = now_s + WARNING_INTERVAL_S
        return True
