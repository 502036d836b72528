"""The engine `etcd`: what may be attached, what is refused, and what is said then."""

import http.client
import io
import os
import platform
import shutil
import tarfile
from pathlib import Path

import pytest
import yaml
from cryptography.x509 import load_der_x509_crl, load_pem_x509_crl
from ops import testing

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.members.versions import parse_version
from etcd_charm.cluster.settings import Settings
from etcd_charm.workload.admin import Admin
from etcd_charm.workload.engines import config_files
from etcd_charm.workload.engines.etcd import (
    EtcdEngine,
    check_machine,
    unpack_programs,
)
from etcd_charm.workload.engines.interface import REVISION_MARGIN, RestoreOrder, Supplies
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import StateStore
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change
from tests.unit.etcd_charm.workload.test_workload_files import (
    NOW,
    ROOT,
    authorities,
    make_wanted,
    paths,
)

__all__ = ["authorities", "paths"]

OTHER = 183 if platform.machine() != "aarch64" else 62


def elf(machine: int) -> bytes:
    return b"\x7fELF\x02\x01\x01" + bytes(9) + b"\x02\x00" + machine.to_bytes(2, "little")


def pack(path: Path, **files: bytes) -> Path:
    with tarfile.open(path, "w:gz") as archive:
        for name, data in files.items():
            info = tarfile.TarInfo(f"etcd-v3.5.0-linux-amd64/{name}")
            info.size = len(data)
            archive.addfile(info, io.BytesIO(data))
    return path


def test_a_program_for_another_machine_is_refused_by_name(tmp_path):
    program = tmp_path / "etcd"
    program.write_bytes(elf(OTHER))
    with pytest.raises(NeedsOperator, match=f"this machine is {platform.machine()}"):
        check_machine(program, "etcd")


@pytest.mark.parametrize("content", [b"", b"#!/bin/sh\n", elf(62)[:19]])
def test_what_is_no_program_is_refused(tmp_path, content):
    program = tmp_path / "etcd"
    program.write_bytes(content)
    with pytest.raises(NeedsOperator, match="neither a program nor an archive"):
        check_machine(program, "etcd")


def test_a_release_archive_gives_its_programs_and_nothing_else(tmp_path):
    true = Path(shutil.which("true") or "").read_bytes()
    source = pack(tmp_path / "release.tar.gz", etcd=true, etcdctl=true, README=b"read me")
    target = tmp_path / "bin"
    target.mkdir()
    unpack_programs(source, "etcd", target)
    assert sorted(path.name for path in target.iterdir()) == ["etcd", "etcdctl"]
    assert os.access(target / "etcd", os.X_OK)


def test_a_missing_companion_is_asked_for_with_the_command(paths, tmp_path):
    program = tmp_path / "etcd"
    shutil.copyfile(shutil.which("true") or "", program)
    supplies = Supplies("store", {"etcd": program})
    with pytest.raises(NeedsOperator, match=r"juju attach-resource store etcdctl=\./etcdctl"):
        EtcdEngine(paths).install(supplies)


def test_programs_that_are_not_etcd_are_refused(paths, tmp_path):
    files = {}
    for name in ("etcd", "etcdctl"):
        files[name] = tmp_path / name
        shutil.copyfile(shutil.which("true") or "", files[name])
    with pytest.raises(NeedsOperator, match="version"):
        EtcdEngine(paths).install(Supplies("etcd", files))


def test_the_package_of_ubuntu_22_04_is_refused_with_the_remedy(paths):
    paths.distribution.mkdir(parents=True, exist_ok=True)
    for name, line in (("etcd", "etcd Version: 3.3.25"), ("etcdctl", "etcdctl version: 3.3.25")):
        (paths.distribution / name).write_text(f"#!/bin/sh\necho {line}\n")
        (paths.distribution / name).chmod(0o755)
    with pytest.raises(
        NeedsOperator, match=r"3\.3\.25, and 3\.4 .* juju attach-resource store etcd="
    ):
        EtcdEngine(paths).install(Supplies("store", {}))


class Releases:
    """Attaches programs that say a version, beside a member that says the cluster's."""

    def __init__(self, paths, folder):
        self.engine, self.folder, self.cluster = EtcdEngine(paths), folder, ""
        self.members, self.running = frozenset({1, 2}), ""

    def attach(self, version, *, has_peers=False):
        files = {name: self.folder / f"{name}-{version}" for name in ("etcd", "etcdctl")}
        for file in files.values():
            file.write_bytes(
                Path(shutil.which("true") or "").read_bytes() + f" {version}".encode()
            )
        staged = self.engine.install(Supplies("store", files, has_peers))
        self.engine.builds.activate()
        return staged

    def run(self, words, **_):
        if words[0] == "sync":
            return ""
        version = Path(words[0]).read_bytes().rpartition(b" ")[2].decode()
        return f"etcd Version: {version}\netcdctl version: {version}\n"

    def answer(self):
        if not self.cluster:
            raise ConnectionRefusedError
        return io.BytesIO(
            f'{{"etcdcluster": "{self.cluster}", "etcdserver": "{self.running}"}}'.encode()
        )


@pytest.fixture
def releases(paths, tmp_path, monkeypatch):
    made = Releases(paths, tmp_path)
    monkeypatch.setattr(host, "run_program", made.run)
    monkeypatch.setattr(http.client.HTTPConnection, "request", lambda *_: None)
    monkeypatch.setattr(http.client.HTTPConnection, "getresponse", lambda _: made.answer())
    monkeypatch.setattr(
        Admin, "read_member_lists", lambda _, urls: dict.fromkeys(urls, made.members)
    )
    StateStore(paths.memory).addresses.change(serving_url="http://127.0.0.1:2379")
    StateStore(paths.memory).storage.change(home="/srv/x")
    made.attach("3.5.1")
    made.cluster = "3.5.0"
    return made


@pytest.mark.parametrize("version", ["3.4.23", "3.7.4", "4.5.0"])
def test_an_etcd_that_the_cluster_cannot_go_to_takes_no_member_s_place(releases, version):
    before = releases.engine.identify()
    for releases.cluster in ("3.5.0", ""):  # also while the member restarts
        with pytest.raises(NeedsOperator, match=r"only to 3\.5 or 3\.6: run juju attach-resource"):
            releases.attach(version)
        assert releases.engine.identify() == before
    assert releases.attach("3.5.0") == "3.5.0"


@pytest.mark.parametrize("said", ["3.5.0", "3.0.0", "not_decided", ""])
def test_the_next_etcd_is_taken_back_until_the_cluster_has_its_version(releases, said):
    assert releases.attach("3.6.2") == "3.6.2"
    releases.cluster = said
    assert releases.attach("3.5.1") == "3.5.1"


@pytest.mark.parametrize("version", ["3.4.23", "3.7.4"])
def test_a_stopped_member_refuses_it_too_until_its_data_goes_aside(releases, paths, version):
    releases.attach("3.5.1")  # any hook while it runs
    releases.cluster = ""
    with pytest.raises(NeedsOperator, match=r"only to 3\.5 or 3\.6"):
        releases.attach(version)
    StateStore(paths.memory).storage.change(home="")
    assert releases.attach(version) == version


def test_a_sole_member_skips_versions_and_goes_back_to_none(releases):
    releases.members = frozenset({1})
    with pytest.raises(NeedsOperator):
        releases.attach("3.4.23")
    assert releases.attach("3.7.4") == "3.7.4"


def test_a_member_that_a_restore_or_a_loss_leaves_alone_takes_no_refused_etcd(releases):
    releases.members = frozenset({1})
    for has_peers in (True, False):
        with pytest.raises(NeedsOperator):
            releases.attach("3.7.4", has_peers=has_peers)
    releases.attach("3.5.1")
    assert releases.attach("3.7.4") == "3.7.4"


@pytest.mark.parametrize("version", ["3.6.17", "3.7.4"])
def test_what_3_4_restored_goes_through_a_release_that_drops_former_members(
    releases, paths, tmp_path, version
):
    releases.members, releases.cluster = frozenset({1}), "3.4.0"
    releases.attach("3.4.23")
    StateStore(paths.memory).storage.change(home=str(tmp_path))
    made = tmp_path / "new"
    releases.engine.restore(RestoreOrder(Path("db"), "etcd0", "https://a:2380", "t", made))
    assert releases.attach(version) == version, "the snapshot was only verified"
    made.rename(tmp_path / "data")
    for installed, releases.running, releases.cluster in (
        ("3.4.23", "3.4.23", "3.4.0"),
        ("3.5.26", "3.4.23", "3.4.0"),
        ("3.5.9", "3.5.9", "3.5.0"),
        ("3.5.26", "3.5.25", "3.5.0"),
    ):
        releases.attach(installed)
        with pytest.raises(NeedsOperator, match=r"with 3\.5\.26 or a later 3\.5"):
            releases.attach(version)
    releases.running = "3.5.26"
    assert releases.attach(version) == version


def test_a_refused_etcd_follows_once_the_cluster_has_the_version_before_it(releases):
    releases.attach("3.6.2")
    with pytest.raises(NeedsOperator):
        releases.attach("3.7.4")
    releases.cluster = "3.6.0"
    assert releases.attach("3.7.4") == "3.7.4"


def test_its_configuration_switches_off_what_cannot_work(paths, authorities):
    engine = EtcdEngine(Paths(charm=ROOT, root=paths.root))
    files = config_files.render_files(
        paths, engine, make_wanted(authorities), Path("/srv/x"), config_files.STEADY
    )
    config = yaml.safe_load(files.config)
    assert config["enable-grpc-gateway"] is False
    assert config["enable-v2"] is False, "it would know nothing of v3's users"
    assert config["ClientTLSInfo"]["CRLFile"].endswith("client.crl")
    assert config["client-transport-security"]["client-cert-auth"] is True
    assert "ExecStart=/" in files.unit_file
    assert "/bin/etcd --config-file" in files.unit_file


def test_a_member_of_3_4_with_a_shorter_timeout_cannot_depose_the_leader(paths):
    assert EtcdEngine(paths).list_options(Settings())["pre-vote"] is True


@pytest.mark.parametrize(
    ("settings", "serves_v2"),
    [
        (Settings(), False),
        (Settings(enable_v2=True), True),
        (Settings(auth_enabled=False), True),
        (Settings(tls=False), True),
    ],
)
def test_its_v2_and_users_exclude_each_other_unless_asked_for(paths, settings, serves_v2):
    assert EtcdEngine(paths).list_options(settings)["enable-v2"] is serves_v2


@pytest.mark.parametrize(
    ("text", "version"), [("3.4.23", (3, 4)), ("3.6.0-rc.1", (3, 6)), ("x", (0, 0))]
)
def test_versions(text, version):
    assert parse_version(text) == version


def test_a_restore_asks_for_higher_revisions_where_the_tool_can():
    order = RestoreOrder(Path("db"), "etcd0", "https://a:2380", "t", Path("new"), 7)
    assert order.list_arguments(5)[-3:] == ["--bump-revision", "10000002", "--mark-compacted"]
    assert "--bump-revision" not in order.list_arguments(5, can_bump=False)


def test_revisions_do_not_go_back_where_no_member_tells_the_last_one():
    """Clients have seen at least the snapshot's, and what they wrote after it."""
    order = RestoreOrder(Path("db"), "etcd0", "https://a:2380", "t", Path("new"), 0)
    revision = 30 * REVISION_MARGIN
    bump = int(order.list_arguments(revision)[-2])
    assert revision + bump == 31 * REVISION_MARGIN


def test_revisions_do_not_double_with_each_restore():
    revision = 5
    for _ in range(50):
        order = RestoreOrder(Path("db"), "etcd0", "https://a:2380", "t", Path("new"), revision)
        revision += int(order.list_arguments(revision)[-2])
    assert revision == 50 * REVISION_MARGIN + 5


def test_a_unit_without_an_etcd_says_what_to_type(bench):
    b = bench()
    b.engine.lacks = "no etcd on this machine: run juju attach-resource etcd etcd=./etcd"
    state = testing.State(config={"engine": "etcd"}, relations={testing.PeerRelation("cluster")})
    state = b.run(b.context.on.install(), state)
    assert state.unit_status == testing.BlockedStatus(b.engine.lacks)


def test_a_refused_etcd_delays_no_timer_of_the_plan(bench):
    b = bench()
    state = b.found()
    b.engine.lacks = "the cluster cannot go to this etcd"
    state = b.run(b.context.on.config_changed(), change(state, config={"management_port": 2390}))
    assert state.unit_status == testing.BlockedStatus(b.engine.lacks)
    assert b.engine.wakes[-1][0] == 1


def test_the_engine_cannot_be_changed_once_there_is_a_cluster(bench):
    b = bench()
    state = b.found()
    state = b.run(b.context.on.config_changed(), change(state, config={"engine": "etcd"}))
    assert "founded with 'raftkv'" in state.unit_status.message
    assert b.engine.engine == "raftkv"
    assert b.engine.is_running


def test_a_cluster_of_etcd_is_founded_with_the_engine_in_the_claim(bench):
    b = bench()
    state = b.found(config={"engine": "etcd"})
    assert b.engine.engine == "etcd"
    claim = dict(state.get_relations("cluster")[0].local_app_data)["claim"]
    assert '"engine": "etcd"' in claim


def test_revoked_certificates_are_listed_in_the_form_that_each_engine_reads(paths, authorities):
    """Newer versions of etcd read DER only; the file of another engine is replaced."""
    for engine, load in (("raftkv", load_pem_x509_crl), ("etcd", load_der_x509_crl)):
        wanted = make_wanted(authorities, settings=Settings(engine=engine), revoked=(77,))
        KeyFiles(paths).write(wanted, NOW)
        before = paths.revoked.read_bytes()
        assert [entry.serial_number for entry in load(before)] == [77]
        KeyFiles(paths).write(wanted, NOW)
        assert paths.revoked.read_bytes() == before


def test_a_newer_etcd_restores_with_the_program_for_it(paths, tmp_path):
    current = paths.etcd_versions / "current"
    current.mkdir(parents=True)
    (current / "complete").write_text('{"version": "3.7.1"}')
    order = RestoreOrder(tmp_path / "db", "etcd0", "https://a:2380", "t", tmp_path / "new")
    with pytest.raises(NeedsOperator, match="etcdutl"):
        EtcdEngine(paths).restore(order)
