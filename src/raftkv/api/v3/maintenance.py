"""The Maintenance service."""

from __future__ import annotations

import re
from functools import partial
from typing import Final

from etcdwire import errors
from etcdwire import messages as m
from etcdwire.data_classes import changeable
from etcdwire.messages import AlarmType
from etcdwire.protobuf import decode_request, encode
from etcdwire.soundness import UNSOUND
from raftkv.api.access import Authorizer
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import Call, InterceptedCall, LongCall, mark_applied
from raftkv.api.headers import ResponseHeaders
from raftkv.api.interfaces import Backend, Consensus, StandbyControl
from raftkv.api.proposer import Proposer
from raftkv.api.scheduler import Scheduler
from raftkv.api.settings import Limits
from raftkv.api.versions import API_VERSION, CLUSTER_VERSION, STORAGE_VERSION
from raftkv.api.waiters import OnReady, as_error
from raftkv.replica.codecs.commands import CommandKind, encode_alarm
from raftkv.replica.state.replicated import CurrentAlarms, CurrentStore
from raftkv.replica.state.standby import describe
from raftkv.store.upkeep.hashes import KeyValueHash
from raftkv.values import NO_MEMBER, MemberId

_VERSION: Final = re.compile(r"\d{1,19}\.\d{1,19}(\.\d{1,19})?", re.ASCII)
_MAJOR, _MINOR = map(int, CLUSTER_VERSION.split(".")[:2])
_OLDER: Final = [_MAJOR, _MINOR - 1]
"""The only version that etcd goes back to."""


@changeable
class MaintenanceService:
    """Status, alarms, hashes, snapshots, defragmentation and leadership transfer."""

    consensus: Consensus
    store: CurrentStore
    alarms: CurrentAlarms
    backend: Backend
    proposer: Proposer
    barrier: ReadBarrier
    authorizer: Authorizer
    headers: ResponseHeaders
    standby: StandbyControl
    scheduler: Scheduler
    limits: Limits

    def status(self, call: Call, data: bytes) -> None:
        decode_request(m.StatusRequest, data)
        header = self.headers.make()
        problems = [] if self.consensus.leader_id != NO_MEMBER else ["etcdserver: no leader"]
        problems += [
            f"memberID:{member} alarm:{AlarmType.name_of(kind)} "
            for member, kind in sorted(self.alarms().active)
        ]
        if self.consensus.withdrawal:
            problems.append(f"raftkv: {self.consensus.withdrawal}")
        if self.backend.is_unsound:
            problems.append(UNSOUND)
        problems += self._describe_standby()
        call.ok(
            encode(
                m.StatusResponse(
                    header,
                    API_VERSION,
                    self.backend.size_bytes(),
                    self.consensus.leader_id,
                    self.consensus.status.commit_index,
                    self.consensus.term,
                    self.consensus.status.applied_index,
                    problems,
                    self.backend.used_bytes(),
                    self.consensus.status.is_learner,
                    STORAGE_VERSION,
                    self.limits.quota_bytes,
                    m.DowngradeInfo(),
                ),
            ),
        )

    def _describe_standby(self) -> list[str]:
        """Return a standby's role, lag and error; nothing for a primary."""
        part, progress = describe(self.standby.state), self.standby.report()
        texts = [f"raftkv: {part}"] if part else []
        if progress is not None:
            behind = max(progress.source_revision - self.store().revision, 0)
            if part:
                texts.append(f"raftkv: {behind} revisions and {progress.lag_s:.1f} s behind")
            if progress.error:
                texts.append(progress.error)
        return texts

    def alarm(self, call: Call, data: bytes) -> None:
        """List, raise or clear alarms."""
        request = decode_request(m.AlarmRequest, data)
        if request.action == m.AlarmAction.GET:
            self._list_alarms(call, request)
            return
        if call.identity is not None and not call.identity.rights.is_root:
            raise errors.PERMISSION_DENIED.copy()
        is_raised = request.action == m.AlarmAction.ACTIVATE
        if not is_raised and request.action != m.AlarmAction.DEACTIVATE:
            raise errors.UNKNOWN_ALARM_ACTION.copy()
        if is_raised and request.alarm == AlarmType.NONE:
            call.ok(encode(m.AlarmResponse(self.headers.make())))  # as in etcd
            return
        command = encode_alarm(
            CommandKind.ALARM, request.memberID, request.alarm, is_raised=is_raised
        )
        changed = [m.AlarmMember(request.memberID, request.alarm)]

        def respond(body: bytes) -> None:
            call.ok(
                encode(
                    m.AlarmResponse(
                        self.headers.make(), changed if has_matched_alarm(body) else []
                    )
                )
            )

        self.proposer.propose(InterceptedCall(call, respond), command)

    def _list_alarms(self, call: Call, request: m.AlarmRequest) -> None:
        def respond(call: Call) -> None:
            found = [
                m.AlarmMember(member, kind)
                for member, kind in sorted(self.alarms().active)
                if request.alarm in (AlarmType.NONE, kind)
            ]
            call.ok(encode(m.AlarmResponse(self.headers.make(), found)))

        self.barrier.read(call, respond)

    def hash_kv(self, call: Call, data: bytes) -> None:
        """Hash this member's keys, in slices."""
        request = decode_request(m.HashKVRequest, data)
        store = self.store()
        store.check_revision(request.revision)
        work = KeyValueHash(store, request.revision)
        self.scheduler.catch_ups.add(partial(self._hash_slice, LongCall(call), data, work))

    def _hash_slice(self, call: LongCall, data: bytes, work: KeyValueHash) -> bool:
        """Hash some rows; whether more follow."""
        if not call.is_open:
            return False
        try:
            if not work.is_of(self.store()):  # a snapshot took its place
                self.hash_kv(call.end(), data)
            elif work.step():
                header = self.headers.make()
                # etcd says -1 before the first compaction
                compacted = work.compact_revision or -1
                ended = call.end()
                if self.barrier.is_unidentified(ended):
                    ended.fail(errors.AUTH_OLD_REVISION)
                else:
                    ended.ok(
                        encode(m.HashKVResponse(header, work.value, compacted, work.revision))
                    )
            else:
                return True
        except errors.ApiError as error:
            call.fail(error)
        return False

    def hash(self, call: Call, data: bytes) -> None:
        """Hash all replicated state. It matches only between members at the same index."""
        decode_request(m.HashRequest, data)

        def respond(value: int) -> None:
            # Of no rows it is 0, which clients take for a hash that is missing.
            call.ok(encode(m.HashResponse(self.headers.make(), value or 1)))

        self.backend.hash_backend(respond)

    def defragment(self, call: Call, data: bytes) -> None:
        decode_request(m.DefragmentRequest, data)

        def done(error: errors.ApiError | None) -> None:
            if error is not None:
                call.fail(error)
                return
            mark_applied(call)
            call.ok(encode(m.DefragmentResponse()))

        self.backend.defragment(done)

    def downgrade(self, call: Call, data: bytes) -> None:
        """Refuse a downgrade: members negotiate their level, so a rollback needs no preparation."""
        request = decode_request(m.DowngradeRequest, data)
        if request.action != m.DowngradeAction.CANCEL:
            if not _VERSION.fullmatch(request.version):
                raise errors.WRONG_DOWNGRADE_VERSION.copy()
            if [int(part) for part in request.version.split(".")][:2] != _OLDER:
                raise errors.INVALID_DOWNGRADE_VERSION.copy()
            raise errors.NO_DOWNGRADE.copy()
        call.ok(encode(m.DowngradeResponse(self.headers.make(), CLUSTER_VERSION)))

    def move_leader(self, call: Call, data: bytes) -> None:
        """Hand leadership to another voter; only the leader takes this call, as in etcd."""
        request = decode_request(m.MoveLeaderRequest, data)
        if self.consensus.leader_id != self.consensus.member_id:
            raise errors.NOT_LEADER.copy()
        if request.targetID not in self.consensus.membership.voters:
            raise errors.BAD_LEADER_TRANSFEREE.copy()
        target = MemberId(request.targetID)
        moved = OnReady(
            lambda: call.ok(encode(m.MoveLeaderResponse(self.headers.make()))), as_error(call.fail)
        )
        self.barrier.confirm_rights(
            call, partial(self.consensus.transfer_leadership, target, moved)
        )


def has_matched_alarm(body: bytes) -> bool:
    """Whether the alarm exists or existed. The result then has a byte after its header."""
    return len(body) > 2 + body[1]
