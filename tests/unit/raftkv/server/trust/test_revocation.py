"""Who stays connected when an authority is trusted no more."""

from __future__ import annotations

import ssl
from pathlib import Path

from raftkv.server.trust.revocation import is_vouched_for, load
from tests.kit.authority import Authority


def with_printable_star(path: Path) -> bytes:
    """The certificate of ``*.a`` as older programs write it: OpenSSL and Go read that."""
    return ssl.PEM_cert_to_DER_cert(path.read_text()).replace(b"\x0c\x03*.a", b"\x13\x03*.a")


def test_a_certificate_that_only_openssl_reads_stops_no_check(tmp_path: Path) -> None:
    authority = Authority(tmp_path, "clients")
    trusted = [authority.path.read_text()]
    assert not is_vouched_for(with_printable_star(authority.issue("*.a")[0]), trusted)
    trusted.insert(
        0, ssl.DER_cert_to_PEM_cert(with_printable_star(Authority(tmp_path, "*.a").path))
    )
    usual = ssl.PEM_cert_to_DER_cert(authority.issue("usual")[0].read_text())
    assert is_vouched_for(usual, trusted)


def test_a_certificate_that_only_openssl_reads_is_not_that_of_root(tmp_path: Path) -> None:
    authority = Authority(tmp_path, "clients")
    certificate = with_printable_star(authority.issue("root", organisation="*.a")[0])
    assert not load("", str(authority.path)).may_be_root(certificate)
    assert load("", "").may_be_root(certificate)
