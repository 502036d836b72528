"""Simple tokens live as long as they are used; signed ones as long as they say."""

from __future__ import annotations

import base64
import json
import ssl
from pathlib import Path
from typing import Any, cast

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from etcdwire.errors import ApiError
from raftkv.api.logins import JwtLogins
from raftkv.auth.jwt import METHODS, JwtError, JwtTokens
from raftkv.auth.passwords import hash_password, is_password
from raftkv.auth.tokens import TOKENS_MAX, SimpleTokens
from tests.kit.authority import Authority


def test_use_prolongs_a_simple_token_and_idleness_ends_it() -> None:
    tokens = SimpleTokens(1000)
    tokens.assign("t", "u")
    assert tokens.user_of("t", 5000) == "u"
    assert tokens.user_of("t", 5999) == "u"
    assert tokens.user_of("t", 6998) == "u"
    assert tokens.user_of("t", 7998) is None
    assert tokens.user_of("t", 0) is None


def test_a_token_that_nobody_ever_used_ends_too() -> None:
    tokens = SimpleTokens(1000)
    tokens.assign("t", "u")
    tokens.sweep(10)
    tokens.sweep(1009)
    assert len(tokens) == 1
    tokens.sweep(1010)
    assert len(tokens) == 0


def test_tokens_are_bounded_and_the_oldest_go() -> None:
    tokens = SimpleTokens()
    for number in range(TOKENS_MAX + 10):
        tokens.assign(str(number), "u")
    assert len(tokens) == TOKENS_MAX
    assert tokens.user_of("9", 1) is None
    assert tokens.user_of("10", 1) == "u"


def test_a_password_is_told_from_others_and_from_nonsense() -> None:
    hashed = hash_password("secret", 4)
    assert hashed.startswith("$2a$04$")
    assert is_password("secret", hashed.encode())
    assert not is_password("Secret", hashed.encode())
    assert not is_password("secret", b"")
    assert not is_password("secret", b"no hash")
    long = hash_password("x" * 100, 4).encode()
    assert is_password("x" * 72, long)


PrivateKey = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey


def private_pem(key: PrivateKey, pass_phrase: bytes = b"") -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(pass_phrase)
        if pass_phrase
        else serialization.NoEncryption(),
    )


def keys_for(method: str) -> tuple[bytes, bytes]:
    key: PrivateKey
    if method.startswith("HS"):
        return b"", b"a secret of some length"
    if method == "EdDSA":
        key = ed25519.Ed25519PrivateKey.generate()
    elif method.startswith("ES"):
        curve = {"256": ec.SECP256R1(), "384": ec.SECP384R1(), "512": ec.SECP521R1()}
        key = ec.generate_private_key(curve[method[2:]])
    else:
        key = rsa.generate_private_key(65537, 2048)
    private = private_pem(key)
    public = key.public_key().public_bytes(
        serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    return public, private


@pytest.mark.parametrize("method", METHODS)
def test_a_signed_token_says_who_and_until_when(method: str) -> None:
    public, private = keys_for(method)
    signer = JwtTokens(method, public, private, 60)
    verifier = JwtTokens(method, public or private, b"", 60)
    token = signer.sign("u", 7, "c", 1000.0)
    assert verifier.verify(token, 1059.0) == ("u", 7, "c")
    assert verifier.verify(token, 1060.0) is None
    head, body, signature = token.split(".")
    other = base64.urlsafe_b64encode(
        json.dumps({"username": "root", "revision": 7, "exp": 9999}).encode()
    ).decode()
    assert verifier.verify(f"{head}.{other.rstrip('=')}.{signature}", 1.0) is None
    none = base64.urlsafe_b64encode(b'{"alg":"none"}').decode().rstrip("=")
    assert verifier.verify(f"{none}.{body}.", 1.0) is None
    for nonsense in ("", ".", "..", "a.b.c", token[:-2], "ä.ö.ü", f"{head}.{body}.{'A' * 500}"):
        assert verifier.verify(nonsense, 1.0) is None
    nested = base64.urlsafe_b64encode(b"[" * 45_000).decode()
    assert verifier.verify(f"{nested}.{body}.{signature}", 1.0) is None


def test_a_certificate_is_as_good_as_its_public_key(tmp_path: Path) -> None:
    certificate, key = (path.read_bytes() for path in Authority(tmp_path, "a").issue("signer"))
    token = JwtTokens("ES256", certificate, key, 60).sign("u", 7, "c", 1000.0)
    assert JwtTokens("ES256", certificate, b"", 60).verify(token, 1001.0) == ("u", 7, "c")


def test_what_is_public_is_no_secret(tmp_path: Path) -> None:
    certificate, key = (path.read_bytes() for path in Authority(tmp_path, "a").issue("signer"))
    public = serialization.load_pem_private_key(key, None).public_key()
    encoding, form = serialization.Encoding, serialization.PublicFormat
    for known in (
        certificate,
        b"subject=CN = signer\n" + certificate,
        ssl.PEM_cert_to_DER_cert(certificate.decode()),
        public.public_bytes(encoding.PEM, form.SubjectPublicKeyInfo),
        public.public_bytes(encoding.DER, form.SubjectPublicKeyInfo),
        public.public_bytes(encoding.OpenSSH, form.OpenSSH) + b" me@here\n",
    ):
        with pytest.raises(JwtError, match="is a public key or a certificate"):
            JwtTokens("HS256", known, b"", 60)
        assert JwtTokens("HS256", known, b"secret", 60).can_sign, "ignored, as in etcd"
    for secret in (b"some words\n", bytes(range(48, 256)), key, certificate + key):
        token = JwtTokens("HS256", b"", secret, 60).sign("u", 7, "c", 1000.0)
        assert JwtTokens("HS256", secret, b"", 60).verify(token, 1001.0) == ("u", 7, "c")


def test_keys_and_method_have_to_fit() -> None:
    public, private = keys_for("ES256")
    with pytest.raises(JwtError, match="another kind"):
        JwtTokens("RS256", public, private, 60)
    with pytest.raises(JwtError, match="sign-method"):
        JwtTokens("none", public, private, 60)
    with pytest.raises(JwtError, match="cannot use the keys"):
        JwtTokens("ES256", b"rubbish", b"", 60)
    with pytest.raises(JwtError, match="secret"):
        JwtTokens("HS256", b"", b"", 60)
    with pytest.raises(JwtError, match="needs pub-key, priv-key or both"):
        JwtTokens("ES256", b"", b"", 60)
    with pytest.raises(JwtError, match="not a pair"):
        JwtTokens("ES256", keys_for("ES256")[0], private, 60)
    with pytest.raises(JwtError, match="too short for PS512"):
        JwtTokens("PS512", b"", private_pem(rsa.generate_private_key(65537, 1024)), 60)
    with pytest.raises(JwtError, match="has a pass phrase"):
        JwtTokens("ES256", b"", private_pem(ec.generate_private_key(ec.SECP256R1()), b"x"), 60)


def test_a_member_that_only_verifies_says_so_at_a_login() -> None:
    """The password is right: to be told that it is not sends people the wrong way."""
    public, _ = keys_for("ES256")
    answers: list[object] = []
    logins = JwtLogins(cast("Any", None), JwtTokens("ES256", public, b"", 60), lambda: 0.0)
    logins.issue("u", 1, answers.append)
    (refusal,) = answers
    assert isinstance(refusal, ApiError)
    assert refusal.message.startswith("auth: token signing attempted with verify-only key")
