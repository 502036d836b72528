"""The alarms that members raise and clear by themselves."""

from __future__ import annotations

import logging
from dataclasses import field
from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.messages import AlarmType
from raftkv.api.admission import Mode
from raftkv.api.interfaces import Admission, Backend, Consensus, QuotaUsage
from raftkv.replica.codecs.commands import CommandKind, encode_alarm
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import Phase
from raftkv.server.periodic.tasks import SingleProposal
from raftkv.values import NO_MEMBER

CLEAR_PERCENT: Final = 90
"""Below this share of the quota, a member clears its NOSPACE alarm."""
_LOG: Final = logging.getLogger("raftkv.periodic")


@changeable
class AlarmUpkeep:
    """Alarms go through the log, so that all members refuse the same commands."""

    consensus: Consensus
    state: ReplicatedState
    backend: Backend
    admission: Admission
    usage: QuotaUsage
    quota_bytes: int
    _proposal: SingleProposal = field(default_factory=SingleProposal)

    def update_nospace(self) -> None:
        """Raise this member's NOSPACE alarm when it is full, and clear it when it has room."""
        if self.consensus.leader_id == NO_MEMBER or self._proposal.is_pending:
            return
        alarm = self.consensus.member_id, AlarmType.NOSPACE
        is_active = alarm in self.state.alarms.active
        if self._has_room() if is_active else Mode.OVER_QUOTA in self.admission.mode:
            verb, used = "ending" if is_active else "raising", self.backend.used_bytes()
            _LOG.warning(
                "%s alarm NOSPACE: %d of %d bytes are in use", verb, used, self.quota_bytes
            )
            command = encode_alarm(CommandKind.MEMBER_ALARM, *alarm, is_raised=not is_active)
            self._proposal.propose(self.consensus, command)

    def _has_room(self) -> bool:
        """A standby needs no margin: only its primary could make one, and that may have no alarm."""
        if self.state.standby.phase == Phase.FOLLOWING:
            is_below = Mode.OVER_QUOTA not in self.admission.mode
            return is_below and self.usage.live_bytes < self.quota_bytes
        return self.backend.used_bytes() * 100 < self.quota_bytes * CLEAR_PERCENT

    def clear_removed_members(self) -> None:
        """As leader, clear the alarms that removed members have left."""
        consensus = self.consensus
        if consensus.leader_id != consensus.member_id or self._proposal.is_pending:
            return
        for member, kind in self.state.alarms.active:
            if member in consensus.membership.removed:
                _LOG.warning("ending an alarm of member %x, which was removed", member)
                command = encode_alarm(CommandKind.MEMBER_ALARM, member, kind, is_raised=False)
                self._proposal.propose(consensus, command)
                return
