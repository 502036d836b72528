"""Checks of client certificates after the handshake: allowed names, revocation, ``root``.

OpenSSL has verified the signature by then. Its own CRL checks are not used: they refuse every
client of a CA without a list, and everybody once a list is overdue.
"""

from __future__ import annotations

import ipaddress
import ssl
from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from raftkv.server.trust.revocation import Revocation

ROOT: Final = "root"


class Guard:
    """Checks callers of one plane; without any demand it costs nothing."""

    def __init__(
        self,
        common_names: Collection[str] = (),
        hosts: Collection[str] = (),
        check: Revocation | None = None,
        authorities: frozenset[str] = frozenset(),
    ) -> None:
        """Of each kind of names one is enough, and none demands nothing; see ``_fits``.

        The authorities (PEM) are OpenSSL's business at a handshake; here they tell later who was
        let in by one that is trusted no more.
        """
        self.authorities = authorities
        self._common_names = common_names
        self._hosts = hosts
        self._check = check
        self._is_idle = not common_names and not hosts and check is None

    def refusal(self, tls: ssl.SSLObject | None) -> str:
        """Why this caller is refused; empty when it is welcome."""
        if self._is_idle or tls is None:
            return ""
        certificate: dict[str, Any] = tls.getpeercert() or {}
        if not certificate:
            return ""  # a caller without one is OpenSSL's business: the plane may allow it
        name = common_name_of(certificate)
        if self._common_names and not any(_fits(name, allowed) for allowed in self._common_names):
            return f"client certificate authentication failed: CN {name!r} is not allowed"
        if self._hosts and not _is_valid_for(certificate, self._hosts):
            return f"client certificate is not valid for {' or '.join(self._hosts)}"
        if self._check is None:
            return ""
        if reason := self.find_revocation(tls):
            return reason
        if name == ROOT and not self._check.may_be_root(tls.getpeercert(binary_form=True) or b""):
            return f"CN {ROOT!r} is reserved to another authority"
        return ""

    def find_revocation(self, tls: ssl.SSLObject | None) -> str:
        """Why the revocation list refuses this caller; empty when it does not."""
        if self._check is None or tls is None:
            return ""
        certificate: dict[str, Any] = tls.getpeercert() or {}
        if not certificate:
            return ""
        own = tls.getpeercert(binary_form=True) or b""
        try:
            authorities = _list_authorities(tls)
        except (ValueError, ssl.SSLError):  # OpenSSL passes over one that it does not need
            return f"a certificate behind that of {common_name_of(certificate)!r} cannot be read"
        for shown, encoded in ((certificate, own), *authorities):
            digits = shown["serialNumber"]
            is_cut = digits.endswith("\\\n")  # ``ssl`` shows the first 35 bytes
            serial = self._check.read_serial(encoded) if is_cut else int(digits, 16)
            if serial is None:
                return f"the serial number of {common_name_of(shown)!r} cannot be read"
            if self._check.is_revoked(common_name_of(shown, "issuer"), serial):
                return f"certificate serial {serial:x} of {common_name_of(shown)!r} is revoked"
        return ""


def _list_authorities(tls: Any) -> list[tuple[dict[str, Any], bytes]]:
    """The certificates that a caller has sent behind its own: etcd looks for all in the list."""
    chain = tls._sslobj.get_unverified_chain()  # noqa: SLF001 - public only from Python 3.13 on
    return [
        (certificate.get_info(), ssl.PEM_cert_to_DER_cert(certificate.public_bytes()))
        for certificate in (chain or ())[1:]
    ]


def outlives_authority(tls: ssl.SSLObject | None, authorities: Collection[str]) -> bool:
    """Whether none of these (PEM) has signed a caller's certificate itself, nor is it.

    Who comes by one in between is counted too: after a new handshake it is let in again.
    """
    certificate = tls.getpeercert(binary_form=True) if tls is not None else None
    if not certificate:
        return False
    # Only here: the library costs a process 10 MiB, and few ever drop an authority.
    from raftkv.server.trust import revocation  # noqa: PLC0415

    return not revocation.is_vouched_for(certificate, authorities)


def common_name_of(certificate: Mapping[str, Any], whose: str = "subject") -> str:
    """Common name in a certificate as ``ssl`` presents it; empty when it has none.

    Of several the last one counts, as in Go: who a certificate names must not depend on the engine.
    """
    parts = (part for rdn in certificate.get(whose, ()) for part in rdn)
    names = [str(value) for key, value in parts if key == "commonName"]
    return names[-1] if names else ""


def certificate_names(certificate: dict[str, Any]) -> frozenset[str]:
    """Common name, DNS names and addresses of a certificate as ``ssl`` presents it."""
    names = {value for kind, value in certificate.get("subjectAltName", ())}
    for rdn in certificate.get("subject", ()):
        names.update(value for key, value in rdn if key == "commonName")
    return frozenset(names)


def _is_valid_for(certificate: dict[str, Any], hosts: Collection[str]) -> bool:
    """Whether one of these hosts could show the certificate, as browsers see it."""
    names = [row for row in certificate.get("subjectAltName", ()) if row[0] != "URI"]
    listed = [_plain(value) for kind, value in names if kind in ("DNS", "IP Address")]
    for name in listed if names else [_plain(common_name_of(certificate))]:
        for host in map(_plain, hosts):
            if _fits(name, host) or _fits(host, name):
                return True
    return False


def _plain(host: str) -> str:
    """One spelling for each name and address."""
    try:
        return str(ipaddress.ip_address(host.strip("[]")))
    except ValueError:
        return host.lower().rstrip(".")


def _fits(name: str, pattern: str) -> bool:
    """Whether they are the same; ``*`` as a pattern's first label stands for any one label."""
    if name == pattern:
        return True
    star, dot, domain = pattern.partition(".")
    label, _, rest = name.partition(".")
    return bool(star == "*" and dot and label and rest == domain)
