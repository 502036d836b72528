"""The charm reads the same IDs from a data directory that its member reports."""

import shutil

import pytest

from etcd_charm.cluster.identity import Identity
from etcd_charm.workload.executor import choose_engine
from etcd_charm.workload.machine.paths import Paths
from tests.kit.servers import Cluster


@pytest.mark.parametrize("name", ["raftkv", "etcd"])
def test_a_log_gives_the_right_ids_or_none(name, tmp_path):
    if name == "etcd" and not shutil.which("etcd"):
        pytest.skip("no etcd in PATH")
    engine = choose_engine(Paths(tmp_path), name)
    with Cluster(name, tmp_path) as cluster, cluster.client() as client:
        status, data = client.status(), tmp_path / cluster.members[0].name
        expected = Identity(status.cluster_id, status.member_id)
        assert engine.read_identity(data) == expected
        with next(data.glob("member/wal/*.wal")).open("rb") as stream:
            head = stream.read(256)
    segment = tmp_path / "copy/member/wal/0.wal"
    segment.parent.mkdir(parents=True)
    for bit in range(64 * 8):
        segment.write_bytes((int.from_bytes(head, "little") ^ 1 << bit).to_bytes(256, "little"))
        assert engine.read_identity(tmp_path / "copy") in (expected, None)
