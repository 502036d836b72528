"""Snapshots and changes go to a bucket, and a restore brings them back.

One story on one model. The store is a server on this machine, at the address where units reach it;
a charm with the published library of the interface `s3` hands it out.
"""

import re
import time

import jubilant
import pytest

from tests.integration.etcd.conftest import BUCKET, ETCD
from tests.integration.etcd.programs import find_program
from tests.integration.etcd.stories import (
    Keys,
    leader_of,
    list_endpoints,
    reaches,
    wait_healthy,
)
from tests.kit.bucket_server import find_own_address, serve_bucket
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.weekly, pytest.mark.story]

PROVIDER = "s3-integrator"


@pytest.fixture(scope="module")
def store(juju, tmp_path_factory):
    juju.deploy(BUCKET, PROVIDER)
    juju.deploy(ETCD, "etcd")
    status = wait_healthy(juju, 1)
    address = find_own_address(status.apps["etcd"].units["etcd/0"].public_address)
    with serve_bucket(address, tmp_path_factory.mktemp("store")) as server:
        yield server


def wait_for_app(juju, app: str, current: str, text: str = "") -> None:
    def is_said(status: jubilant.Status) -> bool:
        found = status.apps[app].app_status
        return found.current == current and text in found.message

    juju.wait(is_said, error=jubilant.any_error, successes=1)


def test_wrong_keys_are_said_soon_after_relating_and_right_ones_taken(juju, store):
    keys = {"access-key": store.access_key, "secret-key": "not this one"}
    uri = juju.add_secret("store-keys", keys)
    juju.grant_secret(uri, PROVIDER)
    options = {"endpoint": store.url, "bucket": "backups", "s3-uri-style": "path"}
    juju.config(PROVIDER, {**options, "credentials": uri})
    juju.integrate("etcd:s3-parameters", PROVIDER)
    wait_for_app(juju, "etcd", "blocked", "snapshots stay on the units: bucket backups at")
    assert "the secret key is wrong" in juju.status().apps["etcd"].app_status.message
    juju.update_secret(uri, {**keys, "secret-key": store.secret_key})
    wait_for_app(juju, "etcd", "active")


@pytest.fixture(scope="module")
def snapshot_id(juju, store, tmp_path_factory):
    """The id of an encrypted snapshot."""
    uri = juju.add_secret("etcd-snapshots", {"key": "a phrase that nobody guesses"})
    juju.grant_secret(uri, "etcd")
    juju.config("etcd", {"snapshot-key": uri})
    Keys(juju, tmp_path_factory.mktemp("credentials")).put("kept", "for ever")
    results = juju.run("etcd/0", "snapshot").results
    return results["snapshot"]["id"]


def test_a_snapshot_is_in_both_places_and_encrypted_in_the_bucket(juju, snapshot_id):
    assert snapshot_id.endswith(".tar.gz.enc")
    listed = juju.run("etcd/0", "list-snapshots").results
    assert (
        f"/etcd-snapshots/{snapshot_id.rpartition('/')[2].removesuffix('.enc')} "
        in listed["output"]
    )
    assert f"id={snapshot_id} " in listed["output"]


def test_restore_goes_back_to_the_second_before_a_mistake(juju, snapshot_id, tmp_path):
    """Changes after the snapshot come back from the bucket, up to a time."""
    keys = Keys(juju, tmp_path)
    for number in range(20):
        keys.put("counted", str(number))
    last = int(time.time()) + 1  # a change counts from when the archiver has noticed it
    wait_for(lambda: int(time.time()) > last, 5, "the next second begins")
    mistake = keys.put("kept", "by mistake")
    wait_for(lambda: reaches(juju, "etcd/0", mistake), 30, "the mistake is in the bucket")
    when = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(last + 1))
    results = juju.run("etcd/0", "restore", {"time": when}).results
    assert results["restore"]["state"] == "restored"
    wait_healthy(juju, 1)
    assert (keys.get("kept"), keys.get("counted")) == ("for ever", "19")


def test_the_engine_etcd_goes_back_to_a_revision_too(juju, store, tmp_path):
    programs = {name: str(find_program(name)) for name in ("etcd", "etcdctl")}
    juju.deploy(ETCD, "real-etcd", config={"engine": "etcd"}, resources=programs)
    juju.integrate("real-etcd:s3-parameters", PROVIDER)
    wait_for_app(juju, "real-etcd", "active", "verified snapshot")
    keys = Keys(juju, tmp_path, "real-etcd")
    listed = juju.run("real-etcd/0", "list-snapshots").results["output"]
    (snapshot_id,) = re.findall(r"id=(\S+-real-etcd-\S+)", listed)
    good = keys.put("kept", "for ever")
    mistake = keys.put("kept", "by mistake")
    wait_for(lambda: reaches(juju, "real-etcd/0", mistake), 30, "the mistake is in the bucket")
    assert juju.run("real-etcd/0", "restore-drill").results["result"] == "passed"
    params = {"prefix": "kept", "revision": good, "id": snapshot_id}
    assert juju.run("real-etcd/0", "revert", params).results["keys"] == 'change "kept"'
    options = {"revision": good, "allow-revision-rollback": True}
    assert juju.run("real-etcd/0", "restore", options).results["restore"]["state"] == "restored"
    wait_healthy(juju, 1, "real-etcd")
    assert keys.get("kept") == "for ever"


def test_no_change_is_missing_after_the_machine_of_the_leader_is_lost(juju, store, tmp_path):
    juju.deploy(ETCD, "trio", num_units=3)
    juju.integrate("trio:s3-parameters", PROVIDER)
    wait_healthy(juju, 3, "trio")
    keys = Keys(juju, tmp_path, "trio")
    leader = leader_of(juju.status(), "trio")
    wait_for_app(juju, "trio", "active", "verified snapshot")
    for number in range(50):
        keys.put("counted", str(number))
    juju.cli("fault", "crash", leader)

    def has_taken_over(status: jubilant.Status) -> bool:
        """Also its hook is over: actions come first, so that asking at once would hold it up."""
        others = (unit for name, unit in status.apps["trio"].units.items() if name != leader)
        return any(unit.leader and unit.juju_status.current == "idle" for unit in others)

    present = leader_of(juju.wait(has_taken_over), "trio")
    last = keys.put("counted", "last")
    wait_for(lambda: reaches(juju, present, last), 90, "the next leader goes on without a gap")


def test_the_snapshot_from_before_a_rebuild_reaches_later_changes(juju, store, tmp_path):
    keys = Keys(juju, tmp_path, "trio")
    survivor = leader_of(juju.status(), "trio")
    cluster = juju.run(survivor, "members").results["cluster-id"]
    units = juju.status().apps["trio"].units
    others = [name for name in units if name != survivor]
    for name in others:
        if units[name].juju_status.current != "lost":
            juju.cli("fault", "crash", name)
    juju.run(survivor, "rebuild-cluster", {"confirm": cluster})
    juju.remove_unit(*others, force=True)
    keys.endpoints = list_endpoints(wait_healthy(juju, 1, "trio"), "trio")
    good = keys.put("counted", "after the rebuild")
    mistake = keys.put("counted", "by mistake")
    wait_for(lambda: reaches(juju, survivor, mistake), 90, "the mistake is in the bucket")
    assert (
        juju.run(survivor, "restore", {"revision": good}).results["restore"]["state"] == "restored"
    )
    wait_healthy(juju, 1, "trio")
    assert keys.get("counted") == "after the rebuild"
