"""Members whose index is in their files: while they grow, after kills, beside others, after a release."""

from __future__ import annotations

import random
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import encode
from kvclient import Client, KvClientError
from raftkv.backend.environment import Environment
from raftkv.backend.key_index import read_state
from raftkv.backend.schema import Table
from raftkv.server.disks.pressure.held_writes import WAIT_MAX_S
from raftkv.server.disks.writing.threads import BACKLOG_BYTES
from tests.integration.daemon.replica.test_versions import unpack, upgrade
from tests.kit.servers import SOURCES, Cluster, Process
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

ROWS_IN_MEMORY = 300


def have_index_in_files(member: Process) -> None:
    at = member.arguments.index("raftkv")
    member.arguments[at] = "tests.kit.shrunken_daemon"
    member.environment["ROWS_IN_MEMORY"] = str(ROWS_IN_MEMORY)


class Writes:
    """Random changes, and what they lead to."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.chance = random.Random(7)
        self.values: dict[bytes, bytes] = {}
        self.revision = 0

    def go_on(self, count: int) -> None:
        chance = self.chance
        with self.cluster.client() as client:
            lease = client.lease_grant(600).lease_id
            for _ in range(count):
                key = b"k%04d" % chance.randrange(2000) + b"/long" * chance.choice((0, 0, 150))
                if chance.random() < 0.2:
                    client.delete(key)
                    self.values.pop(key, None)
                else:
                    value = b"%d" % chance.getrandbits(60)
                    held = chance.choice((0, 0, lease))
                    client.put(key, value, lease=held)
                    self.values[key] = value
            self.revision = client.status().revision
            client.compact(self.revision - count // 3)

    def compare(self) -> None:
        """All members have the same, and that is it."""
        hashes = set()
        for member in self.cluster.members:
            with Client([member.client_url]) as client:
                assert dict(client.get_prefix(b"k")) == self.values
                some = client.range(m.RangeRequest(b"k05", b"k15", limit=100))
                wanted = sorted(key for key in self.values if b"k05" <= key < b"k15")
                assert [kv.key for kv in some.kvs] == wanted[:100]
                assert some.count == len(wanted)
                hashes.add(client.hash_kv(self.revision).hash)
        assert len(hashes) == 1


def test_members_agree_wherever_their_index_is(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        usual, second, third = cluster.members
        for member in (second, third):
            member.stop()
            have_index_in_files(member)
            member.start()
            cluster.wait_healthy()
        writes = Writes(cluster)
        for leader in (second, usual):
            cluster.lead(leader)
            writes.go_on(1000)
            writes.compare()
        for member in (second, third):
            member.kill()
            member.start()
            cluster.wait_healthy()
            writes.go_on(300)
            writes.compare()
        third.kill()
        shutil.rmtree(tmp_path / third.name)
        with cluster.client(cluster.endpoints[:2]) as client:
            former = next(one for one in client.member_list() if one.name == third.name)
            client.member_remove(former.member_id)
            client.member_add([third.peer_url], is_learner=False)
        third.arguments += ["--initial-cluster-state", "existing"]
        third.start()
        cluster.wait_healthy()
        writes.go_on(100)
        writes.compare()


def test_a_release_that_knows_no_index_takes_the_data_and_gives_it_back(tmp_path: Path) -> None:
    released = unpack("daemon-0.1.0.tar.xz", tmp_path / "released")
    with Cluster("raftkv", tmp_path, size=1, sources=released) as cluster:
        (member,) = cluster.members
        have_index_in_files(member)
        writes = Writes(cluster)
        writes.go_on(1000)
        for sources in (SOURCES, released, SOURCES):
            upgrade(cluster, member, sources)
            writes.compare()
            writes.go_on(200)
            writes.compare()
        member.stop()
        view = Environment(tmp_path / member.name / "member" / "store", readonly=True).view()
        state = read_state(view)
        assert state is not None
        assert state.is_complete
        assert state.live_count == len(writes.values)


def test_writes_wait_while_the_store_takes_no_rows(tmp_path: Path) -> None:
    """Else they would pile up in memory. They do not wait for ever, and leases end meanwhile."""
    value, keys = bytes(1 << 20), []

    def fill(client: Client) -> None:
        """Beside those that count, a batch that is begun waits, and one that is not handed over."""
        for number in range(8 * BACKLOG_BYTES // len(value)):
            client.put(b"%03d" % number, value)
            keys.append(b"%03d" % number)

    with Cluster("raftkv", tmp_path, size=1) as cluster:
        (member,) = cluster.members
        store = Environment(tmp_path / member.name / "member" / "store")
        with closing(store), Client([member.client_url], timeout_s=3) as client:
            store.count_written(Table.ROWS)  # takes the lock that the flush thread needs
            lease_id = client.lease_grant(int(WAIT_MAX_S) + 3).lease_id
            client.put(b"leased", b"v", lease=lease_id)
            with pytest.raises(KvClientError):
                fill(client)
            assert len(keys) * len(value) > BACKLOG_BYTES
            assert client.get(keys[-1]) == value
            request = encode(m.PutRequest(b"refused", b"v"))
            with (
                closing(client.dial()) as connection,
                pytest.raises(KvClientError, match="too many"),
            ):
                connection.unary(b"/etcdserverpb.KV/Put", request, 3 * WAIT_MAX_S, ())
            wait_for(lambda: client.get(b"leased") is None, 20, "the lease has ended")
        with cluster.client() as client:
            client.put(b"then", b"v")
            assert client.get(b"refused") is None
            found = client.range(m.RangeRequest(b"0", b":", keys_only=True))
            assert [kv.key for kv in found.kvs][: len(keys)] == keys
