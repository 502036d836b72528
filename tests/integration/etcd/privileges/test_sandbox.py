"""Members work in their sandbox, and run without it on a machine that does not allow it."""

from concurrent.futures import ThreadPoolExecutor

import jubilant
import pytest

from etcdwire.release import VERSION
from kvclient import Client
from tests.integration.etcd.conftest import ETCD, open_model
from tests.integration.etcd.privileges.shell import SCORES, is_sandboxed, read_score, run
from tests.integration.etcd.programs import find_program, make_charm
from tests.integration.etcd.stories import Keys, wait_healthy
from tests.integration.etcd.upgrade_story import deploy
from tests.kit.disks import small_disk
from tests.kit.releases import LAST_VERSION, pack_release
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.weekly]

NOTE = "no sandbox: "
PLANTED = "/etc/systemd/system/service.d/planted.conf"
REFUSE_SANDBOX = f"""
mkdir -p /etc/systemd/system/service.d
cat >{PLANTED} <<'END'
[Service]
ExecStartPre=/bin/sh -c 'case %n in etcd*|raftkv*) ! grep -q "^CapBnd:.0000000000" /proc/self/status ;; esac'
END
sync -f /etc; systemctl daemon-reload
"""
"""As on a machine that lets no service drop its capabilities."""
NEED_MORE = """
mkdir -p /etc/systemd/system/raftkvd.service.d
printf '[Service]\\nExecStartPre=/usr/bin/setarch -R /bin/true\\n' >/etc/systemd/system/raftkvd.service.d/own.conf
systemctl daemon-reload
"""
"""An operator's drop-in that needs a filtered system call. The check's temporary member does not have it."""


def describe(engine):
    """Return the member's service, and how to deploy that engine."""
    names = ("etcd", "etcdctl") if engine == "etcd" else ()
    resources = {name: str(find_program(name)) for name in names}
    return "etcd-member" if names else "raftkvd", resources


def wait_dropped(juju, *dropped):
    """Wait until the cluster is healthy, and exactly these units say that they have no sandbox."""

    def is_reached(status):
        app = status.apps["etcd"]
        noted = {name for name, one in app.units.items() if NOTE in one.workload_status.message}
        is_settled = jubilant.all_active(status) and jubilant.all_agents_idle(status)
        return is_settled and noted == set(dropped) and "restart" not in app.app_status.message

    juju.wait(is_reached, error=jubilant.any_error, successes=2)


def list_sandboxed(juju, units, member="raftkvd"):
    return [[is_sandboxed(juju, unit, one) for one in (member, "etcd-watch")] for unit in units]


@pytest.mark.parametrize("engine", ["raftkv", "etcd"])
def test_a_member_that_its_sandbox_stops_runs_without_it_until_a_reboot(engine, tmp_path):
    member, resources = describe(engine)
    with deploy(ETCD, 1, tmp_path, config={"engine": engine}, resources=resources) as story:
        juju = story.juju
        assert list_sandboxed(juju, story.units, member) == [[True, True]]
        run(juju, "etcd/0", f"{REFUSE_SANDBOX} systemctl kill --signal=KILL {member} etcd-watch")
        wait_dropped(juju, "etcd/0")
        assert list_sandboxed(juju, story.units, member) == [[False, False]]
        story.check()
        run(juju, "etcd/0", f"rm {PLANTED}; sync -f /etc")
        story.reboot()
        wait_dropped(juju)
        assert list_sandboxed(juju, story.units, member) == [[True, True]]
        story.check()


def test_a_refresh_brings_the_sandbox_where_it_works_and_a_rollback_removes_it(tmp_path):
    release = pack_release() or pytest.skip("needs a full clone")
    with deploy(release, 3, tmp_path) as story:
        juju = story.juju
        run(juju, "etcd/2", REFUSE_SANDBOX)  # that unit upgrades first
        run(juju, "etcd/1", NEED_MORE)
        juju.refresh("etcd", path=make_charm(tmp_path, "sound"))
        story.wait_running(f"{VERSION}+sound")
        wait_dropped(juju, "etcd/1", "etcd/2")
        assert list_sandboxed(juju, story.units) == [[True, True], [False, False], [False, False]]
        assert "has failed" not in juju.debug_log(limit=100_000)
        juju.refresh("etcd", path=release)
        story.wait_running(LAST_VERSION)
        assert list_sandboxed(juju, story.units) == [[False, False]] * 3
        for unit in story.units:
            assert not run(juju, unit, "grep -ls SystemCall /etc/systemd/system/*etcd* || true")


def test_a_member_loses_its_sandbox_only_if_that_is_why_it_keeps_crashing(tmp_path):
    folder = "/etc/systemd/system/raftkvd.service.d"
    with deploy(ETCD, 1, tmp_path) as story:
        juju, kill = story.juju, "systemctl daemon-reload; systemctl kill --signal=KILL raftkvd"
        broken = f"printf '[Service]\\nExecStartPre=/bin/false\\n' >{folder}/own.conf"
        run(juju, "etcd/0", f"mkdir -p {folder}; {broken}; {kill}")
        juju.wait(jubilant.all_blocked, successes=1)
        juju.exec(f"rm {folder}/own.conf; systemctl daemon-reload", unit="etcd/0")
        wait_dropped(juju)
        assert list_sandboxed(juju, story.units) == [[True, True]]
        run(juju, "etcd/0", NEED_MORE + kill)
        wait_dropped(juju, "etcd/0")
        assert list_sandboxed(juju, story.units) == [[False, False]]
        story.check()


def test_a_cluster_comes_back_if_no_machine_allows_the_sandbox_after_a_reboot(tmp_path):
    with deploy(ETCD, 3, tmp_path) as story:
        for unit in story.units:
            run(story.juju, unit, REFUSE_SANDBOX)
        story.reboot()
        wait_dropped(story.juju, *story.units)
        story.check()


@pytest.mark.parametrize("engine", ["raftkv", "etcd"])
def test_members_do_all_their_work_in_the_sandbox(engine, tmp_path):
    member, resources = describe(engine)
    config = {"engine": engine, "port": 443, "snapshot_count": "100"}
    config |= {} if resources else {"audit-log": "all"}
    with small_disk(tmp_path / "disk", "btrfs", size_mib=3000) as disk, open_model() as juju:
        storage = {"data": f"{disk},900M"}
        juju.deploy(ETCD, "etcd", config=config, resources=resources, storage=storage)
        wait_healthy(juju, 1)
        if engine == "raftkv":
            start_workers(juju)
        keys = Keys(juju, tmp_path)
        keys.endpoints = [url.replace(":2379", ":443") for url in keys.endpoints]
        with (
            Client(keys.endpoints, tls=keys.tls, timeout_s=30) as client,
            ThreadPoolExecutor(8) as pool,
        ):  # more than either engine keeps in its log
            list(pool.map(lambda number: client.put(f"key/{number}", "value"), range(6000)))
        juju.run("etcd/0", "snapshot")
        juju.run("etcd/0", "compact")
        juju.run("etcd/0", "defrag")
        juju.add_unit("etcd")
        status = wait_healthy(juju, 2)
        keys.endpoints = [f"https://{status.apps['etcd'].units['etcd/1'].public_address}:443"]
        assert keys.get("key/5999") == "value"
        assert list_sandboxed(juju, ["etcd/0", "etcd/1"], member) == [[True, True]] * 2
        assert read_score(juju, "etcd/0", member) <= SCORES[member]
        journals = [run(juju, f"etcd/{n}", f"journalctl -u {member} -u etcd-watch") for n in "01"]
        assert "snapshot" in journals[1]
        assert "not permitted" not in "".join(journals)
        if engine == "raftkv":
            assert "key/5999" in run(juju, "etcd/0", "tail -n 2000 /var/log/etcd/audit.log")
        else:  # only the watcher notices this before update-status
            run(
                juju,
                "etcd/1",
                "systemctl stop 'etcd-wake-*'; rm /var/lib/etcd-charm/data/*/snap/db",
            )
            look = "systemctl show -P InvocationID etcd-member"
            before = run(juju, "etcd/1", look)
            wait_for(lambda: has_reacted(juju, look, before), 15, "the watcher triggers a hook")


def has_reacted(juju, look, before):
    unit = juju.status().apps["etcd"].units["etcd/1"]
    return not unit.is_active or run(juju, "etcd/1", look) != before


def start_workers(juju):
    script = """mkdir -p /etc/systemd/system/raftkvd.service.d
        printf '[Service]\\nEnvironment=PYTHON_CPU_COUNT=4\\n' >/etc/systemd/system/raftkvd.service.d/z.conf
        systemctl daemon-reload; systemctl restart raftkvd"""
    juju.exec(script, unit="etcd/0")
    look = "grep -ls 'raftkv[.]server[.]workers' /proc/[0-9]*/cmdline | wc -l"
    wait_for(lambda: run(juju, "etcd/0", look) == "2", 20, "two workers run")
