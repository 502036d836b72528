"""The state that is equal on all members at the same log index."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import field

from etcdwire.data_classes import changeable
from raftkv.auth.state import AuthState
from raftkv.auth.v2_state import V2Auth
from raftkv.lease.lessor import Lessor
from raftkv.replica.state.standby import COPY_INCOMPLETE, Phase, StandbyState
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.upkeep.alarms import Alarms
from raftkv.store.v2.tree import TreeV2

# A snapshot replaces the parts, so a service gets a function that returns the current one.
CurrentStore = Callable[[], KeyValueStore]
CurrentTree = Callable[[], TreeV2]
CurrentAuth = Callable[[], AuthState]
CurrentAlarms = Callable[[], Alarms]
CurrentLessor = Callable[[], Lessor]
CurrentV2Auth = Callable[[], V2Auth]


@changeable
class ReplicatedState:
    """Only ``Machine`` changes the data."""

    kv: KeyValueStore
    tree: TreeV2
    auth: AuthState = field(default_factory=AuthState)
    alarms: Alarms = field(default_factory=Alarms)
    lessor: Lessor = field(default_factory=Lessor)
    v2_auth: V2Auth = field(default_factory=V2Auth)
    standby: StandbyState = field(default_factory=StandbyState)
    is_guarded: bool = False
    """Whether auth, an alarm or the standby phase may refuse a request."""

    def read_row(self, row_id: int) -> bytes:
        return self.kv.rows.get(row_id)

    def update_guards(self) -> None:
        """Derive from auth, alarms and the standby phase what is refused and whether leases expire."""
        phase, has_auth = self.standby.phase, self.auth.enabled or self.v2_auth.enabled
        self.kv.incomplete = COPY_INCOMPLETE if phase == Phase.COPYING else None
        self.lessor.is_frozen = phase != Phase.PRIMARY
        self.lessor.is_held = self.alarms.is_stopped
        self.is_guarded = has_auth or bool(self.alarms.active) or phase != Phase.PRIMARY
