"""A restore says so if its folder of changes ends before its snapshot."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvclient.archive.folder import list_spans
from tests.integration.daemon.kvbackup.test_archive import start_archive, stop_archive
from tests.integration.daemon.snapshot.test_restore import control, run_control
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


def test_a_folder_that_ends_before_the_snapshot_is_named(tmp_path: Path) -> None:
    changes = tmp_path / "changes"
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        archiving = start_archive(cluster.endpoints, changes)
        client.put("k", "archived")
        wait_for(lambda: list_spans(changes), 20, "the change is kept")
        assert stop_archive(archiving) == 2
        for name in ("at-the-end", "later"):
            control("--endpoints", cluster.endpoints[0], "snapshot", "save", str(tmp_path / name))
            client.put("k", name)

    def warn(name: str, *flags: str) -> str:
        snapshot, target = str(tmp_path / name), str(tmp_path / f"{name}{len(flags)}")
        said = [
            run_control("snapshot", *words, "--changes", str(changes), *flags)
            for words in (
                ("replay", snapshot, f"{target}.db"),
                ("restore", snapshot, "--data-dir", target),
            )
        ]
        assert [one.returncode for one in said] == [0, 0]
        assert said[0].stderr == said[1].stderr
        return said[0].stderr

    assert f"Warning: {changes} ends at revision 2, before" in warn("later")
    assert warn("later", "--to-revision=3") == ""
    assert warn("at-the-end") == ""
