"""Whom the daemon's contexts and the client's trust, and what each unusable file is told."""

from __future__ import annotations

import datetime as dt
import errno
import gc
import os
import ssl
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from kvclient import ClientTLS, KvClientError
from raftkv.server.settings.config import TlsFiles
from raftkv.server.settings.flags import ConfigError
from raftkv.server.trust.contexts import peer_client_context, server_context
from raftkv.server.trust.guard import common_name_of
from raftkv.server.trust.self_signed import ensure_self_signed
from raftkv.server.trust.tls_files import read_common_name
from tests.kit.authority import Authority
from tests.kit.handshakes import connect, shake_hands
from tests.kit.waiting import wait_for

Pair = tuple[Path, Path]


def files(pair: Pair, trusted: Path | str = "") -> TlsFiles:
    return TlsFiles(str(pair[0]), str(pair[1]), str(trusted))


def anonymous(trusted: Path) -> ssl.SSLContext:
    return ClientTLS(str(trusted)).context()


@pytest.mark.parametrize("plane", ["client", "peer", "proxy"])
def test_an_authority_demands_certificates_without_a_further_flag(
    plane: str, tmp_path: Path
) -> None:
    """etcd asks for one as soon as there is an authority (``ServerConfig`` of its listener)."""
    servers, clients = Authority(tmp_path, "servers"), Authority(tmp_path, "clients")
    own = servers.issue("m0")
    server = server_context(files(own, clients.path), plane=plane)
    with pytest.raises(ssl.SSLError):
        shake_hands(server, anonymous(servers.path))
    known = ClientTLS(str(servers.path), *map(str, clients.issue("somebody"))).context()
    assert shake_hands(server, known).getpeercert()
    shake_hands(server_context(files(own), plane=plane), anonymous(servers.path))


@pytest.mark.parametrize("caller", ["anonymous", "stranger"])
def test_a_refused_handshake_is_freed_without_the_collector(caller: str, tmp_path: Path) -> None:
    """The collector sees a few objects, not the tens of kilobytes that OpenSSL has for each."""
    ours, others = Authority(tmp_path, "ours"), Authority(tmp_path, "others")
    server = server_context(files(ours.issue("m0"), ours.path), plane="client")
    pair = others.issue("somebody") if caller == "stranger" else ()
    client = ClientTLS(str(ours.path), *map(str, pair)).context()
    gc.collect()
    gc.disable()
    try:
        with pytest.raises(ssl.SSLError, match=r"not return a certificate|verify failed"):
            shake_hands(server, client)
        ends = [one for one in gc.get_objects() if type(one) is server.sslobject_class]
        assert [one for one in ends if one.context is server] == []
    finally:
        gc.enable()


@pytest.mark.parametrize("anchor", ["authority below the root", "own certificate"])
def test_an_anchor_need_not_be_a_root(anchor: str, tmp_path: Path) -> None:
    root = Authority(tmp_path, "root")
    below = Authority(tmp_path, "below", signed_by=root)
    pair = below.issue("m0")
    trusted = below.path if anchor == "authority below the root" else pair[0]
    server = server_context(files(pair, trusted), plane="client")
    shake_hands(server, ClientTLS(str(trusted), *map(str, pair)).context())
    shake_hands(server, peer_client_context(files(pair, trusted)))
    stranger = ClientTLS(str(trusted), *map(str, root.issue("stranger"))).context()
    with pytest.raises(ssl.SSLError):
        shake_hands(server, stranger)


@pytest.mark.parametrize("failing", range(4))
def test_a_certificate_of_its_own_is_made_again_after_a_failure(
    failing: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also where only the key was deleted: the former certificate does not fit the next one."""
    ensure_self_signed(tmp_path, ["localhost"], 1)[1].unlink()
    turns = iter(range(4))

    def sync(_: int) -> None:
        if next(turns) == failing:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as patches:
        patches.setattr(os, "fsync", sync)
        with pytest.raises(OSError, match="No space left"):
            ensure_self_signed(tmp_path, ["localhost"], 1)
    server_context(files(ensure_self_signed(tmp_path, ["localhost"], 1)), plane="client")


def encrypt(key: Path) -> None:
    loaded = serialization.load_pem_private_key(key.read_bytes(), None)
    key.write_bytes(
        loaded.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.BestAvailableEncryption(b"secret"),
        )
    )


def replace_by_short_key(pair: Pair) -> None:
    subprocess.run(
        [
            "openssl", "req", "-x509", "-newkey", "rsa:1024", "-nodes", "-subj", "/CN=m0",
            "-keyout", str(pair[1]), "-out", str(pair[0]),
        ],
        check=True,
        capture_output=True,
    )  # fmt: skip


SPOILED: dict[str, tuple[Callable[[Pair], object], str]] = {
    "pass phrase": (lambda pair: encrypt(pair[1]), "KEY: the key has a pass phrase"),
    "short key": (replace_by_short_key, "CERT has a key that is too short"),
    "swapped": (lambda pair: pair[0].write_bytes(pair[1].read_bytes()), "CERT cannot be used: the"),
    "no certificate": (lambda pair: pair[0].write_bytes(b""), "CERT cannot be used: the file is e"),
    "half a key": (
        lambda pair: pair[1].write_bytes(pair[1].read_bytes()[:100]), "KEY: its key is damaged"
    ),
    "UTF-16": (
        lambda pair: pair[0].write_text(pair[0].read_text(), "utf-16"), "save it as plain text"
    ),
    "DER": (
        lambda pair: pair[0].write_bytes(ssl.PEM_cert_to_DER_cert(pair[0].read_text())),
        "CERT cannot be used: the file is not in PEM form",
    ),
}  # fmt: skip


CLIENT_SAYS = {"pass phrase": "has a pass phrase", "short key": "is too short"}


@pytest.mark.parametrize("name", SPOILED)
def test_a_pair_that_cannot_be_used_is_refused_in_a_line(name: str, tmp_path: Path) -> None:
    spoil, text = SPOILED[name]
    pair = Authority(tmp_path, "servers").issue("m0")
    spoil(pair)
    text = text.replace("CERT", f"--cert-file {pair[0]}").replace("KEY", f"--key-file {pair[1]}")
    with pytest.raises(ConfigError) as caught:
        server_context(files(pair), plane="client")
    assert text in str(caught.value)
    assert "\n" not in str(caught.value)
    with pytest.raises(KvClientError, match=CLIENT_SAYS.get(name, "do they belong")):
        ClientTLS("", str(pair[0]), str(pair[1])).context()


def test_a_bundle_that_is_cut_off_is_refused(tmp_path: Path) -> None:
    first, second = Authority(tmp_path, "first"), Authority(tmp_path, "second")
    first.path.write_bytes(first.path.read_bytes() + second.path.read_bytes()[:200])
    with pytest.raises(ConfigError, match="written by half"):
        server_context(files(second.issue("m0"), first.path), plane="client")
    with pytest.raises(KvClientError, match="damaged"):
        ClientTLS(str(first.path)).context()


def test_the_common_name_of_a_file(tmp_path: Path) -> None:
    certificate, _ = Authority(tmp_path, "clients").issue("alice")
    nameless, _ = ensure_self_signed(tmp_path / "own", ["localhost"], 1)
    assert read_common_name(str(certificate)) == "alice"
    assert read_common_name(str(nameless)) == ""


def test_of_several_common_names_the_last_one_counts(tmp_path: Path) -> None:
    """As in Go: with the first one, who may ask for the name u0 might be root."""
    authority = Authority(tmp_path, "ca")
    pair = authority.issue("u0", before="root")
    server = server_context(files(authority.issue("server"), authority.path), plane="client")
    client = ClientTLS(str(authority.path), *map(str, pair)).context()
    certificate = shake_hands(server, client).getpeercert()
    assert certificate is not None
    assert common_name_of(certificate) == "u0"
    assert read_common_name(str(pair[0])) == "u0"


def test_a_session_ends_with_the_certificate_that_it_began_with(tmp_path: Path) -> None:
    authority = Authority(tmp_path, "ca")
    server = server_context(files(authority.issue("server"), authority.path), plane="client")
    ends = dt.datetime.now(dt.timezone.utc) + dt.timedelta(seconds=2)

    def client(*pair: Path) -> ssl.SSLContext:
        context = anonymous(authority.path)
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.load_cert_chain(*pair)
        return context

    short = client(*authority.issue("u", ends=ends))
    opened = connect(server, short)
    first = opened[1].session
    resumed = connect(server, short, first)
    assert resumed[0].session_reused, "in TLS 1.2 it cannot be prevented"
    wait_for(lambda: dt.datetime.now(dt.timezone.utc) > ends, 5, "the certificate has expired")
    with pytest.raises(ssl.SSLError, match="expired"):
        connect(server, short, first)
    with pytest.raises(ssl.SSLError, match="expired"):
        connect(server, short)
    short.load_cert_chain(*authority.issue("u"))
    assert not connect(server, short, first)[0].session_reused, "a new certificate is looked at"
