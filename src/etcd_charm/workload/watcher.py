"""The program of `etcd-watch.service`: sample the member, compare, and request a hook.

It needs only the charm's sources and the standard library, so it works with a broken engine.
"""

import hashlib
import json
import sys
import threading
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from etcd_charm.cluster.manual_work import find_withdrawal
from etcd_charm.cluster.usage import NEAR_QUOTA_PERCENT
from etcd_charm.cluster.watching import Sample, compare
from etcd_charm.workload import member_metrics
from etcd_charm.workload.machine import host, open_files
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.member_metrics import load_tls, read_gauge
from etcdwire.data_classes import frozen
from kvclient import Client, KvClientError

FAST_S: Final = 5
SLOW_S: Final = 20
TIMEOUT_S: Final = 10
TABLES: Final = Path("/proc/net")
ESTABLISHED: Final = "01"

Probe = Callable[[], Sample | None]


@frozen
class Watcher:
    """The probes of one unit. One that gets no answer raises or returns `None`."""

    paths: Paths
    unit: str
    service: str
    peer_ports: Collection[int]
    quota_bytes: int
    metrics_url: str
    etcd_url: str
    """Empty for raftkvd, which frees space and notices moved files by itself."""

    def sample_machine(self) -> Sample:
        """Look at the member's connections, service, files and disk."""
        unit, due_s = host.read_properties(self.service, "StatusErrno", "StatusText", "MainPID"), 0
        with suppress(OSError, ValueError):
            due_s = int(self.paths.server_due.read_text())
        data, pid = self.paths.data, unit.get("MainPID", "0")
        has_lost_files = bool(self.etcd_url) and open_files.are_displaced(pid, data)
        ports = tuple(f":{port:04X} {ESTABLISHED} " for port in self.peer_ports)
        rows = (row for table in TABLES.glob("tcp*") for row in table.read_text().splitlines())
        remotes = (row.split()[2] for row in rows for port in ports if port in row)
        return Sample(
            peers=frozenset(remote.partition(":")[0] for remote in remotes),
            status_text=unit.get("StatusText", ""),
            withdrawal=find_withdrawal(unit.get("StatusErrno", ""), unit.get("StatusText", "")),
            certificate_due_s=due_s if due_s <= time.time() else 0,
            problems=(has_lost_files, replace(host.read_disk(data), is_read_only=False).is_bad),
        )

    def sample_health(self) -> Sample | None:
        """Ask for alarms. For /health etcd 3.4 logs a v2 request, on which 3.6 panics."""
        tls = load_tls(self.paths)
        if not self.etcd_url:
            page = member_metrics.fetch(self.metrics_url, tls, "/health", TIMEOUT_S)
            return Sample(problems=(json.loads(page)["health"] != "true",)) if page else None
        with Client([self.etcd_url], tls=tls, timeout_s=TIMEOUT_S) as client:
            status = client.status()
        percent = status.db_size_in_use_bytes * 100 // self.quota_bytes
        return Sample(fill_percent=percent, problems=(bool(status.errors),))

    def sample_metrics(self) -> Sample | None:
        """Read the member's errors, its use of the quota, and its auth revision."""
        page = member_metrics.fetch(self.metrics_url, load_tls(self.paths), timeout_s=TIMEOUT_S)
        if not page:
            return None
        percent = read_gauge(page, "raftkv_live_data_bytes") * 100 // self.quota_bytes
        is_history_short = bool(read_gauge(page, "raftkv_history_shortened"))
        return Sample(
            internal_errors=member_metrics.count_internal_errors(page),
            auth_revision=read_gauge(page, "etcd_debugging_auth_revision"),
            problems=(percent >= NEAR_QUOTA_PERCENT, is_history_short),
        )

    def check_options(self) -> None:
        """Notice the resets that Juju 4.0 does not announce. See `Host.watch_options`."""
        if (seen := self.paths.options_seen).is_file():
            words = ["/usr/bin/juju-exec", "-u", self.unit, "config-get --format=json"]
            options = host.run_program(words, timeout_s=60)
            digest = hashlib.sha256(options.encode()).hexdigest()
            if options and digest != seen.read_text():
                self._request_hook()
                seen.write_text(digest)

    def check(self, probe: Probe, last: Sample) -> Sample:
        """Run a probe once. A failure keeps the last sample, so the next round tries again."""
        with suppress(OSError, ValueError, KvClientError, host.ProgramFailed):
            if sample := probe():
                needs_hook, sample = compare(last, sample)
                if needs_hook:
                    self._request_hook()
                return sample
        return last

    def _request_hook(self) -> None:
        host.run_program([str(self.paths.wake)], environment={"SERVICE_RESULT": "success"})

    def _poll(self, probe: Probe, period_s: int) -> None:
        last = Sample()
        while True:
            time.sleep(period_s)
            last = self.check(probe, last)

    def run(self) -> None:
        """Give each probe a thread, because any may hang. If one dies, exit for a restart."""
        polls = (
            (self.sample_machine, FAST_S),
            (self.sample_health, FAST_S if self.etcd_url else SLOW_S),
            (self.sample_metrics, SLOW_S),
            (self.check_options, SLOW_S),
        )
        threads = [threading.Thread(target=self._poll, args=poll, daemon=True) for poll in polls]
        for thread in threads:
            thread.start()
        while all(thread.is_alive() for thread in threads):
            time.sleep(SLOW_S)


if __name__ == "__main__":
    Watcher(Paths(Path(sys.argv[1])), **json.loads(sys.argv[2])).run()
