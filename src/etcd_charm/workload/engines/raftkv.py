"""The engine `raftkv`: from the attached bundle, else from the wheels in the charm."""

import json
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Final

from etcd_charm.cluster.identity import Identity
from etcd_charm.cluster.members.versions import parse_version
from etcd_charm.cluster.operations.rebuild.state import LogPosition
from etcd_charm.cluster.settings import Settings
from etcd_charm.workload.backups.snapshots import read_revision
from etcd_charm.workload.backups.time_limits import extend_limit
from etcd_charm.workload.engines import compiled, install, log_heads
from etcd_charm.workload.engines.builds import COMPLETE_MARK, CURRENT, Builds, read_version
from etcd_charm.workload.engines.interface import Engine, RestoreOrder, Supplies
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.preflight import run_preflight

AUDIT_LOG_MB: Final = 500

RESTORE_TIMEOUT_S = 1800.0
"""Rewriting a database of the largest quota on a slow disk."""


class RaftkvEngine(Engine):
    """What is particular to raftkv. See `engine.Engine`."""

    name = "raftkv"
    service = "raftkvd"
    description = "raftkvd, an etcd-compatible key/value store"
    rereads_authorities = True
    feeds_watchdog = True
    keeps_v2_in_snapshot = True

    def __init__(self, paths: Paths, link: str = CURRENT) -> None:
        self._paths = paths
        self._link = paths.engines / link

    @property
    def builds(self) -> Builds:
        return Builds(self._paths.engines)

    def as_staged(self) -> "RaftkvEngine":
        return RaftkvEngine(self._paths, self.builds.staged.name)

    def install(self, supplies: Supplies) -> str:
        bundle = supplies.files.get("raftkv")
        if not supplies.allows_compiled:
            return install.install_engine(self._paths, bundle)
        fastest = partial(compiled.install_fastest, test=self._test_build)
        return install.install_engine(self._paths, bundle, fastest)

    def _test_build(self, build: Path) -> str:
        return run_preflight(RaftkvEngine(self._paths, build.name), self._paths, Settings())

    def identify(self) -> str:
        return str(self._link.resolve())

    @property
    def mark(self) -> Path:
        return self._link / COMPLETE_MARK

    @property
    def program(self) -> Path:
        return self._link / "bin/raftkvd"

    @property
    def environment(self) -> Mapping[str, str]:
        return {}

    def list_options(self, settings: Settings) -> Mapping[str, object]:
        """Return the options that this engine needs beyond those of both.

        Its v2 asks for a user with all keys while auth is on, so v2 is always there.
        """
        options: dict[str, object] = {"enable-v2": True}
        if not settings.early_compaction:  # engines before 0.3.0 do not know the key
            options["early-compaction"] = False
        if parse_version(read_version(self._link) or "0.0") >= (0, 5):
            options["peer-urls-file"] = str(self._paths.peer_urls)
        if settings.audit_log != "off":
            options["audit-log"] = str(self._paths.audit_log)
            options["audit-log-reads"] = settings.audit_log == "all"
            options["audit-log-maxsize"] = AUDIT_LOG_MB  # logrotate looks once a day only
        return options

    def list_client_options(self, revoked: Path) -> tuple[Mapping[str, object], dict[str, str]]:
        return {}, {"crl-file": str(revoked)}

    def restore(self, order: RestoreOrder) -> None:
        """Make a data directory from a database.

        Raises:
            host.ProgramFailed: with the tool's last line.
        """
        tool = self._link / "bin/raftkvctl"
        arguments = order.list_arguments(read_revision(tool, order.database))
        host.run_program(
            [str(tool), "snapshot", "restore", *arguments],
            timeout_s=extend_limit(RESTORE_TIMEOUT_S, order.database),
        )

    def read_identity(self, data: Path) -> Identity | None:
        return next(filter(None, map(log_heads.decode_raftkv, log_heads.read_all(data))), None)

    def read_position(self, data: Path) -> LogPosition:
        tool = str(self._link / "bin/raftkvctl")
        found = json.loads(host.run_program([tool, "inspect", str(data)]))
        return LogPosition(int(found["lastTerm"]), int(found["lastIndex"]))

    def keep_whole_log(self, data: Path) -> None:
        """Do nothing: raftkvd cuts nothing off."""
