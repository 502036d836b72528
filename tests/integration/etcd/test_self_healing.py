"""Damage, quota pressure and faults of Juju on machines, with both engines and without an operator."""

import json
import os
import re

import jubilant
import pytest

from kvclient import Client, RequestError
from tests.integration.etcd.conftest import BUNDLE, CONSUMER, ETCD, open_model
from tests.integration.etcd.programs import find_program
from tests.integration.etcd.stories import (
    WRITE_INTERVAL_S,
    Keys,
    is_healthy,
    leader_of,
    wait_healthy,
)
from tests.integration.etcd.sweep import Sweep
from tests.kit.waiting import wait_for
from tests.kit.writer import ContinuousWriter

pytestmark = [pytest.mark.integration, pytest.mark.weekly]

DATA = "/var/lib/etcd-charm/data"
SERVICES = {"raftkv": "raftkvd", "etcd": "etcd-member"}
STORES = {"raftkv": "member/store/data.mdb", "etcd": "member/snap/db"}
VALUE = "a value that only this key has"
CHANGE = """for file in {files}; do
    for offset in $(grep -boa 'only this key' "$file" | cut -d: -f1); do
        printf X | dd of="$file" bs=1 seek="$offset" conv=notrunc status=none
    done
done"""


class Cluster:
    def __init__(self, juju, engine, folder):
        self.juju, self.engine = juju, engine
        self.service, self.store = SERVICES[engine], STORES[engine]
        self.wait_healthy()
        self.keys = Keys(juju, folder)

    def wait_healthy(self):
        def is_settled(status):
            is_active = jubilant.all_active(status, "etcd")
            units = status.apps["etcd"].units.values()
            has_all = all("healthy with 3" in unit.workload_status.message for unit in units)
            return is_active and has_all and jubilant.all_agents_idle(status, "etcd")

        return self.juju.wait(is_settled, successes=2)

    def read_member(self, unit):
        other = "etcd/0" if unit != "etcd/0" else "etcd/1"
        rows = json.loads(self.juju.run(other, "members").results["members"])
        return {row["id"] for row in rows if row["name"] == unit.replace("/", "")}

    def tamper(self, unit, script):
        """Change the files of a stopped member, with no hook in between."""
        stop, start = (
            f"systemctl stop {self.service}",
            f"systemctl start --no-block {self.service}",
        )
        self.juju.exec(f"set -e; {stop}; cd {DATA}; {script}; {start}", unit=unit, wait=300)

    def wait_replaced(self, unit, former):
        self.juju.wait(lambda _: self.read_member(unit) - former, delay=5, successes=1)
        self.wait_healthy()
        assert self.juju.run(unit, "check-consistency").results["consistent"] == "true"


@pytest.fixture(scope="module", params=["raftkv", pytest.param("etcd", marks=pytest.mark.weekly)])
def cluster(request, tmp_path_factory):
    engine = request.param
    names = ("etcd", "etcdctl") if engine == "etcd" else ()
    resources = {name: str(find_program(name)) for name in names}
    with open_model() as juju:
        config = {"engine": engine, "quota": "64M"}
        juju.deploy(ETCD, "etcd", num_units=3, config=config, resources=resources)
        yield Cluster(juju, engine, tmp_path_factory.mktemp("credentials"))


@pytest.fixture
def writer(cluster):
    keys = cluster.keys
    writer = ContinuousWriter(keys.endpoints, keys.tls, WRITE_INTERVAL_S)
    writer.start()
    try:
        writer.wait_acknowledged(3, timeout_s=30)
        yield writer
    finally:
        writer.stop()
    for endpoint in keys.endpoints:
        assert writer.lost([endpoint], keys.tls) == []


@pytest.mark.long
def test_a_changed_value_is_repaired(cluster, writer):
    cluster.keys.put("watched", VALUE)
    former = cluster.read_member("etcd/1")
    cluster.tamper("etcd/1", CHANGE.format(files=cluster.store))
    if cluster.engine == "etcd":  # it has no checksums
        cluster.wait_healthy()
        with pytest.raises(jubilant.TaskError, match="Replacing etcd1"):
            cluster.juju.run("etcd/0", "check-consistency")
    cluster.wait_replaced("etcd/1", former)
    assert "repaired etcd/1" in cluster.juju.status().apps["etcd"].app_status.message


def test_a_damaged_log_is_repaired(cluster, writer):
    cluster.keys.put("watched", VALUE)
    writer.wait_acknowledged(3, timeout_s=30)
    former = cluster.read_member("etcd/2")
    cluster.tamper("etcd/2", CHANGE.format(files="member/wal/*.wal"))
    cluster.wait_replaced("etcd/2", former)


def test_a_truncated_store_is_repaired_and_the_earlier_copy_deleted(cluster, writer):
    former = cluster.read_member("etcd/1")
    cluster.tamper("etcd/1", f"truncate -s 10000 {cluster.store}")
    cluster.wait_replaced("etcd/1", former)
    copies = cluster.juju.exec(f"ls -d {DATA}/../aside-*", unit="etcd/1").stdout.split()
    assert len(copies) == 1


def test_an_emptied_member_rejoins_after_a_reboot(cluster, writer):
    juju, former = cluster.juju, cluster.read_member("etcd/0")
    juju.exec(f"rm -rf {DATA}/*; sync", unit="etcd/0")
    juju.cli("fault", "crash", "etcd/0")
    juju.cli("fault", "start", "etcd/0")
    cluster.wait_replaced("etcd/0", former)


def test_an_image_from_before_a_replacement_is_repaired(cluster, writer):
    former = cluster.read_member("etcd/2")
    cluster.tamper("etcd/2", "cp -a member /srv/image; rm -r member")
    cluster.wait_replaced("etcd/2", former)
    former = cluster.read_member("etcd/2")
    cluster.tamper("etcd/2", "rm -r member; mv /srv/image member")
    cluster.wait_replaced("etcd/2", former)


def test_lost_records_and_access_are_restored(cluster, tmp_path):
    status = cluster.juju.status()
    unit = leader_of(status)
    sweep = Sweep(cluster.juju, unit, tmp_path, max(set(status.apps["etcd"].units) - {unit}))
    chosen = r"empty .*(cluster-token|\.json|complete)$|disown .*/data$|auth|role root"
    for fault in sweep.list_faults():
        if re.search(chosen, fault.name):
            sweep.check(fault, restarts=False)
    sweep.resume()


def test_a_paused_juju_leader_takes_snapshots(cluster):
    juju, unit = cluster.juju, leader_of(cluster.wait_healthy())
    juju.run(unit, "pause")
    assert juju.run(unit, "snapshot").results["snapshot"]["path"]
    juju.config("etcd", {"snapshot-schedule": "minutely"})
    juju.wait(
        lambda _: "verified snapshot" in juju.run(unit, "status-detail").results["app"],
        delay=10,
        successes=1,
    )
    juju.config("etcd", {"snapshot-schedule": "never"})
    juju.run(unit, "resume")
    cluster.wait_healthy()


def test_a_cancelled_verification_leaves_nothing(cluster):
    juju, unit = cluster.juju, "etcd/0"
    path = juju.run(unit, "snapshot").results["snapshot"]["path"]
    member = "'[c]onfig-file /tmp/etcd-proof-'"
    juju.exec(f'systemd-run sh -c "until pkill -STOP -f {member}; do sleep 0.02; done"', unit=unit)
    juju.cli("run", "--background", unit, "verify-snapshot", f"path={path}")

    def look(command):
        return juju.ssh(f"root@{unit}", f"{command} 2>/dev/null; true").strip()

    wait_for(lambda: look(f"pgrep -r T -f {member}"), 60, "the temporary member is frozen")
    (operation,) = json.loads(juju.cli("operations", "--status=running", "--format=json")).values()
    juju.cli("cancel-task", *operation["tasks"])
    wait_for(lambda: not look(f"pgrep -f {member}"), 10, "the temporary member ends")
    folders = f"ls -d {DATA}/../.restore-* /tmp/etcd-proof-*"
    wait_for(lambda: not look(folders), 30, "its files are deleted")


def test_history_does_not_stop_writes(cluster):
    with Client(cluster.keys.endpoints, tls=cluster.keys.tls, timeout_s=30) as client:

        def put(number):
            try:
                return client.put(f"large/{number % 100}", os.urandom(50_000))
            except RequestError as error:
                if cluster.engine == "raftkv" or "space exceeded" not in error.message:
                    raise
                return 0

        for number in range(3000):
            wait_for(lambda number=number: put(number), 60, "the charm frees space")
    cluster.juju.wait(
        lambda status: "history is shorter" in status.apps["etcd"].app_status.message, successes=1
    )


def test_a_lone_member_is_salvaged_as_its_status_says(tmp_path):
    with open_model() as juju:
        juju.deploy(ETCD, "etcd")
        wait_healthy(juju, 1)
        keys = Keys(juju, tmp_path)
        keys.put("watched", VALUE)
        last = keys.put("watched", "current")
        with pytest.raises(jubilant.TaskError, match="only for the damaged data"):
            juju.run("etcd/0", "restore", {"salvage": True})
        change = CHANGE.format(files=f"{DATA}/{STORES['raftkv']}")
        juju.exec(
            f"systemctl stop raftkvd; {change}; systemctl start --no-block raftkvd", unit="etcd/0"
        )
        status = juju.wait(jubilant.all_blocked, successes=1)
        assert "run restore salvage=true" in status.apps["etcd"].app_status.message[:120]
        results = juju.run("etcd/0", "restore", {"salvage": True}).results
        assert f"the history before revision {last}" in results["salvage"]["dropped"]
        wait_healthy(juju, 1)
        assert keys.get("watched") == "current"
        assert keys.put("salvaged", "yes") > last


def test_a_member_that_serves_between_crashes_is_blocked_until_they_end():
    with open_model() as juju:
        juju.deploy(ETCD, "etcd")
        wait_healthy(juju, 1)
        kill = "while sleep 15; do systemctl kill -s KILL raftkvd; done"
        juju.exec(f"systemd-run --unit=crashes sh -c '{kill}'", unit="etcd/0")
        juju.wait(jubilant.all_blocked, delay=5, successes=1)
        assert "[crash-loop]" in juju.run("etcd/0", "status-detail").results["unit"]
        juju.exec("systemctl stop crashes", unit="etcd/0")
        assert "etcd/0 crashed repeatedly" in wait_healthy(juju, 1).apps["etcd"].app_status.message


def test_the_charm_survives_faults_of_juju():
    with open_model() as juju:
        juju.deploy(ETCD, "etcd")
        juju.deploy(CONSUMER, "app", resources={"raftkv": str(BUNDLE)})
        juju.integrate("etcd:db", "app:store")
        juju.wait(lambda status: jubilant.all_active(status) and jubilant.all_agents_idle(status))
        relation = juju.exec("relation-ids db", unit="etcd/0").stdout.strip().partition(":")[2]
        juju.cli("fault", "drop-relation", "etcd/0", f"--id={relation}")
        juju.exec("JUJU_DISPATCH_PATH=hooks/update-status ./dispatch", unit="etcd/0")
        assert "revoked" in juju.run("etcd/0", "list-certificates").results["output"]

        juju.cli("fault", "hang-exec", "etcd/0")
        juju.cli("fault", "break-goal-state", "etcd/0")
        assert juju.run("etcd/0", "health").results["healthy"] == "true"
        assert juju.run("etcd/0", "snapshot").results["snapshot"]["path"]
        juju.exec("JUJU_DISPATCH_PATH=hooks/update-status ./dispatch", unit="etcd/0")
        wakes = "systemctl list-units --plain --no-legend 'etcd-wake-*.service'"
        wait_for(lambda: juju.exec(wakes, unit="etcd/0").stdout, 60, "a wake hangs")
        juju.cli("fault", "heal", "etcd/0")
        juju.wait(lambda status: is_healthy(status, 1))
        wait_for(lambda: not juju.exec(wakes, unit="etcd/0").stdout, 400, "the hung wake ends")
