"""The CPU time, memory and file descriptors of a member's processes, read from ``/proc``."""

from __future__ import annotations

import os
import resource
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from etcdwire.data_classes import frozen

_PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")
_TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")


@frozen
class Usage:
    """What one process uses, or several together."""

    cpu_s: float
    started_s: int
    """Unix time."""
    virtual_bytes: int
    resident_bytes: int
    open_files: int
    open_files_max: int


class Processes:
    """This process and its workers."""

    def __init__(self) -> None:
        self._workers_cpu_s: dict[int, float] = {}
        """The last reading, by process ID."""
        self._ended_cpu_s = 0.0

    def add_worker(self, pid: int) -> None:
        self._workers_cpu_s[pid] = 0.0

    def remove_worker(self, pid: int) -> None:
        """Keep its CPU time: Prometheus takes a counter that falls for a restart."""
        self._ended_cpu_s += self._workers_cpu_s.pop(pid)

    def measure(self) -> Usage:
        """Add up the usage of all processes.

        The limit on open files applies to each process, and workers share the clients evenly. The
        total limit leaves out the main process if there are workers, because clients cannot use its
        descriptors. So the ratio of open files to the limit nears 1 before clients are refused.
        """
        own = _read_usage(os.getpid())
        running = [own]
        for pid in self._workers_cpu_s:
            with suppress(OSError):  # it has just ended
                running.append(_read_usage(pid))
                self._workers_cpu_s[pid] = running[-1].cpu_s
        return Usage(
            cpu_s=own.cpu_s + self._ended_cpu_s + sum(self._workers_cpu_s.values()),
            started_s=own.started_s,
            virtual_bytes=sum(usage.virtual_bytes for usage in running),
            resident_bytes=sum(usage.resident_bytes for usage in running),
            open_files=sum(usage.open_files for usage in running),
            open_files_max=sum(usage.open_files_max for usage in running[1:] or running),
        )


def _read_usage(pid: int) -> Usage:
    stat = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    boot_s = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
    descriptors = Path(f"/proc/{pid}/fd")
    return Usage(
        cpu_s=(int(stat[11]) + int(stat[12])) / _TICKS_PER_S,
        started_s=round(boot_s + int(stat[19]) / _TICKS_PER_S),
        virtual_bytes=int(stat[20]),
        resident_bytes=int(stat[21]) * _PAGE_BYTES,
        # Since Linux 6.2 the directory's size is the count, which saves listing it.
        open_files=descriptors.stat().st_size or sum(1 for _ in os.scandir(descriptors)),
        open_files_max=resource.getrlimit(resource.RLIMIT_NOFILE)[0],  # workers inherit it
    )
