"""``--workers``: how many processes carry client connections."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from raftkv.server.settings.flag_values import ConfigError

WORKERS_MAX: Final = 64
AUTO_MAX: Final = 4
"""With TLS this many keep the member's own process busy."""
_QUOTA: Final = Path("/sys/fs/cgroup/cpu.max")


def read_workers_count(text: str, cores: int) -> int:
    """How many to start.

    On one or two cores a process more is in the way: the member needs one core, its log and the
    kernel the other.

    Raises:
        ConfigError: it is neither ``auto`` nor a number within the limit.
    """
    if text == "auto":
        return min(max(cores - 2, 0), AUTO_MAX)
    if not text.isascii() or not text.isdigit() or int(text) > WORKERS_MAX:
        raise ConfigError(f"--workers {text!r}: give auto, or a number from 0 to {WORKERS_MAX}")
    return int(text)


def count_cores(quota: Path = _QUOTA) -> int:
    """Cores that this process may use: what is pinned, and what a container is allowed.

    ``PYTHON_CPU_COUNT`` overrides both, as it does for ``os.process_cpu_count`` of Python 3.13.
    """
    given = os.environ.get("PYTHON_CPU_COUNT", "")
    if given.isdecimal() and int(given):
        return int(given)
    cores = len(os.sched_getaffinity(0))
    try:
        allowed, period = quota.read_text().split()
        return min(cores, max(int(allowed) // int(period), 1))
    except (OSError, ValueError):  # no limit, or no control group of version 2
        return cores
