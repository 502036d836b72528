"""Command lines of etcd's gRPC proxy, old and new."""

from __future__ import annotations

import pytest

from raftkv.proxy.keepalive import KeepalivePolicy
from raftkv.server.proxies.grpc_options import read_options
from raftkv.server.settings.flag_values import ConfigError


def test_switches_as_go_takes_them() -> None:
    options = read_options(
        ["start", "--auto-tls=true", "--debug", "--enable-pprof=false", "--resolver-ttl=0"]
    )
    assert options.clients_tls.is_self_signed
    assert options.log_level == "debug"
    assert not options.warnings
    with pytest.raises(ConfigError, match="--debug: 'maybe' is neither true nor false"):
        read_options(["start", "--debug=maybe"])


def test_flags_of_newer_etcd() -> None:
    options = read_options([
        "start", "--enable-pprof", "--permit-without-stream=true", "--dial-keepalive-time", "9s",
        "--grpc-keepalive-interval=30s", "--tls-min-version=TLS1.3",
    ])  # fmt: skip
    assert options.policy.silent_s == 30.0
    assert options.clients_tls.oldest_tls == "TLS1.3"
    assert options.keepalive == KeepalivePolicy(9.0, 3.0, pings_without_calls=True)
    assert len(options.warnings) == 1
    assert "flag --enable-pprof changes nothing: there is no Go runtime" in options.warnings[0]


def test_what_needs_more_than_a_proxy_has_is_refused() -> None:
    with pytest.raises(ConfigError, match="--discovery-srv is refused: list the members"):
        read_options(["start", "--discovery-srv", "example.com"])
