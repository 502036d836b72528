"""Connections that wait for a worker."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest

from raftkv.server.process.throttle import WARNING_INTERVAL_S
from raftkv.server.workers.pool import WAITING_MAX, Workers


def test_closing_the_oldest_is_logged_now_and_then(caplog: pytest.LogCaptureFixture) -> None:
    loop, accepted = Mock(), Mock()
    unused: Any = None
    workers = Workers(loop, unused, unused, unused, unused, unused)
    for now_s, count, closed, lines in (
        (0, WAITING_MAX, 0, 0),
        (0, 3, 3, 1),
        (WARNING_INTERVAL_S, 1, 4, 2),
    ):
        loop.time.return_value = now_s
        for _ in range(count):
            workers.hand_over(0, accepted)
        assert accepted.close.call_count == closed
        assert caplog.text.count("wait for a worker process") == lines
