"""Settings of a standby: its primary and the credentials for it."""

from __future__ import annotations

from raftkv.replication.settings import FollowSettings
from raftkv.server.settings.flag_values import ConfigError
from raftkv.server.settings.flags import RawConfig


def read_following(raw: RawConfig) -> FollowSettings:
    """The flags ``--follow*``.

    Raises:
        ConfigError: they do not fit together.
    """
    endpoints = tuple(url.strip() for url in raw.text("follow").split(",") if url.strip())
    for url in endpoints:
        if not url.startswith(("http://", "https://")):
            raise ConfigError(f"--follow: {url!r}: write http://HOST:PORT or https://HOST:PORT")
    settings = FollowSettings(
        endpoints,
        raw.text("follow-trusted-ca-file"),
        raw.text("follow-cert-file"),
        raw.text("follow-key-file"),
        raw.text("follow-user"),
        raw.text("follow-password-file"),
    )
    if bool(settings.cert_file) != bool(settings.key_file):
        raise ConfigError("--follow-cert-file and --follow-key-file must be given together")
    if bool(settings.user) != bool(settings.password_file):
        raise ConfigError("--follow-user and --follow-password-file must be given together")
    return settings
