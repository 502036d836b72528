"""Signs that a well-formed import file does not hold what its author meant.

None of them is proof: values may be empty, and keys may be binary or look like base64.
"""

from __future__ import annotations

import base64
from collections.abc import Iterator

from raftkvctl import printing
from raftkvctl.keys.export_format import Record


class Doubts:
    """Sees every record of a file, and then judges the file."""

    def __init__(self) -> None:
        self._has_values: dict[int, bool] = {}
        """By etcdctl response."""
        self._first_key = b""
        self._seems_encoded = True
        self._seems_decoded = True

    def note(self, record: Record) -> None:
        self._first_key = self._first_key or record.key
        if record.response:
            if not self._has_values.get(record.response):
                self._has_values[record.response] = bool(record.value)
            self._seems_encoded = False
            self._seems_decoded = self._seems_decoded and not _is_text(record.key)
        else:
            self._seems_encoded = self._seems_encoded and _is_base64(record)
            self._seems_decoded = False

    def may_lack_value(self, record: Record) -> bool:
        """Whether it comes from a response without any value, as ``get --keys-only`` prints."""
        return not self._has_values.get(record.response, True)

    def list_warnings(self) -> Iterator[str]:
        key = printing.quoted(self._first_key)
        if not self._first_key:
            yield "the file has no keys"
        elif self._seems_encoded:
            yield (
                f"all keys and values look like base64, such as {key}, and are not decoded. If "
                'they come from etcdctl, name the fields "key_base64" and "value_base64"'
            )
        elif self._seems_decoded:
            yield (
                f"all keys are binary, such as {key}. If a filter has already decoded their "
                "base64, import etcdctl's own output instead"
            )
        if not all(self._has_values.values()):
            yield "the file lists keys without values, as `get --keys-only` does: they count as empty"


def _is_text(data: bytes) -> bool:
    return data.decode(errors="surrogateescape").isprintable()


def _is_base64(record: Record) -> bool:
    try:
        base64.b64decode(record.value, validate=True)
        return _is_text(base64.b64decode(record.key, validate=True))
    except ValueError:
        return False
