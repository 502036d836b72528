"""File systems of their own, each with its own habits, on loop devices."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

FILE_SYSTEMS = {
    "ext3": (220, "-q", "-m", "0"),
    "ext4": (220, "-q", "-m", "0"),
    "btrfs": (300, "-q", "--mixed"),
    "xfs": (300, "-q"),
}
"""(MiB, options of mkfs): each has its own way to say that it is full; ext3 cannot allocate."""


@contextlib.contextmanager
def small_disk(place: Path, kind: str = "ext4", size_mib: int = 0) -> Iterator[Path]:
    """A file system of its own, so small that it can be filled; skips the test where it cannot be made."""
    if os.geteuid() != 0 or shutil.which(f"mkfs.{kind}") is None:
        pytest.skip(f"a disk of its own needs root and mkfs.{kind}")
    usual_mib, *options = FILE_SYSTEMS[kind]
    image = place.with_suffix(".img")
    with image.open("wb") as file:
        file.truncate((size_mib or usual_mib) << 20)
    subprocess.run([f"mkfs.{kind}", *options, str(image)], check=True, timeout=30)
    place.mkdir()
    subprocess.run(["mount", "-o", "loop", str(image), str(place)], check=True, timeout=30)
    try:
        yield place
    finally:
        subprocess.run(["umount", str(place)], check=True, timeout=30)
        image.unlink()


@contextlib.contextmanager
def ram_disk(needed_gib: int) -> Iterator[Path]:
    """A directory in memory, for time limits: no sync or page fault waits for the host's disk."""
    if shutil.disk_usage("/dev/shm").free < needed_gib << 30:
        pytest.skip(f"/dev/shm has less than {needed_gib} GiB free")
    with tempfile.TemporaryDirectory(dir="/dev/shm") as name:
        yield Path(name)


@contextlib.contextmanager
def as_lower_layer(place: Path) -> Iterator[None]:
    """Cover a directory with overlayfs, as a container does with those of its image."""
    upper, work = place.with_suffix(".upper"), place.with_suffix(".work")
    for directory in (upper, work):
        directory.mkdir()
    options = f"lowerdir={place},upperdir={upper},workdir={work}"
    mount = ["mount", "-t", "overlay", "-o", options, "overlay", str(place)]
    if os.geteuid() != 0 or subprocess.run(mount, check=False, timeout=30).returncode:
        pytest.skip("overlayfs needs root, and another file system below it")
    try:
        yield
    finally:
        subprocess.run(["umount", str(place)], check=True, timeout=30)
