"""Certificate revocation lists, and who may be called ``root``.

etcd compares serial numbers alone; here the issuer's common name counts too, so that two authorities
may use the same number. No more of its name does: Go's ``CreateCRL`` writes it with other types of
strings, in another order, and without some parts. An overdue list still revokes what it names (it is
reported): to refuse everybody would turn a forgotten renewal into an outage.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import logging
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.x509.oid import NameOID

from raftkv.server.trust.tls_files import describe_text

_BEGIN: Final = b"-----BEGIN X509 CRL-----"
_UNREADABLE: Final = (ValueError, x509.InvalidVersion)
_LOG: Final = logging.getLogger("raftkv.tls")


class Revocation:
    """Revoked certificates by issuer and serial number, and the authority of ``root``."""

    def __init__(
        self, revoked: frozenset[tuple[str, int]], root_authorities: list[x509.Certificate]
    ) -> None:
        self._revoked = revoked
        self._root_authorities = root_authorities

    def is_revoked(self, issuer: str, serial: int) -> bool:
        """Whether the authority of this common name has revoked a certificate."""
        return (_fold(issuer), serial) in self._revoked

    def read_serial(self, certificate: bytes) -> int | None:
        """The serial number of a certificate (DER); None if that cannot be read."""
        try:
            return x509.load_der_x509_certificate(certificate).serial_number
        except _UNREADABLE:
            return None

    def may_be_root(self, certificate: bytes) -> bool:
        """Whether this certificate (DER) may name the user ``root``."""
        if not self._root_authorities:
            return True
        try:
            caller = x509.load_der_x509_certificate(certificate)
        except _UNREADABLE:  # OpenSSL is less strict, but does not tell who signed
            return False
        return _is_issued_by_any(caller, self._root_authorities)


def _fold(name: str) -> str:
    """One spelling for names that differ only in case or spaces (RFC 5280, 7.1)."""
    return " ".join(name.casefold().split())


def is_vouched_for(certificate: bytes, authorities: Iterable[str]) -> bool:
    """Whether one of these (PEM) has signed a certificate (DER) itself, or is that certificate.

    OpenSSL takes certificates that cannot be read here: their callers have to connect again.
    """
    known = []
    for text in authorities:
        with contextlib.suppress(*_UNREADABLE):
            known.append(x509.load_pem_x509_certificate(text.encode()))
    try:
        caller = x509.load_der_x509_certificate(certificate)
    except _UNREADABLE:
        return False
    return caller in known or _is_issued_by_any(caller, known)


def _is_issued_by_any(
    certificate: x509.Certificate, authorities: Iterable[x509.Certificate]
) -> bool:
    for authority in authorities:
        try:
            certificate.verify_directly_issued_by(authority)
        except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
            continue
        return True
    return False


def load(crl_file: str, root_ca_file: str) -> Revocation:
    """Read both files; an empty path means that there is none.

    Raises:
        ValueError: a file is not what it should be; names it.
    """
    revoked: set[tuple[str, int]] = set()
    if crl_file:
        for crl in _read_lists(crl_file):
            names = crl.issuer.get_attributes_for_oid(NameOID.COMMON_NAME)
            issuer = _fold(str(names[-1].value)) if names else ""
            revoked.update((issuer, entry.serial_number) for entry in crl)
            _report_overdue(crl_file, crl)
    authorities: list[x509.Certificate] = []
    if root_ca_file:
        try:
            authorities = x509.load_pem_x509_certificates(Path(root_ca_file).read_bytes())
        except ValueError:
            problem = describe_text(root_ca_file, "certificate")
            raise ValueError(f"--root-cert-ca-file {root_ca_file}: {problem}") from None
    return Revocation(frozenset(revoked), authorities)


def _read_lists(path: str) -> list[x509.CertificateRevocationList]:
    """One list in DER, or any number of them in PEM, one after the other."""
    data = Path(path).read_bytes()
    try:
        if _BEGIN in data:
            parts = data.split(_BEGIN)[1:]
            return [x509.load_pem_x509_crl(_BEGIN + part) for part in parts]
        return [x509.load_der_x509_crl(data)]
    except ValueError:
        raise ValueError(f"CRL file {path}: {describe_text(path, 'X509 CRL')}") from None


def _report_overdue(path: str, crl: x509.CertificateRevocationList) -> None:
    due = crl.next_update_utc
    if due is not None and due < dt.datetime.now(dt.timezone.utc):
        _LOG.warning("CRL file %s: the list of %s was due on %s", path, crl.issuer, due)
