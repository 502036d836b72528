"""Members that send the messages of release 0.2.0: nothing again to a new leader, a round for each read.

Each message draws random numbers. So a seed that was recorded with such members only replays with them,
and without the faults that were added later.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import pytest

from raftkv.raft.roles.leader import Leader
from raftkv.replica import forwarding
from raftkv.replica.inputs import AskLeases
from raftkv.replica.step import Replica
from tests.simulation.clusters import faults

_ask_leader = Replica._ask_leader
_take_ask_leases = Replica._take_ask_leases


def _ask_once(self: Replica, asked: AskLeases) -> None:
    before = set(self._leases.asked)
    _take_ask_leases(self, asked)
    for sequence in self._leases.asked.keys() - before:
        _ask_leader(self, sequence)


@contextlib.contextmanager
def as_recorded() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(forwarding, "may_wait", lambda *_: False)
        patch.setattr(Replica, "_ask_leader", lambda *_: None)
        patch.setattr(Replica, "_take_ask_leases", _ask_once)
        patch.setattr(Leader, "is_confirmed_by", lambda *_: False)
        patch.setattr(faults, "has_freezes", lambda _: False)
        yield
