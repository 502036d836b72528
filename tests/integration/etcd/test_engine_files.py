"""The files that the charm writes, and the calls that it makes, with an etcd of this machine.

Whichever etcd comes first in PATH is tried, else the one that `./run test` unpacks: the newest one
reads and serves other things than Debian's.
"""

import dataclasses
import datetime as dt
import json
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from etcd_charm.cluster.clients import UserSpec
from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import Access
from etcd_charm.cluster.interfaces.tls import ServerMaterial
from etcd_charm.cluster.settings import Settings
from etcd_charm.workload import temporary_member
from etcd_charm.workload.admin import Admin
from etcd_charm.workload.backups import restoring, snapshots, v2_keys
from etcd_charm.workload.certificates import KeyPair, issue_leaf, make_authority, read_client
from etcd_charm.workload.cluster_view import Marks
from etcd_charm.workload.engines import config_files
from etcd_charm.workload.engines.etcd import EtcdEngine, check_programs
from etcd_charm.workload.engines.etcd_certificates import Reader
from etcd_charm.workload.engines.interface import (
    Addresses,
    Authorities,
    RestoreOptions,
    RestoreReport,
    Wanted,
)
from etcd_charm.workload.engines.service import Service
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import FirstStart, StateStore
from etcd_charm.workload.machine.storage import DataDirectory
from etcd_charm.workload.upkeep import Upkeep
from etcd_charm.workload.watcher import Watcher
from etcdwire import messages
from kvclient import Client, ClientTLS, KvClientError, RequestError
from raftkv.replication.etcd_stop import StoppedEtcd, make_mark
from tests.integration.etcd.conftest import ROOT
from tests.kit.servers import free_ports
from tests.kit.waiting import wait_for
from tests.unit.etcd_charm.workload.test_etcd_certificates import CURVE, make_pair

pytestmark = pytest.mark.integration

Started = tuple[Admin, Wanted]


def find_program(name: str) -> str:
    found = shutil.which(name) or shutil.which(name, path=ROOT / ".cache/etcd/usr/bin")
    if found is None:
        pytest.skip(f"no {name} on this machine: Debian has it in etcd-server and etcd-client")
    return found


def install(paths: Paths) -> EtcdEngine:
    """Put this machine's programs where the charm has them."""
    programs = paths.etcd_versions / "tried/bin"
    programs.mkdir(parents=True)
    for name in ("etcd", "etcdctl"):
        (programs / name).symlink_to(find_program(name))
    version = check_programs(programs)
    (programs.parent / "complete").write_text(json.dumps({"version": version}))
    (paths.etcd_versions / "current").symlink_to("tried")
    return EtcdEngine(paths)


def describe_unit() -> Wanted:
    now = dt.datetime.now(dt.timezone.utc)
    planes = (make_authority(f"etcd {plane}", now) for plane in ("peer", "client", "server"))
    authorities = Authorities(*planes)
    client, peer = free_ports(2)
    return Wanted(
        unit="etcd/0",
        member_name="etcd0",
        token="token",
        settings=Settings(engine="etcd", client_port=client, peer_port=peer),
        addresses=Addresses(*["127.0.0.1"] * 4),
        peer_url=f"https://127.0.0.1:{peer}",
        client_url=f"https://127.0.0.1:{client}",
        authorities=authorities,
        server_bundle=authorities.server.certificate,
    )


@pytest.fixture
def started(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Started]:
    with start(tmp_path, monkeypatch, describe_unit()) as running:
        yield running


@contextmanager
def start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wanted: Wanted) -> Iterator[Started]:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)  # files belong to whoever runs the test
    paths = Paths(charm=ROOT, root=tmp_path)
    engine = install(paths)
    KeyFiles(paths).write(wanted, dt.datetime.now(dt.timezone.utc))
    first = config_files.StartMode(FirstStart(f"etcd0={wanted.peer_url}", "new"))
    paths.var.mkdir(parents=True)
    files = config_files.render_files(paths, engine, wanted, paths.var, first)
    paths.config.write_text(files.config)
    admin = Admin(paths)
    with (tmp_path / "log").open("w") as log:
        process = subprocess.Popen(
            [engine.program, "--config-file", paths.config], stdout=log, stderr=log
        )
        try:
            wait_for(lambda: _has_quorum(admin, wanted), 20, "etcd serves")
            yield admin, wanted
        finally:
            process.terminate()
            process.wait(10)


def _has_quorum(admin: Admin, wanted: Wanted) -> bool:
    view = admin.probe(wanted.client_url, [], Marks((wanted.client_url,), frozenset()))
    return view is not None and view.has_quorum


def test_deleting_a_user_raises_the_auth_revision(started: Started) -> None:
    admin, wanted = started
    url, access = wanted.client_url, Access(is_enabled=True, users=())
    admin.keep_access([url], dataclasses.replace(access, users=(UserSpec("alice", "all-keys"),)))
    view = admin.probe(url, [], Marks((url,), frozenset()))
    before = admin.read_auth(view, access)
    assert admin.read_auth(view, access) == before
    admin.keep_access([url], dataclasses.replace(access, gone=("alice",)))
    assert admin.read_auth(view, access).revision > before.revision > 0


def test_the_watcher_reads_alarms_and_size(started: Started, tmp_path: Path) -> None:
    url = started[1].client_url
    watcher = Watcher(Paths(ROOT, tmp_path), "etcd/0", "etcd-member", (), 100_000, url, url)
    sample = watcher.sample_health()
    assert sample.problems == (False,)
    assert sample.fill_percent > 0
    assert watcher.sample_metrics().auth_revision > 0


def test_the_charm_and_this_etcd_understand_each_other(started: Started) -> None:
    admin, wanted = started
    url, care = wanted.client_url, Upkeep(admin, Path("raftkvctl"))
    admin.keep_access([url], Access(is_enabled=True, users=(UserSpec("alice", "all-keys"),)))
    assert _has_quorum(admin, wanted), "also with users"
    with Client([url], tls=admin.tls) as client:
        with pytest.raises(Retry, match="role name not found"):
            care.set_role([url], "carol", "readers")
        assert "carol" not in client.user_list()
        client.role_add("readers")
        care.set_role([url], "alice", "readers")
        assert client.user_get("alice") == ("readers",), "the role asked for, no other"
        alice = UserSpec("alice", "all-keys", keeps_roles=True)
        admin.keep_access([url], Access(is_enabled=True, users=(alice,)))
        assert client.user_get("alice") == ("readers",)
        client.user_revoke_role("alice", "readers")
        client.role_delete("readers")
        alice = UserSpec("alice", "readers", keeps_roles=True)
        admin.keep_access(
            [url], Access(is_enabled=True, users=(alice, UserSpec("bob", "all-keys")))
        )
        assert client.user_get("alice") == (), "a role that is gone keeps nobody else waiting"
        assert client.user_get("bob") == ("all-keys",)
    revision = care.read_revision(url)
    assert care.compact([url], 0, physical=True) == revision
    assert care.defragment(url)[1]
    assert care.hash_data(url, 0).hash
    assert v2_keys.read_tree(url, admin.tls) is None
    assert admin.save_snapshot(url, lambda _: None) > 0
    admin.add_learner([url], "https://127.0.0.1:1")
    assert sorted(member.is_learner for member in admin.list_members([url])) == [False, True]


def test_an_application_is_let_in_for_its_prefix_and_lets_in_nobody_else(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = dt.datetime.now(dt.timezone.utc)
    signer = make_authority("app", now)
    app = issue_leaf(signer, "app", (), now, serves=False)
    sibling, child = (issue_leaf(pair, "root", (), now, serves=False) for pair in (signer, app))
    name, trusted = read_client(app.certificate + signer.certificate, now)
    wanted = dataclasses.replace(describe_unit(), client_certificates=(trusted,))

    def connect(pair: KeyPair) -> Client:
        (tmp_path / "app.pem").write_text(pair.certificate + app.certificate + pair.key)
        files = (str(tmp_path / "etc/etcd/charm/servers.crt"), *[str(tmp_path / "app.pem")] * 2)
        return Client([wanted.client_url], tls=ClientTLS(*files), timeout_s=2.0)

    with start(tmp_path, monkeypatch, wanted) as (admin, _):
        user = UserSpec(name, "etcd-client:app", ("/a/", "/b"))
        admin.keep_access([wanted.client_url], Access(is_enabled=True, users=(user,)))
        user = dataclasses.replace(user, prefixes=("/a/",))
        admin.keep_access([wanted.client_url], Access(is_enabled=True, users=(user,)))
        with connect(app) as client:
            client.put(b"/a/1", b"1")
            for key in (b"/b", b"/a", b"/a0"):
                with pytest.raises(RequestError, match="permission denied"):
                    client.get(key)
        for other in (sibling, child):
            with pytest.raises(KvClientError), connect(other) as client:
                client.get(b"/a/1")
        admin.keep_access([wanted.client_url], Access(is_enabled=True, users=(), gone=("app",)))
        with pytest.raises(KvClientError), connect(app) as client:
            client.get(b"/a/1")
        assert Upkeep(admin, Path("raftkvctl")).list_users([wanted.client_url]) == ("root",)


def test_one_unit_at_a_time_reserves_a_pause(started: Started) -> None:
    admin, wanted = started
    urls, care = [wanted.client_url], Upkeep(admin, Path("raftkvctl"))
    with care.reserve_pause(urls):
        for _ in range(2):  # a refusal releases nothing
            with pytest.raises(Retry, match="under way"), care.reserve_pause(urls):
                pass
    with care.reserve_pause(urls):
        assert care.read_revision(urls[0]) == 1


def test_a_user_gets_all_keys_where_auth_has_never_been_on(started: Started) -> None:
    admin, wanted = started
    urls, upkeep = [wanted.client_url], Upkeep(admin, Path("raftkvctl"))
    with Client(urls, tls=admin.tls) as client:
        client.role_add("readers")
        for role in ("readers", "all-keys", "root"):
            upkeep.set_role(urls, "bob", role)
            assert list(client.user_get("bob")) == [role]
        assert len(client.role_get("all-keys")) == 1


def save_snapshot(started: Started, tmp_path: Path) -> Path:
    admin, wanted = started
    source = tmp_path / "snapshot.db"
    with source.open("wb") as file:
        admin.save_snapshot(wanted.client_url, file.write)
    return source


def restore_snapshot(
    started: Started, source: Path, tmp_path: Path, access: Access | None = None
) -> tuple[restoring.Machine, RestoreReport]:
    """Prepare a restore of a snapshot; return the machine, and the report."""
    admin, wanted = started
    paths = Paths(charm=ROOT, root=tmp_path)
    memory, engine = StateStore(paths.memory), EtcdEngine(paths)
    data = DataDirectory(paths, memory)
    machine = restoring.Machine(paths, memory, data, engine, Service(engine.service), admin)
    options = RestoreOptions(
        "r1", "new", source, tmp_path, keeps_backup=False, allows_rollback=True, access=access
    )
    return machine, restoring.prepare_restore(machine, wanted, None, options)


def ask_restored_as_stranger(
    started: Started,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    access: Access,
    ask: Callable[[Client], object],
) -> list[object]:
    """Return what a client without a user finds out from the restored data."""
    _, wanted = started
    machine, _ = restore_snapshot(started, save_snapshot(started, tmp_path), tmp_path, access)
    stranger = issue_leaf(
        wanted.authorities.client, "bob", (), dt.datetime.now(dt.timezone.utc), serves=False
    )
    (tmp_path / "bob.pem").write_text(stranger.certificate + stranger.key)
    # The temporary member stands in for the serving one, which trusts the client CA.
    monkeypatch.setattr(temporary_member, "make_authority", lambda *_: wanted.authorities.client)
    seen: list[object] = []

    def look(own: Admin, url: str, _: Access | None) -> str:
        tls = ClientTLS(own.tls.ca_file, *[str(tmp_path / "bob.pem")] * 2)
        with Client([url], tls=tls) as client:
            seen.append(ask(client))
        return ""

    monkeypatch.setattr(restoring, "_keep_access", look)
    restoring.prove(machine, restoring.name_fresh(machine.data.choose_home(None), "r1"), wanted)
    return seen


def test_restored_data_that_had_no_users_serves_nobody_without_rights(
    started: Started, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read_refusal(client: Client) -> str:
        with pytest.raises(RequestError) as refusal:
            client.get(b"a")
        return refusal.value.message

    access = Access(is_enabled=True, users=(UserSpec("alice", "all-keys"),))
    refusals = ask_restored_as_stranger(started, tmp_path, monkeypatch, access, read_refusal)
    assert refusals == ["etcdserver: permission denied"]


def test_a_read_only_user_reads_every_key_and_writes_none(
    started: Started, tmp_path: Path
) -> None:
    admin, wanted = started
    urls, care = [wanted.client_url], Upkeep(admin, Path("raftkvctl"))
    admin.keep_access(urls, Access(is_enabled=True, users=()))
    with pytest.raises(Retry, match=r"read-only\. Use all-keys or read-all-keys"):
        care.set_role(urls, "viewer", "read-only")
    care.set_role(urls, "viewer", "read-all-keys")
    now = dt.datetime.now(dt.timezone.utc)
    pair = issue_leaf(wanted.authorities.client, "viewer", (), now, serves=False, is_rsa=True)
    (tmp_path / "viewer.pem").write_text(pair.certificate + pair.key)
    tls = ClientTLS(admin.tls.ca_file, *[str(tmp_path / "viewer.pem")] * 2)
    with Client(urls, tls=tls) as client:
        assert client.get(b"a") is None
        with pytest.raises(RequestError, match="permission denied"):
            client.put(b"a", b"1")


def test_a_restore_reports_the_roles_of_its_data(started: Started, tmp_path: Path) -> None:
    """The snapshot is older than both roles. Only the built-in one comes back."""
    users = (UserSpec("alice", "readers"), UserSpec("viewer", "read-all-keys"))
    source = save_snapshot(started, tmp_path)
    _, report = restore_snapshot(started, source, tmp_path, Access(is_enabled=True, users=users))
    assert report.roles == {"alice": (), "root": ("root",), "viewer": ("read-all-keys",)}


def test_restored_data_has_auth_off_where_the_options_have_none(
    started: Started, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In plain http it would let nobody in, and a unit that leaves does not restart to change that."""
    admin, wanted = started
    admin.keep_access([wanted.client_url], Access(is_enabled=True, users=()))
    access = Access(is_enabled=False, users=())
    seen = ask_restored_as_stranger(
        started, tmp_path, monkeypatch, access, lambda client: client.get(b"missing")
    )
    assert seen == [None]


def test_a_snapshot_is_tried_whatever_the_related_authority_has_signed(
    started: Started, tmp_path: Path
) -> None:
    """Authorities of companies leave loopback out of their certificates."""
    admin, wanted = started
    source = save_snapshot(started, tmp_path)
    now = dt.datetime.now(dt.timezone.utc)
    theirs = make_authority("theirs", now)
    leaf = issue_leaf(theirs, "etcd0", ["192.0.2.1"], now, serves=True)
    related = ServerMaterial(leaf.certificate, leaf.key, theirs.certificate)
    bundle = theirs.certificate + wanted.server_bundle
    wanted = dataclasses.replace(wanted, related_server=related, server_bundle=bundle)
    assert KeyFiles(Paths(charm=ROOT, root=tmp_path)).write(wanted, now) == theirs.certificate
    _, report = restore_snapshot((admin, wanted), source, tmp_path)
    assert report.revision


def test_an_etcd_from_which_a_standby_took_over_is_not_called_corrupt(started: Started) -> None:
    admin, wanted = started
    with Client([wanted.client_url], tls=admin.tls) as client:
        StoppedEtcd(client, make_mark(1, ["https://standby:2379"], 1))
    view = admin.probe(wanted.client_url, [], Marks((wanted.client_url,), frozenset()))
    assert view is not None
    assert view.is_fenced
    kinds = {
        alarm.removesuffix(" by the promotion of a standby: no data is damaged")
        for alarm in view.alarms
    }
    assert kinds - {"NOSPACE"} == {"CORRUPT"}


TREE = {"dir": True, "nodes": [{"key": "/a", "value": "1"}]}


@pytest.mark.parametrize("serves_v2", [True, False])
def test_restored_data_has_its_keys_of_v2_and_no_former_alarms_before_anything_stops(
    started: Started, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, serves_v2: bool
) -> None:
    admin, wanted = started
    url, paths = wanted.client_url, Paths(charm=ROOT, root=tmp_path)
    memory, engine = StateStore(paths.memory), EtcdEngine(paths)
    wanted = dataclasses.replace(
        wanted, settings=dataclasses.replace(wanted.settings, enable_v2=serves_v2)
    )
    serves_v2 = bool(engine.list_options(wanted.settings).get("enable-v2"))
    with Client([url], tls=admin.tls) as client:
        StoppedEtcd(client, make_mark(1, ["https://standby:2379"], 1))
        full = messages.AlarmRequest(messages.AlarmAction.ACTIVATE, 7, messages.AlarmType.NOSPACE)
        client.call(b"/etcdserverpb.Maintenance/Alarm", full, messages.AlarmResponse)
    source = snapshots.pack_snapshot(
        lambda write: admin.save_snapshot(url, write), tmp_path, TREE, paths.var
    ).path
    data = DataDirectory(paths, memory)
    machine = restoring.Machine(paths, memory, data, engine, Service(engine.service), admin)
    options = RestoreOptions(
        "r1", "new", source, tmp_path, keeps_backup=False, allows_rollback=True,
        access=Access(is_enabled=True, users=()),
    )  # fmt: skip
    report = restoring.prepare_restore(machine, wanted, None, options)
    seen = []

    def look(own: Admin, url: str, _: Access | None) -> str:
        with Client([url], tls=own.tls) as client:
            nodes = (v2_keys.read_tree(url, own.tls) or {}).get("nodes", [])
            seen.append((client.alarm_list(), [node["value"] for node in nodes]))
        return ""

    monkeypatch.setattr(restoring, "_keep_access", look)
    restoring.prove(machine, restoring.name_fresh(data.choose_home(None), "r1"), wanted)
    assert seen == [((), ["1"] if serves_v2 else [])]
    assert 0 < report.size_bytes < 64 << 20
    assert (json.loads(report.v2_left.read_text()) if report.v2_left else None) == (
        None if serves_v2 else TREE
    )
    assert serves_v2 or report.v2_left.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("options", "is_read"),
    [
        ("P-224", True),
        ("secp256k1", False),
        (f"P-256 -addext 2.25.{2**127}=ASN1:NULL", False),
        ("P-256 -addext nameConstraints=permitted;email:@example.org", False),
    ],
)
def test_the_program_says_which_unusual_certificates_it_reads(options, is_read):
    reader = Reader("etcd", Path(find_program("etcd")))
    assert (not reader.find_misfit(make_pair(CURVE + options).certificate)) is is_read
