"""A related certificate authority, in either form of `tls-certificates`, that errs as real ones do.

It reads the units' databags and writes its own; when it does so is up to the model. What it has
signed stays as it is, right or wrong, until it is asked anew or an operator withdraws it.
"""

from __future__ import annotations

import datetime as dt
import enum
import ipaddress
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID, ObjectIdentifier

LIFE_S = 20 * 86_400
"""So short that the charm's own certificates outlast a story that passes many such ends."""
SHORT_LIFE_S = 1800
ROOT_LIFE_S = 3650 * 86_400
FOREIGN_DOMAIN = "example.ogr"
"""No name below it is signed, whatever the mood."""
LOOPBACK = ("127.0.0.1", "::1", "localhost")
BROKEN_BLOCK = "-----BEGIN CERTIFICATE-----\nbm90IG9uZQ==\n-----END CERTIFICATE-----\n"


class Mood(enum.Enum):
    """What the authority does with the next requests."""

    BEHAVES = "behaves"
    LATE = "answers late"
    SILENT = "does not answer"
    REFUSES = "refuses"
    NO_LOOPBACK = "leaves loopback out"
    SHORT_LIVED = "signs for half an hour"
    CLOCK_AHEAD = "has a clock that is ahead"
    CLOCK_BEHIND = "signs what has ended"
    INTERMEDIATE = "signs with an authority below it"
    ENDING_INTERMEDIATE = "signs with an authority below it that ends in a day"
    BUNDLE = "publishes another certificate before its own"
    BROKEN_BLOCK = "publishes its own certificate with a broken block, and cuts its chain short"
    ADDRESS_AS_NAME = "takes addresses for host names"
    FOR_CLIENTS = "signs for clients only"
    OTHER_SIGNER = "signs with a key that it does not publish"
    OTHER_KEY = "signs another key"
    BROKEN_EXTENSION = "writes an extension that cannot be read"


FLAWS = (
    Mood.ENDING_INTERMEDIATE,
    Mood.ADDRESS_AS_NAME,
    Mood.FOR_CLIENTS,
    Mood.OTHER_SIGNER,
    Mood.OTHER_KEY,
    Mood.BROKEN_EXTENSION,
)
"""What is signed in these moods is of no use, or not for as long as it says."""
_OFFSET_S = {Mood.CLOCK_AHEAD: 3600, Mood.CLOCK_BEHIND: -2 * LIFE_S}


@dataclass(frozen=True)
class Answer:
    certificate: str
    between: str
    """The authority that signed it, if that is below the published one."""
    ca: str
    key: str
    """Empty but in the legacy form, where the authority makes it."""
    mood: Mood


class Signer:
    """The certificate of an authority, with its key."""

    def __init__(self, now_s: int, above: Signer | None = None, life_s: int = ROOT_LIFE_S) -> None:
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.subject = _name_subject("intermediate" if above else "related authority")
        above = above or self
        builder = above.begin(self.subject, self.key.public_key(), now_s - ROOT_LIFE_S)
        builder = builder.not_valid_after(to_time(now_s + life_s))
        self.certificate = above.sign(builder.add_extension(_may_sign(True), critical=True))

    def begin(self, subject: x509.Name, key: Any, begin_s: int) -> x509.CertificateBuilder:
        """OpenSSL tells authorities of one name apart by the identifiers of their keys."""
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())
        return (
            x509.CertificateBuilder(self.subject, subject, key, x509.random_serial_number())
            .not_valid_before(to_time(begin_s))
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
            .add_extension(issuer, critical=False)
        )

    def sign(self, builder: x509.CertificateBuilder) -> str:
        signed = builder.sign(self.key, hashes.SHA256())
        return signed.public_bytes(serialization.Encoding.PEM).decode()


class Authority:
    """The other side of one relation."""

    def __init__(self, relation_id: int, now_s: int, *, is_legacy: bool) -> None:
        self.relation_id = relation_id
        self.is_legacy = is_legacy
        self.mood = Mood.BEHAVES
        self.root = Signer(now_s)
        self.former = Signer(now_s)
        self.answers: dict[str, Answer] = {}
        """By request; in the legacy form that is the unit's name with the names that it wants."""
        self.refused: list[str] = []
        self.app_bag: dict[str, str] = {}
        self.unit_bag: dict[str, str] = {}

    def change_root(self, now_s: int) -> None:
        """Take another key under the same name, and sign everything anew with the next answer."""
        self.former, self.root = self.root, Signer(now_s)
        self.answers.clear()

    def withdraw(self, request: str) -> None:
        """Take a certificate back at once; the next answer has another."""
        del self.answers[request]
        self._publish()

    def answer(self, bags: Iterable[Mapping[str, str]], now_s: int) -> None:
        """Sign what is asked for and has no answer, and forget what is asked for no more."""
        asked = [request for bag in bags for request in self._list_requests(bag)]
        self.answers = {one: self.answers[one] for one in asked if one in self.answers}
        self.refused = []
        for request in (one for one in asked if one not in self.answers):
            names, key, private = self._read(request)
            if self.mood is Mood.REFUSES or any(one.endswith(FOREIGN_DOMAIN) for one in names):
                self.refused.append(request)
            else:
                signer, between = self._choose_signer(now_s)
                leaf = self._sign(signer, names, key, now_s)
                self.answers[request] = Answer(
                    leaf, between, self._show_root(), private, self.mood
                )
        self._publish()

    def find_answer(self, bag: Mapping[str, str]) -> Answer | None:
        """Return what is published for the newest request in a unit's databag."""
        answer = self.answers.get(next(iter(self._list_requests(bag)), ""))
        return replace(answer, ca=self.unit_bag["ca"]) if answer and self.is_legacy else answer

    def _list_requests(self, bag: Mapping[str, str]) -> list[str]:
        if self.is_legacy:
            return [f"{bag['unit_name']} {bag['sans']}"] if bag.get("sans") else []
        rows = json.loads(bag.get("certificate_signing_requests", "[]"))
        return [row["certificate_signing_request"] for row in rows]

    def _read(self, request: str) -> tuple[list[str], Any, str]:
        """Return the names and the key to sign, and a private key if it is made here."""
        if self.is_legacy:
            key = ec.generate_private_key(ec.SECP256R1())
            form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
            private = key.private_bytes(*form, serialization.NoEncryption()).decode()
            return json.loads(request.partition(" ")[2]), key.public_key(), private
        parsed = x509.load_pem_x509_csr(request.encode())
        names = parsed.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        return [str(name.value) for name in names], parsed.public_key(), ""

    def _choose_signer(self, now_s: int) -> tuple[Signer, str]:
        """Return who signs, and what a chain needs between the leaf and the root."""
        if self.mood in (Mood.INTERMEDIATE, Mood.ENDING_INTERMEDIATE):
            life_s = ROOT_LIFE_S if self.mood is Mood.INTERMEDIATE else 86_400
            signer = Signer(now_s, self.root, life_s)
            return signer, signer.certificate
        if self.mood is Mood.BROKEN_BLOCK:
            return self.root, self.root.certificate[:300]
        return Signer(now_s) if self.mood is Mood.OTHER_SIGNER else self.root, ""

    def _sign(self, signer: Signer, names: list[str], key: Any, now_s: int) -> str:
        mood = self.mood
        if mood is Mood.OTHER_KEY:
            key = ec.generate_private_key(ec.SECP256R1()).public_key()
        if mood is Mood.NO_LOOPBACK:
            names = [name for name in names if name not in LOOPBACK]
        encode = x509.DNSName if mood is Mood.ADDRESS_AS_NAME else _encode_name
        alternatives: x509.ExtensionType = x509.SubjectAlternativeName(map(encode, names))
        if mood is Mood.BROKEN_EXTENSION:
            alternatives = x509.UnrecognizedExtension(alternatives.oid, b"\x30\x05\x82")
        uses: list[ObjectIdentifier] = [ExtendedKeyUsageOID.CLIENT_AUTH]
        uses += [] if mood is Mood.FOR_CLIENTS else [ExtendedKeyUsageOID.SERVER_AUTH]
        begin_s = now_s + _OFFSET_S.get(mood, 0)
        life_s = SHORT_LIFE_S if mood is Mood.SHORT_LIVED else LIFE_S
        return signer.sign(
            signer.begin(_name_subject("server"), key, begin_s)
            .not_valid_after(to_time(begin_s + life_s))
            .add_extension(_may_sign(False), critical=True)
            .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
            .add_extension(alternatives, critical=False)
        )

    def _show_root(self) -> str:
        before = self.former.certificate if self.mood is Mood.BUNDLE else ""
        behind = BROKEN_BLOCK if self.mood is Mood.BROKEN_BLOCK else ""
        return before + self.root.certificate + behind

    def _publish(self) -> None:
        if self.is_legacy:
            self.unit_bag = {"ca": self._show_root()}
            for request, answer in self.answers.items():
                unit = request.partition(" ")[0]
                self.unit_bag[f"{unit}.server.cert"] = answer.certificate + answer.between
                self.unit_bag[f"{unit}.server.key"] = answer.key
            return
        rows = [
            {
                "certificate_signing_request": request,
                "certificate": answer.certificate,
                "ca": answer.ca,
                "chain": [one for one in (answer.certificate, answer.between, answer.ca) if one],
            }
            for request, answer in self.answers.items()
        ]
        errors = [{"csr": one, "error": {"message": "not allowed"}} for one in self.refused]
        self.app_bag = {"certificates": json.dumps(rows), "request_errors": json.dumps(errors)}


def to_time(seconds: float) -> dt.datetime:
    return dt.datetime.fromtimestamp(seconds, dt.timezone.utc)


def _name_subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _may_sign(is_authority: bool) -> x509.BasicConstraints:
    return x509.BasicConstraints(ca=is_authority, path_length=None)


def _encode_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)
