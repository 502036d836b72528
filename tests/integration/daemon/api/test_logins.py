"""Logins, however many, are nobody else's latency, and v2's passwords cost no hash each."""

from __future__ import annotations

import base64
import http.client
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from statistics import median
from urllib.parse import urlsplit

import pytest

from etcdwire import messages_auth as ma
from etcdwire.protobuf import encode
from kvclient import Client, LoginError, RequestError
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for
from tests.kit.wire import Wire
from tests.kit.writer import TimedWriter, p99

pytestmark = pytest.mark.long

CONNECTIONS = 100
LOGINS_EACH = 100
ROUNDS, SPAN_S = 5, 8.0
V2_READS = 5000


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path, 3) as made, made.client() as client:
        client.user_add("root", "rootpw")
        client.user_add("u", "p")
        client.role_add("root")
        client.user_grant_role("root", "root")
        client.auth_enable()
        yield made


def p99_of_next_s(writer: TimedWriter, span_s: float) -> float:
    """Watch it for so long."""
    began, first = time.monotonic(), len(writer.puts_s)
    wait_for(
        lambda: time.monotonic() - began > span_s and len(writer.puts_s) > first,
        span_s + 60,
        "puts to look at",
    )
    return p99(writer.puts_s[first:])


def send_logins(endpoint: str, first: int) -> Wire:
    """A connection with many logins under way."""
    wire = Wire(endpoint)
    for number in range(first, first + LOGINS_EACH):
        login = encode(ma.AuthenticateRequest("u", f"wrong{number}"))
        wire.call(b"Auth/Authenticate", login, end=True)
    wire.flush()
    return wire


def refusals(wire: Wire) -> int:
    """How many logins of it were refused so far."""
    while wire.receive_within(0):
        pass
    return sum(
        stream.headers.get(b"grpc-message")
        == b"etcdserver: authentication failed, invalid user ID or password"
        for stream in wire.session.streams.values()
    )


@contextmanager
def idle_time_used() -> Iterator[None]:
    """Somebody else uses what processor time is left, at the lowest priority.

    That alone lengthens the p99 of puts where cores share their units, whoever does it: logins are
    to be no worse.
    """
    burner = subprocess.Popen([sys.executable, "-c", "import os; os.nice(19)\nwhile True: pass"])
    try:
        yield
    finally:
        burner.kill()
        burner.wait()


def leader_of(cluster: Cluster) -> str:
    for endpoint in cluster.endpoints:
        with cluster.client([endpoint], username="root", password="rootpw") as client:
            status = client.status()
            if status.leader_id == status.member_id:
                return endpoint
    raise AssertionError("no member leads")


def test_many_logins_at_once_delay_nobody(cluster: Cluster) -> None:
    leader = leader_of(cluster)
    before_s, during_s = list[float](), list[float]()
    with TimedWriter(leader, username="root", password="rootpw") as writer:
        wait_for(lambda: writer.puts_s, 10, "a first put")
        for _ in range(ROUNDS):
            with idle_time_used():
                before_s.append(p99_of_next_s(writer, SPAN_S))
            with ExitStack() as stack:
                wires = [
                    stack.enter_context(closing(send_logins(leader, LOGINS_EACH * number)))
                    for number in range(CONNECTIONS)
                ]
                wait_for(lambda wires=wires: any(map(refusals, wires)), 30, "the first is refused")
                during_s.append(p99_of_next_s(writer, SPAN_S))
                refused = sum(map(refusals, wires))
                assert refused < CONNECTIONS * LOGINS_EACH, "they were under way all the time"
            # Behind ten thousand hashes it would take minutes: who hung up is not hashed for.
            with (
                cluster.client([leader], username="u", password="p") as client,
                pytest.raises(RequestError, match="permission denied"),
            ):
                client.get(b"beat")
    before, during = median(before_s) * 1000, median(during_s) * 1000
    print(
        f"{CONNECTIONS * LOGINS_EACH} logins: put p99 {before:.1f} ms before, {during:.1f} ms "
        "beside them"
    )
    # The machine's speed drifts, so compare each span with its neighbour.
    assert median(b / a for a, b in zip(before_s, during_s, strict=True)) <= 1.3


def test_a_changed_password_needs_no_new_client(cluster: Cluster) -> None:
    present = ["rootpw"]
    with (
        cluster.client(username="root", password=lambda: present[0]) as client,
        cluster.client(username="root", password="rootpw") as fixed,
    ):
        client.put(b"k", b"1")
        fixed.put(b"k", b"1")
        client.user_change_password("root", "second")
        present[0] = "second"
        client.put(b"k", b"2")
        assert client.get(b"k") == b"2"
        with pytest.raises(LoginError, match="invalid user ID or password"):
            fixed.put(b"k", b"3")


def reads_per_s(endpoint: str, headers: dict[str, str]) -> float:
    address = urlsplit(endpoint)
    assert address.hostname is not None
    connection = http.client.HTTPConnection(address.hostname, address.port, timeout=30)
    began = time.monotonic()
    for _ in range(V2_READS):
        connection.request("GET", "/v2/keys/", headers=headers)
        answer = connection.getresponse()
        answer.read()
        assert answer.status == 200
    connection.close()
    return V2_READS / (time.monotonic() - began)


def test_v2_passwords_cost_no_hash_per_request(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        endpoint, process = cluster.endpoints[0], cluster.members[0].process
        assert process is not None
        free = reads_per_s(endpoint, {})
        with Client([endpoint]) as client:
            client.user_add("root", "rootpw")
            client.role_add("root")
            client.user_grant_role("root", "root")
            client.auth_enable()
        login = "Basic " + base64.b64encode(b"root:rootpw").decode()
        asked = reads_per_s(endpoint, {"Authorization": login})
        print(f"{free:.0f} reads per second without users, {asked:.0f} with a password each")
        assert asked >= 0.5 * free
