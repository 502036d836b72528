"""What a related authority may answer: whatever it is, no hook fails, and the own one serves on."""

import datetime as dt
import json
import ssl
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from ops import testing

from etcd_charm.cluster.interfaces import tls
from etcd_charm.reconcile.relations import credentials
from etcd_charm.workload.certificates import (
    KeyPair,
    UnfitCertificate,
    find_clock_problem,
    is_usable,
    issue_leaf,
    make_authority,
    make_crl,
    make_request,
    read_client,
)
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change

NOW = dt.datetime.now(dt.timezone.utc)
CA = make_authority("easyrsa", NOW)
LEAF = issue_leaf(CA, "etcd/0", ["192.0.2.0"], NOW, serves=True)
REVOKED = make_crl(CA, [], NOW)
BROKEN = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
REQUEST = make_request(LEAF.key, "192.0.2.0", ["192.0.2.0"], "0-first")


def answer(bench, **bags: Any) -> tuple[Any, testing.State]:
    b = bench()
    state = b.found()
    b.engine.requests = (REQUEST,)
    asked = {tls.REQUESTS: tls.encode_requests((REQUEST,))}
    relation = testing.Relation(
        "certificates", remote_app_name="authority", local_unit_data=asked, **bags
    )
    state = change(state, relations={*state.relations, relation})
    return b, b.run(b.context.on.relation_changed(relation), state)


def answer_with(bench, certificate: str, key: str, ca: str) -> tuple[Any, str]:
    """Return what reaches the files, and the status."""
    bag = {"ca": ca, "etcd_0.server.cert": certificate, "etcd_0.server.key": key}
    b, state = answer(bench, remote_units_data={0: bag})
    return b.engine.prepared[-1].related_server, state.unit_status.message


def damage(certificate: str, old: bytes, new: bytes) -> str:
    return ssl.DER_cert_to_PEM_cert(ssl.PEM_cert_to_DER_cert(certificate).replace(old, new, 1))


def certify(key: Any) -> KeyPair:
    """Return a server's certificate for this key."""
    known = x509.load_pem_x509_certificate(LEAF.certificate.encode())
    times = (known.not_valid_before_utc, known.not_valid_after_utc)
    builder = x509.CertificateBuilder(
        known.issuer, known.subject, key.public_key(), 1, *times, list(known.extensions)
    )
    signer: Any = serialization.load_pem_private_key(CA.key.encode(), None)
    pem = serialization.Encoding.PEM
    text = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return KeyPair(builder.sign(signer, hashes.SHA256()).public_bytes(pem).decode(), text.decode())


SERVED = tls.ServerMaterial(LEAF.certificate, LEAF.key, CA.certificate)
EXTRAS = {
    "broken": BROKEN,
    "revocations": REVOKED,
    "comment": "a comment\n",
    "cut": CA.certificate[:300],
    "version 2": damage(CA.certificate, b"\xa0\x03\x02\x01\x02", b"\xa0\x03\x02\x01\x01"),
    "no UTF-8": damage(CA.certificate, b"easyrsa", b"\xe9asyrsa"),
}


@pytest.mark.parametrize("extra", [*EXTRAS, "weak"])
def test_a_chain_loses_what_no_member_starts_with(bench, extra):
    text = EXTRAS.get(extra) or certify(rsa.generate_private_key(65537, 1024)).certificate
    assert answer_with(bench, LEAF.certificate + text, LEAF.key, CA.certificate)[0] == SERVED


@pytest.mark.parametrize("line_end", ["\n  ", " ", "", "\r\n"])
def test_lines_are_written_as_all_programs_read_them(bench, line_end):
    texts = (text.replace("\n", line_end) for text in (LEAF.certificate, LEAF.key, CA.certificate))
    assert answer_with(bench, *texts)[0] == SERVED


@pytest.mark.parametrize(("curve", "is_used"), [(ec.SECP256K1, False), (ec.SECP384R1, True)])
def test_a_key_is_used_only_if_handshakes_can(bench, curve, is_used):
    leaf = certify(ec.generate_private_key(curve()))
    served, message = answer_with(bench, leaf.certificate, leaf.key, CA.certificate)
    assert (served is not None) is is_used
    assert ("clients need a key of RSA" in message) is not is_used


def test_a_curve_that_the_library_lacks_fails_no_hook(bench):
    p256 = bytes.fromhex("2a8648ce3d030107")
    leaf, ca = (damage(one.certificate, p256, p256[:-1] + b"\x06") for one in (LEAF, CA))
    assert answer_with(bench, leaf, LEAF.key, CA.certificate)[0] is None
    assert answer_with(bench, LEAF.certificate, LEAF.key, ca)[0] is None


def test_a_client_whose_signer_cannot_be_read_is_refused():
    with pytest.raises(UnfitCertificate, match="cannot be read"):
        read_client(damage(LEAF.certificate, b"easyrsa", b"\xe9asyrsa"), NOW)


@pytest.mark.parametrize("extra", EXTRAS.values(), ids=list(EXTRAS))
@pytest.mark.parametrize("is_first", [True, False])
def test_a_good_certificate_counts_whatever_lies_beside_it(bench, extra, is_first):
    ca = extra + CA.certificate if is_first else CA.certificate + extra
    bag = {"ca": ca, "etcd_0.server.cert": LEAF.certificate, "etcd_0.server.key": LEAF.key}
    b, state = answer(bench, remote_units_data={0: bag})
    assert b.engine.prepared[-1].related_server.ca == CA.certificate
    assert state.unit_status.name == "active"


def test_any_certificate_that_an_authority_publishes_may_have_signed(bench):
    """One that changes its key publishes the former and the present one for a while."""
    ca = make_authority("easyrsa", NOW).certificate + CA.certificate
    bag = {"ca": ca, "etcd_0.server.cert": LEAF.certificate, "etcd_0.server.key": LEAF.key}
    b, state = answer(bench, remote_units_data={0: bag})
    assert "authority" not in state.unit_status.message
    assert b.engine.prepared[-1].related_server.ca == ca


@pytest.mark.parametrize("ca", [BROKEN, REVOKED, "none"])
def test_without_a_good_one_the_status_names_it(bench, ca):
    bag = {"ca": ca, "etcd_0.server.cert": LEAF.certificate, "etcd_0.server.key": LEAF.key}
    b, state = answer(bench, remote_units_data={0: bag})
    assert b.engine.prepared[-1].related_server is None
    assert "waiting for the TLS provider: it cannot be read" in state.unit_status.message


GOOD = {
    "certificate_signing_request": REQUEST,
    "certificate": LEAF.certificate,
    "ca": CA.certificate,
    "chain": [LEAF.certificate, CA.certificate],
}


@pytest.mark.parametrize("key", ["certificates", "request_errors"])
@pytest.mark.parametrize(
    "text", ["{", "x", "null", "1", "[1]", "[{}]", json.dumps([{**GOOD, "chain": None}, "x"])]
)
def test_an_answer_that_is_not_understood_fails_no_hook(bench, key, text):
    b, state = answer(bench, remote_app_data={key: text}, remote_units_data={0: {}})
    assert state.unit_status.name == "active"
    is_good = "BEGIN" in text and key == "certificates"
    assert (b.engine.prepared[-1].related_server is not None) == is_good


def test_a_certificate_for_another_key_is_named(bench):
    other = issue_leaf(CA, "etcd/0", ["192.0.2.0"], NOW, serves=True)
    rows = json.dumps([{**GOOD, "certificate": other.certificate, "chain": []}])
    b, state = answer(bench, remote_app_data={"certificates": rows}, remote_units_data={0: {}})
    assert b.engine.prepared[-1].related_server is None
    assert state.unit_status.message.endswith("it is for another key than the request")


def test_a_clock_that_is_days_ahead_founds_a_cluster_that_others_can_join():
    ahead = make_authority("etcd", NOW + dt.timedelta(days=20))
    leaf = issue_leaf(ahead, "etcd0", (), NOW + dt.timedelta(days=20), serves=True)
    assert find_clock_problem((ahead.certificate, leaf.certificate), NOW) == ""
    assert is_usable(leaf, ahead.certificate, "etcd0", (), NOW)


def test_a_clock_that_is_further_off_is_named(bench, monkeypatch):
    b = bench()
    with monkeypatch.context() as patch:
        patch.setattr(credentials, "now", lambda: NOW + dt.timedelta(days=40))
        state = b.found()
    state = b.run(b.context.on.update_status(), state)
    assert isinstance(state.unit_status, testing.BlockedStatus)
    assert "this machine's clock says" in state.unit_status.message
    assert "set the clock that is wrong" in state.unit_status.message
    assert state.app_status == testing.BlockedStatus(f"etcd/0: {state.unit_status.message}")


def test_a_certificate_that_begins_later_is_issued_again():
    leaf = issue_leaf(CA, "etcd0", (), NOW + dt.timedelta(days=40), serves=True)
    assert not is_usable(leaf, CA.certificate, "etcd0", (), NOW)


def end_after(days: int) -> KeyPair:
    """Return a server's certificate that ends so many days from now."""
    made = NOW + dt.timedelta(days=days - 10)
    return issue_leaf(CA, "etcd/0", ["192.0.2.0"], made, serves=True, days=10)


@pytest.mark.parametrize(
    ("leaf", "words"),
    [
        (end_after(-1), "it was good until"),
        (end_after(60), "it begins at"),
        (
            issue_leaf(CA, "etcd/0", ["192.0.2.0"], NOW, serves=False),
            "its extendedKeyUsage is not for servers",
        ),
    ],
    ids=["ended", "to come", "for clients"],
)
def test_a_certificate_that_no_client_takes_is_named(bench, leaf, words):
    bag = {"ca": CA.certificate, "etcd_0.server.cert": leaf.certificate}
    _, state = answer(bench, remote_units_data={0: {**bag, "etcd_0.server.key": leaf.key}})
    assert f"waiting for the TLS provider: {words}" in state.unit_status.message


def test_a_renewal_says_that_an_authority_of_the_legacy_form_is_not_asked(bench):
    bag = {"ca": CA.certificate, "etcd_0.server.cert": LEAF.certificate}
    b, state = answer(bench, remote_units_data={0: {**bag, "etcd_0.server.key": LEAF.key}})
    b.run(b.context.on.action("rotate-certificates"), state)
    assert "the server's certificate stays" in b.context.action_results["warning"]


def limit(authority: KeyPair, domain: str) -> KeyPair:
    """Return an authority that may sign for the names of one domain only, as companies have them."""
    known = x509.load_pem_x509_certificate(authority.certificate.encode())
    times = (known.not_valid_before_utc, known.not_valid_after_utc)
    builder = x509.CertificateBuilder(known.subject, known.subject, known.public_key(), 1, *times)
    for extension in known.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    builder = builder.add_extension(x509.NameConstraints([x509.DNSName(domain)], None), True)
    key: Any = serialization.load_pem_private_key(authority.key.encode(), None)
    text = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()
    return KeyPair(text, authority.key)


@pytest.mark.parametrize(("domain", "is_used"), [("example.org", False), ("localhost", True)])
def test_a_certificate_beyond_the_names_of_its_authority_is_not_used(bench, domain, is_used):
    ca = limit(CA, domain)
    leaf = issue_leaf(ca, "etcd/0", ["192.0.2.0", "localhost"], NOW, serves=True)
    bag = {"ca": ca.certificate, "etcd_0.server.cert": leaf.certificate}
    b, state = answer(bench, remote_units_data={0: {**bag, "etcd_0.server.key": leaf.key}})
    assert (b.engine.prepared[-1].related_server is not None) is is_used
    assert ("permitted subtree violation" in state.unit_status.message) is not is_used


NAMES = x509.SubjectAlternativeName.oid


@pytest.mark.parametrize(
    ("extensions", "words"),
    [
        ([x509.SubjectAlternativeName([x509.DNSName("192.0.2.0")])], "it is not for 192.0.2.0"),
        ([x509.UnrecognizedExtension(NAMES, b"IP:192.0.2.0")], "it cannot be read"),
        ([x509.BasicConstraints(False, None)] * 2, "it cannot be read"),
    ],
    ids=["an address as a host name", "broken", "twice"],
)
def test_a_certificate_with_odd_extensions_is_not_used(bench, extensions, words):
    known = x509.load_pem_x509_certificate(LEAF.certificate.encode())
    times = (known.not_valid_before_utc, known.not_valid_after_utc)
    listed = [x509.Extension(value.oid, False, value) for value in extensions]
    builder = x509.CertificateBuilder(
        known.issuer, known.subject, known.public_key(), 1, *times, listed
    )
    key: Any = serialization.load_pem_private_key(CA.key.encode(), None)
    text = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()
    bag = {"ca": CA.certificate, "etcd_0.server.cert": text, "etcd_0.server.key": LEAF.key}
    b, state = answer(bench, remote_units_data={0: bag})
    assert b.engine.prepared[-1].related_server is None
    assert words in state.unit_status.message


def test_an_authority_that_does_not_answer_is_named(bench):
    _, state = answer(bench)
    words = "waiting for the TLS provider: it has not answered yet"
    assert state.unit_status.name == "active"
    assert state.unit_status.message.endswith(words)
