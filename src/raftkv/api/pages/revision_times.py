"""When a revision was written, for the key browser."""

from __future__ import annotations

from bisect import bisect_left

from etcdwire.changes.times import SLOT_BYTES, unpack_moments


def find_time(slots: bytes, revision: int) -> dict[str, int]:
    """Return the second as ``at``, or else the bounds ``after`` and ``before`` that are known.

    It bisects the slots, because unpacking a full day of them would delay the event loop.
    """

    def read_revision(number: int) -> int:
        moments = unpack_moments(slots[number * SLOT_BYTES : (number + 1) * SLOT_BYTES])
        return moments[0].revision if moments else 0

    at = bisect_left(range(len(slots) // SLOT_BYTES), revision, key=read_revision)
    bounds = {}
    for moment in unpack_moments(slots[max(at - 1, 0) * SLOT_BYTES : (at + 1) * SLOT_BYTES]):
        if moment.revision < revision:
            bounds["after"] = moment.second
        elif moment.is_late:
            bounds["before"] = moment.second
        else:
            return {"at": moment.second}
    return bounds
