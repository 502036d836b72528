"""``raftkvctl diagnose`` names what was done to a real cluster."""

from __future__ import annotations

import asyncio
import json
import os
import resource
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from datetime import datetime, timedelta, timezone
from pathlib import Path
from urllib.request import urlopen

import pytest

from etcdwire.messages import AlarmAction, AlarmRequest, AlarmResponse, AlarmType
from etcdwire.own_services.samples import (
    SAMPLES_PATH,
    MemberSample,
    SamplesRequest,
    SamplesResponse,
)
from etcdwire.own_services.standby import STOP_MARK
from kvclient import Client, KvClientError
from kvclient.watches import WATCH_PATH, Cursor
from raftkv.server.samples.recorder import INTERVAL_S
from raftkvctl.__main__ import run
from tests.fault_matrix.cell import staging
from tests.fault_matrix.faults import FAULTS
from tests.integration.daemon.replica.test_versions import unpack, upgrade
from tests.integration.daemon.replication.test_standby import (
    standby_command,
    standby_of,
    wait_equal,
)
from tests.integration.daemon.server.disks.test_disk_full import fill
from tests.integration.daemon.server.disks.test_slow_disks import syncs_with
from tests.kit.authority import Authority
from tests.kit.clocks import WrongClock, find_library
from tests.kit.disks import small_disk
from tests.kit.flood import flood
from tests.kit.relayed_cluster import RelayedCluster
from tests.kit.servers import Cluster, free_ports, is_healthy
from tests.kit.sweeps import weekly_after_first
from tests.kit.tls_cluster import TlsCluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

Output = pytest.CaptureFixture[str]
SAMPLES = 4
"""So many say what is usual, and so many are taken while something is wrong."""
HOGS = 4
ROWS, ROW_BYTES = 2000, 2000
QUOTA_BYTES = 20 << 20


def diagnose(endpoints: list[str], capsys: Output, since_s: float) -> list[dict]:
    words = ["--endpoints", ",".join(endpoints), "diagnose", "-w", "json"]
    assert run([*words, f"--since={max(int(since_s), 1)}s"]) == 0
    return json.loads(capsys.readouterr().out)["problems"]


def test_a_restart_is_told(tmp_path: Path, capsys: Output) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        member = cluster.members[0]

        def count_saved_samples() -> int:
            file = next(tmp_path.rglob("member/samples"))
            return file.stat().st_blocks if file.exists() else 0

        wait_for(count_saved_samples, 4 * INTERVAL_S, "the first sample is on the disk")
        library = find_library()
        if library is not None:
            WrongClock(member, library).set(3600)  # it is another time for who asks
        member.stop()
        began_s = time.monotonic()
        member.start()
        cluster.wait_healthy()

        def tell_restart() -> str:
            """Of the time since the start, to which no sample from before it belongs."""
            found = diagnose(cluster.endpoints, capsys, time.monotonic() - began_s + 1)
            (evidence,) = (one["evidence"] for one in found if "restarted" in one["what"])
            return evidence

        wait_for(
            lambda: "it was away" in tell_restart(),
            6 * INTERVAL_S,
            "the sample after the restart tells",
        )


def test_a_leaders_thin_uplink_is_named(tmp_path: Path, capsys: Output) -> None:
    fault = FAULTS["overloaded-link"]
    with staging(fault, "leader", tmp_path) as scene:

        def is_named() -> bool:
            found = diagnose(scene.cluster.endpoints, capsys, 600)
            return any("m0" in one["what"] and "uplink" in one["what"] for one in found)

        async def overload() -> None:
            async with fault.strike(scene):
                await asyncio.to_thread(wait_for, is_named, 6 * INTERVAL_S, "the diagnosis")

        asyncio.run(overload())


def test_a_refused_change_of_members_is_no_failed_write(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        with pytest.raises(KvClientError):
            client.member_remove(5)
        assert not cluster.members[0].read_metric("etcd_server_proposals_failed_total")


def test_a_refused_certificate_is_named_at_a_long_address(tmp_path: Path, capsys: Output) -> None:
    """The only voter has a learner of another authority. Its first leader is no change of leaders."""
    host, cluster = "127.100.100.100", Cluster("raftkv", tmp_path)
    ports = free_ports(4)
    peers: dict[str, str] = {}
    try:
        for number, name in enumerate(("m0", "m1")):
            authority = Authority(tmp_path, f"of-{name}")
            cert, key = authority.issue(name, host=host)
            peers[name] = f"https://{host}:{ports[number]}"
            url = f"http://127.0.0.1:{ports[2 + number]}"
            member = cluster.add_member(name, url, peers[name], peers)
            member.arguments += [
                f"--peer-cert-file={cert}", f"--peer-key-file={key}",
                f"--peer-trusted-ca-file={authority.path}",
            ]  # fmt: skip
            member.start()
        endpoints = cluster.endpoints[:1]
        wait_for(lambda: is_healthy(endpoints[0]), 20, "m0 serves")
        with Client(endpoints) as client:
            client.member_add([peers["m1"]], is_learner=True)

        def list_refusals() -> list[dict]:
            return [p for p in diagnose(endpoints, capsys, 600) if "certificate" in p["what"]]

        wait_for(list_refusals, 4 * INTERVAL_S, "the certificate is named")
        assert "certificate verify failed" in list_refusals()[0]["evidence"]
        assert not list_refusals()[0]["leader_changed"]
    finally:
        cluster.kill()


@pytest.mark.parametrize(
    ("flag", "evidence"),
    [
        ("--tls-max-version=TLS1.2", "unknown ca"),
        ("--tls-max-version=TLS1.3", "unknown ca"),
        ("--peer-cert-allowed-cn=m0,m1,m2", "CN 'other' is not allowed"),
    ],
)
def test_a_certificate_that_is_refused_in_one_direction_is_named(
    tmp_path: Path, flag: str, evidence: str
) -> None:
    """The others reach that member, and only miss its answers: not even its client URLs arrive."""
    cluster = TlsCluster(tmp_path, flag, has_plain=True)
    authority = cluster.peers if "allowed" in flag else Authority(tmp_path, "strangers")
    cert, key = authority.issue("other")
    refused = cluster.members[2]
    refused.arguments += [f"--peer-client-cert-file={cert}", f"--peer-client-key-file={key}"]
    try:
        for member in cluster.members:
            member.start()
        wait_for(lambda: all(map(is_healthy, cluster.plain_endpoints[:2])), 30, "the others serve")

        def is_named() -> bool:
            done = cluster.run("3", "diagnose", "-w", "json", program="raftkvctl")
            return any(
                "each other's certificate" in one["what"] and evidence in one["evidence"]
                for one in json.loads(done.stdout)["problems"][:1]
            )

        wait_for(is_named, 6 * INTERVAL_S, "the certificate comes first")
    finally:
        for member in cluster.members:
            member.kill()


@pytest.mark.parametrize("workers", [0, 1])
def test_clients_that_are_refused_to_spare_files_are_told(
    workers: int, tmp_path: Path, capsys: Output
) -> None:
    with Cluster("raftkv", tmp_path, flags=[f"--workers={workers}"]) as cluster:
        member = cluster.members[0]
        member.stop()
        member.arguments[:0] = ["prlimit", "--nofile=400"]
        cluster.start_members()
        address = ("127.0.0.1", int(member.client_url.rpartition(":")[2]))
        with ExitStack() as stack:
            for _ in range(200):
                stack.enter_context(socket.create_connection(address))
            wait_for(lambda: "refused 127" in member.log.read_text(), 10, "some are refused")
        cluster.wait_healthy()
        wait_for(
            lambda: any("files" in p["what"] for p in diagnose(cluster.endpoints, capsys, 600)),
            4 * INTERVAL_S,
            "the limit is named",
        )


def test_a_late_worker_is_noted(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, flags=["--workers=1"]) as cluster, cluster.client() as client:
        (worker,) = cluster.members[0].workers()
        os.kill(worker, signal.SIGSTOP)
        try:
            assert not is_healthy(cluster.endpoints[0])  # after two seconds
        finally:
            os.kill(worker, signal.SIGCONT)

        def is_noted() -> bool:
            answer = client.call(SAMPLES_PATH, SamplesRequest(0, 1 << 62), SamplesResponse)
            return any(one.worker_lag_us > 1_000_000 for one in answer.samples)

        wait_for(is_noted, 4 * INTERVAL_S, "a sample has it")


def test_a_killed_worker_is_told(tmp_path: Path, capsys: Output) -> None:
    with Cluster("raftkv", tmp_path, flags=["--workers=1"]) as cluster:
        (worker,) = cluster.members[0].workers()
        os.kill(worker, signal.SIGKILL)
        cluster.wait_healthy()
        wait_for(
            lambda: any("worker" in p["what"] for p in diagnose(cluster.endpoints, capsys, 600)),
            4 * INTERVAL_S,
            "its end is named",
        )


def test_a_member_that_is_down_has_its_name(tmp_path: Path, capsys: Output) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        cluster.lead(cluster.members[0])
        cluster.members[1].kill()
        endpoints = cluster.endpoints[:1]
        wait_for(
            lambda: any(p["other"] == "m1" for p in diagnose(endpoints, capsys, 600)),
            6 * INTERVAL_S,
            "m0 could not reach m1",
        )


def test_who_is_cut_off_hides_no_new_member(tmp_path: Path, capsys: Output) -> None:
    cluster = RelayedCluster("raftkv", tmp_path, flags=["--strict-reconfig-check=false"])
    with cluster, cluster.client(cluster.endpoints[:1]) as client:
        cluster.wait_published()
        cluster.lead(cluster.members[0])
        cluster.cut_off(cluster.members[2])
        client.member_add([f"http://127.0.0.1:{free_ports(1)[0]}"], is_learner=True)
        for command, code in ((["diagnose"], 0), (["audit", "k"], 1)):
            assert run(["--endpoints", cluster.endpoints[2], *command]) == code
            assert "has not started yet" in capsys.readouterr().err


def test_who_runs_without_a_leader_is_not_called_unstarted(tmp_path: Path, capsys: Output) -> None:
    cluster = RelayedCluster("raftkv", tmp_path)
    cluster.make_members(["m0", "m1", "m2"])
    cluster.cut_off(cluster.members[2])
    try:
        *others, isolated = cluster.members
        for member in others:
            member.start()
        wait_for(lambda: is_healthy(cluster.endpoints[0]), 30, "the others serve")
        with cluster.client(cluster.endpoints[:1]) as client:
            for one in client.member_list():
                cluster.relays.learn(one.member_id, one.name)
        isolated.start()
        for command in (["diagnose"], ["audit", "k"]):
            run(["--endpoints", cluster.endpoints[0], *command])
            assert "m2 has not started yet, or runs at" in capsys.readouterr().err
    finally:
        cluster.kill()


def test_a_member_that_refuses_the_login_hides_no_other(tmp_path: Path, capsys: Output) -> None:
    with RelayedCluster("raftkv", tmp_path) as cluster:
        cluster.wait_published()
        cluster.lead(cluster.members[0])
        words = ["--endpoints", cluster.endpoints[0]]
        for command in ("user add root:pw", "user grant-role root root", "auth enable"):
            assert run([*words, *command.split()]) == 0
        assert run(["--endpoints", cluster.endpoints[2], "--user=root:pw", "get", "k"]) == 0
        cluster.cut_off(cluster.members[2])
        for command in ("user add new:pw", "user grant-role new root", "user add plain:pw"):
            assert run([*words, "--user=root:pw", *command.split()]) == 0
        for user, code, told in (("new", 0, "m2 refuses"), ("plain", 1, "Error: ")):
            login = json.dumps({"name": user, "password": "pw"}).encode()
            with urlopen(f"{cluster.endpoints[0]}/v3/auth/authenticate", login) as answer:
                token = json.load(answer)["token"]
            assert run([*words, f"--auth-jwt-token={token}", "diagnose"]) == code
            assert told in capsys.readouterr().err


def test_a_member_of_an_earlier_version_hides_no_other(tmp_path: Path, capsys: Output) -> None:
    released = unpack("daemon-0.1.0.tar.xz", tmp_path / "released")
    with Cluster("raftkv", tmp_path, size=2, sources=released) as cluster:
        new = cluster.members[1]
        words = ["--endpoints", new.client_url]
        for command in (["diagnose"], ["audit", "k"]):
            assert run([*words, *command]) == 1
            assert "Error: this server" in capsys.readouterr().err
        new.arguments += ["--audit-log", str(tmp_path / "audit.log")]
        upgrade(cluster, new)
        with cluster.client([new.client_url]) as client:
            client.put("k", "v")
        wait_for((tmp_path / "audit.log").read_bytes, 10, "the change has its line")
        assert run([*words, "diagnose"]) == 0
        assert "m0 keeps no samples" in capsys.readouterr().err
        assert run([*words, "audit", "k"]) == 1
        told = capsys.readouterr()
        assert '"k"' in told.out
        assert "m0 carried out are missing: it runs an earlier version" in told.err


@pytest.mark.skipif(shutil.which("strace") is None, reason="no strace here")
def test_one_long_sync_is_noted_among_many_short_ones(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:

        def read_samples() -> list[MemberSample]:
            return client.call(SAMPLES_PATH, SamplesRequest(0, 1 << 62), SamplesResponse).samples

        wait_for(read_samples, 4 * INTERVAL_S, "an interval begins")
        with syncs_with("delay_enter=700000", cluster.members[0], tmp_path / "strace.log"):
            client.put("k", "1")
        count = len(read_samples())
        while len(read_samples()) == count:
            for _ in range(20):
                client.put("k", "1")
        assert max(sample.sync_longest_us for sample in read_samples()) >= 700_000


@pytest.mark.skipif(shutil.which("strace") is None, reason="no strace here")
def test_a_disk_that_hangs_is_named_while_it_does(tmp_path: Path, capsys: Output) -> None:
    with Cluster("raftkv", tmp_path) as cluster, Client(cluster.endpoints, timeout_s=1) as client:

        def is_named() -> bool:
            with suppress(KvClientError):
                client.put("k", bytes(100_000))  # too large for the event loop to sync it
            told = diagnose(cluster.endpoints, capsys, 60)
            return any("had not ended" in one["evidence"] for one in told)

        cluster.settle_level()
        cluster.wait_published()
        with syncs_with("delay_enter=600000000", cluster.members[0], tmp_path / "strace.log"):
            wait_for(is_named, 6 * INTERVAL_S, "the disk is named")


@pytest.mark.skipif(shutil.which("strace") is None, reason="no strace here")
def test_a_member_that_is_stopped_within_a_sync_has_no_slow_disk(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        member, log = cluster.members[0], tmp_path / "strace.log"
        assert member.process is not None
        url, waking = member.client_url, (member.process.send_signal, (signal.SIGCONT,))
        cluster.settle_level()
        cluster.wait_published()
        wait_for(
            lambda: count_samples_at(url), 4 * INTERVAL_S, "all syncs of the start have ended"
        )
        with syncs_with("signal=SIGSTOP:when=1", member, log):
            threading.Timer(3, *waking).start()
            client.put("k", "1")
        member.process.send_signal(signal.SIGCONT)  # the store's first sync has stopped it, too
        count = count_samples_at(url)
        wait_for(lambda: count_samples_at(url) > count, 4 * INTERVAL_S, "a sample has it")
        samples = client.call(SAMPLES_PATH, SamplesRequest(0, 1 << 62), SamplesResponse).samples
        assert max(one.sync_longest_us for one in samples) < max(one.lag_us for one in samples) / 2


@contextmanager
def slow_disk(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    member = cluster.members[leader]
    with syncs_with("delay_enter=150000", member, directory / "strace.log"):
        yield


@contextmanager
def slow_link(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    del leader, directory
    cluster.relays.conditions.delay_s = 0.1
    yield
    cluster.relays.conditions.delay_s = 0.0


@contextmanager
def cut_link(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    del directory
    cluster.cut_off(cluster.members[(leader + 1) % 3])
    yield
    cluster.relays.conditions.cut = set()


@contextmanager
def many_watches(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    del directory
    with Client(cluster.endpoints[leader]) as client, ExitStack() as stack:
        for group in range(20):  # the answers to a thousand fit into the buffers of a connection
            connection = stack.enter_context(closing(client.dial()))
            bodies = [Cursor(f"watched/{group}/{number}").request() for number in range(1000)]
            stream_id, _ = connection.open(WATCH_PATH, bodies[0], end=False, timeout_s=10)
            for body in bodies[1:]:
                connection.send(stream_id, body)
        yield


@contextmanager
def restart(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    del directory
    cluster.members[leader].stop()
    cluster.members[leader].start()
    yield


@contextmanager
def other_programs(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    """They take the core that the leader is confined to."""
    del directory
    if os.geteuid() != 0:
        pytest.skip("only root raises priorities")
    process = cluster.members[leader].process
    assert process is not None
    core = min(os.sched_getaffinity(0))
    for thread in Path(f"/proc/{process.pid}/task").iterdir():
        os.sched_setaffinity(int(thread.name), {core})
    hog = f"import os; os.sched_setaffinity(0, {{{core}}}); os.nice(-5)\nwhile True: pass"
    hogs = [subprocess.Popen([sys.executable, "-c", hog]) for _ in range(HOGS)]
    try:
        yield
    finally:
        for one in hogs:
            one.kill()
            one.wait()


@contextmanager
def processor_limit(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    """A twentieth of a core."""
    del directory
    process = cluster.members[leader].process
    assert process is not None
    group = Path(f"/sys/fs/cgroup/cpu/raftkv-test-{process.pid}")
    try:
        group.mkdir()
    except OSError:
        pytest.skip("a limit needs root and control groups of version 1")
    try:
        (group / "cpu.cfs_quota_us").write_text("5000")
        (group / "cgroup.procs").write_text(str(process.pid))
        yield
    finally:
        with suppress(ProcessLookupError):
            (group.parent / "cgroup.procs").write_text(str(process.pid))
        group.rmdir()


@contextmanager
def reader_of_everything(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    del directory
    with flood(cluster.endpoints[leader], "all", 4, 4):
        yield


@contextmanager
def full_disk(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    filler = fill(directory / cluster.members[leader].name)
    yield
    filler.unlink()


@contextmanager
def frozen_disk(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    """As for a snapshot of the machine."""
    place = str(directory / cluster.members[leader].name)
    subprocess.run(["fsfreeze", "--freeze", place], check=True, timeout=30)
    threading.Timer(4, subprocess.run, (["fsfreeze", "--unfreeze", place],)).start()
    yield


@contextmanager
def clock_jump(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    del directory
    member = cluster.members[leader]
    member.log.with_suffix(".clock").write_text(
        "-120\n"
    )  # its samples are still of the last minutes
    yield


@contextmanager
def full_quota(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    del directory
    with Client(cluster.endpoints[leader]) as client, suppress(KvClientError):
        for number in range(100):
            client.put(f"large/{number}", bytes(QUOTA_BYTES // 50))
    yield


@contextmanager
def frozen(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    del directory
    process = cluster.members[leader].process
    assert process is not None
    process.send_signal(signal.SIGSTOP)
    threading.Timer(4, process.send_signal, (signal.SIGCONT,)).start()
    yield


@contextmanager
def few_files(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    del directory
    member = cluster.members[leader]
    assert member.process is not None
    carriers = member.workers() or [member.process.pid]
    former = resource.prlimit(member.process.pid, resource.RLIMIT_NOFILE)
    for pid in carriers:
        used = len(list(Path(f"/proc/{pid}/fd").iterdir()))
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (used + 2, former[1]))
    address = ("127.0.0.1", int(cluster.endpoints[leader].rpartition(":")[2]))
    with ExitStack() as stack:
        for _ in range(10 * len(carriers)):
            stack.enter_context(socket.create_connection(address, timeout=10))
        yield
    for pid in carriers:
        resource.prlimit(pid, resource.RLIMIT_NOFILE, former)


@contextmanager
def handshakes(cluster: RelayedCluster, leader: int, directory: Path) -> Iterator[None]:
    """Clients that make a new TLS connection for each request.

    They and the member go before other work: a fifth of a core makes too few handshakes for a storm.
    """
    del directory
    member = cluster.members[leader]
    assert member.process is not None
    port = int(member.secure_url.rpartition(":")[2])
    caller = (
        "import socket, ssl\nc = ssl._create_unverified_context()\n"
        f"while True: c.wrap_socket(socket.create_connection(('127.0.0.1', {port}))).close()"
    )
    callers = [subprocess.Popen([sys.executable, "-c", caller]) for _ in range(HOGS)]
    try:
        with suppress(PermissionError):
            for pid in (member.process.pid, *member.workers(), *(one.pid for one in callers)):
                os.setpriority(os.PRIO_PROCESS, pid, -10)
        yield
    finally:
        for one in callers:
            one.kill()
            one.wait()


CASES: dict[str, tuple[Callable, str]] = {
    "slow disk": (slow_disk, "the disk of m0 was slow"),
    "slow link": (slow_link, "the network between"),
    "cut link": (cut_link, "could not reach"),
    "watches": (many_watches, "very many watches"),
    "restart": (restart, "m0 was restarted"),
    "other programs": (other_programs, "other programs kept the processors of m0 busy"),
    "processor limit": (processor_limit, "a limit of processor time held m0 back"),
    "reader of everything": (reader_of_everything, "clients read much data from m0"),
    "full disk": (full_disk, "the disk of m0 was full"),
    "frozen disk": (frozen_disk, "the disk of m0 was slow"),
    "clock": (clock_jump, "the clock of m0 differs from the others'"),
    "full quota": (full_quota, "the quota of the database was reached"),
    "frozen": (frozen, "m0 stood still"),
    "few files": (few_files, "m0 could not open more files"),
    "handshakes": (handshakes, "very many connections to m0"),
}


class PreparedCluster(RelayedCluster):
    """Its members' clocks can be set, where there is a library for that.

    Under that library two threads that share the interpreter keep a core busy.
    """

    def make_members(self, names: list[str]) -> None:
        super().make_members(names)
        library = find_library()
        if library is not None:
            for member in self.members:
                WrongClock(member, library)


def cluster_for(name: str, directory: Path) -> Cluster:
    if name == "handshakes":
        certificate = Authority(directory, "ca").issue("server")
        return Cluster("raftkv", directory, 3, certificate=certificate)
    if name == "clock":
        return PreparedCluster("raftkv", directory)
    quota = (f"--quota-backend-bytes={QUOTA_BYTES}",) if name == "full quota" else ()
    return RelayedCluster("raftkv", directory, flags=quota)


def count_samples_at(url: str) -> int:
    with Client([url], timeout_s=30) as client:
        return count_samples(client)


def count_samples(client: Client) -> int:
    return len(client.call(SAMPLES_PATH, SamplesRequest(0, 1 << 62), SamplesResponse).samples)


def is_about_host(problem: dict) -> bool:
    """Whether other work on this machine, or on its hypervisor, can cause it."""
    causes = ("held up by paging", "other programs", "too little processor time")
    return any(cause in problem["what"] for cause in causes)


@weekly_after_first("name", CASES)
def test_the_right_cause_comes_first(name: str, tmp_path: Path, capsys: Output) -> None:
    inflict, expected = CASES[name]
    if name == "clock" and find_library() is None:
        pytest.skip("no libfaketime to be had")
    with ExitStack() as stack:
        if name in ("full disk", "frozen disk"):
            stack.enter_context(small_disk(tmp_path / "m0"))
        cluster = stack.enter_context(cluster_for(name, tmp_path))
        cluster.lead(cluster.members[0])
        url = cluster.endpoints[0]
        with cluster.client() as client:
            for number in range(ROWS if name.startswith("reader") else 0):
                client.put(f"row/{number:04}", bytes(ROW_BYTES))
            wait_for(lambda: count_samples_at(url) >= SAMPLES, 60, "what is usual is known")
            # It connects now: a member without free descriptors refuses new clients.
            observer = stack.enter_context(Client([url], timeout_s=30))
            former = count_samples(observer)
            with inflict(cluster, 0, tmp_path):
                while count_samples(observer) < former + SAMPLES:
                    for _ in range(20):
                        with suppress(KvClientError):
                            client.put("k", bytes(10_000))
        problems = diagnose(cluster.endpoints, capsys, 600)
    problems = [one for one in problems if expected in one["what"] or not is_about_host(one)]
    told = "\n".join(f"{one['what']}: {one['evidence']}" for one in problems)
    assert expected in told.partition("\n")[0], told


def test_a_quiet_cluster_has_nothing_unusual(tmp_path: Path, capsys: Output) -> None:
    with Cluster("raftkv", tmp_path, 3) as cluster:
        url = cluster.endpoints[0]
        wait_for(lambda: count_samples_at(url) >= SAMPLES, 60, "some samples")
        wait_for(
            lambda: all(map(is_about_host, diagnose(cluster.endpoints, capsys, 10))),
            60,
            "nothing is said",
        )


def test_an_expired_certificate_is_named(tmp_path: Path) -> None:
    cluster = TlsCluster(tmp_path, has_plain=True)
    ends = datetime.now(timezone.utc) + timedelta(seconds=SAMPLES * INTERVAL_S + 15)
    cluster.peers.issue("m1", ends=ends)
    try:
        for member in cluster.members:
            member.start()
        wait_for(lambda: all(map(is_healthy, cluster.plain_endpoints)), 30, "the members serve")
        wait_for(lambda: datetime.now(timezone.utc) > ends, 60, "the certificate is over")
        cluster.members[2].stop()  # established connections go on
        cluster.members[2].start()

        def is_named() -> bool:
            done = cluster.run("3", "diagnose", "-w", "json", program="raftkvctl")
            problems = json.loads(done.stdout)["problems"]
            return bool(problems) and "each other's certificate" in problems[0]["what"]

        wait_for(is_named, 60, "the certificate comes first")
    finally:
        for member in cluster.members:
            member.kill()


def test_a_lost_primary_and_a_retirement_are_told(tmp_path: Path, capsys: Output) -> None:
    def is_told(cluster: Cluster, text: str) -> bool:
        return any(text in one["what"] for one in diagnose(cluster.endpoints, capsys, 60))

    with (
        Cluster("raftkv", tmp_path) as primary,
        standby_of(primary, tmp_path / "standby") as standby,
        primary.client() as source,
        standby.client() as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        wait_for(lambda: not is_told(standby, "primary"), 20, "it follows")
        primary.kill()
        wait_for(lambda: is_told(standby, "does not follow"), 20, "the loss is told")
        primary.start_members()
        wait_for(lambda: not is_told(standby, "primary"), 20, "it follows again")
        assert standby_command(standby, "promote") == 0
        capsys.readouterr()
        assert is_told(primary, "has retired")
        assert not is_told(standby, "primary")


@pytest.mark.parametrize(
    ("member_id", "kind", "text"),
    [
        (1, AlarmType.NOSPACE, "the quota"),
        (1, AlarmType.CORRUPT, "found damaged"),
        (STOP_MARK << 48, AlarmType.CORRUPT, "a standby stopped"),
    ],
)
def test_an_alarm_is_told_before_a_sample_has_it(
    member_id: int, kind: AlarmType, text: str, tmp_path: Path, capsys: Output
) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        alarm = AlarmRequest(AlarmAction.ACTIVATE, member_id, kind)
        client.call(b"/etcdserverpb.Maintenance/Alarm", alarm, AlarmResponse, is_write=True)
        assert text in diagnose(cluster.endpoints, capsys, 60)[0]["what"]
