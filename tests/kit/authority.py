"""A certificate authority for tests: issues, revokes, lists what it revoked."""

from __future__ import annotations

import datetime as dt
import ipaddress
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

NOW = dt.datetime.now(dt.timezone.utc)
HOUR = dt.timedelta(hours=1)
DAY = dt.timedelta(days=1)


def name(common_name: str, organisation: str = "", before: str = "") -> x509.Name:
    names = [before, common_name] if before else [common_name]
    parts = [x509.NameAttribute(NameOID.COMMON_NAME, one) for one in names]
    if organisation:
        parts.append(x509.NameAttribute(NameOID.ORGANIZATION_NAME, organisation))
    return x509.Name(parts)


class Authority:
    """Files are named after the authority's title and the certificate's common name."""

    def __init__(
        self, directory: Path, title: str, *, signed_by: Authority | None = None, serial: int = 0
    ) -> None:
        """Its own root, unless another authority vouches for it."""
        self._directory = directory
        self._title = title
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._revoked: list[x509.RevokedCertificate] = []
        certificate = (
            x509.CertificateBuilder(serial_number=serial or x509.random_serial_number())
            .subject_name(name(title))
            .issuer_name(name(signed_by._title if signed_by else title))
            .public_key(self._key.public_key())
            .not_valid_before(NOW - HOUR)
            .not_valid_after(NOW + DAY)
            .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
            .sign(signed_by._key if signed_by else self._key, hashes.SHA256())
        )
        self.path = self._write(f"{title}.crt", certificate)

    def _write(self, file: str, certificate: x509.Certificate) -> Path:
        path = self._directory / file
        path.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
        return path

    def issue(
        self,
        common_name: str,
        serial: int = 0,
        *,
        begins: dt.datetime = NOW - HOUR,
        ends: dt.datetime = NOW + DAY,
        organisation: str = "",
        before: str = "",
        host: str = "127.0.0.1",
    ) -> tuple[Path, Path]:
        """(certificate, key); a second certificate for a name replaces the first one's files.

        ``before``: another common name, which stands before the one that counts.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        address = x509.IPAddress(ipaddress.ip_address(host))
        certificate = (
            x509.CertificateBuilder(serial_number=serial or x509.random_serial_number())
            .subject_name(name(common_name, organisation, before))
            .issuer_name(name(self._title))
            .public_key(key.public_key())
            .not_valid_before(begins)
            .not_valid_after(ends)
            .add_extension(
                x509.SubjectAlternativeName([x509.DNSName(common_name), address]), critical=False
            )
            .sign(self._key, hashes.SHA256())
        )
        key_path = self._directory / f"{self._title}-{common_name}.key"
        key_path.write_bytes(
            key.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.PKCS8,
                serialization.NoEncryption(),
            )
        )
        return self._write(f"{self._title}-{common_name}.crt", certificate), key_path

    def revoke(
        self, *serials: int, overdue: bool = False, issuer: x509.Name | None = None
    ) -> bytes:
        """The list of everything revoked so far, as PEM; ``issuer``: how it writes this one's name."""
        for serial in serials:
            builder = x509.RevokedCertificateBuilder(serial_number=serial)
            self._revoked.append(builder.revocation_date(NOW - HOUR).build())
        crl = (
            x509.CertificateRevocationListBuilder()
            .issuer_name(issuer or name(self._title))
            .last_update(NOW - DAY)
            .next_update(NOW - HOUR if overdue else NOW + DAY)
        )
        for entry in self._revoked:
            crl = crl.add_revoked_certificate(entry)
        return crl.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
