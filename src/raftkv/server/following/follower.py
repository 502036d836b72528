"""The thread that reads the primary while this member leads its standby."""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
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
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.disk_answers import RESERVE_BYTES, says_full
from raftkv.replica.state.standby import (
    Phase,
    StandbyCommand,
    StandbyOp,
    StandbyState,
    encode_standby,
)
from raftkv.server.following.backlog import Backlog
from raftkv.server.following.comparison import Comparison
from raftkv.server.following.course import (
    Copy,
    Course,
    LargeRevisions,
    NewCopyNeeded,
    Standing,
    find_loss,
    is_no_successor,
    leads_back,
    leads_in_circle,
    may_go_back,
)
from raftkv.server.following.download import Download
from raftkv.server.following.former_data import demand_readable, keep_former_data
from raftkv.server.following.impasse import Impasse
from raftkv.server.following.proposals import (
    DISK_FULL,
    STOPPED,
    LoopHost,
    NotAppliedError,
    Proposals,
    ask_loop,
    confirm_leadership,
    list_client_urls,
)
from raftkv.server.following.room import Room
from raftkv.server.following.source import Source
from raftkv.server.following.status import Progress
from raftkv.server.settings.following import FollowSettings
from raftkv.snapshot.restore import import_file

PAUSE_S: Final = 0.1
PAUSE_MAX_S: Final = 5.0
COMPARE_S: Final = 2.0
"""A primary repeats the last revision, or refuses, within this time; unless that has no change left."""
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


class Follower(threading.Thread):
    """Follows the primary until it is stopped."""

    def __init__(
        self,
        host: LoopHost,
        settings: FollowSettings,
        spool: Path,
        progress: Progress,
        large: LargeRevisions,
        *,
        ask_room: Callable[[], Room],
    ) -> None:
        """``spool``: where a snapshot of the primary may lie for a while."""
        super().__init__(name="raftkv-follow", daemon=True)
        self._host = host
        self._endpoints = ",".join(settings.endpoints)
        self._folder = spool.parent
        self._download = Download(spool)
        self._impasse = Impasse()
        self._progress = progress
        self._large = large
        self._ask_room = ask_room
        self._room_until_s = -math.inf
        self._unasked_bytes = 0
        """Of the changes that were taken since the members were asked for room."""
        self._is_over = threading.Event()
        self._source = Source(settings)
        self._backlog: Backlog | None = None
        """Where changes come from."""
        self._term = 0
        """The only one in which this attempt counts: a later leader has begun another one."""
        self._is_broken = False
        """Whether a command was lost: what follows on it would be refused."""
        self._has_named_disk = False
        """Whether it was said that the disk is full, and nothing has been taken with room since."""
        progress.is_doubted = progress.are_users_doubted = True

    def stop(self) -> None:
        """Let it end soon; from any thread."""
        self._is_over.set()
        self._break_off()

    def _break(self) -> None:
        self._is_broken = True
        self._break_off()

    def _break_off(self) -> None:
        backlog = self._backlog
        if backlog is not None:
            backlog.stop()

    def run(self) -> None:
        """Follow, and begin again after whatever went wrong."""
        pause_s = PAUSE_S
        while not self._is_over.is_set():
            before, began_s = self._host.machine.kv.revision, time.monotonic()
            try:
                self._follow()
                if self._is_broken and self._host.is_disk_full:
                    self._note(DISK_FULL)
            except NewCopyNeeded as error:
                self._note(str(error))
            except TooManyChangesError as error:
                self._impasse.note(error, began_s, time.monotonic())
                self._note(str(error))
            except (KvClientError, NotAppliedError, DamagedDatabaseError, OSError) as error:
                is_full = isinstance(error, OSError) and says_full(error)
                self._note(DISK_FULL if is_full else str(error))
                self._source.recover(error)
            except Exception as error:  # noqa: BLE001 - our bug: the member serves on
                _LOG.exception("following failed")
                self._note(f"{type(error).__name__}: {error}")
            # Also after a refusal: no connection stands in the pause, so a restore may go unseen.
            self._progress.is_doubted, self._progress.is_comparison_futile = True, False
            self._progress.are_users_doubted = True
            if self._host.machine.kv.revision != before:
                pause_s = PAUSE_S
            self._is_over.wait(pause_s)
            pause_s = min(2 * pause_s, PAUSE_MAX_S)
        self._source.client.close()

    def _note(self, text: str) -> None:
        if self._is_over.is_set():
            return
        is_known = self._has_named_disk if text == DISK_FULL else text == self._progress.error
        if not is_known:
            _LOG.warning("following %s: %s", self._endpoints, text)
        self._has_named_disk |= text == DISK_FULL
        self._progress.error = text

    def _follow(self) -> None:
        """Follow as long as it goes, if need be after making a copy."""
        source, self._is_broken = self._source, False
        self._term = ask_loop(self._host, lambda: self._host.term)
        standing = ask_loop(self._host, self._look)
        if standing.state.phase == Phase.COPYING:
            self._demand_room()  # a full log would confirm nothing, and not say why
        if standing.state.phase in (Phase.PRIMARY, Phase.COPYING):
            confirm_leadership(self._host)  # its log may hold a whole copy, or the end of one
            standing = ask_loop(self._host, self._look)
        if standing.state.phase == Phase.PRIMARY:
            self._begin(0)  # no writes from now on, even if the primary cannot be reached
            standing = ask_loop(self._host, self._look)
        if standing.state.phase == Phase.FOLLOWING:
            self._demand_room()
        spare_leader(source.client, self._progress.due_revision)
        header = self._read_header()
        try:
            self._go_on(standing, header)
        except NewCopyNeeded as found:
            reason = str(found)
        else:
            return
        # What was seen above may be days old.
        standing, header = ask_loop(self._host, self._look), self._read_header()
        self._demand_source(standing, header)
        self._copy(reason, header)

    def _read_header(self) -> ResponseHeader:
        """Of the endpoint that is read next. Only a raftkvd's own changes pass a namespace whole.

        Raises:
            NotAppliedError: its changes would not fit its snapshots.
        """
        self._source.client.close()  # a load balancer may keep that with a former primary
        client, header = self._source.client, self._source.read_header()
        if read_status(client) is None and has_namespace(client):
            client.next_endpoint()
            raise NotAppliedError(NAMESPACE)
        return header

    def _go_on(self, standing: Standing, header: ResponseHeader) -> None:
        """Take what follows on the revision that is here; if in doubt, compare all rows meanwhile.

        Raises:
            NewCopyNeeded: the primary has another history, or has compacted what comes next.
            NotAppliedError: what comes next could not be read a while ago.
        """
        source, number = self._source, standing.state.number
        if difference := self._progress.differences.get(number):
            raise NewCopyNeeded(difference)
        course = Course(standing, header, source.has_compacted, self._endpoints)
        self._note_endpoints(standing.state)
        self._impasse.review(header.revision, source.has_compacted)
        obstacle = self._impasse.describe(standing.revision)
        if obstacle and self._impasse.is_resting(time.monotonic()):
            raise NotAppliedError(obstacle)
        done = partial(self._end_doubt, number)
        comparison = Comparison(self._host, source.pin(header), self._progress, done)
        with self._read_ahead(header, course.start_revision) as backlog:
            if self._progress.is_doubted:
                comparison.start()
            try:
                self._take(course, backlog)
            finally:
                comparison.stop()

    def _end_doubt(self, number: int, difference: str) -> None:
        """On the thread that has compared."""
        if difference:  # the doubt ends with the copy
            self._progress.differences = {number: difference}
            self._note(difference)
            self._break()
        else:
            self._progress.is_doubted = False

    def _note_endpoints(self, state: StandbyState) -> None:
        """Replicate where the primary is reached, if that has changed: ``find_loss`` asks for it."""
        if self._endpoints != state.other:
            proposals = Proposals(self._host, term=self._term)
            command = StandbyCommand(StandbyOp.ROWS, state.number, other=self._endpoints)
            proposals.submit(encode_standby(command))
            proposals.finish()

    def _demand_source(self, standing: Standing, header: ResponseHeader) -> None:
        """Keep what is here unless the cluster that has just answered may take its place.

        Raises:
            NotAppliedError: says why not.
        """
        source = self._source
        loss = find_loss(standing, header, self._endpoints)
        if loss:
            source.client.next_endpoint()  # perhaps only this member began anew
            raise NotAppliedError(loss)
        status = source.read_part(header)
        if may_go_back(standing, header) and source.has_retired(status):
            raise NotAppliedError(FORMER_PRIMARY)
        if standing.state.phase == Phase.RETIRED and status and status.phase != "primary":
            raise NotAppliedError(NO_WRITES)
        if status is not None and (circle := self._find_circle(standing, status)):
            source.client.next_endpoint()
            raise NotAppliedError(circle)
        if is_no_successor(standing, self._endpoints, status.promoted_at if status else 0):
            raise NotAppliedError(NO_SUCCESSOR.format(standing.state.other))
        if standing.state.phase != Phase.FOLLOWING and source.has_retired_for(
            status, self._host.cluster_id
        ):
            has_data = standing.state.phase == Phase.RETIRED
            raise NotAppliedError(BOTH_RETIRED if has_data else DATA_LOST)
        # A restored cluster has another ID than the one that its etcd stopped for.
        if standing.state.phase == Phase.RETIRED and source.has_retired(status):
            raise NotAppliedError(NO_WRITES)

    def _find_circle(self, standing: Standing, status: StandbyStatusResponse) -> str:
        """Why nothing new can come from the standby that answers so; empty if it can."""

        def list_its_urls() -> list[str]:
            return [url for one in self._source.client.member_list() for url in one.client_urls]

        if leads_in_circle(standing, status, self._endpoints):
            return CIRCLE
        cluster_id, urls = self._host.cluster_id, list_client_urls(self._host)
        return ITSELF if leads_back(standing, status, cluster_id, urls, list_its_urls) else ""

    @contextmanager
    def _read_ahead(self, header: ResponseHeader, start_revision: int) -> Iterator[Backlog]:
        self._progress.endpoint = self._source.client.preferred_endpoint
        with Backlog(self._source.pin(header), start_revision, self._folder) as backlog:
            self._backlog = backlog
            try:
                yield backlog
            finally:
                self._backlog = None

    def _take(self, course: Course, backlog: Backlog) -> None:
        """Replicate changes until they end."""
        proposals = Proposals(self._host, self._break, self._term)
        note = partial(self._large.note, self._term)
        obstacle = self._impasse.describe(course.revision)  # to meet it again takes long
        self._progress.error, self._progress.end_changes = obstacle, backlog.stop
        self._progress.compared_at_s = time.monotonic() + COMPARE_S
        try:
            for cluster_id, rows in backlog.changes():
                if self._has_ended():
                    return
                for command in course.take(cluster_id, rows, note):
                    self._claim_room(len(command))
                    proposals.submit(command)
                if self._progress.error == obstacle != "":
                    self._progress.error = self._impasse.describe(course.revision)
                self._progress.compared_at_s = -math.inf
                self._has_named_disk &= self._host.is_disk_full
        finally:
            self._progress.compared_at_s = math.inf

    def _claim_room(self, size_bytes: int) -> None:
        """Count a command, and ask for room again when that is due; see ``_demand_room``."""
        self._unasked_bytes += size_bytes
        is_due = self._host.is_disk_full and time.monotonic() >= self._room_until_s
        if is_due or self._unasked_bytes > ROOM_HOLDS_BYTES:
            self._demand_room()

    def _demand_room(self) -> None:
        """Take nothing onto full disks: members whose logs are full cannot elect a leader.

        This member's own disk says little, as a full leader hands over to the last one with room.

        Raises:
            NotAppliedError: disks are full, and no majority has room; or it was stopped meanwhile.
        """
        for pause_s in (0, ROOM_RETURNS_S):  # to give up costs what was read ahead
            self._is_over.wait(pause_s)
            room = self._ask_room()
            if self._is_over.is_set():
                raise NotAppliedError(STOPPED)
            if room.has_quorum or not room.full:
                self._room_until_s, self._unasked_bytes = time.monotonic() + ROOM_HOLDS_S, 0
                return
        is_here = self._host.name in room.full
        raise NotAppliedError(DISK_FULL if is_here else OTHERS_FULL.format(", ".join(room.full)))

    def _has_ended(self) -> bool:
        return self._is_broken or self._is_over.is_set()

    def _look(self) -> Standing:
        """On the loop: what this standby has."""
        machine = self._host.machine
        kv = machine.kv
        state = decode(StandbyState, encode(machine.standby))
        is_whole = state.phase == Phase.FOLLOWING and kv.revision > kv.compact_revision
        return Standing(state, kv.revision, list(kv.history(kv.revision)) if is_whole else None)

    def _begin(self, source_id: int) -> StandbyState:
        """Forget all keys, so that a copy can begin."""
        proposals = Proposals(self._host, term=self._term)
        command = StandbyCommand(StandbyOp.BEGIN, other=self._endpoints, source_id=source_id)
        proposals.submit(encode_standby(command))
        return decode(StandbyState, proposals.finish()[1])

    def _copy(self, reason: str, header: ResponseHeader) -> None:
        """Make a copy, and go on with what has changed since it was begun."""
        self._download.demand_due()
        self._demand_room()
        _LOG.info("copying %s: %s", self._endpoints, reason)
        self._progress.error = f"copying the primary: {reason}"
        self._impasse = Impasse()  # a snapshot that can be read has no such revision
        with self._read_ahead(header, header.revision) as backlog:
            revision = self._load_copy(header, backlog)
            if revision < header.revision:
                raise NotAppliedError("the snapshot is of a member that lags")
            _LOG.info("copied the primary up to revision %d", revision)
            self._progress.is_doubted = False
            standing = ask_loop(self._host, self._look)
            # The primary is not asked again: it may be lost by now, and what was read still counts.
            copied = ResponseHeader(header.cluster_id, revision=revision)
            self._take(Course(standing, copied, endpoints=self._endpoints), backlog)

    def _demand_going_on(self, backlog: Backlog) -> None:
        """After a long step of a copy.

        Raises:
            NotAppliedError: it is not wanted any more; or see ``Backlog.demand``.
        """
        backlog.demand()
        if self._is_over.is_set():  # it may have taken writes meanwhile, and retired again
            raise NotAppliedError(STOPPED)

    def _submit_copied(self, proposals: Proposals, command: bytes) -> None:
        """Propose a piece of a copy, once the others have room: to give up costs another snapshot.

        This member's own disk is not waited for, as the snapshot lies there until the copy ends.
        """
        before = self._progress.error
        while not self._host.is_disk_full:
            try:
                self._claim_room(len(command))
                break
            except NotAppliedError as error:
                if self._is_over.is_set():
                    raise
                if str(error) == DISK_FULL:
                    self._unasked_bytes = 0
                    break
                self._note(str(error))
        self._progress.error = before
        proposals.submit(command)

    def _load_copy(self, header: ResponseHeader, backlog: Backlog) -> int:
        """Read a snapshot first: what is here can be read until then. Returns its revision."""
        source, source_id = self._source.pin(header), header.cluster_id
        save = partial(source.save_snapshot, is_over=self._is_over.is_set)
        with closing(source.client), self._download.fetch(save) as snapshot:
            self._demand_going_on(backlog)
            standing = ask_loop(self._host, self._look)
            demand_readable(standing, snapshot, lambda _: self._demand_going_on(backlog))
            keep_former_data(self._host, standing, self._folder, snapshot.stat().st_size)
            self._demand_going_on(backlog)
            state = self._begin(source_id)
            self._progress.are_users_doubted = False
            proposals = Proposals(self._host, term=self._term)
            copy = Copy(state.number, source_id, partial(self._submit_copied, proposals))
            import_file(snapshot, copy)
            copy.complete()
            return proposals.finish()[0]
