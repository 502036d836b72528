"""Certificates that a member makes for itself: encryption without an authority.

``--auto-tls`` and ``--peer-auto-tls`` protect from eavesdropping and nothing else: no client can
tell who is at the other end. As in etcd the files lie in ``<data-dir>/fixtures`` and are kept.
"""

from __future__ import annotations

import datetime as dt
import ipaddress
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from raftkv.disk_answers import sync
from raftkv.log.segment import sync_directory

YEAR: Final = dt.timedelta(days=365)
_ORGANISATION: Final = "raftkv"


def ensure_self_signed(directory: Path, hosts: Iterable[str], years: int) -> tuple[Path, Path]:
    """Return (certificate file, key file), made now unless they are there.

    As in etcd they are renewed by deleting them.

    Raises:
        OSError: the directory cannot be written.
    """
    certificate_file, key_file = directory / "cert.pem", directory / "key.pem"
    if certificate_file.exists() and key_file.exists():
        return certificate_file, key_file
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    certificate_file.unlink(missing_ok=True)  # it would pass for that of the new key
    key = ec.generate_private_key(ec.SECP384R1())
    name = x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, _ORGANISATION)])
    now = dt.datetime.now(dt.timezone.utc)
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - dt.timedelta(minutes=5))
        .not_valid_after(now + years * YEAR)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(
            x509.SubjectAlternativeName([_general_name(h) for h in sorted(set(hosts))]),
            critical=False,
        )
        .sign(key, hashes.SHA256())
    )
    _write(
        key_file,
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        ),
    )
    _write(certificate_file, certificate.public_bytes(serialization.Encoding.PEM))
    return certificate_file, key_file


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _write(path: Path, data: bytes) -> None:
    """Write a file whole or not at all: what a full disk or a power cut left would refuse each start."""
    unfinished = path.with_suffix(".next")
    descriptor = os.open(unfinished, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        file.write(data)
        file.flush()
        sync(descriptor)
    unfinished.replace(path)
    sync_directory(path.parent)
