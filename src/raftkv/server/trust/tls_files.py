"""From certificate files to OpenSSL's contexts, and from its refusals to a line that says what to do.

All of the daemon's contexts are made here. OpenSSL would ask on the terminal for a key's pass phrase,
with everything else standing still: such a key is refused.
"""

from __future__ import annotations

import datetime as dt
import ssl
from pathlib import Path
from typing import Final

from etcdwire.data_classes import frozen
from raftkv.server.settings.config import TlsFiles
from raftkv.server.settings.flag_values import ConfigError

_UTF_16: Final = (b"\xff\xfe", b"\xfe\xff")


@frozen
class FlagNames:
    """By which flags the files of one plane came."""

    certificate: str = "--cert-file"
    key: str = "--key-file"
    authority: str = "--trusted-ca-file"


CLIENT_FLAGS: Final = FlagNames()
PEER_FLAGS: Final = FlagNames("--peer-cert-file", "--peer-key-file", "--peer-trusted-ca-file")
DIAL_FLAGS: Final = FlagNames("--peer-client-cert-file", "--peer-client-key-file")
_VERSIONS: Final = {"TLS1.2": ssl.TLSVersion.TLSv1_2, "TLS1.3": ssl.TLSVersion.TLSv1_3}


def new_context(
    files: TlsFiles, *, is_server: bool, kind: type[ssl.SSLContext] = ssl.SSLContext
) -> ssl.SSLContext:
    """A context that has nothing of these files yet, but their versions of TLS.

    Whatever a file of authorities holds is trusted as it is, as in etcd: an authority below the
    root, or one server's own certificate. OpenSSL by itself wants a chain up to a root.
    """
    context = kind(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = _VERSIONS.get(files.oldest_tls, ssl.TLSVersion.TLSv1_2)
    context.maximum_version = _VERSIONS.get(files.newest_tls, ssl.TLSVersion.MAXIMUM_SUPPORTED)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def load_pair(context: ssl.SSLContext, certificate: str, key: str, names: FlagNames) -> None:
    """Show this certificate from now on; without a key file its own file holds the key.

    Raises:
        ConfigError: a file cannot be used, or they do not belong together.
    """
    check_readable(names.certificate, certificate)
    check_readable(names.key, key)
    key_file = f"{names.key} {key}" if key else f"{names.certificate} {certificate}"

    def refuse() -> str:
        raise ConfigError(
            f"{key_file}: the key has a pass phrase, which cannot be entered here: write it without "
            f"one (openssl pkey -in {key or certificate} -out NEW-FILE)"
        )

    try:
        context.load_cert_chain(certificate, key or None, refuse)
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            problem = f"and {key_file} do not make a pair: is one of them older than the other?"
        elif error.reason == "EE_KEY_TOO_SMALL":
            problem = "has a key that is too short to be safe: make one of 2048 bits or more"
        elif error.reason:
            problem = f"and {key_file} cannot be used: {error.reason}"
        elif _is_certificate(certificate):
            raise ConfigError(f"{key_file}: {describe_text(key or certificate, 'key')}") from None
        else:
            problem = f"cannot be used: {describe_text(certificate, 'certificate')}"
        raise ConfigError(f"{names.certificate} {certificate} {problem}") from None


def trust(context: ssl.SSLContext, path: str, flag: str) -> None:
    """Believe whom these certificates vouch for, and the certificates themselves.

    Raises:
        ConfigError: the file cannot be used.
    """
    check_readable(flag, path)
    try:
        context.load_verify_locations(path)
    except ssl.SSLError:
        raise ConfigError(
            f"cannot use {flag} {path}: {describe_text(path, 'certificate')}"
        ) from None


def read_authorities(path: str) -> frozenset[str]:
    """Return the certificates (PEM) in a file that ``trust`` has taken; none without a file."""
    text = Path(path).read_text(errors="replace") if path else ""
    end = "-----END CERTIFICATE-----"
    blocks = (part.partition(end)[0] for part in text.split("-----BEGIN CERTIFICATE-----")[1:])
    return frozenset(f"-----BEGIN CERTIFICATE-----{block}{end}\n" for block in blocks)


def check_readable(flag: str, path: str) -> None:
    """Raises:
    ConfigError: there is a path, but no file that may be read.
    """
    if not path:
        return
    try:
        with Path(path).open("rb"):
            pass
    except OSError as error:
        raise ConfigError(f"cannot use {flag} {path}: {error.strerror}") from None


def check_validity(path: str, now: dt.datetime) -> None:
    """Look whether clients would take this certificate now.

    Raises:
        ConfigError: its time has not come, or is over.
    """
    # Only here: the library costs a process 12 MiB, and this is asked once a renewal.
    from cryptography import x509  # noqa: PLC0415

    try:
        certificate = x509.load_pem_x509_certificate(Path(path).read_bytes())
    except (OSError, ValueError) as error:
        raise ConfigError(f"{path}: {error}") from None
    begins, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if ends < now:
        raise ConfigError(
            f"{path} expired at {ends:%Y-%m-%d %H:%M:%S} UTC: renew it, or check this machine's clock"
        )
    if begins > now:
        raise ConfigError(f"{path} is not valid before {begins:%Y-%m-%d %H:%M:%S} UTC")


def read_common_name(path: str) -> str:
    """The subject's common name in a certificate that OpenSSL has taken; empty without one."""
    from cryptography import x509  # noqa: PLC0415 - see above

    try:
        subject = x509.load_pem_x509_certificate(Path(path).read_bytes()).subject
    except ValueError:  # OpenSSL is less strict
        return ""
    names = subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    return str(names[-1].value) if names else ""  # as in ``guard.common_name_of``


def _is_certificate(path: str) -> bool:
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(path)
    except ssl.SSLError:
        return False
    return True


def describe_text(path: str, wanted: str) -> str:
    """Why there is no certificate, key or list in this file; ``wanted`` as PEM calls it."""
    data = Path(path).read_bytes()
    if not data.strip():
        return "the file is empty"
    if data.startswith(_UTF_16):
        return "the file is in UTF-16: save it as plain text (ASCII or UTF-8)"
    if b"-----BEGIN " not in data:
        return "the file is not in PEM form: it has no line -----BEGIN ..."
    if wanted.upper().encode() not in data:
        return f"the file holds no {wanted}"
    return f"its {wanted} is damaged, or written by half"
