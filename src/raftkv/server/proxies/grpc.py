"""``raftkvd grpc-proxy start``: gRPC calls passed on to members, as ``etcd grpc-proxy start`` does.

Each client has a connection of its own to one member; when that breaks the next call goes to
another member. A call is repeated there only if nothing of it was sent, or if it reads and nothing
of its answer came. Members see the proxy's certificate, and the client's token.
"""

from __future__ import annotations

import asyncio
import logging
import random
import signal
import socket
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from etcdwire import messages as m
from etcdwire.data_classes import frozen
from etcdwire.errors import ApiError, Code
from etcdwire.http import frames, grpc
from etcdwire.http.hpack import encode_headers
from etcdwire.http.http2 import ServerSession
from etcdwire.http.http2_client import ClientStream
from etcdwire.http.http2_head import Delivery, Head
from etcdwire.protobuf import decode, encode
from raftkv.api.pages.http import TEXT, HttpRequest, split_target
from raftkv.api.services import STREAMED
from raftkv.proxy.directory import Directory
from raftkv.proxy.grpc_link import UNSENT_BYTES_MAX, Headers, Link
from raftkv.proxy.namespace import SHOW_ALL_KEYS, Namespace, Translation
from raftkv.proxy.reverse import ReverseProxy
from raftkv.proxy.upstream import Timeouts, Upstream
from raftkv.server.process.event_loop import new_event_loop
from raftkv.server.process.notify import notify_systemd, start_logging
from raftkv.server.process.standard_error import print_last_line
from raftkv.server.protocols.http1 import Http1Codec
from raftkv.server.protocols.http2_carrier import PlainReply
from raftkv.server.protocols.http2_codec import Http2Codec
from raftkv.server.proxies.endpoint_sync import MEMBER_LIST, EndpointSync
from raftkv.server.proxies.grpc_options import ProxyOptions, read_options
from raftkv.server.proxies.own_pages import with_own_pages
from raftkv.server.settings.flags import ConfigError
from raftkv.server.sockets.connection import Codec, Connection, Connections, Plane
from raftkv.server.sockets.listeners import Bound, Listener, bind, with_both_families
from raftkv.server.trust.contexts import guard_of, make_self_signed, server_context
from raftkv.server.trust.guard import Guard
from raftkv.server.trust.reloading import Reloader
from raftkv.server.trust.tls_files import (
    FlagNames,
    load_pair,
    new_context,
    read_common_name,
    trust,
)

FAILURE_WAIT_S: Final = 1.0
DRAIN_S: Final = 5.0
REQUEST_BYTES_MAX: Final = 2 << 20
PENDING_BYTES_MAX: Final = 4 << 20
"""Unread answers of a client beyond which its member is not listened to."""
PENDING_LOOK_S: Final = 0.01
SAFE: Final = frozenset(
    {
        b"/etcdserverpb.KV/Range",
        MEMBER_LIST,
        b"/etcdserverpb.Lease/LeaseTimeToLive",
        b"/etcdserverpb.Lease/LeaseLeases",
        b"/etcdserverpb.Maintenance/Status",
        b"/etcdserverpb.Maintenance/HashKV",
        b"/etcdserverpb.Auth/Authenticate",
        b"/etcdserverpb.Auth/UserGet",
        b"/etcdserverpb.Auth/UserList",
        b"/etcdserverpb.Auth/RoleGet",
        b"/etcdserverpb.Auth/RoleList",
    }
)
"""Unary calls that change nothing: they may be asked twice."""
_ENCODINGS: Final = frozenset({b"grpc-encoding", b"grpc-accept-encoding"})
"""Of messages that are read on the way."""
_NOT_PASSED: Final = frozenset({b"host", b"connection", b"content-length"})
_LOG: Final = logging.getLogger("raftkv.grpc_proxy")


def run_grpc_proxy(arguments: Sequence[str]) -> int:
    """Serve until a signal arrives; the exit code."""
    try:
        _run(read_options(arguments))
    except ConfigError as error:
        print_last_line(f"raftkvd: {error}")
        return 1
    return 0


def _run(options: ProxyOptions) -> None:
    start_logging(options.log_level)
    for warning in options.warnings:
        _LOG.warning("%s", warning)
    reloader = Reloader((options.clients_tls, options.members_tls), partial(_load, options))
    proxy = _Proxy(options, _load(options))
    _warn_of_shared_user(options.members_tls.cert_file)
    bound = proxy.bind()
    loop = new_event_loop()
    try:
        reloader.watch(loop, proxy.use)
        loop.run_until_complete(proxy.serve(loop, bound))
    finally:
        loop.close()


def _warn_of_shared_user(certificate: str) -> None:
    """Members see the proxy's certificate for all clients."""
    user = read_common_name(certificate) if certificate else ""
    if user:
        _LOG.warning(
            "the certificate of --cert has the common name %r: where members take that for a user, "
            "clients of this proxy that do not log in are %r. Use a certificate without one",
            user, user,
        )  # fmt: skip


@frozen
class _Contexts:
    """What one state of the files makes."""

    listen: ssl.SSLContext | None
    guard: Guard
    calls: ssl.SSLContext
    """For gRPC towards members."""
    plain: ssl.SSLContext
    """For their pages."""


def _load(options: ProxyOptions) -> _Contexts:
    """Raises:
    ConfigError: a file cannot be used.
    """
    files = options.clients_tls
    make_self_signed(files, (options.listen,))
    return _Contexts(
        server_context(files, plane="client") if files.cert_file else None,
        guard_of(files, "client"),
        _members_context(options, "h2"),
        _members_context(options, "http/1.1"),
    )


class _Proxy:
    """One run."""

    def __init__(self, options: ProxyOptions, contexts: _Contexts) -> None:
        self.options = options
        self.contexts = contexts
        self.namespace = Namespace(options.namespace) if options.namespace else None
        self.directory = Directory(FAILURE_WAIT_S, random.Random())  # noqa: S311 - only an order
        self.directory.replace(options.endpoints)
        self._listeners: list[Listener] = []
        self._groups: tuple[Connections, ...] = ()
        self._upstream: Upstream | None = None

    def use(self, contexts: _Contexts) -> None:
        """Go on with certificate files that changed."""
        self.contexts = contexts
        if self._upstream is not None:
            self._upstream.use_context(contexts.plain)
        for group in self._groups:
            group.use_guard(contexts.guard)
        for listener in self._listeners:
            listener.use(contexts.listen)

    def bind(self) -> list[Bound]:
        """Raises:
        ConfigError: the address cannot be had.
        """
        planes = {"grpc-proxy": self.options.listen, "metrics": self.options.listen_metrics}
        return with_both_families(
            [
                Bound(plane, url, one)
                for plane, url in planes.items()
                if url is not None
                for one in bind(url)
            ]
        )

    async def serve(self, loop: asyncio.AbstractEventLoop, bound: Sequence[Bound]) -> None:
        """Until a signal comes, then finish what is under way."""
        stopped = asyncio.Event()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, stopped.set)
        self._upstream = upstream = Upstream(loop, self.contexts.plain, Timeouts(2.0, 5.0, 0.0))
        members: Plane = ReverseProxy(self.directory, upstream, is_readonly=False).handle
        plane = with_own_pages(members, only_pages=self.namespace is not None)
        pages = with_own_pages(members, only_pages=True)

        def make(connection: Connection, is_http2: bool) -> Codec:  # noqa: FBT001 - see group
            if is_http2:
                return Http2Codec(connection, ProxiedCalls(connection, self, plane))
            return Http1Codec(connection, REQUEST_BYTES_MAX, plane, feeds=False)

        def make_page(connection: Connection, is_http2: bool) -> Codec:  # noqa: ARG001, FBT001
            return Http1Codec(connection, REQUEST_BYTES_MAX, pages)

        group = Connections(loop, make, self.contexts.guard, self.options.policy)
        watching = Connections(loop, make_page, self.contexts.guard, self.options.policy)
        self._groups = (group, watching)
        self._listeners = [
            Listener(one, partial(Connection, watching if one.plane == "metrics" else group))
            for one in bound
        ]
        for listener in self._listeners:
            await listener.serve(self.contexts.listen)
        if self.options.sync_s:
            sync = EndpointSync(
                loop, self.directory, lambda: self.contexts.calls, self.options.sync_s
            )
            sync.start()
        endpoints = ", ".join(self.directory.endpoints)
        _LOG.info("started gRPC proxy: ready to proxy gRPC calls to %s", endpoints)
        notify_systemd("READY=1")
        await stopped.wait()
        for listener in self._listeners:
            listener.close()
        await group.finish(DRAIN_S)
        upstream.close()


def _members_context(options: ProxyOptions, protocol: str) -> ssl.SSLContext:
    files = options.members_tls
    names = FlagNames("--cert", "--key", "--cacert")
    context = new_context(files, is_server=False)
    context.set_alpn_protocols([protocol])
    if not options.verifies_members:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif files.trusted_ca_file:
        trust(context, files.trusted_ca_file, names.authority)
    else:
        context.load_default_certs()
    if files.cert_file:
        load_pair(context, files.cert_file, files.key_file, names)
    return context


@dataclass(slots=True, eq=False)
class _Call:
    """One call (``grpc_link.Passage``)."""

    calls: ProxiedCalls
    stream_id: int
    head: Head
    link: Link | None = None
    request: bytearray | None = None
    """What the client has sent, while the call might be sent (again); None afterwards."""
    is_whole: bool = False
    has_answer: bool = False
    held: bytearray | None = None
    """An answer that is changed before it goes on."""
    translation: Translation | None = None
    """Where there is a namespace and the method has keys."""
    tries: int = 0

    @property
    def headers(self) -> Headers:
        """See ``Passage``."""
        passed = (
            (name, value)
            for name, value in self.head.headers.items()
            if name not in _NOT_PASSED
            and not name.startswith(b":")
            and not (self.translation is not None and name in _ENCODINGS)
        )
        return ((b":path", self.head.path), *passed)

    @property
    def unsent(self) -> bytes:
        """See ``Passage``."""
        return bytes(self.request or b"")

    def forget_answer(self) -> None:
        """Drop what was held back of an answer: another member's is no sequel to it."""
        if self.held is not None:
            self.held.clear()
        if self.translation is not None:
            self.translation.forget_answer()

    def answered(self, stream: ClientStream) -> None:
        """See ``Passage``."""
        self.calls.pass_answer(self, stream)

    def lost(self, *, was_sent: bool) -> None:
        """See ``Passage``."""
        self.calls.on_lost(self, was_sent=was_sent)


class ProxiedCalls:
    """The requests of a client's HTTP/2 connection (``http2_codec.RequestHandler``)."""

    session: ServerSession
    messages_count = handled_count = 0

    def __init__(self, connection: Connection, proxy: _Proxy, plane: Plane) -> None:
        self._connection = connection
        self._proxy = proxy
        self._plane = plane
        self.touch = connection.touch
        self._calls: dict[int, _Call] = {}
        self._closers: dict[int, Callable[[], None]] = {}
        self._link: Link | None = None
        self._is_paused = False

    def begin(self, session: ServerSession) -> None:
        """Answer into this session from now on."""
        self.session = session

    def close(self) -> None:
        """The client is gone."""
        self._calls.clear()
        if self._link is not None:
            self._link.close()
        for closer in list(self._closers.values()):
            closer()
        self._closers.clear()

    def end_read(self) -> None:
        """Each call was forwarded as it came."""

    def drain(self) -> None:
        """Say goodbye; streams end, so that clients go elsewhere."""
        self.session.goaway(frames.NO_ERROR, "proxy is shutting down")
        for call in list(self._calls.values()):
            if call.head.path in STREAMED:
                self._fail(call, "etcdserver: server stopped")

    # --- Handler ----------------------------------------------------------------------------

    def classify(self, head: Head) -> None:
        """Calls are passed on as they come, the rest whole."""
        if head.headers.get(b"content-type", b"").startswith(b"application/grpc"):
            head.delivery = Delivery.STREAMED

    def body_limit(self, head: Head) -> int:  # noqa: ARG002 - one limit for all
        """Of plain requests."""
        return REQUEST_BYTES_MAX

    def on_too_large(self, stream_id: int, head: Head, size_bytes: int) -> None:  # noqa: ARG002
        """A plain request above the limit."""
        self.session.end(stream_id, encode_headers(((b":status", b"413"),)))
        self.touch()

    def on_request(self, stream_id: int, head: Head, body: bytes) -> None:
        """A plain request."""
        reply = PlainReply(self, stream_id, is_head=head.method == b"HEAD")
        try:
            path, query = split_target(head.path.decode("latin-1"))
        except ValueError as error:
            reply.respond(400, (TEXT,), f"400 Bad Request: {error}\n".encode())
            return
        method = head.method.decode("latin-1")
        self._plane(HttpRequest(method, path, query, head.headers, body), reply)

    def on_open(self, stream_id: int, head: Head) -> None:
        """A call begins."""
        call = _Call(self, stream_id, head, request=bytearray())
        if head.path == MEMBER_LIST:
            call.held = bytearray()
        namespace = self._proxy.namespace
        if namespace is not None and namespace.concerns(head.path):
            encoding = head.headers.get(b"grpc-encoding", b"")
            call.translation = Translation(namespace, head.path, REQUEST_BYTES_MAX, encoding)
        self._calls[stream_id] = call
        if namespace is not None and head.path in SHOW_ALL_KEYS:
            text = "this would show keys outside the proxy's namespace: ask a member"
            self._fail(call, text, Code.FAILED_PRECONDITION)
        else:
            self._send(call)

    def on_data(self, stream_id: int, data: bytes) -> None:
        """A piece of a call."""
        call = self._calls.get(stream_id)
        if call is None:
            return
        if call.translation is not None:
            try:
                data = call.translation.put_in(data)
            except ApiError as error:
                self._fail(call, error.message, error.code)
                return
        if call.request is not None:
            call.request += data
            if len(call.request) > REQUEST_BYTES_MAX:
                if call.link is not None and call.link.is_connected:
                    call.request = None  # a long stream: it cannot be sent again
                elif len(call.request) > UNSENT_BYTES_MAX:
                    self._fail(call, "more than is kept for a member", Code.RESOURCE_EXHAUSTED)
                    return
        if call.link is not None and not call.link.send(call, data, end=False):
            self._fail(call, "the member does not take what is sent", Code.RESOURCE_EXHAUSTED)

    def on_end(self, stream_id: int) -> None:
        """The client has sent all of a call."""
        call = self._calls.get(stream_id)
        if call is not None:
            call.is_whole = True
            if call.link is not None:
                call.link.send(call, b"", end=True)

    def on_reset(self, stream_id: int) -> None:
        """The client gave a call up."""
        call = self._calls.pop(stream_id, None)
        if call is not None and call.link is not None:
            call.link.cancel(call)
        closer = self._closers.pop(stream_id, None)
        if closer is not None:
            closer()

    # --- Carrier ----------------------------------------------------------------------------

    def pending_bytes(self, stream_id: int) -> int:
        """Bytes not yet taken."""
        return self.session.pending_bytes(stream_id) + self._connection.pending_bytes()

    def set_closer(self, stream_id: int, closer: Callable[[], None]) -> None:
        """Call this when the client gives this stream up."""
        self._closers[stream_id] = closer

    def drop_closer(self, stream_id: int) -> None:
        """The stream ended in order."""
        self._closers.pop(stream_id, None)

    # --- towards a member -------------------------------------------------------------------

    def _send(self, call: _Call) -> None:
        link = self._link
        if link is None or not link.is_usable:
            link = self._link = self._dial()
        if link is None:
            self._fail(call, "grpc-proxy: no member can be reached")
            return
        call.tries += 1
        call.link = link
        link.start(call)

    def _dial(self) -> Link | None:
        loop, proxy = self._connection.loop, self._proxy
        candidates = proxy.directory.candidates(loop.time()) or proxy.directory.endpoints
        if not candidates:
            return None
        return Link(
            loop, candidates[0], proxy.contexts.calls, self._note_loss, proxy.options.keepalive
        )

    def _note_loss(self, link: Link, was_connected: bool) -> None:  # noqa: FBT001 - see Link
        del was_connected
        self._proxy.directory.note_failure(link.endpoint, self._connection.loop.time())
        self._proxy.directory.put_last(link.endpoint)
        if self._link is link:
            self._link = None

    def on_lost(self, call: _Call, *, was_sent: bool) -> None:
        """The connection to the member broke under a call."""
        call.link = None
        if call.stream_id not in self._calls:
            return
        is_safe = call.head.path in SAFE and not call.has_answer
        may_repeat = call.request is not None and (not was_sent or is_safe)
        if may_repeat and call.tries <= len(self._proxy.directory.endpoints):
            call.forget_answer()
            self._send(call)
        else:
            self._fail(call, "etcdserver: connection to the member was lost")

    def _fail(self, call: _Call, message: str, code: Code = Code.UNAVAILABLE) -> None:
        self._finish(call)
        block = grpc.trailers if call.has_answer else grpc.trailers_only
        self.session.end(call.stream_id, block(code, message))
        self.touch()

    def _finish(self, call: _Call) -> None:
        self._calls.pop(call.stream_id, None)
        if call.link is not None:
            call.link.cancel(call)

    def pass_answer(self, call: _Call, stream: ClientStream) -> None:
        """What a member sent goes to the client."""
        data = bytes(stream.data)
        stream.data.clear()
        if call.held is not None:
            call.held += data
            data = b""
            if stream.is_ended and call.held:
                data = self._advertise(bytes(call.held), stream.headers)
        if call.translation is not None:
            try:
                data = call.translation.take_out(data)
            except ApiError as error:
                self._fail(call, error.message, error.code)
                return
        if data:
            if not call.has_answer:
                call.has_answer = True
                self.session.send_head(call.stream_id, _response_head(stream))
            self.session.send_data(call.stream_id, data)
            self._pause_if_behind(call)
        if stream.is_ended:
            self._finish(call)
            if stream.reset_code is not None:
                self.session.reset(call.stream_id, stream.reset_code)
            else:
                self.session.end(call.stream_id, _trailers(stream, is_only=not call.has_answer))
        self.touch()

    def _advertise(self, body: bytes, headers: dict[bytes, bytes]) -> bytes:
        """The answer to MemberList: this proxy, as etcd's has it, so that clients stay with it."""
        try:
            message = grpc.unframe_one(body, headers.get(b"grpc-encoding", b""))
            answer = decode(m.MemberListResponse, message)
        except ValueError:
            return body
        answer.members = [
            m.Member(name=socket.gethostname(), clientURLs=[self._proxy.options.advertised])
        ]
        return grpc.frame(encode(answer))

    def _pause_if_behind(self, call: _Call) -> None:
        link = call.link
        if not self._is_paused and link and self.pending_bytes(call.stream_id) > PENDING_BYTES_MAX:
            self._is_paused = True
            link.pause()
            self._look_again(link, call.stream_id)

    def _look_again(self, link: Link, stream_id: int) -> None:
        if self.pending_bytes(stream_id) > PENDING_BYTES_MAX // 2 and not link.is_lost:
            self._connection.loop.call_later(PENDING_LOOK_S, self._look_again, link, stream_id)
        else:
            self._is_paused = False
            link.resume()


_TRAILERS: Final = frozenset({b"grpc-status", b"grpc-message", b"grpc-status-details-bin"})


def _response_head(stream: ClientStream) -> bytes:
    fields = ((n, v) for n, v in stream.headers.items() if n not in _TRAILERS and n != b":status")
    return encode_headers(((b":status", stream.headers.get(b":status", b"200")), *fields))


def _trailers(stream: ClientStream, *, is_only: bool) -> bytes:
    fields = tuple((n, v) for n, v in stream.headers.items() if n in _TRAILERS)
    if not is_only:
        return encode_headers(fields)
    kind = stream.headers.get(b"content-type", b"application/grpc")
    status = stream.headers.get(b":status", b"200")
    return encode_headers(((b":status", status), (b"content-type", kind), *fields))
