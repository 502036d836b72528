"""The commands of the manual's page on copying keys."""

import os
import sys
from pathlib import Path

import pytest

from tests.kit.pages import Page, Shell, read_blocks
from tests.kit.servers import Cluster


@pytest.mark.long
def test_copy_keys(tmp_path):
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        client.put("app/colour", "blue")
        client.put("app/logo", b"\x89PNG\r\n\x1a\n")
        path = f"{Path(sys.executable).parent}:{os.defpath}"
        shell = Shell(tmp_path, {"ETCDCTL_ENDPOINTS": cluster.endpoints[0], "PATH": path})
        page = Page("docs/how-to/copy-keys.md", shell)
        page.run("raftkvctl export")
        (shown,) = read_blocks("docs/how-to/copy-keys.md", "json")
        assert (tmp_path / "app.jsonl").read_text().strip() == shown.strip()
        client.delete_prefix("app/")
        page.run("raftkvctl import", shows="create 2, change 0", instead=(".jsonl", ".jsonl -y"))
        page.run("--dry-run", shows="create 0, change 0")
        page.end()
