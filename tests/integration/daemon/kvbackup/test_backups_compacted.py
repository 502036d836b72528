"""Both engines serve a snapshot that was compacted during its replay."""

import subprocess
import sys

import pytest

from etcdwire.changes.segments import SegmentBuilder
from kvbackup.key_digests import digest_keys
from kvclient import RequestError
from kvclient.archive.stream import Part, StreamedChanges
from raftkv.bbolt.reader import Database
from raftkv.snapshot.replay import read_rows
from raftkv.snapshot.source import database_bytes
from raftkvctl.offline.restore import replay
from tests.kit.engines import engine
from tests.kit.servers import Cluster

pytestmark = pytest.mark.long


@pytest.mark.parametrize("engine", [engine("raftkv"), engine("etcd")])
def test_it_has_the_last_state_even_if_that_was_a_deletion(engine, tmp_path):
    first, second, result = (tmp_path / name for name in ("first.db", "second.db", "result.db"))
    with Cluster(engine, tmp_path) as cluster:
        with cluster.client() as client:
            lease = client.lease_grant(600).lease_id
            for path in (first, second):
                for number in range(20):
                    client.put(f"k/{number % 7}", f"{path} {number}", lease=lease * (number % 2))
                client.delete("k/3")
                with path.open("wb") as file:
                    client.snapshot(file.write)
            wanted = digest_keys(client, 0)
        builder = SegmentBuilder(1)
        with Database(second, database_bytes(second)) as database:
            builder.add(list(read_rows(database, None)), 1)
        last = builder.last
        replay(
            first,
            result,
            StreamedChanges([Part(builder.finish({})), Part(b"", last)]),
            compacts=True,
        )
        cluster.kill()
        data = tmp_path / cluster.members[0].name
        data.rename(tmp_path / "former")
        tool = ["etcdctl"] if engine == "etcd" else [sys.executable, "-m", "raftkvctl"]
        subprocess.run([*tool, "snapshot", "restore", result, "--data-dir", data], check=True)
        cluster.start_members()
        with cluster.client() as client:
            assert digest_keys(client, last) == wanted
            with pytest.raises(RequestError, match="compacted"):
                digest_keys(client, last - 1)
            assert client.put("k/3", "again") == last + 1
            client.compact(last + 1)
            assert client.get("k/3") == b"again"
