"""An operator relates a bucket and takes no snapshot. Each story has a model of its own."""

import re
from contextlib import ExitStack, contextmanager

import jubilant
import pytest

from kvbackup.repository.layout import name_snapshot, read_second
from kvbackup.repository.retention import DAY_S
from kvbackup.storage.bucket import Bucket
from kvbackup.storage.s3 import S3Storage
from kvclient import Client
from tests.integration.etcd.conftest import BUCKET, ETCD, open_model
from tests.integration.etcd.manual.test_pages_of_recovery import recover_by_the_manual
from tests.integration.etcd.manual.test_pages_without_juju import open_daemon, open_network
from tests.integration.etcd.stories import Keys, reaches, wait_healthy
from tests.integration.etcd.test_buckets import PROVIDER, wait_for_app
from tests.kit.bucket_server import find_own_address, serve_bucket
from tests.kit.pages import ROOT, Page, Shell, wait_next_second
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.weekly, pytest.mark.story]

KEY = "a phrase that nobody guesses"


@contextmanager
def relate_bucket(juju, folder, key="", **deployed):
    juju.deploy(BUCKET, PROVIDER)
    juju.deploy(ETCD, "etcd", **deployed)
    note = "" if deployed.get("config", {}).get("tls", True) else ", plain http"
    status = wait_healthy(juju, 1, note=note)
    address = find_own_address(status.apps["etcd"].units["etcd/0"].public_address)
    with serve_bucket(address, folder) as server:
        keys = {"access-key": server.access_key, "secret-key": server.secret_key}
        uri = juju.add_secret("store-keys", keys)
        juju.grant_secret(uri, PROVIDER)
        options = {"endpoint": server.url, "bucket": "backups", "s3-uri-style": "path"}
        juju.config(PROVIDER, {**options, "credentials": uri})
        if key:
            secret = juju.add_secret("etcd-snapshots", {"key": key})
            juju.grant_secret(secret, "etcd")
            juju.config("etcd", {"snapshot-key": secret})
        juju.integrate("etcd:s3-parameters", PROVIDER)
        yield server


@pytest.fixture(scope="module")
def store(juju, tmp_path_factory):
    with relate_bucket(juju, tmp_path_factory.mktemp("store")) as server:
        yield server


def list_triggered(juju, unit):
    return re.findall(
        r"id=(\S+/triggered/\S+)", juju.run(unit, "list-snapshots").results["output"]
    )


def test_the_first_snapshot_and_the_daily_timer_come_by_themselves(juju, store):
    wait_for_app(juju, "etcd", "active", "verified snapshot")
    assert len(list_triggered(juju, "etcd/0")) == 1
    units = "etcd-snapshot-etcd-0.timer etcd-snapshot-etcd-0.service"
    shown = juju.exec(f"systemctl show {units}", unit="etcd/0").stdout
    assert "OnCalendar=*-*-* 00:00:00" in shown
    assert "TimeoutStartUSec=1h" in shown


def test_every_write_survives_the_only_machine(juju, store, tmp_path):
    keys = Keys(juju, tmp_path)
    last = [keys.put(f"key/{number}", str(number)) for number in range(50)][-1]
    wait_for(lambda: reaches(juju, "etcd/0", last), 60, "the writes are in the bucket")
    (snapshot_id,) = list_triggered(juju, "etcd/0")
    juju.cli("fault", "crash", "etcd/0")
    juju.deploy(ETCD, "new-etcd")
    juju.integrate("new-etcd:s3-parameters", PROVIDER)
    wait_for_app(juju, "new-etcd", "active", "verified snapshot")
    juju.run("new-etcd/0", "restore", {"id": snapshot_id, "revision": last})
    wait_healthy(juju, 1, "new-etcd")
    keys = Keys(juju, tmp_path, "new-etcd")
    assert [keys.get(f"key/{number}") for number in range(50)] == list(map(str, range(50)))


def test_a_restored_cluster_gets_a_snapshot_of_its_own(juju, store):
    def count_own():
        return sum("-new-etcd-" in one for one in list_triggered(juju, "new-etcd/0"))

    wait_for(lambda: count_own() == 2, 240, "the second one has waited for the rate limit")


def test_an_encrypted_bucket_is_drilled_reverted_from_and_outlives_its_model(tmp_path):
    (tmp_path / "snapshot.key").write_text(f"{KEY}\n")
    # The server listens on the bridge, which the second model keeps in place.
    with open_model() as second, ExitStack() as outside:
        with open_model() as juju:
            server = outside.enter_context(relate_bucket(juju, tmp_path, KEY))
            wait_for_app(juju, "etcd", "active", "verified snapshot")
            keys = Keys(juju, tmp_path)
            keys.put("app/colour", "blue")
            wait_next_second()  # a change counts from when the archiver has noticed it
            when = wait_next_second()
            mistake = keys.put("app/colour", "mistake")
            params = {"prefix": "app/", "time": when}
            assert juju.run("etcd/0", "revert", params).results["source"] == "cluster"
            keys.put("other", "stays")
            wait_for(lambda: reaches(juju, "etcd/0", mistake + 1), 60, "it is in the bucket")
            juju.run("etcd/0", "compact")
            results = juju.run("etcd/0", "revert", {**params, "apply": True}).results
            assert (results["source"], results["keys"]) == ("bucket", 'change "app/colour"')
            assert (keys.get("app/colour"), keys.get("other")) == ("blue", "stays")
            wait_for(lambda: reaches(juju, "etcd/0", mistake + 2), 60, "the revert is archived")
            assert juju.run("etcd/0", "restore-drill").results["result"] == "passed"
            wait_for_app(juju, "etcd", "active", "restore drill passed")
        assert restore_by_the_manual(server, tmp_path) == ["app/colour", "blue", "other", "stays"]
        recover_by_the_manual(second, server, tmp_path)
        keys = Keys(second, tmp_path)
        assert (keys.get("app/colour"), keys.get("other")) == ("blue", "stays")


def test_a_drill_fits_a_small_disk_and_notices_lost_changes(tmp_path):
    small = {"config": {"quota": "128M"}, "storage": {"data": "loop,1G"}}
    with open_model() as juju, relate_bucket(juju, tmp_path, **small) as server:
        wait_for_app(juju, "etcd", "active", "verified snapshot")
        keys = Keys(juju, tmp_path)
        with Client(keys.endpoints, tls=keys.tls, timeout_s=30) as client:
            for _ in range(5):  # these values compress well, so they trigger no snapshot
                last = [client.put("busy", str(number % 10) * 500_000) for number in range(90)][-1]
                wait_for(lambda last=last: reaches(juju, "etcd/0", last), 60, "it is archived")
                juju.run("etcd/0", "compact", {"physical": True})
        assert juju.run("etcd/0", "restore-drill").results["output"].endswith(f"revision {last}")
        assert len(list_triggered(juju, "etcd/0")) == 1
        storage = S3Storage(Bucket("backups", server.access_key, server.secret_key, server.url))
        storage.delete(
            one.name for one in storage.list_objects("") if one.name.endswith(f"0{last}.changes")
        )
        with pytest.raises(jubilant.TaskError, match="has lost revisions"):
            juju.run("etcd/0", "restore-drill")
        wait_for(lambda: len(list_triggered(juju, "etcd/0")) == 2, 60, "a snapshot follows")
        assert juju.run("etcd/0", "restore-drill").results["result"] == "passed"


def test_a_new_application_gets_the_last_write_after_an_undone_restore(tmp_path):
    def save(value):
        Keys(juju, tmp_path).put("colour", value)
        return juju.run("etcd/0", "snapshot").results["snapshot"]["id"]

    def restore(app, **params):
        results = juju.run(f"{app}/0", "restore", params).results
        wait_healthy(juju, 1, app)
        return int(results["restore"]["revision"])

    with open_model() as juju, relate_bucket(juju, tmp_path) as server:
        wait_for_app(juju, "etcd", "active", "verified snapshot")
        first, before = save("first"), save("before the restore")
        restore("etcd", id=first)
        abandoned = save("abandoned")
        restore("etcd", id=before)
        storage = S3Storage(Bucket("backups", server.access_key, server.secret_key, server.url))
        folder = first.partition("/")[0]
        for days, name in ((30, save("undone")), (31, abandoned)):  # as if a clock had been ahead
            data, ahead = b"".join(storage.read(name)), read_second(name) + days * DAY_S
            metadata = storage.read_metadata(name)
            storage.upload(f"{folder}/{name_snapshot(ahead)}", [data], len(data), metadata)
        latest = save("nearly the last")
        last = Keys(juju, tmp_path).put("colour", "last")
        wait_for(
            lambda: any(one.name.endswith(f"0{last}.changes") for one in storage.list_objects("")),
            60,
            "the write is in the bucket",
        )
        assert juju.run("etcd/0", "restore-drill").results["result"] == "passed"
        juju.cli("fault", "crash", "etcd/0")
        juju.deploy(ETCD, "new-etcd")
        juju.integrate("new-etcd:s3-parameters", PROVIDER)
        wait_for_app(juju, "new-etcd", "active", "verified snapshot")
        listed = juju.run("new-etcd/0", "list-snapshots").results["output"]
        assert re.findall(rf"id=({folder}/etcd-\S+)", listed)[0] == latest
        assert restore("new-etcd", id=first) > last
        restore("new-etcd", repository=folder)
        assert Keys(juju, tmp_path, "new-etcd").get("colour") == "last"


def restore_by_the_manual(server, folder):
    (folder / "access.key").write_text(server.access_key)
    (folder / "secret.key").write_text(server.secret_key)
    (folder / ".venv").symlink_to(ROOT / ".venv")
    page = Page("docs/how-to/recover-without-juju.md", Shell(folder, {"HOME": str(folder)}))
    for word in ("inspect", "--force-new-cluster", "member list"):
        page.skip(word, "that is the page's other procedure")
    page.skip("pip install", "the project's environment has the extra")
    page.replace("https://s3.example.org", server.url)
    listed = page.run("snapshot list", shows="restorable: ")
    page.replace("s3://backups/prod-etcd-5d95dc27", listed.split()[0])
    page.run("openssl req")
    with open_network() as network, open_daemon(network, folder, page.prepare("raftkvd")):
        shell, read = Shell(folder, {}, network), page.prepare("--prefix")
        wait_for(lambda: shell.run(read).returncode == 0, 60, "the member serves")
        page.end()
        return shell.run(read).stdout.split()
