"""``--log-outputs``, ``--log-format`` and log rotation. A bad value costs a warning, never the start."""

from __future__ import annotations

import json
from typing import Final

from etcdwire.data_classes import frozen
from raftkv.server.settings.flags import RawConfig

STDERR: Final = "stderr"
STDOUT: Final = "stdout"
_ALIASES: Final = {"default": STDERR, "systemd/journal": STDERR}
"""systemd connects standard error to the journal."""
_ROTATION_DEFAULTS: Final = {
    "maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": False, "compress": False,
}  # fmt: skip


@frozen
class Rotation:
    """etcd's settings. An age or a count of 0 keeps all backups."""

    size_bytes: int
    age_s: int
    backups_count: int
    is_local_time: bool
    compresses: bool


@frozen
class LogSettings:
    """Where the log goes, and in which form."""

    outputs: tuple[str, ...] = (STDERR,)
    format: str = ""
    """``json`` or ``console``. If empty, standard error gets text and the others JSON."""
    rotation: Rotation | None = None
    problems: tuple[str, ...] = ()


def read_log_settings(raw: RawConfig) -> LogSettings:
    words = filter(None, map(str.strip, raw.text("log-outputs").split(",")))
    outputs = tuple(dict.fromkeys(_ALIASES.get(word, word) for word in words)) or (STDERR,)
    form = raw.text("log-format")
    try:
        if form not in ("", "json", "console"):
            raise ValueError(f"--log-format is {form!r}: give json or console")  # noqa: TRY301 - like the others
        rotation = _read_rotation(raw, outputs) if raw.switch("enable-log-rotation") else None
    except ValueError as error:
        return LogSettings(problems=(f"{error}; log lines go to standard error",))
    return LogSettings(outputs, form, rotation)


def _read_rotation(raw: RawConfig, outputs: tuple[str, ...]) -> Rotation:
    if len({*outputs} - {STDERR, STDOUT}) != 1:
        raise ValueError("--enable-log-rotation needs exactly one file in --log-outputs")
    text = raw.text("log-rotation-config-json")
    problem = (
        f"--log-rotation-config-json is {text!r}: write it like {json.dumps(_ROTATION_DEFAULTS)}"
    )
    try:
        given = {name.lower(): value for name, value in json.loads(text or "{}").items()}
    except (ValueError, AttributeError):
        raise ValueError(problem) from None
    values = {name: given.get(name, default) for name, default in _ROTATION_DEFAULTS.items()}
    for name, value in values.items():
        if type(value) is not type(_ROTATION_DEFAULTS[name]) or value < 0:
            raise ValueError(problem)
    return Rotation(
        (values["maxsize"] or _ROTATION_DEFAULTS["maxsize"]) << 20,
        values["maxage"] * 86_400,
        values["maxbackups"],
        values["localtime"],
        values["compress"],
    )
