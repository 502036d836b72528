"""The compiled engine decides as the interpreted one does, and the charm rolls out either.

The gate's daemon and charm parts run their own tests on the compiled build; see ``tests/parts.py``.
"""

import os
import re
import subprocess
import sys

import pytest

from tests.integration.etcd.conftest import read_charm_version
from tests.integration.etcd.upgrade_story import deploy
from tests.kit.builds import COMPILED_TREE, INTERPRETED_TREE, LIBRARY
from tests.kit.bundles import COMPILED, unpack_engine
from tests.kit.releases import LAST_VERSION, ROOT, pack_release
from tests.kit.sweeps import SWEEP

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not COMPILED_TREE.exists(), reason="needs gcc, python3-dev and ./run pack"),
]

CHARM = ROOT / "dist/etcd.charm"
SEEDS = 100 * SWEEP // 8
REFUSE_COMPILED = f"""
mkdir -p /etc/systemd/system/raftkvd.service.d
cat >/etc/systemd/system/raftkvd.service.d/test.conf <<'END'
[Service]
ExecStartPost=+/bin/sh -c '! grep -q {LIBRARY} /proc/$MAINPID/maps'
END
systemctl daemon-reload
"""


@pytest.fixture(scope="module")
def bundle():
    command = [sys.executable, ROOT / "tools/pack.py", "--compiled"]
    assert "already compiled" in subprocess.check_output(command, text=True)
    return COMPILED


def test_the_bundle_is_compiled_and_says_so(bundle, tmp_path):
    engine = unpack_engine(bundle, tmp_path)
    command = [sys.executable, "-m", "raftkv", "--version"]
    assert subprocess.check_output(command, cwd=engine).split()[2].endswith(b"compiled")
    command = [sys.executable, "-c", "import raftkv.raft.core as core; print(core.__file__)"]
    assert subprocess.check_output(command, cwd=engine).endswith(b".so\n")


def test_simulations_have_the_same_traces_on_both_builds():
    def simulate(sources):
        command = [sys.executable, "-m", "tests.simulation", f"--seeds={SEEDS}"]
        environment = {**os.environ, "PYTHONPATH": str(sources)}
        text = subprocess.check_output(command, cwd=ROOT, env=environment, text=True)
        return re.findall(r"seed +\d+ +trace \w+", text)

    traces = simulate(COMPILED_TREE)
    assert len(traces) == SEEDS
    assert traces == simulate(INTERPRETED_TREE)


@pytest.mark.weekly
@pytest.mark.integration
def test_mixed_units_come_from_the_last_release_and_return(tmp_path):
    release = pack_release() or pytest.skip("needs a full clone")
    version = read_charm_version()
    with deploy(release, 3, tmp_path) as story:
        juju, mixed = story.juju, [f"{version}.compiled", version, f"{version}.compiled"]
        juju.exec(REFUSE_COMPILED, unit="etcd/1")
        juju.refresh("etcd", path=CHARM)
        juju.wait(lambda _: story.read_running() == mixed, delay=10, successes=1)
        story.wait("active", "tolerates")
        story.check()
        assert juju.run("etcd/0", "members").results["output"].count(".compiled") == 2
        assert "the compiled engine has failed" in juju.cli("debug-log", "--replay", "--no-tail")
        juju.config("etcd", {"compiled-engine": False})
        story.wait_running(version)
        juju.refresh("etcd", path=release)
        story.wait_running(LAST_VERSION)


@pytest.mark.weekly
@pytest.mark.integration
def test_a_new_unit_is_compiled_and_takes_a_compiled_bundle(bundle, tmp_path):
    with deploy(CHARM, 1, tmp_path) as story:
        juju, look = story.juju, "readlink /opt/raftkv/current"
        assert story.read_running() == [f"{read_charm_version()}.compiled"]
        (tmp_path / "empty.tar.gz").touch()
        for file, build in ((bundle, "bundle-"), (tmp_path / "empty.tar.gz", "charm-")):
            juju.cli("attach-resource", "etcd", f"raftkv={file}")
            juju.wait(lambda _, name=build: name in juju.ssh("etcd/0", look), successes=1)
            story.wait("active", "tolerates")
            story.check()
            assert story.read_running() == [juju.status().apps["etcd"].version]
            assert story.read_running()[0].endswith("compiled")
