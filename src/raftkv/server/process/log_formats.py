"""The forms of a log line: our text, and etcd's two. Times are UTC, as in all commands."""

from __future__ import annotations

import json
import logging
import time
from datetime import datetime, timezone
from typing import Final

_LEVELS: Final = {"WARNING": "warn", "CRITICAL": "fatal"}


def make_formatter(name: str) -> logging.Formatter:
    """``name`` is ``json``, ``console`` or ``text``."""
    if name != "text":
        return _EtcdFormatter(is_json=name == "json")
    formatter = logging.Formatter("%(asctime)sZ %(levelname)s %(name)s: %(message)s")
    formatter.converter = time.gmtime
    formatter.default_msec_format = "%s.%03d"
    return formatter


class _EtcdFormatter(logging.Formatter):
    def __init__(self, *, is_json: bool) -> None:
        super().__init__()
        self._is_json = is_json

    def format(self, record: logging.LogRecord) -> str:
        created = datetime.fromtimestamp(record.created, timezone.utc)
        fields = {
            "level": _LEVELS.get(record.levelname, record.levelname.lower()),
            "ts": created.strftime("%Y-%m-%dT%H:%M:%S.%fZ"),
            "logger": record.name,
            "caller": f"{record.filename}:{record.lineno}",
            "msg": record.getMessage(),
        }
        trace = self.formatException(record.exc_info) if record.exc_info else record.exc_text
        if self._is_json:
            return json.dumps(
                fields | ({"stacktrace": trace} if trace else {}), separators=(",", ":")
            )
        line = "\t".join([fields[name] for name in ("ts", "level", "logger", "caller", "msg")])
        return f"{line}\n{trace}" if trace else line
