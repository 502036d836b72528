"""``raftkvctl top`` on a running member, alone and beside the audit log."""

from __future__ import annotations

import json
import threading
from pathlib import Path

import pytest

from raftkvctl.__main__ import run
from tests.kit.servers import Cluster, command_of
from tests.kit.waiting import wait_for

Output = pytest.CaptureFixture[str]


def test_it_names_who_is_busy(tmp_path: Path, capsys: Output) -> None:
    log = tmp_path / "audit.log"
    with Cluster("raftkv", tmp_path, flags=(f"--audit-log={log}",)) as cluster:
        is_over, is_filled = threading.Event(), threading.Event()

        def write() -> None:
            with cluster.client() as client:
                for number in range(100):
                    client.put(f"large/{number}", b"x" * 100_000)
                is_filled.set()
                while not is_over.is_set():
                    client.put("busy/key", "")
                    client.get_prefix("large/")

        thread = threading.Thread(target=write)
        thread.start()
        try:
            assert is_filled.wait(60)
            words = ["--endpoints", cluster.endpoints[0], "top", "--interval=1"]
            found = {}

            def has_seen_both() -> bool:
                assert run([*words, "-w", "json"]) == 0
                found.update(json.loads(capsys.readouterr().out))
                return {row["name"] for row in found["method"]} >= {"Put", "Range"}

            # On a busy machine, one read may take longer than an interval.
            wait_for(has_seen_both, 30, "an interval with a put and a read")
            wait_for(
                lambda: run(words) == 0 and "CLIENT" in capsys.readouterr().out, 30, "a table"
            )
        finally:
            is_over.set()
            thread.join()
    assert {row["name"] for row in found["prefix"]} >= {"busy/", "large/"}
    assert found["largest"][0]["method"] == "Range"
    assert found["largest"][0]["bytes"] > 10_000_000
    methods = {json.loads(line)["method"] for line in log.read_text().splitlines()}
    assert methods == {"Put"}, "reads are counted, not logged"


@pytest.mark.skipif(command_of("etcd") is None, reason="no etcd here")
def test_etcd_does_not_count(tmp_path: Path, capsys: Output) -> None:
    with Cluster("etcd", tmp_path) as cluster:
        assert run(["--endpoints", cluster.endpoints[0], "top", "--once"]) == 1
    assert "raftkvd does" in capsys.readouterr().err
