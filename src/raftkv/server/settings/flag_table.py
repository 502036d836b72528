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
        Flag("data-dir", "", "path to the data directory (default: NAME.etcd)"),
        Flag(
            "wal-dir",
            "",
            "separate directory for the write-ahead log, for example on another disk",
        ),
        Flag(
            "listen-client-urls", "http://localhost:2379", "URLs to listen on for client traffic"
        ),
        Flag("listen-peer-urls", "http://localhost:2380", "URLs to listen on for peer traffic"),
        Flag(
            "listen-client-http-urls",
            "",
            "additional client URLs to listen on; every client URL serves both HTTP and gRPC",
        ),
        Flag("listen-metrics-urls", "", "additional URLs that serve only /metrics and /health"),
        Flag(
            "heartbeat-interval", 100, "interval between the leader's heartbeats, in milliseconds"
        ),
        Flag(
            "election-timeout",
            1000,
            "how long a follower waits for a heartbeat before it starts an election, in "
            "milliseconds",
        ),
        Flag(
            "config-file",
            "",
            "YAML configuration file; if it is given, all other flags and variables are ignored",
        ),
    ),
    "Clustering": (
        Flag(
            "advertise-client-urls",
            "http://localhost:2379",
            "this member's client URLs, as advertised to clients",
        ),
        Flag(
            "initial-advertise-peer-urls",
            "http://localhost:2380",
            "this member's peer URLs, as advertised to the other members",
        ),
        Flag(
            "initial-cluster",
            "",
            "members of the initial cluster, as comma-separated NAME=PEER-URL pairs",
        ),
        Flag(
            "initial-cluster-state",
            "new",
            "'new' to bootstrap a cluster, or 'existing' to join a running cluster",
        ),
        Flag(
            "initial-cluster-token",
            "etcd-cluster",
            "token that distinguishes clusters with the same URLs",
        ),
        Flag(
            "strict-reconfig-check",
            True,
            "reject membership changes that could cause a loss of quorum",
        ),
        Flag(
            "peer-urls-file",
            "",
            "file with lines NAME=URL for members whose addresses have changed; reloaded when it changes",
        ),
        Flag(
            "new-voters-wait",
            True,
            "treat a newly added voting member as a learner until it has caught up",
        ),
        Flag(
            "new-voter-timeout",
            "10m",
            "remove a newly added voting member if it has not connected within this time",
        ),
        Flag(
            "force-new-cluster",
            False,
            "start as a one-member cluster after a permanent loss of quorum",
        ),
        Flag("pre-vote", True, "no effect: pre-vote is always on"),
    ),
    "TLS for clients": (
        Flag("cert-file", "", "server certificate to present to clients"),
        Flag("key-file", "", "private key for --cert-file"),
        Flag("trusted-ca-file", "", "require client certificates signed by this CA"),
        Flag("client-cert-auth", False, "use a client certificate's common name as the user name"),
        Flag("auto-tls", False, "use a self-signed certificate when there is no --cert-file"),
        Flag("client-crl-file", "", "revocation list for client certificates"),
        Flag(
            "client-cert-allowed-hostname",
            "",
            "accept only client certificates that are valid for these host names",
        ),
        Flag(
            "client-cert-allowed-cn", "", "accept only client certificates with these common names"
        ),
        Flag(
            "root-cert-ca-file",
            "",
            "accept a client certificate for the user 'root' only if this CA signed it",
        ),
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
        Flag("peer-crl-file", "", "revocation list for peer certificates"),
        Flag("peer-cert-allowed-cn", "", "accept only peer certificates with these common names"),
        Flag(
            "peer-cert-allowed-hostname",
            "",
            "accept only peer certificates that are valid for these host names",
        ),
    ),
    "TLS in general": (
        Flag(
            "self-signed-cert-validity", 1, "validity period of self-signed certificates, in years"
        ),
        Flag("cipher-suites", "", "allowed TLS 1.2 cipher suites, named as in Go's crypto/tls"),
        Flag("tls-min-version", "TLS1.2", "minimum TLS version: TLS1.2 or TLS1.3"),
        Flag("tls-max-version", "", "maximum TLS version: TLS1.2 or TLS1.3 (default: the newest)"),
    ),
    "Authentication and CORS": (
        Flag(
            "auth-token",
            "simple",
            "type of authentication token: 'simple', or "
            "'jwt,pub-key=FILE,priv-key=FILE,sign-method=METHOD,ttl=10m'",
        ),
        Flag("auth-token-ttl", 300, "time after which an unused simple token expires, in seconds"),
        Flag("bcrypt-cost", 10, "bcrypt cost factor for hashing passwords, from 4 to 31"),
        Flag("cors", "", "origins allowed to make cross-origin (CORS) requests, or * for all"),
        Flag(
            "host-whitelist",
            "*",
            "host names accepted in the Host header of plain HTTP requests, or * for all",
        ),
    ),
    "Standby": (
        Flag("follow", "", "run as a standby of the cluster at these client URLs"),
        Flag("follow-trusted-ca-file", "", "CA that signs the primary's server certificates"),
        Flag("follow-cert-file", "", "client certificate to present to the primary"),
        Flag("follow-key-file", "", "private key for --follow-cert-file"),
        Flag(
            "follow-user",
            "",
            "user name for logging in to the primary; the user needs the root role",
        ),
        Flag("follow-password-file", "", "file with the password of --follow-user"),
    ),
    "APIs and limits": (
        Flag("enable-v2", False, "serve the v2 API"),
        Flag("enable-grpc-gateway", True, "serve the v3 API as JSON under /v3"),
        Flag("max-txn-ops", 128, "maximum number of operations in a transaction"),
        Flag("max-request-bytes", 1536 * 1024, "maximum request size in bytes"),
        Flag("max-concurrent-streams", 8192, "maximum concurrent calls per HTTP/2 connection"),
        Flag(
            "connection-request-rate",
            0,
            "maximum requests per second on each connection; 0 means no limit",
        ),
        Flag(
            "workers",
            "auto",
            "number of worker processes that handle client connections; 'auto' uses the "
            "number of cores minus two, up to four",
        ),
        Flag("grpc-keepalive-min-time", "0s", "no effect: clients may ping at any rate"),
        Flag(
            "grpc-keepalive-interval",
            "2h",
            "ping clients that have been idle for this long; 0s disables pings",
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
            "raise the NOSPACE alarm when the database uses more than this many bytes; 0 "
            "means 2 GiB, and -1 means no limit",
        ),
        Flag(
            "auto-compaction-mode",
            "periodic",
            "how to interpret --auto-compaction-retention: 'periodic' for a duration, or "
            "'revision' for a number of revisions",
        ),
        Flag(
            "auto-compaction-retention",
            "0",
            "how much history to keep, as a number of hours, a duration such as 30m, or a "
            "number of revisions; 0 disables automatic compaction",
        ),
        Flag(
            "early-compaction",
            True,
            "compact the oldest history early if it would otherwise fill the quota; "
            "requires --auto-compaction-retention",
        ),
        Flag(
            "snapshot-count",
            100000,
            "number of log entries to keep for slow followers; the member keeps at least "
            "1000 and at most 5000",
        ),
        Flag(
            "snapshot-rate",
            0,
            "maximum rate for sending a snapshot to a member, in bytes per second; 0 means "
            "256 MiB/s, or 32 MiB/s under load",
        ),
        Flag(
            "max-snapshots",
            5,
            "no effect: raftkvd keeps no snapshot files apart from its database",
        ),
        Flag(
            "max-wals",
            5,
            "no effect: raftkvd trims the write-ahead log after the entries are saved in "
            "the database",
        ),
    ),
    "Logs, metrics and checks": (
        Flag("log-level", "info", "lowest severity to log: debug, info, warn or error"),
        Flag("logger", "zap", "no effect: see --log-outputs and --log-format"),
        Flag(
            "log-outputs",
            "default",
            "where log lines go: a list of 'stderr', 'stdout' and files; 'default' and "
            "'systemd/journal' mean 'stderr'",
        ),
        Flag(
            "log-format",
            "",
            "'json' or 'console', with etcd's fields (default: text on standard error, and JSON "
            "elsewhere)",
        ),
        Flag("enable-log-rotation", False, "rotate the one file in --log-outputs"),
        Flag(
            "log-rotation-config-json",
            "",
            "a JSON object with maxsize (MiB, default 100), maxage (days), maxbackups, localtime "
            "and compress; by default all backups are kept",
        ),
        Flag(
            "audit-log",
            "",
            "record each change as a line of JSON in this file; 'stderr' selects standard "
            "error; SIGHUP reopens the file",
        ),
        Flag(
            "audit-log-maxsize",
            0,
            "rotate the audit log when it reaches this many megabytes; 0 disables rotation",
        ),
        Flag("audit-log-maxbackup", 10, "number of rotated audit logs to keep; 0 keeps all"),
        Flag("audit-log-reads", False, "include reads in the audit log"),
        Flag("audit-log-prefixes", "", "audit only keys with these comma-separated prefixes"),
        Flag(
            "audit-log-excluded-prefixes",
            "",
            "do not audit keys with these comma-separated prefixes",
        ),
        Flag("audit-log-users", "", "audit only requests from these users (comma-separated)"),
        Flag(
            "audit-log-excluded-users",
            "",
            "do not audit requests from these users (comma-separated)",
        ),
        Flag(
            "metrics",
            "basic",
            "level of detail for metrics: 'basic', or 'extensive' to add a latency "
            "histogram for each method",
        ),
        Flag(
            "experimental-watch-progress-notify-interval",
            "10m",
            "interval between progress notifications sent to idle watches",
        ),
        Flag(
            "experimental-corrupt-check-time",
            "1h",
            "interval between corruption checks, which compare the stored data of all "
            "members; 0s disables the checks",
        ),
        Flag(
            "experimental-warning-apply-duration",
            "100ms",
            "log a warning if one iteration of the server's event loop takes longer than this",
        ),
    ),
    "v2 proxy": (
        Flag(
            "proxy",
            "off",
            "run as a proxy that forwards v2 requests to the members: off, on or readonly",
        ),
        Flag(
            "proxy-failure-wait",
            5000,
            "how long the proxy waits before it retries a failed member, in milliseconds",
        ),
        Flag(
            "proxy-refresh-interval",
            30000,
            "interval between refreshes of the proxy's member list, in milliseconds",
        ),
        Flag(
            "proxy-dial-timeout",
            1000,
            "timeout for connecting to a member, in milliseconds; 0 means no timeout",
        ),
        Flag(
            "proxy-write-timeout",
            5000,
            "timeout for sending a request, in milliseconds; 0 means no timeout",
        ),
        Flag(
            "proxy-read-timeout",
            0,
            "timeout for receiving a response, in milliseconds; 0 means no timeout",
        ),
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
        "You can also set each flag as an ETCD_* environment variable, or in the --config-file.",
    ]
    for heading, group in GROUPS.items():
        lines += ["", f"{heading}:"]
        for flag in group:
            default = str(flag.default).lower() if isinstance(flag.default, bool) else flag.default
            shown = f" (default: {default})" if default != "" else ""
            lines += [f"  --{flag.name}", f"        {flag.help}{shown}"]
    return "\n".join(lines)
