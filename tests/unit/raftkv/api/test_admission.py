"""Modes that apply together: the strictest verdict wins."""

import pytest

from raftkv.api.admission import Mode, Write, judge


@pytest.mark.parametrize(
    ("modes", "verdicts"),
    [
        (Mode.NORMAL, "ACCEPT ACCEPT ACCEPT"),
        (Mode.OVER_QUOTA | Mode.DISK_FULL, "REFUSE ACCEPT ACCEPT"),
        (Mode.OVER_QUOTA | Mode.BACKLOG, "REFUSE HOLD ACCEPT"),
        (Mode.DISK_FULL | Mode.AWAITING_COPY, "REFUSE REFUSE ACCEPT"),
        (Mode.DISK_FULL | Mode.STALLED, "REFUSE HOLD HOLD"),
        (Mode.STALLED | Mode.LOG_STALLED, "HOLD HOLD REFUSE"),
    ],
)
def test_the_strictest_mode_decides(modes: Mode, verdicts: str) -> None:
    assert [judge(modes, write).name for write in Write] == verdicts.split()
