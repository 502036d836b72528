"""Recognising damaged data in the log of an etcd that does not start."""

import re
from collections.abc import Sequence
from typing import Final

from etcd_charm.cluster.damage import Cause, Damage

_SIGNS: Final = {
    Cause.DAMAGED: re.compile(
        r"wal(pb)?: (crc mismatch|max entry size limit exceeded|slice bounds out of range)"
        r"|wal: snapshot (not found|mismatch)"
        r"|invalid database|checksum error|file size too small"
        r"|freepages: failed to get all reachable pages|invalid freelist page"
        r"|assertion failed: Page expected to be"
        r"|failed to find database snapshot file"
        r"|signal SIGBUS"  # the mapped database is shorter than its pages say
        r"|cannot use none as id"  # the log ends before its metadata record
    ),
    Cause.OUTDATED: re.compile(r"tocommit\(\d+\) is out of range"),
}
_FATAL: Final = ('{"level":"fatal"', '{"level":"panic"', "panic: ", "[signal ")
"""Other lines may quote a client's text, or describe a fault that etcd then repaired."""


def find_damage(runs: Sequence[Sequence[str]]) -> Damage | None:
    """Return the damage that one of these processes named as the reason for its end."""
    for line in (line for lines in runs for line in lines if line.startswith(_FATAL)):
        for cause, sign in _SIGNS.items():
            if found := sign.search(line):
                return Damage(cause, f"etcd ended with: {found[0]}")
    return None
