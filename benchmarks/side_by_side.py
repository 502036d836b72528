"""``./run bench``: raftkvd and etcd side by side, alternating, on this machine.

That is the newest etcd where Go builds it, else Debian's; version 2 has Debian's 3.4 beside it, the last to serve it.
Both run with the settings that the charm renders (heartbeat 100 ms, election 1000 ms, the same
quota and snapshot count, every write synced to disk). Only the cluster being measured is running:
the other is stopped with SIGSTOP, because idle members cost some percent of a core. Every load is
bounded in count or time and stays on loopback. Writes ``build/bench/side-by-side.md``.
"""

from __future__ import annotations

import argparse
import datetime as dt
import json
import os
import platform
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from benchmarks import deployed  # noqa: E402
from benchmarks.go_programs import build_program  # noqa: E402
from benchmarks.keyed_load import make_request  # noqa: E402 - after the path
from benchmarks.reports import REPORTS, save_report  # noqa: E402
from etcdwire import messages as m  # noqa: E402
from etcdwire import messages_auth as ma  # noqa: E402
from etcdwire.http import grpc  # noqa: E402
from etcdwire.protobuf import encode  # noqa: E402
from kvclient import Client, KvClientError  # noqa: E402
from raftkv.server.settings.workers_count import count_cores, read_workers_count  # noqa: E402
from tests.kit.authority import Authority  # noqa: E402
from tests.kit.servers import SOURCES, command_of  # noqa: E402

TICK = os.sysconf("SC_CLK_TCK")
KEY, VALUE = b"bench/k000001", b"v" * 256
FLAGS = ["--heartbeat-interval=100", "--election-timeout=1000", "--log-level=error"]
SECONDS = 2
BUSY = 0.8
"""Of a core: from here on it is what limits a leader."""
ONE_CLIENT_ROUNDS = 2
"""Times the others', and short ones: a disk's mood lasts minutes, and both sides are to have the same."""
ENGINES = {"etcd": "newest" if command_of("newest") else "etcd", "raftkv": "raftkv"}
"""What stands on which side."""
KEYED = ("put", "txn", "keyed-range")
"""Loads of v3 with random keys, by ``keyed_load``; the others repeat one body, by h2load."""
DEPLOYED = {
    "deployed put 64": "puts, 64 at a time",
    "deployed txn 64": "transactions, 64 at a time",
    "deployed get 64": "gets, 64 at a time",
    "deployed put 4": "puts, 4 at a time",
    "deployed get 4": "gets, 4 at a time",
}
"""The first table: etcd's Go client, and members as the charm deploys them."""
LOADS = [
    *DEPLOYED,
    *(
        f"v3 {kind} {shape}"
        for kind in ("put", "txn", "range")
        for shape in ("1x1", "8x8", "16x16")
    ),
    *(
        f"kubernetes {kind} {shape}"
        for kind in ("create", "event", "update", "delete")
        for shape in ("1x1", "8x8", "16x16")
    ),
    "kubernetes watch 2000x4",
    "kubernetes catch-up 200x4",
    "v3 keyed-range 8x8",
    "v3 serializable 8x8",
    "v3 range1000 4x1",
    *(f"v2 {kind} {count}" for kind in ("put", "get") for count in (1, 64, 256)),
    "v2 quorum 64",
    "watch 100x10",
    "watch 1000x10",
    "tls put 8x8",
    "tls put 16x16",
    "tls range 8x8",
    "tls range 16x16",
    "auth put 8x8",  # last: from here on every request needs a token
    "auth range 8x8",
]
ALONE = (
    *(f"v3 put {shape}" for shape in ("1x1", "8x8", "16x16")),
    "v3 range 8x8",
    "v2 put 1",
    "v2 put 64",
    "v2 put 256",
    "v2 get 64",
    "tls put 8x8",
)
"""What is measured with one member, unless loads are named: the rest says little more there."""
CEILINGS = ("v3 put 16x16", "v3 txn 16x16", "watch 1000x10", "tls put 16x16", "tls range 16x16")
"""Loads for which it is computed how much a leader could do on a machine of its own."""
CEILING_CORES = 8
BUDGET_US = {
    (3, "v3 put 8x8"): 50,
    (3, "v3 put 16x16"): 35,
    (1, "v3 put 16x16"): 19,
    (3, "v3 txn 8x8"): 100,
    (3, "v3 range 8x8"): 40,
    (1, "v3 range 8x8"): 40,
    (1, "v2 put 256"): 29,
    (3, "v2 get 64"): 15,
    (1, "v2 get 64"): 15,
    (3, "watch 100x10"): 3,
    (3, "watch 1000x10"): 3,
}
"""Processor time that the leader may take per request to be level with etcd: it has one core, while
etcd's uses both. A design's arithmetic, from before there was anything to measure."""
REQUESTS = {"1x1": 1000, "4x1": 1000, "8x8": 10000, "16x16": 20000}
USER = "root"
PASSWORD = "benchmark"


def used_s(pid: int) -> float:
    """Processor time of a process, and of its children that have ended."""
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return sum(map(int, fields[11:15])) / TICK


class Side:
    """One engine's cluster under test."""

    def __init__(
        self,
        engine: str,
        size: int,
        directory: Path,
        sources: str = SOURCES,
        flags: Sequence[str] = (),
        *,
        is_deployed: bool = False,
        python: str = sys.executable,
    ) -> None:
        self.authority = authority = Authority(directory, "servers")
        if is_deployed:
            flags = [*deployed.list_flags(authority), *flags]
        kind = deployed.DeployedCluster if is_deployed else deployed.TunedCluster
        certificate = authority.issue("server")
        self.cluster = kind(
            engine, directory, size, [*FLAGS, *flags], sources, certificate, python=python
        )
        self.cluster.__enter__()
        self.token = ""
        self.leader = self.find_leader()
        with Client([self.leader]) as client:
            for number in range(1000):
                client.put(b"many/%06d" % number, VALUE)
            self.credentials = deployed.add_user(client, authority) if is_deployed else ()
            if is_deployed:
                deployed.add_keys(client, VALUE)
                self.enable_auth()
        self.pids = [p.process.pid for p in self.cluster.members if p.process is not None]

    def find_leader(self) -> str:
        """The client URL of the member that leads."""
        for url in self.cluster.endpoints:
            with Client([url], timeout_s=5) as client:
                status = client.status()
                if status.leader_id == status.member_id:
                    return url
        raise KvClientError("no member leads")

    @property
    def secure_leader(self) -> str:
        """The leader's URL with TLS."""
        return next(x.secure_url for x in self.cluster.members if x.client_url == self.leader)

    @property
    def http_leader(self) -> str:
        """The leader's URL for metrics and the JSON gateway."""
        return next(x.http_url for x in self.cluster.members if x.client_url == self.leader)

    def enable_auth(self) -> None:
        """From now on every request needs the token of a user."""
        if self.token:
            return
        with Client([self.leader]) as client:
            client.user_add(USER, PASSWORD)
            client.role_add("root")
            client.user_grant_role(USER, "root")
            client.auth_enable()
            answer = client.call(
                b"/etcdserverpb.Auth/Authenticate",
                ma.AuthenticateRequest(USER, PASSWORD),
                ma.AuthenticateResponse,
            )
            self.token = answer.token

    def client(self, *endpoints: str) -> Client:
        """One that may do everything, at all members unless some are named."""
        user = {"username": USER, "password": PASSWORD} if self.token else {}
        return Client(endpoints or self.cluster.endpoints, timeout_s=5, **user)

    def signal(self, number: int) -> None:
        for pid in self.pids:
            os.kill(pid, number)

    def cpu_s(self) -> tuple[float, float, float]:
        """(of all members, of the leader's own process, of the leader's workers)."""
        times = [used_s(pid) for pid in self.pids]
        workers = [sum(map(used_s, member.workers())) for member in self.cluster.members]
        leader = self.cluster.endpoints.index(self.leader)
        return sum(times) + sum(workers), times[leader], workers[leader]

    def rss_mib(self) -> int:
        return sum(member.resident_bytes() >> 20 for member in self.cluster.members)

    def syncs(self) -> int:
        with urllib.request.urlopen(f"{self.http_leader}/metrics", timeout=5) as answer:
            text = answer.read().decode()
        found = re.search(r"^etcd_disk_wal_fsync_duration_seconds_count (\S+)", text, re.MULTILINE)
        return int(float(found.group(1))) if found else 0


def run_load(load: str, side: Side, work: Path) -> dict[str, Any]:
    """One measurement."""
    api, kind, *rest = load.split()
    address = side.leader.removeprefix("http://")
    if api == "deployed":
        command = deployed.make_command(kind, rest[0], side.cluster, side.credentials)
    elif api == "v3" and kind in KEYED:
        connections, streams = rest[0].split("x")
        command = [
            sys.executable, str(ROOT / "benchmarks" / "keyed_load.py"), address,
            kind.removeprefix("keyed-"), f"--connections={connections}", f"--streams={streams}",
            f"--requests={REQUESTS[rest[0]]}",
        ]  # fmt: skip
    elif api == "kubernetes":
        command = kubernetes_command(kind, rest[0], address)
    elif api in ("v3", "tls", "auth"):
        url = side.secure_leader if api == "tls" else side.leader
        return run_h2load(kind, rest[0], url, work, side.token)
    elif api == "watch":
        watchers, connections = kind.split("x")
        command = [
            sys.executable, str(ROOT / "benchmarks" / "watch_load.py"), address,
            f"--watchers={watchers}", f"--connections={connections}",
        ]  # fmt: skip
    else:
        script = str(ROOT / "benchmarks" / "put_v2.lua")
        command = [
            "wrk", "-t1", f"-c{rest[0]}", f"-d{SECONDS}s", "--latency", "-s", script, side.leader,
            "--", kind,
        ]  # fmt: skip
    environment = {**os.environ, "PYTHONPATH": f"{ROOT}:{ROOT / 'src'}"}
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=120, check=False, env=environment
    )
    for line in done.stdout.splitlines():
        if line.startswith("RESULT "):
            result: dict[str, Any] = json.loads(line[7:])
            return result
    raise RuntimeError(f"{load}: {done.stdout[-500:]}{done.stderr[-500:]}")


def kubernetes_command(kind: str, shape: str, address: str) -> list[str]:
    """What an API server writes and watches."""
    connections, streams = shape.split("x")
    script = "kubernetes_watch.py" if kind in ("watch", "catch-up") else "kubernetes_load.py"
    command = [sys.executable, str(ROOT / "benchmarks" / script), address]
    if kind == "catch-up":
        command += ["--behind", "--changes=10000"]
    if script == "kubernetes_watch.py":
        return [*command, f"--watchers={connections}", f"--streams={streams}"]
    return [*command, kind, f"--connections={connections}", f"--streams={streams}",
            f"--requests={REQUESTS[shape]}"]  # fmt: skip


def run_h2load(kind: str, shape: str, url: str, work: Path, token: str) -> dict[str, Any]:
    connections, streams = shape.split("x")
    if kind == "range1000":
        method, message = "Range", m.RangeRequest(b"many/", b"many0")
    else:
        method, message = make_request(kind, KEY, VALUE)
    body, log = work / "body", work / "log"
    body.write_bytes(grpc.frame(encode(message)))
    done = subprocess.run(
        [
            "h2load", "-t1", f"-c{connections}", f"-m{streams}", f"-n{REQUESTS[shape]}",
            f"--log-file={log}", "-d", str(body), "-H", "content-type: application/grpc",
            "-H", "te: trailers", *(["-H", f"token: {token}"] if token else []), f"{url}/etcdserverpb.KV/{method}",
        ],
        capture_output=True, text=True, timeout=300, check=True,
    )  # fmt: skip
    rows = [line.split("\t") for line in log.read_text().splitlines()]
    log.unlink()
    times = sorted(int(row[2]) for row in rows)
    match = re.search(r"([\d.]+) req/s", done.stdout)
    assert match is not None, done.stdout
    return {
        "n": len(times),
        "rps": float(match.group(1)),
        "p50_us": times[len(times) // 2],
        "p99_us": times[int(len(times) * 0.99)],
        "errors": sum(row[1] != "200" for row in rows),
    }


def measure(load: str, side: Side, work: Path) -> dict[str, Any]:
    cpu, syncs = side.cpu_s(), side.syncs()
    with side.client(side.leader) as client:
        before = client.status()
        result = run_load(load, side, work)
        after = client.status()
        assert after.raft_term == before.raft_term, "the leader changed under load"
        if load.split()[1] in ("put", "txn") and not load.startswith("v2"):
            assert after.revision - before.revision == result["n"], "a write for each answer"
    names = ("cpu_us", "leader_us", "workers_us")
    for name, before_s, after_s in zip(names, cpu, side.cpu_s(), strict=True):
        result[name] = (after_s - before_s) / result["n"] * 1e6
    writes = result.get("writes", result["n"])
    result["syncs"] = (side.syncs() - syncs) / writes
    result["rss"] = side.rss_mib()
    return result


def compare(size: int, loads: list[str], rounds: int) -> list[dict[str, Any]]:
    """All loads on clusters of one size, each with the etcd that serves them."""
    if ENGINES["etcd"] != "newest":
        unfair = [load for load in loads if load.startswith(("deployed", "tls"))]
        for load in unfair:
            print(f"skipped {load}: it needs Go, which builds the newest etcd and its client")
        loads = [load for load in loads if load not in unfair]
    of_v2 = [load for load in loads if load.startswith("v2")]
    of_charm = [load for load in loads if is_deployed(load)]
    if of_charm:
        build_program("deployed_load")  # before anything is measured
    others = [load for load in loads if load not in of_v2 + of_charm]
    groups = (ENGINES["etcd"], of_charm), (ENGINES["etcd"], others), ("etcd", of_v2)
    return [row for etcd, some in groups if some for row in compare_with(etcd, size, some, rounds)]


def is_deployed(load: str) -> bool:
    """Whether a load needs members as the charm sets them up."""
    return load.startswith("deployed")


def compare_with(reference: str, size: int, loads: list[str], rounds: int) -> list[dict[str, Any]]:
    """Loads, alternating between the two."""
    with tempfile.TemporaryDirectory(prefix="raftkv-bench-") as temporary:
        work = Path(temporary)
        sides: dict[str, Side] = {}
        try:
            has_ceilings = size > 1 and not set(loads).isdisjoint(CEILINGS)
            for name, engine, flags in (
                ("etcd", reference, ()),
                ("raftkv", "raftkv", ()),
                *((("workers", "raftkv", ("--workers=1",)),) if has_ceilings else ()),
            ):
                (work / name).mkdir()
                sides[name] = Side(
                    engine, size, work / name, flags=flags, is_deployed=is_deployed(loads[0])
                )
                sides[name].signal(signal.SIGSTOP)
            rows = [compare_one(load, size, sides, rounds, work) for load in loads]
        finally:
            for side in sides.values():
                side.signal(signal.SIGCONT)
                side.cluster.kill()
    return rows


def alternate(
    load: str, sides: dict[str, Side], rounds: int, work: Path
) -> dict[str, list[dict[str, Any]]]:
    """Measure both sides in turns, each first in every other round; only one of them runs."""
    found: dict[str, list[dict[str, Any]]] = {name: [] for name in sides}
    for number in range(rounds):
        order = list(sides.items())
        for name, side in order if number % 2 == 0 else reversed(order):
            side.signal(signal.SIGCONT)
            wait_settled(side)
            if load.startswith("auth"):
                side.enable_auth()
            found[name].append(measure(load, side, work))
            side.signal(signal.SIGSTOP)
    return found


def is_of_one_client(load: str) -> bool:
    """Whether one request is under way at a time: its figures are the disk's mood, and vary most."""
    return load.rsplit(maxsplit=1)[-1] in ("1", "1x1")


def compare_one(
    load: str, size: int, sides: dict[str, Side], rounds: int, work: Path
) -> dict[str, Any]:
    factor = ONE_CLIENT_ROUNDS if is_of_one_client(load) else 1
    used = sides if load in CEILINGS else {name: sides[name] for name in ENGINES}
    found = alternate(load, used, factor * rounds, work)
    row: dict[str, Any] = {"load": load, "members": size}
    if "workers" in found:
        lowest = {
            name: tuple(min(r[key] for r in results) for key in ("leader_us", "workers_us"))
            for name, results in found.items()
        }
        row["ceilings"] = compute_ceilings(lowest)
    for engine, results in found.items():
        for key in ("rps", "p50_us", "p99_us", "cpu_us", "leader_us", "syncs", "rss"):
            row[f"{engine}_{key}"] = statistics.median(r[key] for r in results)
        row[f"{engine}_errors"] = sum(r.get("errors", 0) for r in results)
    row["ratio"] = row["raftkv_rps"] / row["etcd_rps"]
    pairs = zip(found["raftkv"], found["etcd"], strict=True)
    row["ratios"] = [ours["rps"] / theirs["rps"] for ours, theirs in pairs]
    print(
        f"{size} member(s)  {load:16} etcd {row['etcd_rps']:9.0f}/s  raftkv "
        f"{row['raftkv_rps']:9.0f}/s  ratio {row['ratio']:5.2f}  p99 "
        f"{row['etcd_p99_us']:.0f} / {row['raftkv_p99_us']:.0f} us",
        flush=True,
    )
    return row


def compute_ceilings(lowest: dict[str, tuple[float, ...]]) -> tuple[float, float, float]:
    """Requests per second until a leader that has a machine for itself has no time left.

    Takes microseconds per request, of its own process and of its workers: what other programs cost
    is only ever added. Of etcd, of raftkvd in one process, and of raftkvd with its usual workers.
    """
    member_us, workers_us = lowest["workers"]
    workers = read_workers_count("auto", CEILING_CORES)
    return (
        CEILING_CORES * 1e6 / lowest["etcd"][0],
        1e6 / lowest["raftkv"][0],
        min(1e6 / member_us, workers * 1e6 / workers_us),
    )


def wait_settled(side: Side) -> None:
    """After SIGCONT: a leader stands, and it is known which member it is."""
    deadline = time.monotonic() + 20
    while True:
        with side.client() as client:
            try:
                client.put(b"bench/settled", b"")
                leader = client.status().leader_id
                urls = {x.member_id: x.client_urls[0] for x in client.member_list()}
                side.leader = urls[leader]
                break
            except Exception:
                if time.monotonic() > deadline:
                    raise
    time.sleep(0.3)  # let elections and catching up end: this is a benchmark, not a test


def version_of(engine: str) -> str:
    """Of an etcd."""
    command = [*(command_of(engine) or ()), "--version"]
    text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    return text.splitlines()[0].removeprefix("etcd Version: ")


def explain(row: dict[str, Any]) -> str:
    """Why etcd was faster, as far as the figures tell."""
    if is_of_one_client(row["load"]):
        return "one request at a time has nothing to share a turn, a sync or a round of reads with"
    busy = row["raftkv_leader_us"] * row["raftkv_rps"] / 1e6
    if busy > BUSY:
        return f"the leader keeps its one core busy ({busy:.0%}), while etcd uses both"
    return f"the leader waits: its core is busy for {busy:.0%} of the time"


def describe_run() -> str:
    """When, what, and on which machine."""
    model = re.search(r"model name\s*:\s*(.*)", Path("/proc/cpuinfo").read_text())
    processor = model.group(1) if model else "unknown"
    build = "compiled" if any(Path(SOURCES).glob("*.so")) else "interpreted"
    return (
        f"{dt.datetime.now(dt.timezone.utc):%Y-%m-%d}, etcd {version_of(ENGINES['etcd'])}, raftkvd {build} "
        f"on {platform.python_implementation()} {platform.python_version()}, "
        f"{os.cpu_count()} cores ({processor}) shared by all members and the "
        "load client, loopback, plain http but for deployed loads and those with TLS"
    )


def describe_deployment() -> str:
    """How both engines are set up for deployed loads."""
    workers = read_workers_count("auto", count_cores())
    return (
        "Clients and peers use mutual TLS, and the user comes from a certificate. etcd has a separate port for "
        "HTTP (`--listen-client-http-urls`), which is its faster configuration. raftkvd starts as many workers "
        f"as under the charm: {workers or 'none'} on this machine"
    )


def write_headline(rows: list[dict[str, Any]]) -> list[str]:
    """The first table and its method; nothing if its loads were not run."""
    lines = [
        f"| {DEPLOYED[row['load']]} | {row['etcd_rps']:,.0f} | {row['raftkv_rps']:,.0f} "
        f"| **{row['ratio']:.2f}** | {min(row['ratios']):.2f} to {max(row['ratios']):.2f} "
        f"| {row['etcd_cpu_us']:,.0f} / {row['raftkv_cpu_us']:,.0f} "
        f"| {row['etcd_p99_us'] / 1000:.1f} / {row['raftkv_p99_us'] / 1000:.1f} |"
        for row in rows
        if is_headline(row)
    ]
    method = (
        f"One Go `clientv3` knows all three members. It picks from {deployed.KEYS:,} keys at random, and gives "
        f"each request a deadline. A transaction compares, puts and gets one key. A round takes {deployed.SECONDS} s. "
        f"{describe_deployment()}. Pairs are etcd / raftkvd, and CPU time is that of all members together."
    )
    head = "| load | etcd /s | raftkvd /s | **ratio** | ratio by round | CPU µs per request | p99 ms |"
    return [head, "|---" * 7 + "|", *lines, "", method, ""] if lines else []


def is_headline(row: dict[str, Any]) -> bool:
    return row["members"] == 3 and row["load"] in DEPLOYED


HOW = f"""\
These load generators send only to the leader, and need less CPU time than a client library. They show what a server can
do at best. Expect the ratios of the Go client in an application.

`CxM` is connections x gRPC streams in a closed loop; v3 put, txn and keyed-range take random ones of 10,000 keys (a
client in Python), other v3, TLS and auth loads repeat one request (h2load); v2 (wrk, 1,000 random keys, beside the last
etcd that serves it, 3.4) counts connections; watch is watchers x connections, in events. Kubernetes' loads are what its
API server sends: transactions guarded by the object's revision, for objects of 1 KiB (an event has a lease), and
watches on 10 prefixes, watchers x streams, in events; catch-up: from before 10,000 changes. CPU is of all members
together, per request; syncs are the leader's log syncs per write. Pairs are etcd / raftkv, but for *leader*: what
raftkv's leader takes of it, and what it may take to be level with etcd on one core.

*Ceiling* is computed: how many requests a leader with {CEILING_CORES} cores of its own could serve until the busiest process has
no time left; of etcd / of raftkv in one process / of raftkv with the workers that it starts there. For etcd the time
per request is divided by all cores, as if it scaled perfectly.
"""
COLUMNS = (
    "members", "load", "etcd /s", "raftkv /s", "**ratio**", "ceiling /s", "p50 us", "p99 us", "CPU us", "leader us",
    "syncs", "RSS MiB", "errors",
)  # fmt: skip


def write_cells(row: dict[str, Any]) -> list[str]:
    """One load."""
    pairs = [
        f"{row[f'etcd_{key}']:.{digits}f} / {row[f'raftkv_{key}']:.{digits}f}"
        for key, digits in (("p50_us", 0), ("p99_us", 0), ("cpu_us", 0), ("syncs", 3), ("rss", 0))
    ]
    budget = BUDGET_US.get((row["members"], row["load"]))
    return [
        str(row["members"]),
        row["load"],
        f"{row['etcd_rps']:.0f}",
        f"{row['raftkv_rps']:.0f}",
        f"**{row['ratio']:.2f}**",
        " / ".join(f"{ceiling:.0f}" for ceiling in row.get("ceilings", ())),
        *pairs[:3],
        f"{row['raftkv_leader_us']:.0f}" + (f" of {budget}" if budget else ""),
        *pairs[3:],
        f"{row['etcd_errors']} / {row['raftkv_errors']}",
    ]


def conclude(rows: list[dict[str, Any]]) -> list[str]:
    """What stands below the table."""
    slower = [row for row in rows if round(row["ratio"], 2) < 1]
    lines = [f"- {r['members']} member(s), {r['load']}: {explain(r)}." for r in slower]
    more = [row["workers_cpu_us"] / row["raftkv_cpu_us"] for row in rows if "ceilings" in row]
    if more:
        average = statistics.geometric_mean(more)
        text = (
            f"With workers a request costs all members together {average:.2f} times the processor time that it "
            f"costs without ({min(more):.2f} to {max(more):.2f})."
        )
        lines += ["", text]
    return lines


def write_table(rows: list[dict[str, Any]], rounds: int) -> None:
    where = (
        f"{describe_run()}, values of 256 bytes. Medians of alternated rounds: {rounds}, and with one client "
        f"{ONE_CLIENT_ROUNDS * rounds} short ones."
    )
    others = [row for row in rows if not is_headline(row)]
    table = [COLUMNS, ("---",) * len(COLUMNS), *map(write_cells, others)]
    lines = [
        "# Side by side with etcd",
        "",
        *write_headline(rows),
        where,
        "",
        "## Synthetic loads",
        "",
        HOW,
    ]
    lines += [f"| {' | '.join(cells)} |" for cells in table]
    lines += ["", *conclude(others)]
    save_report(REPORTS / "side-by-side.md", "\n".join(lines) + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--members", default="3,1")
    parser.add_argument("--loads", help=f"of {', '.join(LOADS)}; separated by commas")
    parser.add_argument("--no-table", action="store_true")
    a = parser.parse_args()
    for program in ("etcd", "h2load", "wrk"):
        if shutil.which(program) is None:
            sys.exit(f"bench: {program} is not installed")
    rows = []
    for size in (int(text) for text in a.members.split(",")):
        usual = ALONE if size == 1 else LOADS
        rows += compare(size, a.loads.split(",") if a.loads else list(usual), a.rounds)
    if not a.no_table:
        write_table(rows, a.rounds)


if __name__ == "__main__":
    main()
