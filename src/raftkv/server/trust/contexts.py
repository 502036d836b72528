"""TLS contexts from the configured files, rebuilt when the files change (``reloading``).

A context is never edited: what it trusts can only be added to. New files make new contexts, new
handshakes use them, and connections that stand go on with what they agreed on, but for clients
whose authority is trusted no more (``Connections.use_guard``).
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from contextvars import ContextVar
from pathlib import Path
from typing import Any, Final, cast

from etcdwire.data_classes import frozen
from raftkv.server.settings.config import Config, TlsFiles, Url
from raftkv.server.settings.flags import ConfigError
from raftkv.server.trust.file_copies import read_files
from raftkv.server.trust.guard import Guard
from raftkv.server.trust.tls_files import (
    CLIENT_FLAGS,
    DIAL_FLAGS,
    PEER_FLAGS,
    FlagNames,
    check_readable,
    load_pair,
    new_context,
    read_authorities,
    trust,
)

ALPN_CLIENT: Final = ["h2", "http/1.1"]
PEER_SERVER_NAME: Final = "raft.peer"
"""What a member asks for by SNI when it dials another one. Members are then verified by the peer
CA alone, while others who ask on that port for ``/members`` may show a client certificate."""


_TOLD_BY_ALERT: Final = frozenset(
    {"PEER_DID_NOT_RETURN_A_CERTIFICATE", "NO_SHARED_CIPHER", "UNSUPPORTED_PROTOCOL"}
)
_INVALID_RECORD: Final = b"\x17\x03\x03\x00\x40" + bytes(64)
"""Application data of TLS 1.2 that no key authenticates."""
HANDSHAKE_FAILURES: Final[ContextVar[list[str]]] = ContextVar("handshake_failures")
"""Where a handshake notes why it sent an alert. Its task sees only that the client has hung up."""


class _TellingObject(ssl.SSLObject):
    """A handshake whose failure reaches the client as an alert, so that it can say what is wrong.

    When a handshake raises, the transport hangs up and drops what TLS has written last, which is
    the alert. So the first failure asks for more input instead: the alert goes out, the client
    hangs up on it, and who does not is met by the failure at its next byte, or by the time limit.

    OpenSSL verifies no certificate when a session is resumed, and keeps those of TLS 1.2 for two
    hours: here they end with the certificate. New files make new contexts, which know no sessions.
    """

    incoming: ssl.MemoryBIO
    _failure: str | None = None
    """Only the text: the traceback of the error refers to this object (ADR 17)."""

    def do_handshake(self) -> None:
        """See ``ssl.SSLObject``."""
        if self._failure is not None:
            raise ssl.SSLError(ssl.SSL_ERROR_SSL, self._failure)
        try:
            super().do_handshake()
        except ssl.SSLCertVerificationError as error:
            self._failure = str(error)
        except ssl.SSLError as error:
            if error.reason not in _TOLD_BY_ALERT:
                raise
            self._failure = str(error)
        else:
            if self.session_reused and _has_expired(self.getpeercert()):
                self._forget_session()
                raise ssl.SSLCertVerificationError(
                    "the certificate has expired since the session began"
                )
        if self._failure is not None:
            HANDSHAKE_FAILURES.get([]).append(self._failure)
            raise ssl.SSLWantReadError(ssl.SSL_ERROR_WANT_READ, "an alert is to be sent first")

    def _forget_session(self) -> None:
        """Make the client show its certificate next time, which it may have renewed.

        Python cannot remove a session from the cache, but OpenSSL does so after a fatal error.
        """
        self.incoming.read()
        with suppress(ssl.SSLError):
            self.incoming.write(_INVALID_RECORD)
            self.read()


class _ListeningContext(ssl.SSLContext):
    sslobject_class = _TellingObject

    def wrap_bio(self, incoming: ssl.MemoryBIO, *given: Any, **named: Any) -> ssl.SSLObject:
        """See ``ssl.SSLContext``."""
        tls = cast(_TellingObject, super().wrap_bio(incoming, *given, **named))
        tls.incoming = incoming
        return tls


def _has_expired(certificate: Mapping[str, Any] | None) -> bool:
    ends = (certificate or {}).get("notAfter")
    return ends is not None and ssl.cert_time_to_seconds(ends) < time.time()


@frozen
class Contexts:
    """What one state of the files makes."""

    client: ssl.SSLContext | None
    peer: ssl.SSLContext | None
    members: ssl.SSLContext | None
    """What a caller of the peer plane is verified with that says to be a member."""
    dial: ssl.SSLContext | None
    client_guard: Guard
    peer_guard: Guard
    client_files: Mapping[str, bytes]
    """The contents of the client plane's files by path, for worker processes."""


def load_contexts(config: Config) -> Contexts:
    """Make the contexts of all planes.

    Raises:
        ConfigError: a file is missing, unreadable, or key and certificate do not belong together.
    """
    files = config.peer_tls
    make_self_signed(config.client_tls, (*config.listen_client, *config.listen_metrics))
    make_self_signed(files, config.listen_peer)
    members = peer = None
    if files.cert_file:
        members = server_context(files, plane="peer")
        peer = _peer_context(config, members)
    has_peer_tls = files.cert_file or files.trusted_ca_file
    return Contexts(
        client=server_context(config.client_tls, plane="client")
        if config.client_tls.cert_file
        else None,
        peer=peer,
        members=members,
        dial=peer_client_context(files) if has_peer_tls else None,
        client_guard=guard_of(config.client_tls, "client"),
        peer_guard=guard_of(files, "peer"),
        client_files=read_files(config.client_tls),
    )


@frozen
class ProxyContexts:
    """What a proxy needs."""

    listen: ssl.SSLContext | None
    guard: Guard
    """Of those who call."""
    members: ssl.SSLContext
    """For the members' client URLs: their names are verified."""
    peers: ssl.SSLContext
    """For the members' peer URLs."""


def load_proxy_contexts(config: Config) -> ProxyContexts:
    """Make the contexts of a proxy: without files of its own plane it uses those for peers.

    Raises:
        ConfigError: see ``load``.
    """
    client, peer = config.client_tls, config.peer_tls
    make_self_signed(client, config.listen_client)
    listen = server_context(client, plane="proxy") if client.cert_file else None
    if client.cert_file or client.trusted_ca_file:
        members = peer_client_context(client, CLIENT_FLAGS)
    else:
        members = peer_client_context(peer)
    members.check_hostname = True
    return ProxyContexts(
        listen=listen,
        guard=guard_of(client, "client"),
        members=members,
        peers=peer_client_context(peer),
    )


def make_self_signed(files: TlsFiles, listen: Iterable[Url]) -> None:
    """Make the certificate that a plane is to have of its own, unless it is there.

    Raises:
        ConfigError: it cannot be written.
    """
    if not files.is_self_signed:
        return
    # Only here: few members make their own certificates, and the library is large.
    from raftkv.server.trust.self_signed import ensure_self_signed  # noqa: PLC0415

    directory = Path(files.cert_file).parent
    try:
        ensure_self_signed(directory, (url.host for url in listen), files.self_signed_years)
    except OSError as error:
        raise ConfigError(f"cannot make a certificate in {directory}: {error.strerror}") from None


def server_context(files: TlsFiles, *, plane: str, also_trusts: str = "") -> ssl.SSLContext:
    """A context for listening. An authority is there to be asked: who has no certificate stays out.

    Raises:
        ConfigError: see ``load``.
    """
    names = PEER_FLAGS if plane == "peer" else CLIENT_FLAGS
    context = new_context(files, is_server=True, kind=_ListeningContext)
    load_pair(context, files.cert_file, files.key_file, names)
    # A resumed session is not verified again: it would outlive the CA that vouched for it. In TLS 1.2
    # some need no ticket, and cannot be switched off: see ``_TellingObject``.
    context.options |= ssl.OP_NO_TICKET
    context.num_tickets = 0
    if files.trusted_ca_file:
        trust(context, files.trusted_ca_file, names.authority)
        if also_trusts:
            trust(context, also_trusts, CLIENT_FLAGS.authority)
    if files.trusted_ca_file or files.client_cert_auth:
        context.verify_mode = ssl.CERT_REQUIRED
    if files.ciphers:
        context.set_ciphers(":".join(files.ciphers))
    if plane == "client":
        context.set_alpn_protocols(ALPN_CLIENT)
    return context


def _peer_context(config: Config, members: ssl.SSLContext) -> ssl.SSLContext:
    """The peer plane's first context: it turns to ``members`` for a caller who says to be one."""
    files, client = config.peer_tls, config.client_tls
    also = client.trusted_ca_file if client.trusted_ca_file != files.trusted_ca_file else ""
    context = server_context(files, plane="peer", also_trusts=also)

    def choose(tls: ssl.SSLObject, name: str | None, _: ssl.SSLContext) -> None:
        if name == PEER_SERVER_NAME:
            tls.context = members

    context.sni_callback = choose
    return context


def peer_client_context(files: TlsFiles, names: FlagNames = PEER_FLAGS) -> ssl.SSLContext:
    """A context for dialling other members: their certificate must be signed by the peer CA.

    Host names are not compared: a peer proves who it is by its certificate, and its address may
    change without locking anybody out.

    Raises:
        ConfigError: see ``load``.
    """
    context = new_context(files, is_server=False)
    context.check_hostname = False
    if files.dial_cert_file:
        load_pair(context, files.dial_cert_file, files.dial_key_file, DIAL_FLAGS)
    elif files.cert_file:
        load_pair(context, files.cert_file, files.key_file, names)
    if files.is_self_signed:
        context.verify_mode = ssl.CERT_NONE  # all are self-signed: there is no authority
    elif files.trusted_ca_file:
        trust(context, files.trusted_ca_file, names.authority)
    else:
        context.load_default_certs()
    return context


def guard_of(files: TlsFiles, plane: str) -> Guard:
    """What is asked of a certificate beyond a valid signature."""
    authorities = read_authorities(files.trusted_ca_file)
    if not files.crl_file and not files.root_ca_file:
        return Guard(files.allowed_common_names, files.allowed_hosts, authorities=authorities)
    # Only here: the library costs a process 10 MiB, and most have neither file.
    from raftkv.server.trust import revocation  # noqa: PLC0415

    prefix = "peer" if plane == "peer" else "client"
    check_readable(f"--{prefix}-crl-file", files.crl_file)
    check_readable("--root-cert-ca-file", files.root_ca_file)
    try:
        return Guard(
            files.allowed_common_names,
            files.allowed_hosts,
            revocation.load(files.crl_file, files.root_ca_file),
            authorities,
        )
    except ValueError as error:
        raise ConfigError(str(error)) from None
