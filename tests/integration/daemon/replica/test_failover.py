"""Leaders are killed, stopped and replaced while clients use the other members: none of them notices."""

import itertools
import json
import signal
import threading
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest

from etcdwire import messages as m
from kvclient import Client, KvClientError
from tests.integration.daemon.server.disks.test_damage import use_release
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

CLIENTS = 16


class Counters:
    """Each client puts its own key, so the key's version counts how often its puts were applied."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.counts = [0] * CLIENTS

    def _write(self, number, member, is_over):
        """Plain HTTP: our own client would hide errors by trying again."""
        body = json.dumps({"key": b64encode(b"%d" % number).decode()})
        with closing(HTTPConnection(urlsplit(member.client_url).netloc, timeout=60)) as connection:
            while not is_over.is_set():
                connection.request("POST", "/v3/kv/put", body)
                answer = connection.getresponse()
                text = answer.read()
                assert answer.status == 200, text
                self.counts[number] += 1

    @contextmanager
    def writing(self, members):
        """Every client is served before and after the block; an error of one is raised here."""
        is_over = threading.Event()
        with ThreadPoolExecutor(CLIENTS) as threads:
            clients = [
                threads.submit(self._write, number, member, is_over)
                for number, member in zip(range(CLIENTS), itertools.cycle(members))
            ]

            def wait_served():
                before = list(self.counts)
                wait_for(
                    lambda: (
                        any(one.done() for one in clients)
                        or all(
                            now > then + 1 for now, then in zip(self.counts, before, strict=True)
                        )
                    ),
                    30,
                    "all clients are served",
                )

            try:
                wait_served()
                yield wait_served
                wait_served()
            finally:
                is_over.set()
            for client in clients:
                client.result()

    def check(self):
        with self.cluster.client() as client:
            assert [
                client.range(m.RangeRequest(b"%d" % n)).kvs[0].version for n in range(CLIENTS)
            ] == self.counts


def find_leader(cluster):
    def leads(member):
        return member.read_metric("etcd_server_is_leader")

    wait_for(lambda: sum(map(leads, cluster.members)) == 1, 20, "one member leads")
    return next(filter(leads, cluster.members))


def kill_leader(cluster, counters):
    leader = find_leader(cluster)
    with counters.writing([member for member in cluster.members if member is not leader]):
        leader.kill()
    leader.start()
    cluster.wait_healthy()


@pytest.mark.parametrize("count", [2, pytest.param(100, marks=pytest.mark.weekly)])
def test_killed_leaders(tmp_path, count):
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        counters = Counters(cluster)
        for _ in range(count):
            kill_leader(cluster, counters)
        counters.check()


@pytest.mark.parametrize("count", [3, pytest.param(100, marks=pytest.mark.long)])
def test_transfers(tmp_path, count):
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        cluster.wait_published()
        counters = Counters(cluster)
        with counters.writing(cluster.members) as wait_served:
            for member in itertools.islice(itertools.cycle(cluster.members), count):
                cluster.lead(member)
                wait_served()
        counters.check()


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGSTOP, signal.SIGTERM], ids=["silent", "stopped"])
def test_a_leader_that_goes_silent_or_stops(tmp_path, number):
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        counters, leader = Counters(cluster), find_leader(cluster)
        with counters.writing([member for member in cluster.members if member is not leader]):
            leader.process.send_signal(number)
        leader.kill()
        counters.check()


@pytest.mark.long
def test_the_next_leader_may_be_of_the_last_release(tmp_path):
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        new, *old = cluster.members
        release = use_release(tmp_path)
        for member in old:
            member.stop()
            member.sources = release
            member.start()
            cluster.wait_healthy()
        counters = Counters(cluster)
        with counters.writing([new]) as wait_served:
            for member in old * 2:
                cluster.lead(member)
                wait_served()
            old[-1].kill()
        counters.check()


@pytest.mark.long
def test_a_leader_that_was_paused_does_not_resend_an_old_write(tmp_path):
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        leader, *others = cluster.members
        cluster.lead(leader)
        for member in others:
            member.kill()
        with Client(leader.client_url, timeout_s=0.5) as client, pytest.raises(KvClientError):
            client.put(b"k", b"old")
        leader.process.send_signal(signal.SIGSTOP)
        for member in others:
            member.start()
        time.sleep(10)  # the pause is the subject
        with cluster.client([member.client_url for member in others]) as client:
            client.put(b"k", b"new")
        leader.process.send_signal(signal.SIGCONT)
        cluster.wait_healthy()
        with cluster.client([leader.client_url]) as client:
            client.put(b"behind what it resends", b"")
            assert client.get(b"k") == b"new"
