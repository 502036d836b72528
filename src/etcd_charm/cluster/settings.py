"""The options of the charm, typed and checked.

All problems are found at once and named by option, because an operator who fixes one wants to
know the others. Limits are etcd's own where it has them (server/embed/config.go: the election
timeout is at least five heartbeats and at most 50 s).
"""

import ipaddress
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from itertools import count
from typing import Any, Final

from etcd_charm.cluster.cipher_suites import NEEDED_BY_ETCD, parse_suites
from etcdwire.data_classes import frozen
from kvbackup.repository.retention import Retention, parse_window

HEARTBEAT_MS_MIN: Final = 10
HEARTBEAT_MS_MAX: Final = 5_000
ELECTION_MS_MAX: Final = 50_000
ELECTION_HEARTBEATS_MIN: Final = 5
MEMORY_LIMIT_MIN: Final = 128 * 1024**2
"""Less than this, and the engine would be killed before it serves."""
ELECTION_HEARTBEATS: Final = 10
SNAPSHOT_COUNT_MAX: Final = 1_000_000_000
"""etcd keeps the entries in memory, and does not start with a number that it cannot hold."""
SNAPSHOT_COUNT_MIN: Final = 100
"""Fewer entries than this between two snapshots would only write snapshots."""
QUOTA_BYTES_MIN: Final = 16 * 1024**2
QUOTA_BYTES_MAX: Final = 100 * 1024**3
DEAD_AFTER_S_MIN: Final = 60
"""Less than this, and an ordinary restart would count as a death."""
PROFILES: Final = {"lan": (100, 1000), "wan": (500, 5000)}
"""Heartbeat and election timeout in milliseconds, by distance."""
MEASURED: Final = "measured"
METRICS_PORT_MAX: Final = 65000
"""Below the last port: others may be taken."""
INSECURE_HTTP_PORT: Final = 4001
LOG_LEVELS: Final = ("debug", "info", "warn", "error")
AUDIT_LOGS: Final = ("off", "changes", "all")
ENGINES: Final = ("raftkv", "etcd")
_SIZE: Final = re.compile(r"^(\d{1,100})\s*([KMG]?)(i?B?)$", re.IGNORECASE)
"""Python reads no number of more than 4300 digits."""
_COUNT: Final = re.compile(r"[0-9]{1,100}")
_LABEL: Final = re.compile(r"[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?")
"""What stands between the dots of a host name."""
HOST_NAME_CHARS: Final = 253
COMPACTION_MODES: Final = ("periodic", "revision")
_RETENTION: Final = re.compile(r"([0-9]{1,100})(h|m|s)?")
_UNIT_S: Final = {"h": 3600, "m": 60, "s": 1, None: 3600}
ETCD_RETENTION_S_MAX: Final = (2**63 - 1) // 10**9
"""etcd counts nanoseconds in 64 bits, and does not start with a longer duration."""
ETCD_RETENTION_MAX: Final = 2**63 - 1
"""The same for revisions."""
_ZONE: Final = re.compile(r"[^\s,]([^\n,]{0,98}[^\s,])?")
_CALENDAR: Final = re.compile(r"[A-Za-z0-9*:./, ~+_-]{1,80}")
"""What systemd's calendar events are made of; systemd itself judges them."""
_SIZE_UNITS: Final = {"": 1, "K": 1024, "M": 1024**2, "G": 1024**3}

Option = str | int | float | bool


@frozen
class Settings:
    """The options as the engine wants them. Units are in the names."""

    engine: str = "raftkv"
    allows_compiled: bool = True
    client_port: int = 2379
    peer_port: int = 2380
    heartbeat_ms: int = 100
    election_ms: int = 1000
    snapshot_count: int = 100_000
    quota_bytes: int = 2 * 1024**3
    log_level: str = "info"
    audit_log: str = "off"
    """Which requests are logged with their users: `off`, `changes` or `all`."""
    bind_to_all_interfaces: bool = True
    compaction_mode: str = "periodic"
    compaction_retention: str = "1h"
    """History that is kept: a duration, or a number of revisions; 0 keeps all."""
    early_compaction: bool = True
    tls: bool = True
    """Whether clients speak TLS; members among themselves always do."""
    auth_enabled: bool = True
    """Whether users and roles count; needs TLS, whose certificates name the users."""
    reserved_prefixes: tuple[str, ...] = ()
    """No new request on `etcd-client` may overlap them."""
    enable_v2: bool = False
    """With engine etcd: serve v2, which ignores the users of v3, while auth is on."""
    legacy_port: int = 0
    """A second client port in plain http, on loopback only; 0 for none."""
    has_insecure_http: bool = False
    """Whether `bind_with_insecure_http` has chosen the legacy port."""
    cipher_suites: tuple[str, ...] = ()
    extra_sans: tuple[str, ...] = ()
    network_profile: str = "lan"
    leader_zone: str = ""
    warning_days: int = 21
    snapshot_schedule: str = ""
    """A calendar event of systemd; empty for none."""
    has_default_schedule: bool = True
    """Whether the option is empty: a related bucket then brings a schedule."""
    snapshot_retention: int = 7
    recovery_window_s: int = 0
    has_drill: bool = True
    archive_age_s: int = 10
    """How old a change may be before it is in the related bucket; 0 archives none."""
    memory_limit_bytes: int = 0
    """Above it the system takes memory back from the engine; 0 for no limit."""
    metrics_port: int = 2381
    """The first of two ports, by default etcd's conventional one; 0 for none."""
    refresh_pause: str = "none"
    """After which units an upgrade waits for the operator: `none`, `first` or `all`."""
    dead_after_s: int = 0
    """How long a member may be out of contact before the charm removes it; 0 for ever."""

    @property
    def metrics_ports(self) -> tuple[int, int]:
        """Ports on loopback for the metrics of the engine and of the charm; zeros for none.

        An operator may have given another service this port before there were metrics.
        """
        if not self.metrics_port:
            return (0, 0)
        taken = (self.client_port, self.peer_port, self.legacy_port)
        free = (port for port in count(self.metrics_port) if port not in taken)
        return (next(free), next(free))

    @property
    def legacy_option(self) -> str:
        """The option to name if the legacy port cannot be used."""
        return "bind_with_insecure_http" if self.has_insecure_http else "legacy-port"

    @property
    def compacts_early(self) -> bool:
        """Whether history gives way when the quota is nearly used up."""
        return self.early_compaction and int(self.compaction_retention.rstrip("hms")) > 0

    @property
    def retention(self) -> Retention:
        """What the bucket keeps."""
        return Retention(self.snapshot_retention, self.recovery_window_s)

    @property
    def has_auth(self) -> bool:
        """Whether users and roles count."""
        return self.auth_enabled and self.tls


@frozen
class Problem:
    """One option that cannot be used, and why."""

    option: str
    reason: str

    def __str__(self) -> str:
        return f"{self.option}: {self.reason}"


def describe_unreadable(uri: str, application: str) -> str:
    """Return what to do about an option's secret that was not granted, or was removed."""
    return (
        f"its secret cannot be read: juju grant-secret {uri} {application}; if it was removed, "
        "name another one or reset the option"
    )


def is_host(text: str) -> bool:
    """Whether a text is an address or a host name; a name whose end is a number is neither."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        labels = text.split(".")
        is_name = len(text) <= HOST_NAME_CHARS and all(map(_LABEL.fullmatch, labels))
        return is_name and not labels[-1].isdigit()
    return "%" not in text


class _UnusableError(Exception):
    """Says what is wrong with a value."""


def _whole(low: int, high: int) -> "Reader":
    def read(value: Option) -> int:
        if isinstance(value, bool) or not isinstance(value, int):
            raise _UnusableError(f"{value!r} is not a whole number")
        if not low <= value <= high:
            raise _UnusableError(f"{value} is not between {low} and {high}")
        return value

    return read


def _one_of(*choices: str) -> "Reader":
    def read(value: Option) -> str:
        text = str(value).strip()
        if text not in choices:
            raise _UnusableError(f"{text!r} is not one of {', '.join(choices)}")
        return text

    return read


def _yes_or_no(value: Option) -> bool:
    if not isinstance(value, bool):
        raise _UnusableError(f"{value!r} is not true or false")
    return value


def _count_or_auto(low: int, high: int) -> "Reader":
    def read(value: Option) -> int | None:
        text = str(value).strip()
        if text == "auto":
            return None
        if _COUNT.fullmatch(text) is None or not low <= int(text) <= high:
            raise _UnusableError(
                f"{text!r} is neither 'auto' nor a number between {low} and {high}"
            )
        return int(text)

    return read


def _text(pattern: re.Pattern[str], hint: str, none: str = "") -> "Reader":
    """``none``: what an empty text means."""

    def read(value: Option) -> str:
        text = str(value).strip()
        if text and pattern.fullmatch(text) is None:
            raise _UnusableError(f"{text!r} is not {hint}")
        return text or none

    return read


def _calendar(value: Option) -> object:
    text = _text(_CALENDAR, "'never' or a calendar event of systemd, such as daily")(value)
    return "" if text == "never" else text


def _parsed(parse: Callable[[str], object]) -> "Reader":
    def read(value: Option) -> object:
        try:
            return parse(str(value).strip())
        except ValueError as error:
            raise _UnusableError(str(error)) from None

    return read


def _dead_after(value: Option) -> int:
    text = str(value).strip()
    found = _RETENTION.fullmatch(text)
    seconds = int(found[1]) * _UNIT_S[found[2]] if found and found[2] else 0
    if text not in ("", "0") and seconds < DEAD_AFTER_S_MIN:
        raise _UnusableError(
            f"{text!r} is not one number with s, m or h, and at least 1m: try 90m or 24h"
        )
    return seconds


def _names(value: Option) -> tuple[str, ...]:
    names = [name for name in re.split(r"[\s,]+", str(value)) if name]
    wrong = [name for name in names if not is_host(name.replace("{unit}", "unit-0"))]
    if wrong:
        raise _UnusableError(f"{wrong[0]!r} is neither a host name nor an address")
    return tuple(sorted(set(names)))


def _prefixes(value: Option) -> tuple[str, ...]:
    prefixes = set(re.split(r"[\s,]+", str(value))) - {""}
    if wrong := sorted(prefix for prefix in prefixes if re.search(r"""["'*\[\]]""", prefix)):
        raise _UnusableError(
            f"{wrong[0]!r} has a quote, a bracket or a wildcard: list plain prefixes, such as /registry/"
        )
    if joined := sorted(prefix for prefix in prefixes if re.search(r"[;|]|:/", prefix)):
        raise _UnusableError(
            f"{joined[0]!r} looks like several prefixes: list plain prefixes, with commas between them"
        )
    return tuple(sorted(prefixes))


def _parse_size(text: str) -> int | None:
    match = _SIZE.match(text)
    return int(match[1]) * _SIZE_UNITS[match[2].upper()] if match else None


def _size_or_none(low: int) -> "Reader":
    def read(value: Option) -> int:
        text = str(value).strip()
        size = _parse_size(text) or 0
        if text and size < low:
            raise _UnusableError(f"{text!r} is not a size of at least {low >> 20}M")
        return size

    return read


def _size_or_auto(low: int, high: int) -> "Reader":
    def read(value: Option) -> int | None:
        text = str(value).strip()
        size = None if text == "auto" else _parse_size(text)
        if text != "auto" and size is None:
            raise _UnusableError(f"{text!r} is neither 'auto' nor a size such as 2G")
        if size is not None and not low <= size <= high:
            raise _UnusableError(f"{text} is not between {low >> 20}M and {high >> 30}G")
        return size

    return read


Reader = Callable[[Option], object]
"""Returns an option's value, None for the default; an `_UnusableError` says what is wrong with it."""
_PORT: Final = _whole(1, 65535)
_ELECTION_MS_MIN: Final = HEARTBEAT_MS_MIN * ELECTION_HEARTBEATS_MIN
_OPTIONS: Final[tuple[tuple[str, str, Reader], ...]] = (
    ("engine", "engine", _one_of(*ENGINES)),
    ("allows_compiled", "compiled-engine", _yes_or_no),
    ("client_port", "port", _PORT),
    ("peer_port", "management_port", _PORT),
    ("heartbeat_ms", "heartbeat_interval", _whole(HEARTBEAT_MS_MIN, HEARTBEAT_MS_MAX)),
    ("election_ms", "election_timeout", _whole(_ELECTION_MS_MIN, ELECTION_MS_MAX)),
    ("snapshot_count", "snapshot_count", _count_or_auto(SNAPSHOT_COUNT_MIN, SNAPSHOT_COUNT_MAX)),
    ("quota_bytes", "quota", _size_or_auto(QUOTA_BYTES_MIN, QUOTA_BYTES_MAX)),
    ("log_level", "log-level", _one_of(*LOG_LEVELS)),
    ("audit_log", "audit-log", _one_of(*AUDIT_LOGS)),
    ("bind_to_all_interfaces", "bind_to_all_interfaces", _yes_or_no),
    ("compaction_mode", "auto-compaction-mode", _one_of(*COMPACTION_MODES)),
    (
        "compaction_retention",
        "auto-compaction-retention",
        _text(_RETENTION, "a duration such as 1h or 30m, or a number", none="0"),
    ),
    ("early_compaction", "early-compaction", _yes_or_no),
    ("tls", "tls", _yes_or_no),
    ("auth_enabled", "auth-enabled", _yes_or_no),
    ("reserved_prefixes", "reserved-prefixes", _prefixes),
    ("enable_v2", "enable-v2", _yes_or_no),
    ("legacy_port", "legacy-port", _whole(0, 65535)),
    ("has_insecure_http", "bind_with_insecure_http", _yes_or_no),
    ("cipher_suites", "tls_cipher_suites", _parsed(parse_suites)),
    ("extra_sans", "certificate-extra-sans", _names),
    ("network_profile", "network-profile", _one_of(*PROFILES, MEASURED)),
    ("leader_zone", "leader-zone", _text(_ZONE, "the name of an availability zone")),
    ("warning_days", "certificate-expiry-warning-days", _whole(0, 365)),
    ("snapshot_schedule", "snapshot-schedule", _calendar),
    ("has_default_schedule", "snapshot-schedule", lambda value: not str(value).strip()),
    ("snapshot_retention", "snapshot-retention", _whole(1, 1000)),
    ("recovery_window_s", "recovery-window", _parsed(parse_window)),
    ("has_drill", "restore-drill", _yes_or_no),
    ("archive_age_s", "archive-age", _whole(0, 3600)),
    ("memory_limit_bytes", "memory-limit", _size_or_none(MEMORY_LIMIT_MIN)),
    ("metrics_port", "metrics-port", _whole(0, METRICS_PORT_MAX)),
    ("refresh_pause", "pause-after-unit-refresh", _one_of("none", "first", "all")),
    ("dead_after_s", "remove-dead-members-after", _dead_after),
)
"""A field of `Settings`, its option, and how that is read."""


def load_settings(options: Mapping[str, Option]) -> tuple[Settings, tuple[Problem, ...]]:
    """Read the charm's options; with problems, the settings must not reach the engine."""
    values: dict[str, Any] = {}
    problems: list[Problem] = []
    for field, option, read in _OPTIONS:
        if option not in options:
            continue
        try:
            value = read(options[option])
        except _UnusableError as error:
            problems.append(Problem(option, str(error)))
        else:
            values |= {} if value is None else {field: value}
    settings = Settings(**values)
    if settings.has_insecure_http and not settings.legacy_port:
        settings = replace(settings, legacy_port=INSECURE_HTTP_PORT)
    wrong = {problem.option for problem in problems}
    problems += [one for one in _check_together(settings) if one.option not in wrong]
    return settings, tuple(problems)


def choose_timing(settings: Settings, round_trip_ms: int) -> Settings:
    """Return settings with the timing of the network profile.

    An operator's own numbers win over a profile. `measured` takes the slowest round trip between
    two members: a heartbeat as long, which etcd's guide calls right, and ten of those until an
    election.
    """
    default = Settings()
    if (settings.heartbeat_ms, settings.election_ms) != (
        default.heartbeat_ms,
        default.election_ms,
    ):
        return settings
    if settings.network_profile == MEASURED:
        heartbeat_ms = min(HEARTBEAT_MS_MAX, max(default.heartbeat_ms, round_trip_ms))
        election_ms = min(ELECTION_MS_MAX, heartbeat_ms * ELECTION_HEARTBEATS)
    else:
        heartbeat_ms, election_ms = PROFILES[settings.network_profile]
    return replace(settings, heartbeat_ms=heartbeat_ms, election_ms=election_ms)


def check_engine(settings: Settings, founded_with: str) -> tuple[Problem, ...]:
    """Find an engine that is not the one that the cluster was founded with, if it was."""
    if founded_with in ("", settings.engine):
        return ()
    reason = (
        f"the cluster was founded with {founded_with!r}: set it back; to change the engine, deploy "
        "another application and restore a snapshot there"
    )
    return (Problem("engine", reason),)


def _is_too_long(settings: Settings) -> bool:
    """Whether etcd does not start with the retention."""
    found = _RETENTION.fullmatch(settings.compaction_retention)
    assert found is not None, "it was read by this pattern"
    if settings.compaction_mode == "revision":
        return int(found[1]) > ETCD_RETENTION_MAX
    return int(found[1]) * _UNIT_S[found[2]] > ETCD_RETENTION_S_MAX


def _check_together(settings: Settings) -> Iterator[Problem]:
    """Find options that are valid alone and invalid together."""
    ports = (settings.client_port, settings.peer_port)
    if settings.client_port == settings.peer_port:
        yield Problem("management_port", f"{settings.peer_port} is the client port too")
    if settings.legacy_port in ports:
        yield Problem(
            settings.legacy_option, f"{settings.legacy_port} is in use by another option"
        )
    if settings.has_insecure_http and settings.legacy_port != INSECURE_HTTP_PORT:
        reason = f"it means port {INSECURE_HTTP_PORT}, but legacy-port is {settings.legacy_port}"
        yield Problem("bind_with_insecure_http", f"{reason}: reset one of them")
    missing = [name for name in NEEDED_BY_ETCD if name not in settings.cipher_suites]
    if settings.engine == "etcd" and settings.cipher_suites and missing:
        yield Problem("tls_cipher_suites", f"add {','.join(missing)}, which the engine etcd needs")
    retention = settings.compaction_retention
    if settings.compaction_mode == "revision" and not retention.isdigit():
        reason = f"{retention} is no number of revisions, as the mode wants"
        yield Problem("auto-compaction-retention", reason)
    elif settings.engine == "etcd" and _is_too_long(settings):
        reason = f"{retention} is more than etcd can count: set it to 0 to keep all"
        yield Problem("auto-compaction-retention", reason)
    if settings.audit_log != "off" and settings.engine != "raftkv":
        yield Problem("audit-log", f"the engine {settings.engine} has none: set it to off")
    least_ms = settings.heartbeat_ms * ELECTION_HEARTBEATS_MIN
    if settings.election_ms < least_ms:
        reason = f"{settings.election_ms} is less than five heartbeats ({least_ms})"
        yield Problem("election_timeout", reason)
