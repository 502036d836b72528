"""What the other side of a connection says of a certificate, at a simulated time.

It shares no code with the charm's own checks, which it is to judge.
"""

import ipaddress
from functools import lru_cache

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.x509.oid import ExtendedKeyUsageOID

NOT_TRUSTED = "its authority is not trusted"


def find_refusal(chain: str, key: str, trusted: str, now_s: int, address: str = "") -> str:
    """Return why a certificate is refused; empty if it is not. A server's is for an address."""
    refusal, spans = _verify(chain, key, trusted, address)
    if refusal or any(begin_s <= now_s <= end_s for begin_s, end_s in spans):
        return refusal
    return "it is not valid now" if spans else NOT_TRUSTED


def read_end_s(chain: str) -> int:
    """Return when the first of a chain ends."""
    return min(_read_span(one)[1] for one in x509.load_pem_x509_certificates(chain.encode()))


def read_names(chain: str) -> set[str]:
    extensions = x509.load_pem_x509_certificate(chain.encode()).extensions
    names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return {str(name.value) for name in names}


@lru_cache(maxsize=1024)
def _verify(chain: str, key: str, trusted: str, address: str) -> tuple[str, list[tuple[int, int]]]:
    """Return what is wrong at any time, and when each way to a trusted certificate is valid."""
    try:
        leaf, *between = x509.load_pem_x509_certificates(chain.encode())
        roots = x509.load_pem_x509_certificates(trusted.encode())
        private = serialization.load_pem_private_key(key.encode(), None)
        found = {extension.oid: extension.value for extension in leaf.extensions}
    except ValueError:
        return "a file cannot be read", []
    if leaf.public_key() != private.public_key():
        return "its key is another", []
    use = ExtendedKeyUsageOID.SERVER_AUTH if address else ExtendedKeyUsageOID.CLIENT_AUTH
    if use not in found[x509.ExtendedKeyUsage.oid]:
        return "it is for another use", []
    names = found.get(x509.SubjectAlternativeName.oid, ())
    if address and x509.IPAddress(ipaddress.ip_address(address)) not in names:
        return "it is for another address", []
    return "", _list_spans(leaf, between, roots)


def _list_spans(
    certificate: x509.Certificate, between: list[x509.Certificate], roots: list[x509.Certificate]
) -> list[tuple[int, int]]:
    above = [_read_span(root) for root in roots if _has_signed(root, certificate)]
    for signer in (one for one in between if _has_signed(one, certificate)):
        above += _list_spans(signer, [one for one in between if one is not signer], roots)
    begin_s, end_s = _read_span(certificate)
    return [(max(begin_s, first_s), min(end_s, last_s)) for first_s, last_s in above]


def _read_span(certificate: x509.Certificate) -> tuple[int, int]:
    begin, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    return int(begin.timestamp()), int(end.timestamp())


def _has_signed(signer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(signer)
    except (ValueError, InvalidSignature):
        return False
    return True
