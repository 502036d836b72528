"""Settings of the audit log (``--audit-log`` and its further flags)."""

from __future__ import annotations

import os

from etcdwire.data_classes import frozen
from raftkv.api.audit.lines import AuditFilter
from raftkv.server.settings.flag_values import ConfigError
from raftkv.server.settings.flags import RawConfig


@frozen
class AuditSettings:
    """Where the audit log goes, and what belongs into it."""

    file: str
    """A path, or ``stderr``."""
    wanted: AuditFilter
    size_max: int = 0
    """Bytes of one file; 0 for any."""
    former_max: int = 0
    """Files that were full, and are kept; 0 for all."""


def read_audit_settings(raw: RawConfig) -> AuditSettings | None:
    """None when there is no audit log.

    Raises:
        ConfigError: a filter without a log, or a file in a directory that does not exist.
    """

    def words(name: str) -> tuple[str, ...]:
        return tuple(filter(None, raw.text(name).split(",")))

    def prefixes(name: str) -> tuple[bytes, ...]:
        return tuple(word.encode("utf-8", "surrogateescape") for word in words(name))

    wanted = AuditFilter(
        raw.switch("audit-log-reads"),
        prefixes("audit-log-prefixes"),
        prefixes("audit-log-excluded-prefixes"),
        frozenset(words("audit-log-users")),
        frozenset(words("audit-log-excluded-users")),
    )
    file = raw.text("audit-log")
    if not file:
        if wanted != AuditFilter():
            raise ConfigError("--audit-log is missing: its further flags say only what to log")
        return None
    if file != "stderr" and not os.path.isdir(os.path.dirname(file) or "."):  # noqa: PTH112,PTH120
        raise ConfigError(f"--audit-log {file}: there is no such directory: create it first")
    megabytes, former_max = raw.number("audit-log-maxsize"), raw.number("audit-log-maxbackup")
    if megabytes < 0 or former_max < 0:
        raise ConfigError("--audit-log-maxsize and --audit-log-maxbackup cannot be negative")
    return AuditSettings(file, wanted, megabytes * 1_000_000, former_max)
