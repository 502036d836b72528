"""Bundles and scripts that were written for Charmhub's charm."""

import hashlib
import io
import re
import tarfile

import pytest
import yaml

from etcd_charm.cluster.cipher_suites import NEEDED_BY_ETCD, SUPPORTED
from etcd_charm.cluster.settings import Settings, load_settings
from etcd_charm.reconcile.actions.context import HOME, ActionRefused
from etcd_charm.reconcile.actions.maintenance import CompactParams
from raftkv.server.settings.config import ciphers_of
from tests.unit.etcd_charm.conftest import DECLARED, ROOT
from tests.unit.etcd_charm.reconcile.actions.test_actions import ARCHIVE, run_action

OPTIONS = {
    "bind_to_all_interfaces": True,
    "bind_with_insecure_http": False,
    "channel": "auto",
    "election_timeout": 1000,
    "heartbeat_interval": 100,
    "management_port": 2380,
    "nagios_context": "juju",
    "nagios_servicegroups": "",
    "port": 2379,
    "snapd_refresh": "max",
    "snapshot_count": "auto",
    "tls_cipher_suites": "",
}
ACTIONS = (
    "alarm-disarm alarm-list cis-benchmark compact debug defrag health package-client-credentials "
    "restore snap-upgrade snapshot"
)
ENDPOINTS = "certificates cluster db grafana nrpe-external-master prometheus proxy"
OUR_OPTIONS = DECLARED["config"]["options"]
OUR_ENDPOINTS = [
    name for role in ("peers", "provides", "requires") for name in DECLARED["metadata"][role]
]


@pytest.mark.parametrize(
    ("heading", "theirs", "ours"),
    [
        ("Options", OPTIONS, OUR_OPTIONS),
        ("Actions", ACTIONS.split(), DECLARED["actions"]),
        ("Endpoints", ENDPOINTS.split(), OUR_ENDPOINTS),
    ],
)
def test_the_manual_accounts_for_every_name(heading, theirs, ours):
    page = (ROOT / "docs/reference/charmhub-charm.md").read_text()
    section = page.split(f"## {heading}\n")[1].split("\n## ")[0]
    is_present = {
        name: not text.startswith("Missing")
        for names, text in re.findall(r"(?m)^\| (`.*?) \| (.*)", section)
        for name in re.findall(r"`(.+?)`", names)
    }
    assert is_present == {name: name in ours for name in theirs}


def test_its_options_have_the_same_defaults():
    assert {name: OUR_OPTIONS[name]["default"] for name in OPTIONS} == OPTIONS


@pytest.mark.parametrize(
    "name", ["channel", "snapd_refresh", "nagios_context", "nagios_servicegroups"]
)
def test_an_option_without_effect_says_so(name):
    assert load_settings({name: "3.4/stable"}) == (Settings(), ())
    assert OUR_OPTIONS[name]["description"].startswith("Has no effect")


def test_the_overlay_replaces_only_the_source_of_the_charm():
    file = ROOT / "overlays/charmed-kubernetes.yaml"
    etcd = yaml.safe_load(file.read_text())["applications"]["etcd"]
    assert (file.parent / etcd.pop("charm")).resolve() == (ROOT / "dist/etcd.charm").resolve()
    assert etcd == {"channel": None, "revision": None, "resources": None}


def test_insecure_http_opens_port_4001():
    settings, problems = load_settings({"bind_with_insecure_http": True})
    assert (settings.legacy_port, problems) == (4001, ())


def test_the_engine_knows_every_suite_that_the_option_accepts():
    settings, _ = load_settings({"tls_cipher_suites": ", ".join(SUPPORTED)})
    assert len(ciphers_of(",".join(settings.cipher_suites), "the option")) == len(SUPPORTED)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"bind_with_insecure_http": True, "legacy-port": 4002}, "4002: reset one"),
        ({"bind_with_insecure_http": True, "port": 4001}, "4001 is in use"),
        ({"tls_cipher_suites": "AES128-SHA"}, "'AES128-SHA' is not a supported"),
        ({"tls_cipher_suites": NEEDED_BY_ETCD[1], "engine": "etcd"}, f"add {NEEDED_BY_ETCD[0]}"),
    ],
)
def test_an_unusable_value_is_reported_under_its_option(options, reason):
    _, (problem,) = load_settings(options)
    assert problem.option == next(iter(options))
    assert reason in problem.reason


def test_credentials_come_in_both_layouts(bench):
    b = bench()
    run_action(b, "package-client-credentials", b.found())

    def read(path):
        with tarfile.open(fileobj=io.BytesIO(b.engine.private_files[path])) as archive:
            return {entry.name: archive.extractfile(entry).read() for entry in archive}

    expected = {f"etcd_credentials/{name}": data for name, data in read(ARCHIVE).items()}
    assert read(HOME / "etcd_credentials.tar.gz") == expected


def test_actions_return_its_result_keys(bench):
    b = bench()
    state = b.found()
    for version in ("v2", "v3"):
        results = run_action(b, "snapshot", state, **{"keys-version": version})
        assert set(results["snapshot"]) >= {"path", "size", "sha256", "version"}
    assert set(run_action(b, "debug", state)) >= {"path", "command", "message"}
    backup = run_action(b, "restore", state, path=str(b.placeholder))["backup"]
    assert backup["sha256sum"] == hashlib.sha256(b"data").hexdigest()


def test_compact_takes_the_revision_as_a_string():
    assert CompactParams(revision="1234").revision == 1234
    assert CompactParams(revision="") == CompactParams()
    for wrong in ("0", "-1", "latest"):
        with pytest.raises(ActionRefused, match=f"not '?{wrong}"):
            CompactParams(revision=wrong)
