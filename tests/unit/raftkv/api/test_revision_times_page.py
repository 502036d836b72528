"""The key browser shows an exact time only where the member knows it."""

import pytest

from etcdwire.changes.segments import Moment
from etcdwire.changes.times import SLOT_BYTES, pack_moment
from raftkv.api.pages.revision_times import find_time

MOMENTS = [Moment(100, 5), Moment(101, 9), Moment(200, 20, is_late=True), Moment(201, 21)]
SLOTS = b"".join(map(pack_moment, MOMENTS))


@pytest.mark.parametrize(
    ("revision", "time"),
    [
        (3, {"before": 100}),
        (6, {"at": 101}),
        (9, {"at": 101}),
        (10, {"after": 101, "before": 200}),
        (21, {"at": 201}),
        (22, {"after": 201}),
    ],
)
def test_times(revision, time):
    assert find_time(SLOTS, revision) == time
    assert find_time(b"", revision) == {}


def test_a_damaged_slot_gives_no_exact_time():
    damaged = SLOTS[:SLOT_BYTES] + bytes(SLOT_BYTES) + SLOTS[2 * SLOT_BYTES :]
    assert find_time(damaged, 6) == {"before": 200}
