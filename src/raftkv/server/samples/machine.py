"""Use of processor, disks and memory, read from the kernel."""

from __future__ import annotations

import contextlib
import errno
import os
import re
from dataclasses import field
from pathlib import Path
from typing import Final

from etcdwire.data_classes import changeable

_PRESSURE: Final = Path("/proc/pressure")
_STAT: Final = Path("/proc/stat")
_THREADS: Final = Path("/proc/self/task")
_OWN_GROUPS: Final = Path("/proc/self/cgroup")
_GROUPS: Final = Path("/sys/fs/cgroup")
_THROTTLED: Final = re.compile(r"^throttled_(usec|time) (\d+)", re.MULTILINE)
"""Control groups of version 2 count microseconds, those of version 1 nanoseconds."""
_TOTAL: Final = re.compile(r"^some .*total=(\d+)", re.MULTILINE)


class NoFilesError(Exception):
    """The limit of open files is reached."""


@changeable
class MachineCounters:
    """They only grow; 0 where the kernel does not tell."""

    cpu_ticks: int = 0
    stolen_ticks: int = 0
    cpu_waiting_us: int = 0
    disk_waiting_us: int = 0
    memory_waiting_us: int = 0
    core_waits_us: dict[str, int] = field(default_factory=dict)
    """In which each thread of this process could run, and had no core: one may keep the others waiting."""
    throttles_us: dict[Path, int] = field(default_factory=dict)
    """In which each control group around this process had used up its processor time."""

    def measure_core_wait_us(self, former: MachineCounters) -> int:
        """How long threads have waited since. One that has ended takes its count with it."""
        before = former.core_waits_us
        return sum(max(us - before.get(name, 0), 0) for name, us in self.core_waits_us.items())

    def measure_throttle_us(self, former: MachineCounters) -> int:
        """How long the tightest limit has held since. A group's time before this process came is left out."""
        before = former.throttles_us
        return max([0, *(us - before.get(group, us) for group, us in self.throttles_us.items())])


def read_counters(
    pressure: Path = _PRESSURE, stat: Path = _STAT, threads: Path = _THREADS
) -> MachineCounters:
    """Read them now.

    Raises:
        NoFilesError: this process may open no more files.
    """
    ticks = [0] * 8
    with contextlib.suppress(ValueError):
        ticks = [int(text) for text in _read(stat).split("\n", 1)[0].split()[1:9]] or ticks
    cpu, disk, memory = (_read_waiting(pressure / name) for name in ("cpu", "io", "memory"))
    stolen = ticks[7] if len(ticks) > 7 else 0
    core_waits = _read_core_waits(threads)
    return MachineCounters(sum(ticks), stolen, cpu, disk, memory, core_waits, read_throttles())


def read_throttles(own_groups: Path = _OWN_GROUPS, groups: Path = _GROUPS) -> dict[Path, int]:
    """Microseconds by group: that of this process and those above it, each of which may have a limit.

    A container may see its own group as the top, whatever the path says.
    """
    found = {}
    for line in _read(own_groups).splitlines():
        controllers, _, path = line.partition(":")[2].partition(":")
        if controllers and "cpu" not in controllers.split(","):
            continue
        top, own = groups / "cpu" if controllers else groups, Path(path.lstrip("/"))
        for group in (top / one for one in (own, *own.parents)):
            if count := _THROTTLED.search(_read(group / "cpu.stat")):
                found[group] = int(count[2]) // (1000 if count[1] == "time" else 1)
    return found


def pair_counters(
    now: MachineCounters | None, before: MachineCounters | None
) -> tuple[MachineCounters, MachineCounters]:
    """Those at both ends of an interval. Nothing is known of it if one could not be read."""
    return (now, before) if now and before else (MachineCounters(), MachineCounters())


def _read(file: Path) -> str:
    """A file of the kernel; empty where it has none."""
    try:
        return os.fsdecode(file.read_bytes())
    except OSError as error:
        if error.errno in (errno.EMFILE, errno.ENFILE):
            raise NoFilesError from None
        return ""


def _read_core_waits(threads: Path) -> dict[str, int]:
    """Linux' statistics of a thread: nanoseconds on a core, nanoseconds of waiting for one, turns."""
    texts = {thread.name: _read(thread / "schedstat").split() for thread in threads.glob("*")}
    return {name: int(words[1]) // 1000 for name, words in texts.items() if len(words) > 1}


def _read_waiting(file: Path) -> int:
    """Microseconds in which some process had to wait (Linux' pressure stall information)."""
    found = _TOTAL.search(_read(file))
    return int(found[1]) if found is not None else 0
