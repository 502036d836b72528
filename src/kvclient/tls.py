"""TLS of clients: trusted authorities, the client's certificate, errors of handshakes."""

from __future__ import annotations

import os
import ssl
from pathlib import Path
from typing import Final

from etcdwire.data_classes import immutable
from kvclient.errors import KvClientError

SETTINGS: Final = {
    "ca": "ClientTLS(ca_file=...)",
    "cert": "ClientTLS(cert_file=..., key_file=...)",
}
"""What messages call the settings that a user can change. A program with flags puts theirs here."""


@immutable
class ClientTLS:
    """Files for TLS: whom to trust, and who we are."""

    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    insecure_skip_verify: bool = False
    server_name: str = ""

    def context(self) -> ssl.SSLContext:
        """The context for dialling.

        Whatever ``ca_file`` holds is trusted as it is: an authority below the root, or the server's
        own certificate.

        Raises:
            KvClientError: a file is missing or damaged; names it.
        """
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        for path in (self.ca_file, self.cert_file, self.key_file):
            if path and not os.access(path, os.R_OK):
                raise KvClientError(f"cannot read {path}: no such file, or no permission")
        self._trust(context)
        if self.cert_file:
            self._load_pair(context)
        context.set_alpn_protocols(["h2"])
        return context

    def _trust(self, context: ssl.SSLContext) -> None:
        if self.insecure_skip_verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        elif self.ca_file:
            try:
                context.load_verify_locations(self.ca_file)
            except OSError as error:
                raise KvClientError(
                    f"cannot use {self.ca_file}: no certificates in PEM form, or a damaged one "
                    f"({_reason(error)})"
                ) from None
        else:
            context.load_default_certs()

    def _load_pair(self, context: ssl.SSLContext) -> None:
        key_file = self.key_file or self.cert_file

        def refuse() -> str:
            """OpenSSL would ask on the terminal, which a program may not have."""
            raise KvClientError(
                f"the key in {key_file} has a pass phrase: write it without one "
                f"(openssl pkey -in {key_file} -out NEW-FILE)"
            )

        try:
            context.load_cert_chain(self.cert_file, self.key_file or None, refuse)
        except OSError as error:
            reason = _reason(error)
            problem = f"are both in PEM form, and do they belong together? ({reason})"
            if reason == "EE_KEY_TOO_SMALL":
                problem = "the key is too short to be safe: make one of 2048 bits or more"
            raise KvClientError(
                f"cannot use {self.cert_file} with the key in {key_file}: {problem}"
            ) from None


class CurrentContext:
    """One client's context: made again when its files were replaced, as certificates are.

    Making it costs more than a call, looking at the files less than a connection.
    """

    def __init__(self, tls: ClientTLS) -> None:
        self._tls = tls
        self._made: tuple[ssl.SSLContext, object] | None = None

    def __call__(self) -> ssl.SSLContext:
        """For one more connection.

        Raises:
            KvClientError: a file is missing or damaged, and there was never a good one.
        """
        state = [
            _state_of(path)
            for path in (self._tls.ca_file, self._tls.cert_file, self._tls.key_file)
        ]
        if self._made is None or self._made[1] != state:
            try:
                self._made = self._tls.context(), state
            except KvClientError:
                if self._made is None:
                    raise  # else they are being replaced right now: the old ones may still do
        return self._made[0]


def _state_of(path: str) -> object:
    try:
        found = Path(path).stat() if path else None
    except OSError:
        found = None
    return found and (found.st_ino, found.st_mtime_ns, found.st_size)


def _reason(error: OSError) -> str:
    return str((isinstance(error, ssl.SSLError) and error.reason) or error)


def choose_tls(tls: object) -> ClientTLS:
    """What a client was given, or no files.

    Raises:
        TypeError: it was given something else.
    """
    if not tls:
        return ClientTLS()
    if not isinstance(tls, ClientTLS):
        raise TypeError(f'`tls` takes ClientTLS(ca_file="ca.pem"), not {tls!r}')
    return tls


def describe_tls_problem(error: ssl.SSLError) -> str:
    """One line that says what is wrong and what to do."""
    text = str(error)
    if isinstance(error, ssl.SSLCertVerificationError):
        return (
            f"the server's certificate is not trusted: {error.verify_message}: "
            f"is {SETTINGS['ca']} its authority, and the address one of its names?"
        )
    if "CERTIFICATE_REQUIRED" in text or "certificate required" in text:
        return f"the server demands a client certificate: give {SETTINGS['cert']}"
    if "CERTIFICATE_EXPIRED" in text:
        return "the server says that our client certificate has expired, or is not valid yet"
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return (
            "the server closed the connection during TLS: does it speak TLS here? Else use http://"
        )
    if "WRONG_VERSION_NUMBER" in text:
        return "the server does not speak TLS here: use http://"
    if "BAD_CERTIFICATE" in text or "UNKNOWN_CA" in text or "unknown ca" in text:
        return "the server does not accept our client certificate"
    return f"TLS: {error.reason or text}"


def is_permanent_tls_problem(error: ssl.SSLError) -> bool:
    """Whether a retry is useless until a file or an address is changed."""
    text = str(error)
    return isinstance(error, ssl.SSLCertVerificationError) or any(
        sign in text.upper().replace(" ", "_")
        for sign in (
            "WRONG_VERSION_NUMBER",
            "CERTIFICATE_REQUIRED",
            "BAD_CERTIFICATE",
            "UNKNOWN_CA",
        )
    )


is_lasting_tls_problem = is_permanent_tls_problem
"""The former name."""
