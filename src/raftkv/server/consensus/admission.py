"""This member's mode, by which ``api.admission`` judges writes."""

from __future__ import annotations

from etcdwire.data_classes import changeable
from etcdwire.errors import NO_SPACE, ApiError
from raftkv.api.admission import NORMAL, Mode
from raftkv.replication.role import StandbyRole
from raftkv.server.disks.member_store import MemberStore
from raftkv.server.periodic.quota import Quota
from raftkv.server.startup.readiness import Readiness


@changeable
class WriteAdmission:
    """Implements ``api.interfaces.Admission``."""

    store: MemberStore
    quota: Quota
    role: StandbyRole
    readiness: Readiness
    quota_bytes: int

    @property
    def mode(self) -> Mode:
        store, files = self.store, self.store.files
        mode = Mode.DISK_FULL if store.space.is_full else NORMAL
        if files.used_bytes > self.quota_bytes and self.quota.is_exceeded:
            mode |= Mode.OVER_QUOTA
        if files.thread.is_out_of_space:
            mode |= store.stall & Mode.STALLED
        return mode | Mode.AWAITING_COPY if self.role.is_beginning else mode

    def explain_mode(self) -> ApiError:
        return self.role.find_refusal(is_ready=self.readiness.is_ready) or NO_SPACE.copy()
