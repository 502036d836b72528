"""The command line of ``raftkvd grpc-proxy start``: etcd's flags, and why some are refused."""

from __future__ import annotations

import argparse
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from etcdwire.data_classes import frozen
from raftkv.proxy.keepalive import KeepalivePolicy
from raftkv.server.proxies.command_line import put_command_first
from raftkv.server.settings.client_policy import ClientPolicy
from raftkv.server.settings.config import TlsFiles, Url, ciphers_of, parse_url
from raftkv.server.settings.flag_values import ConfigError, parse_duration_s, parse_switch
from raftkv.server.settings.unserved import is_off

REFUSED: Final = {
    "resolver-prefix": "proxies do not register: MemberList answers --advertise-client-url",
    "resolver-ttl": "proxies do not register: MemberList answers --advertise-client-url",
    "discovery-srv": "list the members in --endpoints",
    "discovery-srv-name": "list the members in --endpoints",
    "experimental-leasing-prefix": "nothing is kept here, so nothing can be stale",
}
WITHOUT_EFFECT: Final = {
    "enable-pprof": "there is no Go runtime to profile",
    "experimental-enable-grpc-logging": "use --debug",
    "experimental-serializable-ordering": "each client stays with one member while that answers",
}
_VERSIONS: Final = ("TLS1.2", "TLS1.3", "")


@frozen
class ProxyOptions:
    """All settings of the proxy."""

    listen: Url
    listen_metrics: Url | None
    """Where health and metrics are served besides."""
    sync_s: float
    """How often the member list replaces the endpoints; 0 for never."""
    endpoints: tuple[str, ...]
    advertised: str
    namespace: bytes
    clients_tls: TlsFiles
    """What clients see."""
    members_tls: TlsFiles
    """What members see, and who vouches for them."""
    verifies_members: bool
    policy: ClientPolicy
    keepalive: KeepalivePolicy
    log_level: str
    warnings: tuple[str, ...]
    """Flags that were taken and change nothing."""


def read_options(arguments: Sequence[str]) -> ProxyOptions:
    """Read the command line; ends the process for ``--help`` and for words that are no flags.

    Raises:
        ConfigError: names the flag and the remedy.
    """
    options = _parser().parse_args(put_command_first(arguments))
    given = {name for name, value in vars(options).items() if not is_off(value)}
    for name, reason in REFUSED.items():
        if name in given:
            raise ConfigError(f"flag --{name} is refused: {reason}")
    has_tls = bool(options.cacert or options.cert or options.insecure_skip_tls_verify)
    scheme = "https" if has_tls else "http"
    texts = [text.strip() for text in options.endpoints.split(",") if text.strip()]
    endpoints = tuple(text if "://" in text else f"{scheme}://{text}" for text in texts)
    for endpoint in endpoints:
        parse_url(endpoint, "--endpoints")
    if not endpoints:
        raise ConfigError("--endpoints is empty")
    if options.max_concurrent_streams < 1:
        raise ConfigError("--max-concurrent-streams must be at least 1")
    is_self_signed = options.auto_tls and not options.cert_file
    made = Path(options.data_dir) / "fixtures" / "client"
    clients_tls = TlsFiles(
        str(made / "cert.pem") if is_self_signed else options.cert_file,
        str(made / "key.pem") if is_self_signed else options.key_file,
        options.trusted_ca_file,
        client_cert_auth=bool(options.trusted_ca_file),
        crl_file=options.client_crl_file,
        is_self_signed=is_self_signed,
        ciphers=ciphers_of(options.listen_cipher_suites, "--listen-cipher-suites"),
        self_signed_years=max(options.self_signed_cert_validity, 1),
        oldest_tls=options.tls_min_version,
        newest_tls=options.tls_max_version,
    )
    if bool(clients_tls.cert_file) != bool(clients_tls.key_file):
        raise ConfigError("--cert-file and --key-file must be given together")
    listen_scheme = "https" if clients_tls.cert_file else "http"
    return ProxyOptions(
        parse_url(f"{listen_scheme}://{options.listen_addr}", "--listen-addr"),
        _read_metrics_address(options.metrics_addr, has_certificate=bool(clients_tls.cert_file)),
        parse_duration_s(options.endpoints_auto_sync_interval, "--endpoints-auto-sync-interval"),
        endpoints,
        options.advertise_client_url,
        options.namespace.encode(),
        clients_tls,
        TlsFiles(options.cert, options.key, options.cacert),
        not options.insecure_skip_tls_verify,
        *_read_policies(options),
        "debug" if options.debug else "info",
        tuple(
            f"flag --{name} changes nothing: {reason}"
            for name, reason in WITHOUT_EFFECT.items()
            if name in given
        ),
    )


def _read_policies(options: argparse.Namespace) -> tuple[ClientPolicy, KeepalivePolicy]:
    def seconds(name: str) -> float:
        return parse_duration_s(getattr(options, name.replace("-", "_")), f"--{name}")

    clients = ClientPolicy(
        streams_max=options.max_concurrent_streams,
        silent_s=seconds("grpc-keepalive-interval"),
        answer_s=seconds("grpc-keepalive-timeout"),
    )
    return clients, KeepalivePolicy(
        seconds("dial-keepalive-time"),
        seconds("dial-keepalive-timeout"),
        options.permit_without_stream,
    )


def _read_metrics_address(text: str, *, has_certificate: bool) -> Url | None:
    if not text:
        return None
    url = parse_url(text if "://" in text else f"http://{text}", "--metrics-addr")
    if url.is_tls and not has_certificate:
        raise ConfigError(f"--metrics-addr {text} needs --cert-file and --key-file, or --auto-tls")
    return url


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="raftkvd grpc-proxy", description="a gRPC proxy", allow_abbrev=False
    )
    commands = parser.add_subparsers(dest="command", required=True)
    start = commands.add_parser(
        "start", help="start a proxy that forwards gRPC calls to the members", allow_abbrev=False
    )
    add = start.add_argument
    add("--listen-addr", default="127.0.0.1:23790", help="address to listen on")
    add("--endpoints", default="127.0.0.1:2379", help="comma-separated member addresses or URLs")
    add(
        "--advertise-client-url", default="127.0.0.1:23790",
        help="client URL that the proxy reports in MemberList responses",
    )  # fmt: skip
    add("--namespace", default="", help="prefix that the proxy transparently adds to all keys")
    add("--cacert", default="", help="CA certificates to verify members")
    add("--cert", default="", help="client certificate to present to members")
    add("--key", default="", help="private key for --cert")
    _add_switch(add, "insecure-skip-tls-verify", "do not verify members' certificates")
    add("--cert-file", default="", help="server certificate to present to clients")
    add("--key-file", default="", help="private key for --cert-file")
    add("--trusted-ca-file", default="", help="CA certificates to verify clients")
    add("--client-crl-file", default="", help="revocation list for client certificates")
    add("--listen-cipher-suites", default="", help="allowed TLS 1.2 cipher suites, as named in Go")
    add(
        "--max-concurrent-streams", type=int, default=8192,
        help="maximum concurrent calls per client connection",
    )  # fmt: skip
    add("--metrics-addr", default="", help="additional URL for /health and /metrics")
    add(
        "--endpoints-auto-sync-interval", default="0s",
        help="how often to update the endpoints from the member list; 0s disables updates",
    )  # fmt: skip
    add("--tls-min-version", default="", choices=_VERSIONS, help="minimum TLS version for clients")
    add("--tls-max-version", default="", choices=_VERSIONS, help="maximum TLS version for clients")
    add("--grpc-keepalive-interval", default="2h", help="ping clients after this much idle time")
    add("--grpc-keepalive-timeout", default="20s", help="how long to wait for a reply to a ping")
    add("--dial-keepalive-time", default="5s", help="ping a member after this silence; 0s: never")
    add("--dial-keepalive-timeout", default="3s", help="how long a member has to answer a ping")
    _add_switch(add, "permit-without-stream", "ping members even while no call is open")
    add("--grpc-keepalive-min-time", help="ignored; clients may ping at any rate")
    _add_switch(add, "auto-tls", "generate a self-signed server certificate")
    add(
        "--self-signed-cert-validity", type=int, default=1,
        help="validity period of the self-signed certificate, in years",
    )  # fmt: skip
    add("--data-dir", default="default.proxy", help="directory for the self-signed certificate")
    for name in ("--max-send-bytes", "--max-recv-bytes"):
        add(name, help="ignored; members enforce their own limits")
    _add_switch(add, "insecure-discovery", "ignored; accepted for compatibility")
    _add_switch(add, "debug", "enable debug logging")
    for name in (*REFUSED, *WITHOUT_EFFECT):
        add(f"--{name}", dest=name, nargs="?", const="true", help=argparse.SUPPRESS)
    return parser


def _add_switch(add: Callable[..., object], name: str, help_text: str) -> None:
    """``--name`` and, as in Go, ``--name=true``."""

    def read(text: str) -> bool:
        return parse_switch(text, f"--{name}")

    add(f"--{name}", nargs="?", type=read, const=True, default=False, help=help_text)
