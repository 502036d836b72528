"""`Snapshots` on this machine."""

from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import IO

from etcd_charm.workload.backups import restoring, salvage, snapshots, v2_keys
from etcd_charm.workload.engines.interface import (
    Proof,
    RestoreOptions,
    RestoreReport,
    Salvaged,
    SnapshotFile,
    Wanted,
)
from etcd_charm.workload.executor import LocalService
from kvclient import Client


class LocalSnapshots:
    """A temporary member needs the unit's certificates, so each use of one prepares the files first."""

    keep_snapshot = staticmethod(snapshots.keep_snapshot)
    list_snapshots = staticmethod(snapshots.list_with_scheduled)

    def __init__(self, service: LocalService) -> None:
        self._service = service

    def save_snapshot(self, url: str, target: Path, second: int) -> SnapshotFile:
        machine = self._service.machine
        snapshots.demand_folder(target)
        snapshots.demand_outside(machine.paths.data, target)
        tree = None
        if not machine.engine.keeps_v2_in_snapshot:
            tree = v2_keys.read_tree(url, machine.admin.tls)
        stream = partial(machine.admin.save_snapshot, url)
        return snapshots.pack_snapshot(stream, target, tree, machine.paths.data, second)

    def salvage(self, target: Path) -> Salvaged:
        return salvage.salvage(self._service.machine, target)

    def open_snapshot(self, path: Path) -> IO[bytes]:
        return path.open("rb")

    def open_scratch_folder(self) -> AbstractContextManager[Path]:
        home = self._service.machine.data.choose_home(self._service.storage)
        return restoring.open_scratch_folder(home)

    def verify_snapshot(self, wanted: Wanted, storage: Path | None, source: Path) -> Proof:
        self._service.prepare(wanted, storage)
        return restoring.verify_snapshot(self._service.machine, wanted, storage, source)

    def serve_snapshot(
        self, wanted: Wanted, storage: Path | None, source: Path
    ) -> AbstractContextManager[Client]:
        self._service.prepare(wanted, storage)
        return restoring.serve_snapshot(self._service.machine, wanted, storage, source)

    def prepare_restore(
        self, wanted: Wanted, storage: Path | None, options: RestoreOptions
    ) -> RestoreReport:
        restoring.demand_idle(self._service.machine.store.storage.load().restore)
        self._service.prepare(wanted, storage)
        return restoring.prepare_restore(self._service.machine, wanted, storage, options)

    def read_restore(self) -> RestoreReport:
        return restoring.read_report(self._service.machine.store.storage.load().restore)
