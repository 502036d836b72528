"""Certificates that OpenSSL reads and etcd does not.

One of them among the trusted ones keeps etcd from starting. The program itself decides on each one.
The rules here are some of Go's crypto/x509 in the newest etcd. They word a refusal, and stand in for a
program that gives no verdict.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import PublicKeyAlgorithmOID

from etcd_charm.cluster.interfaces.tls import split_pem
from etcd_charm.workload.certificates import TLS_CURVES, UNREADABLE
from etcd_charm.workload.engines.etcd_program import find_complaint
from etcdwire.data_classes import frozen

_KEYS: Final = (
    PublicKeyAlgorithmOID.RSAES_PKCS1_v1_5,
    PublicKeyAlgorithmOID.EC_PUBLIC_KEY,
    PublicKeyAlgorithmOID.ED25519,
)
"""Go's TLS knows no others. etcd starts with such a certificate among the trusted ones, but a build of
Go 1.19 panics when a client then shows another self-signed one of that name, such as its former one."""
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


@frozen
class Reader:
    """The engine that is to load certificates."""

    engine: str
    etcd_program: Path
    granted: str = ""
    """Certificates that it probably reads, PEM. One trial then does for all of them."""

    def find_misfit(self, text: str, *, serves: bool = False) -> str:
        """Return why it would not work with the certificates of a PEM text; empty if it would.

        ``serves``: it shows the first one and loads its key. The others it only passes on.
        """
        if self.engine != "etcd":
            return ""
        for block in split_pem(text)[: 1 if serves else None]:
            try:
                certificate = x509.load_pem_x509_certificate(block.encode())
                if certificate.public_key_algorithm_oid not in _KEYS:
                    return "etcd takes only keys of RSA (not RSA-PSS), ECDSA or Ed25519"
                doubt = next(_list_doubts(certificate), "")
            except UNREADABLE as error:
                doubt = f"it: {error}"
            complaint = self._ask(block)
            if complaint or (doubt and complaint is None):
                return f"this etcd does not take {doubt or f'it: {complaint}'}"
        return ""

    def _ask(self, block: str) -> str | None:
        program = self.etcd_program.resolve()
        if block in self.granted and find_complaint(program, self.granted) == "":
            return ""
        return find_complaint(program, block)


def _list_doubts(certificate: x509.Certificate) -> Iterator[str]:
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
