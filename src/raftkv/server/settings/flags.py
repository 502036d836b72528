"""Reading etcd's flags: from the command line, the environment and a file.

Precedence as in etcd: with ``--config-file`` the file alone counts; else a flag beats its
``ETCD_*`` variable, which beats the default.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from etcdwire.data_classes import frozen
from etcdwire.texts.saved_text import decode_text
from raftkv.server.settings import unserved
from raftkv.server.settings.flag_table import FLAGS, Flag
from raftkv.server.settings.flag_values import (
    ConfigError,
    is_duration,
    parse_duration_s,
    parse_nanoseconds,
    parse_number,
    parse_switch,
    unquote,
)
from raftkv.server.settings.unserved import REFUSED, RENAMED

if TYPE_CHECKING:
    import yaml

__all__ = [
    "BY_NAME",
    "FLAGS",
    "REFUSED",
    "ConfigError",
    "Flag",
    "RawConfig",
    "parse_duration_s",
    "read",
]


Value = str | int | bool


_PLANE: Final = "client-transport-security"
_PEER_PLANE: Final = "peer-transport-security"

BY_NAME: Final = {flag.name: flag for flag in FLAGS}

NAMES: Final = frozenset({"name", "data-dir", "wal-dir", "initial-cluster-token"})
"""Kept to the letter, quotes and all: a member finds its data by them."""


@frozen
class RawConfig:
    """Every flag's value, typed as its default, and which were given."""

    values: dict[str, Value]
    given: frozenset[str] = field(default_factory=frozenset)
    warnings: tuple[str, ...] = ()
    """What was taken and changes nothing; a line each."""

    def text(self, name: str) -> str:
        """A text flag."""
        return str(self.values[name])

    def number(self, name: str) -> int:
        """A number flag."""
        return int(self.values[name])

    def switch(self, name: str) -> bool:
        """A boolean flag."""
        return bool(self.values[name])


_NEVER_REFUSED: Final = ("log-format", "enable-log-rotation", "log-rotation-config-json")
"""Earlier releases took any value for these. ``log_settings`` warns of a bad one."""


def _take_leniently(flag: Flag, value: object) -> Value:
    if isinstance(flag.default, bool):
        return not unserved.is_off(value and unquote(str(value)))
    return json.dumps(value, default=str) if isinstance(value, dict) else unquote(str(value or ""))


class _Settings:
    """What one source after the other says; the last word counts."""

    def __init__(self) -> None:
        self.given: dict[str, Value] = {}
        self.warnings: list[str] = []
        self._is_debug = False

    def take(self, name: str, value: object, where: str) -> bool:
        """Take one setting as text, or as YAML understood it; False when it is unknown.

        Raises:
            ConfigError: it is refused, or its value makes no sense; names ``where``.
        """
        name = RENAMED.get(name, name)
        if (plain := name.removeprefix("experimental-")) in _NEVER_REFUSED:
            self.given[plain] = _take_leniently(BY_NAME[plain], value)
        elif name in BY_NAME:
            self.given[name] = _typed(BY_NAME[name], value, where)
        elif name in REFUSED:
            if not unserved.is_off(value):
                raise ConfigError(f"{where} is refused: {REFUSED[name]}")
        elif name == "debug":
            self._is_debug = not unserved.is_off(value) and parse_switch(
                unquote(str(value)), where
            )
        elif reason := unserved.reason_without_effect(name):
            if name == "feature-gates":
                unserved.check_feature_gates(unquote(str(value or "")), where)
            if not unserved.is_off(value):
                self.warnings.append(f"{where} changes nothing: {reason}")
        else:
            return False
        return True

    def finish(self) -> RawConfig:
        """With the defaults for the rest."""
        if self._is_debug:
            self.given["log-level"] = "debug"
        values = {flag.name: flag.default for flag in FLAGS} | self.given
        return RawConfig(values, frozenset(self.given), tuple(self.warnings))


def _typed(flag: Flag, value: object, where: str) -> Value:
    """A value in the type of the flag's default."""
    default = flag.default
    if value is None:
        return default
    if isinstance(value, list):
        value = ",".join(str(item) for item in value)
    if flag.name in NAMES:
        return str(value)
    if flag.name == "proxy" and isinstance(value, bool):
        return "on" if value else "off"  # which YAML takes for yes and no
    text = unquote(str(value))
    if isinstance(default, bool):
        return parse_switch(text, where)
    if isinstance(default, int):
        return parse_number(text, where)
    return ",".join(unquote(item) for item in text.split(","))


def read(arguments: Sequence[str], environment: Mapping[str, str]) -> RawConfig:
    """Read flags, environment and file.

    Raises:
        ConfigError: names the flag or key and the remedy.
    """
    flags = _Settings()
    _read_arguments(arguments, flags)
    path = flags.given.get("config-file") or unquote(environment.get("ETCD_CONFIG_FILE", ""))
    if path:
        settings = _Settings()
        others = sorted(flags.given.keys() - {"config-file"})
        if others:
            names = ", ".join(f"--{name}" for name in others)
            settings.warnings.append(f"--config-file counts alone: {names} changes nothing")
        _read_file(Path(str(path)), settings)
        return settings.finish()
    settings = _Settings()
    _read_environment(environment, settings)
    _read_arguments(arguments, settings)  # again: they count more
    return settings.finish()


def _read_environment(environment: Mapping[str, str], settings: _Settings) -> None:
    unknown = []
    for variable, text in environment.items():
        if not variable.startswith("ETCD_") or not text:
            continue
        name = variable[5:].lower().replace("_", "-")
        if not settings.take(name, text, f"environment variable {variable}"):
            unknown.append(variable)
    if unknown:
        names = ", ".join(sorted(unknown))
        settings.warnings.append(f"environment variables that mean nothing here: {names}")


def find_question(arguments: Sequence[str]) -> str:
    """``version`` or ``help`` when the command line asks for it; a flag's value never does."""
    if arguments and arguments[0] in ("version", "help"):
        return arguments[0]
    try:
        for name, text in _split_arguments(arguments):
            if name in _QUESTIONS and text == "true":
                return _QUESTIONS[name]
    except ConfigError:
        pass  # said when the arguments are read
    return ""


_QUESTIONS: Final = {"version": "version", "help": "help", "h": "help"}


def _read_arguments(arguments: Sequence[str], settings: _Settings) -> None:
    for name, text in _split_arguments(arguments):
        if name not in _QUESTIONS and not settings.take(name, text, f"flag --{name}"):
            raise ConfigError(f"flag provided but not defined: -{name} (see raftkvd --help)")


def _split_arguments(arguments: Sequence[str]) -> Iterator[tuple[str, str]]:
    """(flag, value) of each flag, as Go reads them."""
    rest = list(arguments)
    while rest:
        word = rest.pop(0)
        if not word.startswith("-") or word in ("-", "--"):
            raise ConfigError(f"'{word}' is not a valid flag")
        name, equals, text = word.lstrip("-").partition("=")
        if not equals and _stands_alone(name):
            text = "true"
        elif not equals and rest:
            text = rest.pop(0)
        elif not equals and _is_known(name):
            raise ConfigError(f"flag needs an argument: -{name}")
        yield name, text


def _is_known(name: str) -> bool:
    return name in BY_NAME or name in RENAMED or bool(unserved.reason_without_effect(name))


def _stands_alone(name: str) -> bool:
    if name in _QUESTIONS:
        return True
    if name in BY_NAME:
        return isinstance(BY_NAME[name].default, bool)
    return unserved.is_switch(name)


_SECURITY_KEYS: Final = (
    "cert-file", "key-file", "client-cert-auth", "trusted-ca-file", "auto-tls",
    "client-cert-file", "client-key-file",
)  # fmt: skip
"""Of both sections; the flags for peers have ``peer-`` before them."""
_SECURITY_KEYS_OF: Final = {
    _PLANE: {
        "client-crl-file": "client-crl-file",
        "crl-file": "client-crl-file",
        "allowed-cn": "client-cert-allowed-cn",
        "allowed-hostname": "client-cert-allowed-hostname",
        "skip-client-san-verification": "peer-skip-client-san-verification",
    },
    _PEER_PLANE: {
        "crl-file": "peer-crl-file",
        "allowed-cn": "peer-cert-allowed-cn",
        "allowed-hostname": "peer-cert-allowed-hostname",
        "skip-client-san-verification": "peer-skip-client-san-verification",
    },
}


def _read_file(path: Path, settings: _Settings) -> None:
    data = _load_yaml(path)
    if not data:
        settings.warnings.append(f"--config-file {path} is empty: all defaults count")
    for key, value in data.items():
        name, where = str(key), f"--config-file {path}: {key}"
        if name in (_PLANE, _PEER_PLANE):
            _read_plane(name, value or {}, where, settings)
            continue
        flag = BY_NAME.get(RENAMED.get(name, name))
        if flag is not None and is_duration(str(flag.default)) and _is_bare_number(value):
            value = parse_nanoseconds(str(value), where)
        if name == "feature-gates" and isinstance(value, dict):
            value = ",".join(f"{gate}={is_on}" for gate, is_on in value.items())
        if not settings.take(name, value, where):
            raise ConfigError(f"--config-file {path}: unknown key {name!r}")


def _load_yaml(path: Path) -> dict[Any, Any]:
    try:
        text = decode_text(path.read_bytes())
    except OSError as error:
        raise ConfigError(f"cannot read --config-file {path}: {error.strerror}") from None
    except ValueError as error:
        raise ConfigError(f"--config-file {path}: {error}") from None
    import yaml  # noqa: PLC0415 - a tenth of a start, and whoever has flags only needs none

    try:
        data = yaml.safe_load(text)
    except yaml.YAMLError as error:
        problem = _find_no_break_space(text) or _describe(error)
        raise ConfigError(f"--config-file {path} is not YAML: {problem}") from None
    if data is None:
        return {}
    if not isinstance(data, dict):
        problem = _find_no_break_space(text) or "expected keys and values, as in name: m1"
        raise ConfigError(f"--config-file {path}: {problem}")
    return data


def _describe(error: yaml.YAMLError) -> str:
    """In one line: what is wrong, and where."""
    mark = getattr(error, "problem_mark", None)
    if mark is not None:
        return f"line {mark.line + 1}: {getattr(error, 'problem', '')}"
    return " ".join(str(error).split())


def _find_no_break_space(text: str) -> str:
    """It looks like the space that YAML wants behind a colon; empty when there is none."""
    before, found, _ = text.partition("\N{NO-BREAK SPACE}")
    if not found:
        return ""
    line = before.count("\n") + 1
    return f"line {line} has a no-break space, as web pages do: type a plain one"


def _is_bare_number(value: object) -> bool:
    if isinstance(value, str):
        return value.isascii() and value.isdigit()
    return isinstance(value, int | float) and not isinstance(value, bool)


def _read_plane(plane: str, data: object, where: str, settings: _Settings) -> None:
    """One of the two sections on certificates."""
    if not isinstance(data, dict):
        raise ConfigError(f"{where} expected keys and values below it")
    prefix = "peer-" if plane == _PEER_PLANE else ""
    names = {key: f"{prefix}{key}" for key in _SECURITY_KEYS} | _SECURITY_KEYS_OF[plane]
    for key, value in data.items():
        if key in names:
            settings.take(names[key], value, f"{where}.{key}")
        elif not unserved.is_off(value):
            raise ConfigError(f"{where}.{key} is not served")
