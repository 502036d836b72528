"""The loop goes on while a snapshot's file is slow to read."""

import asyncio
import hashlib
import os
from contextlib import closing

from raftkv.server.disks.snapshots.exports import FileSnapshot


def test_a_read_that_hangs_leaves_the_loop_free(tmp_path):
    os.mkfifo(path := tmp_path / "export")

    async def read(disk):
        with closing(FileSnapshot(path)) as source:
            assert not source.is_ready
            ready = asyncio.Event()
            source.when_ready(ready.set)
            disk.write(b"rows")
            disk.close()
            await ready.wait()
            assert source.is_ready
            return list(iter(source.next_chunk, None))

    with path.open("r+b", buffering=0) as disk:
        assert asyncio.run(read(disk)) == [b"rows", hashlib.sha256(b"rows").digest()]
