"""Stopping the writes to an etcd, which has no call for that: by its alarm CORRUPT.

While that is on, etcd refuses every write of its key space, also deletions and ends of leases, and
goes on with reads and watches. (NOSPACE lets deletions pass, and puts in nested transactions.) Alarms
are replicated and stay on until somebody ends them. Each names a member: ours have a mark in its
place, which says who raised them and in which attempt. So a standby finds those that its former
leader left behind, and no attempt ends the alarm of another one.

Before 3.6, etcd obeys only the kind of alarm that began last, and none once a kind has ended. A full
quota would then take the place of CORRUPT. So there NOSPACE is on for as long, as a guard: it cannot
begin again. Both end together. While only one is on, such an etcd takes writes, but a member that
starts obeys it and leaves them out for good. So the NOSPACE of a full quota ends with the guard, too:
etcd raises it again with the next write that does not fit.

From 3.6 on, etcd obeys all alarms that are on. So an etcd in the middle of an upgrade is not stopped: a
write that comes while only one is on would be carried out by some of its members, and refused by the others.

| bits | mark |
| --- | --- |
| 63-48 | always ``STOP_MARK`` |
| 47-32 | the lowest of the standby's cluster ID |
| 31-16 | a checksum of its names (``list_names``): clusters with the default peer URL have equal IDs |
| 15-0 | the attempt, any number |
"""

from __future__ import annotations

import contextlib
import zlib
from collections.abc import Collection, Iterable
from typing import Final

from etcdwire import messages as m
from etcdwire.own_services.standby import STOP_MARK, is_stop_mark
from etcdwire.protobuf import encode
from kvclient import Client, KvClientError
from kvclient.methods.applied_index import replays_refused_writes, save_applied_index
from kvclient.methods.maintenance import Alarm
from kvclient.methods.versions import read_version
from kvclient.releases import is_before, parse_version

ALARM: Final = m.AlarmType.CORRUPT
KIND: Final = "CORRUPT"
GUARD_KIND: Final = "NOSPACE"
_ALARM: Final = b"/etcdserverpb.Maintenance/Alarm"
_WAS_ON: Final = (
    "its alarm CORRUPT was on before: another standby took over or is trying to, or its data is "
    "damaged"
)
_UPGRADING: Final = (
    "the primary may have members of etcd {}, which obey alarms in different ways: finish its upgrade "
    "first, and start or remove any member that has never run"
)


def make_mark(cluster_id: int, names: Iterable[str], attempt: int) -> int:
    """What stands in the place of a member's ID."""
    checksum = zlib.crc32(",".join(sorted(names)).encode()) & 0xFFFF
    return STOP_MARK << 48 | (cluster_id & 0xFFFF) << 32 | checksum << 16 | attempt & 0xFFFF


def is_mark_of(member_id: int, cluster_id: int, names: Iterable[str]) -> bool:
    """Whether this standby raised the alarm."""
    return member_id >> 16 == make_mark(cluster_id, names, 0) >> 16


def is_mark_of_id(member_id: int, cluster_id: int) -> bool:
    """Whether a standby with this ID raised the alarm, wherever clients reached it then."""
    return member_id >> 32 == make_mark(cluster_id, (), 0) >> 32


def _needs_guard(version: str) -> bool:
    return is_before(version, 3, 6)


def demand_one_release(versions: Iterable[str]) -> None:
    """Members have to agree on what an alarm refuses. Empty versions do not count.

    Raises:
        KvClientError: they may not, as some are of an earlier release than 3.6, and others of another.
    """
    known = [version for version in versions if version]
    releases = sorted({parse_version(version)[:2] for version in known})
    if len(releases) > 1 and any(map(_needs_guard, known)):
        names = (".".join(map(str, release)) for release in releases)
        raise KvClientError(_UPGRADING.format(" and ".join(names)))


def list_stops(client: Client) -> list[Alarm]:
    """The alarms that stop all writes."""
    return [alarm for alarm in client.alarm_list() if alarm.kind == KIND]


def end_alarms(client: Client, ours: Collection[Alarm]) -> bool:
    """End alarms of ours, without waiting for one after the other; whether any was ended.

    A guard stays while a stop is on that has none of its own: etcd would no longer obey that.
    """
    if not ours:
        return False
    others = set(client.alarm_list()).difference(ours)
    stops = (alarm.member_id for alarm in others if alarm.kind == KIND)
    are_guarded = all(Alarm(mark, GUARD_KIND) in others and is_stop_mark(mark) for mark in stops)
    ending = [alarm for alarm in ours if alarm.kind == KIND or are_guarded]
    if any(alarm.kind == GUARD_KIND for alarm in ending):
        ending += (a for a in others if a.kind == GUARD_KIND and not is_stop_mark(a.member_id))
    requests = [
        encode(m.AlarmRequest(m.AlarmAction.DEACTIVATE, alarm.member_id, m.AlarmType[alarm.kind]))
        for alarm in sorted(ending, key=lambda alarm: alarm.kind != KIND)
    ]
    if not requests:
        return False
    with contextlib.closing(client.dial()) as connection:
        ended = list(connection.unary_many(_ALARM, requests, client.share_s, client.metadata()))
    with contextlib.suppress(KvClientError):  # the next write does the same
        if replays_refused_writes(client):
            save_applied_index(client)
    return bool(ended)


class StoppedEtcd:
    """An etcd that takes no writes from now on, for a switch."""

    def __init__(self, client: Client, mark: int) -> None:
        """Stop it; see ``make_mark``.

        Raises:
            KvClientError: it did not answer, is being upgraded, or another standby is taking over.
        """
        self._client = client
        self._mark = mark
        self._alarms: list[Alarm] = []
        """Those that may be on."""
        try:
            version, storage_version = read_version(client)
            demand_one_release((version, storage_version))  # a proxy may have hidden this member
            is_old = _needs_guard(version)
            if is_old:
                self._raise_guard()
            self._raise(ALARM, KIND)
            if not is_old:
                self._await_expiries()
            self._demand_sole()
        except BaseException:
            self.go_on()
            raise

    def _raise_guard(self) -> None:
        if list_stops(self._client):  # the guard would take its place
            raise KvClientError(_WAS_ON)
        self._raise(m.AlarmType.NOSPACE, GUARD_KIND)

    def _raise(self, alarm: m.AlarmType, kind: str) -> None:
        self._alarms.append(Alarm(self._mark, kind))
        self._activate(alarm)

    def _await_expiries(self) -> None:
        """A raftkvd behind a proxy still ends the leases that expired before it applied the alarm.

        No read waits for those entries, but the same alarm comes behind them if it is raised again.
        """
        self._activate(ALARM)

    def _activate(self, alarm: m.AlarmType) -> None:
        request = m.AlarmRequest(m.AlarmAction.ACTIVATE, self._mark, alarm)
        self._client.call(_ALARM, request, m.AlarmResponse, is_write=True)

    def _demand_sole(self) -> None:
        """Of two that try at once, at most one sees its own mark alone."""
        alarms = self._client.alarm_list()
        for own in self._alarms:
            if own not in alarms:
                raise KvClientError(f"it takes writes again: somebody ended its alarm {own.kind}")
        if any(alarm.kind == KIND and alarm.member_id != self._mark for alarm in alarms):
            raise KvClientError(_WAS_ON)

    def retire(self) -> None:
        """The alarms stay on: who still writes there hears of it.

        Raises:
            KvClientError: one was ended, so perhaps something was written.
        """
        self._demand_sole()

    def go_on(self) -> None:
        """Take writes again; should this not arrive, the standby's next poll ends the alarms."""
        with contextlib.suppress(KvClientError):  # what went wrong before says more
            end_alarms(self._client, self._alarms)
