"""Alarms, compaction, hashes."""

from __future__ import annotations

from typing import Final

from etcdwire import messages as m
from etcdwire.data_classes import immutable
from kvclient.methods.calls import AsyncCalls, Calls, Question, Steps, awaited, blocking

_MAINTENANCE: Final = "/etcdserverpb.Maintenance/"


@immutable
class Alarm:
    """One alarm of one member."""

    member_id: int
    kind: str
    """NOSPACE or CORRUPT."""


@immutable
class KeyValueHash:
    """The hash of one member's key space at a revision."""

    hash: int
    revision: int
    """The member's present revision."""
    compact_revision: int
    """Hashes compare only after the same compaction; -1 before the first."""
    member_id: int


def _alarms(request: m.AlarmRequest, *, is_write: bool) -> Question[tuple[Alarm, ...]]:
    def read(answer: m.AlarmResponse) -> tuple[Alarm, ...]:
        return tuple(Alarm(row.memberID, m.AlarmType.name_of(row.alarm)) for row in answer.alarms)

    path = (_MAINTENANCE + "Alarm").encode()
    return Question(path, request, m.AlarmResponse, read, is_write)


def _alarm_list() -> Question[tuple[Alarm, ...]]:
    """All alarms that are on.

    Example: ``client.alarm_list()``
    """
    return _alarms(m.AlarmRequest(m.AlarmAction.GET), is_write=False)


def _disarm(alarm: Alarm) -> Question[tuple[Alarm, ...]]:
    is_number = alarm.kind.removeprefix("-").isdecimal()
    kind = int(alarm.kind) if is_number else m.AlarmType.__members__.get(alarm.kind)
    if kind is None:
        raise ValueError(f"alarms are NOSPACE or CORRUPT, not {alarm.kind}")
    request = m.AlarmRequest(m.AlarmAction.DEACTIVATE, alarm.member_id, kind)
    return _alarms(request, is_write=True)


def _alarm_disarm(alarm: Alarm | None = None) -> Steps[tuple[Alarm, ...]]:
    """End one alarm, or all of them; returns those that were on.

    raftkv ends NOSPACE by itself once enough is deleted and compacted, and raises it again while that
    is not so.

    Example: ``client.alarm_disarm()``
    """
    found: list[Alarm] = []
    on: tuple[Alarm, ...] = (yield _alarm_list()) if alarm is None else (alarm,)
    for one in on:
        found.extend((yield _disarm(one)))
    return tuple(found)


def _compact(revision: int, *, physical: bool = False) -> Question[None]:
    """Forget what is older than a revision; ``physical`` waits until the rows are gone.

    Example: ``client.compact(revision - 1000)``

    Raises:
        RequestError: compacted already, or in the future.
    """
    request = m.CompactionRequest(revision, physical)
    path = b"/etcdserverpb.KV/Compact"
    return Question(path, request, m.CompactionResponse, lambda _: None, is_write=True)


def _hash_kv(revision: int = 0, *, endpoint: str | None = None) -> Question[KeyValueHash]:
    """The hash of a member's key space; 0 means its present revision.

    Example: ``client.hash_kv(revision, endpoint="http://10.0.0.1:2379")``

    Raises:
        RequestError: the revision is compacted, or in the future.
    """

    def read(answer: m.HashKVResponse) -> KeyValueHash:
        header = answer.header or m.ResponseHeader()
        return KeyValueHash(
            answer.hash, header.revision, answer.compact_revision, header.member_id
        )

    path = (_MAINTENANCE + "HashKV").encode()
    request = m.HashKVRequest(revision)
    return Question(path, request, m.HashKVResponse, read, endpoint=endpoint)


def _defragment(endpoint: str | None = None) -> Question[None]:
    """Give one member's free pages back to its file system.

    raftkv serves meanwhile; etcd does not. Takes as long as copying the store: mind the client's
    time limit.

    Example: ``client.defragment("http://10.0.0.1:2379")``
    """
    path = (_MAINTENANCE + "Defragment").encode()
    request = m.DefragmentRequest()
    return Question(path, request, m.DefragmentResponse, lambda _: None, True, endpoint)


def _move_leader(target_id: int) -> Question[None]:
    """Hand leadership over; the endpoint must be the leader's.

    Example: ``client.move_leader(member.member_id)``
    """
    path = (_MAINTENANCE + "MoveLeader").encode()
    request = m.MoveLeaderRequest(target_id)
    return Question(path, request, m.MoveLeaderResponse, lambda _: None, is_write=True)


class MaintenanceCalls(Calls):
    """Of the Maintenance service, what one does to any member; and compaction."""

    alarm_list = blocking(_alarm_list)
    alarm_disarm = blocking(_alarm_disarm)
    compact = blocking(_compact)
    hash_kv = blocking(_hash_kv)
    defragment = blocking(_defragment)
    move_leader = blocking(_move_leader)


class AsyncMaintenanceCalls(AsyncCalls):
    """The same for asyncio."""

    alarm_list = awaited(_alarm_list)
    alarm_disarm = awaited(_alarm_disarm)
    compact = awaited(_compact)
    hash_kv = awaited(_hash_kv)
    defragment = awaited(_defragment)
    move_leader = awaited(_move_leader)
