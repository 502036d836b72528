"""Testing an engine as a cluster of one, on loopback and a scratch directory."""

import signal
import time
from collections.abc import Callable
from typing import Final

from etcd_charm.cluster.settings import Settings
from etcd_charm.workload import probes, temporary_member
from etcd_charm.workload.backups.restoring import open_scratch_folder
from etcd_charm.workload.engines import service
from etcd_charm.workload.engines.interface import Engine
from etcd_charm.workload.machine.paths import Paths
from kvclient import ClientTLS

START_S: Final = 60.0


def run_preflight(engine: Engine, paths: Paths, settings: Settings) -> str:
    """Return what is wrong with an engine; empty if nothing is.

    The member's trial shows only that the engine starts on its predecessor's data. Here it also has to
    start on its own, after a crash and after a clean stop, or the next reboot would find that out.
    """
    with open_scratch_folder(paths.var) as folder:
        member = temporary_member.configure(engine, settings, folder, folder / "data", "preflight")
        for occasion, check, end in (
            ("", probes.exercise, signal.SIGKILL),
            ("after a crash, ", probes.read_back, signal.SIGTERM),
            ("after a restart, ", probes.read_back, signal.SIGKILL),
        ):
            if failure := _run_once(member, check, end):
                return occasion + failure
    return ""


def _run_once(
    member: temporary_member.TemporaryMember,
    check: Callable[[str, ClientTLS], probes.Fault | None],
    end: signal.Signals,
) -> str:
    with member.run(end) as is_alive:
        deadline_s = time.monotonic() + START_S
        while not probes.has_leader(member.url, member.tls):
            if not is_alive():
                return f"it does not start: {member.read_last_words()[: service.LAST_WORDS_CHARS]}"
            if time.monotonic() >= deadline_s:
                return f"it does not answer within {START_S:.0f} s"
            time.sleep(service.POLL_S)
        return str(check(member.url, member.tls) or "")
