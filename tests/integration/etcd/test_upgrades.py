"""Upgrades on machines, under a writer: broken engines, reboots, pauses, and the last release.

`tests/simulation/charm/test_upgrades.py` tells the same stories in seconds. `FORMER_CHARM` names a packed
charm of the last release, which is otherwise packed from this repository's history.
"""

import os
import tarfile
import zipfile
from pathlib import Path

import jubilant
import pytest

from etcdwire.release import VERSION
from kvclient import RequestError
from tests.integration.etcd.by_hand import Operator
from tests.integration.etcd.conftest import ETCD, open_model
from tests.integration.etcd.programs import find_program, make_charm
from tests.integration.etcd.upgrade_story import deploy
from tests.kit.releases import LAST_RELEASE, LAST_VERSION, pack_release
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.weekly]


def make_bundle(folder: Path, defect: str) -> Path:
    with zipfile.ZipFile(make_charm(folder, defect)) as charm:
        charm.extractall(folder, [name for name in charm.namelist() if name.startswith("engine/")])
    with tarfile.open(folder / "bundle.tar.gz", "w:gz", compresslevel=1) as bundle:
        bundle.add(folder / "engine", "engine")
    return folder / "bundle.tar.gz"


@pytest.fixture
def last_release() -> Path:
    if given := os.environ.get("FORMER_CHARM"):
        return Path(given)
    return pack_release() or pytest.skip(f"no commit {LAST_RELEASE} here: git fetch --unshallow")


def test_the_last_release_is_refreshed_and_comes_back(last_release, tmp_path):
    with deploy(last_release, 3, tmp_path) as story:
        juju, sound = story.juju, f"{VERSION}+sound"
        juju.refresh("etcd", path=make_charm(tmp_path, "sound"))
        story.wait_running(sound)
        assert juju.status().apps["etcd"].version == sound
        assert juju.run("etcd/0", "members").results["output"].count(sound) == 3
        assert sound in juju.run("etcd/leader", "pre-refresh-check").results["rollback"]
        watcher = read_watcher(juju)
        assert "workload.watcher" in watcher
        juju.refresh("etcd", path=last_release)
        story.wait_running(LAST_VERSION)
        assert read_watcher(juju) != watcher


def read_watcher(juju):
    """Return the ID and the command line of the watcher's process, which must be running."""
    script = "cd /proc/$(systemctl show -P MainPID etcd-watch) && pwd && tr '\\0' ' ' <cmdline"
    return juju.exec(script, unit="etcd/0").stdout


def test_three_units_outlive_broken_engines_and_reboots(tmp_path):
    with deploy(make_charm(tmp_path, "sound"), 3, tmp_path) as story:
        juju, sound = story.juju, f"{VERSION}+sound"
        for defect in ("raises", "crashes", "fails", "hangs"):
            juju.refresh("etcd", path=make_charm(tmp_path, defect))
            if defect == "hangs":
                wait_for(story.is_on_trial, 300, "a member on trial")
                story.reboot()
            story.wait("blocked", f"upgrade to {VERSION}+{defect} failed")
            if defect == "crashes":
                story.reboot()
                story.check()
                story.wait("blocked", "out of order")
            assert story.read_running() == [sound] * 3
            story.check()


@pytest.mark.long
def test_one_unit_rolls_back_and_notices_internal_errors(tmp_path):
    with deploy(make_charm(tmp_path, "sound"), 1, tmp_path) as story:
        juju, sound = story.juju, f"{VERSION}+sound"
        juju.cli("attach-resource", "etcd", f"raftkv={make_bundle(tmp_path, 'forgets')}")
        story.wait("blocked", "pre-flight test: after a crash, it does not start: out of order")
        for defect in ("crashes", "fails"):
            juju.cli("attach-resource", "etcd", f"raftkv={make_bundle(tmp_path, defect)}")
            story.wait("blocked", f"upgrade to {VERSION}+{defect} failed")
            assert story.read_running() == [sound]
            story.check()
        juju.run("etcd/0", "resume-refresh", {"check-health-of-refreshed-units": False})
        juju.wait(lambda status: "internal errors" in status.apps["etcd"].app_status.message)
        with pytest.raises(jubilant.TaskError, match="internal errors"):
            juju.run("etcd/0", "health")
        (tmp_path / "empty.tar.gz").touch()
        juju.cli("attach-resource", "etcd", f"raftkv={tmp_path / 'empty.tar.gz'}")
        story.wait_running(sound)


def test_a_member_restarts_after_an_update_of_a_library(tmp_path):
    with deploy(ETCD, 1, tmp_path) as story:
        juju, look = story.juju, "systemctl show -p InvocationID raftkvd"
        before = juju.ssh("etcd/0", look)
        update = 'f=$(readlink -f /usr/lib/*/libssl.so.3); cp "$f" "$f.new"; mv "$f.new" "$f"'
        juju.exec(f"{update}; JUJU_DISPATCH_PATH=hooks/update-status ./dispatch", unit="etcd/0")
        assert juju.ssh("etcd/0", look) != before
        story.check()


def test_etcd_is_tried_and_rolled_back_too(tmp_path):
    """A byte more makes another build. One that lacks the flag --config-file does not start."""
    programs = {name: str(find_program(name)) for name in ("etcd", "etcdctl")}
    (tmp_path / "next").write_bytes(Path(programs["etcd"]).read_bytes() + b"\0")
    broken = Path(programs["etcd"]).read_bytes().replace(b"config-file", b"confiq-file")
    (tmp_path / "broken").write_bytes(broken)
    with deploy(ETCD, 1, tmp_path, config={"engine": "etcd"}, resources=programs) as story:
        juju, look = story.juju, "readlink /opt/etcd-engine/current"
        before = juju.ssh("etcd/0", look)
        juju.cli("attach-resource", "etcd", f"etcd={tmp_path / 'broken'}")
        story.wait("blocked", "pre-flight test")
        assert juju.ssh("etcd/0", look) == before
        juju.cli("attach-resource", "etcd", f"etcd={tmp_path / 'next'}")
        juju.wait(lambda _: juju.ssh("etcd/0", look) != before, successes=1)
        story.wait("active", "tolerates")
        story.check()


def test_a_refresh_from_0_3_0_keeps_lock_outs_and_added_permissions(tmp_path):
    with open_model() as juju:
        juju.deploy(pack_release("50802e05") or pytest.skip("needs a full clone"), "etcd")
        operator = Operator(juju, "raftkv", 1, tmp_path)
        juju.run("etcd/0", "generate-client-certificates", {"cn": "bob"})
        juju.run("etcd/0", "generate-client-certificates", {"cn": "eve", "role": "read-all-keys"})
        operator.step("""ctl user delete operator; ctl user revoke-role bob all-keys
            ctl role grant-permission read-all-keys readwrite locks/ --prefix""")
        juju.refresh("etcd", path=ETCD)
        operator.wait_reported("role read-all-keys has readwrite on prefix 'locks/'")
        juju.wait(lambda now: now.apps["etcd"].version.startswith(VERSION), successes=1)
        assert operator.wait_healthy().apps["etcd"].app_status.message.count(" ago") == 0
        with pytest.raises(RequestError, match="permission denied"):
            operator.keys.get("any")
        lines = juju.run("etcd/0", "list-certificates").results["output"].splitlines()
        assert {line.split()[0] for line in lines if "locked out" in line} == {"operator", "bob"}
        assert juju.run("etcd/0", "health").results["healthy"] == "true"
