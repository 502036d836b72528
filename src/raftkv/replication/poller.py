"""The task that polls the primary for what the change feed lacks: compactions, leases, users, role."""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from contextlib import closing
from copy import copy
from functools import partial
from pathlib import Path
from typing import Final

from etcdwire.data_classes import frozen
from etcdwire.messages import KeyValue, ResponseHeader
from etcdwire.own_services.standby import is_stop_mark
from kvclient import KvClientError, Unavailable
from kvclient.archive.proxies import Stall, is_proxy
from kvclient.archive.sparing import Due, is_lagging
from kvclient.methods.versions import may_withhold_deletions
from raftkv.auth.state import AuthState
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.lease.lessor import UNKNOWN_TTL_S
from raftkv.replica.state.standby import (
    FollowedLease,
    Phase,
    StandbyCommand,
    StandbyOp,
    read_description,
)
from raftkv.replication import etcd_stop
from raftkv.replication.download import Download
from raftkv.replication.full_copy import split_leases
from raftkv.replication.proposals import (
    NotAppliedError,
    Proposals,
    Target,
    ask_loop,
    confirm_leadership,
    is_successor,
    list_client_urls,
    list_names,
    propose,
)
from raftkv.replication.raftkvd_stop import StoppedRaftkvd, announce
from raftkv.replication.session import ReplicaPosition
from raftkv.replication.settings import FollowSettings
from raftkv.replication.source import STALE, Source
from raftkv.replication.state import Stage, State
from raftkv.replication.tasks import Replication
from raftkv.replication.users import (
    are_older,
    count_changes,
    has_changed,
    needs_snapshot_for_passwords,
    read_users,
    request_users,
)
from raftkv.replication.verification import count_keys_here, find_misfits

POLL_EVERY_S: Final = 1.0
SLOW_POLL_EVERY_S: Final = 10.0
"""For users, and for leases that are known."""
LEASES_PER_POLL: Final = 500
"""Each is a call; more have their turn next time."""
HANDING_OVER: Final = "handing-over"
GIVEN_UP: Final = "a promotion was not completed: the primary takes writes again"
RETIRED: Final = "the primary has retired, {} took over: follow that one"
MARKED: Final = (
    "the primary has retired for another standby, unless that one's promotion fails: follow it if it takes "
    "writes. Only if it was lost for good before that, let the primary go on with "
    "`etcdctl alarm disarm`"
)
"""An etcd has the same alarm during a promotion and after it."""
PERHAPS_OWN: Final = (
    f"{MARKED}. Do the same if this is the only standby: then the alarm is its own, from a promotion "
    "during which its members changed"
)
NO_SUCCESSOR: Final = (
    "the primary has retired, and names no successor: follow the cluster that took over; if there is none, "
    "`standby promote --force` lets this one take over"
)
SPENT: Final = (
    "the cluster that --follow names has retired for this one, but perhaps in an earlier promotion: follow "
    "the cluster that takes writes. Only if there is none, take over with `standby promote --force`"
)
TWIN: Final = (
    "the primary has retired for a standby with this one's ID and URLs, but this one knows of no such "
    "promotion: follow the cluster that takes writes. Only if there is none, take over with "
    "`standby promote --force`"
)
DAMAGED: Final = (
    "the primary takes no writes: its alarm CORRUPT is on, so the data of a member may be damaged"
)
FOREIGN: Final = (
    "at an address of --follow another cluster answers than the one that was copied, or one that has "
    "lost revisions"
)
MISSED: Final = (
    "the primary has other keys at revision {}: its compaction may have hidden deletions"
)
STALLED: Final = "no changes come through the proxy: watching anew. Name the primary's members in --follow if you can"
_LOG: Final = logging.getLogger("raftkv.following")


@frozen
class _Local:
    """What the standby has."""

    term: int
    """The only one in which answers count that were asked for now: a later leader asks again."""
    number: int
    position: ReplicaPosition
    compact_revision: int
    leases: dict[int, int]
    """Seconds by lease."""
    auth: AuthState

    @property
    def is_following(self) -> bool:
        return self.position.state.phase == Phase.FOLLOWING


def _describe_retirement(successor: str) -> str:
    return RETIRED.format(successor) if successor else NO_SUCCESSOR


class MetadataPoller:
    """Polls for one task: ``run`` is the periodic one, and a promotion has its own poller."""

    def __init__(
        self, target: Target, settings: FollowSettings, replication: Replication, spool: Path
    ) -> None:
        """``spool`` is the temporary file for a snapshot of the primary."""
        self._target, self.replication = target, replication
        self.source = Source(settings)
        self._download = Download(spool)
        self._due, self._stall = Due(), Stall()
        self._is_etcd = False
        """At the last poll: a raftkvd may take its place."""
        self._number = 0
        """The number of the standby's copy at the last poll."""
        self._slow_poll_at_s = 0.0
        self._timed_leases: list[int] = []
        """Leases that have the primary's TTL here, the least recently polled first."""

    def run(self) -> None:
        """Poll until the term ends."""
        while not self.replication.stopped.wait(POLL_EVERY_S):
            if time.monotonic() >= self._slow_poll_at_s:
                self.source.client.close()  # an open connection outlasts its certificate
            try:
                self.poll()
            except (KvClientError, NotAppliedError, DamagedDatabaseError, OSError) as error:
                _LOG.debug("asking the primary: %s", error)  # the status reports it
                self.replication.send(State.poll_failed, str(error))
                self.source.recover(error)
                if str(error) == FOREIGN:  # perhaps only this member began anew
                    self.source.client.next_endpoint()
                    # A proxy resumes a watch by itself, also in another history.
                    self.replication.end_session()
            except Exception:  # noqa: BLE001 - our bug: the member serves on
                _LOG.exception("asking the primary failed")
        self.source.client.close()

    def poll(self, *, is_whole: bool = False) -> None:
        """Poll once and replicate what is new. Users and known leases wait their turn, unless whole.

        Raises:
            NotAppliedError: it is whole, and another standby takes over; or see ``_ask_primary``.
        """
        replication, asked_at_s = self.replication, time.monotonic()
        here = ask_loop(self._target, self._read_here)
        header = self._ask_primary(here)
        is_standby = here.position.state.phase in (Phase.COPYING, Phase.FOLLOWING)
        if is_standby and self._has_taken_over(here, header):
            return
        if retirement := replication.state.retirement:
            if is_whole:
                raise NotAppliedError(retirement)
            return
        replication.send(State.polled, asked_at_s, header.revision, here.position.revision)
        if here.is_following and not is_whole:
            self._check_session(here, header.revision)
        if here.is_following and self._may_copy(is_whole=is_whole):
            if not (is_whole or self._is_etcd) and time.monotonic() >= self._slow_poll_at_s:
                announce(self.source.client)  # not within a promotion, while nobody takes writes
            with replication.metadata_lock:
                try:
                    self._copy_metadata(is_whole=is_whole)
                except Exception as error:
                    replication.send(State.metadata_copied, asked_at_s, str(error))
                    raise
                replication.send(State.metadata_copied, asked_at_s)

    def copy_passwords(self) -> None:
        """Replicate those that no poll finds, as the primary does not count their changes.

        Raises:
            Unavailable: they are older than those that are here, and came through a proxy. It may have
                asked a member that is out of date; without one, the primary was restored.
        """
        with self.replication.metadata_lock:
            here, client = ask_loop(self._target, self._read_here), self.source.client
            if not (here.is_following and needs_snapshot_for_passwords(client, here.auth)):
                return
            users = self._fetch_users(here)
            if are_older(users, (here.auth.revision, here.auth.enabled)) and is_proxy(client):
                raise Unavailable(STALE)
            command = StandbyCommand(StandbyOp.ROWS, here.number, users=users)
            self._propose(here, command, is_whole=True)

    def _check_session(self, here: _Local, revision: int) -> None:
        """End a session whose member lags, or whose watch a proxy may have lost."""
        replication, client = self.replication, self.source.client
        if self._due.note(time.monotonic(), revision):
            due = self._due.revision
            replication.send(State.revision_due, due)
            if here.position.revision < due and is_lagging(
                client, replication.state.endpoint, due
            ):
                replication.end_session()
        expected = revision if self._is_etcd and not replication.state.error else 0
        if self._stall.note(time.monotonic(), here.position.revision, expected) and is_proxy(
            client
        ):
            _LOG.warning(STALLED)
            replication.end_session()

    def _may_copy(self, *, is_whole: bool) -> bool:
        """Whether the primary's users, leases and compactions belong to the keys that are here.

        One that was restored may have the same ID and more revisions: only who takes its changes can
        tell. A promotion has asked that one before.
        """
        return is_whole or time.monotonic() >= self.replication.state.trusted_at_s

    def _ask_primary(self, here: _Local) -> ResponseHeader:
        """Return the header of a linearizable read, unless it reveals a fork."""
        if here.number != self._number:  # the connection may still lead to the former primary
            self.source.client.close()
            self._number = here.number
        header = self.source.read_header()
        if here.position.is_forked_from(header):
            raise NotAppliedError(FOREIGN)
        return header

    def _copy_metadata(self, *, is_whole: bool) -> None:
        """Replicate what comes with no change of a key: compactions, leases and users."""
        source, here = self.source, ask_loop(self._target, self._read_here)
        header = self._ask_primary(here)
        command = StandbyCommand(StandbyOp.ROWS, here.number)
        compacted = source.find_compacted(here.compact_revision)
        if compacted > here.compact_revision and self._may_compact(here, compacted):
            command.compact_revision = compacted
        is_due = is_whole or time.monotonic() >= self._slow_poll_at_s
        listed = source.list_leases(header)
        asked = listed if is_whole else self._choose_leases(here, listed, is_due=is_due)
        self._copy_leases(here, asked, Proposals(self._target, term=here.term))
        command.ended = sorted(here.leases.keys() - set(listed))
        if command != StandbyCommand(StandbyOp.ROWS, here.number):
            self._propose(here, command, is_whole=is_whole)
        if is_due:  # last: users need the role root and room, and nothing is to wait for them
            self._copy_users(here, is_whole=is_whole)
            self._slow_poll_at_s = time.monotonic() + SLOW_POLL_EVERY_S

    def _may_compact(self, here: _Local, revision: int) -> bool:
        """Whether a compaction of the primary is known to have cost this standby no deletion.

        An older etcd serves a watch that lags, and is just at that revision, without its deletions. Then
        more keys are here than there, unless they were created again before a later compaction. Until
        the compaction is here, each leader and promotion asks. A loss is reported as a fork.
        """
        source = self.source
        if not self._is_etcd or not may_withhold_deletions(source.client):
            return True
        # ``here`` was read before the primary was asked, which may have compacted again since.
        has_arrived = revision <= ask_loop(
            self._target, lambda: self._target.replicated.kv.revision
        )
        theirs = source.count_keys(revision) if has_arrived else None
        if theirs is None:
            return False
        ours = count_keys_here(self._target, revision)
        misfits = find_misfits(
            self._target, here.compact_revision, revision, self.replication.stopped.is_set
        )
        if ours != theirs or any(misfits):
            self.replication.report_fork(here.number, MISSED.format(revision))
            raise NotAppliedError(MISSED.format(revision))
        return True

    def _copy_users(self, here: _Local, *, is_whole: bool) -> None:
        client, state = self.source.client, self.replication.state
        is_doubted, users = not state.are_users_verified, None
        is_changed = has_changed(client, here.auth, is_doubted=is_doubted)
        if (is_changed or is_doubted) and (response := request_users(client)):
            if here.position.is_forked_from(response.header or ResponseHeader()):
                raise NotAppliedError(FOREIGN)
            users = response.rows
        elif is_changed:
            users = self._fetch_users(here)
        if users and {row.key: row.value for row in users} != dict(here.auth.rows()):
            command = StandbyCommand(StandbyOp.ROWS, here.number, users=users)
            self._propose(here, command, is_whole=is_whole)
        if state.is_open:
            self.replication.send(State.users_verified, state.epoch)

    def _fetch_users(self, here: _Local) -> list[KeyValue]:
        """Read the users from a snapshot. Raises ``Unavailable`` if a stale member sent it."""
        source = self.source.pin(self._ask_primary(here))
        save = partial(source.save_snapshot, is_over=self.replication.stopped.is_set)
        with closing(source.client):
            counted = count_changes(source.client)
            with self._download.fetch(save) as snapshot:
                users = read_users(snapshot)
        if counted is not None and are_older(users, counted):
            raise Unavailable(STALE)
        return users

    def _propose(self, here: _Local, command: StandbyCommand, *, is_whole: bool) -> None:
        self._ask_primary(here)  # another cluster may have answered since
        if self._may_copy(is_whole=is_whole):
            propose(self._target, command, here.term)

    def _copy_leases(self, here: _Local, asked: Sequence[int], proposals: Proposals) -> None:
        """Replicate how long leases of the primary are granted for, as far as that is not here."""
        times = self.source.read_lease_times(asked)
        found = [FollowedLease(*one) for one in times.items() if one not in here.leases.items()]
        if found:
            for command in split_leases(found, here.number):
                proposals.submit(command)
            proposals.finish()
        others = [lease_id for lease_id in self._timed_leases if lease_id not in times]
        self._timed_leases = [*others, *times]

    def _choose_leases(self, here: _Local, listed: Sequence[int], *, is_due: bool) -> list[int]:
        """Leases to ask for: new ones, and at times others, as an ID may have been granted again."""
        present = set(listed)
        timed = self._timed_leases = [one for one in self._timed_leases if one in present]
        others = present.difference(timed)
        if is_due:
            return [*others, *timed][:LEASES_PER_POLL]
        unknown = present - here.leases.keys()
        unknown.update(i for i in others if here.leases.get(i) == UNKNOWN_TTL_S)
        return list(unknown)[:LEASES_PER_POLL]

    def _has_taken_over(self, here: _Local, header: ResponseHeader) -> bool:
        """Check the primary's role. If it has retired for this standby, finish the promotion."""
        status = self.source.read_part(header)
        self._is_etcd = status is None
        # This cluster took over at that revision before. A third one, with the same ID, may have since.
        may_be_spent = header.revision == here.position.state.promoted_at
        urls, own = list_client_urls(self._target), self._target.replicated.standby
        is_for_us = status is not None and is_successor(urls, status.other)
        if status is None or status.phase != "retired":
            self.replication.send(State.retired_for_us, 0)  # force may have let it go on
            if status and status.phase == HANDING_OVER and is_for_us and own.token:
                self._end_handing_over(urls)
            if status is None or status.phase in ("primary", HANDING_OVER):
                self._check_alarms(header, may_be_spent=may_be_spent)
            else:
                self._report_stop("")
        elif not is_for_us or status.successor_id != self._target.consensus.cluster_id:
            self._report_stop(_describe_retirement(status.other))
        elif may_be_spent or not here.is_following:
            self._report_stop(SPENT if may_be_spent else "")
        elif not own.hand_over or status.hand_over not in (0, own.hand_over):
            self._report_stop(TWIN)
        else:
            self.replication.send(State.retired_for_us, header.revision)
            command = StandbyCommand(StandbyOp.PROMOTE, here.number, after=header.revision)
            propose(self._target, command, None)
            return True
        return False

    def _report_stop(self, reason: str) -> None:
        self.replication.send(State.primary_stopped, reason)

    def _end_handing_over(self, urls: Sequence[str]) -> None:
        """Let a raftkvd take writes again at once, if it waits for a failed switch of ours."""
        confirm_leadership(self._target)
        if ask_loop(self._target, self._may_end_stops):
            StoppedRaftkvd(self.source.client, urls, self._target.consensus.cluster_id).go_on()
            _LOG.warning(GIVEN_UP)

    def _check_alarms(self, header: ResponseHeader, *, may_be_spent: bool) -> None:
        """Whether alarms have stopped the primary. What a failed switch of ours has left is ended.

        A raftkvd is stopped so by a standby that takes it for an etcd, as behind etcd's proxy.
        ``may_be_spent``: a stop of ours may as well be of a switch that succeeded.
        """
        client, errors = self.source.client, self.source.list_errors(header)
        part = read_description(errors)
        if self._is_etcd and part.phase == Phase.RETIRED:
            self._report_stop(_describe_retirement(part.other))
            return
        if not any(etcd_stop.KIND in text or etcd_stop.GUARD_KIND in text for text in errors):
            self._report_stop("")
            return
        alarms = client.alarm_list()
        may_end = ask_loop(
            self._target, self._may_end_stops
        )  # else a promotion may yet be proposed
        confirm_leadership(self._target)  # so none is pending, and no alarm is of a later leader
        cluster_id, names = self._target.consensus.cluster_id, list_names(self._target)
        ours = [a for a in alarms if etcd_stop.is_mark_of(a.member_id, cluster_id, names)]
        if ours:  # a guard may outlast this poll
            self.replication.send(State.stop_seen, time.monotonic())
        may_end = may_end and ask_loop(self._target, self._may_end_stops)
        if may_end and may_be_spent and any(alarm.kind == etcd_stop.KIND for alarm in ours):
            self._report_stop(SPENT)
            return
        if may_end and etcd_stop.end_alarms(client, ours):
            _LOG.warning(GIVEN_UP)
        others = [alarm for alarm in alarms if alarm.kind == etcd_stop.KIND and alarm not in ours]
        has_tried = may_end and self._target.replicated.standby.token
        if has_tried and any(etcd_stop.is_mark_of_id(one.member_id, cluster_id) for one in others):
            self._report_stop(PERHAPS_OWN)
        elif any(is_stop_mark(stop.member_id) for stop in others):
            self._report_stop(MARKED)
        else:
            self._report_stop(DAMAGED if others and self._is_etcd else "")

    def _may_end_stops(self) -> bool:
        """Not once it was stopped: its member may lead again, and it hears of no switch begun since."""
        is_following = self._target.replicated.standby.phase == Phase.FOLLOWING
        is_switching = self.replication.state.stage is Stage.SWITCHING
        return is_following and not (is_switching or self.replication.stopped.is_set())

    def _read_here(self) -> _Local:
        replicated = self._target.replicated
        leases = {i: lease.granted_s for i, lease in replicated.lessor.leases.items()}
        position = ReplicaPosition(copy(replicated.standby), replicated.kv.revision)
        auth, compacted = AuthState.load(replicated.auth.rows()), replicated.kv.compact_revision
        return _Local(
            self._target.consensus.term, position.state.number, position, compacted, leases, auth
        )
