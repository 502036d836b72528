"""How much address space a store maps. It costs no memory, but ``ulimit -v`` counts it."""

from __future__ import annotations

import resource
from typing import Final

MAP_BYTES: Final = 256 << 30
"""LMDB never grows past the quota that the store enforces."""
SHARES: Final = 3
"""Of a limit: the store, its copy in a defragmentation or a snapshot, and all other memory."""
MARGIN_PERCENT: Final = 125
"""Of the quota. The file also has free pages, and writes that were under way."""


def _read_limit() -> int:
    limit = resource.getrlimit(resource.RLIMIT_AS)[0]
    return SHARES * MAP_BYTES if limit == resource.RLIM_INFINITY else limit


def find_smaller_map() -> int:
    """Return the size to use if ``MAP_BYTES`` cannot be mapped, in whole MiB."""
    return min(_read_limit(), MAP_BYTES) // SHARES >> 20 << 20


def describe_limit() -> str:
    """Return a remark for an error message; empty without a limit."""
    limit = _read_limit()
    if limit >= SHARES * MAP_BYTES:
        return ""
    return f"; the address space is limited to {limit >> 20} MiB: raise ulimit -v or LimitAS"


def describe_shortage(quota_bytes: int) -> str:
    """Return why no mapping fits this quota; empty if one does."""
    needed = min(quota_bytes * MARGIN_PERCENT // 100, MAP_BYTES)
    if needed <= find_smaller_map() or _read_limit() > MAP_BYTES:
        return ""
    return (
        f"a quota of {quota_bytes >> 20} MiB does not fit{describe_limit()}, or lower "
        f"--quota-backend-bytes to {find_smaller_map() * 100 // MARGIN_PERCENT}"
    )
