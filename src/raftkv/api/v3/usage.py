"""The service ``raftkv.Usage``: keys by size, requests by client, samples, audit log."""

from __future__ import annotations

import time
from typing import Final

from etcdwire import messages as m
from etcdwire.changes.times import TimesRequest, TimesResponse
from etcdwire.errors import AUTH_OLD_REVISION, TIMEOUT, Code, RequestError
from etcdwire.key_ranges import prefix_end
from etcdwire.own_services.audit import AuditRequest, AuditResponse
from etcdwire.own_services.samples import MemberSample, SamplesRequest, SamplesResponse
from etcdwire.own_services.usage import REQUESTS_PATH, RequestsRequest, UsageRequest, UsageResponse
from etcdwire.protobuf import decode_request, encode
from raftkv.api.audit.calls import is_logged
from raftkv.api.audit.lines import AuditedRequest, EndedPut, request_of_put
from raftkv.api.calls import Call, LongCall, is_unidentified, make_header
from raftkv.api.host import AuditFound, Host
from raftkv.api.measures.request_counts import RequestCounts
from raftkv.auth import policy
from raftkv.store.upkeep.usage import UsageCount

DEPTH_MAX: Final = 100
SAMPLES_MAX: Final = 1000
PAGE_S: Final = 1.0
"""A page ends after so long, well within a client's time limit: its rows may be on a slow disk."""
COUNTED_S: Final = 60.0
"""So long requests are counted after somebody looked."""


class _RequestWatch:
    """Counts requests, and passes on to the audit log what belongs there (``AuditSink``)."""

    reads = True

    def __init__(self, host: Host) -> None:
        self._host = host
        self._log = host.audit
        self.counts = RequestCounts(time.time())
        self.asked_s = time.monotonic()
        host.audit = self
        host.call_later(COUNTED_S, self._look)

    def note(self, request: AuditedRequest) -> None:
        """Count a request, but not those that ask for the counts."""
        if request.path != REQUESTS_PATH:
            self.counts.note(request)
        if self._log is not None and is_logged(self._log, request.path, request.message):
            self._log.note(request)

    def note_put(self, put: EndedPut) -> None:
        """Count a write of one key."""
        self.counts.note(request_of_put(put, time.time()))
        if self._log is not None:
            self._log.note_put(put)

    def _look(self) -> None:
        left_s = self.asked_s + COUNTED_S - time.monotonic()
        if left_s > 0:
            self._host.call_later(left_s, self._look)
        else:
            self._host.audit = self._log


def samples(host: Host, call: Call, data: bytes) -> None:
    """Samples of a time, as many as fit."""
    asked = decode_request(SamplesRequest, data)
    kept = host.samples
    is_new = kept is not None and kept.is_just_started

    def read() -> list[MemberSample]:
        return kept.read(asked.after_ms, asked.until_ms, SAMPLES_MAX) if kept is not None else []

    def answer(found: list[MemberSample]) -> None:
        header = make_header(host)
        now_ms = int(time.time() * 1000)
        call.ok(encode(SamplesResponse(header, host.name, found, now_ms, is_new)))

    host.read_in_background(read, answer)


def audit_log(host: Host, call: Call, data: bytes) -> None:
    """Who changed keys, by one piece of this member's audit log."""
    asked = decode_request(AuditRequest, data)
    files = host.audit_search
    if files is None:
        text = "etcdserver: this member keeps no audit log in a file (--audit-log FILE)"
        raise RequestError(Code.FAILED_PRECONDITION, text)

    def search() -> AuditFound | str:
        try:
            place = asked.file_id, asked.offset
            return files.search((asked.key, asked.range_end), asked.since_ms, *place)
        except OSError as error:
            return f"etcdserver: cannot read the audit log: {error}"

    def answer(found: AuditFound | str) -> None:
        if isinstance(found, str):
            call.fail(RequestError(Code.ABORTED, found))
            return
        header = make_header(host)
        lines = found.lines[-asked.limit :] if asked.limit > 0 else found.lines
        piece = AuditResponse(header, host.name, lines, found.next_file_id, found.next_offset)
        piece.damaged, piece.dropped = found.damaged, found.dropped
        piece.shortened = found.shortened
        call.ok(encode(piece))

    host.search_in_background(search, answer)


def times(host: Host, call: Call, data: bytes) -> None:
    """When revisions were made, as far as this member knows."""
    decode_request(TimesRequest, data)
    kept = host.samples

    def answer(slots: bytes) -> None:
        header = make_header(host)
        call.ok(encode(TimesResponse(header, host.name, slots)))

    read = kept.read_times_later() if kept is not None else bytes
    host.read_in_background(read, answer)


def requests(host: Host, call: Call, data: bytes) -> None:
    """Tell what was counted, and go on counting for a while."""
    decode_request(RequestsRequest, data)
    watch = host.audit if isinstance(host.audit, _RequestWatch) else _RequestWatch(host)
    watch.asked_s = time.monotonic()
    answer = watch.counts.describe(time.time())
    answer.header = make_header(host)
    call.ok(encode(answer))


def keys(host: Host, call: Call, data: bytes) -> None:
    """Count a page of keys, with the loop free between steps."""
    asked = decode_request(UsageRequest, data)
    if not 0 <= asked.depth <= DEPTH_MAX:
        text = f"etcdserver: depth {asked.depth} is not between 0 and {DEPTH_MAX}"
        raise RequestError(Code.INVALID_ARGUMENT, text)
    if call.identity is not None:
        everything = m.RangeRequest(asked.prefix or b"\0", prefix_end(asked.prefix))
        policy.check_range(call.identity.rights, everything)
    if host.machine.kv.refusal is not None:  # the keys are yet to come
        raise host.machine.kv.refusal.copy()
    _Counting(host, call, asked).step()


class _Counting:
    """One page under way."""

    __slots__ = ("_call", "_count", "_end_s", "_host", "_store")

    def __init__(self, host: Host, call: Call, asked: UsageRequest) -> None:
        self._host = host
        self._call = LongCall(call)
        self._store = host.machine.kv
        self._count = UsageCount(self._store, host.machine.lessor.key_lease, asked)
        self._end_s = time.monotonic() + PAGE_S

    def step(self) -> None:
        """Count some rows; the loop is free until the next step."""
        host, store = self._host, self._store
        if not self._call.is_open:
            return
        if host.machine.kv is not store:  # a snapshot took its place
            self._call.fail(TIMEOUT)
        elif self._count.step():
            header = make_header(host)
            groups = list(self._count.groups.values())
            call = self._call.end()
            if is_unidentified(host, call):
                call.fail(AUTH_OLD_REVISION)
            else:
                call.ok(encode(UsageResponse(header, groups, self._count.next_key)))
        else:
            if time.monotonic() >= self._end_s:
                self._count.end_page()
            host.call_later(0, self.step)
