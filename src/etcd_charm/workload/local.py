"""Assembles the workload of a real machine."""

from etcd_charm.workload.admin import Admin
from etcd_charm.workload.backups.archive import LocalArchive
from etcd_charm.workload.backups.local_snapshots import LocalSnapshots
from etcd_charm.workload.executor import LocalService
from etcd_charm.workload.interfaces import Workload
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.local_host import LocalHost
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import StateStore
from etcd_charm.workload.upkeep import Upkeep


def open_workload(paths: Paths) -> Workload:
    """Return the parts that one hook works with."""
    store, admin = StateStore(paths.memory), Admin(paths)
    maintenance = Upkeep(admin, paths.engine / "bin/raftkvctl")
    service = LocalService(paths, store, admin, maintenance)
    return Workload(
        service=service,
        api=admin,
        maintenance=maintenance,
        certificates=KeyFiles(paths),
        snapshots=LocalSnapshots(service),
        archive=LocalArchive(paths, store.bucket),
        host=LocalHost(paths, store),
        store=store,
    )
