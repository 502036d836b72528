"""The daemon's configuration: typed, checked as a whole, before anything is touched."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from etcdwire.data_classes import frozen
from raftkv.auth.passwords import COST_MAX, COST_MIN
from raftkv.host_names import are_same_urls
from raftkv.member_ids import founding_member_id
from raftkv.replica.members.membership import TEXT_BYTES_MAX
from raftkv.replication.settings import FollowSettings
from raftkv.server.settings.audit_settings import AuditSettings, read_audit_settings
from raftkv.server.settings.auth_token import read_auth_token
from raftkv.server.settings.client_policy import ClientPolicy, read_client_policy
from raftkv.server.settings.flag_values import ConfigError, parse_duration_s, unquote
from raftkv.server.settings.flags import RawConfig
from raftkv.server.settings.following import read_following
from raftkv.server.settings.log_place import describe_misplaced_log
from raftkv.server.settings.log_settings import LogSettings, read_log_settings
from raftkv.server.settings.workers_count import count_cores, read_workers_count
from raftkv.store.upkeep.auto_compaction import Mode
from raftkv.values import Member

if TYPE_CHECKING:
    from raftkv.auth.jwt import JwtTokens  # loads cryptography: only where it is used

QUOTA_BYTES_DEFAULT: Final = 2 << 30
NO_QUOTA_BYTES: Final = 1 << 62
SNAPSHOT_RATE_MIN: Final = 64 << 10
_FOLLOWS_NONE: Final = FollowSettings()
LEVELS: Final = ("debug", "info", "warn", "error", "panic", "fatal")


@frozen
class Url:
    """One listening or advertised URL."""

    scheme: str
    host: str
    """An IPv6 address may name an interface: ``fe80::1%eth0``."""
    port: int
    socket_path: str = ""
    """The file of a Unix socket; the port means nothing then."""

    @property
    def is_tls(self) -> bool:
        """Whether it speaks TLS."""
        return self.scheme in ("https", "unixs")

    def __str__(self) -> str:
        if self.socket_path:
            return f"{self.scheme}://{self.socket_path}"
        host = f"[{self.host.replace('%', '%25')}]" if ":" in self.host else self.host
        return f"{self.scheme}://{host}:{self.port}"


@frozen
class TlsFiles:
    """Certificate files of one plane; empty paths mean absent."""

    cert_file: str = ""
    key_file: str = ""
    trusted_ca_file: str = ""
    client_cert_auth: bool = False
    crl_file: str = ""
    root_ca_file: str = ""
    """The one authority whose certificates may carry the name ``root``."""
    allowed_common_names: tuple[str, ...] = ()
    allowed_hosts: tuple[str, ...] = ()
    is_self_signed: bool = False
    """The member uses a self-signed certificate; the other side is not verified."""
    ciphers: tuple[str, ...] = ()
    """OpenSSL's names; TLS 1.3 chooses by itself, as in etcd."""
    dial_cert_file: str = ""
    """Shown to those who are called, where it is another than the server's."""
    dial_key_file: str = ""
    self_signed_years: int = 1
    oldest_tls: str = ""
    """``TLS1.2`` or ``TLS1.3``; empty for what OpenSSL has."""
    newest_tls: str = ""

    @property
    def paths(self) -> tuple[str, ...]:
        """The files that there are."""
        files = (
            self.cert_file, self.key_file, self.trusted_ca_file, self.crl_file, self.root_ca_file,
            self.dial_cert_file, self.dial_key_file,
        )  # fmt: skip
        return tuple(filter(None, files))


@frozen
class ProxySettings:
    """How ``--proxy`` works; seconds, 0 means no limit."""

    mode: str
    failure_wait_s: float
    refresh_s: float
    dial_s: float
    write_s: float
    read_s: float


@frozen
class Config:
    """All settings of the daemon."""

    name: str
    data_dir: Path
    wal_dir: Path
    listen_client: tuple[Url, ...]
    listen_peer: tuple[Url, ...]
    listen_metrics: tuple[Url, ...]
    advertise_client: tuple[str, ...]
    advertise_peer: tuple[str, ...]
    initial_cluster_text: str
    """Read when a member is new: once there is data, it may hold anything."""
    is_new_cluster: bool
    cluster_token: str
    client_tls: TlsFiles
    peer_tls: TlsFiles
    heartbeat_ms: int
    election_ms: int
    snapshot_count: int
    snapshot_bytes_per_s: int
    """0: as fast as clients allow; see ``server.pace.Pace``."""
    quota_bytes: int
    max_txn_ops: int
    max_request_bytes: int
    enable_v2: bool
    enable_gateway: bool
    strict_reconfig: bool
    peer_urls_file: str
    new_voters_wait: bool
    newcomer_timeout_s: int
    force_new_cluster: bool
    proxy: ProxySettings
    client_policy: ClientPolicy
    workers_count: int
    """Processes that carry client connections; 0: this one does."""
    cors: frozenset[str]
    host_whitelist: frozenset[str]
    log_level: str
    log: LogSettings
    bcrypt_cost: int
    times_calls: bool
    """Whether metrics include the duration of calls."""
    slow_turn_s: float
    """A turn of the loop that takes longer is logged."""
    progress_ms: int
    scrub_ms: int
    """Between two scrubs; 0 for none."""
    early_compaction: bool
    compaction_mode: Mode
    compaction_retention: int
    """Milliseconds or revisions; 0 for never."""
    audit: AuditSettings | None
    """None for no audit log."""
    auth_token_ttl_s: int
    jwt: JwtTokens | None
    """None for simple tokens."""
    follow: FollowSettings = _FOLLOWS_NONE

    @property
    def election_ticks(self) -> int:
        """Heartbeats without a leader before an election."""
        return max(self.election_ms // self.heartbeat_ms, 2)

    @property
    def lease_ttl_min_s(self) -> int:
        """The shortest lease: one and a half election timeouts, as in etcd."""
        shortest_ms = 3 * self.election_ticks // 2 * self.heartbeat_ms
        return -(-shortest_ms // 1000)

    @property
    def initial_cluster(self) -> dict[str, tuple[str, ...]]:
        """Peer URLs by the names of ``--initial-cluster``; this member alone when it is not given.

        Raises:
            ConfigError: it is not of that form.
        """
        alone = ",".join(f"{self.name}={url}" for url in self.advertise_peer)
        return _parse_cluster(self.initial_cluster_text or alone)

    def named_peers(self) -> frozenset[str]:
        """The peer URLs that ``--initial-cluster`` names, as far as it can be read."""
        named = (item.partition("=")[2].strip() for item in self.initial_cluster_text.split(","))
        return frozenset(url for url in named if url)

    def founding_members(self) -> list[Member]:
        """The members that ``--initial-cluster`` names, with the ids that etcd would give."""
        return [
            Member(founding_member_id(urls, self.cluster_token), name, tuple(sorted(urls)))
            for name, urls in sorted(self.initial_cluster.items())
        ]


def check(raw: RawConfig) -> Config:
    """Turn flags into a configuration that makes sense as a whole.

    Raises:
        ConfigError: names the flag and the remedy.
    """
    name = _storable_text(raw, "name")
    peer = _tls_files(raw, "peer-")
    client = _tls_files(raw, "")
    advertise_peer = _url_list(raw, "initial-advertise-peer-urls")
    heartbeat_ms, election_ms = _timing(raw)
    level = _log_level(raw)
    listen_client = _listen(raw, "listen-client-urls", client)
    if raw.text("proxy") == "off":
        _check_advertised(raw)
    data_dir = Path(raw.text("data-dir") or f"{name}.etcd")
    mode, retention = _auto_compaction(raw)
    return Config(
        name=name,
        data_dir=data_dir,
        wal_dir=Path(raw.text("wal-dir") or data_dir / "member" / "wal"),
        listen_client=listen_client + _listen(raw, "listen-client-http-urls", client),
        listen_peer=_listen(raw, "listen-peer-urls", peer),
        listen_metrics=_listen(raw, "listen-metrics-urls", client),
        advertise_client=_url_list(raw, "advertise-client-urls"),
        advertise_peer=advertise_peer,
        initial_cluster_text=raw.text("initial-cluster"),
        is_new_cluster=_choice(raw, "initial-cluster-state", "new", "existing") == "new",
        cluster_token=raw.text("initial-cluster-token"),
        client_tls=client,
        peer_tls=peer,
        heartbeat_ms=heartbeat_ms,
        election_ms=election_ms,
        snapshot_count=max(raw.number("snapshot-count"), 1000),
        snapshot_bytes_per_s=_snapshot_rate(raw),
        quota_bytes=_quota_bytes(raw),
        max_txn_ops=raw.number("max-txn-ops"),
        max_request_bytes=raw.number("max-request-bytes"),
        enable_v2=raw.switch("enable-v2"),
        enable_gateway=raw.switch("enable-grpc-gateway"),
        strict_reconfig=raw.switch("strict-reconfig-check"),
        peer_urls_file=raw.text("peer-urls-file"),
        new_voters_wait=raw.switch("new-voters-wait"),
        newcomer_timeout_s=max(int(_duration_s(raw, "new-voter-timeout")), 1),
        force_new_cluster=raw.switch("force-new-cluster"),
        proxy=_proxy_settings(raw),
        client_policy=read_client_policy(raw),
        workers_count=read_workers_count(raw.text("workers"), count_cores()),
        cors=_cors(raw),
        host_whitelist=_words(raw, "host-whitelist"),
        log_level=level,
        log=read_log_settings(raw),
        bcrypt_cost=_bcrypt_cost(raw),
        times_calls=_choice(raw, "metrics", "basic", "extensive") == "extensive",
        slow_turn_s=_duration_s(raw, "experimental-warning-apply-duration"),
        progress_ms=max(_duration_ms(raw, "experimental-watch-progress-notify-interval"), 100),
        scrub_ms=_duration_ms(raw, "experimental-corrupt-check-time"),
        early_compaction=raw.switch("early-compaction"),
        compaction_mode=mode,
        compaction_retention=retention,
        audit=read_audit_settings(raw),
        auth_token_ttl_s=max(raw.number("auth-token-ttl"), 1),
        jwt=read_auth_token(raw.text("auth-token")),
        follow=read_following(raw),
    )


def _storable_text(raw: RawConfig, flag: str) -> str:
    """A name or URLs that the table of members can hold."""
    text = raw.text(flag)
    try:
        size = len(text.encode())
    except UnicodeEncodeError:
        raise ConfigError(f"--{flag} {text!a} is not UTF-8") from None
    if size > TEXT_BYTES_MAX:
        raise ConfigError(f"--{flag} has {size} bytes: {TEXT_BYTES_MAX} at most can be stored")
    return text


def _choice(raw: RawConfig, name: str, *allowed: str) -> str:
    text = raw.text(name)
    if text not in allowed:
        named = [word for word in allowed if word]
        words = f"{', '.join(named[:-1])} or {named[-1]}"
        raise ConfigError(f"--{name} is {text!r}: give {words}")
    return text


def _names(raw: RawConfig, name: str) -> tuple[str, ...]:
    return tuple(word.strip() for word in raw.text(name).split(",") if word.strip())


def _words(raw: RawConfig, name: str) -> frozenset[str]:
    return frozenset(_names(raw, name))


def _cors(raw: RawConfig) -> frozenset[str]:
    origins = _words(raw, "cors")
    for origin in origins:
        parts = urlsplit(origin)
        if origin != "*" and (parts.scheme not in ("http", "https") or not parts.hostname):
            raise ConfigError(f"--cors: {origin!r} is no origin: give http(s)://HOST, or *")
    return origins


def _proxy_settings(raw: RawConfig) -> ProxySettings:

    def seconds(name: str) -> float:
        if raw.number(name) < 0:
            raise ConfigError(f"--{name} {raw.number(name)} must not be negative")
        return raw.number(name) / 1000

    return ProxySettings(
        _choice(raw, "proxy", "off", "on", "readonly"),
        seconds("proxy-failure-wait"),
        seconds("proxy-refresh-interval"),
        seconds("proxy-dial-timeout"),
        seconds("proxy-write-timeout"),
        seconds("proxy-read-timeout"),
    )


def _timing(raw: RawConfig) -> tuple[int, int]:
    heartbeat_ms, election_ms = raw.number("heartbeat-interval"), raw.number("election-timeout")
    if heartbeat_ms <= 0 or election_ms < 5 * heartbeat_ms:
        raise ConfigError(
            f"--election-timeout {election_ms} must be at least 5 times "
            f"--heartbeat-interval {heartbeat_ms}",
        )
    if election_ms > 50000:
        raise ConfigError(f"--election-timeout {election_ms} is above the maximum of 50000 ms")
    return heartbeat_ms, election_ms


def _log_level(raw: RawConfig) -> str:
    level = raw.text("log-level")
    if level not in LEVELS:
        raise ConfigError(f"--log-level is {level!r}: give one of {', '.join(LEVELS)}")
    return level


def _quota_bytes(raw: RawConfig) -> int:
    given = raw.number("quota-backend-bytes")
    return NO_QUOTA_BYTES if given < 0 else given or QUOTA_BYTES_DEFAULT


def _snapshot_rate(raw: RawConfig) -> int:
    given = raw.number("snapshot-rate")
    return max(given, SNAPSHOT_RATE_MIN) if given else 0


def _auto_compaction(raw: RawConfig) -> tuple[Mode, int]:
    mode = Mode(_choice(raw, "auto-compaction-mode", "periodic", "revision"))
    retention = raw.text("auto-compaction-retention")
    where = "--auto-compaction-retention"
    if retention.isascii() and retention.isdigit():
        number = int(retention)
        return mode, number if mode is Mode.REVISION else number * 3_600_000
    if mode is Mode.REVISION:
        raise ConfigError(f"{where} {retention!r} is no number of revisions")
    return mode, int(parse_duration_s(retention, where) * 1000)


def _duration_s(raw: RawConfig, name: str) -> float:
    return parse_duration_s(raw.text(name), f"--{name}")


def _duration_ms(raw: RawConfig, name: str) -> int:
    return int(_duration_s(raw, name) * 1000)


def _bcrypt_cost(raw: RawConfig) -> int:
    cost = raw.number("bcrypt-cost")
    if not COST_MIN <= cost <= COST_MAX:
        raise ConfigError(f"--bcrypt-cost {cost} is not between {COST_MIN} and {COST_MAX}")
    return cost


def list_doubts(raw: RawConfig, config: Config) -> list[str]:
    """What was asked for and cannot be had as it stands; a line each."""
    doubts = list(raw.warnings)
    for files, prefix in ((config.client_tls, ""), (config.peer_tls, "peer-")):
        if files.trusted_ca_file:
            continue
        for flag, value in (
            ("cert-allowed-hostname", files.allowed_hosts),
            ("cert-allowed-cn", files.allowed_common_names),
            ("crl-file", files.crl_file),
        ):
            if value:
                doubts.append(
                    f"--{prefix or 'client-'}{flag} has no effect: certificates are asked for "
                    f"with --{prefix}trusted-ca-file only"
                )
    if config.peer_tls.is_self_signed and config.peer_tls.trusted_ca_file:
        doubts.append(
            "--peer-auto-tls with --peer-trusted-ca-file keeps members apart: no authority vouches "
            "for what they make themselves"
        )
    doubts += config.log.problems
    return doubts


def check_first_start(config: Config) -> None:
    """Check what only a first start needs: names, and a cluster in which this member stands.

    Raises:
        ConfigError: names the flag and the remedy.
    """
    _check_names(config)
    check_log_place(config)
    cluster = config.initial_cluster
    if config.is_new_cluster:
        _check_founding(config, cluster)


def check_log_place(config: Config) -> None:
    """Check a ``--wal-dir`` that the member has not used yet.

    Raises:
        ConfigError: the log would be lost there.
    """
    if problem := describe_misplaced_log(config.data_dir, config.wal_dir):
        raise ConfigError(f"--wal-dir {problem}: choose another directory")


def _check_names(config: Config) -> None:
    """Look for quotes that a file of variables, or a shell, left around names.

    Existing data with such a name stays usable: a restart accepts it.
    """
    for flag, value in (
        ("name", config.name),
        ("data-dir", str(config.data_dir)),
        ("wal-dir", str(config.wal_dir)),
        ("initial-cluster-token", config.cluster_token),
    ):
        if value != unquote(value):
            raise ConfigError(f"--{flag} is {value!r}: take the quotes and spaces around it away")


def _check_founding(config: Config, cluster: dict[str, tuple[str, ...]]) -> None:
    """This member stands in the cluster that it founds, with the address that it advertises."""
    mine = cluster.get(config.name)
    if mine is None:
        known = ",".join(sorted(cluster))
        raise ConfigError(
            f'couldn\'t find local name "{config.name}" in the initial cluster configuration: '
            f"--initial-cluster names {known}",
        )
    if not are_same_urls(mine, config.advertise_peer):
        raise ConfigError(
            f"--initial-cluster has {config.name}={','.join(mine)} but missing from "
            f"--initial-advertise-peer-urls={','.join(config.advertise_peer)}: make them equal, "
            "or use names that resolve to the same address",
        )


def _parse_cluster(text: str) -> dict[str, tuple[str, ...]]:
    cluster: dict[str, list[str]] = {}
    owners: dict[str, str] = {}
    for item in text.split(","):
        if not item.strip():
            continue
        name, equals, url = item.strip().partition("=")
        if not equals or not name or not url:
            raise ConfigError(f"--initial-cluster: {item!r} is not NAME=URL")
        parse_url(url, "--initial-cluster")
        owner = owners.setdefault(url, name)
        if owner != name or url in cluster.get(name, []):
            raise ConfigError(f"--initial-cluster has duplicate URL {url} ({owner} and {name})")
        cluster.setdefault(name, []).append(url)
    if not cluster:
        raise ConfigError("--initial-cluster is empty: give NAME=PEER-URL")
    return {name: tuple(urls) for name, urls in cluster.items()}


def parse_url(text: str, where: str) -> Url:
    """Parse ``scheme://host:port``.

    Raises:
        ConfigError: names ``where`` and what is wrong.
    """
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError as error:
        raise ConfigError(f"{where}: {text!r}: {error}") from None
    if parts.scheme not in ("http", "https"):
        raise ConfigError(f"{where}: {text!r}: URL scheme must be http or https")
    if not parts.hostname or port is None:
        raise ConfigError(f'{where}: {text!r}: URL address does not have the form "host:port"')
    if parts.path not in ("", "/"):
        raise ConfigError(f"{where}: {text!r}: URL must not contain a path")
    host = parts.hostname
    if ":" in host:  # an interface stands behind %25
        host = host.replace("%25", "%")
    return Url(parts.scheme, host, port)


def _parse_client_url(text: str, where: str) -> Url:
    """Parse ``scheme://host:port``, or a Unix socket's ``unix://FILE`` (``unixs``: with TLS).

    A relative name lies in the working directory; etcd 3.4 takes only ``unix://host:port``, which
    is such a name.

    Raises:
        ConfigError: see ``parse_url``.
    """
    scheme, _, path = text.partition("://")
    if scheme not in ("unix", "unixs"):
        return parse_url(text, where)
    if not path or path.endswith("/"):
        raise ConfigError(f"{where}: {text!r} names no file: write {scheme}:///run/raftkv.sock")
    return Url(scheme, "localhost", 0, path)


_PARSERS: Final = {
    "listen-client-urls": _parse_client_url,
    "listen-client-http-urls": _parse_client_url,
    "listen-metrics-urls": _parse_client_url,
    "advertise-client-urls": _parse_client_url,
}
"""Members reach each other over TCP only."""


def _url_list(raw: RawConfig, name: str) -> tuple[str, ...]:
    """The URLs of a flag as they were written: members' ids are made of them."""
    _storable_text(raw, name)
    return tuple(_urls(raw, name))


def _urls(raw: RawConfig, name: str) -> dict[str, Url]:
    parse = _PARSERS.get(name, parse_url)
    return {text: parse(text, f"--{name}") for text in _names(raw, name)}


def _listen(raw: RawConfig, name: str, tls: TlsFiles) -> tuple[Url, ...]:
    urls = tuple(_urls(raw, name).values())
    for url in urls:
        if url.is_tls and not tls.cert_file:
            flag = "--peer-cert-file" if name == "listen-peer-urls" else "--cert-file"
            raise ConfigError(f"--{name} has {url} but there is no {flag}: give it, or use http")
    return urls


def _check_advertised(raw: RawConfig) -> None:
    if "listen-client-urls" in raw.given and "advertise-client-urls" not in raw.given:
        raise ConfigError(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        )


def _tls_files(raw: RawConfig, prefix: str) -> TlsFiles:
    plane = "peer" if prefix else "client"
    cert_file, key_file = raw.text(f"{prefix}cert-file"), raw.text(f"{prefix}key-file")
    is_self_signed = raw.switch(f"{prefix}auto-tls") and not cert_file and not key_file
    if is_self_signed:
        data_dir = Path(raw.text("data-dir") or f"{raw.text('name')}.etcd")
        directory = data_dir / "fixtures" / ("peer" if prefix else "client")
        cert_file, key_file = str(directory / "cert.pem"), str(directory / "key.pem")
    files = TlsFiles(
        cert_file,
        key_file,
        raw.text(f"{prefix}trusted-ca-file"),
        raw.switch(f"{prefix}client-cert-auth"),
        raw.text(f"{plane}-crl-file"),
        "" if prefix else raw.text("root-cert-ca-file"),
        _names(raw, f"{plane}-cert-allowed-cn"),
        _names(raw, f"{plane}-cert-allowed-hostname"),
        is_self_signed,
        ciphers_of(raw.text("cipher-suites"), "--cipher-suites"),
        raw.text("peer-client-cert-file") if prefix else "",
        raw.text("peer-client-key-file") if prefix else "",
        max(raw.number("self-signed-cert-validity"), 1),
        *_tls_versions(raw),
    )
    if bool(files.cert_file) != bool(files.key_file):
        raise ConfigError(f"--{prefix}cert-file and --{prefix}key-file must be given together")
    if bool(files.dial_cert_file) != bool(files.dial_key_file):
        raise ConfigError(
            "--peer-client-cert-file and --peer-client-key-file must be given together"
        )
    if files.client_cert_auth and not files.trusted_ca_file:
        raise ConfigError(f"--{prefix}client-cert-auth needs --{prefix}trusted-ca-file")
    return files


def _tls_versions(raw: RawConfig) -> tuple[str, str]:
    oldest = _choice(raw, "tls-min-version", "TLS1.2", "TLS1.3", "")
    newest = _choice(raw, "tls-max-version", "TLS1.2", "TLS1.3", "")
    if newest and oldest > newest:
        raise ConfigError(f"--tls-min-version {oldest} is above --tls-max-version {newest}")
    return oldest, newest


_CIPHERS: Final = {
    "TLS_RSA_WITH_AES_128_CBC_SHA": "AES128-SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA": "AES256-SHA",
    "TLS_RSA_WITH_AES_128_GCM_SHA256": "AES128-GCM-SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384": "AES256-GCM-SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA": "ECDHE-ECDSA-AES128-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA": "ECDHE-ECDSA-AES256-SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA": "ECDHE-RSA-AES128-SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA": "ECDHE-RSA-AES256-SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256": "ECDHE-RSA-AES128-GCM-SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256": "ECDHE-ECDSA-AES128-GCM-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384": "ECDHE-RSA-AES256-GCM-SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384": "ECDHE-ECDSA-AES256-GCM-SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305": "ECDHE-ECDSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-ECDSA-CHACHA20-POLY1305",
}
"""Go's names of cipher suites, as the flag takes them, to OpenSSL's (RC4 and 3DES left out)."""


def ciphers_of(text: str, where: str) -> tuple[str, ...]:
    """OpenSSL's names of cipher suites that are given by Go's.

    Raises:
        ConfigError: one is unknown; names ``where``.
    """
    names = [name.strip() for name in text.split(",") if name.strip()]
    for name in names:
        if name not in _CIPHERS:
            raise ConfigError(f"{where}: unexpected TLS cipher suite {name!r}")
    return tuple(_CIPHERS[name] for name in names)
