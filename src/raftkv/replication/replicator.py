"""The task that applies the primary's changes, session after session, and makes full copies."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

from etcdwire.changes.rows import TooManyChangesError
from etcdwire.messages import ResponseHeader
from etcdwire.own_services.standby import StandbyStatusResponse
from etcdwire.protobuf import decode, encode
from kvclient import KvClientError
from kvclient.archive.phases import read_status
from kvclient.archive.proxies import has_namespace
from kvclient.archive.sparing import spare_leader
from raftkv.api.admission import Mode
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.disk_answers import RESERVE_BYTES, says_full
from raftkv.replica.state.standby import Phase, StandbyCommand, StandbyOp, StandbyState
from raftkv.replication.backlog import Backlog
from raftkv.replication.backoff import Backoff
from raftkv.replication.copy_policy import find_loss, is_no_successor, leads_back, leads_in_circle
from raftkv.replication.disk_space import DiskSpace
from raftkv.replication.download import UNREADABLE_S, Download
from raftkv.replication.former_data import demand_readable, keep_former_data
from raftkv.replication.full_copy import Copy, LargeRevisions, NewCopyNeeded
from raftkv.replication.proposals import (
    DISK_FULL,
    STOPPED,
    NotAppliedError,
    Proposals,
    Target,
    ask_loop,
    confirm_leadership,
    list_client_urls,
    propose,
)
from raftkv.replication.session import ReplicaPosition, ReplicationSession
from raftkv.replication.settings import FollowSettings
from raftkv.replication.source import Source
from raftkv.replication.state import State
from raftkv.replication.tasks import Replication, spawn
from raftkv.replication.verification import verify
from raftkv.snapshot.restore import import_file

PAUSE_S: Final = 0.1
PAUSE_MAX_S: Final = 5.0
ROOM_HOLDS_S: Final = 1.0
"""So long a leader with a full disk relies on the room of the others."""
ROOM_HOLDS_BYTES: Final = RESERVE_BYTES // 8
"""For so many bytes of changes any leader relies on it: they fit into the reserve of a full disk."""
ROOM_RETURNS_S: Final = 2.0
"""A disk that a snapshot of the primary had filled is known to have room again within this time."""
OTHERS_FULL: Final = (
    "the standby's disk is full on {}: free space there, and it catches up by itself"
)
DATA_LOST: Final = (
    "the primary retired for this cluster, which has no data any more: restore a snapshot here, or let "
    "the old data take writes again there: with `raftkvctl standby promote --force`, or for an etcd "
    "`etcdctl alarm disarm`"
)
BOTH_RETIRED: Final = (
    "--follow names the cluster that retired for this one: what is here stays. Give it the URLs of the "
    "cluster that takes writes. Only if there is none, let this one go on with `standby promote --force`"
)
NO_WRITES: Final = "the cluster to follow takes no writes itself yet"
FORMER_PRIMARY: Final = (
    "the cluster that --follow names on this member has retired: what is here stays. Give all members "
    "the URLs of the cluster that took over"
)
CIRCLE: Final = (
    "--follow now leads to a standby of these same addresses, perhaps to this one: what is here stays. "
    "Let them lead to the primary again, or if that is lost take over with `standby promote --force`"
)
ITSELF: Final = (
    "--follow names this standby itself, or a standby of it: what is here stays. Give it the primary's "
    "URLs, or if that is lost take over with `standby promote --force`"
)
NO_SUCCESSOR: Final = (
    "--follow does not name the cluster that took over, {}: what is here stays. Give it those URLs, or "
    "give this data up with `standby promote --force` and then `standby retire`"
)
NAMESPACE: Final = (
    "--follow names a proxy with a namespace, whose keys do not fit the primary's snapshots: name the "
    "primary's members"
)
_LOG: Final = logging.getLogger("raftkv.following")


class Replicator:
    """Follows the primary until its term ends."""

    def __init__(
        self,
        target: Target,
        settings: FollowSettings,
        replication: Replication,
        spool: Path,
        large: LargeRevisions,
        ask_disks: Callable[[], DiskSpace],
    ) -> None:
        """``spool`` is the temporary file for a snapshot of the primary."""
        self._target, self._replication, self._spool = target, replication, spool
        self._large, self._ask_disks = large, ask_disks
        self._stopped = replication.stopped
        self._endpoints = ",".join(settings.endpoints)
        self._source = Source(settings)
        self._download = Download(spool)
        self._unreadable = Backoff(UNREADABLE_S)
        self._unreadable_revision = 0
        """An etcd's revision with too many changes. Each attempt costs both sides many seconds."""
        self._room_until_s = -math.inf
        self._unasked_bytes = 0
        """The size of the changes since the members were asked for room."""
        self._term = 0
        """The only one in which this attempt counts: a later leader has begun another one."""
        self._is_broken = False
        """Whether a command was lost: the next ones would be refused."""
        self._has_named_disk = False
        """Whether the full disk was logged, and no change has found room since."""

    def run(self) -> None:
        """Follow, and start again after any failure."""
        backoff = Backoff(PAUSE_S, PAUSE_MAX_S)
        while not self._stopped.is_set():
            before, began_s = self._target.replicated.kv.revision, time.monotonic()
            try:
                self._follow()
                if self._is_broken and Mode.DISK_FULL in self._target.admission.mode:
                    self._note(DISK_FULL)
            except NewCopyNeeded as error:
                self._note(str(error))
            except TooManyChangesError as error:
                self._unreadable_revision = error.revision
                self._unreadable.fail(time.monotonic(), str(error), time.monotonic() - began_s)
                self._note(str(error))
            except (KvClientError, NotAppliedError, DamagedDatabaseError, OSError) as error:
                is_full = isinstance(error, OSError) and says_full(error)
                self._note(DISK_FULL if is_full else str(error))
                self._source.recover(error)
            except Exception as error:  # noqa: BLE001 - our bug: the member serves on
                _LOG.exception("following failed")
                self._note(f"{type(error).__name__}: {error}")
            self._replication.send(State.session_closed)  # a refusal may hide a restore too
            if self._target.replicated.kv.revision != before:
                backoff.reset()
            self._stopped.wait(backoff.fail(time.monotonic()))
        self._source.client.close()

    def _note(self, text: str) -> None:
        if self._stopped.is_set():
            return
        error = self._replication.state.error
        if not (self._has_named_disk if text == DISK_FULL else text == error):
            _LOG.warning("following %s: %s", self._endpoints, text)
        self._has_named_disk |= text == DISK_FULL
        self._replication.send(State.failed, text)

    def _break(self) -> None:
        self._is_broken = True
        self._replication.end_session()

    def _follow(self) -> None:
        """Follow as long as it goes, if need be after making a copy."""
        source, self._is_broken = self._source, False
        self._term = ask_loop(self._target, lambda: self._target.consensus.term)
        position = ask_loop(self._target, self._read_position)
        if position.state.phase == Phase.COPYING:
            self._demand_room()  # a full log would confirm nothing, and not say why
        if position.state.phase in (Phase.PRIMARY, Phase.COPYING):
            confirm_leadership(self._target)  # its log may hold a whole copy, or the end of one
            position = ask_loop(self._target, self._read_position)
        if position.state.phase == Phase.PRIMARY:
            self._begin(0)  # no writes from now on, even if the primary cannot be reached
            position = ask_loop(self._target, self._read_position)
        if position.state.phase == Phase.FOLLOWING:
            self._demand_room()
        spare_leader(source.client, self._replication.state.due_revision)
        header = self._read_header()
        try:
            self._resume(position, header)
        except NewCopyNeeded as found:
            reason = str(found)
        else:
            return
        # What was seen above may be days old.
        position, header = ask_loop(self._target, self._read_position), self._read_header()
        self._demand_source(position, header)
        self._copy(reason, header)

    def _read_header(self) -> ResponseHeader:
        """Read the header of the endpoint that serves the next session; refuse a namespace proxy."""
        self._source.client.close()  # a load balancer may keep that with a former primary
        client, header = self._source.client, self._source.read_header()
        if read_status(client) is None and has_namespace(client):
            client.next_endpoint()
            raise NotAppliedError(NAMESPACE)
        return header

    def _resume(self, position: ReplicaPosition, header: ResponseHeader) -> None:
        """Apply the changes after the standby's position, and verify the history meanwhile.

        Raises:
            NewCopyNeeded: the primary has another history, or has compacted what comes next.
            NotAppliedError: what comes next could not be read a while ago.
        """
        source, replication, number = self._source, self._replication, position.state.number
        if fork := replication.state.find_fork(number):
            raise NewCopyNeeded(fork)
        session = ReplicationSession(position, header, source.has_compacted, self._endpoints)
        self._note_endpoints(position.state)
        unreadable = self._unreadable_revision
        if unreadable and (header.revision < unreadable or source.has_compacted(unreadable - 1)):
            self._unreadable_revision = 0  # it was restored, or compacted
        obstacle = self._find_obstacle(position.revision)
        if obstacle and self._unreadable.is_waiting(time.monotonic()):
            raise NotAppliedError(obstacle)
        with self._read_ahead(header, session.revision) as backlog:
            given = self._target, source.pin(header), replication, number, replication.state.epoch
            spawn("verification", partial(verify, *given))
            self._apply(session, backlog)

    def _find_obstacle(self, revision: int) -> str:
        return self._unreadable.reason if revision < self._unreadable_revision else ""

    def _note_endpoints(self, state: StandbyState) -> None:
        """Replicate where the primary is reached, if that has changed: ``find_loss`` asks for it."""
        if self._endpoints != state.other:
            command = StandbyCommand(StandbyOp.ROWS, state.number, other=self._endpoints)
            propose(self._target, command, self._term)

    def _demand_source(self, position: ReplicaPosition, header: ResponseHeader) -> None:
        """Raise ``NotAppliedError`` unless this cluster's data may replace the standby's."""
        source = self._source
        loss = find_loss(position, header, self._endpoints)
        if loss:
            source.client.next_endpoint()  # perhaps only this member began anew
            raise NotAppliedError(loss)
        status = source.read_part(header)
        if position.is_forked_from(header) and source.has_retired(status):
            raise NotAppliedError(FORMER_PRIMARY)
        if position.state.phase == Phase.RETIRED and status and status.phase != "primary":
            raise NotAppliedError(NO_WRITES)
        if status is not None and (circle := self._find_circle(position, status)):
            source.client.next_endpoint()
            raise NotAppliedError(circle)
        if is_no_successor(position, self._endpoints, status.promoted_at if status else 0):
            raise NotAppliedError(NO_SUCCESSOR.format(position.state.other))
        own_id = self._target.consensus.cluster_id
        if position.state.phase != Phase.FOLLOWING and source.has_retired(status, own_id):
            has_data = position.state.phase == Phase.RETIRED
            raise NotAppliedError(BOTH_RETIRED if has_data else DATA_LOST)
        # A restored cluster has another ID than the one that its etcd stopped for.
        if position.state.phase == Phase.RETIRED and source.has_retired(status):
            raise NotAppliedError(NO_WRITES)

    def _find_circle(self, position: ReplicaPosition, status: StandbyStatusResponse) -> str:
        """Why nothing new can come from the standby that answers so; empty if it can."""

        def list_its_urls() -> list[str]:
            return [url for one in self._source.client.member_list() for url in one.client_urls]

        if leads_in_circle(position, status, self._endpoints):
            return CIRCLE
        cluster_id, urls = self._target.consensus.cluster_id, list_client_urls(self._target)
        return ITSELF if leads_back(position, status, cluster_id, urls, list_its_urls) else ""

    def _read_ahead(self, header: ResponseHeader, start_revision: int) -> Backlog:
        return Backlog(self._source.pin(header), start_revision, self._spool.parent)

    def _apply(self, session: ReplicationSession, backlog: Backlog) -> None:
        """Replicate changes until the feed ends."""
        replication, endpoint = self._replication, self._source.client.preferred_endpoint
        proposals = Proposals(self._target, self._break, self._term)
        note = partial(self._large.note, self._term)
        obstacle = self._find_obstacle(session.revision)  # to meet it again takes long
        number = self._target.replicated.standby.number

        def is_over() -> bool:
            is_forked = bool(replication.state.find_fork(number))
            return is_forked or self._is_broken or self._stopped.is_set()

        replication.end_session = backlog.stop  # not earlier: a copy needs what is read ahead
        if is_over():
            return
        replication.send(State.session_opened, time.monotonic(), endpoint, obstacle)
        try:
            for cluster_id, rows in backlog.changes():
                if is_over():
                    return
                for command in session.take(cluster_id, rows, note):
                    self._claim_room(len(command))
                    proposals.submit(command)
                if replication.state.error == obstacle != "":
                    replication.send(State.failed, self._find_obstacle(session.revision))
                replication.send(State.changes_applied)
                self._has_named_disk &= Mode.DISK_FULL in self._target.admission.mode
        finally:
            replication.send(State.session_closed)  # now: recovering from the error may take long

    def _claim_room(self, size_bytes: int) -> None:
        """Count a command, and ask for room again when that is due; see ``_demand_room``."""
        self._unasked_bytes += size_bytes
        is_due = (
            Mode.DISK_FULL in self._target.admission.mode
            and time.monotonic() >= self._room_until_s
        )
        if is_due or self._unasked_bytes > ROOM_HOLDS_BYTES:
            self._demand_room()

    def _demand_room(self) -> None:
        """Raise ``NotAppliedError`` if full disks leave no majority: they could elect no leader.

        This member's own disk says little, as a full leader hands over to the last one with room.
        """
        for pause_s in (0, ROOM_RETURNS_S):  # to give up costs what was read ahead
            self._stopped.wait(pause_s)
            room = self._ask_disks()
            if self._stopped.is_set():
                raise NotAppliedError(STOPPED)
            if room.has_quorum or not room.full:
                self._room_until_s, self._unasked_bytes = time.monotonic() + ROOM_HOLDS_S, 0
                return
        is_here = self._target.name in room.full
        raise NotAppliedError(DISK_FULL if is_here else OTHERS_FULL.format(", ".join(room.full)))

    def _read_position(self) -> ReplicaPosition:
        """On the loop: what this standby has."""
        replicated = self._target.replicated
        kv = replicated.kv
        state = decode(StandbyState, encode(replicated.standby))
        is_whole = state.phase == Phase.FOLLOWING and kv.revision > kv.compact_revision
        return ReplicaPosition(
            state, kv.revision, list(kv.history(kv.revision)) if is_whole else None
        )

    def _begin(self, source_id: int) -> StandbyState:
        """Forget all keys, so that a copy can begin."""
        command = StandbyCommand(StandbyOp.BEGIN, other=self._endpoints, source_id=source_id)
        return decode(StandbyState, propose(self._target, command, self._term))

    def _copy(self, reason: str, header: ResponseHeader) -> None:
        """Make a copy, and go on with what has changed since it was begun."""
        self._download.demand_due()
        self._demand_room()
        _LOG.info("copying %s: %s", self._endpoints, reason)
        self._replication.send(State.failed, f"copying the primary: {reason}")
        self._unreadable_revision = 0  # a snapshot that can be read has no such revision
        with self._read_ahead(header, header.revision) as backlog:
            revision = self._load_copy(header, backlog)
            if revision < header.revision:
                raise NotAppliedError("the snapshot is of a member that lags")
            _LOG.info("copied the primary up to revision %d", revision)
            self._replication.send(State.verified, self._replication.state.epoch)
            position = ask_loop(self._target, self._read_position)
            # The primary is not asked again: it may be lost by now, and what was read still counts.
            copied = ResponseHeader(header.cluster_id, revision=revision)
            self._apply(ReplicationSession(position, copied, endpoints=self._endpoints), backlog)

    def _demand_going_on(self, backlog: Backlog) -> None:
        """End a full copy whose change feed has failed, or whose term is over."""
        backlog.demand()
        if self._stopped.is_set():  # it may have taken writes meanwhile, and retired again
            raise NotAppliedError(STOPPED)

    def _submit_copied(self, proposals: Proposals, command: bytes) -> None:
        """Propose a piece of a copy, once the others have room: to give up costs another snapshot.

        This member's own disk is not waited for, as the snapshot lies there until the copy ends.
        """
        before = self._replication.state.error
        while Mode.DISK_FULL not in self._target.admission.mode:
            try:
                self._claim_room(len(command))
                break
            except NotAppliedError as error:
                if self._stopped.is_set():
                    raise
                if str(error) == DISK_FULL:
                    self._unasked_bytes = 0
                    break
                self._note(str(error))
        self._replication.send(State.failed, before)
        proposals.submit(command)

    def _load_copy(self, header: ResponseHeader, backlog: Backlog) -> int:
        """Read a snapshot first: what is here can be read until then. Returns its revision."""
        source, source_id = self._source.pin(header), header.cluster_id
        save = partial(source.save_snapshot, is_over=self._stopped.is_set)
        with closing(source.client), self._download.fetch(save) as snapshot:
            self._demand_going_on(backlog)
            position = ask_loop(self._target, self._read_position)
            demand_readable(position, snapshot, lambda _: self._demand_going_on(backlog))
            keep_former_data(self._target, position, self._spool, snapshot.stat().st_size)
            self._demand_going_on(backlog)
            state = self._begin(source_id)
            self._replication.send(State.users_verified, self._replication.state.epoch)
            proposals = Proposals(self._target, term=self._term)
            copy = Copy(state.number, source_id, partial(self._submit_copied, proposals))
            import_file(snapshot, copy)
            copy.complete()
            return proposals.finish()[0]
