"""``./run bench operations -k full_database``: what the charm's operations cost with a full database.

pytest runs this file and prints a row for each operation and size. It fails for a wrong result,
a lost write, a time limit that was hit, and a cost that grows faster than the data.
``MEASURE_RESTORE_MIB=1024`` chooses another size, and ``MEASURE_RESTORE_MIB=100,1024`` two to compare.
``MEASURE_UNITS=1`` measures snapshots, drills and restores on a single unit.
"""

import itertools
import math
import os
import random
import re
import statistics
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import jubilant
import pytest

from benchmarks.operations import Bench, find_model_folder, read_hooks
from benchmarks.unit_usage import Meter, Usage
from etcdwire.messages import RangeRequest
from etcdwire.release import VERSION
from kvclient import Client, KvClientError, prefix_end, transactions
from tests.integration.etcd.conftest import BUCKET, open_model
from tests.integration.etcd.programs import make_charm, read_running_version
from tests.integration.etcd.stories import WRITE_INTERVAL_S, leader_of, reaches
from tests.kit.bucket_server import BucketServer, find_own_address, serve_bucket
from tests.kit.waiting import wait_for
from tests.kit.writer import MIB, ContinuousWriter

KEYS_PER_MIB = 1_000_000 / 1536
SIZES_MIB = os.environ.get("MEASURE_RESTORE_MIB", "153.6,1536")
KEY_COUNTS = sorted(round(float(size) * KEYS_PER_MIB) for size in SIZES_MIB.split(","))
UNITS = int(os.environ.get("MEASURE_UNITS", "3"))
QUOTA_GIB = max(2, math.ceil(KEY_COUNTS[-1] / 500_000))
"""The default, unless the data would fill more than three quarters of it."""
DISK_GIB = 5 * QUOTA_GIB + 1
"""The manual's rule."""
VALUE_BYTES = (700, 1900)
"""With its share of the free space in a page, a key then takes 1.6 kB."""
PREFIX = b"fill/"
TXN_KEYS = 128
"""The most that a member accepts by default."""
FILLERS = 4
FILL_TRIES = 5
CHANGES = 100_000
"""In the bucket, after its snapshot."""
CHANGERS = 32
WAIT_S = 900.0 * QUOTA_GIB
"""With the default quota, the 30 minutes that the manual tells operators to wait for an action."""
NOISE = 1.2
"""A cost that is proportional to the data may seem to grow so much faster."""
PROVIDER = "s3-integrator"
BACKUP_ENDED = re.compile(r"snapshot (failed|[^,;]+ ago)")
TIME_LIMIT = re.compile(
    r"timed out|time limit|watchdog timeout|result 'timeout'|broke off|not ready within"
    r"|deadline exceeded|scheduled snapshot:|has failed:",
    re.IGNORECASE,
)
"""How the charm, the engine and systemd log that they gave up, even if a later try succeeds."""

Costs = dict[str, dict[int, Usage]]
"""By operation and number of keys."""


class FullCluster:
    """Filled units, and one writer for all operations."""

    def __init__(self, juju: jubilant.Juju, folder: Path, keys_count: int, costs: Costs) -> None:
        self.juju, self.keys_count, self._costs = juju, keys_count, costs
        juju.deploy(BUCKET, PROVIDER)
        juju.wait(jubilant.all_agents_idle, successes=1)
        self._meter = Meter(juju.status().model.name, find_model_folder(juju))
        self.bench = Bench(juju, folder, "raftkv", UNITS, quota_gib=QUOTA_GIB, disk_gib=DISK_GIB)
        self.tls = self.bench.keys.tls
        self.writer = ContinuousWriter(self.bench.endpoints(), self.tls, WRITE_INTERVAL_S)
        self.snapshot = ""
        self.saved_count = 0
        """The writes that were acknowledged before the snapshot began."""
        self._undone: set[int] = set()
        """The writes that restores have taken back."""

    def connect(self, endpoints: list[str] | None = None) -> Client:
        return Client(endpoints or self.bench.endpoints(), tls=self.tls, timeout_s=60)

    def fill(self) -> None:
        def write_share(share: int) -> None:
            with self.connect() as client:
                for first in range(share * TXN_KEYS, self.keys_count, FILLERS * TXN_KEYS):
                    write_keys(client, range(first, min(first + TXN_KEYS, self.keys_count)))

        with ThreadPoolExecutor(FILLERS) as threads:
            list(threads.map(write_share, range(FILLERS)))
        self.check_keys()
        with self.connect() as client:
            size_mib = client.status().db_size_in_use_bytes // MIB
        print(f"\n{self.keys_count:,} keys take {size_mib:,} MiB", flush=True)

    def change_keys(self, count: int) -> None:
        """Write keys again with the values that they have, each in a revision of its own."""

        def write_share(share: int) -> None:
            with self.connect() as client:
                for number in range(share, count, CHANGERS):
                    client.put(*make_pair(number % self.keys_count))

        with ThreadPoolExecutor(CHANGERS) as threads:
            list(threads.map(write_share, range(CHANGERS)))

    def restore(self, former_id: int, **params: str | int) -> None:
        """Restore until all units are healthy, and note the writes since ``saved_count`` as undone."""
        first = len(self.writer.acknowledged) - 1
        self.run("restore", **params)
        self.wait(lambda _: self.read_cluster_id() != former_id)
        # The old cluster's last write is the one before the longest pause.
        writes = list(self.writer.acknowledged)
        end = max(range(first + 1, len(writes)), key=lambda n: writes[n][0] - writes[n - 1][0])
        self._undone.update(number for _, number in writes[self.saved_count : end])

    def run(self, action: str, **params: str | int) -> jubilant.Task:
        return self.juju.run(leader_of(self.juju.status()), action, params, wait=WAIT_S)

    def wait(self, holds: Callable[[jubilant.Status], bool] = bool, members: int = UNITS) -> None:
        """Wait until all units are healthy and idle, and a condition holds."""

        def is_done(status: jubilant.Status) -> bool:
            units = status.apps["etcd"].units.values()
            return (
                len(units) == members
                and all(f"healthy with {members}" in u.workload_status.message for u in units)
                and jubilant.all_agents_idle(status, "etcd")
                and holds(status)
            )

        self.juju.wait(is_done, error=jubilant.any_error, timeout=WAIT_S, successes=1)

    def read_voters(self) -> dict[str, int]:
        with self.connect() as client:
            return {one.name: one.member_id for one in client.member_list() if not one.is_learner}

    def read_cluster_id(self) -> int:
        with self.connect() as client:
            return client.status().cluster_id

    def check_keys(self) -> None:
        """Each member has as many keys as were written, and the right values in a sample."""
        count = RangeRequest(PREFIX, prefix_end(PREFIX), count_only=True)
        for endpoint in self.bench.endpoints():
            with self.connect([endpoint]) as client:
                assert client.range(count).count == self.keys_count, endpoint
                for key, value in map(make_pair, random.sample(range(self.keys_count), 20)):
                    assert client.get(key) == value, endpoint

    def list_missing(self) -> set[int]:
        """Return the acknowledged writes that any member lacks."""
        return {n for url in self.bench.endpoints() for n in self.writer.lost([url], self.tls)}

    def list_limits_hit(self, since_s: float, former_log: str) -> list[str]:
        logs = [self.juju.cli("debug-log", "--replay", "--no-tail").removeprefix(former_log)]
        journal = f"sudo journalctl --quiet --no-pager --since=@{since_s:.0f}"
        logs += [self.juju.ssh(unit, journal) for unit in self.juju.status().apps["etcd"].units]
        lines = "\n".join(logs).splitlines()
        return [line for line in lines if TIME_LIMIT.search(line)]

    @contextmanager
    def measure(self, name: str) -> Iterator[None]:
        """Measure the block and print its row."""
        writer = self.writer
        writer.wait_acknowledged(5, timeout_s=60)
        log = self.juju.cli("debug-log", "--replay", "--no-tail")
        first, began_s, began_day_s = len(writer.acknowledged) - 1, time.monotonic(), time.time()
        with self._meter.watch() as usage:
            yield
        took_s = time.monotonic() - began_s
        writer.wait_acknowledged(5, timeout_s=60)
        pause_s, lost = writer.longest_pause_s(first), self.list_missing() - self._undone
        sizes = usage.memory_bytes, usage.data_bytes, usage.home_bytes
        cells = [name, f"{self.keys_count:,}", f"{took_s:.0f} s", f"{usage.cpu_s:.0f} s"]
        cells += [f"{size // MIB:,}" for size in sizes]
        cells += [f"{pause_s:.1f} s", str(len(lost)), f"{statistics.mean(usage.loads):.1f}"]
        print(f"\n| {' | '.join(cells)} |", flush=True)
        self._costs[name][self.keys_count] = usage
        assert not lost
        self.check_keys()
        assert read_hooks(self.juju, began_day_s).failures_count == 0
        limits = self.list_limits_hit(began_day_s, log)
        assert not limits, "\n".join(limits)


def read_message(status: jubilant.Status) -> str:
    return status.apps["etcd"].app_status.message


def make_pair(number: int) -> tuple[bytes, bytes]:
    """Return a key, out of order, and a value that compresses to about a quarter."""
    chance = random.Random(number)
    key = b"%s%04x/%08d" % (PREFIX, chance.getrandbits(16), number)
    return key, chance.randbytes(chance.randint(*VALUE_BYTES) // 4) * 4


def write_keys(client: Client, numbers: range) -> None:
    """Write keys once, although a member on a busy machine may leave a request unanswered."""
    pairs = list(map(make_pair, numbers))
    is_new = transactions.version(pairs[0][0]) == 0
    for tries_left in reversed(range(FILL_TRIES)):
        try:
            client.txn(when=[is_new], then=list(itertools.starmap(transactions.put, pairs)))
        except KvClientError:
            if not tries_left:
                raise
        else:
            return


@pytest.fixture(scope="module")
def costs() -> Costs:
    return defaultdict(dict)


@pytest.fixture(scope="module", params=KEY_COUNTS)
def cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, costs: Costs
) -> Iterator[FullCluster]:
    with open_model() as juju:
        cluster = FullCluster(juju, tmp_path_factory.mktemp("cluster"), request.param, costs)
        cluster.fill()
        cluster.writer.start()
        yield cluster
        cluster.writer.stop()


@pytest.fixture
def bucket(cluster: FullCluster, tmp_path: Path) -> Iterator[BucketServer]:
    """A bucket that the provider offers. Its relation ends with the test."""
    juju = cluster.juju
    address = find_own_address(juju.status().apps["etcd"].units["etcd/0"].public_address)
    with serve_bucket(address, tmp_path) as server:
        keys = {"access-key": server.access_key, "secret-key": server.secret_key}
        uri = juju.add_secret("bucket-keys", keys)
        juju.grant_secret(uri, PROVIDER)
        options = {"endpoint": server.url, "bucket": "backups", "s3-uri-style": "path"}
        juju.config(PROVIDER, {**options, "credentials": uri})
        yield server
        juju.remove_relation("etcd:s3-parameters", PROVIDER)
        cluster.wait(lambda status: "s3-parameters" not in status.apps["etcd"].relations)


def test_add_unit(cluster: FullCluster) -> None:
    try:
        with cluster.measure("add-unit"):
            cluster.juju.add_unit("etcd")
            cluster.wait(members=UNITS + 1)
        assert f"etcd{UNITS}" in cluster.read_voters()
    finally:
        cluster.juju.remove_unit(f"etcd/{UNITS}", destroy_storage=True)
        cluster.wait()


def test_refresh(cluster: FullCluster, tmp_path: Path) -> None:
    juju, version = cluster.juju, f"{VERSION}+sound"
    charm, voters = make_charm(tmp_path, "sound"), cluster.read_voters()

    def is_refreshed(status: jubilant.Status) -> bool:
        return all(read_running_version(juju, u) == version for u in status.apps["etcd"].units)

    assert not is_refreshed(juju.status())
    with cluster.measure("refresh"):
        juju.refresh("etcd", path=charm)
        cluster.wait(
            lambda status: status.apps["etcd"].version == version and is_refreshed(status)
        )
    assert cluster.read_voters() == voters


def test_snapshot(cluster: FullCluster) -> None:
    """The restore shows what the snapshot holds."""
    with cluster.measure("snapshot"):
        cluster.saved_count = len(cluster.writer.acknowledged)
        cluster.snapshot = cluster.run("snapshot").results["snapshot"]["path"]


@pytest.mark.usefixtures("bucket")
def test_drill(cluster: FullCluster) -> None:
    with cluster.measure("first backup"):
        cluster.juju.integrate("etcd:s3-parameters", PROVIDER)
        cluster.wait(lambda status: bool(BACKUP_ENDED.search(read_message(status))))
    assert "verified snapshot" in read_message(cluster.juju.status())
    with cluster.measure("drill"):
        results = cluster.run("restore-drill").results
    assert results["result"] == "passed"
    assert int(results["output"].split()[0]) > cluster.keys_count, "the writer's keys count too"


@pytest.mark.skipif(UNITS < 3, reason="a repair needs a quorum of other members")
def test_repair(cluster: FullCluster) -> None:
    """A value changes on a follower's disk. Only a check of all data finds that."""
    juju, before = cluster.juju, cluster.read_voters()
    status = juju.status()
    unit = max(set(status.apps["etcd"].units) - {cluster.bench.raft_leader(), leader_of(status)})
    name, store = unit.replace("/", ""), "/var/lib/etcd-charm/data/member/store/data.mdb"
    key = make_pair(cluster.keys_count // 2)[0].decode()
    found = juju.exec(f"LC_ALL=C grep -boaF {key} {store}", unit=unit, wait=WAIT_S).stdout
    offsets = [int(line.partition(":")[0]) + VALUE_BYTES[0] // 2 for line in found.split()]
    script = ["set -e", "systemctl stop raftkvd"]
    script += [f"printf XX | dd of={store} bs=1 seek={at} conv=notrunc" for at in offsets]
    script += ["systemctl start --no-block raftkvd"]
    with cluster.measure("repair"):
        juju.exec("; ".join(script), unit=unit, wait=WAIT_S)
        cluster.wait(lambda status: f"repaired {unit}" in read_message(status))
    after = cluster.read_voters()
    assert after.pop(name) != before.pop(name)
    assert after == before
    assert cluster.run("check-consistency").results["consistent"] == "true"


def test_restore(cluster: FullCluster) -> None:
    if not cluster.snapshot:
        test_snapshot(cluster)
    former_id = cluster.read_cluster_id()
    with cluster.connect() as client:
        client.put(b"mistake", b"after the snapshot")
    with cluster.measure("restore"):
        cluster.restore(former_id, path=cluster.snapshot)
    with cluster.connect() as client:
        assert client.get(b"mistake") is None
    assert len(cluster.read_voters()) == UNITS


@pytest.mark.usefixtures("bucket")
def test_recovery_from_bucket(cluster: FullCluster) -> None:
    """The latest state is a snapshot and an hour's changes. A lost cluster has no data to archive."""
    juju, former_id = cluster.juju, cluster.read_cluster_id()
    juju.integrate("etcd:s3-parameters", PROVIDER)
    cluster.wait(lambda status: "verified snapshot" in read_message(status))
    cluster.change_keys(CHANGES)
    cluster.saved_count = len(cluster.writer.acknowledged)
    with cluster.connect() as client:
        client.put(b"last", b"change")
        revision = client.status().revision
    leader = leader_of(juju.status())
    wait_for(lambda: reaches(juju, leader, revision), 300, "the bucket has the changes")
    with cluster.measure("recovery from a bucket"):
        cluster.restore(former_id, revision=revision, **{"skip-backup": True})
    with cluster.connect() as client:
        assert client.get(b"last") == b"change"


def test_costs_grow_no_faster_than_the_data(costs: Costs) -> None:
    """Wall time is left out: it depends on what else the host does."""
    if not any(len(usages) > 1 for usages in costs.values()):
        pytest.skip("this needs two sizes")
    excessive = [
        f"{name}: {cost} grows from {getattr(small, cost):.0f} to {getattr(large, cost):.0f}"
        for name, usages in costs.items()
        for (few, small), (many, large) in itertools.pairwise(usages.items())
        for cost in ("cpu_s", "memory_bytes", "data_bytes", "home_bytes")
        if getattr(large, cost) > getattr(small, cost) * many / few * NOISE
    ]
    assert excessive == []
