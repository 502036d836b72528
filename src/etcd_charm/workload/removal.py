"""Taking a unit's services and keys off its machine."""

import shutil

from etcd_charm.workload import trial
from etcd_charm.workload.backups import archive_service, schedule
from etcd_charm.workload.backups.restoring import Machine
from etcd_charm.workload.engines import service
from etcd_charm.workload.machine import charm_metrics


def remove_unit(machine: Machine, unit: str) -> None:
    """Remove everything but the data, which moves out of the next unit's way."""
    paths = machine.paths
    machine.service.stop()
    service.cancel_wakes(unit)
    schedule.keep_timer(paths, unit, "")
    charm_metrics.keep_page(paths, unit, 0, {})
    archive_service.end(paths, unit, brings_rest=False)
    for name in (machine.engine.service, service.WATCH):
        paths.find_unit_file(name).unlink(missing_ok=True)
    trial.end(machine)
    service.reload_units()
    for directory in (paths.tls, paths.admin, paths.edited):
        shutil.rmtree(directory, ignore_errors=True)
    machine.data.leave_local()
    for file in (
        paths.memory,
        paths.config,
        paths.occupant,
        paths.options_seen,
        paths.last_crash,
        paths.last_stop,
        paths.crashes,
        paths.peer_urls,
        paths.audit_rotation,
        paths.needrestart,
    ):
        file.unlink(missing_ok=True)
