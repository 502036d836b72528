"""Commands that ask every member, where members advertise URLs that do not lead to them."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftkvctl.__main__ import run
from tests.kit.servers import Cluster, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

Output = pytest.CaptureFixture[str]


@contextmanager
def misleading(folder: Path, second: str) -> Iterator[Cluster]:
    """Two members that have each logged a write. ``second``: what the second one advertises."""
    (dead,) = free_ports(1)
    cluster = Cluster("raftkv", folder, 2)
    cluster.make_members(["m0", "m1"])
    for member in cluster.members:
        member.arguments.append(f"--audit-log={folder / member.name}.audit")
    urls = second.format(*cluster.endpoints, dead=f"http://127.0.0.1:{dead}")
    arguments = cluster.members[1].arguments
    arguments[arguments.index("--advertise-client-urls") + 1] = urls
    try:
        cluster.start_members()
        cluster.wait_published()
        for member in cluster.members:
            with cluster.client([member.client_url]) as client:
                client.put("a", member.name)
            wait_for((folder / f"{member.name}.audit").read_text, 10, "it is logged")
        yield cluster
    finally:
        cluster.kill()


def test_a_member_is_found_at_its_last_url(tmp_path: Path, capsys: Output) -> None:
    with misleading(tmp_path, "{dead},{0},{1}") as cluster:
        flags = ["--endpoints", cluster.endpoints[0], "-w", "json"]
        assert run([*flags, "audit", "a"]) == 0
        lines = json.loads(capsys.readouterr().out)
        assert [(line["member"], line["revision"]) for line in lines] == [("m0", 2), ("m1", 3)]
        assert run([*flags, "diagnose"]) == 0
        assert "does not answer" not in capsys.readouterr().err


def test_no_member_is_taken_for_another(tmp_path: Path, capsys: Output) -> None:
    with misleading(tmp_path, "{0}") as cluster:
        flags = ["--endpoints", cluster.endpoints[0], "-w", "json"]
        assert run([*flags, "audit", "a"]) == 1
        said = capsys.readouterr()
        assert [line["member"] for line in json.loads(said.out)] == ["m0"]
        assert "that m1 carried out are missing: another member" in said.err
        run([*flags, "diagnose"])
        assert "m1 does not answer: another member" in capsys.readouterr().err
