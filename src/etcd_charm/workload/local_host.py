"""`Host` on this machine."""

import datetime as dt
import logging
import time
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from etcd_charm.cluster.backups.records import BackupSummary
from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.settings import Problem, Settings
from etcd_charm.workload import moves, removal
from etcd_charm.workload.admin import Admin
from etcd_charm.workload.backups import leftovers, schedule, snapshots
from etcd_charm.workload.backups.restoring import Machine
from etcd_charm.workload.engines import config_files, service
from etcd_charm.workload.engines.interface import Addresses, Followed
from etcd_charm.workload.executor import open_machine
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.machine import charm_metrics, debug_bundle, host, listeners, occupancy
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import StateStore

logger = logging.getLogger(__name__)


class LocalHost:
    """The files and systemd units below one root."""

    write_private = staticmethod(snapshots.write_for_login_user)

    def __init__(self, paths: Paths, store: StateStore) -> None:
        self._paths = paths
        self._store = store
        self._hook_began_s = time.monotonic()
        self.etcd_program = paths.etcd_program

    @property
    def _machine(self) -> Machine:
        return open_machine(self._paths, self._store, Admin(self._paths))

    def find_neighbour(self, unit: str) -> str:
        return occupancy.find_neighbour(self._paths, unit)

    def occupy(self, unit: str) -> None:
        former = occupancy.read_occupant(self._paths)
        if former not in ("", unit):
            self.remove_unit(former)
        occupancy.note_occupant(self._paths, unit)

    def remove_unit(self, unit: str) -> None:
        removal.remove_unit(self._machine, unit)

    def drop_leftovers(self) -> None:
        leftovers.drop(self._paths, self._store.storage.load())

    def check_options(
        self, unit: str, settings: Settings, addresses: Addresses
    ) -> tuple[Problem, ...]:
        calendar = schedule.find_flaw(self._paths, unit, settings.snapshot_schedule)
        metrics_port = charm_metrics.read_port(self._paths)
        clash = moves.find_clash(self._store.addresses.load(), settings)
        return (*listeners.find_taken(settings, addresses, metrics_port), *clash, *calendar)

    def watch_options(self, *, is_wanted: bool, has_changed: bool = False) -> None:
        seen = self._paths.options_seen
        if not is_wanted:
            seen.unlink(missing_ok=True)
        elif has_changed or not seen.is_file():
            host.write_file(seen, "", mode=0o644)

    def read_followed(self) -> Followed | None:
        return config_files.read_followed(self._paths)

    def schedule_wake(self, unit: str, after_s: int, reason: str) -> None:
        logger.info("next hook of this unit in %d s: %s", after_s, reason)
        hook_s = time.monotonic() - self._hook_began_s
        try:
            service.schedule_wake(unit, self._paths.charm, after_s, hook_s=hook_s)
        except host.ProgramFailed as error:
            raise Retry(f"no timer: {error}") from error

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def show_metrics(
        self,
        unit: str,
        port: int,
        backups: BackupSummary,
        user_ends_s: Mapping[str, int],
        dead_units: Sequence[str],
    ) -> None:
        figures: dict[str, int] = {}
        if port:
            end = KeyFiles(self._paths).read_first_end(dt.datetime.now(dt.timezone.utc))
            since_s = schedule.read_since(self._paths, unit)
            figures = charm_metrics.list_figures(end, backups, since_s)
            figures |= charm_metrics.list_user_figures(user_ends_s)
            figures |= charm_metrics.list_dead_figures(dead_units)
        charm_metrics.keep_page(self._paths, unit, port, figures)

    def pack_debug(self, path: Path, texts: Mapping[str, str]) -> None:
        name = self._machine.engine.service
        self.write_private(path, partial(debug_bundle.pack_bundle, self._paths, name, texts))
