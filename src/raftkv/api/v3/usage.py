"""The service ``raftkv.Usage``: keys by size, requests by client, samples, audit log."""

from __future__ import annotations

import time
from typing import Final

from etcdwire import messages as m
from etcdwire.changes.times import TimesRequest, TimesResponse
from etcdwire.data_classes import changeable
from etcdwire.errors import AUTH_OLD_REVISION, TIMEOUT, Code, RequestError
from etcdwire.key_ranges import prefix_end
from etcdwire.own_services.audit import AuditRequest, AuditResponse
from etcdwire.own_services.samples import MemberSample, SamplesRequest, SamplesResponse
from etcdwire.own_services.usage import REQUESTS_PATH, RequestsRequest, UsageRequest, UsageResponse
from etcdwire.protobuf import decode_request, encode
from raftkv.api.audit.calls import Auditor, is_logged
from raftkv.api.audit.lines import AuditedRequest
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import Call, LongCall
from raftkv.api.headers import ResponseHeaders
from raftkv.api.interfaces import AuditFound, AuditSearch, Samples
from raftkv.api.measures.request_counts import RequestCounts
from raftkv.api.scheduler import Scheduler
from raftkv.auth import policy
from raftkv.replica.state.replicated import CurrentLessor, CurrentStore
from raftkv.store.upkeep.usage import UsageCount

DEPTH_MAX: Final = 100
SAMPLES_MAX: Final = 1000
PAGE_S: Final = 1.0
"""A page ends after so long, well within a client's time limit: its rows may be on a slow disk."""
COUNTED_S: Final = 60.0
"""So long requests are counted after somebody looked."""


class _CountingSink:
    """Counts requests, and passes on to the audit log what belongs there (``AuditSink``)."""

    reads = True

    def __init__(self, service: UsageService) -> None:
        self._service = service
        self._log = service.auditor.sink
        self.counts = RequestCounts(time.time())
        self.asked_s = time.monotonic()
        service.auditor.sink = self
        service.scheduler.call_later(COUNTED_S, self._stop_if_idle)

    def note(self, request: AuditedRequest) -> None:
        """Count a request, but not those that ask for the counts."""
        if request.path != REQUESTS_PATH:
            self.counts.note(request)
        if self._log is not None and is_logged(self._log, request.path, request.message):
            self._log.note(request)

    def _stop_if_idle(self) -> None:
        left_s = self.asked_s + COUNTED_S - time.monotonic()
        if left_s > 0:
            self._service.scheduler.call_later(left_s, self._stop_if_idle)
        else:
            self._service.auditor.sink = self._log


@changeable
class UsageService:
    """Reports what uses this member."""

    store: CurrentStore
    lessor: CurrentLessor
    barrier: ReadBarrier
    headers: ResponseHeaders
    auditor: Auditor
    scheduler: Scheduler
    recorder: Samples | None
    audit_search: AuditSearch | None
    name: str

    def samples(self, call: Call, data: bytes) -> None:
        """Return the samples of a period, up to ``SAMPLES_MAX``."""
        request = decode_request(SamplesRequest, data)
        kept = self.recorder
        is_new = kept is not None and kept.is_just_started

        def read() -> list[MemberSample]:
            return (
                kept.read(request.after_ms, request.until_ms, SAMPLES_MAX)
                if kept is not None
                else []
            )

        def respond(found: list[MemberSample]) -> None:
            header = self.headers.make()
            now_ms = int(time.time() * 1000)
            call.ok(encode(SamplesResponse(header, self.name, found, now_ms, is_new)))

        self.scheduler.samples_thread.submit(read, respond)

    def audit_log(self, call: Call, data: bytes) -> None:
        """Search one chunk of this member's audit log."""
        request = decode_request(AuditRequest, data)
        files = self.audit_search
        if files is None:
            text = "etcdserver: this member keeps no audit log in a file (--audit-log FILE)"
            raise RequestError(Code.FAILED_PRECONDITION, text)

        def search() -> AuditFound | str:
            try:
                place = request.file_id, request.offset
                return files.search((request.key, request.range_end), request.since_ms, *place)
            except OSError as error:
                return f"etcdserver: cannot read the audit log: {error}"

        def respond(found: AuditFound | str) -> None:
            if isinstance(found, str):
                call.fail(RequestError(Code.ABORTED, found))
                return
            header = self.headers.make()
            lines = found.lines[-request.limit :] if request.limit > 0 else found.lines
            piece = AuditResponse(header, self.name, lines, found.next_file_id, found.next_offset)
            piece.damaged, piece.dropped = found.damaged, found.dropped
            piece.shortened = found.shortened
            call.ok(encode(piece))

        self.scheduler.audit_thread.submit(search, respond)

    def times(self, call: Call, data: bytes) -> None:
        """Return when this member applied its revisions."""
        decode_request(TimesRequest, data)
        kept = self.recorder

        def respond(slots: bytes) -> None:
            header = self.headers.make()
            call.ok(encode(TimesResponse(header, self.name, slots)))

        read = kept.read_times_later() if kept is not None else bytes
        self.scheduler.samples_thread.submit(read, respond)

    def requests(self, call: Call, data: bytes) -> None:
        """Return the request counts, and keep counting for ``COUNTED_S``."""
        decode_request(RequestsRequest, data)
        sink = (
            self.auditor.sink
            if isinstance(self.auditor.sink, _CountingSink)
            else _CountingSink(self)
        )
        sink.asked_s = time.monotonic()
        response = sink.counts.describe(time.time())
        response.header = self.headers.make()
        call.ok(encode(response))

    def keys(self, call: Call, data: bytes) -> None:
        """Count a page of keys, with the loop free between steps."""
        request = decode_request(UsageRequest, data)
        if not 0 <= request.depth <= DEPTH_MAX:
            text = f"etcdserver: depth {request.depth} is not between 0 and {DEPTH_MAX}"
            raise RequestError(Code.INVALID_ARGUMENT, text)
        if call.identity is not None:
            everything = m.RangeRequest(request.prefix or b"\0", prefix_end(request.prefix))
            policy.check_range(call.identity.rights, everything)
        if refusal := self.store().refusal:  # the keys are yet to come
            raise refusal.copy()
        _KeyCount(self, call, request).step()


class _KeyCount:
    """Counts one page of keys in steps."""

    def __init__(self, service: UsageService, call: Call, request: UsageRequest) -> None:
        self._service = service
        self._call = LongCall(call)
        self._store = service.store()
        self._count = UsageCount(self._store, service.lessor().key_lease, request)
        self._end_s = time.monotonic() + PAGE_S

    def step(self) -> None:
        service, store = self._service, self._store
        if not self._call.is_open:
            return
        if service.store() is not store:  # a snapshot took its place
            self._call.fail(TIMEOUT)
        elif self._count.step():
            header = service.headers.make()
            groups = list(self._count.groups.values())
            call = self._call.end()
            if service.barrier.is_unidentified(call):
                call.fail(AUTH_OLD_REVISION)
            else:
                call.ok(encode(UsageResponse(header, groups, self._count.next_key)))
        else:
            if time.monotonic() >= self._end_s:
                self._count.end_page()
            service.scheduler.call_later(0, self.step)
