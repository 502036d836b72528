"""One client connection: bytes in, requests out, answers joined into one write (``outbox``).

The first bytes tell HTTP/2 from HTTP/1.1, so that one port serves gRPC, the JSON gateway and the
v2 API, over TLS or not. Nothing here allocates a task or a future.
"""

from __future__ import annotations

import asyncio
import logging
import resource
import ssl
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import ClassVar, Final, Protocol, cast

from etcdwire.http import frames
from kvclient.connections.delivery import SilenceCheck, count_undelivered
from kvclient.connections.endpoints import limit_idle_silence
from raftkv.api.measures.counters import Metrics
from raftkv.api.pages.http import HttpReply, HttpRequest
from raftkv.server import limits
from raftkv.server.process.throttle import Throttle
from raftkv.server.settings.client_policy import ClientPolicy
from raftkv.server.sockets.abandonment import WAITED_MS, is_abandoned
from raftkv.server.sockets.outbox import Outbox
from raftkv.server.trust.guard import Guard, common_name_of, outlives_authority

WRITE_HIGH_BYTES: Final = 4 << 20
"""Unsent bytes at which we stop reading from this client: it must take its answers first."""
WRITE_ABORT_BYTES: Final = 256 << 20
KERNEL_BYTES_MIN: Final = 8 << 10
"""A send buffer has room for more, so nothing waits behind so few bytes."""
DESCRIPTORS_MAX: Final = min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], 1 << 20)
CONNECTIONS_MAX: Final = max(DESCRIPTORS_MAX - 256, 64)
"""Clients' connections; the rest of the descriptors is for peers, files and what comes first."""
CLIENT_DESCRIPTORS_END: Final = DESCRIPTORS_MAX - min(DESCRIPTORS_MAX // 4, 128)
"""No client keeps a descriptor from this number on: a member that cannot open a file of its log stops.

The kernel gives out the lowest free number, so this bounds all listeners and handshakes together.
"""
PEER_DESCRIPTORS_END: Final = (CLIENT_DESCRIPTORS_END + DESCRIPTORS_MAX) // 2
METRICS_DESCRIPTORS_END: Final = (3 * CLIENT_DESCRIPTORS_END + PEER_DESCRIPTORS_END) // 4
SWEEP_EVERY_S: Final = 5.0
SWEPT_AT_ONCE: Final = 200
CHECKED_AT_ONCE: Final = 100
SWEEP_PAUSE_S: Final = 0.01
"""Ten thousand clients are looked at in half a second, a few milliseconds at most each time."""
REQUEST_TIMEOUT_S: Final = 30.0
SLOW_BYTES_PER_S: Final = 100
"""A request that comes more slowly than this is given up after ``REQUEST_TIMEOUT_S``."""
STALLED_PROBE_EVERY_S: Final = 4
"""Once a request has stood still, the kernel asks so often whether its machine is there."""
LINGER_S: Final = 0.5
"""Go's: for so long what a client still sends is read behind a refusal."""
IDLE_START_S: Final = 10.0
"""A connection that sends nothing at all for this long is closed (half-open floods)."""

CLIENT_POLICY: Final = ClientPolicy()
Plane = Callable[[HttpRequest, HttpReply], None]
_LOG: Final = logging.getLogger("raftkv.connections")


class AcceptMetrics:
    """Of all listening sockets of this process; they only grow."""

    accepted: ClassVar[int] = 0
    delayed: ClassVar[int] = 0
    """Times that there was no file descriptor to spare for a caller, here or in a worker."""
    refusals: ClassVar[Throttle] = Throttle()


class Codec(Protocol):
    """One protocol on a connection: ``protocols.http2_codec.Http2Codec`` or ``protocols.http1.Http1Codec``."""

    def receive(self, data: bytes) -> None:
        """Take bytes; what comes of them is announced by ``Connection.touch``."""

    def take_output(self) -> list[bytes]:
        """Bytes to be written now."""

    def close(self) -> None:
        """The connection is gone."""

    def drain(self) -> None:
        """Finish what is under way, take nothing new."""

    def end_input(self) -> bool:
        """The client will send no more; whether it is still to be answered."""

    @property
    def should_close(self) -> bool:
        """Whether to close once everything is written."""

    @property
    def is_mid_request(self) -> bool:
        """Whether a request has begun and its end has not come."""

    @property
    def requests_count(self) -> int:
        """Requests that ever began."""

    def ask(self) -> bool:
        """Ask the client for a sign of life; False where the protocol has no such question."""


class Connections:
    """All connections of one listener group."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        make_codec: Callable[[Connection, bool], Codec],
        guard: Guard,
        policy: ClientPolicy = CLIENT_POLICY,
        outbox: Outbox | None = None,
    ) -> None:
        self.loop = loop
        self.outbox = outbox or Outbox(loop)
        self.policy = policy
        self.make_codec = make_codec
        """(connection, whether it speaks HTTP/2) to its codec."""
        self.guard = guard
        self.takes_common_names = False
        """Whether the listener demands client certificates, so that their CN is a user's name."""
        self.open: set[Connection] = set()
        self.traffic = Metrics()
        """Where bytes are counted; a member puts its own here."""
        self.on_empty: Callable[[], None] = lambda: None
        """Called when the last connection is gone."""
        self._sweeper: asyncio.TimerHandle | None = None

    def add(self, connection: Connection) -> bool:
        """Take a new connection; False when there are too many already."""
        if len(self.open) >= CONNECTIONS_MAX:
            return False
        self.open.add(connection)
        if self._sweeper is None:
            self._sweeper = self.loop.call_later(SWEEP_EVERY_S, self._sweep, [])
        return True

    def _sweep(self, left: list[Connection]) -> None:
        """Look for clients that hardly come forward, or are gone: each keeps a descriptor.

        Some at a time; when none are ``left``, all those who are connected then.
        """
        left = left or list(self.open)
        now_s = self.loop.time()
        for connection in left[-SWEPT_AT_ONCE:]:
            connection.look_after(now_s)
        del left[-SWEPT_AT_ONCE:]
        self._sweeper = None
        if self.open:
            wait_s = SWEEP_PAUSE_S if left else SWEEP_EVERY_S
            self._sweeper = self.loop.call_later(wait_s, self._sweep, left)

    def drain(self) -> None:
        """Ask every connection to finish."""
        for connection in list(self.open):
            connection.drain()

    async def finish(self, timeout_s: float) -> None:
        """Drain, and wait until the last connection is gone or the time is over."""
        self.drain()
        if self.open:
            drained = asyncio.Event()
            self.on_empty = drained.set
            with suppress(asyncio.TimeoutError):
                await asyncio.wait_for(drained.wait(), timeout_s)

    def use_guard(self, guard: Guard) -> None:
        """Ask more of callers from now on, and of those who are connected already.

        An authority that is trusted no more takes along whom it has let in.
        """
        has_dropped = not self.guard.authorities <= guard.authorities
        self.guard = guard
        self._check(list(self.open), has_dropped=has_dropped)

    def _check(self, left: list[Connection], *, has_dropped: bool) -> None:
        """Look at certificates again, some at a time: each takes some fifty microseconds."""
        for connection in left[-CHECKED_AT_ONCE:]:
            connection.close_if_refused(has_dropped=has_dropped)
        del left[-CHECKED_AT_ONCE:]
        if left:
            self.loop.call_later(
                SWEEP_PAUSE_S, partial(self._check, left, has_dropped=has_dropped)
            )


class Connection(asyncio.Protocol):
    """A client's TCP or TLS connection."""

    def __init__(self, group: Connections) -> None:
        self._group = group
        self._first_authorities = group.guard.authorities
        """Those of the time when the handshake began: a caller may take seconds to end it."""
        self._transport: asyncio.Transport | None = None
        self._codec: Codec | None = None
        self._first = b""
        self._rest = b""
        """What was read but belongs to the next turns."""
        self._is_touched = False
        self._is_leaving = False
        """All is answered, and the rest of what the client sends is dropped."""
        self._is_reading = True
        self._is_unread = False
        """The client does not take its answers."""
        self._held: asyncio.TimerHandle | None = None
        """Ends the time for which its requests are too many."""
        self._postponed_count = 0
        self._paid_until_s = 0.0
        self._paid_requests = 0
        self._heard_at_s = group.loop.time()
        self._is_asked = False
        self._timer: asyncio.TimerHandle | None = None
        self._common_name: str | None = None
        self._remote = ""
        self._received_bytes = self._passed_bytes = 0
        self._swept_bytes = 0
        self._dawdles = 0
        self._may_be_sending = False
        """Spares idle connections the sweep's system calls."""
        self._silence = SilenceCheck()
        self._check_due_s = 0.0
        self.is_abandoned = False
        """Whether its requests waited until the client closed: see ``abandonment``."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the transport."""
        transport = cast(asyncio.Transport, transport)  # uvloop has its own classes
        self._transport = transport
        transport.set_write_buffer_limits(high=WRITE_HIGH_BYTES)
        if not self._group.add(self):
            note_refusal(address_of(transport))
            transport.abort()
            return
        has_dropped = not self._first_authorities <= self._group.guard.authorities
        self.close_if_refused(has_dropped=has_dropped)
        self._timer = self._group.loop.call_later(IDLE_START_S, self._close_if_silent)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's name
        """Tell the requests under way."""
        self._group.open.discard(self)
        self._transport = None
        if not self._group.open:
            self._group.on_empty()
        for timer in (self._timer, self._held):
            if timer is not None:
                timer.cancel()
        self._timer = self._held = None
        if self._codec is not None:
            self._codec.close()
            self._codec = None

    def close_if_refused(self, *, has_dropped: bool) -> None:
        """Drop a caller whose certificate is not (or no longer) good enough."""
        transport = self._transport
        if transport is None:
            return
        tls: ssl.SSLObject | None = transport.get_extra_info("ssl_object")
        guard = self._group.guard
        reason = guard.refusal(tls)
        if not reason and has_dropped and outlives_authority(tls, guard.authorities):
            reason = "the authority of its certificate is trusted no more"
        if reason:
            _LOG.warning("rejected connection from %s: %s", address_of(transport), reason)
            transport.abort()

    def look_after(self, now_s: float) -> None:
        """Close when a request does not come forward, or when the client is gone."""
        received = self._received_bytes - self._swept_bytes
        self._swept_bytes = self._received_bytes
        codec, transport = self._codec, self._transport
        if transport is None:
            return
        if self._may_be_sending:
            self._may_be_sending = count_undelivered(transport) > 0
            if self._silence.is_lost(transport, SWEEP_EVERY_S):
                _LOG.info("closing %s: its machine does not answer", address_of(transport))
                transport.abort()
                return
        if codec is None:
            return
        if received or not self._is_reading:
            self._heard_at_s = now_s
            self._is_asked = False
        else:
            self._close_if_gone(codec, now_s - self._heard_at_s)
        is_coming = received >= SWEEP_EVERY_S * SLOW_BYTES_PER_S or self._held is not None
        if is_coming or self._is_unread or not codec.is_mid_request:
            self._dawdles = 0
            return
        self._dawdles += 1
        if self._dawdles == 1:
            limit_idle_silence(transport.get_extra_info("socket"), STALLED_PROBE_EVERY_S)
        if self._dawdles * SWEEP_EVERY_S > REQUEST_TIMEOUT_S:
            _LOG.info("closing %s: its request does not come", address_of(transport))
            transport.abort()

    def _close_if_gone(self, codec: Codec, silent_s: float) -> None:
        """Ask a client that has been silent for long; hang up when it does not answer either."""
        policy = self._group.policy
        if not policy.silent_s or silent_s < policy.silent_s:
            return
        if not self._is_asked:
            self._is_asked = codec.ask()
            self.touch()
        elif policy.answer_s and silent_s >= policy.silent_s + policy.answer_s:
            assert self._transport is not None
            _LOG.info("closing %s: it does not answer a ping", address_of(self._transport))
            self._transport.abort()

    def _close_if_silent(self) -> None:
        if self._codec is None and self._transport is not None:
            self._transport.close()

    def data_received(self, data: bytes) -> None:
        """Pass bytes to the protocol that the first of them chose."""
        now_s = self._group.loop.time()
        if now_s >= self._check_due_s and self._transport is not None:
            self.is_abandoned = is_abandoned(self._transport)
        self._check_due_s = now_s + WAITED_MS / 1000  # no younger bytes have waited so long
        codec = self._codec
        if codec is None:
            codec = self._choose(data)
            if codec is None:
                return
            data = self._first
            self._first = b""
        self._received_bytes += len(data)
        self._group.traffic.received_bytes += len(data)
        if self._rest:
            self._rest += data
        else:
            self._receive(codec, data)

    def _receive(self, codec: Codec, data: bytes) -> None:
        """Pass on what one turn can take: one read has room for thousands of small requests."""
        if len(data) > limits.TURN_BYTES_MIN:
            request_bytes = self._passed_bytes // (codec.requests_count + 1)
            size = min(
                max(limits.REQUESTS_PER_TURN * request_bytes, limits.TURN_BYTES_MIN),
                limits.TURN_BYTES_MAX,
            )
            if len(data) > size:
                self._rest = data[size:]
                data = data[:size]
                self.postpone(self._receive_rest)
        self._passed_bytes += len(data)
        codec.receive(data)
        if self._group.policy.requests_per_s:
            self._hold_back(codec.requests_count, self._group.policy.requests_per_s)

    def _receive_rest(self) -> None:
        rest, self._rest = self._rest, b""
        if self._codec is not None:
            self._receive(self._codec, rest)

    def _hold_back(self, requests_count: int, requests_per_s: int) -> None:
        """Read on when what came has had its time; a second's requests may come at once."""
        now_s = self._group.loop.time()
        cost_s = (requests_count - self._paid_requests) / requests_per_s
        self._paid_requests = requests_count
        self._paid_until_s = max(self._paid_until_s, now_s - 1.0) + cost_s
        if self._paid_until_s > now_s and self._held is None:
            self._held = self._group.loop.call_at(self._paid_until_s, self._go_on)
            self._choose_reading()

    def _go_on(self) -> None:
        self._held = None
        self._choose_reading()

    def eof_received(self) -> bool:
        """A client may close its half and wait for answers; with TLS both halves end together."""
        codec, transport = self._codec, self._transport
        if codec is None or transport is None:
            return False
        if self.is_tls:
            self.flush()
            return False
        return codec.end_input()

    def postpone(self, work: Callable[[], None]) -> None:
        """Do the rest of what came in the next turn of the loop, and read nothing more until then."""
        self.hold()
        self.resume(work)

    def hold(self) -> None:
        """Read nothing more from the client until ``resume``."""
        self._postponed_count += 1
        self._choose_reading()

    def resume(self, work: Callable[[], None]) -> None:
        """Do this in the next turn of the loop, then read on."""
        self._group.loop.call_soon(self._catch_up, work)

    def _catch_up(self, work: Callable[[], None]) -> None:
        self._postponed_count -= 1
        work()
        self.touch()
        self._choose_reading()

    def _choose_reading(self) -> None:
        """Read unless the client has answers to take, or requests that wait for their time."""
        wanted = self._is_leaving or not (
            self._is_unread or self._held is not None or self._postponed_count
        )
        if self._transport is None or wanted == self._is_reading:
            return
        self._is_reading = wanted
        if wanted:
            self._check_due_s = self._group.loop.time() + WAITED_MS / 1000  # the wait was ours
            self._transport.resume_reading()
        else:
            self._transport.pause_reading()

    def _choose(self, data: bytes) -> Codec | None:
        if self._is_leaving:
            return None
        self._first += data
        size = min(len(self._first), len(frames.PREFACE))
        if self._first[:size] == frames.PREFACE[:size]:
            if size < 3:
                return None
            self._codec = self._group.make_codec(self, True)
        else:
            self._codec = self._group.make_codec(self, False)
        return self._codec

    def touch(self) -> None:
        """There may be output."""
        if not self._is_touched:
            self._is_touched = True
            self._group.outbox.add(self)

    def flush(self) -> None:
        """Write what gathered, in one call."""
        self._is_touched = False
        codec, transport = self._codec, self._transport
        if codec is None or transport is None:
            return
        output = codec.take_output()
        if output:
            data = b"".join(output)
            self._group.traffic.sent_bytes += len(data)
            self._may_be_sending = True
            transport.write(data)
            if transport.get_write_buffer_size() > WRITE_ABORT_BYTES:
                transport.abort()
                return
        if codec.should_close:
            self._leave(codec, transport)

    def _leave(self, codec: Codec, transport: asyncio.Transport) -> None:
        """Close behind the last answer.

        Data of a client that still sends is read for a while: unread data makes the kernel send
        a reset, and that takes the answer from the client.
        """
        if transport.is_closing() or not (codec.is_mid_request or self._has_unsent_tls()):
            transport.close()
            return
        wait_s = LINGER_S if codec.is_mid_request else SWEEP_PAUSE_S
        self._codec = None
        self._is_leaving = True
        codec.close()
        if transport.can_write_eof():
            transport.write_eof()
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._group.loop.call_later(wait_s, self._close_once_sent, wait_s)
        self._choose_reading()

    def _has_unsent_tls(self) -> bool:
        """Whether a close could cut the answer short: 30 s later, TLS drops what the kernel lacks."""
        return self.is_tls and count_undelivered(self._transport) > KERNEL_BYTES_MIN

    def _close_once_sent(self, waited_s: float) -> None:
        if self._has_unsent_tls():
            wait_s = min(2 * waited_s, LINGER_S)
            self._timer = self._group.loop.call_later(wait_s, self._close_once_sent, wait_s)
        elif self._transport is not None:
            self._transport.close()

    @property
    def policy(self) -> ClientPolicy:
        """What this client may do."""
        return self._group.policy

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """On which it runs."""
        return self._group.loop

    @property
    def is_tls(self) -> bool:
        """Whether it is encrypted."""
        transport = self._transport
        return transport is not None and transport.get_extra_info("ssl_object") is not None

    @property
    def common_name(self) -> str:
        """The CN of the client's certificate; empty unless the listener demands one."""
        if self._common_name is None:
            self._common_name = ""
            if self._group.takes_common_names and self._transport is not None:
                certificate = self._transport.get_extra_info("peercert")
                self._common_name = common_name_of(certificate or {})
        return self._common_name

    @property
    def remote(self) -> str:
        """The client's address."""
        if not self._remote and self._transport is not None:
            self._remote = address_of(self._transport)
        return self._remote

    def pending_bytes(self) -> int:
        """Bytes written but not taken by the kernel."""
        return self._transport.get_write_buffer_size() if self._transport is not None else 0

    def pause_writing(self) -> None:
        """The client does not read: take no more requests from it."""
        self._is_unread = True
        self._choose_reading()

    def resume_writing(self) -> None:
        """The client reads again."""
        self._is_unread = False
        self._choose_reading()

    def abort(self) -> None:
        """Hang up at once."""
        if self._transport is not None:
            self._transport.abort()

    def drain(self) -> None:
        """Finish what is under way."""
        if self._codec is not None:
            self._codec.drain()
            self.touch()
        elif self._transport is not None:
            self._transport.close()
        if self.is_tls:
            self._group.loop.call_later(LINGER_S, self._abort_once_delivered)

    def _abort_once_delivered(self) -> None:
        """TLS waits for the client to confirm a close, which an idle client that does not read never does."""
        transport = self._transport
        if transport is None:
            return
        if transport.is_closing() and not count_undelivered(transport):
            transport.abort()
        else:
            self._group.loop.call_later(LINGER_S, self._abort_once_delivered)


def use_all_descriptors() -> None:
    """Raise the limit of descriptors as far as this process may: a shell's 1024 are few clients."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (DESCRIPTORS_MAX, hard))


def note_refusal(caller: str) -> None:
    """Count and log a connection that is closed to spare its descriptor."""
    AcceptMetrics.delayed += 1
    if AcceptMetrics.refusals.admit(time.monotonic()):
        _LOG.warning("refused %s: too many connections are open", caller)


def address_of(transport: asyncio.BaseTransport) -> str:
    """Where a caller comes from, for the log."""
    peer = transport.get_extra_info("peername")
    if peer is None:  # the kernel forgets it once the caller has reset the connection
        return "an unknown address"
    if not isinstance(peer, tuple):
        return "a local socket"
    return f"[{peer[0]}]:{peer[1]}" if ":" in peer[0] else f"{peer[0]}:{peer[1]}"
