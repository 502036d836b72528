"""``raftkvctl usage`` on a running member."""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Iterator

import pytest

from kvclient import Client
from raftkvctl.__main__ import run
from tests.kit.servers import Cluster, command_of

Output = pytest.CaptureFixture[str]


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    with Cluster("raftkv", tmp_path_factory.mktemp("usage")) as cluster, cluster.client() as made:
        lease = made.lease_grant(600)
        for number in range(30):
            made.put(f"/registry/pods/default/p{number}", b"x" * 100)
        made.put("/registry/services/specs/default/a", b"x" * 3000)
        made.put("/registry/services/endpoints/default/a", b"x")
        made.put("/registry/cert-manager.io/certificates/a/b", b"x" * 5000)
        made.put("/registry/leases/kube-system/a", b"x", lease=lease.lease_id)
        for _ in range(50):
            made.put("/registry/leases/kube-system/a", b"x" * 1000, lease=lease.lease_id)
        made.put("app/gone", b"x" * 200)
        made.delete("app/gone")
        made.put("single", "x")
        yield made


def usage(client: Client, capsys: Output, *words: str) -> list[tuple]:
    assert run(["--endpoints", client.endpoints[0], "usage", "-w", "json", *words]) == 0
    groups = json.loads(capsys.readouterr().out)["groups"]
    return [
        (
            b64decode(group.get("name", "")).decode(),
            group.get("keys", 0),
            group.get("old_rows", 0),
            group.get("leased", 0),
        )
        for group in groups
    ]


def test_kubernetes_resources_are_groups(client: Client, capsys: Output) -> None:
    assert usage(client, capsys) == [
        ("/registry/leases/", 1, 50, 1),
        ("/registry/cert-manager.io/certificates/", 1, 0, 0),
        ("/registry/pods/", 30, 0, 0),
        ("/registry/services/specs/", 1, 0, 0),
        ("app/", 0, 2, 0),
        ("/registry/services/endpoints/", 1, 0, 0),
        ("", 1, 0, 0),
    ]


def test_a_prefix_and_a_depth(client: Client, capsys: Output) -> None:
    assert usage(client, capsys, "/registry/services/") == [
        ("/registry/services/specs/", 1, 0, 0),
        ("/registry/services/endpoints/", 1, 0, 0),
    ]
    assert [row[0] for row in usage(client, capsys, "--depth=1")] == ["/registry/", "app/", ""]


def test_the_table_names_the_largest_key(client: Client, capsys: Output) -> None:
    assert run(["--endpoints", client.endpoints[0], "usage", "--limit=2"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[1].split()[:4] == ["1", "1.1", "kB", "50"]
    assert '"/registry/leases/kube-system/a"' in lines[1]
    assert lines[-1] == "5 smaller groups are not listed (--limit=0 lists all)."


@pytest.mark.skipif(command_of("etcd") is None, reason="no etcd here")
def test_etcd_cannot_tell(tmp_path, capsys: Output) -> None:
    with Cluster("etcd", tmp_path) as cluster:
        assert run(["--endpoints", cluster.endpoints[0], "usage"]) == 1
    assert "this server cannot tell what fills it: raftkvd can" in capsys.readouterr().err
