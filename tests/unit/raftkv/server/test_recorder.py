"""Samples tell of what came and went between them."""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter
from pathlib import Path
from typing import Any

import pytest

from etcdwire.messages import AlarmType
from etcdwire.own_services.samples import MemberSample
from etcdwire.own_services.standby import STOP_MARK
from raftkv.server.samples.recorder import LOOK_S, Recorder
from raftkv.store.upkeep.alarms import Alarms
from raftkv.values import Member, MemberId, Membership
from tests.kit.one_member import OneMember

ALARMS = {
    "quota": [(9, AlarmType.NOSPACE)],
    "damage": [(9, AlarmType.CORRUPT)],
    "stop": [(STOP_MARK << 48, AlarmType.NOSPACE), (STOP_MARK << 48, AlarmType.CORRUPT)],
}
CONDITIONS: dict[str, Callable[[MemberSample], object]] = {
    "is_disk_full": attrgetter("is_disk_full"),
    "is_full": attrgetter("is_database_full"),
    "quota": attrgetter("is_database_full"),
    "damage": attrgetter("is_corrupt"),
    "stop": lambda one: one.is_stopped and not (one.is_corrupt or one.is_database_full),
    "is_cut_off": lambda sample: sample.peers[0].trouble,
}


class WithPeer(OneMember):
    last_index = 0
    is_cut_off = False

    @property
    def membership(self) -> Membership:
        ids = self.member_id, MemberId(9)
        return Membership({one: Member(one, f"m{one}", (), ()) for one in ids})

    def trouble(self, member_id: MemberId) -> str:
        return "refused" if self.is_cut_off and member_id != self.member_id else ""


def record(condition: str, looks: str, folder: Path) -> str:
    """Which samples have a condition. Each has four looks; ``x`` is one at which it holds."""
    host: Any = WithPeer()
    now_s = 1000.0
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("time.monotonic", lambda: now_s)
        patch.setattr("time.time", lambda: now_s)
        recorder = Recorder(
            host,
            host.machine.state,
            host.machine.local,
            host.metrics,
            host,
            host,
            host,
            folder / "none" / "samples",
            4 * LOOK_S,
        )
        recorder.start()
        try:
            for look in looks.replace(" ", ""):
                now_s += LOOK_S
                if condition in ALARMS:
                    host.machine.state.alarms = Alarms(ALARMS[condition] if look == "x" else ())
                else:
                    setattr(host, condition, look == "x")
                host.later.pop()()
        finally:
            recorder.stop()
    return "".join("x" if CONDITIONS[condition](one) else "-" for one in recorder.read(0, 1 << 60))


@pytest.mark.parametrize("condition", CONDITIONS)
@pytest.mark.parametrize(
    ("looks", "samples"),
    [
        ("---- -xx- ----", "-x-"),
        ("---x xxxx xxx-", "xx-"),
        ("---x -xx- ----", "xx-"),
        ("---- -x-- ----", "---"),
    ],
)
def test_what_lasted_is_told(condition: str, looks: str, samples: str, tmp_path: Path) -> None:
    assert record(condition, looks, tmp_path) == samples


def test_a_peer_that_starts_a_moment_later_is_no_problem(tmp_path: Path) -> None:
    assert record("is_cut_off", "-xx- ----", tmp_path) == "--"
