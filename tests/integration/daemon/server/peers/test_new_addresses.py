"""Members come back with other addresses, and find each other through ``--peer-urls-file``."""

from __future__ import annotations

import shutil
import socket
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from kvclient import Client
from tests.kit.client_link import ClientLink
from tests.kit.servers import PATIENT_S, Cluster, Process, free_ports, is_healthy, is_listening
from tests.kit.tls_cluster import TlsCluster
from tests.kit.waiting import wait_for
from tests.kit.writer import ContinuousWriter


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[TlsCluster]:
    made = TlsCluster(tmp_path, has_plain=True)
    with ExitStack() as stack:
        for member in made.members:
            member.arguments += ["--peer-urls-file", str(member.log.with_suffix(".urls"))]
            member.start()
            stack.callback(member.kill)
        wait_healthy(made)
        yield made
    assert not any("Traceback" in member.log.read_text() for member in made.members)


def wait_healthy(cluster: TlsCluster) -> None:
    wait_for(lambda: all(map(is_healthy, cluster.plain_endpoints)), 20, "all members serve")


def list_members(cluster: TlsCluster) -> dict[str, tuple[int, list[str]]]:
    with Client(cluster.plain_endpoints, timeout_s=PATIENT_S) as client:
        return {one.name: (one.member_id, list(one.peer_urls)) for one in client.member_list()}


def move(member: Process, url: str = "") -> None:
    """Kill it. Its certificate still names the former address."""
    member.kill()
    member.peer_url = url or member.peer_url.replace("127.0.0.1", "127.0.0.2")
    member.arguments[member.arguments.index("--listen-peer-urls") + 1] = member.peer_url


def tell(member: Process, named: list[Process]) -> None:
    lines = [f"{one.name}={one.peer_url}\n" for one in named]
    member.log.with_suffix(".urls").write_text("".join(lines) + "stranger=https://127.0.0.1:1\n")


def rotate(cluster: TlsCluster) -> None:
    urls = [member.peer_url for member in cluster.members]
    for member, url in zip(cluster.members, urls[1:] + urls[:1], strict=True):
        move(member, url)


@pytest.mark.parametrize(
    ("count", "former"),
    [
        (3, "taken"),
        *(
            pytest.param(*case, marks=pytest.mark.long)
            for case in ((1, "refusing"), (2, "silent"), (3, "refusing"), (3, "silent"))
        ),
    ],
)
def test_members_keep_their_ids_and_every_write(
    cluster: TlsCluster, count: int, former: str
) -> None:
    before = list_members(cluster)
    writer = ContinuousWriter(cluster.plain_endpoints, interval_s=0.02)
    writer.start()
    with ExitStack() as stack:
        stack.callback(writer.stop)
        writer.wait_acknowledged(5, 20)
        if former == "taken":
            rotate(cluster)
        for member in cluster.members[:count]:
            if former != "taken":
                move(member)
            if former == "silent":
                stack.enter_context(
                    socket.create_server(("127.0.0.1", urlsplit(member.peer_url).port))
                )
            member.log.write_text("")
            member.start()
        for member in cluster.members:
            wait_for(lambda m=member: "starting member" in m.log.read_text(), 20, "it runs")
            tell(member, cluster.members)
        wait_healthy(cluster)
        wanted = {one.name: (before[one.name][0], [one.peer_url]) for one in cluster.members}
        wait_for(lambda: list_members(cluster) == wanted, 20, "the list has the new URLs")
        writer.wait_acknowledged(5, 20)
    for endpoint in cluster.plain_endpoints:
        assert writer.lost([endpoint]) == []


@pytest.mark.long
def test_a_supervisor_names_only_the_others_and_updates_the_list(cluster: TlsCluster) -> None:
    before = list_members(cluster)
    rotate(cluster)
    for member in cluster.members:
        tell(member, [one for one in cluster.members if one is not member])
        member.start()
    wait_healthy(cluster)
    assert list_members(cluster) == before
    with Client(cluster.plain_endpoints, timeout_s=PATIENT_S) as client:
        for member in cluster.members:
            client.member_update(
                before[member.name][0], [":0".join(member.peer_url.rsplit(":", 1))]
            )
    wait_healthy(cluster)
    for member in cluster.members:  # that spelling works without the file too
        member.stop()
        member.log.with_suffix(".urls").unlink()
        member.start()
    wait_healthy(cluster)
    with Client(cluster.plain_endpoints, timeout_s=PATIENT_S) as client:
        for member in cluster.members:
            client.member_update(before[member.name][0], [member.peer_url])
    assert list_members(cluster) == {
        m.name: (before[m.name][0], [m.peer_url]) for m in cluster.members
    }


@pytest.mark.long
def test_a_member_does_not_claim_an_address_where_another_answers(cluster: TlsCluster) -> None:
    before = list_members(cluster)
    first, second, _ = cluster.members
    first.log.with_suffix(".urls").write_text(f"m0={second.peer_url}")
    wait_for(lambda: "correct the line of m0" in first.log.read_text(), 10, "it objects")
    assert list_members(cluster) == before


@pytest.mark.parametrize(
    "mistake", ["client port", pytest.param("closed port", marks=pytest.mark.long)]
)
def test_a_url_without_the_members_peer_port_is_not_committed(
    cluster: TlsCluster, mistake: str
) -> None:
    before = list_members(cluster)
    closed = [f"https://127.0.0.1:{port}" for port in free_ports(3)]
    urls = [one.client_url for one in cluster.members] if mistake == "client port" else closed
    lines = [f"{one.name}={url}" for one, url in zip(cluster.members, urls, strict=True)]
    for member in cluster.members:
        member.log.with_suffix(".urls").write_text("\n".join(lines))
    for member, line in zip(cluster.members, lines, strict=True):
        wait_for(lambda m=member, text=line: text in m.log.read_text(), 10, "the log names it")
    for member in cluster.members:
        member.kill()
    for member in cluster.members:
        member.start()
    wait_healthy(cluster)
    assert list_members(cluster) == before


@pytest.mark.long
def test_of_two_lines_only_the_right_one_is_committed(cluster: TlsCluster) -> None:
    first = cluster.members[0]
    move(first)
    first.log.with_suffix(".urls").write_text(f"m0={first.peer_url}\nm0={first.client_url}")
    first.start()
    wait_for(lambda: list_members(cluster)["m0"][1] == [first.peer_url], 20, "it is listed")
    assert f"does not get m0={first.client_url}" in first.log.read_text()


class Nat(ClientLink):
    """A public address that the member behind it cannot dial."""

    def _pass(self, source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            if b'"check"' in source.recv(4096, socket.MSG_PEEK):
                source.shutdown(socket.SHUT_RDWR)
        super()._pass(source, sink)


@pytest.mark.long
def test_a_peer_confirms_an_address_behind_nat(tmp_path: Path) -> None:
    flags = [f"--peer-urls-file={tmp_path / 'urls'}"]
    with Cluster("raftkv", tmp_path, size=3, flags=flags) as made, made.client() as client:
        made.wait_published()
        first = made.members[0]
        move(first, f"http://127.0.0.1:{free_ports(1)[0]}")
        first.start()
        wait_for(lambda: is_listening(first.peer_url), 20, "it runs")
        with Nat(first.peer_url) as nat:
            (tmp_path / "urls").write_text(f"m0={nat.url}")
            wait_for(
                lambda: (nat.url,) in [one.peer_urls for one in client.member_list()],
                20,
                "the list has the public URL",
            )
            made.wait_healthy()


@pytest.mark.long
@pytest.mark.parametrize("leader", [0, 1], ids=["it led", "it followed"])
def test_the_checks_at_a_start_ask_at_the_new_addresses(
    cluster: TlsCluster, tmp_path: Path, leader: int
) -> None:
    first, *others = cluster.members
    wait_for(lambda: "ready to serve" in first.log.read_text(), 20, "it has published its URLs")
    first.stop()
    shutil.copytree(tmp_path / "m0", tmp_path / "older")
    for member in others:
        move(member)
    for member in cluster.members:
        tell(member, [one for one in others if one is not member])
        member.start()
    wait_healthy(cluster)
    with Client(cluster.plain_endpoints, timeout_s=PATIENT_S) as client:
        statuses = [client.status(endpoint) for endpoint in cluster.plain_endpoints]
    leading = next(n for n, one in enumerate(statuses) if one.member_id == one.leader_id)
    with Client([cluster.plain_endpoints[leading]], timeout_s=PATIENT_S) as client:
        client.move_leader(statuses[leader].member_id)
    wait_healthy(cluster)
    first.stop()

    def is_refused(reason: str, *flags: str) -> bool:
        attempt = Process("m0", [*first.arguments, *flags], "", "", tmp_path / "attempt.log")
        attempt.log.write_text("")
        attempt.start()
        assert attempt.process is not None
        try:
            return attempt.process.wait(60) == 1 and reason in attempt.log.read_text()
        finally:
            attempt.kill()

    assert is_refused("so the cluster is not lost", "--force-new-cluster")
    assert is_refused("it is an older copy", f"--data-dir={tmp_path / 'older'}")
    for state in ("new", "existing"):
        flags = f"--data-dir={tmp_path / state}", f"--initial-cluster-state={state}"
        assert is_refused("has already been bootstrapped", *flags)
