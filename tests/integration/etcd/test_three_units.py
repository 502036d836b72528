"""The life of one cluster: refreshed from the last release, related, rebooted, restored and rebuilt.

The tests are one story on one model. A client writes throughout, and no acknowledged write may be lost.
From the refresh on, members have a worker process, as they do on more than two cores.

Each unit's news runs a hook on every other unit. To save time, the steps with relations come last, on the
one unit that is left. The manual's pages and `test_consumers` relate three units.

`./run test-juju` runs the story on a real controller. It injects no faults, so three units remain.
"""

import json
import os
import random

import jubilant
import pytest

from kvclient import Client, RequestError
from tests.integration.etcd.applications import TENANT_HOME, fetch_files, pack_agent, proxied
from tests.integration.etcd.conftest import BUCKET, BUNDLE, CONSUMER, EASYRSA, ETCD, GIVEN, TENANT
from tests.integration.etcd.controller import BASE, IS_LOCAL, OWN_BASE
from tests.integration.etcd.programs import read_programs
from tests.integration.etcd.stories import (
    WRITE_INTERVAL_S,
    Keys,
    is_healthy,
    leader_of,
    list_endpoints,
    reaches,
)
from tests.integration.etcd.sweep import Sweep
from tests.kit.bucket_server import find_own_address, serve_bucket
from tests.kit.builds import IS_COMPILED, LIBRARY
from tests.kit.releases import LAST_RELEASE, pack_release
from tests.kit.sweeps import FIRST_SEED
from tests.kit.waiting import wait_for
from tests.kit.writer import ContinuousWriter

pytestmark = [pytest.mark.integration, pytest.mark.story]

NEIGHBOURS = {"easyrsa": EASYRSA, "app": CONSUMER, "tenant": TENANT, "s3-integrator": BUCKET}
"""The applications to relate to. They share one machine."""
THREE_CORES = (
    "mkdir -p /etc/systemd/system/raftkvd.service.d && cd /etc/systemd/system/raftkvd.service.d && "
    "printf '[Service]\\nEnvironment=PYTHON_CPU_COUNT=3\\n' >cores.conf && systemctl daemon-reload"
)


def wait_settled(juju, members, error=jubilant.any_error):
    def is_settled(status):
        return is_healthy(status, members) and jubilant.all_agents_idle(status, "etcd")

    return juju.wait(is_settled, error=error, successes=2)


def wait_assigned(juju, app):
    """Return the machine of an application's only unit. Juju assigns it after `deploy` returns."""

    def find_machine(status):
        return "".join(unit.machine for unit in status.apps[app].units.values())

    return find_machine(juju.wait(find_machine, successes=1))


@pytest.fixture(scope="module")
def release():
    return pack_release(for_all_bases=BASE != OWN_BASE)


@pytest.fixture(scope="module")
def keys(juju, release, tmp_path_factory):
    if IS_LOCAL:
        juju.model_config({"localjuju-lease-seconds": 5})
    elif OWN_BASE is None:
        pytest.fail("no Ubuntu has this Python: remove .venv and dist, and set PYTHON=python3.12")
    pool = os.environ.get("JUJU_STORAGE_POOL", "loop")
    juju.deploy(release or ETCD, "etcd", base=BASE, num_units=3, storage={"data": f"{pool},1G"})
    for unit in wait_settled(juju, 3).apps["etcd"].units:
        juju.exec(THREE_CORES, unit=unit)
    return Keys(juju, tmp_path_factory.mktemp("credentials"))


@pytest.fixture
def size(keys):
    return len(keys.endpoints)


@pytest.fixture
def writer(juju, keys):
    """Writes while a test runs; afterwards every member must have all that was acknowledged."""
    writer = ContinuousWriter(keys.endpoints, keys.tls, WRITE_INTERVAL_S)
    writer.start()
    try:
        writer.wait_acknowledged(3, timeout_s=30)
        yield writer
        keys.endpoints = list_endpoints(juju.status())
        writer.use_endpoints(keys.endpoints)
        writer.wait_acknowledged(3, timeout_s=30)
    finally:
        writer.stop()
    for endpoint in keys.endpoints:
        assert writer.lost([endpoint], keys.tls) == []


@pytest.fixture(scope="module")
def bucket(juju, keys, tmp_path_factory):
    unit, *_ = juju.status().apps["etcd"].units.values()
    address = find_own_address(unit.public_address)
    with serve_bucket(address, tmp_path_factory.mktemp("bucket")) as server:
        yield server


def test_the_last_release_is_refreshed(juju, release, writer):
    if release is None:
        pytest.skip(f"this clone has no commit {LAST_RELEASE}: git fetch --unshallow")
    before = read_programs(juju)
    juju.refresh("etcd", path=ETCD)

    def is_refreshed(status):
        is_quiet = jubilant.all_active(status, "etcd") and jubilant.all_agents_idle(status, "etcd")
        return (
            is_quiet and is_healthy(status, 3) and not read_programs(juju).items() & before.items()
        )

    juju.wait(is_refreshed, error=jubilant.any_error, successes=1)
    assert juju.run("etcd/0", "health").results["output"].count("is healthy: https://") == 3
    for unit in before:
        assert (
            "raftkv.server.workers" in juju.exec("systemctl status -l raftkvd", unit=unit).stdout
        )


@pytest.mark.weekly  # it needs the refresh, which the gate runs in another part
@pytest.mark.skipif(not (GIVEN or IS_COMPILED), reason="this run is of the interpreted charm")
@pytest.mark.usefixtures("keys")
def test_every_unit_runs_the_compiled_engine(juju):
    maps = "cat /proc/$(systemctl show -p MainPID --value raftkvd)/maps"
    for unit in juju.status().apps["etcd"].units:
        assert LIBRARY in juju.exec(maps, unit=unit).stdout, unit


def test_the_data_is_on_the_attached_storage_and_keys_are_private(juju, keys):
    look = 'storage-get -s "$(storage-list data)" location; readlink /var/lib/etcd-charm/data'
    storage, data = juju.exec(look, unit="etcd/1").stdout.split()
    assert data == f"{storage}/data"
    readable = "find /etc/etcd /var/lib/etcd-charm -perm /o+r -name '*.key'"
    assert juju.exec(readable, unit="etcd/1").stdout == ""
    assert "PRIVATE KEY" not in juju.cli("show-unit", "etcd/1")


def test_a_sample_of_the_sweep_heals_beside_a_paused_unit(juju, keys, tmp_path):
    status = wait_settled(juju, 3)
    unit = leader_of(status)
    sweep = Sweep(juju, unit, tmp_path, paused=max(set(status.apps["etcd"].units) - {unit}))
    faults = {one.name: one for one in sweep.list_faults() if not one.may_lose_data}
    named = [f"empty {sweep.data.parent}/cluster-token", "disable auth", f"disown {sweep.data}"]
    for name in named + random.Random(FIRST_SEED).sample(sorted(faults), 2):
        sweep.check(faults[name], restarts=name.startswith("disown"))
    sweep.resume()


@pytest.mark.weekly
def test_a_unit_is_added_and_the_juju_leader_is_removed(juju, writer):
    juju.add_unit("etcd")
    former = leader_of(wait_settled(juju, 4))
    juju.remove_unit(former, destroy_storage=True)
    wait_settled(juju, 3, error=None)  # the leaver's hook fails until it is safe to leave
    status = juju.wait(lambda now: any(unit.leader for unit in now.apps["etcd"].units.values()))
    members = json.loads(juju.run(leader_of(status), "members").results["members"])
    assert sorted(member["client-urls"] for member in members) == sorted(list_endpoints(status))


def test_every_machine_reboots(juju, writer):
    units = juju.status().apps["etcd"].units
    for fault in ("crash", "start"):
        juju.cli("fault", fault, *units)
    writer.wait_acknowledged(3, timeout_s=120)
    wait_settled(juju, 3, error=None)  # a hook that the crash killed fails, and Juju repeats it


def test_a_lost_quorum_is_rebuilt_from_the_survivor(juju, keys):
    survivor = leader_of(juju.status())
    others = [unit for unit in juju.status().apps["etcd"].units if unit != survivor]
    cluster = juju.run(survivor, "members").results["cluster-id"]
    last = keys.put("last", "kept")
    keys.endpoints = [f"https://{juju.status().apps['etcd'].units[survivor].public_address}:2379"]
    assert keys.get("last") == "kept"
    juju.cli("fault", "crash", *others)
    juju.run(survivor, "rebuild-cluster", {"confirm": cluster})
    juju.remove_unit(*others, force=True)
    wait_settled(juju, 1, error=None)
    assert keys.get("last") == "kept"
    assert keys.put("rebuilt", "yes") > last


def test_the_only_unit_is_replaced_after_its_agent_has_restarted(juju, keys, writer):
    (former,) = juju.status().apps["etcd"].units
    juju.cli("fault", "restart-agent", former)
    juju.add_unit("etcd")
    juju.remove_unit(former)
    juju.wait(lambda status: former not in status.apps["etcd"].units and is_healthy(status, 1))
    keys.endpoints = list_endpoints(juju.status())
    assert keys.get("last") == "kept"


def test_every_endpoint_is_related(juju, size, bucket, tmp_path):
    juju.deploy(pack_agent(tmp_path), "agent", base=BASE)
    machine = None
    for name, charm in NEIGHBOURS.items():
        resources = {"raftkv": str(BUNDLE)} if charm == CONSUMER else None
        juju.deploy(charm, name, base=OWN_BASE, resources=resources, to=machine)
        machine = machine or wait_assigned(juju, name)
    secret = juju.add_secret(
        "s3", {"access-key": bucket.access_key, "secret-key": bucket.secret_key}
    )
    juju.grant_secret(secret, "s3-integrator")
    place = {"endpoint": bucket.url, "bucket": "backups", "s3-uri-style": "path"}
    juju.config("s3-integrator", {**place, "credentials": secret})
    for ours, theirs in {
        "certificates": "easyrsa:client",
        "db": "app:store",
        "proxy": "app:proxy",
        "etcd-client": "tenant:etcd",
        "s3-parameters": "s3-integrator",
        "cos-agent": "agent",
    }.items():
        juju.integrate(f"etcd:{ours}", theirs)

    def is_served(status):
        tenant = status.apps["tenant"].units["tenant/0"].workload_status.message
        is_ready = jubilant.all_active(status, "app") and f"{size} endpoint(s)" in tenant
        return is_ready and is_healthy(status, size) and jubilant.all_agents_idle(status)

    juju.wait(is_served, error=jubilant.any_error)


def test_the_tls_provider_signs_the_servers(juju, keys, tmp_path_factory):
    def is_signed(status):
        look = "openssl x509 -noout -issuer -in /etc/etcd/tls/server.crt"
        units = status.apps["etcd"].units
        return all("easyrsa" in juju.exec(look, unit=unit).stdout for unit in units)

    juju.wait(is_signed, error=jubilant.any_error, successes=1)
    keys.tls = Keys(juju, tmp_path_factory.mktemp("credentials")).tls  # with the provider's CA
    assert keys.put("signed", "yes")


def test_related_applications_use_the_cluster(juju, keys, tmp_path):
    wait_for(lambda: keys.get("consumers/app/0") is not None, 60, "the application writes")

    def is_proxied():
        try:
            return "node" in proxied(juju, "-XPUT", "-d", "value=db-1", unit="app/0")
        except jubilant.TaskError:
            return False

    wait_for(is_proxied, 60, "the proxy serves")
    tls = fetch_files(juju, "tenant/0", TENANT_HOME, tmp_path)
    with Client(keys.endpoints, tls=tls, timeout_s=20) as client:
        assert client.get("/tenant/tenant/0") == b"1"
        with pytest.raises(RequestError, match="permission denied"):
            client.get("consumers/app/0")


def test_the_monitoring_agent_finds_the_metrics(juju, keys):
    unit = min(juju.status().apps["etcd"].units)
    (agent,) = juju.status().apps["etcd"].units[unit].subordinates
    (relation,) = json.loads(juju.cli("show-unit", agent, "--format", "json"))[agent][
        "relation-info"
    ]
    entry = relation["related-units"][unit]
    jobs = json.loads(entry["data"]["config"])["metrics_scrape_jobs"]
    targets = [job["static_configs"][0]["targets"][0] for job in jobs]
    pages = [juju.exec(f"curl -sS http://{target}/metrics", unit=unit) for target in targets]
    assert "\netcd_server_has_leader 1\n" in pages[0].stdout
    assert "\netcd_charm_certificate_expiry_timestamp_seconds " in pages[1].stdout


def test_a_removed_relation_revokes_its_access(juju, size):
    juju.remove_application("app", "tenant", "agent")
    juju.wait(lambda status: not {"app", "tenant", "agent"} & set(status.apps), successes=1)
    leader = leader_of(wait_settled(juju, size))
    lines = juju.run(leader, "list-certificates").results["output"].splitlines()
    assert {line.split()[-1] for line in lines if line.startswith("db-app-")} == {"revoked"}


def test_a_snapshot_and_archived_changes_are_restored_from_the_bucket(juju, keys, size):
    leader = leader_of(juju.status())
    assert "id" in juju.run(leader, "snapshot").results["snapshot"]
    good = keys.put("kept", "after the snapshot")
    mistake = keys.put("kept", "by mistake")
    juju.wait(lambda _: reaches(juju, leader, mistake), successes=1)
    state = juju.run(leader, "restore", {"revision": good}).results["restore"]["state"]
    assert state == ("restored" if size == 1 else "started")
    wait_settled(juju, size)
    assert keys.get("kept") == "after the snapshot"
    assert keys.put("restored", "yes") > mistake, "revisions never go back"
    juju.remove_relation("etcd:s3-parameters", "s3-integrator")
