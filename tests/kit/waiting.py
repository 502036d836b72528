"""Waiting for a condition of a real process, never for an amount of time."""

from __future__ import annotations

import time
from collections.abc import Callable

PATIENCE = 4
"""A wait does not judge how fast a machine is: tests may run on a slow one, all at once."""


def wait_for(condition: Callable[[], object], timeout_s: float, what: str) -> None:
    """Ask again until the condition holds; ``PATIENCE`` times as long as it should take.

    It asks less often as time passes, because asking competes with the awaited work for the processor.

    Raises:
        TimeoutError: it did not within the time limit.
    """
    began_s = time.monotonic()
    while not condition():
        waited_s = time.monotonic() - began_s
        if waited_s > timeout_s * PATIENCE:
            raise TimeoutError(f"not within {timeout_s * PATIENCE} s: {what}")
        time.sleep(min(max(0.02, waited_s / 20), 1.0))


def assert_within(condition: Callable[[], object], limit_s: float, what: str) -> None:
    """Wait for a condition whose time limit is the point of the test. Only for long tests."""
    began_s = time.monotonic()
    wait_for(condition, limit_s, what)
    took_s = time.monotonic() - began_s
    assert took_s <= limit_s, f"{what}: took {took_s:.1f} s, and the limit is {limit_s} s"
