"""Certificates of the charm's own authorities: the peer, client and server authority.

The only module that knows `cryptography`. Keys are ECDSA P-256, which is small and fast, except where
other programs need RSA. Time is an argument. Nothing here writes a file.
"""

import datetime as dt
import ipaddress
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.fernet import Fernet, InvalidToken
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import pkcs12
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from etcd_charm.cluster.interfaces.tls import bound_name, split_pem
from etcd_charm.workload.machine import openssl
from etcdwire.data_classes import frozen

AUTHORITY_DAYS = 3650
LEAF_DAYS = 365
CRL_DAYS = 3650
RSA_BITS = 2048
RENEW_BEFORE_DAYS = 60
"""Long enough for several update-status hooks even on a machine that is off for weeks."""
CLOCK_SKEW = dt.timedelta(days=30)
"""A certificate made on one machine is used at once on another, whose clock may be behind.

Clocks are often hours off while a machine is installed: a time zone taken for UTC, no time server. Some
are days off. A leaf is still valid for less than the 398 days that browsers accept.
"""
LAST_CALL = dt.timedelta(minutes=15)
"""A server gives its certificate up this long before the end: a hook may wait for others."""
_NETSCAPE_TYPE = x509.ObjectIdentifier("2.16.840.1.113730.1.1")
UNREADABLE = (
    KeyError,  # a TLS feature that it does not know
    TypeError,
    ValueError,
    UnsupportedAlgorithm,
    x509.DuplicateExtension,
    x509.InvalidVersion,
    x509.UnsupportedGeneralNameType,
)
"""What the library raises for a certificate or a key that others have made."""
TLS_CURVES = (ec.SECP256R1, ec.SECP384R1, ec.SECP521R1)
_KEY = re.compile(r"(-----BEGIN [A-Z ]*PRIVATE KEY-----)([^-]+)(-----END [A-Z ]+-----)")
_USER = re.compile(r"[A-Za-z0-9][A-Za-z0-9._:@/-]{0,63}")

_Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


class UnfitCertificate(Exception):  # noqa: N818 - says what a certificate is
    """A client certificate that is not let in; says why."""


@frozen
class KeyPair:
    """A certificate and its private key, PEM."""

    certificate: str
    key: str


def make_authority(name: str, now: dt.datetime, former: KeyPair | None = None) -> KeyPair:
    """Return a new self-signed authority: for leaves, and for the one that follows it.

    It is valid whenever the former one is, however wrong the clock of this machine: all members are
    to trust it at once.
    """
    begin, end = now - CLOCK_SKEW, now + dt.timedelta(days=AUTHORITY_DAYS)
    if former is not None:
        known = x509.load_pem_x509_certificate(former.certificate.encode())
        begin, end = min(begin, known.not_valid_before_utc), max(end, known.not_valid_after_utc)
    key = _generate_key()
    subject = _name_subject(name)
    usage = x509.KeyUsage(
        digital_signature=True, key_cert_sign=True, crl_sign=True, content_commitment=False,
        key_encipherment=False, data_encipherment=False, key_agreement=False,
        encipher_only=False, decipher_only=False,
    )  # fmt: skip
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(begin)
        .not_valid_after(end)
        .add_extension(x509.BasicConstraints(ca=True, path_length=1), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
    return KeyPair(_encode(builder.sign(key, hashes.SHA256())), _encode_key(key))


def _name_subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, bound_name(name))])


def cross_sign(old: KeyPair, new: KeyPair) -> str:
    """Return the new authority's certificate as the old one signs it, valid as long as both."""
    issuer = x509.load_pem_x509_certificate(old.certificate.encode())
    key = _load_key(old.key)
    subject = x509.load_pem_x509_certificate(new.certificate.encode())
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject.subject)
        .issuer_name(issuer.subject)
        .public_key(subject.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(subject.not_valid_before_utc)
        .not_valid_after(min(subject.not_valid_after_utc, issuer.not_valid_after_utc))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    )
    for extension in subject.extensions:
        if isinstance(extension.value, x509.KeyUsage | x509.SubjectKeyIdentifier):
            builder = builder.add_extension(extension.value, critical=extension.critical)
    builder = builder.add_extension(
        x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key()), critical=False
    )
    return _encode(builder.sign(key, hashes.SHA256()))


def make_crl(
    authority: KeyPair, serials: Iterable[int], now: dt.datetime, issuer: str = ""
) -> str:
    """Return the list of revoked certificates of an authority, or of a former one (PEM).

    The key of a former authority is gone, so the present one signs. Members go by the issuer's name.
    """
    named = x509.load_pem_x509_certificate((issuer or authority.certificate).encode())
    builder = (
        x509.CertificateRevocationListBuilder()
        .issuer_name(named.subject)
        .last_update(now - CLOCK_SKEW)
        .next_update(now + dt.timedelta(days=CRL_DAYS))
    )
    for serial in sorted(serials):
        entry = x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(now)
        builder = builder.add_revoked_certificate(entry.build())
    crl = builder.sign(_load_key(authority.key), hashes.SHA256())
    return crl.public_bytes(serialization.Encoding.PEM).decode()


def encode_crl(text: str) -> bytes:
    """Return a list in DER: newer versions of etcd read no other form."""
    return x509.load_pem_x509_crl(text.encode()).public_bytes(serialization.Encoding.DER)


def is_crl_usable(
    present: str | bytes, issuer: str, serials: Iterable[int], now: dt.datetime
) -> bool:
    """Whether a list on disk, PEM or as bytes DER, still says what it should, and for long enough."""
    named = x509.load_pem_x509_certificate(issuer.encode())
    try:
        if isinstance(present, str):
            crl = x509.load_pem_x509_crl(present.encode())
        else:
            crl = x509.load_der_x509_crl(present)
    except ValueError:
        return False
    due = crl.next_update_utc
    return (
        crl.issuer == named.subject
        and {entry.serial_number for entry in crl} == set(serials)
        and due is not None
        and due - now > dt.timedelta(days=RENEW_BEFORE_DAYS)
    )


def make_key(*, is_rsa: bool = False) -> str:
    """Return a new private key. An RSA key takes about a tenth of a second."""
    return _encode_key(_generate_key(is_rsa=is_rsa))


def _generate_key(*, is_rsa: bool = False) -> _Key:
    if is_rsa:
        return rsa.generate_private_key(public_exponent=65537, key_size=RSA_BITS)
    return ec.generate_private_key(ec.SECP256R1())


def make_request(key: str, common_name: str, names: Iterable[str], mark: str) -> str:
    """Return a certificate request; the mark makes a renewal differ from what it renews."""
    subject = x509.Name(
        [
            x509.NameAttribute(NameOID.COMMON_NAME, common_name),
            x509.NameAttribute(NameOID.X500_UNIQUE_IDENTIFIER, mark),
        ]
    )
    builder = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(subject)
        .add_extension(x509.SubjectAlternativeName(_encode_names(names)), critical=False)
    )
    request = builder.sign(_load_key(key), hashes.SHA256())
    return request.public_bytes(serialization.Encoding.PEM).decode()


def read_request_names(request: str) -> set[str]:
    """Return the alternative names of a request."""
    parsed = x509.load_pem_x509_csr(request.encode())
    extension = parsed.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    return {_normalise(str(name.value)) for name in extension.value}


def read_request_mark(request: str) -> str:
    """Return the mark that a request was made with."""
    subject = x509.load_pem_x509_csr(request.encode()).subject
    marks = subject.get_attributes_for_oid(NameOID.X500_UNIQUE_IDENTIFIER)
    return str(marks[0].value) if marks else ""


def is_request_for(request: str, names: Iterable[str]) -> bool:
    """Whether a request has these names and no others, however their addresses are spelt."""
    return read_request_names(request) == set(map(_normalise, names))


def is_rsa_request(request: str) -> bool:
    """Whether a request is for an RSA key."""
    return isinstance(x509.load_pem_x509_csr(request.encode()).public_key(), rsa.RSAPublicKey)


def is_answer(certificate: str, request: str) -> bool:
    """Whether a certificate (the first of a chain) is for the key of a request."""
    leaf = x509.load_pem_x509_certificate(certificate.encode())
    try:
        return leaf.public_key() == x509.load_pem_x509_csr(request.encode()).public_key()
    except (ValueError, UnsupportedAlgorithm):
        return False


def is_aging(certificate: str, now: dt.datetime) -> bool:
    """Whether less than a third of a certificate's life is left."""
    leaf = x509.load_pem_x509_certificate(certificate.encode())
    return now > _find_aging(leaf)


def _find_aging(certificate: x509.Certificate) -> dt.datetime:
    begin, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    return end - (end - begin) / 3


def _find_last_call(certificate: x509.Certificate) -> dt.datetime:
    begin, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    return end - min(LAST_CALL, (end - begin) / 10)


def find_next_change(certificates: str, now: dt.datetime) -> dt.datetime | None:
    """Return after which moment `is_aging` or `find_lapse` may next judge one of them otherwise."""
    known = x509.load_pem_x509_certificates(certificates.encode()) if certificates else []
    moments = (
        moment
        for entry in known
        for moment in (entry.not_valid_before_utc, _find_aging(entry), _find_last_call(entry))
    )
    return min((moment for moment in moments if moment >= now), default=None)


def read_serial(certificate: str) -> int:
    """Return the serial number of a certificate."""
    return x509.load_pem_x509_certificate(certificate.encode()).serial_number


def _load_key(text: str) -> _Key:
    key = _parse_key(text, is_trusted=True)
    assert isinstance(key, _Key), "the charm makes no other keys"
    return key


def _parse_key(text: str, *, is_trusted: bool) -> PrivateKeyTypes:
    """Validating an RSA key takes as long as generating one, so trusted keys skip it."""
    return serialization.load_pem_private_key(
        text.encode(), None, unsafe_skip_rsa_key_validation=is_trusted
    )


def issue_leaf(
    authority: KeyPair,
    common_name: str,
    names: Iterable[str],
    now: dt.datetime,
    *,
    serves: bool,
    days: int = LEAF_DAYS,
    is_rsa: bool = False,
) -> KeyPair:
    """Return a leaf for a client, or with `serves` for both ends of a connection.

    It ends with its authority at the latest.
    """
    issuer = x509.load_pem_x509_certificate(authority.certificate.encode())
    issuer_key = _load_key(authority.key)
    key = _generate_key(is_rsa=is_rsa)
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
    if serves:
        usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
    builder = (
        x509.CertificateBuilder()
        .subject_name(_name_subject(common_name))
        .issuer_name(issuer.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_SKEW)
        .not_valid_after(min(now + dt.timedelta(days=days), issuer.not_valid_after_utc))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()),
            critical=False,
        )
    )
    alternatives = _encode_names(names)
    if alternatives:
        builder = builder.add_extension(x509.SubjectAlternativeName(alternatives), critical=False)
    return KeyPair(_encode(builder.sign(issuer_key, hashes.SHA256())), _encode_key(key))


def encode_pkcs12(pair: KeyPair, password: str) -> bytes:
    """Return a certificate and its key as browsers import them.

    Older versions of macOS, Windows and Android read only 3DES with SHA-1, and some need a password.
    """
    encryption = (
        serialization.PrivateFormat.PKCS12.encryption_builder()
        .key_cert_algorithm(pkcs12.PBES.PBESv1SHA1And3KeyTripleDESCBC)
        .hmac_hash(hashes.SHA1())  # noqa: S303 - see above
        .build(password.encode())
    )
    certificate = x509.load_pem_x509_certificate(pair.certificate.encode())
    name = read_common_name(pair.certificate).encode()
    key = _load_key(pair.key)
    return pkcs12.serialize_key_and_certificates(name, key, certificate, None, encryption)


def is_usable(
    pair: KeyPair,
    authority_pem: str,
    common_name: str,
    names: Sequence[str],
    now: dt.datetime,
) -> bool:
    """Whether a leaf on disk still fits: signer, names, key and time left."""
    try:
        leaf = x509.load_pem_x509_certificate(pair.certificate.encode())
        authority = x509.load_pem_x509_certificate(authority_pem.encode())
        key = _parse_key(pair.key, is_trusted=True)
        leaf.verify_directly_issued_by(authority)
    except (ValueError, TypeError, InvalidSignature):
        return False
    left = _read_end(leaf) - now
    return (
        leaf.public_key() == key.public_key()
        and left > dt.timedelta(days=RENEW_BEFORE_DAYS)
        and leaf.not_valid_before_utc <= now
        and read_common_name(pair.certificate) == bound_name(common_name)
        and _read_names(leaf) == set(map(_normalise, names))
    )


def read_common_name(certificate: str) -> str:
    """Return the common name of a certificate."""
    leaf = x509.load_pem_x509_certificate(certificate.encode())
    values = leaf.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    return str(values[0].value) if values else ""


def read_names(certificate: str) -> set[str]:
    """Return the alternative names of a certificate, the first of a chain."""
    return _read_names(x509.load_pem_x509_certificate(certificate.encode()))


def read_signer(certificate: str) -> str:
    """Return the common name of who signed a certificate; empty if there is none."""
    issuer = x509.load_pem_x509_certificate(certificate.encode()).issuer
    values = issuer.get_attributes_for_oid(NameOID.COMMON_NAME)
    return str(values[0].value) if values else ""


def read_fingerprint(certificate: str) -> str:
    """Return the first 16 hexadecimal digits of a certificate's SHA-256 fingerprint."""
    first = x509.load_pem_x509_certificate(certificate.encode())
    return first.fingerprint(hashes.SHA256()).hex()[:16]


def read_fingerprints(certificates: str) -> frozenset[str]:
    """Return the fingerprints of all certificates in a text; none for an empty one."""
    return frozenset(map(read_fingerprint, split_pem(certificates)))


def is_pair(certificate: str, key: str, *, is_trusted: bool = False) -> bool:
    """Whether a certificate (the first of a chain) and a private key belong together.

    ``is_trusted``: the charm generated the key, or has validated it before.
    """
    try:
        leaf = x509.load_pem_x509_certificate(certificate.encode())
        return leaf.public_key() == _parse_key(key, is_trusted=is_trusted).public_key()
    except UNREADABLE:
        return False


def is_locked(key: str) -> bool:
    """Whether a private key has a pass phrase, which nobody could type when the engine starts."""
    try:
        serialization.load_pem_private_key(key.encode(), None)
    except TypeError:
        return True
    except UNREADABLE:
        return False
    return False


def keep_certificates(text: str) -> str:
    """Return the certificates in a PEM text; revocation lists and broken blocks are left out.

    They are written anew: this library reads indented and joined lines, which OpenSSL and Go do not.
    """
    kept = []
    for block in split_pem(text):
        with suppress(*UNREADABLE):
            kept.append(_encode(x509.load_pem_x509_certificate(block.encode())))
    return "".join(filter(openssl.is_readable, kept))


def rewrite_key(text: str) -> str:
    """Return a private key in lines that all programs read; any other text as it is.

    Its bytes stay: the library would write a key of RSA-PSS as one of RSA.
    """
    found = _KEY.search(text)
    if found is None:
        return text
    lines = re.findall(".{1,64}", "".join(found[2].split()))
    return "\n".join((found[1], *lines, found[3], ""))


def read_client(text: str, now: dt.datetime) -> tuple[str, str]:
    """Return the user whom a client certificate names, and what is to be trusted for it: PEM.

    The text begins with the certificate; its authorities may follow, and are left out: whoever
    is one could sign any name. Another certificate of the same name may follow as well.

    Raises:
        UnfitCertificate: it would not be let in, or opens more than its name says.
    """
    try:
        chain = x509.load_pem_x509_certificates(text.encode())
        signers = [_may_sign(entry) for entry in chain]
        names = [entry.subject.get_attributes_for_oid(NameOID.COMMON_NAME) for entry in chain]
        read_signer(text)  # names are parsed when they are first asked for
    except UNREADABLE as error:
        raise UnfitCertificate(f"it cannot be read ({error})") from None
    if signers[0]:
        raise UnfitCertificate("it may sign others: take one for a client, not an authority's")
    leaves = [index for index, may_sign in enumerate(signers) if not may_sign]
    users = {str(name.value) for index in leaves for name in names[index]}
    if len(users) != 1 or any(len(names[index]) != 1 for index in leaves):
        raise UnfitCertificate("it does not have exactly one common name")
    (user,) = users
    if _USER.fullmatch(user) is None:
        raise UnfitCertificate(f"{user!r} is no name for a user: letters, digits and . _ : @ / -")
    if _read_end(chain[0]) <= now:
        raise UnfitCertificate(f"it ended on {_read_end(chain[0]):%Y-%m-%d}")
    if not _is_for(ExtendedKeyUsageOID.CLIENT_AUTH, chain[0]):
        raise UnfitCertificate("its extendedKeyUsage is not for clients")
    trusted = [_encode(chain[index]) for index in leaves]
    if not all(map(openssl.is_readable, trusted)):
        raise UnfitCertificate("it cannot be read by OpenSSL")
    return user, "".join(trusted)


def make_seal() -> str:
    """Return a key to seal texts with."""
    return Fernet.generate_key().decode()


def open_seal(text: str, key: str) -> str:
    """Return what was sealed.

    Raises:
        UnfitCertificate: with another key.
    """
    try:
        return Fernet(key).decrypt(text.encode()).decode()
    except (InvalidToken, ValueError):
        raise UnfitCertificate("it was sealed with another key") from None


def _may_sign(certificate: x509.Certificate) -> bool:
    """Whether a server that trusts this certificate might trust another one for its sake.

    RFC 5280, 4.2.1.9: without basicConstraints a certificate of version 3 signs no others. Vault
    issues such certificates for clients. OpenSSL still accepts one as an authority if its keyUsage
    allows that or if it has Netscape's certificate type, and every self-signed one of version 1.
    """
    if certificate.version is not x509.Version.v3:
        return True
    found = {extension.oid: extension.value for extension in certificate.extensions}
    constraints = found.get(x509.BasicConstraints.oid)
    usage = found.get(x509.KeyUsage.oid)
    if isinstance(usage, x509.KeyUsage) and usage.key_cert_sign:
        return True
    if isinstance(constraints, x509.BasicConstraints):
        return constraints.ca
    return _NETSCAPE_TYPE in found


def _is_for(use: x509.ObjectIdentifier, certificate: x509.Certificate) -> bool:
    try:
        usage = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound:
        return True
    wanted = {use, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE}
    return bool(wanted & set(usage))


def find_flaw(certificate: str, authority: str, address: str) -> str:
    """Return why clients at an address would refuse a server's certificate; empty if they would not.

    The certificate comes with what is between it and its authority. An authority's own software
    may err here, and a certificate that no client can verify is worse than none.
    """
    try:
        leaf, *between = x509.load_pem_x509_certificates(certificate.encode())
        roots = x509.load_pem_x509_certificates(authority.encode())
        names = _list_names(leaf)  # these parts are parsed when they are first asked for
        key, _ = leaf.public_key(), [entry.issuer for entry in (leaf, *between)]
    except UNREADABLE as error:
        return f"it cannot be read: {error}"
    has_curve = isinstance(key, ec.EllipticCurvePublicKey) and isinstance(key.curve, TLS_CURVES)
    if not has_curve and not isinstance(key, rsa.RSAPublicKey | ed25519.Ed25519PublicKey):
        return "clients need a key of RSA, P-256, P-384, P-521 or Ed25519"
    if _encode_names([address])[0] not in names:  # an address as a host name is none
        return f"it is not for {address}"
    if not _is_for(ExtendedKeyUsageOID.SERVER_AUTH, leaf):
        return "its extendedKeyUsage is not for servers"
    present = leaf
    for _ in range(len(between) + 1):
        if any(_is_issued_by(present, root) for root in roots):
            return ""
        above = next((entry for entry in between if _is_issued_by(present, entry)), None)
        if above is None:
            break
        present = above
    return f"{present.issuer.rfc4514_string()} did not sign it, or is not in its chain"


def find_lapse(certificate: str, authority: str, now: dt.datetime) -> str:
    """Return why clients would refuse a server's certificate now or very soon; empty if not.

    They look at the times of all its signers too, up to the authority.
    """
    present, *between = x509.load_pem_x509_certificates(certificate.encode())
    roots = x509.load_pem_x509_certificates(authority.encode())
    name = "it"
    for _ in range(len(between) + 2):
        begin, end = present.not_valid_before_utc, present.not_valid_after_utc
        if now < begin:
            return f"{name} begins at {begin:%Y-%m-%d %H:%M} UTC: compare the clocks"
        if now > _find_last_call(present):
            return f"{name} was good until {end:%Y-%m-%d %H:%M} UTC"
        signers = [entry for entry in (*roots, *between) if _is_issued_by(present, entry)]
        if present in roots or not signers:
            break
        present = max(signers, key=_read_end)
        name = f"its signer {present.subject.rfc4514_string()}"
    return ""


def _is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except (InvalidSignature, *UNREADABLE):
        return False
    return True


def find_clock_problem(certificates: Iterable[str], now: dt.datetime) -> str:
    """Return that a clock is wrong, if a certificate of this very cluster is not valid yet."""
    begins = (x509.load_pem_x509_certificate(text.encode()) for text in certificates)
    begin = max(certificate.not_valid_before_utc for certificate in begins)
    if begin <= now:
        return ""
    return (
        f"this machine's clock says {now:%Y-%m-%d %H:%M} UTC, and the cluster's certificates begin at "
        f"{begin:%Y-%m-%d %H:%M}: set the clock that is wrong"
    )


def read_end(certificate: str) -> dt.datetime:
    """Return when the first of a chain or bundle ends."""
    ends = x509.load_pem_x509_certificates(certificate.encode())
    return min(_read_end(entry) for entry in ends)


def _read_end(certificate: x509.Certificate) -> dt.datetime:
    return certificate.not_valid_after_utc


def _list_names(certificate: x509.Certificate) -> list[x509.GeneralName]:
    try:
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound:
        return []
    return list(extension.value)


def _read_names(certificate: x509.Certificate) -> set[str]:
    return {_normalise(str(name.value)) for name in _list_names(certificate)}


def _normalise(name: str) -> str:
    try:
        return str(ipaddress.ip_address(name))
    except ValueError:
        return name


def _encode_names(names: Iterable[str]) -> list[x509.GeneralName]:
    encoded: list[x509.GeneralName] = []
    for name in names:
        try:
            encoded.append(x509.IPAddress(ipaddress.ip_address(name)))
        except ValueError:
            encoded.append(x509.DNSName(name))
    return encoded


def _encode(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(serialization.Encoding.PEM).decode()


def _encode_key(key: _Key) -> str:
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    ).decode()
