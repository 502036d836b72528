"""The first release has fewer endpoints, so it has a charm of its own to refresh to."""

import subprocess
import sys
from pathlib import Path

import jubilant
import pytest

from tests.integration.etcd.conftest import ETCD, ROOT, open_model
from tests.integration.etcd.programs import read_digest, read_digests
from tests.integration.etcd.stories import (
    WRITE_INTERVAL_S,
    Keys,
    fetch_credentials,
    is_healthy,
    list_endpoints,
    wait_healthy,
)
from tests.kit.releases import unpack_release
from tests.kit.writer import ContinuousWriter

pytestmark = [pytest.mark.integration, pytest.mark.weekly]

UPGRADE = ROOT / "dist/etcd-upgrade.charm"
FIRST_RELEASE = "2601019"
"""The commit."""


@pytest.fixture(scope="module")
def first_release(tmp_path_factory) -> Path:
    """The charm of the first release, packed from this repository's history."""
    folder = tmp_path_factory.mktemp("first")
    if not unpack_release(FIRST_RELEASE, folder):
        pytest.skip(f"this clone has no commit {FIRST_RELEASE}: git fetch --unshallow")
    (folder / ".cache").symlink_to(ROOT / ".cache")
    subprocess.run([sys.executable, "tools/pack.py"], cwd=folder, check=True)
    return folder / "dist/etcd.charm"


def test_the_first_release_is_refreshed_and_followed(first_release, tmp_path):
    """Juju 4.0 takes a charm with the same endpoints; for others a second application follows."""
    with open_model() as juju:
        juju.deploy(first_release, "etcd", num_units=3)
        wait_healthy(juju, 3)
        keys = Keys(juju, tmp_path)
        writer = ContinuousWriter(list_endpoints(juju.status()), keys.tls, WRITE_INTERVAL_S)
        writer.start()
        writer.wait_acknowledged(5, timeout_s=30)
        with pytest.raises(jubilant.CLIError, match="do not exist"):
            juju.refresh("etcd", path=ETCD)
        juju.deploy(ETCD, "standby")
        wait_healthy(juju, 1, "standby")
        follow(juju, tmp_path / "login")
        juju.wait(lambda status: "0 revisions" in status.apps["standby"].app_status.message)
        juju.refresh("etcd", path=UPGRADE)
        juju.wait(
            lambda status: is_healthy(status, 3) and read_digests(juju) == {read_digest(UPGRADE)},
            error=jubilant.any_error,
        )
        writer.wait_acknowledged(5, timeout_s=30)
        writer.stop()
        for endpoint in list_endpoints(juju.status()):
            assert writer.lost([endpoint], keys.tls) == []
        juju.run("standby/0", "promote")
        juju.wait(
            lambda status: all(
                "took over" in unit.workload_status.message
                for unit in status.get_units("etcd").values()
            ),
            timeout=60,  # update-status may come later
        )
        assert (
            writer.lost(
                list_endpoints(juju.status(), "standby"), Keys(juju, tmp_path, "standby").tls
            )
            == []
        )


def follow(juju: jubilant.Juju, folder: Path) -> None:
    """Let the application `standby` follow `etcd`."""
    folder.mkdir()
    fetch_credentials(juju, folder, parameters={"cn": "standby", "role": "root"})
    content = {
        "endpoints": ",".join(list_endpoints(juju.status())),
        "ca-certificate": (folder / "ca.crt").read_text(),
        "certificate": (folder / "client.crt").read_text(),
        "private-key": (folder / "client.key").read_text(),
    }
    secret = juju.add_secret("primary", content)
    juju.grant_secret("primary", "standby")
    juju.config("standby", {"follow": str(secret)})
