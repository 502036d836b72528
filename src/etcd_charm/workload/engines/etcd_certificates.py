"""Certificates that OpenSSL reads and etcd does not.

One of them among the trusted ones keeps etcd from starting. The rules are those of Go's crypto/x509 in
the newest etcd. They apply to older ones too, which would otherwise fail with an upgrade.
"""

import re
from collections.abc import Iterator
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import PublicKeyAlgorithmOID

from etcd_charm.workload.certificates import TLS_CURVES, UNREADABLE

_NEVER_CRITICAL: Final = (
    x509.SubjectKeyIdentifier,
    x509.AuthorityKeyIdentifier,
    x509.AuthorityInformationAccess,
)
_URI: Final = re.compile(
    r"""(?=[ -~]*\Z) (?!.*%(?![0-9a-f]{2}))  # printable, and each escape is whole
    ( [a-z][a-z0-9+.-]*: | (?![^/?\#]*:) )  # a scheme, or no colon that looks like its end
    ( // ([\w.:%~!$&'()*+,;=-]*@)?  # a user
      ( [\w~!$&'()*+,;=-]+ (\.[\w~!$&'()*+,;=-]+)* (\.(?=:))? | \[[0-9a-f:.]+\] )?  # a host
      (:\d*)? ([/?\#].*)?
    | (?!//).* )""",
    re.VERBOSE | re.IGNORECASE,
)


def find_misfit(engine: str, text: str, *, serves: bool = False) -> str:
    """Return why an engine would not start with the certificates of a PEM text; empty if it would.

    ``serves``: it shows the first one and loads its key. The others it only passes on.
    """
    if engine != "etcd":
        return ""
    try:
        found = x509.load_pem_x509_certificates(text.encode())[: 1 if serves else None]
        misfits = [misfit for certificate in found for misfit in _list_misfits(certificate)]
    except UNREADABLE as error:
        return f"it cannot be read: {error}"
    if serves and found[0].public_key_algorithm_oid == PublicKeyAlgorithmOID.RSASSA_PSS:
        misfits.append("a key of RSA-PSS")
    return f"the engine etcd does not take {misfits[0]}" if misfits else ""


def _list_misfits(certificate: x509.Certificate) -> Iterator[str]:
    key = certificate.public_key()
    if isinstance(key, ec.EllipticCurvePublicKey):
        usual = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        if not isinstance(key.curve, TLS_CURVES):
            yield f"the curve {key.curve.name}"
        if usual not in certificate.tbs_certificate_bytes:
            yield "a key that is compressed, or has explicit parameters"
    if certificate.serial_number < 0:
        yield "a negative serial number"
    for extension in certificate.extensions:
        value = extension.value
        if extension.critical and isinstance(value, _NEVER_CRITICAL):
            yield f"a critical {type(value).__name__}"
        elif isinstance(value, x509.SubjectAlternativeName):
            yield from (f"the name {name.value!r:.80}" for name in value if not _is_name(name))
        elif isinstance(value, x509.CertificatePolicies):
            policies = {policy.policy_identifier for policy in value}
            if len(policies) < len(value):
                yield "a policy that is named twice"


def _is_name(name: x509.GeneralName) -> bool:
    if isinstance(name, x509.UniformResourceIdentifier):
        return _URI.fullmatch(name.value) is not None
    return not isinstance(name.value, str) or name.value.isascii()
