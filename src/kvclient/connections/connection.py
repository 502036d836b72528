"""One blocking gRPC connection to one endpoint."""

from __future__ import annotations

import math
import os
import select
import socket
import ssl
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Final

from etcdwire.http import grpc
from etcdwire.http.frames import ConnectionProtocolError
from etcdwire.http.http2_client import ClientSession, ClientStream
from kvclient.connections.endpoints import at_any_place, connect, parse_endpoint
from kvclient.connections.places import Place, PlaceOrder
from kvclient.coordination import forks
from kvclient.errors import KvClientError, Unavailable
from kvclient.methods import answers
from kvclient.methods.answers import (
    ENDED_BY_ANSWER,
    NO_MORE_CALLS,
    NO_PLAIN_GRPC,
    Metadata,
    broken_protocol,
    check_is_grpc,
    check_status,
    describe_refusal,
    request_headers,
)
from kvclient.tls import SETTINGS, ClientTLS, describe_tls_problem, is_permanent_tls_problem

USER_AGENT: Final = answers.USER_AGENT
is_lasting_tls_problem = is_permanent_tls_problem
"""The released names."""
__all__ = ["ClientTLS", "Connection", "Metadata", "request_headers"]

READ_BYTES = 256 << 10
PING_AFTER_S: Final = 6.0
"""Of silence on a stream that waits for ever. Servers of gRPC's own making (etcd) hang up on a client
that pings more often than every 5 s."""
PING_TIMEOUT_S: Final = 2.0
READ_FIRST_S: Final = 0.2
"""Who looks only after the end of its time first reads for so long what may have come before."""
IDLE_S: Final = 0.1
"""After so long without a call the server may have gone away: look before the next one."""
CALLS_TOGETHER: Final = 500
"""Requests that are sent before their answers are read: few enough to fit into the buffers between."""
SILENCE_MAX_MS: Final = (1 << 31) - 1
"""What the system can be asked to wait."""


def lost_connection(error: Exception, endpoint: str, *, was_answered: bool) -> Unavailable:
    """The connection broke under a call: usually what was sent may have been carried out."""
    text, is_permanent = f"connection lost: {error}", False
    if isinstance(error, ssl.SSLError):
        text, is_permanent = describe_tls_problem(error), is_permanent_tls_problem(error)
    is_ambiguous = was_answered or not is_permanent  # who refuses our certificate reads no request
    return Unavailable(text, endpoint, is_ambiguous=is_ambiguous, is_permanent=is_permanent)


def _wait_readable(descriptors: tuple[int, ...], timeout_ms: int) -> list[int]:
    """The system's ``select`` takes no descriptor above 1023. eventlet's does, and it has no ``poll``."""
    if not hasattr(select, "poll"):
        return select.select(descriptors, (), (), max(timeout_ms, 1) / 1000)[0]
    poll = select.poll()
    for descriptor in descriptors:
        poll.register(descriptor, select.POLLIN)
    return [descriptor for descriptor, _ in poll.poll(timeout_ms)]


class Connection:
    """Calls to one endpoint, one after the other."""

    def __init__(
        self,
        endpoint: str,
        context: Callable[[], ssl.SSLContext],
        timeout_s: float,
        server_name: str = "",
        order: PlaceOrder | None = None,
    ) -> None:
        """Connect.

        Raises:
            Unavailable: the endpoint cannot be reached, or the TLS handshake failed.
        """
        self.endpoint = endpoint
        address = parse_endpoint(endpoint)
        self._scheme = address.scheme
        self._authority = address.authority
        self._order = order or PlaceOrder()
        self._place: Place | None = None
        self._session = ClientSession()
        self._was_answered = False
        self.used_at_s = time.monotonic()
        """When it last waited for an answer."""
        self._soon: deque[tuple[int, bytes]] = deque()
        """(stream, message) from other threads, sent by the one that waits for answers."""
        self._is_interrupted = False
        self.until_s = math.inf
        """When the wait for answers ends as if it were interrupted then, by the monotonic clock."""
        self._waker: tuple[socket.socket, socket.socket] | None = None
        self._process_id = os.getpid()
        tls = context() if address.is_tls else None  # its mistakes come first
        begin = partial(self._begin, tls, server_name or address.host)
        try:
            at_any_place(address, timeout_s, begin, self._order)
        except OSError as error:
            raise Unavailable(f"cannot connect: {describe_refusal(error)}", endpoint) from None

    def _begin(
        self, tls: ssl.SSLContext | None, server_name: str, place: Place, timeout_s: float
    ) -> None:
        """Connect to one of the host's addresses, and hear the server.

        Raises:
            OSError: there is no connection.
            Unavailable: there is one, and no server that answers.
        """
        until_s = time.monotonic() + timeout_s
        self._session = ClientSession()
        self._was_answered = False
        raw = self._socket = connect(place, timeout_s, tls, server_name)
        if isinstance(raw, ssl.SSLSocket):
            try:
                raw.settimeout(max(until_s - time.monotonic(), 0.001))
                raw.do_handshake()
            except ssl.SSLError as error:
                raw.close()
                raise Unavailable(
                    describe_tls_problem(error),
                    self.endpoint,
                    is_permanent=is_permanent_tls_problem(error),
                ) from None
            except OSError as error:
                raw.close()
                text = f"TLS handshake failed: {error}"
                if isinstance(error, TimeoutError):  # see ``failover.SAY_LITTLE``
                    text = "no answer to the TLS handshake within the time limit"
                raise Unavailable(text, self.endpoint) from None
        forks.own(self)
        self._await_greeting(until_s)
        self._place = place
        self._order.reach(place)

    def _await_greeting(self, until_s: float) -> None:
        """Wait for the first words of the server, as gRPC's own clients do.

        The system of a server that hangs takes connections, too. A write sent to it would end without
        a known outcome.

        Raises:
            Unavailable: it says nothing in time, or hangs up; no call was sent.
        """
        try:
            self._flush()
            while not self._session.has_settings:
                self._receive(max(until_s - time.monotonic(), 0.001))
        except Unavailable as error:
            raise Unavailable(
                error.message, self.endpoint, is_permanent=error.is_permanent
            ) from None
        except BaseException:
            self.close()
            raise

    @property
    def is_usable(self) -> bool:
        """Whether new calls may be made; after a pause, reads first what the server has sent."""
        if self._process_id != os.getpid():
            # uWSGI forks without running Python's hooks, unless it is configured to.
            return False
        if self._order.is_left(self._place):
            return False
        if time.monotonic() - self.used_at_s > IDLE_S and self._socket.fileno() >= 0:
            self._hear_news()
        return not self._session.is_going_away and self._socket.fileno() >= 0

    @property
    def is_closed(self) -> bool:
        """Whether it is, by whoever found it broken."""
        return self._socket.fileno() < 0

    def _hear_news(self) -> None:
        """Read what has arrived, without waiting: above all, whether the server is going away.

        A write sent to a server that has gone fails without a known outcome.
        """
        self._socket.settimeout(0)
        try:
            while data := self._socket.recv(READ_BYTES):
                self._session.receive(data)
        except (BlockingIOError, ssl.SSLWantReadError):
            return
        except (OSError, ConnectionProtocolError):
            pass
        self.close()

    def close(self) -> None:
        self._socket.close()
        waker, self._waker = self._waker, None
        for end in waker or ():
            end.close()

    def disown(self) -> None:
        """Close this process's copy of a parent's socket: nothing is sent, with TLS neither."""
        self.close()

    def _check_owner(self) -> None:
        """Leave a parent's connection alone, also where a fork did not run Python's hooks.

        Raises:
            Unavailable: it is a parent's.
        """
        if self._process_id != os.getpid():
            self.disown()
            text = "the connection belongs to the parent process"
            raise Unavailable(text, self.endpoint, is_ambiguous=True)

    def unary(
        self,
        path: bytes,
        body: bytes,
        timeout_s: float,
        metadata: Metadata = (),
        *,
        whole_s: float = 0.0,
    ) -> bytes:
        """One call: the answer's message, which has to begin in time; ``whole_s`` is for all of it.

        Raises:
            RequestError: the server answered with an error.
            Unavailable: no answer in time, or the connection broke.
        """
        until_s = time.monotonic() + max(timeout_s, whole_s)
        messages: list[bytes] = []
        try:
            for message in self.stream(path, body, timeout_s, metadata, until_s=until_s):
                messages.append(message)  # noqa: PERF402 - kept if an error follows
        except KvClientError:
            if not messages and self.is_closed:
                self._order.leave(self._place)
            if not messages or path != ENDED_BY_ANSWER:
                raise
        if not messages:
            raise Unavailable("empty answer", self.endpoint, is_ambiguous=True)
        return messages[0]

    def unary_many(
        self, path: bytes, bodies: Iterable[bytes], timeout_s: float, metadata: Metadata = ()
    ) -> Iterator[bytes]:
        """Calls of one method, many at a time; their answers in order. To be closed after an error.

        Raises:
            RequestError, Unavailable: see ``unary``.
        """
        remaining = iter(bodies)
        while some := list(islice(remaining, min(self._session.streams_max, CALLS_TOGETHER))):
            if self._session.is_going_away:  # it would not even refuse them
                raise Unavailable(NO_MORE_CALLS, self.endpoint, is_untouched=True)
            calls = [
                self.open(path, body, end=True, timeout_s=timeout_s, metadata=metadata)
                for body in some
            ]
            for stream_id, stream in calls:
                yield from self.messages(stream, timeout_s)
                self._session.streams.pop(stream_id)

    def stream(
        self,
        path: bytes,
        body: bytes,
        timeout_s: float,
        metadata: Metadata = (),
        *,
        until_s: float | None = None,
    ) -> Iterator[bytes]:
        """A call with a streamed answer; ``timeout_s`` bounds each wait for more.

        With an end (of the monotonic clock), only the first wait is bound by ``timeout_s``.

        Raises:
            RequestError, Unavailable: see ``unary``.
        """
        stream_id, stream = self.open(path, body, end=True, timeout_s=timeout_s, metadata=metadata)
        try:
            for message in self.messages(stream, timeout_s, until_s=until_s):
                self._session.finish(stream_id)
                self._flush()
                yield message
        finally:
            if stream.is_ended:
                self._session.finish(stream_id)
                self._session.streams.pop(stream_id, None)
            else:
                self._session.cancel(stream_id)
                self._flush_quietly()

    def open(
        self,
        path: bytes,
        body: bytes,
        *,
        end: bool,
        timeout_s: float,
        metadata: Metadata = (),
    ) -> tuple[int, ClientStream]:
        """Begin a call."""
        headers = request_headers(self._scheme, self._authority, path, metadata)
        if not end and self._waker is None:
            self._waker = socket.socketpair()
            self._waker[1].setblocking(False)  # one byte is enough to wake the reader
        is_whole = end and path != ENDED_BY_ANSWER
        stream_id = self._session.request(headers, grpc.frame(body), end=is_whole)
        stream = self._session.streams[stream_id]
        self._flush(timeout_s)
        return stream_id, stream

    def send(self, stream_id: int, body: bytes) -> None:
        """Send one more message of an open call."""
        self._session.send(stream_id, grpc.frame(body))
        self._flush()

    def send_soon(self, stream_id: int, body: bytes) -> None:
        """Let the thread that waits for answers send one more message; from any thread."""
        self._soon.append((stream_id, body))
        self._wake()

    def interrupt(self) -> None:
        """End the wait for answers as if the connection had broken; from any thread."""
        self._is_interrupted = True
        self._wake()

    def _wake(self) -> None:
        waker = self._waker
        if waker is not None:
            try:
                waker[1].send(b"!")
            except OSError:
                return  # full: the reader wakes up anyway; or closed

    def messages(
        self,
        stream: ClientStream,
        timeout_s: float | None,
        *,
        first_timeout_s: float | None = None,
        until_s: float | None = None,
    ) -> Iterator[bytes]:
        """Messages as they come, until the call ends; the first one may have a time limit of its own.

        A None timeout waits for as long as the server gives signs of life. For an end see ``stream``.

        Raises:
            RequestError, Unavailable: see ``unary``.
        """
        reader = grpc.MessageReader(1 << 31)
        wait_s = timeout_s if first_timeout_s is None else first_timeout_s
        began_s, has_begun, late_until_s = time.monotonic(), False, 0.0
        while True:
            if stream.data:
                has_begun = True
                check_is_grpc(stream, self.endpoint)
                data = bytes(stream.data)
                stream.data.clear()
                for message in reader.feed(data):
                    wait_s = timeout_s
                    yield message
                if until_s is None:  # only parts of the answer count: a proxy may ping for ever
                    began_s, late_until_s = time.monotonic(), 0.0
                continue
            if stream.is_ended:
                with self._order.leave_if_unavailable(self._place):
                    check_status(stream, self.endpoint)
                return
            if wait_s is None and until_s is None:
                self._receive(PING_AFTER_S, pings=True)
                continue
            end_s, now_s = began_s + (wait_s or 0), time.monotonic()
            if until_s is not None:
                end_s = until_s if has_begun else min(end_s, until_s)
            if now_s >= end_s:
                # While the program did something else, the answer may have come: it is read.
                late_until_s = late_until_s or now_s + READ_FIRST_S
                if now_s >= late_until_s:
                    raise self._time_out(began_s)
            self._receive(max(end_s - now_s, 0.001), since_s=began_s)

    def _receive(self, timeout_s: float, *, pings: bool = False, since_s: float = 0.0) -> None:
        """Receive the next data; with ``pings`` a silent server gets a ping before it counts as lost.

        ``since_s``: when the wait for the answer began, if not now.
        """
        self._check_owner()
        self.used_at_s = time.monotonic()
        started = since_s or self.used_at_s
        try:
            self._socket.settimeout(timeout_s)
            if self._waker is not None:
                self._wait(self._waker[0], timeout_s)
            data = self._socket.recv(READ_BYTES)
        except TimeoutError:
            if pings:
                self._session.ping()
                self._flush(PING_TIMEOUT_S)
                self._receive(PING_TIMEOUT_S)
                return
            raise self._time_out(started) from None
        except OSError as error:
            raise self._lost(error) from None
        if not data:
            self.close()
            raise Unavailable(self._describe_end(), self.endpoint, is_ambiguous=True)
        self._was_answered = True
        try:
            self._session.receive(data)
        except ConnectionProtocolError as error:
            self.close()
            has_spoken = self._session.has_settings
            raise broken_protocol(error.reason, self.endpoint, has_spoken=has_spoken) from None
        self._flush()

    def _wait(self, woken: socket.socket, timeout_s: float) -> None:
        """Until there is something to read; sends what other threads want sent meanwhile.

        Raises:
            TimeoutError: nothing came.
            Unavailable: interrupted.
        """
        deadline = time.monotonic() + timeout_s
        while True:
            if isinstance(self._socket, ssl.SSLSocket) and self._socket.pending():
                return
            left_s = min(deadline, self.until_s) - time.monotonic()
            left_ms = min(max(int(left_s * 1000) + 1, 0), SILENCE_MAX_MS)
            ready = _wait_readable((self._socket.fileno(), woken.fileno()), left_ms)
            if self._is_interrupted or time.monotonic() >= self.until_s:
                self.close()
                raise Unavailable("closed", self.endpoint, is_ambiguous=True)
            if not ready:
                raise TimeoutError
            if woken.fileno() in ready:
                woken.recv(4096)
                while self._soon:
                    stream_id, body = self._soon.popleft()
                    if stream_id in self._session.streams:
                        self.send(stream_id, body)
            if self._socket.fileno() in ready:
                return

    def _flush(self, timeout_s: float | None = None) -> None:
        """Send what is due, within a time limit if there is a new one."""
        output = self._session.take_output()
        if not output:
            return
        self._check_owner()
        try:
            if timeout_s is not None:
                self._socket.settimeout(timeout_s)
            self._socket.sendall(output)
        except OSError as error:
            raise self._lost(error) from None
        except BaseException:  # interrupted, perhaps within a frame: nothing may follow
            self.close()
            raise

    def _time_out(self, started_s: float) -> Unavailable:
        self.close()
        text = f"no answer within {time.monotonic() - started_s:.1f} s"
        return Unavailable(text, self.endpoint, is_ambiguous=True)

    def _lost(self, error: OSError) -> Unavailable:
        self.close()
        return lost_connection(error, self.endpoint, was_answered=self._was_answered)

    def _describe_end(self) -> str:
        """Servers that refuse a client's certificate, or want TLS, often just hang up."""
        if self._was_answered:
            return "connection closed by server"
        if self._scheme == b"https":
            return (
                "the server hung up after the TLS handshake: it demands a client certificate, "
                f"or does not accept this one ({SETTINGS['cert']})"
            )
        return NO_PLAIN_GRPC

    def _flush_quietly(self) -> None:
        try:
            self._flush()
        except Unavailable:
            self.close()
