"""One cluster's life: founded, secured, grown, asked, changed, struck, shrunk, and gone.

One story on one model. From the second member on a client writes without pause, and at no time is
anything missing that was acknowledged. Debian's client is asked on the way, from outside of the units.
"""

import hashlib
import json
import os
import shutil
import socket
import subprocess
import tarfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import jubilant
import pytest

from etcd_charm.workload.engines.config_files import bracket
from kvclient import Client, KvClientError
from tests.integration.etcd.conftest import EASYRSA, ETCD
from tests.integration.etcd.stories import Curl, is_healthy, leader_of, message_of, wait_healthy
from tests.kit.waiting import wait_for
from tests.kit.writer import ContinuousWriter

pytestmark = [pytest.mark.integration, pytest.mark.weekly, pytest.mark.story]

WRITE_INTERVAL_S = 0.05
"""Often enough to see every pause, and the machine is left to the hooks."""
FAILOVER_S = 3.0
LEASE_S = 5
MOVED_PORT = 3379
"""Of clients, once the options have been changed."""


def is_open(address: str, port: int) -> bool:
    try:
        with socket.create_connection((address, port), timeout=1):
            return True
    except OSError:
        return False


def _count_pause(writer: ContinuousWriter, what: str, action: Callable[[], object]) -> float:
    """Do something under writes; return and print their longest pause."""
    before, failures = len(writer.acknowledged), writer.failures_count
    action()
    writer.wait_acknowledged(20, timeout_s=FAILOVER_S)
    pause_s = writer.longest_pause_s(max(0, before - 1))
    count = len(writer.acknowledged) - before
    failed = writer.failures_count - failures
    print(f"{what}: longest pause {pause_s:.2f} s, {count} writes, {failed} failed")
    return pause_s


def has_leader(status: jubilant.Status) -> bool:
    return any(unit.leader for unit in status.apps["etcd"].units.values())


class Story:
    """The model, the writer, and what is asked of both again and again."""

    def __init__(self, juju: jubilant.Juju, directory: Path) -> None:
        self.juju = juju
        self.curl = Curl(juju, directory)
        self.tls = self.curl.tls
        self.writer = ContinuousWriter(self.endpoints(), self.tls, WRITE_INTERVAL_S)

    def units(self) -> list[str]:
        return sorted(self.juju.status().apps["etcd"].units)

    def endpoints(self, *units: str) -> list[str]:
        """Where these units serve clients, or all."""
        present = self.juju.status().apps["etcd"].units
        port = self.curl.port
        return [
            f"https://{bracket(present[u].public_address)}:{port}"
            for u in units or sorted(present)
        ]

    def wait(self, members: int, gone: tuple[str, ...] = ()) -> jubilant.Status:
        """Wait for healthy members, and for units to be gone; none may fail on the way."""

        def is_done(status: jubilant.Status) -> bool:
            units = status.apps["etcd"].units
            return is_healthy(status, members) and not set(gone) & set(units)

        return self.juju.wait(is_done, error=jubilant.any_error, successes=1)

    def grow(self, members: int) -> None:
        missing = members - len(self.units())
        self.juju.add_unit("etcd", num_units=missing)
        self.wait(members)
        self.writer.use_endpoints(self.endpoints())

    def shrink(self, *leaving: str) -> None:
        """Remove units; clients have been told before, as a related application would be."""
        units = self.units()
        self.writer.use_endpoints(self.endpoints(*(unit for unit in units if unit not in leaving)))
        self.juju.remove_unit(*leaving)
        self.wait(len(units) - len(leaving), gone=leaving)

    def find_raft_leader(self, via: str = "") -> str:
        """The unit that leads Raft; its member is called like it, without the slash."""
        with self.client(via) as client:
            leader = client.status().leader_id
            name = next(m.name for m in client.member_list() if m.member_id == leader)
        return f"etcd/{name.removeprefix('etcd')}"

    def client(self, unit: str = "") -> Client:
        endpoints = self.endpoints(unit) if unit else self.endpoints()
        return Client(endpoints, tls=self.tls, timeout_s=20.0)

    def move_raft_leader(self, unit: str) -> None:
        """Hand Raft leadership to a unit."""
        present = self.find_raft_leader()
        if present == unit:
            return
        self.juju.run(unit, "transfer-leadership", {"to": unit})
        wait_for(lambda: self.find_raft_leader() == unit, 10, f"{unit} leads Raft")

    def assert_nothing_lost(self, members: int) -> None:
        """Neither what the writer wrote, on any member, nor version 2's greeting."""
        curl = self.curl
        greetings = [curl.get(address, "greeting") for address in curl.addresses()]
        assert greetings == ["hello"] * members
        with self.client() as client:
            found = client.member_list()
        assert len(found) == members
        assert not any(member.is_learner for member in found)
        assert all(member.name for member in found)
        for endpoint in self.endpoints():
            assert self.writer.lost([endpoint], self.tls) == [], endpoint


@pytest.fixture(scope="module")
def story(juju, tmp_path_factory) -> Iterator[Story]:
    """Begins when the cluster has its authority: the writer's credentials hold to the end."""
    story = Story(juju, tmp_path_factory.mktemp("credentials"))
    story.curl.put("greeting", "hello")
    story.writer.start()
    yield story
    story.writer.stop()
    print(juju.cli("hook-times"))


def _run_etcdctl(*arguments: str, api: int) -> str:
    environment = {**os.environ, "ETCDCTL_API": str(api)}
    done = subprocess.run(
        ["etcdctl", *arguments], check=False, capture_output=True, text=True, env=environment
    )
    assert done.returncode == 0, done
    return done.stdout


def test_a_single_unit_is_founded_with_tls_before_any_authority_is_related(juju):
    juju.model_config({"localjuju-lease-seconds": LEASE_S})
    juju.deploy(ETCD, "etcd")
    status = wait_healthy(juju, 1)
    unit = status.apps["etcd"].units["etcd/0"]
    assert message_of(unit.workload_status) == "(leader) cluster is healthy with 1 member"
    assert status.apps["etcd"].version
    assert set(unit.open_ports) <= {"2379-2380/tcp", "2379/tcp", "2380/tcp"}
    plain = subprocess.run(
        ["curl", "-sS", "--max-time", "5", f"http://{bracket(unit.public_address)}:2379/version"],
        check=False,
        capture_output=True,
    )
    assert plain.returncode != 0, "plain http is never served"


def test_a_related_authority_signs_the_servers_of_a_running_cluster(juju):
    juju.deploy(EASYRSA, "easyrsa")
    juju.integrate("etcd:certificates", "easyrsa:client")

    def is_signed(_status: jubilant.Status) -> bool:
        done = juju.exec("openssl x509 -noout -issuer -in /etc/etcd/tls/server.crt", unit="etcd/0")
        return "easyrsa" in done.stdout

    juju.wait(is_signed)
    wait_healthy(juju, 1)


@pytest.mark.parametrize("members", [3, 5])
def test_units_are_added(story, members):
    _count_pause(story.writer, f"to {members} units", lambda: story.grow(members))
    story.assert_nothing_lost(members)
    assert "<title>raftkv</title>" in story.curl.page("/dashboard"), (
        "the packed engine is complete"
    )


def test_the_distribution_s_client_asks(story):
    if shutil.which("etcdctl") is None:
        pytest.skip("no etcdctl on this machine: Debian has it in etcd-client")
    count = len(story.endpoints())
    endpoints = ",".join(story.endpoints())
    ca, certificate, key = story.curl.files
    v2 = ("--endpoints", endpoints, "--ca-file", ca, "--cert-file", certificate, "--key-file", key)
    v3 = ("--endpoints", endpoints, "--cacert", ca, "--cert", certificate, "--key", key)
    assert _run_etcdctl(*v2, "set", "/config/database", "one", api=2).strip() == "one"
    assert _run_etcdctl(*v2, "get", "--quorum", "/config/database", api=2).strip() == "one"
    assert _run_etcdctl(*v2, "cluster-health", api=2).strip().endswith("cluster is healthy")
    assert _run_etcdctl(*v2, "member", "list", api=2).count("isLeader=") == count
    assert _run_etcdctl(*v3, "put", "feature", "on", api=3).strip() == "OK"
    assert _run_etcdctl(*v3, "get", "feature", api=3).split() == ["feature", "on"]
    assert _run_etcdctl(*v3, "endpoint", "health", api=3) is not None
    assert _run_etcdctl(*v3, "member", "list", api=3).count("started") == count
    statuses = _run_etcdctl(*v3, "endpoint", "status", "-w", "json", api=3)
    assert statuses.count('"Endpoint"') == count


def test_a_caller_without_a_certificate_is_turned_away(juju):
    address = juju.status().apps["etcd"].units["etcd/0"].public_address
    done = subprocess.run(
        ["curl", "-sSk", "--max-time", "5", f"https://{bracket(address)}:2379/v2/keys"],
        check=False,
        capture_output=True,
    )
    assert done.returncode != 0


def test_credentials_are_private_on_the_unit(juju):
    unit = leader_of(juju.status())
    juju.run(unit, "package-client-credentials")
    path = "/home/ubuntu/etcd_client_credentials.tar.gz"
    done = juju.exec(f"stat -c '%a %U' {path}", unit=unit)
    assert done.stdout.strip() == "600 ubuntu"


def test_health_names_every_member(juju, story):
    count = len(story.units())
    task = juju.run("etcd/0", "health")
    assert task.results["output"].count("is healthy: https://") == count
    assert task.results["output"].endswith(f"cluster is healthy with {count} members")


def test_a_snapshot_has_the_checksum_that_the_action_says(juju, tmp_path):
    results = juju.run("etcd/0", "snapshot").results
    path = results["snapshot"]["path"]
    assert results["copy"]["cmd"] == f"juju scp etcd/0:{path.removeprefix('/home/ubuntu/')} ."
    copy = tmp_path / "snapshot.tar.gz"
    juju.scp(f"etcd/0:{path}", copy)
    assert hashlib.sha256(copy.read_bytes()).hexdigest() == results["snapshot"]["sha256"]
    with tarfile.open(copy) as archive:
        assert archive.getnames() == ["snapshot.db"]


def test_options_roll_through_the_members_one_at_a_time(juju, story):
    units = story.units()
    options = {"heartbeat_interval": 150, "port": MOVED_PORT, "audit-log": "changes"}
    juju.config("etcd", options)

    def is_rolled_out(status: jubilant.Status) -> bool:
        addresses = [unit.public_address for unit in status.apps["etcd"].units.values()]
        if not all(is_open(address, MOVED_PORT) for address in addresses):
            return False  # an action at each look would hold up the hooks that it waits for
        rows = json.loads(juju.run("etcd/0", "members").results["members"])
        return is_healthy(status, len(units)) and all(
            row["client-urls"].endswith(f":{MOVED_PORT}") for row in rows
        )

    juju.wait(is_rolled_out, successes=1)
    for unit in units:
        settings = juju.exec("cat /etc/etcd/etcd.conf.yml", unit=unit).stdout
        assert "heartbeat-interval: 150" in settings
    story.curl.port = MOVED_PORT
    story.writer.use_endpoints(story.endpoints())
    story.writer.wait_acknowledged(20, timeout_s=FAILOVER_S)
    logs = [juju.exec("cat /var/log/etcd/audit.log", unit=unit).stdout for unit in units]
    puts = [line for log in logs for line in map(json.loads, log.splitlines()) if "key" in line]
    assert any(line["result"] == "ok" for line in puts)
    assert all(line["user"] for line in puts)
    story.assert_nothing_lost(len(units))


def test_no_secret_is_readable_by_others(juju):
    done = juju.exec(
        "find /etc/etcd /var/lib/etcd-charm -perm /o+r -name '*.key' -o -perm /o+r -name '*.json'",
        unit="etcd/0",
    )
    assert done.stdout.strip() == ""
    show = json.loads(juju.cli("show-unit", "etcd/0", "--format", "json"))
    peers = [r for r in show["etcd/0"]["relation-info"] if r["endpoint"] == "cluster"]
    assert peers
    assert "PRIVATE KEY" not in json.dumps(peers)


def test_the_machine_of_the_raft_leader_dies_and_comes_back(story):
    juju, writer = story.juju, story.writer
    unit = story.find_raft_leader()
    others = [name for name in story.units() if name != unit]
    count = len(others) + 1

    def is_led_by_another() -> bool:
        try:
            return story.find_raft_leader(others[0]) != unit
        except (KvClientError, StopIteration):
            return False  # there is no leader now

    def crash() -> None:
        juju.cli("fault", "crash", unit)
        wait_for(is_led_by_another, 30, "another member leads")

    pause_s = _count_pause(writer, f"{unit} crashed", crash)
    assert pause_s < FAILOVER_S
    for other in others:  # a silent death shows at the next hook
        juju.exec("JUJU_DISPATCH_PATH=hooks/update-status ./dispatch", unit=other)
    assert not is_healthy(juju.status(), count), "the others have noticed"
    _count_pause(writer, f"{unit} boots", lambda: juju.cli("fault", "start", unit))
    with story.client(unit) as client:
        wait_for(client.health, 60, f"{unit} serves again")
    _count_pause(writer, f"{unit} is back", lambda: story.wait(count))
    story.assert_nothing_lost(count)


@pytest.mark.parametrize("left", [3, 1])
def test_the_units_that_lead_juju_and_raft_are_removed_at_once(story, left):
    juju_leader = leader_of(story.juju.status())
    if story.find_raft_leader() == juju_leader:
        story.move_raft_leader(next(unit for unit in story.units() if unit != juju_leader))
    leaving = (juju_leader, story.find_raft_leader())
    _count_pause(story.writer, f"without {leaving}", lambda: story.shrink(*leaving))
    story.juju.wait(has_leader, successes=1)  # the former one's lease has to end
    assert leader_of(story.juju.status()) not in leaving
    assert story.find_raft_leader() not in leaving
    story.assert_nothing_lost(left)


def test_the_unit_that_leads_both_is_removed_until_one_is_left(story):
    story.grow(3)
    for left in (2, 1):
        unit = leader_of(story.juju.status())
        story.move_raft_leader(unit)
        _count_pause(story.writer, f"without {unit}, leader of both", partial(story.shrink, unit))
        story.juju.wait(has_leader, successes=1)
        assert leader_of(story.juju.status()) != unit
        story.assert_nothing_lost(left)


def test_no_hook_has_failed(story):
    lines = story.juju.debug_log(limit=100_000).splitlines()
    failed = [line for line in lines if '" (via hook dispatching' in line and "failed:" in line]
    killed = [line for line in failed if line.endswith("exit status 137")]
    assert failed == killed, "none but one that the crash may have killed"
    assert len(killed) <= 1


def test_the_application_goes(juju, story):
    story.writer.stop()
    juju.remove_application("etcd", destroy_storage=True)
    juju.wait(lambda status: "etcd" not in status.apps)
