"""Programs and members say which release they are."""

import json
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest

from etcdwire.release import VERSION
from raftkv.api.versions import API_VERSION
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for


def fetch(url: str) -> str:
    with urllib.request.urlopen(url, timeout=10) as answer:
        return answer.read().decode()


@pytest.mark.parametrize(
    ("program", "link", "word", "first_line"),
    [
        ("raftkvd", "etcd", "--version", f"etcd Version: {API_VERSION}"),
        ("raftkvctl", "etcdctl", "version", f"etcdctl version: {API_VERSION}"),
    ],
)
def test_under_etcds_name_a_program_begins_as_etcd_does(tmp_path, program, link, word, first_line):
    own = Path(sys.executable).with_name(program)
    (tmp_path / link).symlink_to(own)
    plain = subprocess.check_output([own, word], text=True)
    assert VERSION in plain.splitlines()[0]
    assert subprocess.check_output([tmp_path / link, word], text=True) == f"{first_line}\n{plain}"


def test_a_member_shows_its_own_version_and_those_of_its_peers(tmp_path):
    with Cluster("raftkv", tmp_path, 2) as cluster:
        url = cluster.endpoints[0]
        assert f'raftkv_build_info{{commit="",version="{VERSION}"}} 1' in fetch(f"{url}/metrics")

        def list_versions() -> list[str]:
            members = json.loads(fetch(f"{url}/dashboard/state"))["members"]
            return [member.get("version") for member in members]

        wait_for(lambda: list_versions() == [VERSION] * 2, 30, "both versions")
