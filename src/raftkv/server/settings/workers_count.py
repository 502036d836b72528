"""``--workers``: how many processes carry client connections."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftkv.server.settings.flag_values import ConfigError

WORKERS_MAX: Final = 64
AUTO_MAX: Final = 4
"""With TLS this many keep the member's own process busy."""
_QUOTA: Final = Path("/sys/fs/cgroup/cpu.max")
_GROUPS: Final = Path("/proc/self/cgroup")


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


def count_cores(quota: Path = _QUOTA, groups: Path = _GROUPS) -> int:
    """Cores that this process may use: what is pinned, and what a container is allowed.

    ``PYTHON_CPU_COUNT`` overrides both, as it does for ``os.process_cpu_count`` of Python 3.13.
    """
    given = os.environ.get("PYTHON_CPU_COUNT", "")
    if given.isdecimal() and int(given):
        return int(given)
    cores = len(os.sched_getaffinity(0))
    for files in _list_limits(quota, groups):
        with suppress(OSError, ValueError):  # no such group, or "max"
            allowed, period = map(int, " ".join(file.read_text() for file in files).split())
            if allowed > 0:
                cores = min(cores, max(allowed // period, 1))
    return cores


def _list_limits(quota: Path, groups: Path) -> Iterator[list[Path]]:
    """Yield the files with the quota and period of our control group, and of each one above it."""
    try:
        lines = groups.read_text(errors="surrogateescape").splitlines()
    except OSError:
        lines = []
    yield [quota]
    for line in lines:
        _, controllers, path = line.split(":", 2)
        own = Path(path.lstrip("/"))
        for group in (own, *own.parents):
            if not controllers:
                yield [quota.parent / group / quota.name]
            elif "cpu" in controllers.split(","):  # version 1
                folder = quota.parent / "cpu" / group
                yield [folder / "cpu.cfs_quota_us", folder / "cpu.cfs_period_us"]
