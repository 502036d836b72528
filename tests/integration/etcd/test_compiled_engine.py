"""The compiled engine passes conformance and fault tests, and the charm rolls it out.

Compiled code checks its type annotations at run time, so a wrong one fails only here.
"""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from tests.integration.etcd.conftest import ETCD
from tests.integration.etcd.upgrade_story import deploy
from tests.kit.bundles import COMPILED, unpack_engine
from tests.kit.servers import ROOT
from tests.kit.sweeps import SWEEP

pytestmark = pytest.mark.long

SEEDS = 100 * SWEEP // 8
DAEMON_TESTS = """
    access archive audit_log call_endings certificates damage deadlines failover faults
    formats histories leases locks lost_disks restore space standby
"""
SUITES = {
    "conformance": ["tests/conformance/api/test_api.py", "-k", "raftkv or workers"],
    "differential": ["tests/differential"],
    "daemon": [
        next(ROOT.glob(f"tests/integration/daemon/**/test_{name}.py"))
        for name in DAEMON_TESTS.split()
    ],
    "failed-syncs": ["tests/integration/daemon/server/disks/test_failed_syncs.py"],
}
LONG_SUITES = {"conformance", "failed-syncs"}
"""In their default form, the first does not run both with and without workers, and the second has no test."""


@pytest.fixture(scope="module")
def engine(tmp_path_factory):
    if not (shutil.which("gcc") and Path(sysconfig.get_path("include"), "Python.h").exists()):
        pytest.skip("compiling needs gcc and python3-dev")
    subprocess.run([sys.executable, ROOT / "tools/pack.py", "--compiled"], check=True)
    return unpack_engine(COMPILED, tmp_path_factory.mktemp("compiled"))


def read_version(engine):
    command = [sys.executable, "-m", "raftkv", "--version"]
    return subprocess.check_output(command, cwd=engine, text=True).split()[2]


def test_version_names_the_build(engine):
    assert read_version(engine).endswith("compiled")
    command = [sys.executable, "-c", "import raftkv.raft.core as core; print(core.__file__)"]
    assert subprocess.check_output(command, cwd=engine).endswith(b".so\n")


@pytest.mark.parametrize("suite", SUITES)
def test_suite_passes(engine, suite, tmp_path):
    tier = "long" if suite in LONG_SUITES else "default"
    environment = {**os.environ, "ENGINE_SOURCES": str(engine)}
    options = ["-q", f"--tier={tier}", "-n2", "--dist=loadgroup", f"--basetemp={tmp_path}"]
    command = [sys.executable, "-m", "pytest", *options, *SUITES[suite]]
    assert subprocess.call(command, cwd=ROOT, env=environment) == 0


def test_simulations_have_the_same_traces_as_with_the_default_build(engine):
    def simulate(sources):
        command = [sys.executable, "-m", "tests.simulation", f"--seeds={SEEDS}"]
        environment = {**os.environ, "PYTHONPATH": str(sources)}
        text = subprocess.check_output(command, cwd=ROOT, env=environment, text=True)
        return re.findall(r"seed +\d+ +trace \w+", text)

    traces = simulate(engine)
    assert len(traces) == SEEDS
    assert traces == simulate(ROOT / "src")


@pytest.mark.weekly
@pytest.mark.integration
def test_charm_rolls_it_out_and_back(engine, tmp_path):
    with deploy(ETCD, 3, tmp_path) as story:
        default = story.read_running()[0]
        story.juju.cli("attach-resource", "etcd", f"raftkv={COMPILED}")
        story.wait_running(read_version(engine))
        assert story.juju.status().apps["etcd"].version == read_version(engine)
        (tmp_path / "empty.tar.gz").touch()
        story.juju.cli("attach-resource", "etcd", f"raftkv={tmp_path / 'empty.tar.gz'}")
        story.wait_running(default)
