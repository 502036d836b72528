"""The file, CPU and memory metrics include a member's workers."""

import os
import signal
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

CLIENTS = 200


def read_stat(pid: int) -> tuple[float, int]:
    """Return the CPU seconds and the resident bytes."""
    stat = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    ticks, pages = int(stat[11]) + int(stat[12]), int(stat[21])
    return ticks / os.sysconf("SC_CLK_TCK"), pages * os.sysconf("SC_PAGE_SIZE")


def test_workers_are_counted(tmp_path):
    with Cluster("raftkv", tmp_path, flags=["--workers=2"]) as cluster, ExitStack() as clients:
        (member,) = cluster.members
        wait_for(lambda: len(member.workers()) == 2, 10, "both workers run")
        for _ in range(CLIENTS):
            client = HTTPConnection(member.client_url.removeprefix("http://"))
            clients.enter_context(closing(client)).request("GET", "/version")
            client.getresponse().read()
        own_files = len(list(Path(f"/proc/{member.process.pid}/fd").iterdir()))
        assert own_files < CLIENTS < member.read_metric("process_open_fds") - own_files
        limits = Path(f"/proc/{member.process.pid}/limits").read_text()
        limit = int(limits.partition("Max open files")[2].split()[0])
        assert member.read_metric("process_max_fds") == 2 * limit

        workers = member.workers()
        cpu_s, resident = zip(*map(read_stat, [member.process.pid, *workers]), strict=True)
        assert member.read_metric("process_resident_memory_bytes") > 0.9 * sum(resident)
        before_s = member.read_number("process_cpu_seconds_total")
        assert before_s >= round(sum(cpu_s), 2)

        os.kill(workers[0], signal.SIGKILL)
        wait_for(lambda: "a worker process ended" in member.log.read_text(), 10, "it is reaped")
        assert member.read_number("process_cpu_seconds_total") >= before_s
