"""Global flags and ``ETCDCTL_*`` variables, in both families of names."""

from __future__ import annotations

import argparse
import os
import sys
import time
import warnings
from collections.abc import Callable, Mapping
from typing import Any, Final

from etcdwire.data_classes import frozen
from etcdwire.release import FULL_VERSION
from etcdwire.texts.saved_text import strip_line
from kvclient import Client, ClientTLS, Unavailable
from kvclient.connections.endpoints import has_scheme, split_endpoints
from raftkv.api.versions import API_VERSION
from raftkv.server.settings.flag_values import is_duration
from raftkv.server.settings.flag_values import parse_duration_s as parse_go_duration_s
from raftkvctl.streams import would_block

VERSION: Final = f"raftkvctl version: {FULL_VERSION}\nAPI version: 3.7"


NOTICE_AFTER_S: Final = 0.7
"""Of retries: a member that was started by the line before needs less."""


def describe_version() -> str:
    """Return the versions. Linked as ``etcdctl``, it begins with the line that scripts read."""
    is_linked = os.path.basename(sys.argv[0]) == "etcdctl"  # noqa: PTH119 - pathlib loads slowly
    return f"etcdctl version: {API_VERSION}\n{VERSION}" if is_linked else VERSION


class PrintVersion(argparse.Action):
    """Of the flag ``--version``."""

    def __init__(self, **given: Any) -> None:
        super().__init__(nargs=0, **given)

    def __call__(self, parser: argparse.ArgumentParser, *_: object) -> None:
        """Print versions and end the process."""
        print(describe_version())
        parser.exit()


class InputError(Exception):
    """A line of a transaction that cannot be understood; exit code 3, as etcdctl's."""


class UsageError(Exception):
    """The command line is wrong; exit code 128 (v3) as etcdctl's bad arguments."""


@frozen
class Options:
    """Whom to talk to, and how to print."""

    endpoints: tuple[str, ...]
    """As they were typed: that is how etcdctl prints them. ``url_of`` has the scheme as well."""
    tls: ClientTLS
    timeout_s: float
    output: str
    use_hex: bool
    username: str = ""
    password: str = ""
    token: str = ""
    """Instead of a name and a password."""

    def url_of(self, endpoint: str) -> str:
        """Where an endpoint is: without a scheme it has TLS when there are certificates."""
        if has_scheme(endpoint):
            return endpoint
        return ("https://" if self.tls.ca_file or self.tls.cert_file else "http://") + endpoint


def add_global_flags(parser: argparse.ArgumentParser) -> None:
    """The flags that every command takes; unset ones stay away, so that variables can count."""
    add = parser.add_argument_group("global flags").add_argument
    none = argparse.SUPPRESS
    add(
        "--endpoints", "--endpoint", "--peers", "-C", default=none, metavar="URLS",
        help="comma-separated client URLs of the members",
    )  # fmt: skip
    add(
        "--cacert", "--ca-file", default=none, metavar="FILE",
        help="CA certificates for verifying the servers' certificates",
    )  # fmt: skip
    add("--cert", "--cert-file", default=none, metavar="FILE", help="client certificate")
    # Not ``key``: that is what most commands call their first argument.
    add(
        "--key",
        "--key-file",
        dest="tls_key",
        default=none,
        metavar="FILE",
        help="private key of the client certificate",
    )
    add(
        "--insecure-skip-tls-verify",
        action="store_true",
        default=none,
        help="do not verify the server's certificate",
    )
    add(
        "--command-timeout", "--timeout", "--total-timeout",
        default=none, metavar="5s", help="timeout for the command",
    )  # fmt: skip
    add(
        "--write-out", "-w", "--output", "-o",
        default=none, metavar="FORMAT",
        help="output format: simple, json, table, fields or protobuf (with the v2 API: simple, "
        "extended or json)",
    )  # fmt: skip
    add(
        "--user", "--username", "-u", default=none, metavar="NAME[:PASSWORD]",
        help="user to log in as; prompts for the password if it is omitted",
    )  # fmt: skip
    add(
        "--password",
        default=none,
        help="password of the user; with this flag, --user must contain only the user name",
    )
    add(
        "--auth-jwt-token", default=none, metavar="TOKEN",
        help="authenticate with this token; to hide the token from the process list, set "
        "ETCDCTL_AUTH_JWT_TOKEN instead",
    )  # fmt: skip
    add("--hex", action="store_true", default=none, help="print keys, values and IDs in hex")
    add(
        "--api", default=none, choices=("2", "3"),
        help="version of the etcd API to use (environment variable: ETCDCTL_API)",
    )  # fmt: skip
    _add_ineffective_flags(add)


def _add_ineffective_flags(add: Callable[..., object]) -> None:
    """Flags of etcdctl that scripts may give and that change nothing here: help does not list them."""
    none = argparse.SUPPRESS
    for flag in ("--debug", "--insecure-transport", "--insecure-discovery", "--no-sync"):
        add(flag, action="store_true", default=none, help=none)
    for flag in (
        "--dial-timeout",
        "--keepalive-time",
        "--keepalive-timeout",
        "--max-request-bytes",  # messages of any size are sent and received
        "--max-recv-bytes",
    ):
        add(flag, default=none, help=none)


def resolve(arguments: argparse.Namespace, environment: Mapping[str, str]) -> Options:
    """Flags first, then variables, then defaults.

    Raises:
        UsageError: a value is malformed.
    """

    def pick(flag: str, *variables: str, default: str = "") -> str:
        value = getattr(arguments, flag, None)
        if value is not None:
            return str(value)
        for variable in variables:
            if environment.get(variable):
                return environment[variable]
        return default

    tls = ClientTLS(
        pick("cacert", "ETCDCTL_CACERT", "ETCDCTL_CA_FILE"),
        pick("cert", "ETCDCTL_CERT", "ETCDCTL_CERT_FILE"),
        pick("tls_key", "ETCDCTL_KEY", "ETCDCTL_KEY_FILE"),
        insecure_skip_verify=pick(
            "insecure_skip_tls_verify", "ETCDCTL_INSECURE_SKIP_TLS_VERIFY"
        ).lower()
        == "true",
    )
    endpoints = pick(
        "endpoints", "ETCDCTL_ENDPOINTS", "ETCDCTL_ENDPOINT", default="127.0.0.1:2379"
    )
    token = pick("auth_jwt_token", "ETCDCTL_AUTH_JWT_TOKEN")
    username, password = "", ""
    if not token:
        username, password = read_credentials(
            pick("user", "ETCDCTL_USER"), pick("password", "ETCDCTL_PASSWORD")
        )
    return Options(
        read_endpoints(endpoints, "--endpoints"),
        tls,
        parse_duration_s(pick("command_timeout", "ETCDCTL_COMMAND_TIMEOUT", default="5s")),
        pick("write_out", "ETCDCTL_WRITE_OUT", default="simple"),
        pick("hex", "ETCDCTL_HEX").lower() == "true",
        username,
        password,
        token,
    )


def read_endpoints(text: str, flag: str) -> tuple[str, ...]:
    """A list of endpoints.

    Raises:
        UsageError: there is none.
    """
    found = split_endpoints(text)
    if not found:
        raise UsageError(f"{flag} is empty: write it like 10.0.0.1:2379,10.0.0.2:2379")
    return found


def read_credentials(user: str, password: str) -> tuple[str, str]:
    """Name and password of ``NAME[:PASSWORD]``; a missing password is asked for."""
    if not user:
        return "", ""
    if password:
        return user, password
    name, colon, given = user.partition(":")
    return name, given if colon else _ask_password()


def _ask_password() -> str:
    """At the terminal; where there is none a program may say it on standard input.

    Raises:
        UsageError: it is missing.
    """
    import getpass  # noqa: PLC0415 - for this question only

    with warnings.catch_warnings():
        warnings.simplefilter("error", getpass.GetPassWarning)
        try:
            return getpass.getpass("Password: ")
        except getpass.GetPassWarning:
            line = sys.stdin.readline()
        except EOFError:
            line = ""
    if not line:
        raise UsageError("a user needs a password: type it, or set ETCDCTL_USER to NAME:PASSWORD")
    return strip_line(line)


def connect(options: Options, endpoint: str | None = None) -> Client:
    """A client of the chosen endpoints, or of one."""
    return Client(
        [options.url_of(e) for e in (options.endpoints if endpoint is None else (endpoint,))],
        tls=options.tls,
        timeout_s=options.timeout_s,
        username=options.username,
        password=options.password,
        token=options.token,
        on_retry=_Notice(options.timeout_s).show,
    )


class _Notice:
    """Says why a command takes long: once, and only if a member is not just starting."""

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._began_s = 0.0
        self._is_shown = False

    def show(self, error: Unavailable) -> None:
        """Hear of a retry; print the reason of the first one after a moment."""
        now_s = time.monotonic()
        self._began_s = self._began_s or now_s
        if would_block(sys.stderr):  # this thread may have a lease to renew
            return
        if not self._is_shown and now_s - self._began_s >= NOTICE_AFTER_S:
            self._is_shown = True
            limit = f"Retrying for up to {self._timeout_s:g} s (--command-timeout)."
            print(f"{error}\n{limit}", file=sys.stderr, flush=True)


def parse_duration_s(text: str) -> float:
    """Seconds of ``5s``, ``500ms``, ``1m30s`` or a bare number.

    Raises:
        UsageError: anything else.
    """
    with_unit = f"{text}s" if text[-1:].isdigit() or text[-1:] == "." else text
    if not is_duration(with_unit):
        raise UsageError(f"invalid duration {text!r}: write it like 5s or 500ms")
    return parse_go_duration_s(with_unit, "")
