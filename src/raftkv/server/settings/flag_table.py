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
        Flag("data-dir", "", "data directory (default: NAME.etcd)"),
        Flag("wal-dir", "", "directory of the write-ahead log, for instance on another disk"),
        Flag("listen-client-urls", "http://localhost:2379", "URLs to listen on for clients"),
        Flag("listen-peer-urls", "http://localhost:2380", "URLs to listen on for other members"),
        Flag(
            "listen-client-http-urls",
            "",
            "additional client URLs; all of them serve both HTTP and gRPC",
        ),
        Flag("listen-metrics-urls", "", "additional URLs that serve only /metrics and /health"),
        Flag("heartbeat-interval", 100, "milliseconds between heartbeats of the leader"),
        Flag("election-timeout", 1000, "milliseconds without a leader before an election"),
        Flag("config-file", "", "YAML file that replaces all other flags"),
    ),
    "Clustering": (
        Flag("advertise-client-urls", "http://localhost:2379", "URLs announced to clients"),
        Flag(
            "initial-advertise-peer-urls", "http://localhost:2380", "URLs that other members use"
        ),
        Flag("initial-cluster", "", "initial members: NAME=PEER-URL,..."),
        Flag("initial-cluster-state", "new", "new, or existing to join a cluster"),
        Flag(
            "initial-cluster-token",
            "etcd-cluster",
            "token that distinguishes clusters with the same URLs",
        ),
        Flag(
            "strict-reconfig-check", True, "refuse membership changes that could lose the quorum"
        ),
        Flag("new-voters-wait", True, "keep a new voter as a learner until it has caught up"),
        Flag(
            "new-voter-timeout",
            "10m",
            "remove a new voter that has not connected within this time",
        ),
        Flag(
            "force-new-cluster",
            False,
            "start as a one-member cluster after a permanent loss of quorum",
        ),
        Flag("pre-vote", True, "no effect: pre-vote is always on"),
    ),
    "TLS for clients": (
        Flag("cert-file", "", "server certificate"),
        Flag("key-file", "", "private key for --cert-file"),
        Flag("trusted-ca-file", "", "require client certificates signed by this CA"),
        Flag("client-cert-auth", False, "use a client certificate's common name as the user name"),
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
        Flag("peer-key-file", "", "private key for --peer-cert-file"),
        Flag("peer-client-cert-file", "", "separate certificate for outgoing peer connections"),
        Flag("peer-client-key-file", "", "private key for --peer-client-cert-file"),
        Flag("peer-trusted-ca-file", "", "require peer certificates signed by this CA"),
        Flag(
            "peer-client-cert-auth",
            False,
            "require peer certificates; needs --peer-trusted-ca-file",
        ),
        Flag(
            "peer-auto-tls",
            False,
            "use a self-signed certificate when there is no --peer-cert-file",
        ),
        Flag("peer-crl-file", "", "revocation list for members' certificates"),
        Flag("peer-cert-allowed-cn", "", "accept only members' certificates with these names"),
        Flag(
            "peer-cert-allowed-hostname", "", "accept only members' certificates for these hosts"
        ),
    ),
    "TLS in general": (
        Flag("self-signed-cert-validity", 1, "years for which self-signed certificates are valid"),
        Flag("cipher-suites", "", "allowed TLS 1.2 cipher suites, using Go's names"),
        Flag("tls-min-version", "TLS1.2", "minimum TLS version: TLS1.2 or TLS1.3"),
        Flag("tls-max-version", "", "maximum TLS version: TLS1.2 or TLS1.3 (default: the newest)"),
    ),
    "Authentication and CORS": (
        Flag(
            "auth-token",
            "simple",
            "simple, or jwt,pub-key=FILE,priv-key=FILE,sign-method=M,ttl=10m",
        ),
        Flag("auth-token-ttl", 300, "seconds that an unused simple token stays valid"),
        Flag("bcrypt-cost", 10, "cost of password hashing, 4 to 31"),
        Flag("cors", "", "origins whose web pages may use this member, or * for all"),
        Flag("host-whitelist", "*", "host names accepted over plain HTTP, or * for all"),
    ),
    "Standby": (
        Flag("follow", "", "run as a standby of the cluster at these client URLs"),
        Flag("follow-trusted-ca-file", "", "CA that signs the primary's server certificates"),
        Flag("follow-cert-file", "", "client certificate to present to the primary"),
        Flag("follow-key-file", "", "private key for --follow-cert-file"),
        Flag("follow-user", "", "user on the primary; needs the root role"),
        Flag("follow-password-file", "", "file with the password of --follow-user"),
    ),
    "APIs and limits": (
        Flag("enable-v2", False, "serve the v2 API"),
        Flag("enable-grpc-gateway", True, "serve the v3 API as JSON under /v3"),
        Flag("max-txn-ops", 128, "maximum operations in a transaction"),
        Flag("max-request-bytes", 1536 * 1024, "maximum request size in bytes"),
        Flag("max-concurrent-streams", 8192, "maximum concurrent calls per HTTP/2 connection"),
        Flag(
            "connection-request-rate",
            0,
            "maximum requests per second per connection; 0 for no limit",
        ),
        Flag("workers", "auto", "number of worker processes for client connections, or auto"),
        Flag("grpc-keepalive-min-time", "0s", "no effect: clients may ping at any rate"),
        Flag(
            "grpc-keepalive-interval",
            "2h",
            "ping clients that have been idle for this long; 0s disables it",
        ),
        Flag(
            "grpc-keepalive-timeout",
            "20s",
            "disconnect clients that do not answer a ping within this time",
        ),
    ),
    "Storage and history": (
        Flag(
            "quota-backend-bytes",
            0,
            "raise NOSPACE above this many bytes in use; 0 for 2 GiB, -1 for no limit",
        ),
        Flag("auto-compaction-mode", "periodic", "unit of the retention: periodic or revision"),
        Flag(
            "auto-compaction-retention",
            "0",
            "history to keep, as hours, a duration or revisions; 0 keeps all",
        ),
        Flag(
            "early-compaction",
            True,
            "compact before history fills the quota; needs --auto-compaction-retention",
        ),
        Flag("snapshot-count", 100000, "log entries kept for lagging members"),
        Flag(
            "snapshot-rate",
            0,
            "bytes per second for sending a snapshot to a member; 0 for 256 MiB, or 32 MiB under load",
        ),
        Flag("max-snapshots", 5, "no effect: the backend is the only snapshot"),
        Flag("max-wals", 5, "no effect: the log is trimmed up to what the backend has on disk"),
    ),
    "Logs, metrics and checks": (
        Flag("log-level", "info", "debug, info, warn or error"),
        Flag("logger", "zap", "no effect: log lines go to standard error"),
        Flag("log-outputs", "default", "no effect: default, stderr or stdout"),
        Flag(
            "audit-log",
            "",
            "log each change as JSON to this file, or to stderr; SIGHUP reopens the file",
        ),
        Flag(
            "audit-log-maxsize",
            0,
            "rotate the audit log at this many megabytes; 0 disables rotation",
        ),
        Flag("audit-log-maxbackup", 10, "number of rotated audit logs to keep; 0 keeps all"),
        Flag("audit-log-reads", False, "include reads in the audit log"),
        Flag("audit-log-prefixes", "", "audit only keys with these prefixes: PREFIX,..."),
        Flag(
            "audit-log-excluded-prefixes", "", "do not audit keys with these prefixes: PREFIX,..."
        ),
        Flag("audit-log-users", "", "audit only these users: NAME,..."),
        Flag("audit-log-excluded-users", "", "do not audit these users: NAME,..."),
        Flag("metrics", "basic", "basic, or extensive to add latency histograms per method"),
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
            "log a warning if a turn of the event loop takes longer than this",
        ),
    ),
    "v2 proxy": (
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
        "You can also set each flag as an ETCD_* variable or as a key in --config-file.",
    ]
    for heading, group in GROUPS.items():
        lines += ["", f"{heading}:"]
        for flag in group:
            default = str(flag.default).lower() if isinstance(flag.default, bool) else flag.default
            shown = f" (default: {default})" if default != "" else ""
            lines += [f"  --{flag.name}", f"        {flag.help}{shown}"]
    return "\n".join(lines)
