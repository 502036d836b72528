"""All that the charm may create on a machine, as patterns. Whatever fits no row fails the test."""

import re

HOOK_TOOLS = (
    r"(action|secret|relation|status|config|resource|storage|network|application)-[a-z-]+"
    r"|unit-get|is-leader|goal-state|juju-log|(open|close|opened)-ports?"
)
SYSTEM_TOOLS = (
    "systemctl|systemd-run|systemd-analyze|journalctl|ip|ss|df|findmnt|free|dmesg|stat|sync|date"
    "|useradd|groupadd|addgroup|setpriv|prlimit|uname|ldconfig|find|touch|tail|mkdir"
)
MEMBER = r"/opt/\S+ (-I \S+ )?--config-file \S+/etcd.conf.yml"
TEMPORARY = r"/opt/\S+ (-I \S+ )?--config-file \S+/member.yml"
ROOT, SERVICE, LOGIN = "root:root", "etcd:etcd", "ubuntu:ubuntu"
READ_BY_SERVICE = "root:etcd"

PROCESSES = (
    # service, command, user, whether it may gain privileges
    ("raftkvd|etcd-member", MEMBER, "etcd", False),
    ("raftkvd", r"/opt/\S+ -I -c .* raftkv\.(snapshot|server\.workers) .*", "etcd", False),
    ("hook|etcd-sandbox-check", TEMPORARY, "etcd", False),
    ("hook", r"setpriv --no-new-privs .*", "etcd", None),
    ("etcd-watch", r".*", "root", False),
    ("etcd-archive", r".*", "root", False),
    ("etcd-charm-metrics@.*", r".*", "etcd", False),
    ("raftkvd|etcd-member", r"/bin/sh /var/lib/etcd-charm/wake.sh", "root", None),
    ("etcd-(wake|snapshot|triggered)-.*", r".*juju-exec .*", "root", None),
    ("hook", r"\S+ -S src/charm.py", "root", None),
    ("hook", r"/opt/\S+ --data-dir=/proc/none .*", "root", None),  # reads a certificate, and ends
    ("hook", r"\S+ -m (venv|compileall) .*", "root", None),
    ("hook", r"/opt/\S+ (-I \S+ )?(snapshot \w+ .*|version|--version)", "root", None),
    ("hook", r"/opt/\S+ -I -m raftkvctl.offline.piped_replay .*", "root", None),
    ("hook", rf"(\S*perl -x |/bin/sh )?(\S*/)?({HOOK_TOOLS})( .*)?", "root", None),
    ("hook|raftkvd|etcd-member", rf"(\S*perl\S* )?(\S*/)?({SYSTEM_TOOLS})( .*)?", "root", None),
)

SOCKETS = (
    # command, address, what a caller needs
    (MEMBER, "tcp everywhere:2379", "the option tls decides"),
    (MEMBER, "tcp everywhere:2380", "certificate"),
    (MEMBER, "tcp loopback:2381", "nothing"),  # metrics
    (r"\S*(systemd|init)( .*)?", "tcp loopback:2382", "nothing"),  # the charm's metrics
    (TEMPORARY, r"tcp loopback:\d+", "certificate"),
)

HOME = r"/var/lib/(etcd-charm/local|juju/storage/data/\d+)"
SCRATCH = r"(/tmp/etcd-proof-\w+|/var/lib/etcd-charm/\.snapshot-\w+)"
FILES = (
    # path, owners, modes
    ("/etc/etcd", ROOT, "755"),
    ("/etc/etcd/tls", READ_BY_SERVICE, "750"),
    (r"/etc/etcd/tls/((server|peer)\.(crt|key)|\w+-ca.crt|client.crl)", READ_BY_SERVICE, "640"),
    ("/etc/etcd/(etcd.conf.yml|peer-urls)|/run/etcd-charm/etcd.conf.yml", READ_BY_SERVICE, "640"),
    ("/etc/etcd/charm", ROOT, "700"),
    (r"/etc/etcd/(environment|charm/(root.crt|root.key|servers.crt))", ROOT, "600"),
    (r"/(etc|run)/systemd/system/(etcd|raftkvd)[^/]*(/trial.conf)?", ROOT, "644|755"),
    ("/etc/needrestart(/conf.d(/etcd-charm.conf)?)?|/etc/logrotate.d/etcd-audit", ROOT, "644|755"),
    ("/opt/(raftkv|etcd-engine)(/.*)?", ROOT, "600|644|755"),
    ("/run/etcd-charm(/(last-stop|crashes))?", ROOT, "600|644|755"),
    ("/var/log/etcd", SERVICE, "750"),
    ("/var/log/etcd/audit.log", SERVICE, "600"),
    (rf"/var/lib/etcd-charm(/untold)?|{HOME}", ROOT, "755"),
    (r"/var/lib/etcd-charm/(memory.json|member-owner)", ROOT, "600"),
    (r"/var/lib/etcd-charm/(unit|options-seen|metrics(-archive)?.prom)", ROOT, "644"),
    (r"/var/lib/etcd-charm/(wake|watch|metrics).sh", ROOT, "755"),
    (rf"{HOME}/(cluster-token|member-owner)", ROOT, "644"),
    (rf"{HOME}/restored-\w+.v2.json", ROOT, "600"),
    # The mode of each of these folders protects all that is in it.
    ("/var/lib/etcd-charm/archive", ROOT, "700"),
    ("/var/lib/etcd-charm/archive/.*", ROOT, r"\d+"),
    (rf"{HOME}/(data|aside-\w+)", SERVICE, "700"),
    (rf"{HOME}/(data|aside-\w+)/.*", SERVICE, "600|700"),
    (rf"{HOME}/(restored-\w+|\.restore-\w+/data)", f"{ROOT}|{SERVICE}", "700"),
    (rf"{HOME}/(restored-\w+|\.restore-\w+/data)/.*", f"{ROOT}|{SERVICE}", r"\d+"),
    (rf"{HOME}/\.(restore|snapshot)-\w+", ROOT, "700"),
    (rf"{HOME}/\.(restore|snapshot)-\w+/.*", ROOT, r"\d+"),
    (r"/tmp/tmp\w{8}", ROOT, "700"),  # ops passes the fields of a secret to Juju in files
    (r"/tmp/tmp\w{8}/[a-z0-9-]+", ROOT, "644"),
    (r"/dev/shm/raftkv[^/]*(/.*)?", f"{ROOT}|{SERVICE}", "600|700"),
    # The service's user passes through these, and nobody else.
    (rf"{SCRATCH}|{HOME}/\.restore-\w+", READ_BY_SERVICE, "710"),
    (rf"{SCRATCH}/(member\.(yml|crt|key)|caller-ca.crt)", READ_BY_SERVICE, "640"),
    (rf"{SCRATCH}/(caller\.(crt|key)|member-ca.crt)", READ_BY_SERVICE, "600"),
    (rf"{SCRATCH}/log", ROOT, "644"),
    (rf"{SCRATCH}/data(/.*)?", SERVICE, "600|700"),
    # For `juju scp`.
    (r"/home/ubuntu/(.*/)?\.archive-[^/]+", ROOT, "700"),
    (r"/home/ubuntu/(.*/)?\.archive-[^/]+/[^/]+", f"{ROOT}|{LOGIN}", r"\d+"),
    (
        r"/home/ubuntu/etcd-snapshots(/(automatic|scheduled|triggered))?(/unverified)?",
        LOGIN,
        "700",
    ),
    (r"/home/ubuntu/(etcd-snapshots/(\w+/)*)?etcd[^/]*\.tar\.gz", LOGIN, "600"),
)
NOT_OURS = re.compile(
    r"/var/(lib|log)/juju(?!/storage/data/\d).*|/var/(lib/systemd|log/journal).*|/var/log/\w+(log|tmp)"
    r"|/run/(?!etcd|systemd/system/).*|(/var)?/tmp/systemd-private-[^/]*|/etc/(hosts|[^/]*juju.*)"
    r"|/etc/(passwd|group|g?shadow|sub[ug]id)-?|/etc/systemd/system/[^/]*(wants|juju[^/]*)"
)
"""What Juju, systemd and `useradd` write. The search for secrets covers these too."""
UNFINISHED = re.compile(r"(.*/)\.([^/]+)\.\w{8}")
"""`host.write_file` renames such a file when it is whole."""


def is_listed(finding: list, *, has_tls: bool) -> bool:
    kind, *facts = finding
    if kind == "process":
        *texts, may_gain = facts
        return any(_fits(row[:3], texts) and row[3] in (None, may_gain) for row in PROCESSES)
    if kind == "socket":
        # After a restore, a member serves TLS until the charm has seen that auth is off.
        chosen = {"the option tls decides": "certificate" if has_tls else "nothing|certificate"}
        return any(_fits((*row[:2], chosen.get(row[2], row[2])), facts) for row in SOCKETS)
    path, *rest = facts
    paths = {path, UNFINISHED.sub(r"\1\2", path)}
    return bool(NOT_OURS.fullmatch(path)) or any(
        _fits(row, (one, *rest)) for row in FILES for one in paths
    )


def _fits(patterns, texts) -> bool:
    return all(re.fullmatch(a, b, re.DOTALL) for a, b in zip(patterns, texts, strict=True))
