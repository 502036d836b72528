"""``./run bench faults``: a steady client's latency beside one fault or one heavy operation.

raftkvd and the newest etcd take turns, each round on three new members with TLS and users as deployed.
Needs Go. Writes ``build/bench/faults.md``.
"""

from __future__ import annotations

import argparse
import json
import math
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks import deployed  # noqa: E402
from benchmarks.causes import CauseMeter, Causes  # noqa: E402
from benchmarks.everyday import describe_load  # noqa: E402
from benchmarks.reports import REPORTS, save_report  # noqa: E402
from benchmarks.side_by_side import ENGINES, FLAGS, describe_run  # noqa: E402
from etcdwire import messages as m  # noqa: E402
from kvclient import Client, ClientTLS  # noqa: E402
from tests.kit.authority import Authority  # noqa: E402
from tests.kit.servers import Cluster  # noqa: E402
from tests.kit.slow_syncs import Disk  # noqa: E402
from tests.kit.waiting import wait_for  # noqa: E402

LEADER, FOLLOWER = 0, 2
VALUE = bytes(1024)
PER_TXN = 100
KEYS_PER_LEASE, KEYS_PER_CALLER = 5, 50
LEASES_PER_S = 400
"""Both engines grant more, so all leases exist before their common end."""
PATIENT_S = 300
Action = Callable[[], object]


class Round(NamedTuple):
    """A filled cluster. Each method prepares a fault, and returns what to do while the client runs."""

    cluster: Cluster
    root: Client
    """At the leader."""
    credentials: tuple[Path, ...]
    keys: int
    seconds: float
    disk: Disk | None

    def slow_disk(self, delay_s: float, period_s: float = 0) -> Action:
        assert self.disk is not None
        return partial(self.disk.slow_down, delay_s, period_s)

    def restart(self) -> Action:
        follower = self.cluster.members[FOLLOWER]
        follower.stop()
        fill(self.root, self.keys)

        def come_back() -> None:
            follower.start()
            self.cluster.wait_healthy()

        return come_back

    def compact(self) -> Action:
        fill(self.root, self.keys)
        return partial(self.root.compact, self.root.status().revision, physical=True)

    def expire(self) -> Action:
        count = self.keys // KEYS_PER_LEASE
        end_s = time.monotonic() + 5 + count / LEASES_PER_S

        def grant(number: int) -> None:
            lease = self.root.lease_grant(math.ceil(end_s - time.monotonic())).lease_id
            self.root.put(f"leased/{number}", "", lease=lease)

        with ThreadPoolExecutor(16) as pool:
            list(pool.map(grant, range(count)))
        if (left_s := end_s - 2 - time.monotonic()) < 0:
            sys.exit("bench: the leases took too long to grant: use an idle machine")
        time.sleep(left_s)
        leased = m.RangeRequest(b"leased/", b"leased0", count_only=True)
        return partial(wait_for, lambda: not self.root.range(leased).count, PATIENT_S, "expiry")

    def flood(self) -> Action:
        command = make_command(self, "put", self.keys // KEYS_PER_CALLER)
        return partial(subprocess.run, command, stdout=subprocess.DEVNULL, check=True)


class Fault(NamedTuple):
    """A row of the table."""

    text: str
    prepare: Callable[[Round], Action]
    slow_member: int | None = None


_SLOW = partial(Round.slow_disk, delay_s=0.1)
_STALLING = partial(Round.slow_disk, delay_s=0.3, period_s=2)
FAULTS = {
    "nothing": Fault("nothing", lambda _: lambda: None),
    "slow-leader": Fault("every sync of the leader takes 100 ms", _SLOW, LEADER),
    "slow-follower": Fault("every sync of a follower takes 100 ms", _SLOW, FOLLOWER),
    "stalling-leader": Fault("the leader's disk stalls for 300 ms every 2 s", _STALLING, LEADER),
    "stalling-follower": Fault(
        "a follower's disk stalls for 300 ms every 2 s", _STALLING, FOLLOWER
    ),
    "restart": Fault("a follower restarts, one write of every key behind", Round.restart),
    "snapshot": Fault("a snapshot is saved", lambda one: partial(one.root.snapshot, len)),
    "defragment": Fault("the leader is defragmented", lambda one: one.root.defragment),
    "compact": Fault("compaction", Round.compact),
    "leases": Fault("{leases:,} leases expire", Round.expire),
    "flood": Fault("another client has {callers:,} puts in flight", Round.flood),
    "delete": Fault(
        "one request deletes all keys",
        lambda one: partial(one.root.delete_prefix, deployed.PREFIX),
    ),
}


class Result(NamedTuple):
    """One round of one engine."""

    p99_ms: float
    failed: int
    elections: int
    causes: Causes


def make_command(one: Round, kind: str, callers: int = 1) -> list[str]:
    return deployed.make_command(
        kind, str(callers), one.cluster, one.credentials, one.keys, one.seconds
    )


def fill(client: Client, count: int) -> None:
    for first in range(0, count, PER_TXN):
        keys = (f"{deployed.PREFIX}{at:06}" for at in range(first, min(first + PER_TXN, count)))
        puts = [m.RequestOp(request_put=m.PutRequest(key.encode(), VALUE)) for key in keys]
        client.txn(m.TxnRequest(success=puts))


@contextmanager
def deploying(
    engine: str, folder: Path, fault: Fault, keys: int, seconds: float
) -> Iterator[Round]:
    authority = Authority(folder, "servers")
    flags = [*FLAGS, *deployed.list_flags(authority), f"--quota-backend-bytes={8 << 30}"]
    cluster = deployed.DeployedCluster(
        engine, folder, 3, flags, certificate=authority.issue("server")
    )
    cluster.make_members(["m0", "m1", "m2"])
    disk = None if fault.slow_member is None else Disk(cluster.members[fault.slow_member])
    leader = cluster.members[LEADER]
    tls = ClientTLS(*map(str, (authority.path, *authority.issue("root"))))
    try:
        cluster.start_members()
        cluster.lead(leader)
        with Client([leader.secure_url], tls=tls, timeout_s=PATIENT_S) as root:
            fill(root, keys)
            credentials = deployed.add_user(root, authority)
            root.user_add("root", "unused")
            root.role_add("root")
            root.user_grant_role("root", "root")
            root.auth_enable()
            yield Round(cluster, root, credentials, keys, seconds, disk)
    finally:
        cluster.kill()


def measure(engine: str, fault: Fault, keys: int, seconds: float) -> Result:
    with (
        tempfile.TemporaryDirectory(prefix="raftkv-bench-") as folder,
        deploying(engine, Path(folder), fault, keys, seconds) as one,
    ):
        command, pipe = make_command(one, "paced"), subprocess.PIPE
        act = fault.prepare(one)
        term, meter = one.root.status().raft_term, CauseMeter(one.cluster.members[LEADER])
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as client:
            if client.stdout is None or not client.stdout.readline():
                sys.exit("bench: the client did not start")
            act()
            found = json.loads(client.communicate()[0].removeprefix("RESULT "))
        causes, elections = meter.read(), one.root.status().raft_term - term
        return Result(found["p99_us"] / 1000, found["failed"], elections, causes)


def compare(fault: Fault, keys: int, seconds: float, rounds: int) -> str:
    found: dict[str, list[Result]] = {name: [] for name in ENGINES}
    for number in range(rounds):
        for name in sorted(found, reverse=number % 2 == 1):
            found[name].append(measure(ENGINES[name], fault, keys, seconds))
    cells = [fault.text.format(leases=keys // KEYS_PER_LEASE, callers=keys // KEYS_PER_CALLER)]
    for own in found.values():
        times = [one.p99_ms for one in own]
        spread = f" ({min(times):,.0f} to {max(times):,.0f})" if rounds > 1 else ""
        cells.append(f"{statistics.median(times):,.0f}{spread}")
    cells.append(" / ".join(str(sum(one.failed for one in own)) for own in found.values()))
    cells.append(" / ".join(str(sum(one.elections for one in own)) for own in found.values()))
    causes = zip(*(one.causes for one in found["raftkv"]), strict=True)
    cells += [f"{statistics.median(cause):,.0f}" for cause in causes]
    return f"| {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="for each engine (default: 3)")
    parser.add_argument(
        "--seconds", type=float, default=10, help="of each round, at least (default: 10)"
    )
    parser.add_argument(
        "--keys", type=int, default=100_000, help="also scales leases and flood (default: 100000)"
    )
    parser.add_argument("--faults", default=",".join(FAULTS), help=f"some of: {', '.join(FAULTS)}")
    parser.add_argument("--no-table", action="store_true", help="print only; write no file")
    a = parser.parse_args()
    if not set(a.faults.split(",")) <= FAULTS.keys():
        parser.error(f"--faults takes some of {', '.join(FAULTS)}, not {a.faults}")
    if a.keys < KEYS_PER_CALLER or a.rounds < 1:
        parser.error(f"give at least {KEYS_PER_CALLER} keys and one round")
    rows = [
        "| meanwhile | etcd, ms | raftkvd, ms | failed | elections | lag, ms | sync, ms | CPU, % |",
        "|---|---|---|---|---|---|---|---|",
    ]
    print(*rows, sep="\n")
    for name in a.faults.split(","):
        rows.append(compare(FAULTS[name], a.keys, a.seconds, a.rounds))
        print(rows[-1], flush=True)
    method = (
        f"{describe_run()}. Three members on one disk hold {a.keys:,} keys of 1 KiB, with TLS and users "
        "as deployed. One Go client knows all three, and sends 100 puts and 100 gets a second on a fixed "
        f"schedule. The table has the worse p99 of the two: the median and range of {a.rounds} alternated "
        f"rounds. A round takes {a.seconds:g} s, or until its operation ends. A failed request counts as "
        "5 s, and pairs are etcd / raftkvd. "
        "The last three columns explain raftkvd's figure: the longest lag of the leader's event loop, "
        f"an upper bound of its slowest log sync, and the use of all cores. {describe_load()}"
    )
    if not a.no_table:
        lines = ["# Latency under one fault", "", method, "", *rows, ""]
        save_report(REPORTS / "faults.md", "\n".join(lines))


if __name__ == "__main__":
    main()
