"""What the charm reports as written is on the disk: a loss of power leaves only what was synced.

The local model cannot show that, because its machines share the memory of the host.
"""

import errno
import os
import shutil
import stat
import zipfile
from pathlib import Path

import pytest

from etcd_charm.workload.backups import snapshots
from etcd_charm.workload.engines import etcd
from etcd_charm.workload.engines.interface import Supplies
from etcd_charm.workload.executor import choose_engine
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths


def describe(path: Path) -> object:
    return sorted(entry.name for entry in path.iterdir()) if path.is_dir() else path.read_bytes()


def list_files(folder: Path) -> list[Path]:
    return [path for path in folder.rglob("*") if path.is_file() and not path.is_symlink()]


class Disk:
    """What was synced below a folder: of a file its content, of a folder its names."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._synced: dict[int, object] = {}

    def sync(self, handle: int) -> None:
        self._keep(Path(f"/proc/self/fd/{handle}"))

    def sync_all(self) -> None:
        for path in list_files(self.root):
            self._keep(path)

    def _keep(self, path: Path) -> None:
        self._synced[path.stat().st_ino] = describe(path)

    def has_content(self, path: Path) -> bool:
        return self._synced.get(path.stat().st_ino) == describe(path)

    def has(self, path: Path) -> bool:
        names = self._synced.get(path.parent.stat().st_ino)
        return self.has_content(path) and isinstance(names, list) and path.name in names


@pytest.fixture
def disk(tmp_path, monkeypatch):
    found = Disk(tmp_path)
    run_program = host.run_program

    def run(arguments, **options):
        return found.sync_all() if arguments[0] == "sync" else run_program(arguments, **options)

    monkeypatch.setattr(host, "run_program", run)
    monkeypatch.setattr(os, "fsync", found.sync)
    return found


def test_a_file_is_on_the_disk_under_its_name(disk):
    file = disk.root / "memory.json"
    host.write_file(file, "{}", mode=0o600)
    assert disk.has(file)


def test_a_snapshot_is_on_the_disk_before_it_is_reported_and_older_ones_go(disk):
    unverified, data = disk.root / "unverified", disk.root / "data"
    unverified.mkdir()
    data.mkdir()
    taken = snapshots.pack_snapshot(lambda write: write(b"data"), unverified, None, data)
    assert disk.has(taken.path)
    assert disk.has(snapshots.keep_snapshot(taken.path, disk.root, 1))


def test_a_file_system_that_syncs_no_folders_takes_files(tmp_path, monkeypatch):
    def sync(handle):
        if stat.S_ISDIR(os.fstat(handle).st_mode):
            raise OSError(errno.EINVAL, "Invalid argument")

    monkeypatch.setattr(os, "fsync", sync)
    assert host.write_file(tmp_path / "file", "text", mode=0o600)


@pytest.mark.parametrize("name", ["raftkv", "etcd"])
def test_an_engine_is_on_the_disk_once_it_is_installed_and_else_installed_again(
    disk, monkeypatch, name
):
    paths = Paths(charm=disk.root / "charm", root=disk.root)
    paths.wheelhouse.mkdir(parents=True)
    with zipfile.ZipFile(paths.wheelhouse / "raftkv-1.0-py3-none-any.whl", "w") as wheel:
        wheel.writestr("raftkv/__init__.py", "pass")
    monkeypatch.setattr(etcd, "check_programs", lambda _: "1.0")
    supplies = Supplies("etcd", dict.fromkeys(etcd.NEEDED, Path(shutil.which("true") or "")))
    engine = choose_engine(paths, name)
    assert engine.install(supplies) == "1.0"
    files = list_files(engine.mark.parent.resolve())
    assert all(map(disk.has_content, files))
    for file in files:
        file.write_bytes(b"")
    assert engine.install(supplies) == "1.0"
    assert all(file.stat().st_size for file in files)
