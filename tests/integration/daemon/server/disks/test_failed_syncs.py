"""Syncs that fail: the pool behind a disk is full while its file system has room (LVM thin, a SAN).

What the kernel could not write it calls clean all the same. The member ends, its supervisor starts it
again, and after a power cut everything is there that was ever acknowledged.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvclient import Client, KvClientError
from tests.kit.servers import Cluster, Process, is_healthy
from tests.kit.waiting import wait_for

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(
        os.geteuid() != 0 or shutil.which("mkfs.ext4") is None,
        reason="a disk of its own needs root and mkfs.ext4",
    ),
]
DISK_MIB = 300
POOL_MIB = 420


def run(*command: str | Path) -> str:
    return subprocess.run(
        [str(word) for word in command], check=True, timeout=60, capture_output=True, text=True
    ).stdout.strip()


class ThinDisk:
    """A file system whose blocks take room in a pool only when they are written."""

    def __init__(self, directory: Path) -> None:
        self._pool = directory / "pool"
        self.place = directory / "m0"
        self._device = ""

    def __enter__(self) -> ThinDisk:  # noqa: PYI034 - Self needs Python 3.11
        self._pool.mkdir()
        self.place.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={POOL_MIB}M", "tmpfs", self._pool)
        image = self._pool / "image"
        with image.open("wb") as file:
            file.truncate(DISK_MIB << 20)
        options = "nodiscard,lazy_itable_init=0,lazy_journal_init=0"
        run("mkfs.ext4", "-q", "-b", "4096", "-E", options, image)
        with image.open("rb+") as file:  # the file system's own blocks have their room for good
            os.posix_fallocate(file.fileno(), 0, DISK_MIB << 20)
        self._device = run("losetup", "--find", "--show", image)
        # The loop driver takes a write that went half-way for a whole one: none may be longer than
        # a page of the pool.
        name = Path(self._device).name
        Path(f"/sys/block/{name}/queue/max_sectors_kb").write_text("4")
        run("mount", "-o", "nodiscard", self._device, self.place)
        return self

    def __exit__(self, *_: object) -> None:
        self._unmount()
        run("losetup", "--detach", self._device)
        run("umount", "--lazy", self._pool)  # the kernel may detach the device later

    def _unmount(self) -> None:
        """A container that started meanwhile has a copy of the mount, which goes with the directory."""
        run("umount", self.place)
        self.place.rmdir()

    @contextlib.contextmanager
    def full_pool(self) -> Iterator[None]:
        """Others take all room behind the disk for a while."""
        run("fstrim", self.place)
        filler = self._pool / "filler"
        with filler.open("wb") as file, contextlib.suppress(OSError):
            while True:
                os.write(file.fileno(), bytes(1 << 20))
        try:
            yield
        finally:
            filler.unlink()

    def cut_power(self) -> None:
        """Only what the device has is left; nobody may have a file open."""
        self._unmount()
        self.place.mkdir()
        run("mount", "-o", "nodiscard", self._device, self.place)


def write(client: Client, acknowledged: dict[bytes, bytes], count: int, size: int) -> None:
    """Until one fails."""
    with contextlib.suppress(KvClientError):
        for _ in range(count):
            key = b"k%05d" % len(acknowledged)
            value = key * (size // len(key))
            client.put(key, value)
            acknowledged[key] = value


def supervise(member: Process) -> None:
    """Start it again until it serves, as systemd does."""

    def serves() -> bool:
        if member.process is None or member.process.poll() is not None:
            member.start()
        return is_healthy(member.client_url)

    wait_for(serves, 60, "it serves again")


@pytest.mark.parametrize("size", [300, 20_000, 200_000])
def test_nothing_acknowledged_is_lost_to_a_failed_sync(tmp_path: Path, size: int) -> None:
    acknowledged: dict[bytes, bytes] = {}
    with ThinDisk(tmp_path) as disk, Cluster("raftkv", tmp_path, may_fail=True) as cluster:
        member = cluster.members[0]
        with cluster.client() as client:
            for _ in range(3):
                write(client, acknowledged, 200, size)
                with disk.full_pool():
                    write(client, acknowledged, 3000, size)
                supervise(member)
                write(client, acknowledged, 500, size)
                member.kill()
                disk.cut_power()
                supervise(member)
                for key, value in acknowledged.items():
                    assert client.get(key) == value, key
        cluster.kill()
    assert "disk failure" in (tmp_path / "m0.log").read_text()
