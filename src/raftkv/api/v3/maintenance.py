"""The Maintenance service."""

from __future__ import annotations

import re
from functools import partial
from typing import Final

from etcdwire import errors
from etcdwire import messages as m
from etcdwire.messages import AlarmType
from etcdwire.protobuf import decode_request, encode
from raftkv.api.calls import (
    AlteredCall,
    Call,
    LongCall,
    confirm_rights,
    is_unidentified,
    make_header,
    note_done,
    propose,
    read,
)
from raftkv.api.host import Host
from raftkv.api.versions import API_VERSION, CLUSTER_VERSION, STORAGE_VERSION
from raftkv.api.waiters import OnReady, as_error
from raftkv.replica.codecs.commands import CommandKind, encode_alarm
from raftkv.replica.state.standby import describe
from raftkv.store.upkeep.hashes import KeyValueHash
from raftkv.values import NO_MEMBER, MemberId

_VERSION: Final = re.compile(r"\d{1,19}\.\d{1,19}(\.\d{1,19})?", re.ASCII)
_MAJOR, _MINOR = map(int, CLUSTER_VERSION.split(".")[:2])
_OLDER: Final = [_MAJOR, _MINOR - 1]
"""The only version that etcd goes back to."""


def status(host: Host, call: Call, data: bytes) -> None:
    """Status of this member."""
    decode_request(m.StatusRequest, data)
    header = make_header(host)
    problems = [] if host.leader_id != NO_MEMBER else ["etcdserver: no leader"]
    problems += [
        f"memberID:{member} alarm:{AlarmType.name_of(kind)} "
        for member, kind in sorted(host.machine.alarms.active)
    ]
    problems += _describe_standby(host)
    call.ok(
        encode(
            m.StatusResponse(
                header,
                API_VERSION,
                host.size_bytes(),
                host.leader_id,
                host.replica.commit_index,
                host.term,
                host.replica.applied_index,
                problems,
                host.used_bytes(),
                host.replica.is_learner,
                STORAGE_VERSION,
                host.limits.quota_bytes,
                m.DowngradeInfo(),
            ),
        ),
    )


def _describe_standby(host: Host) -> list[str]:
    """Its part, how far it is, and what is wrong; nothing for a cluster that follows none."""
    part, progress = describe(host.standby), host.following_progress()
    texts = [f"raftkv: {part}"] if part else []
    if progress is not None:
        behind = max(progress.source_revision - host.machine.kv.revision, 0)
        if part:
            texts.append(f"raftkv: {behind} revisions and {progress.lag_s:.1f} s behind")
        if progress.error:
            texts.append(progress.error)
    return texts


def alarm(host: Host, call: Call, data: bytes) -> None:
    """Alarm: list them, raise one, or end one."""
    request = decode_request(m.AlarmRequest, data)
    if request.action == m.AlarmAction.GET:
        _list_alarms(host, call, request)
        return
    if call.identity is not None and not call.identity.rights.is_root:
        raise errors.PERMISSION_DENIED.copy()
    is_raised = request.action == m.AlarmAction.ACTIVATE
    if not is_raised and request.action != m.AlarmAction.DEACTIVATE:
        raise errors.UNKNOWN_ALARM_ACTION.copy()
    if is_raised and request.alarm == AlarmType.NONE:
        call.ok(encode(m.AlarmResponse(make_header(host))))  # as in etcd
        return
    command = encode_alarm(CommandKind.ALARM, request.memberID, request.alarm, is_raised=is_raised)
    changed = [m.AlarmMember(request.memberID, request.alarm)]

    def answer(body: bytes) -> None:
        """Tell of the alarm, if there is or was one."""
        call.ok(encode(m.AlarmResponse(make_header(host), changed if is_concerned(body) else [])))

    propose(host, AlteredCall(call, answer), command)


def is_concerned(body: bytes) -> bool:
    """Whether there is or was an alarm: a byte behind the header, whose length has one byte, says so."""
    return len(body) > 2 + body[1]


def _list_alarms(host: Host, call: Call, request: m.AlarmRequest) -> None:
    def answer(call: Call) -> None:
        found = [
            m.AlarmMember(member, kind)
            for member, kind in sorted(host.machine.alarms.active)
            if request.alarm in (AlarmType.NONE, kind)
        ]
        call.ok(encode(m.AlarmResponse(make_header(host), found)))

    read(host, call, answer)


def hash_kv(host: Host, call: Call, data: bytes) -> None:
    """HashKV: of this member's rows, in slices."""
    request = decode_request(m.HashKVRequest, data)
    store = host.machine.kv
    store.check_revision(request.revision)
    work = KeyValueHash(store, request.revision)
    host.catch_ups.add(partial(_hash_slice, host, LongCall(call), data, work))


def _hash_slice(host: Host, call: LongCall, data: bytes, work: KeyValueHash) -> bool:
    """Hash some rows; whether more follow."""
    if not call.is_open:
        return False
    try:
        if not work.is_of(host.machine.kv):  # a snapshot took its place
            hash_kv(host, call.end(), data)
        elif work.step():
            header = make_header(host)
            # etcd says -1 before the first compaction
            compacted = work.compact_revision or -1
            ended = call.end()
            if is_unidentified(host, ended):
                ended.fail(errors.AUTH_OLD_REVISION)
            else:
                ended.ok(encode(m.HashKVResponse(header, work.value, compacted, work.revision)))
        else:
            return True
    except errors.ApiError as error:
        call.fail(error)
    return False


def hash_backend(host: Host, call: Call, data: bytes) -> None:
    """Hash: of everything replicated; equal on members that applied the same, and only there."""
    decode_request(m.HashRequest, data)

    def answer(value: int) -> None:
        # Of no rows it is 0, which clients take for a hash that is missing.
        call.ok(encode(m.HashResponse(make_header(host), value or 1)))

    host.hash_backend(answer)


def defragment(host: Host, call: Call, data: bytes) -> None:
    """Defragment: give free pages back to the file system while serving."""
    decode_request(m.DefragmentRequest, data)

    def done(error: errors.ApiError | None) -> None:
        if error is not None:
            call.fail(error)
            return
        note_done(call)
        call.ok(encode(m.DefragmentResponse()))

    host.defragment(done)


def downgrade(host: Host, call: Call, data: bytes) -> None:
    """Downgrade: members agree by themselves on what all of them understand, so none is begun.

    An older version is installed on one member after the other; what it cannot read it refuses.
    """
    request = decode_request(m.DowngradeRequest, data)
    if request.action != m.DowngradeAction.CANCEL:
        if not _VERSION.fullmatch(request.version):
            raise errors.WRONG_DOWNGRADE_VERSION.copy()
        if [int(part) for part in request.version.split(".")][:2] != _OLDER:
            raise errors.INVALID_DOWNGRADE_VERSION.copy()
        raise errors.NO_DOWNGRADE.copy()
    call.ok(encode(m.DowngradeResponse(make_header(host), CLUSTER_VERSION)))


def move_leader(host: Host, call: Call, data: bytes) -> None:
    """Hand leadership to another voter; only the leader takes this call, as in etcd."""
    request = decode_request(m.MoveLeaderRequest, data)
    if host.leader_id != host.member_id:
        raise errors.NOT_LEADER.copy()
    if request.targetID not in host.membership.voters:
        raise errors.BAD_LEADER_TRANSFEREE.copy()
    target = MemberId(request.targetID)
    moved = OnReady(
        lambda: call.ok(encode(m.MoveLeaderResponse(make_header(host)))), as_error(call.fail)
    )
    confirm_rights(host, call, partial(host.transfer_leadership, target, moved))
