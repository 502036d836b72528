"""Testing an engine as a cluster of one, on loopback and a scratch directory."""

import json
import signal
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final

from etcd_charm.cluster.settings import Settings
from etcd_charm.workload import probes
from etcd_charm.workload.backups.restoring import find_ports, open_scratch_folder
from etcd_charm.workload.engines import service
from etcd_charm.workload.engines.interface import Engine
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths

START_S: Final = 60.0


def run_preflight(engine: Engine, paths: Paths, settings: Settings) -> str:
    """Return what is wrong with an engine; empty if nothing is.

    The member's trial shows only that the engine starts on its predecessor's data. Here it also has to
    start on its own, after a crash and after a clean stop, or the next reboot would find that out.
    """
    client_url, peer_url = (f"http://127.0.0.1:{port}" for port in find_ports(2))
    with open_scratch_folder(paths.var) as folder:
        config = {
            "name": "preflight",
            "data-dir": str(folder / "data"),
            "listen-client-urls": client_url,
            "advertise-client-urls": client_url,
            "listen-peer-urls": peer_url,
            "initial-advertise-peer-urls": peer_url,
            "initial-cluster": f"preflight={peer_url}",
            "log-level": "warn",
            **engine.list_options(replace(settings, audit_log="off")),
        }
        file = folder / "preflight.yml"
        file.write_text(json.dumps(config))
        for occasion, check, end in (
            ("", probes.exercise, signal.SIGKILL),
            ("after a crash, ", probes.read_back, signal.SIGTERM),
            ("after a restart, ", probes.read_back, signal.SIGKILL),
        ):
            if failure := _run_once(engine, file, client_url, check, end):
                return occasion + failure
    return ""


def _run_once(
    engine: Engine,
    config: Path,
    url: str,
    check: Callable[[str], probes.Fault | None],
    end: signal.Signals,
) -> str:
    command, log = [str(engine.program), "--config-file", str(config)], config.with_name("log")
    with host.run_beside(command, log, engine.environment, stop_signal=end) as is_alive:
        deadline_s = time.monotonic() + START_S
        while not probes.has_leader(url):
            if not is_alive():
                reason = service.find_reason(log.read_text(errors="replace"))
                return f"it does not start: {reason[: service.LAST_WORDS_CHARS]}"
            if time.monotonic() >= deadline_s:
                return f"it does not answer within {START_S:.0f} s"
            time.sleep(service.POLL_S)
        return str(check(url) or "")
