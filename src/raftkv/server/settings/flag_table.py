"""Every flag that is served, in the groups of ``raftkvd --help``: name, default and meaning."""

from __future__ import annotations

from typing import Final

from etcdwire.data_classes import frozen


@frozen
class Flag:
    """One flag: its default decides its type."""

    name: str
    default: str | int | bool
    help: str = ""


GROUPS: Final[dict[str, tuple[Flag, ...]]] = {
    "Member": (
        Flag("name", "default", "name of this member"),
        Flag("data-dir", "", "directory of this member's data; without it NAME.etcd"),
        Flag("wal-dir", "", "directory of the write-ahead log, for instance on another disk"),
        Flag("listen-client-urls", "http://localhost:2379", "URLs to listen on for clients"),
        Flag("listen-peer-urls", "http://localhost:2380", "URLs to listen on for other members"),
        Flag("listen-client-http-urls", "", "more URLs for clients; all serve HTTP and gRPC"),
        Flag("listen-metrics-urls", "", "more URLs that serve only /metrics and /health"),
        Flag("heartbeat-interval", 100, "milliseconds between heartbeats of the leader"),
        Flag("election-timeout", 1000, "milliseconds without a leader before an election"),
        Flag("config-file", "", "YAML file that replaces all other flags"),
    ),
    "Clustering": (
        Flag("advertise-client-urls", "http://localhost:2379", "URLs announced to clients"),
        Flag(
            "initial-advertise-peer-urls", "http://localhost:2380", "URLs that other members use"
        ),
        Flag("initial-cluster", "", "founding members: NAME=PEER-URL,..."),
        Flag("initial-cluster-state", "new", "new, or existing to join a cluster"),
        Flag("initial-cluster-token", "etcd-cluster", "distinguishes clusters with equal URLs"),
        Flag(
            "strict-reconfig-check", True, "refuse membership changes that could lose the quorum"
        ),
        Flag("new-voters-wait", True, "a new voter votes once it has caught up; false: at once"),
        Flag("new-voter-timeout", "10m", "drop a new voter that never connected after this time"),
        Flag("force-new-cluster", False, "continue alone after the quorum was lost for good"),
        Flag("pre-vote", True, "no effect: pre-vote is always on"),
    ),
    "TLS for clients": (
        Flag("cert-file", "", "server certificate"),
        Flag("key-file", "", "key of --cert-file"),
        Flag("trusted-ca-file", "", "CA of client certificates; every client needs one then"),
        Flag("client-cert-auth", False, "the common name of its certificate is a client's user"),
        Flag("auto-tls", False, "use a self-signed certificate when there is no --cert-file"),
        Flag("client-crl-file", "", "revocation list for client certificates"),
        Flag(
            "client-cert-allowed-hostname", "", "accept only client certificates for these hosts"
        ),
        Flag("client-cert-allowed-cn", "", "accept only client certificates with these names"),
        Flag("root-cert-ca-file", "", "accept the common name root from this CA only"),
    ),
    "TLS between members": (
        Flag("peer-cert-file", "", "certificate for connections between members"),
        Flag("peer-key-file", "", "key of --peer-cert-file"),
        Flag("peer-client-cert-file", "", "certificate for outgoing connections, if another one"),
        Flag("peer-client-key-file", "", "key of --peer-client-cert-file"),
        Flag(
            "peer-trusted-ca-file", "", "CA of members' certificates; every member needs one then"
        ),
        Flag("peer-client-cert-auth", False, "the same; needs --peer-trusted-ca-file"),
        Flag("peer-auto-tls", False, "use a self-signed certificate when there is none"),
        Flag("peer-crl-file", "", "revocation list for members' certificates"),
        Flag("peer-cert-allowed-cn", "", "accept only members' certificates with these names"),
        Flag(
            "peer-cert-allowed-hostname", "", "accept only members' certificates for these hosts"
        ),
    ),
    "TLS in general": (
        Flag("self-signed-cert-validity", 1, "years for which self-signed certificates are valid"),
        Flag("cipher-suites", "", "cipher suites of TLS 1.2, by Go's names"),
        Flag("tls-min-version", "TLS1.2", "TLS1.2 or TLS1.3"),
        Flag("tls-max-version", "", "TLS1.2 or TLS1.3; without it the newest"),
    ),
    "Users and web pages": (
        Flag(
            "auth-token",
            "simple",
            "simple, or jwt,pub-key=FILE,priv-key=FILE,sign-method=M,ttl=10m",
        ),
        Flag("auth-token-ttl", 300, "seconds that an unused simple token stays valid"),
        Flag("bcrypt-cost", 10, "cost of password hashing, 4 to 31"),
        Flag("cors", "", "origins whose web pages may use this member, or * for all"),
        Flag("host-whitelist", "*", "host names that plain http accepts, or * for all"),
    ),
    "Standby": (
        Flag("follow", "", "client URLs of a cluster to be the standby of"),
        Flag("follow-trusted-ca-file", "", "CA of that cluster's server certificates"),
        Flag("follow-cert-file", "", "client certificate to show there"),
        Flag("follow-key-file", "", "key of --follow-cert-file"),
        Flag("follow-user", "", "user there, with the role root"),
        Flag("follow-password-file", "", "file with the password of --follow-user"),
    ),
    "APIs and limits": (
        Flag("enable-v2", False, "serve the v2 API"),
        Flag("enable-grpc-gateway", True, "serve the v3 API as JSON under /v3"),
        Flag("max-txn-ops", 128, "operations in one transaction"),
        Flag("max-request-bytes", 1536 * 1024, "bytes of one request"),
        Flag("max-concurrent-streams", 8192, "concurrent calls on one HTTP/2 connection"),
        Flag("connection-request-rate", 0, "requests per second of one connection; 0: no limit"),
        Flag("workers", "auto", "processes that carry client connections: auto, or how many"),
        Flag("grpc-keepalive-min-time", "0s", "no effect: clients may ping at any rate"),
        Flag(
            "grpc-keepalive-interval", "2h", "ping clients that are silent for so long; 0s: never"
        ),
        Flag("grpc-keepalive-timeout", "20s", "disconnect clients that do not answer that ping"),
    ),
    "Storage and history": (
        Flag("quota-backend-bytes", 0, "bytes in use before NOSPACE; 0: 2 GiB, -1: no limit"),
        Flag("auto-compaction-mode", "periodic", "unit of the retention: periodic or revision"),
        Flag(
            "auto-compaction-retention",
            "0",
            "history to keep: hours, a duration or revisions; 0: all",
        ),
        Flag(
            "early-compaction",
            True,
            "with a retention: drop the oldest history before it fills the quota",
        ),
        Flag("snapshot-count", 100000, "log entries kept for lagging members"),
        Flag(
            "snapshot-rate",
            0,
            "bytes per second of a snapshot for a member; 0: 256 MiB, 32 MiB under load",
        ),
        Flag("max-snapshots", 5, "no effect: the backend is the only snapshot"),
        Flag("max-wals", 5, "no effect: the log is trimmed up to what the backend has on disk"),
    ),
    "Logs, metrics and checks": (
        Flag("log-level", "info", "debug, info, warn or error"),
        Flag("logger", "zap", "no effect: log lines go to standard error"),
        Flag("log-outputs", "default", "no effect: default, stderr or stdout"),
        Flag("audit-log", "", "file for a line of JSON per change, or stderr; SIGHUP reopens it"),
        Flag("audit-log-maxsize", 0, "megabytes, then it goes on in a new file; 0: no limit"),
        Flag("audit-log-maxbackup", 10, "former files that --audit-log-maxsize keeps; 0: all"),
        Flag("audit-log-reads", False, "log reads, too"),
        Flag("audit-log-prefixes", "", "log only requests for keys below: PREFIX,..."),
        Flag("audit-log-excluded-prefixes", "", "log no requests for keys below: PREFIX,..."),
        Flag("audit-log-users", "", "log only requests of these users: NAME,..."),
        Flag("audit-log-excluded-users", "", "log no requests of these users: NAME,..."),
        Flag("metrics", "basic", "basic, or extensive with the duration of calls by method"),
        Flag(
            "experimental-watch-progress-notify-interval",
            "10m",
            "time between progress notifications of idle watches",
        ),
        Flag(
            "experimental-corrupt-check-time",
            "1h",
            "time between scrubs, which check all rows and compare members; 0s: never",
        ),
        Flag(
            "experimental-warning-apply-duration",
            "100ms",
            "log each turn of the event loop that takes longer",
        ),
    ),
    "Proxy of version 2": (
        Flag("proxy", "off", "forward v2 requests to the members: off, on or readonly"),
        Flag("proxy-failure-wait", 5000, "milliseconds before a failed member is tried again"),
        Flag("proxy-refresh-interval", 30000, "milliseconds between reads of the member list"),
        Flag("proxy-dial-timeout", 1000, "milliseconds to connect to a member; 0: no limit"),
        Flag("proxy-write-timeout", 5000, "milliseconds to send a request; 0: no limit"),
        Flag("proxy-read-timeout", 0, "milliseconds to wait for an answer; 0: no limit"),
    ),
}
FLAGS: Final = tuple(flag for group in GROUPS.values() for flag in group)


def format_help() -> str:
    """The text of ``raftkvd --help``."""
    lines = [
        "usage: raftkvd [flags]",
        "       raftkvd gateway start --help",
        "       raftkvd grpc-proxy start --help",
        "",
        "Each flag may also be an ETCD_* variable or a key of --config-file.",
    ]
    for heading, group in GROUPS.items():
        lines += ["", f"{heading}:"]
        for flag in group:
            default = str(flag.default).lower() if isinstance(flag.default, bool) else flag.default
            shown = f" (default: {default})" if default != "" else ""
            lines += [f"  --{flag.name}", f"        {flag.help}{shown}"]
    return "\n".join(lines)
