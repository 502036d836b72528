"""Members and proxies with host names. A fake resolver in their processes knows `*.test`."""

import sys
from contextlib import suppress

import pytest

from kvclient import Unavailable
from kvclient.connections.http_pages import ask_health
from tests.integration.daemon.snapshot.test_restore import run_control
from tests.kit.servers import SOURCES, Cluster, Process, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

RESOLVER = """
import pathlib, socket, time

resolve = socket.getaddrinfo

def getaddrinfo(host, port, family=0, type=0, proto=0, flags=0):
    if host.endswith(".test") and not flags & socket.AI_NUMERICHOST:
        delay = pathlib.Path(__file__).with_name(host)
        time.sleep(float(delay.read_text()) if delay.exists() else 0)
        host = "127.0.0.1"
    return resolve(host, port, family, type, proto, flags)

socket.getaddrinfo = getaddrinfo
"""
FOR_EVER = "3600"


class NamedCluster(Cluster):
    def add_member(self, name, client, peer, advertised):
        named = {one: url.replace("127.0.0.1", f"{one}.test") for one, url in advertised.items()}
        return super().add_member(name, client, peer, named)


@pytest.fixture
def sources(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(RESOLVER)
    return f"{tmp_path}:{SOURCES}"


def wait_for_key(cluster, url):
    def has_key():
        with suppress(Unavailable), cluster.client([url]) as client:
            return client.get("k") == b"v"

    wait_for(has_key, 30, f"{url} reads through a quorum")


@pytest.mark.parametrize("delays", [("0", "0", FOR_EVER), ("5", "5", "5")])
def test_a_member_rejoins_while_another_is_down(tmp_path, sources, delays):
    with NamedCluster("raftkv", tmp_path, 3, sources=sources) as cluster:
        with cluster.client() as client:
            client.put("k", "v")
        for member, delay in zip(cluster.members, delays, strict=True):
            (tmp_path / f"{member.name}.test").write_text(delay)
        _, restarted, down = cluster.members
        down.kill()
        restarted.kill()
        restarted.start()
        wait_for_key(cluster, restarted.client_url)
        assert restarted.stop() == 0


@pytest.mark.parametrize(
    "words",
    [
        "gateway start --listen-addr {own} --endpoints dead.test:1,slow.test:{client}",
        "grpc-proxy start --listen-addr {own} --endpoints dead.test:1,slow.test:{client}",
        (
            "--proxy on --data-dir {data} --listen-client-urls http://{own} "
            "--initial-cluster a=http://dead.test:1,b=http://slow.test:{peer}"
        ),
        (
            "--data-dir {data} --listen-client-urls http://{own} --advertise-client-urls http://{own} "
            "--listen-peer-urls http://{spare} --initial-advertise-peer-urls http://{spare} "
            "--follow http://dead.test:1,http://slow.test:{client}"
        ),
    ],
    ids=["gateway", "grpc-proxy", "v2-proxy", "standby"],
)
def test_a_slow_name_is_reached_beside_a_dead_one(tmp_path, sources, words):
    (tmp_path / "dead.test").write_text(FOR_EVER)
    (tmp_path / "slow.test").write_text("5")
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        client.put("k", "v")
        (member,) = cluster.members
        own, spare = (f"127.0.0.1:{port}" for port in free_ports(2))
        flags = words.format(
            own=own, spare=spare, data=tmp_path / "other",
            client=member.client_url.rpartition(":")[2], peer=member.peer_url.rpartition(":")[2],
        ).split()  # fmt: skip
        command = [sys.executable, "-m", "raftkv", *flags]
        other = Process("other", command, own, "", tmp_path / "other.log", sources=sources)
        cluster.members.append(other)
        other.start()
        if "--proxy" in flags:
            wait_for(lambda: ask_health(own, None, 5), 30, "the proxy forwards")
        else:
            wait_for_key(cluster, own)
        assert other.stop() == 0


class AliasedCluster(Cluster):
    def add_member(self, name, client, peer, advertised):
        member = super().add_member(name, client, peer, advertised)
        member.arguments += [
            "--initial-advertise-peer-urls",
            peer.replace("127.0.0.1", "localhost"),
        ]
        return member


def test_two_names_for_one_address_found_and_restore_a_cluster(tmp_path):
    with AliasedCluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        (member,) = cluster.members
        assert list(client.member_list()[0].peer_urls) == [member.peer_url]
        client.put("k", "v")
        saved, restored = str(tmp_path / "saved.db"), f"--data-dir={tmp_path}/restored"
        run_control("--endpoints", member.client_url, "snapshot", "save", saved)
        member.stop()
        done = run_control(
            "snapshot", "restore", saved, restored, "--name=m0",
            f"--initial-cluster=m0={member.peer_url}", *member.arguments[-2:],
        )  # fmt: skip
        assert done.returncode == 0, done.stderr
        member.arguments.append(restored)
        member.start()
        wait_for_key(cluster, member.client_url)
