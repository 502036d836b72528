"""Who can talk to the member that tries a snapshot or an engine. `test_privileges` checks its user."""

import datetime as dt
import json
import os
import shutil
import ssl
import urllib.request
from pathlib import Path

import pytest

from etcd_charm.cluster.settings import Settings
from etcd_charm.workload import probes, temporary_member
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.preflight import run_preflight
from tests.integration.etcd.conftest import ROOT
from tests.integration.etcd.test_engine_files import describe_unit, install
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.integration


@pytest.fixture
def paths(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)  # files belong to whoever runs the test
    return Paths(charm=ROOT, root=tmp_path)


@pytest.fixture(params=["raftkv", "etcd"])
def engine(request, paths):
    if request.param == "etcd":
        return install(paths)
    (paths.engine / "bin").mkdir(parents=True)
    (paths.engine / "bin/raftkvd").symlink_to(shutil.which("raftkvd"))
    return RaftkvEngine(paths)


def is_answered(url: str, *pair: Path | str) -> bool:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if pair:
        context.load_cert_chain(*pair)
    direct = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
    try:
        with urllib.request.build_opener(*direct).open(f"{url}/version", timeout=5):
            return True
    except OSError:
        return False


def test_both_ports_answer_only_its_creator(engine, paths, tmp_path):
    KeyFiles(paths).write(describe_unit(), dt.datetime.now(dt.timezone.utc))
    (folder := tmp_path / "scratch").mkdir()
    member = temporary_member.configure(engine, Settings(tls=False), folder, folder / "data", "m")
    config = json.loads(Path(member.command[-1]).read_text())
    others = (paths.admin / "root", paths.tls / "peer", folder / "member")
    with member.run():
        wait_for(lambda: probes.has_leader(member.url, member.tls), 20, "the member leads")
        for url in (config["listen-client-urls"], config["listen-peer-urls"]):
            assert is_answered(url, member.tls.cert_file, member.tls.key_file)
            assert not is_answered(url)
            assert not is_answered(url.replace("https:", "http:"))
            assert [one for one in others if is_answered(url, f"{one}.crt", f"{one}.key")] == []
    assert Path(member.tls.key_file).stat().st_mode & 0o077 == 0


def test_a_sound_engine_passes_the_pre_flight_test(engine, paths):
    assert run_preflight(engine, paths, Settings()) == ""
    assert list(paths.var.iterdir()) == []
