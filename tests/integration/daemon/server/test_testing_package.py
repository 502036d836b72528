"""``raftkv.testing``, as the manual shows it."""

import re
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from raftkv.testing import Cluster, StartError

pytestmark = pytest.mark.long

PAGE = Path(__file__).resolve().parents[4] / "docs/how-to/test-with-pytest.md"


def test_the_examples_pass_in_another_project(tmp_path):
    blocks = re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
    (tmp_path / "test_example.py").write_text("\n".join(map(textwrap.dedent, blocks)))
    command = [sys.executable, "-m", "pytest", "-q", f"--basetemp={tmp_path / 'tmp'}"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "2 passed" in done.stdout, done.stdout


def test_a_stopped_cluster_comes_back_with_its_data(etcd_cluster):
    with etcd_cluster.client(timeout_s=30) as client:
        client.put("k", "v")
        etcd_cluster.stop()
        etcd_cluster.start()
        assert client.get("k") == b"v"


def test_a_wrong_flag_is_named_and_leaves_nothing_running():
    cluster = Cluster(3, flags=["--no-such-flag"])
    with pytest.raises(StartError, match="no-such-flag"), cluster:
        pass
    assert not any(member.is_running or member.log.exists() for member in cluster.members)
