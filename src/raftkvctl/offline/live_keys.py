"""How many keys exist after a history of puts and deletions, in little memory."""

from __future__ import annotations

import tempfile
from collections.abc import Iterable
from contextlib import ExitStack
from hashlib import blake2b
from typing import Final

IN_MEMORY_BYTES: Final = 128 << 10
"""Of each part; together they hold more than a million changes. Larger ones are temporary files."""
_PARTS: Final = 128
_DIGEST_BYTES: Final = 12
"""Of a key: among a billion keys, two have the same one in fewer than 1 of 10**11 cases."""


def count_live_keys(changes: Iterable[tuple[bytes, bool]]) -> int:
    """Count by (key, whether it exists then), in the order of time.

    The changes are divided into parts by key, and each part is counted alone.

    Raises:
        OSError: there is no room for temporary files, which take 13 bytes for each change.
    """
    with ExitStack() as stack:
        parts = [
            stack.enter_context(tempfile.SpooledTemporaryFile(IN_MEMORY_BYTES))
            for _ in range(_PARTS)
        ]
        for key, exists in changes:
            digest = blake2b(key, digest_size=_DIGEST_BYTES).digest()
            parts[digest[0] % _PARTS].write(digest + (b"\1" if exists else b"\0"))
        count = 0
        for part in parts:
            part.seek(0)
            data = part.read()
            starts = range(0, len(data), _DIGEST_BYTES + 1)
            last = {data[at : at + _DIGEST_BYTES]: data[at + _DIGEST_BYTES] for at in starts}
            count += sum(last.values())
        return count
