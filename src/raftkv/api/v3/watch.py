"""The Watch service: many watches on one stream, each sees every revision exactly once.

A watch is either up to date (known to the hub, served as changes are applied) or catching up (reads
history in slices, no more than its client takes). A client that does not read falls back to
catching up, so that its memory here is bounded by ``limits.WATCH_PENDING_BYTES``.
"""

from __future__ import annotations

from collections import deque
from dataclasses import field
from itertools import islice
from typing import Final

from etcdwire import messages as m
from etcdwire.data_classes import changeable
from etcdwire.errors import COMPACTED, PERMISSION_DENIED, ApiError, Code, RequestError
from etcdwire.http import grpc
from etcdwire.messages import WatchFilter
from etcdwire.protobuf import decode_request, encode, encode_varint
from raftkv.api import limits
from raftkv.api.access import PERHAPS_OUTDATED, TOKEN_WAIT_S, TOKEN_WAITS_MAX, Authorizer, Caller
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import OutStream, StreamHandler
from raftkv.api.headers import ResponseHeaders
from raftkv.api.scheduler import Scheduler
from raftkv.replica.state.replicated import CurrentStore
from raftkv.watch.cohort import Cohort, Cohorts
from raftkv.watch.hub import Delivery, Interest, Watcher, WatchHub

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


@changeable
class WatchService:
    """Owns the open Watch streams."""

    store: CurrentStore
    hub: WatchHub
    barrier: ReadBarrier
    authorizer: Authorizer
    headers: ResponseHeaders
    scheduler: Scheduler
    streams: set[Watches] = field(default_factory=set)

    def list_needed_revisions(self, compacted: int) -> list[int]:
        """Return the revisions from which lagging watches continue."""
        return [
            at for one in self.streams for at in one.lagging.list_revisions() if at >= compacted
        ]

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
    """One Watch call: validates and authorizes its requests, in order."""

    def __init__(self, service: WatchService, stream: OutStream, caller: Caller) -> None:
        self._service, self._stream, self._caller = service, stream, caller
        self.watches = Watches(service, stream)
        service.streams.add(self.watches)
        self._next_id = self._login_waits = 0
        self._deferred: deque[m.WatchRequest] = deque()
        """Requests that wait until this member has applied their login or permission."""
        self._is_waiting = False
        self._is_retry = False
        """Whether this member has already caught up once for the next request."""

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

    def close(self) -> None:
        self._service.streams.discard(self.watches)
        self.watches.close()

    def _awaits_login(self) -> bool:
        may_wait = self._service.authorizer.auth().enabled and self._login_waits < TOKEN_WAITS_MAX
        return may_wait and self._service.authorizer.is_token_ahead(self._caller)

    def _poll_login(self) -> None:
        self._login_waits += 1
        if self._awaits_login():
            self._service.scheduler.call_later(TOKEN_WAIT_S, self._poll_login)
        else:
            self._resume()

    def _defer(self, request: m.WatchCreateRequest) -> None:
        """Hold this request and all later ones until ``_resume``."""
        self._deferred.appendleft(m.WatchRequest(create_request=request))
        self._is_waiting = self._is_retry = True

    def _resume(self) -> None:
        if self._service.hub.has_deliveries:  # the next request may cancel their watches
            self._service.scheduler.call_later(0, self._resume)
            return
        self._is_waiting = False
        while self._deferred and not self._is_waiting and self._stream.is_open:
            self._handle(self._deferred.popleft())

    def _handle(self, request: m.WatchRequest) -> None:
        if request.create_request is not None:
            self._create(request.create_request)
        elif request.cancel_request is not None:
            self.watches.cancel(request.cancel_request.watch_id)
        elif request.progress_request is not None:
            self.watches.report_progress()

    def _create(self, request: m.WatchCreateRequest) -> None:
        is_retry, self._is_retry = self._is_retry, False
        barrier, watchers = self._service.barrier, self.watches.by_id
        if (error := self._service.barrier.find_stale_refusal()) is not None:
            if error.code == Code.UNAVAILABLE or is_retry:
                self._stream.finish(error)
            else:  # the retirement may be over, and a refused client tries no other member
                self._defer(request)
                barrier.wait(self._resume, self._stream.finish)
            return
        if not (is_retry or barrier.has_confirmed_history()):
            self._defer(request)
            barrier.wait(self._resume, lambda _: self._stream.finish(_UNCONFIRMED))
            return
        watch_id = request.watch_id or self._next_id
        while not request.watch_id and watch_id in watchers:
            watch_id += 1
        watcher = Watcher(
            self.watches,
            watch_id,
            request.key or b"\0",  # as in etcd, an empty key means the first one
            request.range_end,
            request.start_revision or self._service.store().revision + 1,
            request.prev_kv,
            WatchFilter.NOPUT in request.filters,
            WatchFilter.NODELETE in request.filters,
            request.fragment,
            request.progress_notify,
            request.start_revision,
            self._caller.common_name,
        )
        reason = self._admit(watcher)
        if reason in _PERHAPS_OUTDATED and not is_retry:
            self._defer(request)
            barrier.catch_up(self._resume)
        elif reason:
            head = self._service.headers.make()
            refusal = m.WatchResponse(head, -1, created=True, canceled=True, cancel_reason=reason)
            self._stream.send(encode(refusal))
        else:
            if not request.watch_id:  # as in etcd, a refused watch uses up no ID
                self._next_id = watch_id + 1
            self.watches.add(watcher)

    def _admit(self, watcher: Watcher) -> str:
        """Validate a new watch and record its user. Return why it is refused, or an empty string."""
        if watcher.start_revision < 0:
            return COMPACTED.message
        if watcher.range_end not in (b"", b"\0") and watcher.key >= watcher.range_end:
            return "mvcc: watcher range is empty"
        if watcher.watch_id in self.watches.by_id:
            return "mvcc: duplicate watch ID provided on the WatchStream"
        if self._service.authorizer.auth().enabled:
            try:
                identity = self._service.authorizer.identify(self._caller)
            except RequestError as error:
                return error.go_text
            if not identity.rights.may_read(watcher.key, watcher.range_end):
                return PERMISSION_DENIED.go_text
            watcher.user = identity.name or watcher.user
        is_full = len(self.watches.by_id) >= WATCHES_PER_STREAM_MAX
        return "etcdserver: too many watches on one stream" if is_full else ""


class Watches:
    """The open watches of one stream: sends their events, from the hub or from history."""

    def __init__(self, service: WatchService, stream: OutStream) -> None:
        self._service, self._stream = service, stream
        self.by_id: dict[int, Watcher] = {}
        self.lagging = Cohorts()
        self._served: set[int] = set()
        """Watches that got events since the last progress notifications."""
        self._is_catching_up = False

    def add(self, watcher: Watcher) -> None:
        self.by_id[watcher.watch_id] = watcher
        self._confirm(watcher.watch_id, _CREATED)
        if watcher.next_revision <= self._service.store().revision:
            self.catch_up_later(watcher)
        else:
            self._service.hub.add(watcher)

    def cancel(self, watch_id: int) -> None:
        if watch_id in self.by_id:
            self._drop(self.by_id[watch_id])
            self._confirm(watch_id, _CANCELED)

    def leave(self, error: ApiError) -> None:
        self._stream.finish(error)

    def close(self) -> None:
        """Remove the watchers in slices. Events for the rest are dropped meanwhile."""
        self.lagging.clear()
        for _ in range(min(len(self.by_id), limits.LET_GO_AT_ONCE)):
            self._service.hub.remove(self.by_id.popitem()[1])
        if self.by_id:
            self._service.scheduler.call_later(0, self.close)

    def recheck(self) -> None:
        """End the watches whose user has lost the permission. A watch outlives only its token."""
        auth = self._service.authorizer.auth()
        if auth.enabled:
            for watcher in list(self.by_id.values()):
                rights = auth.rights_of(watcher.user) if watcher.user else None
                if rights is None or not rights.may_read(watcher.key, watcher.range_end):
                    self._end(watcher, PERMISSION_DENIED.go_text)

    def _drop(self, watcher: Watcher) -> None:
        self.by_id.pop(watcher.watch_id, None)
        self._service.hub.remove(watcher)
        self.lagging.remove(watcher)

    def _end(self, watcher: Watcher, reason: str = "", compacted: int = 0) -> None:
        """Cancel a watch that its client still wants, and say why."""
        self._drop(watcher)
        response = m.WatchResponse(self._service.headers.make(), watcher.watch_id, canceled=True)
        response.cancel_reason, response.compact_revision = reason, compacted
        self._stream.send(encode(response))

    def _confirm(self, watch_id: int, flag: bytes) -> None:
        """Confirm a creation or cancellation. The general encoder would double its cost."""
        header = self._service.headers.encode()
        self._stream.send(header + (b"\x10" + encode_varint(watch_id) if watch_id else b"") + flag)

    def notify_progress(self) -> None:
        """Send progress notifications to the quiet watches that asked for them."""
        for watch_id, one in self.by_id.items():
            if one.progress_notify and watch_id not in self._served and self._is_up_to_date(one):
                self._stream.send(encode(m.WatchResponse(self._service.headers.make(), watch_id)))
        self._served.clear()

    def report_progress(self) -> None:
        """Answer a progress request. As in etcd, there is no answer while a watch lags."""
        if self._service.hub.has_deliveries:
            self._service.scheduler.call_later(0, self.report_progress)
        elif self.by_id and all(map(self._is_up_to_date, self.by_id.values())):
            self._stream.send(encode(m.WatchResponse(self._service.headers.make(), -1)))

    def _is_up_to_date(self, watcher: Watcher) -> bool:
        """A watch of a future revision is not: a notification would move its client backwards."""
        return (
            watcher.watch_id not in self.lagging.places
            and watcher.start_revision <= self._service.store().revision
            and not self._service.hub.has_deliveries
        )

    def deliver(self, delivery: Delivery, watch_ids: list[int]) -> None:
        """Send events to some watches. If the client reads too slowly, they catch up later."""
        watchers = self.by_id
        if not all(map(watchers.__contains__, watch_ids)):  # some have just lost the permission
            watch_ids = [watch_id for watch_id in watch_ids if watch_id in watchers]
            if not watch_ids:
                return
        interest = delivery.interest
        answers: EncodedEvents | None = delivery.answers
        if answers is None:
            answers = delivery.answers = EncodedEvents(
                self._service.headers, interest, delivery.revision, delivery.events
            )
        # The usual case. It must not overtake the events that a lagging watch has missed.
        if watch_ids == _ONE and len(answers.bodies) == 1 and not self.lagging.places:
            answers.framed = answers.framed or grpc.frame(answers.header + answers.bodies[0])
            if interest.progress_notify:
                self._served.add(0)
            if self._stream.send_framed(answers.framed) <= limits.WATCH_PENDING_BYTES:
                return
            served = 1
        else:
            served = self._send(interest, watch_ids, answers)
            if self._stream.pending_bytes() <= limits.WATCH_PENDING_BYTES:
                return
        for number, watcher in enumerate(map(watchers.get, watch_ids)):
            if watcher is not None:
                self._service.hub.remove(watcher)
                if number >= served:
                    watcher.next_revision = min(watcher.next_revision, delivery.first_revision)
                self.catch_up_later(watcher)

    def _send(self, interest: Interest, watch_ids: list[int], answers: EncodedEvents) -> int:
        """Send events while the client keeps up. Return how many watches got them."""
        step = max(min(limits.TOLD_TOGETHER_BYTES // answers.size_bytes, limits.TOLD_TOGETHER), 1)
        stream, served = self._stream, 0
        while served < len(watch_ids) and stream.pending_bytes() <= limits.WATCH_PENDING_BYTES:
            some = watch_ids[served : served + step]
            served += len(some)
            if interest.progress_notify:
                self._served.update(some)
            responses = [
                answers.header + (b"\x10" + encode_varint(watch_id) if watch_id else b"") + body
                for watch_id in some
                for body in answers.bodies
            ]
            stream.send_all(responses)
        return served

    def catch_up_later(self, watcher: Watcher) -> None:
        """Serve a watch from history until it is up to date."""
        self.lagging.add(watcher)
        if not self._is_catching_up:
            self._is_catching_up = True
            self._schedule_catch_up()

    def _schedule_catch_up(self) -> None:
        self._service.scheduler.catch_ups.add(self._catch_up)

    def _catch_up(self) -> bool:
        """Read one slice of history for the first cohort. Return whether another can follow."""
        if not self._stream.is_open or not self.lagging.places:
            self._is_catching_up = False
            return False
        if self._stream.pending_bytes() > limits.WATCH_PENDING_BYTES // 2:
            self._service.scheduler.call_later(CATCH_UP_RETRY_S, self._schedule_catch_up)
            return False
        cohort, kv = self.lagging.first(), self._service.store()
        try:
            if not cohort.is_read and not cohort.read_slice(kv, self._service.hub):
                for watcher in list(cohort.watchers.values()):
                    self._end(watcher, compacted=kv.compact_revision)
            elif cohort.is_read:
                self._release(cohort, kv.revision)
        except Exception:  # our bug: end the stream, or the client would wait for ever
            self._stream.finish(_FAILED)
            raise
        self._is_catching_up = bool(self.lagging.places)  # set last: one step per stream and turn
        return self._is_catching_up

    def _release(self, cohort: Cohort, revision: int) -> None:
        """Send a cohort the events that it missed, and dissolve it."""
        watch_ids = list(islice(cohort.watchers, limits.TOLD_TOGETHER))
        if events := cohort.events:
            # As in etcd, the header names the store's revision, though more events may follow.
            answers = EncodedEvents(self._service.headers, cohort.interest, revision, events)
            watch_ids = watch_ids[: self._send(cohort.interest, watch_ids, answers)]
        for watch_id in watch_ids:
            watcher = cohort.watchers[watch_id]
            self.lagging.remove(watcher)
            watcher.next_revision = cohort.next_revision
            if watcher.next_revision > revision:
                self._service.hub.add(watcher)
            else:
                self.catch_up_later(watcher)
        # Without events, read on first: released watchers could otherwise rejoin this cohort.
        cohort.is_read = bool(events)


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
