"""The archiver's service: ``python -m etcd_charm.workload.archiver CHARM-DIRECTORY UNIT``."""

import signal
import sys
from functools import partial
from pathlib import Path
from typing import Final

from etcd_charm.cluster.interfaces.buckets import TERMS
from etcd_charm.workload.admin import Admin
from etcd_charm.workload.backups.archive_service import ORDER, read_order, read_proxy
from etcd_charm.workload.engines.service import schedule_wake
from etcd_charm.workload.machine import charm_metrics, host
from etcd_charm.workload.machine.paths import Paths
from kvbackup.archiver.report import read_report
from kvbackup.archiver.uploading import Archiver, ArchiverOptions
from kvbackup.repository.repository import Repository
from kvbackup.repository.retention import Retention
from kvbackup.storage.s3 import S3Storage
from kvclient import Client

WAKE_S: Final = 5


def request_hook(paths: Paths, unit: str) -> None:
    """Have a hook read the report soon. A failure goes to the journal, and archiving goes on."""
    try:
        schedule_wake(unit, paths.charm, WAKE_S)
    except host.ProgramFailed as error:
        sys.stderr.write(f"Cannot trigger a hook, so {unit} waits for update-status: {error}\n")


def main() -> None:
    """Archive as the order says, until a signal comes or the spool of a former leader is empty."""
    paths = Paths(charm=Path(sys.argv[1]))
    order = read_order(paths.archive / ORDER)
    storage = S3Storage(order.bucket, TERMS, proxy=read_proxy(paths.archive / ORDER))
    repository = Repository(storage, order.folder, order.key, TERMS)
    retention = Retention(order.kept, order.window_s)
    options = ArchiverOptions(
        order.urls, order.age_s, retention, order.collects, order.branch, order.cluster_id
    )

    def show(until_s: int) -> None:
        charm_metrics.show_archive(paths, until_s, read_report(paths.archive))

    def wake() -> None:
        for unit in sys.argv[2:]:  # an earlier charm's service has none, until the next hook
            request_hook(paths, unit)

    connect = partial(Client, tls=Admin(paths).tls)
    archiver = Archiver(options, repository, paths.archive, connect, show, wake)
    signal.signal(signal.SIGTERM, lambda *_: archiver.stop())
    if not archiver.run():
        sys.exit(1)


if __name__ == "__main__":
    main()
