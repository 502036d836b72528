"""Certificates with which etcd does not start never reach its files."""

import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
from ops import testing

from etcd_charm.cluster.clients import ClientGrant
from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.reconcile.relations import bags
from etcd_charm.workload.certificates import KeyPair
from etcd_charm.workload.engines.etcd import EtcdEngine
from etcd_charm.workload.engines.etcd_certificates import Reader
from etcd_charm.workload.engines.interface import Supplies
from etcd_charm.workload.machine.paths import Paths
from tests.unit.etcd_charm.reconcile.relations.test_client_relations import Requirer, relate
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change

CURVE = "-newkey ec -pkeyopt ec_paramgen_curve:"
USUAL = f"{CURVE}P-256"
BAD_URI = "URI:10.0.0.1:2379"
READS = "echo mkdir /proc/none >&2"


def find_misfit(engine: str, text: str, *, serves: bool = False) -> str:
    return Reader(engine, Path("/nonexistent")).find_misfit(text, serves=serves)


def make_program(path: Path, command: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{command}\n")
    path.chmod(0o755)
    return path


def make_pair(options: str = USUAL, name: str = "DNS:app") -> KeyPair:
    words = f"openssl req -x509 -nodes -keyout - -subj /CN=app {options}".split()
    words += ["-addext", "basicConstraints=CA:FALSE"]
    words += ["-addext", f"subjectAltName=IP:192.0.2.0,{name}"]
    text = subprocess.run(words, check=True, capture_output=True, text=True).stdout
    key, begin, rest = text.partition("-----BEGIN CERTIFICATE")
    return KeyPair(begin + rest, key)


@pytest.mark.filterwarnings("ignore:Parsed a serial number")
@pytest.mark.parametrize(
    ("options", "said"),
    [
        (f"{CURVE}secp256k1", "the curve secp256k1"),
        (f"{CURVE}brainpoolP256r1", "the curve brainpool"),
        (f"{USUAL} -pkeyopt ec_param_enc:explicit", "explicit parameters"),
        (f"{USUAL} -set_serial -5", "negative serial"),
        (f"{USUAL} -addext subjectKeyIdentifier=critical,hash", "critical"),
        (f"{USUAL} -addext certificatePolicies=1.2.3,1.2.3", "twice"),
    ],
)
def test_what_etcd_cannot_read_is_named(options, said):
    both = make_pair().certificate + make_pair(options).certificate
    assert said in find_misfit("etcd", both)
    assert not find_misfit("etcd", both, serves=True)
    assert not find_misfit("raftkv", both)


@pytest.mark.parametrize(
    "name", ["DNS:bücher.example", BAD_URI, "URI:http://a./x", "URI:http://a b", "URI:a://b/%z"]
)
def test_names_that_etcd_cannot_read_are_refused(name):
    assert "the name" in find_misfit("etcd", make_pair(name=name).certificate)


@pytest.mark.parametrize(
    "name", ["DNS:app/0", "URI:spiffe://a.b/c", "URI:urn:a:b", "URI:http://u@[::1]:1/%20", "URI:a"]
)
def test_other_names_are_taken(name):
    assert not find_misfit("etcd", make_pair(name=name).certificate)


def test_etcd_serves_with_no_key_of_rsa_pss():
    assert "RSA-PSS" in find_misfit("etcd", make_pair("-newkey rsa-pss").certificate, serves=True)


@pytest.mark.long
@pytest.mark.parametrize(
    ("key", "is_taken"),
    [("rsa-pss", False), ("ed448", False), ("rsa:2048", True), ("ed25519", True)],
)
def test_etcd_trusts_no_unknown_kind_of_key_although_it_would_start(tmp_path, key, is_taken):
    reader = Reader("etcd", make_program(tmp_path / "program", READS))
    both = make_pair().certificate + make_pair(f"-newkey {key}").certificate
    assert (not reader.find_misfit(both)) is is_taken


@pytest.mark.parametrize("engine", ["etcd", "raftkv"])
def test_an_application_with_such_a_certificate_is_refused(bench, engine):
    b, app = bench(), Requirer(1, mtls_cert=make_pair(name=BAD_URI).certificate)
    state = relate(b, b.found(config={"engine": engine}), app)
    assert ("etcd does not take" in app.read_refusal(state)) is (engine == "etcd")
    assert any(one.client_certificates for one in b.engine.prepared) is (engine == "raftkv")


def test_one_that_an_earlier_charm_has_granted_is_left_out(bench):
    b, good, bad = bench(), make_pair().certificate, make_pair(name=BAD_URI).certificate
    state = b.found(config={"engine": "etcd"})
    (peers,) = state.get_relations("cluster")
    grants = [ClientGrant(8, "", "a", "/a/", good), ClientGrant(9, "", "b", "/b/", bad)]
    bag = {**peers.local_app_data, bags.CLIENTS: bags.encode_grants(grants)}
    state = change(state, relations={replace(peers, local_app_data=bag)})
    state = b.run(b.context.on.upgrade_charm(), state)
    assert "cannot read the certificate of user b" in str(b.engine.store.report.load().errors[0])
    assert b.engine.prepared[-1].client_certificates == (good,)


@pytest.mark.parametrize(("engine", "command"), [("etcd", ""), ("etcd", READS), ("raftkv", "")])
def test_an_answer_of_an_authority_is_served_if_it_is_read(bench, tmp_path, engine, command):
    b, pair = bench(), make_pair(name=BAD_URI)
    b.engine.etcd_program = make_program(tmp_path / "program", command)
    is_refused = engine == "etcd" and not command
    state = b.found(config={"engine": engine})
    bag = {"etcd_0.server.cert": pair.certificate, "etcd_0.server.key": pair.key}
    relation = testing.Relation(
        "certificates", remote_units_data={0: {"ca": pair.certificate, **bag}}
    )
    state = change(state, relations={*state.relations, relation})
    state = b.run(b.context.on.relation_changed(relation), state)
    assert (b.engine.prepared[-1].related_server is None) is is_refused
    assert ("etcd does not take" in state.unit_status.message) is is_refused


def test_an_application_whose_certificate_the_installed_etcd_reads_is_let_in(bench, tmp_path):
    b, certificate = bench(), make_pair(name=BAD_URI).certificate
    b.engine.etcd_program = make_program(tmp_path / "program", READS)
    relate(b, b.found(config={"engine": "etcd"}), Requirer(1, mtls_cert=certificate))
    assert b.engine.prepared[-1].client_certificates == (certificate,)


def test_a_trial_that_is_killed_decides_nothing(tmp_path):
    reader = Reader("etcd", make_program(tmp_path / "program", "kill -KILL $$"))
    with pytest.raises(Retry):
        reader.find_misfit(make_pair().certificate)


@pytest.mark.parametrize(
    ("logged", "said"),
    [("x509: malformed OID", "this etcd does not take it: malformed OID"), ("out of memory", "")],
)
def test_only_a_complaint_of_etcd_refuses_what_breaks_no_rule(tmp_path, logged, said):
    certificate = make_pair().certificate
    reader = Reader("etcd", make_program(tmp_path / "program", f"echo {logged} >&2"), certificate)
    assert reader.find_misfit(certificate) == said


def test_one_trial_does_for_all_granted_certificates(bench, tmp_path):
    b = bench()
    apps = [Requirer(1, name, f"/{name}/") for name in ("one", "two", "three")]
    state = relate(b, b.found(config={"engine": "etcd"}), *apps)
    b.engine.etcd_program = make_program(tmp_path / "program", f"echo >>$0.runs; {READS}")
    b.run(b.context.on.update_status(), state)
    assert (tmp_path / "program.runs").read_text() == "\n"


@pytest.mark.parametrize("feature", ["99", "DER:3000"])
def test_an_odd_feature_of_tls_fails_no_hook(bench, feature):
    pair = make_pair(f"{USUAL} -addext tlsfeature={feature}")
    b, app = bench(), Requirer(1, mtls_cert=pair.certificate)
    assert "cannot be read" in app.read_refusal(relate(b, b.found(), app))


def test_an_etcd_that_reads_less_waits_for_another_certificate(tmp_path):
    paths = Paths(charm=tmp_path, root=tmp_path)
    make_program(paths.distribution / "etcd", "echo etcd Version: 3.5.30")
    make_program(paths.distribution / "etcdctl", "echo etcdctl version: 3.5.30")
    used = (("user app", make_pair(name=BAD_URI).certificate),)
    with pytest.raises(NeedsOperator, match="waits for another certificate from user app"):
        EtcdEngine(paths).install(Supplies("etcd", {}, certificates=used))
    assert not paths.etcd_program.exists()
    assert EtcdEngine(paths).install(Supplies("etcd", {})) == "3.5.30"
