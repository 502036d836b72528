"""Following the member list: ``--endpoints-auto-sync-interval`` of the gRPC proxy."""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Callable
from typing import Final

from etcdwire import messages as m
from etcdwire.http import grpc
from etcdwire.http.http2_client import ClientStream
from etcdwire.protobuf import decode, encode
from raftkv.proxy.directory import Directory
from raftkv.proxy.grpc_link import Headers, Link
from raftkv.proxy.keepalive import KeepalivePolicy

MEMBER_LIST: Final = b"/etcdserverpb.Cluster/MemberList"
_LOG: Final = logging.getLogger("raftkv.grpc_proxy")


class EndpointSync:
    """Asks a member for all client URLs now and then, and keeps the directory up to date.

    As in etcd the question names no user: while authentication is on, the endpoints stay.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        directory: Directory,
        context: Callable[[], ssl.SSLContext],
        every_s: float,
    ) -> None:
        self._loop = loop
        self._directory = directory
        self._context = context
        self._every_s = every_s
        self._question: _Question | None = None

    def start(self) -> None:
        """Ask now, and again after each interval."""
        self._loop.call_later(self._every_s, self.start)
        if self._question is not None:
            self._question.link.lose(was_connected=True)  # unless it was answered in time
        candidates = self._directory.candidates(self._loop.time()) or self._directory.endpoints
        link = Link(self._loop, candidates[0], self._context(), self._lost, KeepalivePolicy())
        self._question = question = _Question(link, self._take)
        link.start(question)

    def _lost(self, link: Link, was_connected: bool) -> None:  # noqa: FBT001 - see Link
        del was_connected
        self._directory.note_failure(link.endpoint, self._loop.time())
        self._directory.put_last(link.endpoint)

    def _take(self, members: list[m.Member]) -> None:
        urls = [url for member in members for url in member.clientURLs]
        if urls and set(urls) != set(self._directory.endpoints):
            _LOG.info("the members serve at %s", ", ".join(sorted(urls)))
            self._directory.replace(urls)


class _Question:
    """One MemberList call (``grpc_link.Passage``)."""

    headers: Headers = (
        (b":path", MEMBER_LIST),
        (b"content-type", b"application/grpc"),
        (b"te", b"trailers"),
    )
    unsent: bytes = grpc.frame(encode(m.MemberListRequest()))
    is_whole = True

    def __init__(self, link: Link, done: Callable[[list[m.Member]], None]) -> None:
        self.link = link
        self._done = done

    def answered(self, stream: ClientStream) -> None:
        """Read the answer once it is whole."""
        if not stream.is_ended:
            return
        self.link.close()
        if stream.headers.get(b"grpc-status") == b"0":
            encoding = stream.headers.get(b"grpc-encoding", b"")
            body = grpc.unframe_one(bytes(stream.data), encoding)
            self._done(decode(m.MemberListResponse, body).members)

    def lost(self, *, was_sent: bool) -> None:
        """Another member is asked next time."""
