"""Answers to large ranges: measured and sent in steps of a few milliseconds.

A plain Range is one message, whose length comes first: the rows are measured in a first pass and
sent in a second, never more than the client takes. RangeStream (etcd 3.7) needs the second only;
its messages, merged, are the answer of a Range.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import field
from functools import partial
from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.errors import TIMEOUT, ApiError, Code, RequestError
from etcdwire.hot import encode_field
from etcdwire.messages import RangeRequest, SortOrder
from etcdwire.protobuf import decode_request
from raftkv.api import limits
from raftkv.api.access import Authorizer, Caller, Level
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import BodyWriter, Call, LongCall, OutStream, StreamHandler
from raftkv.api.headers import ResponseHeaders
from raftkv.api.scan_queue import ScanQueue, Ticket
from raftkv.api.scheduler import Scheduler
from raftkv.api.turns import choose_pause_s
from raftkv.auth import policy
from raftkv.replica.state.replicated import CurrentStore
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.range_walk import walk
from raftkv.store.ranges import has_revision_filters, is_filtered
from raftkv.store.txn import check_range

STALLED_S: Final = 60.0
"""A client that takes nothing for so long loses its answer: the store keeps all that it is to show."""
SLOW_S: Final = 0.25
"""A range that has waited so long in all for its client goes on without a place in the queue."""


def is_page(request: RangeRequest) -> bool:
    """Whether a range reads few rows, however many keys it spans."""
    is_short = not is_filtered(request) and 0 < request.limit <= limits.LARGE_KEYS
    return request.count_only or is_short


def has_few_keys(store: KeyValueStore, request: RangeRequest) -> bool:
    if is_page(request) or not request.range_end:
        return True
    return store.keys_at_most(request.key, request.range_end) <= limits.LARGE_KEYS


class _Scan:
    """A walk through a range at one revision, which frees the event loop between its steps."""

    def __init__(self, large: LargeRanges, client: int, request: RangeRequest) -> None:
        self._large = large
        self.client = client
        self.walk = walk(large.store(), request)
        self.queue = large.page_queue if has_few_keys(large.store(), request) else large.queue

    def start(self, call: LongCall | OutStream, step: Callable[[], None]) -> None:
        """Take the first step once the queue admits this range."""
        ticket = Ticket(self, self.client, lambda: call.is_open, partial(self.schedule, step))
        if self.queue.enter(ticket):
            self.run(step)

    def schedule(self, step: Callable[[], None]) -> None:
        self._large.scheduler.turns.add(self.client, partial(self.run, step))

    def run(self, step: Callable[[], None]) -> None:
        """A step that fails must not keep its place for ever."""
        try:
            step()
        except Exception:
            self.close()
            raise

    def measure(
        self,
        call: LongCall | OutStream,
        fail: Callable[[ApiError], None],
        then: Callable[[], None],
    ) -> None:
        """Measure everything, then go on."""
        if not call.is_open:
            self.close()
        elif self.is_lost:
            self.close()
            fail(TIMEOUT)
        elif self.walk.measure(limits.KEYS_PER_STEP, limits.BYTES_PER_STEP):
            then()
        else:
            self.schedule(lambda: self.measure(call, fail, then))

    def send(
        self,
        sink: BodyWriter | OutStream,
        send: Callable[[bytes], None],
        finish: Callable[[], None],
        abort: Callable[[], None],
    ) -> None:
        """Send the rows as they are taken, then finish."""
        pieces = self.walk.pieces(limits.KEYS_PER_PIECE, limits.BYTES_PER_STEP)
        _Sending(self._large, self, sink, send, finish, abort, pieces).step()

    @property
    def is_lost(self) -> bool:
        """Whether a snapshot has replaced the store."""
        return self._large.store() is not self.walk.store

    def close(self) -> None:
        """Unpin the revision, and free the collected rows in steps."""
        self.walk.close()
        self.queue.leave(self)
        self._forget()

    def _forget(self) -> None:
        if not self.walk.forget(limits.KEYS_PER_STEP):
            self._large.scheduler.call_later(0, self._forget)


@changeable
class _Sending:
    """The second pass: rows on their way to a client.

    Nothing in it refers to itself, so that the walk ends with the last step: it may be too old for
    the collector (``server.garbage``).
    """

    large: LargeRanges
    scan: _Scan
    sink: BodyWriter | OutStream
    send: Callable[[bytes], None]
    finish: Callable[[], None]
    abort: Callable[[], None]
    pieces: Iterator[bytes]
    waited_s: float = 0.0
    waited_in_all_s: float = 0.0

    def step(self) -> None:
        """Send one piece if the client takes it; the loop is free until the next."""
        sink, scan = self.sink, self.scan
        if scan.is_lost or self.waited_s > STALLED_S or not sink.is_open:
            scan.close()
            if sink.is_open:
                self.abort()
            return
        if sink.pending_bytes() > limits.PENDING_BYTES:
            pause_s = choose_pause_s(self.waited_s)
            self.waited_s += pause_s
            self.waited_in_all_s += pause_s
            if self.waited_in_all_s > SLOW_S:
                scan.queue.leave(scan)
            self.large.scheduler.call_later(pause_s, partial(scan.run, self.step))
            return
        self.waited_s = 0.0
        piece = next(self.pieces, None)
        if piece is None:
            scan.close()
            self.finish()
            return
        self.send(piece)
        scan.schedule(self.step)


@changeable
class LargeRanges:
    """Serves the ranges that are too large for one step."""

    store: CurrentStore
    headers: ResponseHeaders
    scheduler: Scheduler
    queue: ScanQueue = field(default_factory=ScanQueue)
    page_queue: ScanQueue = field(default_factory=ScanQueue)
    """For ranges that are large only by their values. They would wait long behind the others."""

    def respond(self, client: int, call: Call, request: RangeRequest) -> None:
        """Send the response to a Range as one chunked message."""
        scan = _Scan(self, client, request)
        waiting = LongCall(call)
        head = self.headers.encode()

        def measured() -> None:
            walk = scan.walk
            writer = waiting.end().begin(len(head) + walk.size_bytes + len(walk.tail))
            if (
                writer is None
            ):  # too large, or permissions changed meanwhile and the call is repeated
                scan.close()
                return
            writer.send(head)

            def finish() -> None:
                writer.send(walk.tail)
                writer.finish()

            scan.send(writer, writer.send, finish, writer.abort)

        scan.start(waiting, partial(scan.measure, waiting, waiting.fail, measured))


class TxnRanges:
    """Reads a transaction's ranges in steps, all at the same revision."""

    def __init__(
        self,
        large: LargeRanges,
        client: int,
        call: Call,
        requests: list[RangeRequest],
        join: Callable[[list[bytes]], bytes],
    ) -> None:
        """``join`` makes the response of their answers. The caller has checked their revisions."""
        self._call = LongCall(call)
        self._join = join
        self._all = [_Scan(large, client, request) for request in requests]
        if any(scan.queue is large.queue for scan in self._all):
            self._all[0].queue = large.queue  # the first range holds the place for all
        self._answers: list[bytes] = []
        self._work = _read_whole(self._all, self._answers)

    def start(self) -> None:
        self._all[0].start(self._call, self.step)

    def step(self) -> None:
        first = self._all[0]
        if self._call.is_open and not first.is_lost and next(self._work, False):
            first.schedule(self.step)
            return
        for scan in self._all:
            scan.close()
        if not self._call.is_open:
            return
        if first.is_lost:
            self._call.fail(TIMEOUT)
        else:
            self._call.end().ok(self._join(self._answers))


def _read_whole(ranges: list[_Scan], answers: list[bytes]) -> Iterator[bool]:
    """Add the answer to each range, without a header; yields True after each step."""
    for scan in ranges:
        while not scan.walk.measure(limits.KEYS_PER_STEP, limits.BYTES_PER_STEP):
            yield True
        pieces: list[bytes] = []
        for piece in scan.walk.pieces(limits.KEYS_PER_PIECE, limits.BYTES_PER_STEP):
            pieces.append(piece)
            yield True
        answers.append(b"".join((*pieces, scan.walk.tail)))
        yield True


def _check_streamed(request: RangeRequest) -> None:
    """Refuse what etcd does not stream either.

    Raises:
        RequestError: an order or a filter.
    """
    if request.sort_order == SortOrder.DESCEND or (request.sort_order and request.sort_target):
        text = "RangeStream does not support custom sort orders"
        raise RequestError(Code.UNIMPLEMENTED, text)
    if has_revision_filters(request):
        text = "RangeStream does not support revision filters"
        raise RequestError(Code.UNIMPLEMENTED, text)


class RangeStream(StreamHandler):
    """One RangeStream call."""

    def __init__(
        self,
        large: LargeRanges,
        barrier: ReadBarrier,
        authorizer: Authorizer,
        stream: OutStream,
        caller: Caller,
    ) -> None:
        self._large, self._barrier, self._authorizer = large, barrier, authorizer
        self._stream = stream
        self._caller = caller
        self._client = large.scheduler.turns.client

    def receive(self, data: bytes) -> None:
        request = decode_request(RangeRequest, data)
        check_range(request)
        _check_streamed(request)
        fail = self._stream.finish

        def authorize() -> None:
            check = partial(policy.check_range, request=request)
            self._authorizer.admit(
                self._caller, Level.USER, partial(self._begin, request), fail, check=check
            )

        if request.serializable:
            authorize()
        else:  # the rights must be as new as the values
            self._barrier.wait(authorize, fail)

    def _begin(self, request: RangeRequest) -> None:
        large, stream = self._large, self._stream
        refusal = None if request.serializable else self._barrier.find_stale_refusal()
        if refusal is not None:
            stream.finish(refusal)
            return
        try:
            scan = _Scan(large, self._client, request)
        except ApiError as error:
            stream.finish(error)
            return
        head = large.headers.encode()

        held: list[bytes] = []

        def send(piece: bytes) -> None:
            """One behind: the last rows come with header and count, and clients stop there."""
            if held:
                stream.send(encode_field(b"\x0a", held.pop()))
            held.append(piece)

        def finish() -> None:
            stream.send(encode_field(b"\x0a", b"".join((head, *held, scan.walk.tail))))
            stream.finish()

        abort = partial(stream.finish, TIMEOUT)
        then = partial(scan.send, stream, send, finish, abort)
        scan.start(stream, partial(scan.measure, stream, stream.finish, then))
