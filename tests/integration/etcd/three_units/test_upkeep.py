"""Options, storage and upkeep of a running cluster, under continuous writes.

The tests are one story; at the end of each, nothing that was acknowledged may be missing.
"""

import json
import re

import jubilant
import pytest

from kvclient import Client
from tests.integration.etcd.conftest import ETCD, open_model
from tests.integration.etcd.programs import find_program
from tests.integration.etcd.stories import (
    WRITE_INTERVAL_S,
    Keys,
    is_guarded,
    is_healthy,
    leader_of,
    list_advertised,
    list_endpoints,
    message_of,
    wait_healthy,
)
from tests.kit.waiting import wait_for
from tests.kit.writer import ContinuousWriter

pytestmark = [pytest.mark.integration, pytest.mark.weekly]

WRITES = 5
ONE_ENGINE = pytest.mark.parametrize("engine", ["raftkv"], indirect=True)
"""For what the charm does in the same way with either engine."""


@pytest.fixture(scope="module", params=["raftkv", "etcd"])
def engine(request):
    return request.param


@pytest.fixture(scope="module")
def service(engine):
    return {"raftkv": "raftkvd", "etcd": "etcd-member"}[engine]


@pytest.fixture(scope="module")
def juju(engine, request):
    """The units that are there; etcd has a model of its own."""
    if engine == "raftkv":
        yield request.getfixturevalue("shared")
        return
    with open_model() as model:
        model.model_config({"localjuju-lease-seconds": 5})
        resources = {name: str(find_program(name)) for name in ("etcd", "etcdctl")}
        config = {"engine": "etcd"}
        model.deploy(ETCD, "etcd", num_units=3, config=config, resources=resources)
        wait_healthy(model, 3)
        yield model


@pytest.fixture(scope="module")
def keys(juju, tmp_path_factory):
    return Keys(juju, tmp_path_factory.mktemp("credentials"))


@pytest.fixture
def writer(juju, keys):
    """Writes through all members while a test runs; nothing of it may be lost."""
    writer = ContinuousWriter(list_endpoints(juju.status()), keys.tls, WRITE_INTERVAL_S)
    writer.start()
    writer.wait_acknowledged(WRITES, timeout_s=30)
    yield writer
    writer.wait_acknowledged(WRITES, timeout_s=30)
    writer.stop()
    print(f"longest pause {writer.longest_pause_s():.2f} s, {writer.failures_count} failed")


def test_members_and_the_application_say_how_they_are(juju, keys):
    rows = json.loads(juju.run("etcd/0", "members").results["members"])
    assert {row["name"] for row in rows} == {"etcd0", "etcd1", "etcd2"}
    assert [row["role"] for row in rows].count("leader") == 1
    status = juju.status().apps["etcd"].app_status
    assert status.current == "active"
    news = r"(, \w+ authority replaced \d+ \w+ ago)?"  # by the stories before
    assert re.fullmatch(f"3 members, tolerates 1 failure{news}", message_of(status))


def test_leadership_is_handed_to_whom_it_is_asked_to(juju, writer):
    for name in ("etcd1", "etcd2"):
        juju.run("etcd/0", "transfer-leadership", {"to": name})
        wait_for(
            lambda name=name: (
                next(
                    row["name"]
                    for row in json.loads(juju.run("etcd/0", "members").results["members"])
                    if row["role"] == "leader"
                )
                == name
            ),
            10,
            f"{name} leads",
        )


def test_a_paused_member_stays_stopped_and_comes_back(juju, service, writer):
    unit = leader_of(juju.status())
    juju.run(unit, "pause")
    juju.wait(
        lambda status: status.apps["etcd"].units[unit].workload_status.current == "maintenance"
    )
    assert (
        juju.exec(f"systemctl is-active {service} || true", unit=unit).stdout.strip() != "active"
    )
    with pytest.raises(jubilant.TaskError, match="force=true"):
        juju.run(next(name for name in juju.status().apps["etcd"].units if name != unit), "pause")
    juju.run(unit, "resume")
    wait_healthy(juju, 3)


@ONE_ENGINE
def test_a_reset_is_followed_though_juju_reports_none(juju, writer):
    """Juju 4.0 sends no config-changed for it; the next update-status is minutes away."""

    def is_at(level: str) -> bool:
        look = f"grep -c 'log-level: \"{level}\"' /etc/etcd/etcd.conf.yml || true"
        units = juju.status().apps["etcd"].units
        return all(juju.exec(look, unit=unit).stdout.strip() == "1" for unit in units)

    juju.config("etcd", {"log-level": "warn"})
    wait_for(lambda: is_at("warn"), 60, "the option")
    wait_healthy(juju, 3)
    juju.config("etcd", reset="log-level")
    wait_for(lambda: is_at("info"), 90, "the reset")
    wait_healthy(juju, 3)


@ONE_ENGINE
def test_a_port_that_another_program_has_stops_nobody(juju, keys, writer):
    unit = max(juju.status().apps["etcd"].units)
    program = "systemd-run --quiet --unit=stranger python3 -m http.server 8080"
    juju.exec(program, unit=unit)
    text = "wrong option port: another program on this machine has the port 8080"

    def is_named(status: jubilant.Status) -> bool:
        units = status.apps["etcd"].units
        others = (one for name, one in units.items() if name != unit)
        return text in units[unit].workload_status.message and all(
            one.workload_status.current == "active" for one in others
        )

    juju.config("etcd", {"port": 8080})
    juju.wait(is_named, error=jubilant.any_error)
    juju.exec("systemctl stop stranger", unit=unit)
    juju.config("etcd", reset="port")
    wait_healthy(juju, 3)


@ONE_ENGINE
def test_a_typo_costs_nothing_and_orders_nothing(juju, keys, writer):
    leader = leader_of(juju.status())
    snapshot = juju.run(leader, "snapshot").results["snapshot"]["path"]
    keys.put("after", "the snapshot")
    look = "systemctl show -p MainPID raftkvd"
    before = juju.exec(look, unit=leader).stdout
    juju.config("etcd", {"quota": "8T"})
    status = juju.wait(lambda status: jubilant.all_blocked(status, "etcd"), successes=1)
    for unit in status.apps["etcd"].units.values():
        assert "wrong option quota" in unit.workload_status.message
    juju.wait(lambda status: "wrong option quota" in status.apps["etcd"].app_status.message)
    with pytest.raises(jubilant.TaskError, match="nothing was done: wrong option quota"):
        juju.run(leader, "restore", {"path": snapshot})
    juju.run(leader, "verify-snapshot", {"path": snapshot})
    assert juju.exec(look, unit=leader).stdout == before
    writer.wait_acknowledged(WRITES, timeout_s=30)
    juju.config("etcd", reset="quota")
    wait_healthy(juju, 3)
    assert keys.get("after") == "the snapshot"


def test_tls_is_taken_off_and_put_on_again_under_writes(juju, keys, writer):
    for tls, scheme in ((False, "http"), (True, "https")):
        juju.config("etcd", {"tls": tls})

        def is_switched(status: jubilant.Status, scheme: str = scheme) -> bool:
            units = status.apps["etcd"].units.values()
            texts = [message_of(unit.workload_status) for unit in units]
            notes = ", plain http" if scheme == "http" else "3 members"
            return all(text.endswith(notes) for text in texts) and all(
                url.startswith(f"{scheme}://")
                for url in list_advertised(juju, "etcd/0")
                if url.endswith(":2379")
            )

        juju.wait(is_switched, error=jubilant.any_error, successes=1)
        addresses = [unit.public_address for unit in juju.status().apps["etcd"].units.values()]
        endpoints = [f"{scheme}://{address}:2379" for address in addresses]
        writer.use_endpoints(endpoints)
        writer.wait_acknowledged(WRITES, timeout_s=30)
        assert writer.lost(endpoints, keys.tls) == []
        if not tls:
            with Client(endpoints, timeout_s=20) as client:
                assert "root" in client.user_list(), "auth is off, so anyone may list the users"
    keys.endpoints = endpoints
    wait_for(lambda: is_guarded(endpoints, keys.tls), 90, "auth is on again")


@ONE_ENGINE
def test_data_moves_to_storage_that_is_added_to_a_running_unit(juju, keys, writer):
    for unit in juju.status().apps["etcd"].units:
        juju.cli("add-storage", unit, "data=1G")

    def is_moved(status: jubilant.Status) -> bool:
        return is_healthy(status, 3) and all(
            "/storage/data/" in juju.exec("readlink /var/lib/etcd-charm/data", unit=unit).stdout
            for unit in status.apps["etcd"].units
        )

    juju.wait(is_moved, error=jubilant.any_error, successes=1)
    writer.wait_acknowledged(WRITES, timeout_s=30)
    assert writer.lost(keys.endpoints, keys.tls) == []


def test_upkeep(juju, keys):
    revision = keys.put("upkeep", "1")
    assert int(juju.run("etcd/0", "compact").results["revision"]) >= revision
    assert juju.run("etcd/0", "alarm-list").results["output"] == "no alarm is raised"
    results = juju.run("etcd/0", "check-consistency").results
    assert results["consistent"] == "true"
    assert len(json.loads(results["hashes"])) == 3
    assert len(juju.run("etcd/0", "defrag").results["output"].splitlines()) == 3
    results = juju.run("etcd/0", "debug").results
    names = juju.exec(f"tar tzf {results['path']}", unit="etcd/0").stdout
    assert "journal.txt" in names
    content = juju.exec(f"tar xzOf {results['path']}", unit="etcd/0").stdout
    assert "PRIVATE KEY" not in content
    path = juju.run("etcd/0", "snapshot").results["snapshot"]["path"]
    assert path in juju.run("etcd/0", "list-snapshots").results["output"]
    assert int(juju.run("etcd/0", "verify-snapshot", {"path": path}).results["revision"]) > 0


def test_a_member_whose_disk_was_emptied_joins_anew(juju, service, keys, writer):
    unit = next(n for n in juju.status().apps["etcd"].units if n != leader_of(juju.status()))
    before = {row["id"] for row in json.loads(juju.run(unit, "members").results["members"])}
    juju.exec(
        f"systemctl stop {service}; rm -rf $(readlink /var/lib/etcd-charm/data)/*; "
        f"systemctl start {service}; JUJU_DISPATCH_PATH=hooks/update-status ./dispatch",
        unit=unit,
    )

    def is_replaced(status: jubilant.Status) -> bool:
        if not is_healthy(status, 3):
            return False
        rows = json.loads(juju.run(unit, "members").results["members"])
        return len(rows) == 3 and len(before & {row["id"] for row in rows}) == 2

    juju.wait(is_replaced, error=jubilant.any_error, successes=1)
    writer.wait_acknowledged(WRITES, timeout_s=30)
    assert writer.lost(keys.endpoints, keys.tls) == []


@ONE_ENGINE
def test_snapshots_by_the_calendar_are_tried_and_said(juju, keys):
    juju.config("etcd", {"snapshot-schedule": "*:*:0/10", "snapshot-retention": 2})

    def is_said(status: jubilant.Status) -> bool:
        return "verified snapshot" in status.apps["etcd"].app_status.message

    def nudge(status: jubilant.Status) -> bool:
        unit = leader_of(status)
        juju.exec("JUJU_DISPATCH_PATH=hooks/update-status ./dispatch", unit=unit)
        return is_said(juju.status())

    juju.wait(nudge, error=jubilant.any_error, successes=1)
    juju.config("etcd", reset="snapshot-schedule")
    wait_healthy(juju, 3)


@ONE_ENGINE
def test_a_member_whose_state_differed_is_rebuilt_from_the_others(juju, keys, writer):
    """The engine's part is tested without Juju: it leaves this file, and exits."""
    unit = "etcd/2"
    data = juju.exec("readlink -f /var/lib/etcd-charm/data", unit=unit).stdout.strip()
    juju.exec(f"touch {data}/member/diverged; systemctl restart --no-block raftkvd", unit=unit)
    look = f"ls {data}/../aside-*/member/diverged 2>/dev/null || :"
    wait_for(lambda: juju.exec(look, unit=unit).stdout, 120, "its data is set aside")
    wait_healthy(juju, 3)
    for endpoint in keys.endpoints:
        assert writer.lost([endpoint], keys.tls) == []


def test_ports_move_member_by_member_without_a_pause(juju, keys, writer):
    """This test comes last: the others expect the usual ports."""
    juju.config("etcd", {"port": 3379, "management_port": 3380})

    def is_moved(status: jubilant.Status) -> bool:
        if not is_healthy(status, 3):
            return False
        urls = list_advertised(juju, "etcd/0")
        return all(url.endswith((":3379", ":3380")) for url in urls)

    juju.wait(is_moved, error=jubilant.any_error, successes=1)
    keys.endpoints = [url.replace(":2379", ":3379") for url in keys.endpoints]
    writer.use_endpoints(keys.endpoints)
    writer.wait_acknowledged(WRITES, timeout_s=30)
    assert writer.lost(keys.endpoints, keys.tls) == []
