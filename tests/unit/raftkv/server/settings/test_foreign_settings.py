"""Settings as etcd's users have them: what asks for nothing new starts the daemon, with a warning."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftkv.server.settings import flags
from raftkv.server.settings.config import Config, check, check_first_start, list_doubts
from raftkv.server.settings.flags import ConfigError


def settle(*arguments: str, **environment: str) -> tuple[Config, str]:
    """(configuration, warnings)."""
    raw = flags.read(arguments, environment)
    made = check(raw)
    return made, "\n".join(list_doubts(raw, made))


def settle_file(directory: Path, content: str | bytes) -> tuple[Config, str]:
    path = directory / "etcd.conf.yml"
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    return settle(f"--config-file={path}")


KUBERNETES = """
--advertise-client-urls=https://10.0.0.1:2379 --cert-file=server.crt --client-cert-auth=true
--data-dir=/var/lib/etcd --initial-advertise-peer-urls=https://10.0.0.1:2380
--initial-cluster=cp=https://10.0.0.1:2380 --key-file=server.key
--listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379
--listen-metrics-urls=http://127.0.0.1:2381 --listen-peer-urls=https://10.0.0.1:2380 --name=cp
--peer-cert-file=peer.crt --peer-client-cert-auth=true --peer-key-file=peer.key
--peer-trusted-ca-file=ca.crt --snapshot-count=10000 --trusted-ca-file=ca.crt
"""
"""What kubeadm writes into the manifest of its etcd, beside what newer ones changed."""


@pytest.mark.parametrize(
    "newer",
    [
        "--experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s",
        "--feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s",
    ],
)
def test_the_flags_of_kubernetes(newer: str) -> None:
    made, warnings = settle(*KUBERNETES.split(), *newer.split())
    assert made.progress_ms == 5000
    assert "changes nothing" in warnings


SAMPLE = """
name: 'default'
data-dir:
quota-backend-bytes: 0
cors:
discovery:
discovery-fallback: 'proxy'
initial-cluster:
strict-reconfig-check: false
enable-pprof: true
proxy: off
client-transport-security:
  cert-file:
  client-cert-auth: false
peer-transport-security:
  allowed-cn:
self-signed-cert-validity: 1
debug: true
log-outputs: [stderr]
auto-compaction-retention: "1"
cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384]
tls-min-version: 'TLS1.2'
tls-max-version: 'TLS1.3'
"""
"""Each kind of line that the sample files of etcd 3.4 to 3.7 have."""


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_a_file_like_etcds_sample_in_any_encoding(encoding: str, tmp_path: Path) -> None:
    made, warnings = settle_file(tmp_path, SAMPLE.replace("\n", "\r\n").encode(encoding))
    assert (made.name, made.log_level, made.proxy.mode) == ("default", "debug", "off")
    assert made.compaction_retention == 3_600_000
    assert made.client_tls.newest_tls == "TLS1.3"
    assert "discovery-fallback changes nothing: bootstrap is static" in warnings
    assert "enable-pprof changes nothing: there is no Go runtime" in warnings
    assert len(warnings.splitlines()) == 2


def test_allowed_names_of_a_file(tmp_path: Path) -> None:
    made, _ = settle_file(
        tmp_path,
        "client-transport-security: {allowed-cn: [a, b], trusted-ca-file: ca.crt}\n"
        "peer-transport-security: {allowed-hostname: 'x.example, y.example'}\n",
    )
    assert made.client_tls.allowed_common_names == ("a", "b")
    assert made.peer_tls.allowed_hosts == ("x.example", "y.example")


def test_another_code_page_is_refused_by_line(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"line 2 holds the byte 0xfc.*save the file as UTF-8"):
        settle_file(tmp_path, "name: m0\n# für\n".encode("cp1252"))


def test_numbers_as_programs_write_them(tmp_path: Path) -> None:
    made, _ = settle_file(
        tmp_path,
        "quota-backend-bytes: 8.589934592e+09\ngrpc-keepalive-timeout: 40000000000\n"
        "grpc-keepalive-interval: '30s'\nsnapshot-count: '1e4'\n",
    )
    assert made.quota_bytes == 8 << 30
    assert (made.client_policy.answer_s, made.client_policy.silent_s) == (40.0, 30.0)
    assert made.snapshot_count == 10_000
    for text in ("1e999999999", "NaN", "1.5", "ten"):
        with pytest.raises(ConfigError, match="is not a number"):
            settle(f"--snapshot-count={text}")
    with pytest.raises(ConfigError, match=r"20 without a unit means nanoseconds.*write 20s"):
        settle_file(tmp_path, "grpc-keepalive-timeout: 20")


def test_quotes_of_files_of_variables() -> None:
    made, _ = settle(
        ETCD_LISTEN_CLIENT_URLS='"http://127.0.0.1:2379"',
        ETCD_ADVERTISE_CLIENT_URLS="'http://127.0.0.1:2379' ",
        ETCD_ENABLE_V2='"true"',
        ETCD_CORS='"http://a","http://b"',
        ETCD_HEARTBEAT_INTERVAL='"50"\r',
        ETCD_NAME='"m0"',
    )
    assert [str(url) for url in made.listen_client] == ["http://127.0.0.1:2379"]
    assert made.enable_v2
    assert made.cors == {"http://a", "http://b"}
    assert made.heartbeat_ms == 50
    with pytest.raises(ConfigError, match=r"--name is '\"m0\"': take the quotes"):
        check_first_start(made)


@pytest.mark.parametrize("log", ["member/store", "member/store/wal", "member/wal/../store/wal"])
def test_a_log_is_not_made_where_a_new_store_would_replace_it(tmp_path: Path, log: str) -> None:
    made, _ = settle(ETCD_DATA_DIR=str(tmp_path), ETCD_WAL_DIR=str(tmp_path / log))
    with pytest.raises(ConfigError, match="a defragmentation replaces"):
        check_first_start(made)


def test_what_is_unknown_or_ignored_is_said(tmp_path: Path) -> None:
    _, warnings = settle(ETCD_DEBUG="true", ETCD_SERVICE_HOST="10.0.0.1", ETCD_UNSAFE_NO_FSYNC="1")
    assert "mean nothing here: ETCD_SERVICE_HOST" in warnings
    assert "ETCD_UNSAFE_NO_FSYNC changes nothing" in warnings
    (tmp_path / "c").write_text("name: m0")
    _, warnings = settle(f"--config-file={tmp_path}/c", "--name", "x")
    assert "--config-file counts alone: --name changes nothing" in warnings
    _, warnings = settle("--peer-cert-allowed-cn=a", "--log-format=xml", "--enable-pprof")
    assert "--peer-cert-allowed-cn has no effect" in warnings
    assert "log lines go to standard error" in warnings
    _, warnings = settle("--peer-auto-tls", "--peer-trusted-ca-file=ca.crt")
    assert "keeps members apart" in warnings


MISTAKES = {
    "--feature-gates=Magic=true": "unrecognized feature gate 'Magic'",
    "--feature-gates=InitialCorruptCheck": "InitialCorruptCheck: '' is neither true nor false",
    "--discovery-endpoints=http://x:1": "is refused: bootstrap is static",
    "--backend-batch-limit": "flag needs an argument",
    "--tls-min-version=TLS1.1": "give TLS1.2 or TLS1.3",
    "--peer-client-cert-file=c": "must be given together",
}


@pytest.mark.parametrize("argument", MISTAKES)
def test_what_contradicts_is_refused(argument: str) -> None:
    with pytest.raises(ConfigError) as caught:
        settle(argument)
    assert MISTAKES[argument] in str(caught.value)


@pytest.mark.parametrize(
    ("content", "text"),
    [
        ("name: m0\n\tproxy: off", "line 2"),
        ("name:\u00a0m0\nproxy:\u00a0off", "line 1 has a no-break space"),
        ("client-transport-security: x", "expected keys and values below it"),
        ("client-transport-security: {colour: red}", "colour is not served"),
    ],
)
def test_files_that_are_malformed(content: str, text: str, tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as caught:
        settle_file(tmp_path, content)
    assert text in str(caught.value)
    assert "\n" not in str(caught.value)
