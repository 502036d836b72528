"""A snapshot for a client ends with an error if the disk hangs, and not if it is only slow."""

import asyncio
from contextlib import closing
from types import SimpleNamespace

import pytest

from raftkv.server.disks.snapshots import exports

LOOKS = 5


class Disk:
    """Writes one byte before each look at the file, up to a number of bytes. Then it hangs."""

    def __init__(self, taken):
        self._taken, self._target = taken, None
        self._is_whole = asyncio.Event()
        self._loop = asyncio.get_running_loop()

    async def write(self, _, target):
        target.touch()
        self._target = target
        self._is_whole.clear()
        await self._is_whole.wait()

    def measure(self, _):
        size = self._target.stat().st_size
        if size < self._taken:
            size = self._target.write_bytes(bytes(size + 1))
        if size == LOOKS:
            self._loop.call_soon_threadsafe(self._is_whole.set)
        return size


@pytest.mark.parametrize("taken", [0, 2, 1000])
def test_only_a_file_that_stops_growing_is_given_up(tmp_path, monkeypatch, taken):
    async def export():
        disk, delivered = Disk(taken), asyncio.Queue()
        monkeypatch.setattr(exports, "STALL_S", 0.2)
        monkeypatch.setattr("os.path.getsize", disk.measure)
        watch = SimpleNamespace(is_in_place=lambda: True)
        with closing(exports.Exports(tmp_path, disk, watch)) as running:
            running.start(delivered.put_nowait)
            return await delivered.get()

    found = asyncio.run(export())
    if taken < LOOKS:
        assert "the disk has taken nothing" in str(found)
    else:
        with closing(found):
            assert found.size_bytes >= LOOKS
