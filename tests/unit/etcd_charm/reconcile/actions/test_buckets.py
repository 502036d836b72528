"""Snapshots in a bucket: what providers of `s3` say in both versions, and what actions do with it."""

import base64
import errno
import json
import os
import re
from dataclasses import replace

import pytest
from ops import testing

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.interfaces.buckets import decode_bucket
from etcd_charm.workload.machine.host import ProgramFailed
from etcd_charm.workload.machine.http_proxy import find_proxy
from kvbackup.storage import encryption
from kvbackup.storage.bucket import Bucket
from tests.unit.etcd_charm.conftest import app_bag
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change
from tests.unit.etcd_charm.workload.backups.test_schedule import fire

KEYS = {"access-key": "a", "secret-key": "s"}
ANSWER = {"bucket": "backups", "endpoint": "http://127.0.0.1:9000", "path": "/etcd/"}
PHRASE = "a phrase of some length"
CACHED = ("Cache-Control", "max-age=9,min-fresh=9")
ENCRYPTED = ("X-Amz-Server-Side-Encryption", "AES256")
PEM = "-----BEGIN CERTIFICATE-----\nMA==\n-----END CERTIFICATE-----"


@pytest.fixture(autouse=True)
def _quick(monkeypatch):
    monkeypatch.setattr(encryption, "SCRYPT_N", 2)


def find_key(data):
    """Return the key that a snapshot of the fake engine is stored with."""
    if data == b"data":
        return ""
    return next(key for key in (PHRASE, PHRASE * 2) if not encryption.has_another_key(data, key))


def related(bench, bag=None, secrets=()):
    b = bench()
    store = testing.Relation(
        "s3-parameters",
        remote_app_name="s3-integrator",
        remote_app_data={**ANSWER, **KEYS} if bag is None else bag,
    )
    state = b.found()
    state = change(state, relations={*state.relations, store}, secrets={*state.secrets, *secrets})
    return b, b.run(b.context.on.relation_changed(store), state)


def act(b, state, name, **params):
    b.context.run(b.context.on.action(name, params=params), b.complete(state))
    return b.context.action_results


def name_own_folder(state):
    return f"{state.model.name}-etcd-{app_bag(state)['folder']}"


def asked(state):
    return dict(state.get_relations("s3-parameters")[0].local_app_data)


@pytest.mark.parametrize("field", ["version", "lib-version"])
def test_a_provider_of_version_1_is_asked_for_no_bucket(bench, field):
    _, state = related(bench, {field: "1"})
    assert asked(state) == {
        "version": "1",
        "lib-version": "1.0",
        "requested-secrets": '["access-key", "secret-key"]',
    }


def test_a_provider_of_version_0_waits_for_the_name_of_a_bucket(bench):
    _, state = related(bench, {"data": "{}"})
    assert asked(state)["bucket"].startswith("relation-")


def wait_for_provider(b, state, seconds):
    """Run the timer's hook, as if that much time had passed since the last one."""
    store = state.get_relations("s3-parameters")[0]
    since = str(int(store.local_unit_data["provider-silent-since"]) - seconds)
    aged = replace(store, local_unit_data={"provider-silent-since": since})
    return b.wake(change(state, relations={*state.relations} - {store} | {aged}))


def answer(b, state, bag):
    store = state.get_relations("s3-parameters")[0]
    answered = replace(store, remote_app_data=bag)
    relations = {*state.relations} - {store} | {answered}
    return b.run(b.context.on.relation_changed(answered), change(state, relations=relations))


def test_radosgw_sends_nothing_until_it_is_asked_for_a_bucket(bench):
    """It creates only the first bucket that it is asked for, and echoes later names."""
    b, state = related(bench, {})
    assert b.engine.wakes[-1] == (30, "waiting for the s3 provider")
    state = wait_for_provider(b, state, 30)
    name = asked(state)["bucket"]
    assert re.fullmatch(rf"etcd-{state.model.uuid[:8]}-\d+", name)
    endpoint = "http://10.0.0.9:80"
    state = answer(
        b, state, {**KEYS, "bucket": name, "endpoint": endpoint, "tls-ca-chain": "null"}
    )
    assert asked(state)["bucket"] == name
    assert "id" in act(b, state, "snapshot")["snapshot"]
    assert b.engine.bucket == Bucket(name, "a", "s", endpoint)


def test_a_provider_that_names_its_version_late_is_asked_for_no_bucket(bench):
    """s3-integrator 2 would create it, and builds of September 2025 prefer it to the operator's."""
    b, state = related(bench, {})
    state = wait_for_provider(b, state, 0)
    assert "bucket" not in asked(state)
    state = wait_for_provider(b, answer(b, state, {"version": "1"}), 3600)
    assert "bucket" not in asked(state)


def test_applications_of_one_name_on_two_controllers_have_folders_of_their_own(bench):
    """They may share a bucket, where each drops its outdated snapshots."""
    (_, one), (b, other) = related(bench), related(bench)
    assert name_own_folder(one) != name_own_folder(other)
    peers = other.get_relations("cluster")[0]
    known = {name: text for name, text in peers.local_app_data.items() if name != "folder"}
    former = change(
        other, relations={*other.relations} - {peers} | {replace(peers, local_app_data=known)}
    )
    snapshot_id = act(b, former, "snapshot")["snapshot"]["id"]
    assert "-etcd/etcd-snapshot-" in snapshot_id, "an earlier charm chose it"


def test_a_snapshot_goes_to_the_bucket_too(bench):
    b, state = related(bench)
    results = act(b, state, "snapshot")
    snapshot_id = results["snapshot"]["id"]
    assert snapshot_id.startswith(f"{name_own_folder(state)}/etcd-snapshot-")
    assert b.engine.bucket == Bucket("backups", "a", "s", "http://127.0.0.1:9000", "etcd")
    listed = act(b, state, "list-snapshots")
    assert listed["count"] == "2"
    assert f"id={snapshot_id} " in listed["output"]


def test_keys_may_come_in_a_secret(bench):
    secret = testing.Secret(KEYS)
    b, state = related(
        bench, {**ANSWER, "secret-extra": secret.id, "lib-version": "1.0"}, [secret]
    )
    assert "id" in act(b, state, "snapshot")["snapshot"]


def test_a_snapshot_that_does_not_get_there_stays_on_the_unit(bench):
    b, state = related(bench)
    b.engine.bucket_store.problem = "bucket backups: it is full: make room there"
    with pytest.raises(testing.ActionFailed, match=r"on this unit only: .* make room"):
        act(b, state, "snapshot")
    assert b.context.action_results["snapshot"]["path"]


def test_a_bucket_that_cannot_be_used_is_said_before_the_first_snapshot(bench):
    b, state = related(bench)
    b.engine.bucket_store.problem = "the secret key is wrong: set the provider's secret-key"
    state = b.run(b.context.on.update_status(), state)
    assert state.app_status == testing.BlockedStatus(
        "snapshots stay on the units: the secret key is wrong: set the provider's secret-key"
    )
    assert isinstance(state.unit_status, testing.ActiveStatus)
    assert b.engine.wakes[-1][0] == 60, "nobody tells that it was mended there"
    b.engine.bucket_store.problem = ""
    state = b.run(b.context.on.update_status(), state)
    assert isinstance(state.app_status, testing.ActiveStatus)


def test_a_bucket_that_nobody_could_use_is_said(bench):
    _, state = related(bench, {**ANSWER, **KEYS, "endpoint": "ftp://x"})
    assert isinstance(state.app_status, testing.BlockedStatus)
    assert "'ftp://x': it has to be a URL" in state.app_status.message


def test_a_provider_that_gives_no_keys_is_named(bench):
    b, state = related(bench, {"lib-version": "1.0"})
    assert isinstance(state.app_status, testing.ActiveStatus)
    assert "s3-integrator has given no keys for a bucket" in state.app_status.message
    with pytest.raises(testing.ActionFailed, match="s3-integrator has given no keys"):
        act(b, state, "snapshot")
    assert b.context.action_results["snapshot"]["path"]


def test_scheduled_snapshots_are_kept_in_the_bucket_as_on_the_unit(bench):
    b, state = related(bench)
    state = change(state, config={"snapshot-schedule": "daily", "snapshot-retention": 2})
    folder = name_own_folder(state)
    others = (f"{folder}/by-hand.tar.gz", "other-etcd/scheduled/a.tar.gz")
    mine = [f"{folder}/scheduled/etcd-snapshot-2025-0{n}-01-00.00.00.tar.gz" for n in (1, 2, 3)]
    b.engine.bucket_store.objects = dict.fromkeys((*others, *mine), b"")
    state = fire(b, state)
    kept = set(b.engine.bucket_store.objects) - set(others)
    assert len(kept) == 2
    assert mine[2] in kept
    assert set(others) <= set(b.engine.bucket_store.objects)
    record = json.loads(app_bag(state)["snapshot"])
    assert record["problem"] == ""
    b.engine.bucket_store.problem = "the secret key is wrong: set the provider's secret-key"
    b.engine.cared.clear()
    state = fire(b, state)
    assert b.engine.cared, "the oldest on the unit go all the same: its disk is no bucket"
    after = json.loads(app_bag(state)["snapshot"])
    assert after["verified"] == record["verified"], "no backup, as long as it is not there"
    assert "etcd/0 only" in after["problem"]
    state = b.run(b.context.on.update_status(), state)
    assert isinstance(state.app_status, testing.BlockedStatus)
    assert "set the provider's secret-key" in state.app_status.message


def test_a_fresh_application_restores_another_one_s_snapshot(bench):
    b, state = related(bench)
    b.engine.bucket_store.objects = {"prod-etcd/x.tar.gz": b"data"}
    act(b, state, "restore", id="prod-etcd/x.tar.gz")
    assert b.engine.restored[-1].source.read_bytes() == b"data"
    with pytest.raises(testing.ActionFailed, match="no such snapshot"):
        act(b, state, "verify-snapshot", id="nothing")
    with pytest.raises(testing.ActionFailed, match="either path= or id="):
        act(b, state, "verify-snapshot", id="a", path="/b")


def test_a_disk_without_room_for_a_snapshot_is_said(bench, monkeypatch):
    def fill(*_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    b, state = related(bench)
    monkeypatch.setattr(b.engine.bucket_store, "read", fill)
    with pytest.raises(testing.ActionFailed, match=r"no room for a at .*: No space left"):
        act(b, state, "restore", id="a")


def test_without_a_bucket_an_id_is_refused(bench):
    b = bench()
    with pytest.raises(testing.ActionFailed, match="relate s3-parameters"):
        act(b, b.found(), "restore", id="a")


@pytest.mark.parametrize(
    ("bag", "wanted"),
    [
        ({}, Bucket("b", "a", "s")),
        ({"endpoint": "minio:9000/"}, Bucket("b", "a", "s", "https://minio:9000")),
        (
            {"region": "cn-north-1"},
            Bucket("b", "a", "s", "https://s3.cn-north-1.amazonaws.com.cn", region="cn-north-1"),
        ),
        ({"s3-uri-style": "path"}, Bucket("b", "a", "s", uri_style="path")),
        ({"s3-uri-style": "host"}, Bucket("b", "a", "s", uri_style="host")),
        (
            {"attributes": '["Cache-Control=max-age=9,min-fresh=9", "X-Amz-Acl: private"]'},
            Bucket("b", "a", "s", headers=(CACHED, ("X-Amz-Acl", "private"))),
        ),
        (
            {"attributes": "X-Amz-Server-Side-Encryption=AES256, X-Amz-Acl=private"},
            Bucket("b", "a", "s", headers=(ENCRYPTED, ("X-Amz-Acl", "private"))),
        ),
        ({"tls-ca-chain": json.dumps(PEM.splitlines())}, Bucket("b", "a", "s", authorities=PEM)),
        (
            {"tls-ca-chain": json.dumps([base64.b64encode(PEM.encode()).decode()])},
            Bucket("b", "a", "s", authorities=PEM),
        ),
        ({"attributes": "sha256=yes, X-Amz-Meta-Place=Oslo"}, Bucket("b", "a", "s")),
        ({"tls-ca-chain": "null"}, Bucket("b", "a", "s")),
        ({"tls-ca-chain": PEM}, Bucket("b", "a", "s", authorities=PEM)),
    ],
)
def test_what_providers_say_in_many_forms(bag, wanted):
    assert decode_bucket({"bucket": "b", **bag}, KEYS) == wanted


def test_an_answer_without_keys_is_none():
    assert decode_bucket({"bucket": "b", "access-key": "a"}, {}) is None


@pytest.mark.parametrize(
    ("bag", "problem"),
    [
        ({}, "names no bucket"),
        ({"bucket": "b", "endpoint": "ftp://x"}, "'ftp://x': it has to be a URL"),
        ({"bucket": "b", "endpoint": "http://x/y"}, "without a path"),
        ({"bucket": "b", "endpoint": "https://user:pw@minio"}, "a login in front of the host: l"),
        ({"bucket": "b", "endpoint": "https://[x"}, "it has to be a URL"),
        ({"bucket": "b", "attributes": "AES256"}, "'AES256': it has to be Name=value"),
        (
            {"bucket": "b", "attributes": "X-Amz-Server-Side-Encryption-Customer-Key=k"},
            "option snapshot-key",
        ),
        ({"bucket": "b", "tls-ca-chain": "nonsense"}, "tls-ca-chain that is no certificate"),
    ],
)
def test_an_answer_that_cannot_be_used_says_what_to_do(bag, problem):
    with pytest.raises(NeedsOperator, match=problem):
        decode_bucket(bag, KEYS)


def test_no_key_is_ever_printed():
    assert "secret-word" not in repr(Bucket("b", "secret-word", "secret-word"))


@pytest.mark.parametrize(
    ("exempt", "url", "is_exempt"),
    [
        ("", "https://s3.example.org", False),
        ("10.0.0.1,.internal", "https://s3.internal:9000", True),
        ("internal", "https://s3.internal", True),
        ("ternal", "https://s3.internal", False),
        ("*.internal", "https://S3.Internal", True),
        ("*", "https://s3.example.org", True),
        ("10.0.0.0/8", "https://10.1.2.3:9000", True),
        ("10.0.0.0/8", "https://11.1.2.3", False),
        ("10.0.0.1", "https://10.0.0.1", True),
        ("fd00::/8", "https://[fd00::1]:9000", True),
        ("internal:9000", "https://s3.internal:9000", True),
        ("internal:9000", "https://s3.internal", False),
        ("", "http://s3.example.org", True),
    ],
)
def test_the_model_s_proxy_is_used_unless_the_server_is_exempt(
    monkeypatch, exempt, url, is_exempt
):
    monkeypatch.setenv("JUJU_CHARM_HTTPS_PROXY", "proxy:3128")
    monkeypatch.setenv("JUJU_CHARM_NO_PROXY", exempt)
    assert find_proxy(url) == ("" if is_exempt else "http://proxy:3128")


def with_key(state, content, *, is_granted=True):
    """The option snapshot-key, set to a user's secret."""
    secret = testing.Secret(content)
    secrets = {*state.secrets, *([secret] if is_granted else [])}
    return change(state, config={"snapshot-key": secret.id}, secrets=secrets)


def test_with_the_option_the_bucket_gets_snapshots_encrypted(bench):
    b, state = related(bench)
    act(b, state, "snapshot")
    state = with_key(state, {"key": f"{PHRASE}\n"})
    act(b, state, "snapshot")
    fire(b, change(state, config={**state.config, "snapshot-schedule": "daily"}))
    assert list(map(find_key, b.engine.bucket_store.objects.values())) == ["", PHRASE, PHRASE]


@pytest.mark.parametrize("is_scheduled", [False, True])
def test_the_archiver_has_the_key_of_a_snapshot_that_comes_before_the_hook(bench, is_scheduled):
    b, plain = related(bench)
    save, keys, used = b.engine.save_snapshot, [], []
    b.engine.save_snapshot = lambda *given: keys.append(b.engine.archiving.key) or save(*given)
    for state in (with_key(plain, {"key": PHRASE}), with_key(plain, {"key": PHRASE * 2}), plain):
        if is_scheduled:
            fire(b, change(state, config={**state.config, "snapshot-schedule": "daily"}))
        else:
            act(b, state, "snapshot")
        used.append(find_key(b.engine.bucket_store.objects.popitem()[1]))
    assert keys == used == [PHRASE, PHRASE * 2, ""]


@pytest.mark.parametrize("error", [OSError(errno.ENOSPC, "full"), ProgramFailed("timed out")])
def test_an_archiver_that_takes_no_order_prevents_no_snapshot(bench, error):
    def fail(*_):
        raise error

    b, state = related(bench)
    b.engine.keep_archiver = fail
    assert "id" in act(b, state, "snapshot")["snapshot"]


def test_a_fresh_application_with_the_key_restores_what_is_encrypted(bench):
    b, state = related(bench)
    sealed = b"".join(encryption.encrypt([b"data"], PHRASE, bytes(16)))
    b.engine.bucket_store.objects = dict.fromkeys(("x/a.tar.gz.enc", "x/renamed.tar.gz"), sealed)
    b.engine.bucket_store.objects["x/b.tar.gz"] = b"data"
    for action in ("verify-snapshot", "restore"):
        with pytest.raises(testing.ActionFailed, match=r"enc is encrypted: .* snapshot-key"):
            act(b, state, action, id="x/a.tar.gz.enc")
    assert not b.engine.restored
    state = with_key(state, {"key": PHRASE})
    act(b, state, "verify-snapshot", id="x/b.tar.gz")
    act(b, state, "restore", id="x/a.tar.gz.enc")
    assert b.engine.restored[-1].source.read_bytes() == b"data"
    act(b, with_key(state, {"key": "tiny"}), "verify-snapshot", id="x/b.tar.gz")
    assert "output" in act(b, state, "verify-snapshot", id="x/renamed.tar.gz")


@pytest.mark.parametrize(
    ("content", "is_granted", "remedy"),
    [
        (
            {"key": PHRASE},
            False,
            r"cannot be read: juju grant-secret secret:\S+ etcd; if it was removed",
        ),
        (
            {"word": PHRASE},
            True,
            r"lacks the field key: .*: juju update-secret secret:\S+ key#file=",
        ),
        (
            {"key": "tiny"},
            True,
            r"has 4 characters in the field key: .*: juju update-secret secret:",
        ),
    ],
)
def test_a_key_that_cannot_be_used_blocks_the_application_alone(
    bench, content, is_granted, remedy
):
    b, state = related(bench)
    state = with_key(state, content, is_granted=is_granted)
    state = b.run(b.context.on.config_changed(), state)
    assert isinstance(state.app_status, testing.BlockedStatus)
    assert re.search(remedy, state.app_status.message)
    assert isinstance(state.unit_status, testing.ActiveStatus)
    assert b.engine.wakes[-1][0] == 60, "nobody tells of a grant"
    with pytest.raises(testing.ActionFailed, match=f"on this unit only: .*{remedy}"):
        act(b, state, "snapshot")
    assert b.engine.bucket_store.objects == {}, "nothing goes there as it is"
    state = fire(b, change(state, config={**state.config, "snapshot-schedule": "daily"}))
    assert b.engine.bucket_store.objects == {}
    state = b.run(b.context.on.update_status(), fire(b, with_key(state, {"key": PHRASE})))
    assert isinstance(state.app_status, testing.ActiveStatus)


def test_the_key_is_told_to_nobody(bench):
    b, state = related(bench)
    state = with_key(state, {"key": PHRASE})
    act(b, state, "snapshot")
    state = b.run(b.context.on.config_changed(), state)
    shown = [state.app_status, state.unit_status, b.context.juju_log, b.context.action_results]
    shown += [(bag.local_app_data, bag.local_unit_data) for bag in state.relations]
    assert PHRASE not in repr(shown)


def test_a_folder_that_is_not_there_hides_no_snapshot_of_the_bucket(bench):
    b, state = related(bench)
    snapshot_id = act(b, state, "snapshot")["snapshot"]["id"]

    def refuse(target):
        raise NeedsOperator(Code.BACKUP_FAILING, f"there is no folder {target}")

    b.engine.list_snapshots = refuse
    listed = act(b, state, "list-snapshots", target="/srv/backups")
    assert listed["warning"] == "there is no folder /srv/backups"
    assert snapshot_id in listed["output"]


def test_a_wrong_bucket_hides_no_snapshot_of_the_unit(bench):
    b, state = related(bench, {**ANSWER, **KEYS, "endpoint": "ftp://x"})
    with pytest.raises(testing.ActionFailed, match=r"the list is incomplete: .*ftp://x"):
        act(b, state, "list-snapshots")
    assert b.context.action_results["count"] == "1"


@pytest.mark.parametrize("is_related", [True, False])
def test_archiving_can_be_ended_beside_a_key_that_cannot_be_used(bench, is_related):
    b, state = related(bench)
    state = with_key(state, {"key": "tiny"})
    if is_related:
        state = change(state, config={**state.config, "archive-age": 0})
    else:
        state = change(state, relations=set(state.get_relations("cluster")))
    b.run(b.context.on.config_changed(), state)
    assert b.engine.archiving is None
