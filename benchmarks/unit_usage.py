"""What the units of the local model use during an operation: CPU time, memory and disk space.

The host reads their control groups and files, so measuring adds no work to a unit.
"""

import os
import shutil
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from localjuju.machines import cgroups
from localjuju.paths import data_directory, state_tag

SAMPLE_S = 0.5
BLOCK_BYTES = 512
"""Of `st_blocks`."""


@dataclass
class Usage:
    """Sizes are the peaks of the unit that needed most."""

    cpu_s: float = 0.0
    """Of all units together."""
    memory_bytes: int = 0
    """Of all processes on a machine, without the page cache."""
    data_bytes: int = 0
    home_bytes: int = 0
    """Archives, which go to the root disk."""
    loads: list[float] = field(default_factory=list)


class Meter:
    """Watches the machines of one model, except for those that it has at the start."""

    def __init__(self, model: str, folder: Path) -> None:
        self._pattern, self._storage = f"juju-{model}-*", folder / "storage"
        self._others: set[Path] = set()
        self._others = self._list_machines()

    @contextmanager
    def watch(self) -> Iterator[Usage]:
        """Give the usage, which is complete after the block. No machine may go or reboot in it."""
        usage, is_over = Usage(), threading.Event()
        before_s = sum(map(read_cpu_s, self._list_machines()))

        def keep_sampling() -> None:
            self._sample(usage)
            while not is_over.wait(SAMPLE_S):
                self._sample(usage)

        with ThreadPoolExecutor(1) as threads:
            sampling = threads.submit(keep_sampling)
            try:
                yield usage
            finally:
                is_over.set()
            sampling.result()
        usage.cpu_s = sum(map(read_cpu_s, self._list_machines())) - before_s
        assert min(usage.cpu_s, usage.memory_bytes, usage.data_bytes) > 0, "no unit was found"

    def _list_machines(self) -> set[Path]:
        return set((data_directory() / "machines").glob(self._pattern)) - self._others

    def _sample(self, usage: Usage) -> None:
        usage.loads.append(os.getloadavg()[0])
        for machine in self._list_machines():
            usage.memory_bytes = max(usage.memory_bytes, read_memory_bytes(machine))
            usage.home_bytes = max(usage.home_bytes, sum_files(machine / "root/home"))
        for disk in filter(os.path.ismount, self._storage.iterdir()):
            usage.data_bytes = max(usage.data_bytes, shutil.disk_usage(disk).used)


def read_counters(machine: Path, name: str) -> dict[str, int]:
    """Return a file of a machine's control group, from all hierarchies that have it."""
    found: dict[str, int] = {}
    for hierarchy in cgroups.hierarchies():
        file = hierarchy / f"ljj{state_tag(data_directory())}" / machine.name / name
        with suppress(FileNotFoundError):
            rows = map(str.split, file.read_text().splitlines())
            found |= {key: int(value) for key, value in rows}
    return found


def read_cpu_s(machine: Path) -> float:
    if used_us := read_counters(machine, "cpu.stat").get("usage_usec"):
        return used_us / 1e6
    return sum(read_counters(machine, "cpuacct.stat").values()) / os.sysconf("SC_CLK_TCK")


def read_memory_bytes(machine: Path) -> int:
    counters = read_counters(machine, "memory.stat")
    return counters.get("anon", counters.get("total_rss", 0))  # version 2, version 1


def sum_files(top: Path) -> int:
    size_bytes = 0
    for folder, _, names in os.walk(top):
        for name in names:
            with suppress(FileNotFoundError):  # a temporary file
                size_bytes += Path(folder, name).lstat().st_blocks * BLOCK_BYTES
    return size_bytes
