"""Connections that the peer port has accepted."""

from __future__ import annotations

import asyncio
import json
import logging
import ssl
from collections.abc import Callable
from typing import Any, Final, cast
from urllib.parse import urlsplit

from etcdwire.release import FULL_VERSION
from raftkv.backend.pages import FORM
from raftkv.dialling import end_when_silent
from raftkv.replica.codecs.peer_messages import FrameReader, PeerProtocolError
from raftkv.replica.members.levels import LEVEL
from raftkv.server.peers.introductions import (
    HELLO_BYTES_MAX,
    MAGIC,
    read_json,
    read_level,
    read_urls,
)
from raftkv.server.peers.links import Incoming, PeerHost, WayBack, describe_level
from raftkv.server.trust.contexts import PEER_SERVER_NAME
from raftkv.server.trust.guard import Guard, certificate_names
from raftkv.values import MemberId

INTRODUCTION_TIMEOUT_S: Final = 10.0
"""Callers that never say who they are would use up the descriptors that members need."""
_LOG: Final = logging.getLogger("raftkv.peers")


class PeerConnections:
    """All accepted connections of the peer plane, and what is asked of their certificates."""

    def __init__(self, host: PeerHost, make_plain: Callable[[], asyncio.Protocol]) -> None:
        self.host = host
        self.make_plain = make_plain
        self.open: set[PeerConnection] = set()
        self.guard = Guard()
        self.client_guard = Guard()
        self.is_closed = False
        self._members: list[ssl.SSLContext] = []

    def use(self, guard: Guard, client_guard: Guard, members: ssl.SSLContext | None) -> None:
        """Ask for this from now on, also of those who are connected."""
        self.guard = guard
        self.client_guard = client_guard
        if members is not None:
            # A handshake under way may still end with the former one.
            self._members = [*self._members[-1:], members]
        for connection in list(self.open):
            connection.close_if_refused()

    def close(self) -> None:
        """Drop all callers, also those whose handshake is under way."""
        self.is_closed = True
        for connection in list(self.open):
            connection.close_if_refused()

    def adopt(self, transport: asyncio.Transport, sender: MemberId) -> asyncio.Protocol:
        """See ``links.Adopt``."""
        connection = PeerConnection(self)
        connection.connection_made(transport)
        connection.begin_way_back(sender)
        return connection

    def is_member_context(self, tls: ssl.SSLObject | None) -> bool:
        """Whether this caller was verified as a member, by the peer CA alone."""
        return tls is None or any(tls.context is context for context in self._members)


class PeerConnection(asyncio.Protocol):
    """An accepted connection: messages, a snapshot, or plain HTTP for those who just ask."""

    _deadline: asyncio.TimerHandle

    def __init__(self, group: PeerConnections) -> None:
        self._group = group
        self._host = group.host
        self._plain: asyncio.Protocol | None = None
        self._transport: asyncio.Transport | None = None
        self._buffer = b""
        self._sender = MemberId(0)
        self._reader: FrameReader | None = None
        self._incoming: Incoming | None = None
        self._is_refused = False
        self._may_be_client = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Wait for the introduction."""
        transport = cast(asyncio.Transport, transport)  # uvloop has its own classes
        self._transport = transport
        self._deadline = asyncio.get_running_loop().call_later(
            INTRODUCTION_TIMEOUT_S, transport.abort
        )
        tls = transport.get_extra_info("ssl_object")
        is_caller = tls is not None and tls.server_side
        self._may_be_client = is_caller and not self._group.is_member_context(tls)
        self._group.open.add(self)
        self.close_if_refused(is_new=True)

    def begin_way_back(self, sender: MemberId) -> None:
        """Read the messages of a member that we have dialled. Its certificate must be as good as a caller's."""
        self._deadline.cancel()
        self._sender = sender
        if problem := self._host.find_removal(sender) or self._check_certificate():
            _LOG.warning("refused the messages of peer %x: %s", sender, problem)
            self._is_refused = True
            self._close()
        elif not self._is_refused:
            self._reader = FrameReader()
            self._host.incoming_opened(sender, (), self._close, None)

    def close_if_refused(self, *, is_new: bool = False) -> None:
        """Drop a caller whose certificate is not (or no longer) good enough."""
        transport = self._transport
        if transport is None or self._is_refused:
            return
        if self._group.is_closed:
            self._is_refused = True
            transport.abort()
            return
        tls = transport.get_extra_info("ssl_object")
        reason = self._group.guard.refusal(tls)
        if not reason and self._may_be_client:  # proxies ask for the members on this port
            reason = self._group.client_guard.find_revocation(tls)
        if not reason:
            return
        _LOG.warning("rejected a peer connection: %s", reason)
        self._is_refused = True
        if is_new and self._group.is_member_context(tls):  # else it would blame the network
            transport.write(json.dumps({"error": reason}).encode() + b"\n")
            transport.close()
        else:
            transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """Forget what was under way."""
        self._deadline.cancel()
        self._group.open.discard(self)
        if self._reader is not None:
            self._host.incoming_closed(self._sender, self._close)
        if self._plain is not None:
            self._plain.connection_lost(exc)
        if self._incoming is not None:
            self._incoming.abandon()
            self._incoming = None
        self._transport = None

    def data_received(self, data: bytes) -> None:
        """Messages, most of the time."""
        reader = self._reader
        if reader is not None:
            try:
                messages = reader.feed(data)
            except PeerProtocolError as error:
                _LOG.warning("closing connection of peer %x: %s", self._sender, error)
                self._close()
                return
            self._host.metrics.peer(self._sender).received_bytes += len(data)
            self._host.receive_messages(self._sender, messages)
        elif self._plain is not None:
            self._plain.data_received(data)
        elif self._incoming is not None:
            self._buffer += data
            try:
                self._read_snapshot()
            except OSError as error:  # the sender goes on where this ended
                _LOG.warning("cannot take a snapshot of %x: %s", self._sender, error)
                self._close()
        elif not self._is_refused:  # TLS hands on what it has while it closes
            self._buffer += data
            self._begin()

    def eof_received(self) -> bool:
        """Who just asks may wait for the answer; a link of members ends as a whole."""
        return self._plain is not None and bool(self._plain.eof_received())

    def pause_writing(self) -> None:
        """Only the plain half writes much."""
        if isinstance(self._plain, asyncio.Protocol):
            self._plain.pause_writing()

    def resume_writing(self) -> None:
        """See ``pause_writing``."""
        if isinstance(self._plain, asyncio.Protocol):
            self._plain.resume_writing()

    def _begin(self) -> None:
        size = min(len(self._buffer), len(MAGIC))
        if self._buffer[:size] != MAGIC[:size]:
            assert self._transport is not None
            self._deadline.cancel()  # HTTP has limits of its own
            self._plain = self._group.make_plain()
            self._plain.connection_made(self._transport)
            self._plain.data_received(self._buffer)
            self._buffer = b""
            return
        line, newline, rest = self._buffer[len(MAGIC) :].partition(b"\n")
        if not newline:
            if len(self._buffer) > HELLO_BYTES_MAX:
                self._close()
            return
        self._deadline.cancel()
        introduction = read_json(line)
        problem = self._check(introduction)
        answer: dict[str, Any] = {"ok": True, "level": LEVEL, "pages": FORM}
        answer |= {"version": FULL_VERSION, "history_notes": True}
        if not problem and introduction.get("kind") == "snapshot":
            try:
                named = introduction.get("snapshot", {})
                self._incoming = self._host.open_incoming(self._sender, named)
            except (KeyError, TypeError, ValueError, OSError) as error:
                problem = f"cannot take this snapshot: {error}"
            else:
                if self._incoming.offset is not None:
                    answer["offset"] = self._incoming.offset
        if problem:
            answer = {"error": problem}
        if self._transport is not None:
            self._transport.write(json.dumps(answer).encode() + b"\n")
        if problem:
            _LOG.warning("refused a peer connection: %s", problem)
        if problem or introduction.get("kind") == "check":
            self._close()
            return
        self._buffer = b""
        assert self._transport is not None
        end_when_silent(self._transport)
        if self._incoming is None:
            self._reader = FrameReader()
            way_back = WayBack(self._transport, read_level(introduction), self._close)
            offered = way_back if introduction.get("way_back") else None
            urls, redial = read_urls(introduction), bool(introduction.get("redial"))
            dialled = str(introduction.get("dialled", ""))
            self._host.incoming_opened(
                self._sender, urls, self._close, offered, must_redial=redial, dialled=dialled
            )
        if rest:
            self.data_received(rest)

    def _check(self, introduction: dict[str, Any]) -> str:
        """Why this caller is refused; empty when it is welcome."""
        host = self._host
        try:
            cluster, sender, to = (int(introduction[k], 16) for k in ("cluster", "from", "to"))
        except (KeyError, TypeError, ValueError):
            return "malformed introduction"
        if cluster != host.cluster_id:
            return f"cluster ID mismatch: this is {host.cluster_id:x}, you are of {cluster:x}"
        self._sender = MemberId(sender)
        if removal := host.find_removal(self._sender):
            return removal
        if to != host.member_id:
            return f"this is member {host.member_id:x}, not {to:x}"
        level = read_level(introduction)
        if level < host.membership.level:
            return describe_level(level, host)
        tls = self._transport.get_extra_info("ssl_object") if self._transport else None
        if not self._group.is_member_context(tls):
            return f"a member asks for the server name {PEER_SERVER_NAME!r} (SNI)"
        return self._check_certificate()

    def _check_certificate(self) -> str:
        """Bind the certificate to the member that the caller says to be (ARCHITECTURE, trust).

        A stranger may have replaced the member of its name. Only it can tell, if it leads.
        """
        certificate = (
            self._transport.get_extra_info("peercert") if self._transport is not None else None
        )
        member = self._host.peer_member(self._sender)
        if not certificate or member is None:
            return ""
        names = certificate_names(certificate)
        hosts = {urlsplit(url).hostname or "" for url in member.peer_urls}
        if member.name in names or (not member.name and hosts & names):
            return ""
        if self._host.is_known_name(names):
            return f"the certificate is of {', '.join(sorted(names))}, not of {self._sender:x}"
        return ""

    def _read_snapshot(self) -> None:
        incoming = self._incoming
        while incoming is not None and len(self._buffer) >= 4:
            size = int.from_bytes(self._buffer[:4], "big")
            if size == 0:
                self._incoming = None
                incoming.finish(self._answer_snapshot)
                return
            if size > 16 << 20:
                self._close()
                return
            if len(self._buffer) < 4 + size:
                return
            incoming.write(self._buffer[4 : 4 + size])
            self._buffer = self._buffer[4 + size :]

    def _answer_snapshot(self, ok: bool) -> None:  # noqa: FBT001 - a callback's one argument
        if self._transport is not None:
            self._transport.write(json.dumps({"installed": ok}).encode() + b"\n")
            self._transport.close()

    def _close(self) -> None:
        if self._transport is not None:
            self._transport.close()
