"""JSON Web Tokens as etcd makes and takes them (RFC 7519; ``--auth-token jwt,...``).

Claims: ``username``, ``revision`` (auth revision at login), ``exp`` (seconds), and our own
``credential`` (which password it was given for). Any member verifies them by itself. Files are read by
the server; here keys are bytes and the time is an argument.
"""

from __future__ import annotations

import base64
import binascii
import contextlib
import hashlib
import hmac
import json
import re
import sys
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, utils

DEFAULT_TTL_S: Final = 300
METHODS: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512",
                  "ES256", "ES384", "ES512", "HS256", "HS384", "HS512", "EdDSA")  # fmt: skip
_HASHES: Final[dict[str, type[hashes.HashAlgorithm]]] = {
    "256": hashes.SHA256,
    "384": hashes.SHA384,
    "512": hashes.SHA512,
}
_PUBLIC_PEM: Final = re.compile(rb"---- ?BEGIN [A-Z0-9 ]*(PUBLIC KEY|CERTIFICATE)")


class JwtError(Exception):
    """The keys or the method do not make sense; one line that says why."""


class Claims(NamedTuple):
    """What a valid token says."""

    username: str
    revision: int
    credential: str
    """Empty in tokens that etcd, an earlier version or another program has signed."""


class JwtTokens:
    """Signs and verifies; without a private key it only verifies."""

    def __init__(self, method: str, public_pem: bytes, private_pem: bytes, ttl_s: int) -> None:
        """Load the keys; for the HS methods either is the secret itself.

        Raises:
            JwtError: an unknown method, or keys that do not fit it.
        """
        if method not in METHODS:
            raise JwtError(f"sign-method {method!r}: give one of {', '.join(METHODS)}")
        self._method = method
        self._ttl_s = ttl_s
        self._secret = private_pem or public_pem
        self._private: Any = None
        self._public: Any = None
        if not method.startswith("HS"):
            self._load(public_pem, private_pem)
        elif not self._secret:
            raise JwtError(f"sign-method {method} needs priv-key, the file of the secret")
        elif not private_pem and _is_public(public_pem):
            raise JwtError(
                f"pub-key is a public key or a certificate: with sign-method {method} whoever "
                "knows it could sign tokens. Give a secret as priv-key, or the method that fits "
                "this key (RS, PS, ES, EdDSA)"
            )

    def _load(self, public_pem: bytes, private_pem: bytes) -> None:
        try:
            if private_pem:
                self._private = serialization.load_pem_private_key(private_pem, None)
                self._public = self._private.public_key()
            if public_pem:
                self._public = _load_public(public_pem)
        except TypeError:  # the library's way to ask for a pass phrase
            raise JwtError(
                "priv-key has a pass phrase: write it without one "
                "(openssl pkey -in FILE -out NEW-FILE)"
            ) from None
        except ValueError as error:
            raise JwtError(f"cannot use the keys: {error}") from None
        if self._public is None:
            raise JwtError(f"sign-method {self._method} needs pub-key, priv-key or both")
        wanted: type[Any] = {
            "RS": rsa.RSAPublicKey,
            "PS": rsa.RSAPublicKey,
            "ES": ec.EllipticCurvePublicKey,
            "Ed": ed25519.Ed25519PublicKey,
        }[self._method[:2]]
        if not isinstance(self._public, wanted):
            raise JwtError(f"sign-method {self._method} needs keys of another kind")
        if self._private is not None:
            self._try_out()

    def _try_out(self) -> None:
        """Sign a test token, so that a wrong key fails at the start and not at the first login."""
        try:
            fits = self._is_signature(b"", self._signature(b""))
        except ValueError as error:
            raise JwtError(f"priv-key is too short for {self._method}: {error}") from None
        if not fits:
            raise JwtError("pub-key and priv-key are not a pair")

    @property
    def can_sign(self) -> bool:
        """Whether logins are possible here."""
        return self._private is not None or self._method.startswith("HS")

    def sign(self, username: str, revision: int, credential: str, now_s: float) -> str:
        """A new token."""
        head = {"alg": self._method, "typ": "JWT"}
        claims = {
            "username": username,
            "revision": revision,
            "credential": credential,
            "exp": int(now_s) + self._ttl_s,
        }
        text = f"{_encode(_dump(head))}.{_encode(_dump(claims))}"
        return f"{text}.{_encode(self._signature(text.encode()))}"

    def verify(self, token: str, now_s: float) -> Claims | None:
        """What a token says; None when it is none of ours, or this is not its time."""
        try:
            text, _, signature = token.rpartition(".")
            head, _, body = text.partition(".")
            found: Mapping[str, Any] = json.loads(_decode(head))
            if found.get("alg") != self._method:
                return None  # never let a token choose how it is verified
            if not self._is_signature(text.encode(), _decode(signature)):
                return None
            return _read_claims(json.loads(_decode(body)), now_s)
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError, binascii.Error):
            return None

    def _hash(self) -> hashes.HashAlgorithm:
        return _HASHES[self._method[2:]]()

    def _padding(self) -> padding.AsymmetricPadding:
        if self._method.startswith("RS"):
            return padding.PKCS1v15()
        size = self._hash().digest_size
        return padding.PSS(padding.MGF1(self._hash()), size)

    def _mac(self, text: bytes) -> bytes:
        name = {"256": hashlib.sha256, "384": hashlib.sha384, "512": hashlib.sha512}
        return hmac.new(self._secret, text, name[self._method[2:]]).digest()

    def _signature(self, text: bytes) -> bytes:
        kind = self._method[:2]
        raw: bytes
        if kind == "HS":
            return self._mac(text)
        if kind == "Ed":
            raw = self._private.sign(text)
        elif kind == "ES":
            r, s = utils.decode_dss_signature(self._private.sign(text, ec.ECDSA(self._hash())))
            size = (self._private.curve.key_size + 7) // 8
            raw = r.to_bytes(size, "big") + s.to_bytes(size, "big")
        else:
            raw = self._private.sign(text, self._padding(), self._hash())
        return raw

    def _is_signature(self, text: bytes, signature: bytes) -> bool:
        kind = self._method[:2]
        if kind == "HS":
            return hmac.compare_digest(self._mac(text), signature)
        try:
            if kind == "Ed":
                self._public.verify(signature, text)
            elif kind == "ES":
                half = len(signature) // 2
                r, s = (
                    int.from_bytes(part, "big") for part in (signature[:half], signature[half:])
                )
                encoded = utils.encode_dss_signature(r, s)
                self._public.verify(encoded, text, ec.ECDSA(self._hash()))
            else:
                self._public.verify(signature, text, self._padding(), self._hash())
        except InvalidSignature:
            return False
        return True


def _read_claims(claims: Mapping[str, Any], now_s: float) -> Claims | None:
    """Other programs may sign as well: with ``nbf``, or with claims of a wrong type."""
    username, revision = claims["username"], claims["revision"]
    begins_s, ends_s = claims.get("nbf", 0), claims["exp"]
    if not isinstance(username, str) or not all(map(_is_number, (revision, begins_s, ends_s))):
        return None
    if not begins_s <= now_s < ends_s:
        return None
    return Claims(username, int(revision), str(claims.get("credential", "")))


def _is_number(value: Any) -> bool:
    """Python's JSON also has NaN and infinity."""
    return type(value) in (int, float) and abs(value) <= sys.float_info.max


def _load_public(pem: bytes) -> Any:
    """A public key, or that of a certificate."""
    if b"-----BEGIN CERTIFICATE-----" in pem:
        return x509.load_pem_x509_certificate(pem).public_key()
    return serialization.load_pem_public_key(pem)


def _is_public(data: bytes) -> bool:
    """Whether this is a public key or a certificate, without a private key beside it."""
    if b"PRIVATE KEY-----" in data:
        return False
    if _PUBLIC_PEM.search(data):
        return True
    for load in (
        x509.load_der_x509_certificate,
        serialization.load_der_public_key,
        serialization.load_ssh_public_key,
    ):
        with contextlib.suppress(ValueError, UnsupportedAlgorithm, x509.InvalidVersion):
            load(data)
            return True
    return False


def _dump(data: Mapping[str, Any]) -> bytes:
    return json.dumps(data, separators=(",", ":")).encode()


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode("ascii")


def _decode(text: str) -> bytes:
    return base64.b64decode(text + "=" * (-len(text) % 4), altchars=b"-_", validate=True)
