"""What a parser of HTTP/1.1 treats specially, on every port that speaks it."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.servers import Cluster, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

UPGRADE = b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABk\r\n"


@pytest.fixture(scope="module")
def ports(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, int]]:
    """Where a member listens for whom."""
    (metrics,) = free_ports(1)
    flags = [f"--listen-metrics-urls=http://127.0.0.1:{metrics}"]
    with Cluster("raftkv", tmp_path_factory.mktemp("special"), flags=flags) as cluster:
        member = cluster.members[0]
        yield {
            "client": int(member.client_url.rpartition(":")[2]),
            "peer": int(member.peer_url.rpartition(":")[2]),
            "metrics": metrics,
        }


def ask(port: int, *pieces: bytes) -> bytes:
    """Say this, then no more; all that is answered."""
    answer = b""
    with socket.create_connection(("127.0.0.1", port), timeout=10) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for piece in pieces:
            client.sendall(piece)
        client.shutdown(socket.SHUT_WR)
        while data := client.recv(65536):
            answer += data
    return answer


@pytest.mark.parametrize(
    ("plane", "path"), [("client", "/version"), ("peer", "/version"), ("metrics", "/health")]
)
@pytest.mark.parametrize("offer", [b"", UPGRADE, b"Expect: 100-continue\r\n"])
def test_every_port_answers(ports: dict[str, int], plane: str, path: str, offer: bytes) -> None:
    request = b"GET %b HTTP/1.1\r\nHost: x\r\n%b\r\n" % (path.encode(), offer)
    answer = ask(ports[plane], request[:30], request[30:] + request)
    assert answer.count(b"HTTP/1.1 200 OK\r\n") == 2


def test_a_refusal_reaches_who_still_sends(ports: dict[str, int]) -> None:
    head = b"PUT /v2/keys/a HTTP/1.1\r\nHost: x\r\nContent-Length: 9000000\r\n\r\n"
    assert ask(ports["client"], head, bytes(9_000_000)).startswith(b"HTTP/1.1 413 ")


def test_a_read_sees_the_write_before_it(ports: dict[str, int]) -> None:
    sent = b"".join(
        b"PUT /v2/keys/p HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n"
        b"Content-Type: application/x-www-form-urlencoded\r\n\r\nvalue=%03d"
        b"GET /v2/keys/p HTTP/1.1\r\nHost: x\r\n\r\n" % number
        for number in range(300)
    )
    answers = ask(ports["client"], sent).split(b"HTTP/1.1 ")[1:]
    assert len(answers) == 600
    for number in range(300):
        assert b'"value":"%03d"' % number in answers[2 * number + 1]


@pytest.mark.parametrize("workers", [0, 1])
def test_a_wait_ends_whose_client_left_before_it_began(tmp_path: Path, workers: int) -> None:
    """A candidate for a lock waits only once it has its place; a worker hears of any wait later."""
    lock = b'POST /v3/lock/lock HTTP/1.1\r\nHost: x\r\nContent-Length: 15\r\n\r\n{"name":"bA=="}'
    with (
        Cluster("raftkv", tmp_path, flags=[f"--workers={workers}"]) as cluster,
        cluster.client() as client,
    ):
        port = int(cluster.endpoints[0].rpartition(":")[2])
        assert b'"key":' in ask(port, lock)
        assert ask(port, lock) == b""
        wait_for(lambda: len(client.get_prefix("l/")) == 1, 10, "it has left the queue")
        waited = ask(port, b"GET /v2/keys/quiet?wait=true HTTP/1.1\r\nHost: x\r\n\r\n")
        assert waited.endswith(b"\r\n0\r\n\r\n")
