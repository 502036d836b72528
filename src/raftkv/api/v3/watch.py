"""The Watch service: many watches on one stream, each sees every revision exactly once.

A watch is either up to date (known to the hub, served as changes are applied) or catching up (reads
history in slices, no more than its client takes). A client that does not read falls back to
catching up, so that its memory here is bounded by ``limits.WATCH_PENDING_BYTES``.
"""

from __future__ import annotations

from collections import deque
from dataclasses import field
from itertools import count, islice
from typing import Final

from etcdwire import messages as m
from etcdwire.data_classes import changeable
from etcdwire.errors import COMPACTED, PERMISSION_DENIED, ApiError, Code, RequestError
from etcdwire.http import grpc
from etcdwire.messages import WatchFilter
from etcdwire.protobuf import decode_request, encode, encode_varint
from raftkv.api import limits
from raftkv.api.access import PERHAPS_OUTDATED, TOKEN_WAIT_S, TOKEN_WAITS_MAX, Authorizer, Caller
from raftkv.api.barrier import ReadBarrier, find_stale_refusal
from raftkv.api.calls import OutStream, StreamHandler
from raftkv.api.headers import ResponseHeaders
from raftkv.api.scheduler import Scheduler
from raftkv.replica.state.machine import Machine
from raftkv.watch.cohort import Cohort
from raftkv.watch.hub import Delivery, Interest, Watcher

CATCH_UP_RETRY_S: Final = 0.02
WATCHES_PER_STREAM_MAX: Final = 100_000
_PERHAPS_OUTDATED: Final = [error.go_text for error in PERHAPS_OUTDATED]
_FAILED: Final = ApiError(
    Code.INTERNAL, "raftkv: a watch failed to catch up: see the member's log"
)
_UNCONFIRMED: Final = ApiError(
    Code.UNAVAILABLE,
    "raftkv: this member has not caught up, and its cluster may have made a new copy: watch at another one",
)
"""Not ``NO_LEADER``, for which etcd's client gives up all watches of a stream."""
_CREATED: Final = encode(m.WatchResponse(created=True))
_CANCELED: Final = encode(m.WatchResponse(canceled=True))
_ONE: Final = [0]
"""The only watch of a stream."""
_Place = tuple[Interest, int]
"""What is watched, and the first revision that is missed."""


@changeable
class WatchService:
    """Owns the open Watch streams."""

    machine: Machine
    barrier: ReadBarrier
    authorizer: Authorizer
    headers: ResponseHeaders
    scheduler: Scheduler
    streams: set[WatchStream] = field(default_factory=set)

    def list_needed_revisions(self, compacted: int) -> list[int]:
        """Return the revisions from which lagging watches continue."""
        return [revision for stream in self.streams for revision in stream.list_needed(compacted)]

    def notify_progress(self) -> None:
        for stream in list(self.streams):
            stream.notify_progress()


class EncodedEvents:
    """The responses that all watches with the same interest share."""

    __slots__ = ("bodies", "framed", "header", "size_bytes")

    def __init__(
        self, headers: ResponseHeaders, interest: Interest, revision: int, events: list[bytes]
    ) -> None:
        self.header = headers.encode(revision)
        is_cut = interest.fragment and len(events) > 1
        pieces = [b"".join(piece) for piece in (_fragments(events) if is_cut else [events])]
        self.bodies = [b"\x38\x01" + piece for piece in pieces[:-1]] + pieces[-1:]
        self.size_bytes = sum(map(len, self.bodies))
        self.framed = b""
        """The answer to a watch with the id 0, once it was needed."""


class WatchStream(StreamHandler):
    """One Watch call: its watches and their ids."""

    def __init__(self, service: WatchService, stream: OutStream, caller: Caller) -> None:
        self._service = service
        self._stream = stream
        self._caller = caller
        self._served: set[int] = set()
        """Watches that were sent events since the last round of progress notices."""
        self._names: dict[int, str] = {}
        """Watch id to the user that it was opened for; absent where auth was off."""
        self._deferred: deque[m.WatchRequest] = deque()
        """Requests that wait because this member may not have applied their login or right yet."""
        self._login_waits = 0
        self._is_waiting = False
        self._is_caught_up = False
        """Whether the next request was refused before, and this member asked for news since."""
        service.streams.add(self)
        self._watchers: dict[int, Watcher] = {}
        self._next_id = 0
        self._cohorts: dict[_Place, Cohort] = {}
        """Watches that are behind; only the first cohort has events."""
        self._places: dict[int, _Place] = {}
        """Their cohorts."""
        self._scheduled = False

    @property
    def pending_count(self) -> int:
        """The number of undelivered events. A revision that is not read yet counts as one."""
        latest = self._service.machine.kv.revision
        return sum(
            len(cohort.watchers) * (len(cohort.events) + max(latest + 1 - cohort.next_revision, 0))
            for cohort in self._cohorts.values()
        )

    def list_needed(self, compacted: int) -> list[int]:
        """The revisions from which the watches that are behind go on, if they still can."""
        behind = (cohort.next_revision for cohort in self._cohorts.values())
        return [revision for revision in behind if revision >= compacted]

    # --- requests ---------------------------------------------------------------------------

    def receive(self, data: bytes) -> None:
        request = decode_request(m.WatchRequest, data)
        if self._is_waiting:
            self._deferred.append(request)
        elif self._awaits_login():
            self._deferred.append(request)
            self._is_waiting = True
            self._service.scheduler.call_later(TOKEN_WAIT_S, self._poll_login)
        else:
            self._handle(request)

    def _awaits_login(self) -> bool:
        return (
            self._service.machine.auth.enabled
            and self._login_waits < TOKEN_WAITS_MAX
            and self._service.authorizer.is_token_ahead(self._caller)
        )

    def _poll_login(self) -> None:
        self._login_waits += 1
        if self._awaits_login():
            self._service.scheduler.call_later(TOKEN_WAIT_S, self._poll_login)
        else:
            self._resume()

    def _resume(self) -> None:
        if self._service.machine.hub.has_deliveries:  # for watches that the next request may end
            self._service.scheduler.call_later(0, self._resume)
            return
        self._is_waiting = False
        while self._deferred and not self._is_waiting and self._stream.is_open:
            self._handle(self._deferred.popleft())

    def _handle(self, request: m.WatchRequest) -> None:
        if request.create_request is not None:
            self._create(request.create_request)
        elif request.cancel_request is not None:
            self._cancel(request.cancel_request.watch_id)
        elif request.progress_request is not None:
            self._progress()

    def close(self) -> None:
        self._service.streams.discard(self)
        self._cohorts.clear()
        self._places.clear()
        self._remove_watchers()

    def _remove_watchers(self) -> None:
        """Remove the watchers in slices. Events for the rest are dropped meanwhile."""
        watchers, hub = self._watchers, self._service.machine.hub
        for _ in range(min(len(watchers), limits.LET_GO_AT_ONCE)):
            hub.remove(watchers.popitem()[1])
        if watchers:
            self._service.scheduler.call_later(0, self._remove_watchers)

    def _create(self, request: m.WatchCreateRequest) -> None:
        is_final, self._is_caught_up = self._is_caught_up, False
        error = find_stale_refusal(self._service.machine)
        if error is not None:
            self._refuse_stale(request, error, is_final=is_final)
            return
        if not (is_final or self._service.barrier.has_confirmed_history()):
            self._defer(request)
            self._service.barrier.wait(self._resume, lambda _: self.leave(_UNCONFIRMED))
            return
        revision = self._service.machine.kv.revision
        free_ids = (one for one in count(self._next_id) if one not in self._watchers)
        watch_id = request.watch_id or next(free_ids)
        key, range_end = request.key, request.range_end
        if not key:
            key = b"\0"  # etcd: an empty key is the first one
        is_empty = bool(range_end) and range_end != b"\0" and key >= range_end
        reason = ""
        if request.start_revision < 0:
            reason = COMPACTED.message
        elif is_empty:
            reason = "mvcc: watcher range is empty"
        elif watch_id in self._watchers:
            reason = "mvcc: duplicate watch ID provided on the WatchStream"
        if reason:
            self._refuse(reason)
            return
        refusal = self._find_refusal(watch_id, key, range_end)
        if refusal in _PERHAPS_OUTDATED and not is_final:
            self._defer(request)
            self._service.barrier.catch_up(self._resume)
            return
        if refusal:
            self._refuse(refusal)
            return
        if len(self._watchers) >= WATCHES_PER_STREAM_MAX:
            self._refuse("etcdserver: too many watches on one stream")
            return
        watcher = Watcher(
            self,
            watch_id,
            key,
            range_end,
            request.start_revision or revision + 1,
            request.prev_kv,
            WatchFilter.NOPUT in request.filters,
            WatchFilter.NODELETE in request.filters,
            request.fragment,
            request.progress_notify,
            request.start_revision,
        )
        self._watchers[watch_id] = watcher
        if not request.watch_id:  # as in etcd, one that is refused takes no number
            self._next_id = watch_id + 1
        self._confirm(watch_id, _CREATED)
        if watcher.next_revision <= revision:
            self.catch_up_later(watcher)
        else:
            self._service.machine.hub.add(watcher)

    def _defer(self, request: m.WatchCreateRequest) -> None:
        """Let a request, and all that follow, wait for ``_resume``."""
        self._deferred.appendleft(m.WatchRequest(create_request=request))
        self._is_waiting = self._is_caught_up = True

    def _refuse_stale(
        self, request: m.WatchCreateRequest, error: ApiError, *, is_final: bool
    ) -> None:
        """Catch up first: the retirement may be over, and a refused client tries no other member."""
        if error.code == Code.UNAVAILABLE or is_final:
            self._stream.finish(error)
        else:
            self._defer(request)
            self._service.barrier.wait(self._resume, self._stream.finish)

    def _find_refusal(self, watch_id: int, key: bytes, range_end: bytes) -> str:
        """Why the caller may not watch this range; empty when it may."""
        service = self._service
        if not service.machine.auth.enabled:
            return ""
        try:
            identity = service.authorizer.identify(self._caller)
        except RequestError as error:
            return error.go_text
        if not identity.rights.may_read(key, range_end):
            return PERMISSION_DENIED.go_text
        self._names[watch_id] = identity.name
        return ""

    def notify_progress(self) -> None:
        """Send progress notifications to the quiet watches that asked for them."""
        for watch_id, watcher in self._watchers.items():
            if (
                watcher.progress_notify
                and watch_id not in self._served
                and self._is_up_to_date(watcher)
            ):
                self._send(m.WatchResponse(self._service.headers.make(), watch_id))
        self._served.clear()

    def _is_up_to_date(self, watcher: Watcher) -> bool:
        """Whether a watch was sent all events up to the store's revision.

        A watch that begins at a later revision was not: its client saw more on another member, and
        a notification would take it back.
        """
        machine = self._service.machine
        return (
            watcher.watch_id not in self._places
            and watcher.start_revision <= machine.kv.revision
            and not machine.hub.has_deliveries
        )

    def leave(self, error: ApiError) -> None:
        self._stream.finish(error)

    def recheck(self) -> None:
        """Users or roles changed: end the watches whose user may no longer read what they show.

        A watch outlives the token that opened it, but not the right.
        """
        auth = self._service.machine.auth
        if not auth.enabled:
            return
        for watch_id, watcher in list(self._watchers.items()):
            name = self._names.get(watch_id) or self._caller.common_name
            rights = auth.rights_of(name) if name else None
            if rights is None or not rights.may_read(watcher.key, watcher.range_end):
                self._end(watcher, PERMISSION_DENIED.go_text)

    def _drop(self, watcher: Watcher) -> None:
        self._watchers.pop(watcher.watch_id, None)
        self._names.pop(watcher.watch_id, None)
        self._service.machine.hub.remove(watcher)
        self._leave_cohort(watcher)

    def _refuse(self, reason: str) -> None:
        header = self._service.headers.make()
        self._send(m.WatchResponse(header, -1, created=True, canceled=True, cancel_reason=reason))

    def _end(self, watcher: Watcher, reason: str = "", compacted: int = 0) -> None:
        """Cancel a watch that its client still wants, and say why."""
        self._drop(watcher)
        response = m.WatchResponse(self._service.headers.make(), watcher.watch_id, canceled=True)
        response.cancel_reason, response.compact_revision = reason, compacted
        self._send(response)

    def _cancel(self, watch_id: int) -> None:
        watcher = self._watchers.get(watch_id)
        if watcher is None:
            return
        self._drop(watcher)
        self._confirm(watch_id, _CANCELED)

    def _progress(self) -> None:
        """Answer how far all watches of this stream are; as in etcd not while one is behind."""
        if self._service.machine.hub.has_deliveries:
            self._service.scheduler.call_later(0, self._progress)
        elif self._watchers and all(map(self._is_up_to_date, self._watchers.values())):
            self._send(m.WatchResponse(self._service.headers.make(), -1))

    def _confirm(self, watch_id: int, flag: bytes) -> None:
        """Confirm a creation or cancellation. The general encoder would double its cost."""
        service = self._service
        header = service.headers.encode()
        self._stream.send(header + (b"\x10" + encode_varint(watch_id) if watch_id else b"") + flag)

    def _send(self, response: m.WatchResponse) -> None:
        self._stream.send(encode(response))

    # --- events -----------------------------------------------------------------------------

    def deliver(self, delivery: Delivery, watch_ids: list[int]) -> None:
        """Send events to some of this stream's watches; a watch that cannot take them catches up later."""
        watchers = self._watchers
        if not all(map(watchers.__contains__, watch_ids)):  # some lost the right to it just now
            watch_ids = [watch_id for watch_id in watch_ids if watch_id in watchers]
            if not watch_ids:
                return
        interest = delivery.interest
        answers: EncodedEvents | None = delivery.answers
        if answers is None:
            answers = EncodedEvents(
                self._service.headers, interest, delivery.revision, delivery.events
            )
            delivery.answers = answers
        # As nearly all clients watch; but nothing may overtake what a watch that is behind has missed.
        if watch_ids == _ONE and len(answers.bodies) == 1 and not self._places:
            answers.framed = answers.framed or grpc.frame(answers.header + answers.bodies[0])
            if interest.progress_notify:
                self._served.add(0)
            if self._stream.send_framed(answers.framed) <= limits.WATCH_PENDING_BYTES:
                return
            served = 1
        else:
            served = self._send_events(interest, watch_ids, answers)
            if self._stream.pending_bytes() <= limits.WATCH_PENDING_BYTES:
                return
        for number, watch_id in enumerate(watch_ids):
            watcher = self._watchers.get(watch_id)
            if watcher is not None:
                self._service.machine.hub.remove(watcher)
                if number >= served:
                    watcher.next_revision = min(watcher.next_revision, delivery.first_revision)
                self.catch_up_later(watcher)

    def _send_events(
        self, interest: Interest, watch_ids: list[int], answers: EncodedEvents
    ) -> int:
        """Send events to watches, while the client takes them; return how many got them."""
        step = max(min(limits.TOLD_TOGETHER_BYTES // answers.size_bytes, limits.TOLD_TOGETHER), 1)
        served = 0
        while (
            served < len(watch_ids) and self._stream.pending_bytes() <= limits.WATCH_PENDING_BYTES
        ):
            some = watch_ids[served : served + step]
            served += len(some)
            if interest.progress_notify:
                self._served.update(some)
            self._stream.send_all(
                [
                    answers.header
                    + (b"\x10" + encode_varint(watch_id) if watch_id else b"")
                    + body
                    for watch_id in some
                    for body in answers.bodies
                ]
            )
        return served

    def catch_up_later(self, watcher: Watcher) -> None:
        """Read history for a watch that is no longer up to date."""
        self._leave_cohort(watcher)
        place = (watcher.interest, watcher.next_revision)
        cohort = self._cohorts.get(place)
        if cohort is None:
            self._cohorts[place] = cohort = Cohort(*place)
        cohort.watchers[watcher.watch_id] = watcher
        self._places[watcher.watch_id] = place
        if not self._scheduled:
            self._scheduled = True
            self._schedule_catch_up()

    def _schedule_catch_up(self) -> None:
        self._service.scheduler.catch_ups.add(self._catch_up)

    def _catch_up(self) -> bool:
        """Read one slice of history for the first cohort."""
        if not self._stream.is_open or not self._cohorts:
            self._scheduled = False
            return False
        if self._stream.pending_bytes() > limits.WATCH_PENDING_BYTES // 2:
            self._service.scheduler.call_later(CATCH_UP_RETRY_S, self._schedule_catch_up)
            return False
        try:
            self._advance(next(iter(self._cohorts.values())))
        except Exception:  # our bug: the client begins anew, or it would wait for ever
            self._stream.finish(_FAILED)
            raise
        self._scheduled = bool(self._cohorts)  # only now: a stream has one step in a turn
        return self._scheduled

    def _advance(self, cohort: Cohort) -> None:
        machine = self._service.machine
        if not cohort.is_read and not cohort.read_slice(machine.kv, machine.hub):
            self._end_compacted(cohort)
        elif cohort.is_read:
            self._release(cohort)

    def _release(self, cohort: Cohort) -> None:
        """Send a cohort the events that it missed, and dissolve it."""
        machine = self._service.machine
        watch_ids = list(islice(cohort.watchers, limits.TOLD_TOGETHER))
        if cohort.events:
            # As in etcd the header names the store's revision, though more events may follow.
            answers = EncodedEvents(
                self._service.headers, cohort.interest, machine.kv.revision, cohort.events
            )
            served = self._send_events(cohort.interest, watch_ids, answers)
            watch_ids = watch_ids[:served]
        for watch_id in watch_ids:
            watcher = cohort.watchers[watch_id]
            self._leave_cohort(watcher)
            watcher.next_revision = cohort.next_revision
            if watcher.next_revision > machine.kv.revision:
                machine.hub.add(watcher)
            else:
                self.catch_up_later(watcher)
        # Without events the rest reads on first, or it might come back to this very cohort.
        cohort.is_read = bool(cohort.events)

    def _leave_cohort(self, watcher: Watcher) -> None:
        place = self._places.pop(watcher.watch_id, None)
        if place is not None:
            cohort = self._cohorts[place]
            del cohort.watchers[watcher.watch_id]
            if not cohort.watchers:
                del self._cohorts[place]

    def _end_compacted(self, cohort: Cohort) -> None:
        compacted = self._service.machine.kv.compact_revision
        for watcher in list(cohort.watchers.values()):
            self._end(watcher, compacted=compacted)


def _fragments(events: list[bytes]) -> list[list[bytes]]:
    pieces: list[list[bytes]] = [[]]
    size = 0
    for event in events:
        if pieces[-1] and size + len(event) > limits.FRAGMENT_BYTES:
            pieces.append([])
            size = 0
        pieces[-1].append(event)
        size += len(event)
    return pieces
