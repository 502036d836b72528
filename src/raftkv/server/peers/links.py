"""The peer plane: one outgoing connection per member for messages, more for snapshots.

Each begins as ``introductions`` describes. A voter that cannot be dialled gets its messages over its own
connection instead, which is called the way back. A clogged connection gets a ``side_link``.
"""

from __future__ import annotations

import asyncio
import errno
import json
import logging
import re
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final, Protocol, cast
from urllib.parse import urlsplit

from etcdwire.data_classes import frozen
from etcdwire.own_services.samples import UNACKNOWLEDGED_MS
from kvclient.connections.delivery import count_undelivered
from raftkv.api.measures.counters import Metrics
from raftkv.backend.pages import FORM
from raftkv.dialling import dial, end_when_silent
from raftkv.raft.messages import Append, Commit, Heartbeat, LeaderTime, Message
from raftkv.replica.codecs.peer_messages import encode_frame
from raftkv.replica.members.levels import LEVEL
from raftkv.server.peers.clogging import Clogging
from raftkv.server.peers.held_commit import HELD_S, HeldCommit
from raftkv.server.peers.introductions import (
    HELLO_BYTES_MAX,
    MAGIC,
    URLS_MAX,
    read_json,
    read_level,
)
from raftkv.server.peers.probes import keep_probing
from raftkv.server.peers.side_link import URGENT, SideLink
from raftkv.server.trust.contexts import PEER_SERVER_NAME
from raftkv.values import ClusterId, Member, MemberId, Membership

RECONNECT_FIRST_S: Final = 0.05
RECONNECT_MAX_S: Final = 1.0
CONNECT_TIMEOUT_S: Final = 3.0
UNSENT_BYTES_MAX: Final = 64 << 20
"""Beyond it messages to a peer that does not read are dropped: Raft sends them again."""
_LOG: Final = logging.getLogger("raftkv.peers")
Close = Callable[[], None]
"""Ends an accepted connection."""
Adopt = Callable[[asyncio.Transport, MemberId], asyncio.Protocol]
"""Makes the reader of a member's messages on a connection that we have dialled."""


@frozen
class WayBack:
    """An accepted connection whose caller also reads messages from it."""

    transport: asyncio.Transport
    level: int
    close: Close


class MemberIds(Protocol):
    """How a member introduces itself."""

    cluster_id: ClusterId
    member_id: MemberId


class PeerHost(MemberIds, Protocol):
    """What a link needs of ``peers.Peers``."""

    metrics: Metrics

    def peer_member(self, member_id: MemberId) -> Member | None:
        """A member of the cluster, as far as it is known."""

    def find_removal(self, member_id: MemberId) -> str:
        """What a removed member is refused with; empty for any other."""

    def is_known_name(self, names: frozenset[str]) -> bool:
        """Whether one of these names is a member's name."""

    def receive_messages(self, sender: MemberId, messages: list[Message]) -> None:
        """Messages of a peer whose identity was checked; none if only part of one has arrived."""

    @property
    def membership(self) -> Membership:
        """The applied membership."""

    def peer_level(self, member_id: MemberId, level: int) -> None:
        """A peer reported the level that it supports."""

    def peer_lost(self, member_id: MemberId) -> None:
        """The connection to this peer broke."""

    def peer_refuses(self, member_id: MemberId) -> None:
        """The connection to this peer broke, and its address refuses connections."""

    def incoming_opened(
        self,
        member_id: MemberId,
        urls: tuple[str, ...],
        close: Close,
        way_back: WayBack | None,
        *,
        must_redial: bool = False,
        dialled: str = "",
    ) -> None:
        """A peer connected for its messages; ``urls`` is where it says that it can be reached.

        ``must_redial``: it says that our answers do not arrive. ``dialled``: the URL that led it here.
        """

    def incoming_closed(self, member_id: MemberId, close: Close) -> None:
        """Such a connection ended."""

    def removed_by(self, member_id: MemberId) -> None:
        """A peer says that this member was removed."""

    def open_incoming(self, sender: MemberId, named: dict[str, Any]) -> Incoming:
        """A peer wants to send a snapshot; ``named`` is what it says of it.

        Raises:
            ValueError, KeyError: malformed.
            OSError: there is no room for it.
        """


class Incoming(Protocol):
    """A snapshot being received."""

    @property
    def offset(self) -> int | None:
        """How many bytes are here already; None for a sender that does not want to know."""

    def write(self, chunk: bytes) -> None:
        """One piece."""

    def finish(self, answer: Callable[[bool], None]) -> None:
        """All pieces are here: verify, install, answer."""

    def abandon(self) -> None:
        """The connection broke."""


def hello(kind: str, host: MemberIds, to: MemberId, more: dict[str, Any] | None = None) -> bytes:
    """The opening of a connection; ``more`` is what only this kind has to say."""
    line = {
        "kind": kind,
        "cluster": f"{host.cluster_id:x}",
        "from": f"{host.member_id:x}",
        "to": f"{to:x}",
        "level": LEVEL,
        **(more or {}),
    }
    return MAGIC + json.dumps(line).encode() + b"\n"


class PeerLink(asyncio.Protocol):
    """The outgoing connection to one member; reconnects by itself until closed."""

    def __init__(
        self,
        host: PeerHost,
        member_id: MemberId,
        urls: tuple[str, ...],
        context: ssl.SSLContext | None,
        loop: asyncio.AbstractEventLoop,
        adopt: Adopt | None = None,
    ) -> None:
        self._adopt = adopt
        self._reader: asyncio.Protocol | None = None
        """Of the peer's messages, if it uses this connection as its way back."""
        self._offered: WayBack | None = None
        self._way_back: WayBack | None = None
        """The offered one, while it is in use."""
        self._host = host
        self._member_id = member_id
        self.urls = urls
        self.url = urls[0]
        """The one of them that the connection goes to, or was last tried."""
        self._context = context
        self._loop = loop
        self._transport: asyncio.Transport | None = None
        self._is_accepted = False
        self.level = 0
        """What the peer understands, as it said last; 0 until it has said so."""
        self.takes_pages = False
        """Whether it can open our store's files."""
        self.takes_history_notes = False
        self._is_broken = False
        """A connection that stood has broken, and what follows is not known yet."""
        self._answer = b""
        self._named: tuple[str, ...] = ()
        """Our own URLs, as the introduction of this connection has them."""
        self._gathered: list[bytes] = []
        self._clogging = Clogging()
        self._side: SideLink | None = None
        self._side_due_s = 0.0
        self._time_frame = b""
        """The last ``LeaderTime``, which may be stuck in the first connection."""
        self._held = HeldCommit()
        self._held_timer: asyncio.TimerHandle | None = None
        self._delay_s = RECONNECT_FIRST_S
        self._attempt = 0
        self._is_closed = self._asks_to_redial = False
        self._task: asyncio.Task[None] | None = None
        self._probing: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._said = ""
        """What is wrong with this connection; empty while it stands."""
        self._metrics = host.metrics.peer(member_id)
        self.connect()

    def connect(self) -> None:
        """Begin to connect."""
        self._timer = None
        if not self._is_closed:
            self._task = self._loop.create_task(self._connect())

    async def _connect(self) -> None:
        self.url = self.urls[self._attempt % len(self.urls)]
        self._attempt += 1
        url = urlsplit(self.url)
        try:
            await self._dial(self)
        except (OSError, ValueError, asyncio.TimeoutError) as error:
            reason = str(error) or "timed out"
            self._say(f"cannot reach peer {self._member_id:x} at {url.geturl()}: {reason}")
            if self._is_broken and is_refusal(error):
                self._host.peer_refuses(self._member_id)
            self._is_broken = False
            if not isinstance(error, ssl.SSLError):
                self._take_way_back()
            self._retry()

    async def _dial(self, protocol: asyncio.Protocol) -> None:
        url = urlsplit(self.url)
        await asyncio.wait_for(
            dial(
                partial(self._loop.create_connection, lambda: protocol),
                url.hostname or "",
                url.port or 0,
                self._context if url.scheme == "https" else None,
                PEER_SERVER_NAME,
            ),
            CONNECT_TIMEOUT_S,
        )

    def check_clogging(self) -> None:
        """Call this each tick. It keeps a side link for as long as messages queue up."""
        now_s = self._loop.time()
        if self._is_accepted:
            waited_s = self._clogging.note(now_s, count_undelivered(self._transport))
            if waited_s:
                self._metrics.round_trip.observe(waited_s)  # heartbeats will not show it
        is_wanted = self._is_accepted and self._clogging.is_clogged(now_s)
        if self._side is not None and (self._side.has_ended or not is_wanted):
            self._side.close()
            self._side = None
        if is_wanted and self._side is None and now_s >= self._side_due_s:
            self._side_due_s = now_s + RECONNECT_MAX_S
            opening = hello("messages", self._host, self._member_id) + self._time_frame
            self._side = SideLink(self._dial, opening)

    def offer(self, way_back: WayBack) -> None:
        """The peer has connected. Its former connection is probably dead."""
        if self._offered is not None:
            self.end_offer(self._offered.close)
        self._offered = way_back

    def end_offer(self, close: Close) -> None:
        """One of the peer's connections has ended."""
        if self._offered is not None and self._offered.close == close:
            was_used, self._offered, self._way_back = self._way_back, None, None
            if was_used:
                self._host.peer_lost(self._member_id)

    def _take_way_back(self) -> None:
        """Not to a learner: one that could never be sent a snapshot should not earn a vote."""
        offered = self._offered
        if offered and not self._way_back and self._member_id in self._host.membership.voters:
            self._way_back, self.level = offered, offered.level
            _LOG.warning(
                "sending to peer %x over its own connection: open its peer port", self._member_id
            )
            self._host.peer_level(self._member_id, self.level)

    @property
    def _reads_messages(self) -> bool:
        """With peer TLS, messages count only from a connection that has it."""
        return self._adopt is not None and (self._context is None or self.url.startswith("https:"))

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _say(self, text: str) -> None:
        """Log a state once, not at every attempt."""
        if text != self._said:
            self._said = text
            _LOG.warning(text)

    def _retry(self) -> None:
        if self._is_closed:
            return
        self._timer = self._loop.call_later(self._delay_s, self.connect)
        self._delay_s = min(self._delay_s * 2, RECONNECT_MAX_S)

    def use_urls(self, urls: tuple[str, ...]) -> None:
        """Dial these from now on, the first one first. An accepted connection stays."""
        if urls != self.urls:
            self.urls, self._attempt = urls, 0
            self.connect_now()

    def connect_now(self) -> None:
        """Do not wait for the next attempt: the peer has just shown that it is there."""
        if self._transport is None and self._timer is not None:
            self._stop_timer()
            self._delay_s = RECONNECT_FIRST_S
            self.connect()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Introduce ourselves."""
        transport = cast(asyncio.Transport, transport)  # uvloop has its own classes
        if self._is_closed:
            transport.abort()
            return
        self._transport = transport
        self._is_accepted = False
        self._answer = b""
        self._clogging = Clogging()
        end_when_silent(transport, UNACKNOWLEDGED_MS)
        # The way may have broken behind the handshake: TCP would wait for a quarter of an hour.
        self._timer = self._loop.call_later(CONNECT_TIMEOUT_S, self._give_up)
        self._named = self._list_own_urls()
        more = {"urls": self._named, "dialled": self.url, "way_back": self._reads_messages}
        more["redial"], self._asks_to_redial = self._asks_to_redial, False
        transport.write(hello("messages", self._host, self._member_id, more))

    def _list_own_urls(self) -> tuple[str, ...]:
        own = self._host.peer_member(self._host.member_id)
        return own.peer_urls[:URLS_MAX] if own is not None else ()

    def connect_anew(self) -> None:
        """End a connection that stands, so that the peer judges our introduction again."""
        if self._transport is not None and self._is_accepted:
            self._transport.close()

    def replace_silent(self, *, asks_peer: bool) -> None:
        """Dial again. If it is unclear which direction is silent, ask the peer to do the same."""
        if self._transport is not None and self._is_accepted:
            self._say(f"a connection with peer {self._member_id:x} is silent: connecting again")
            self._asks_to_redial = asks_peer
            self._transport.abort()

    def follow_own_urls(self) -> None:
        """Connect anew if we have a URL that the peer was not told: only an introduction names it.

        A peer that cannot answer at the former one is sent no entries, so never the one of our move.
        """
        if self._transport is not None and not set(self._list_own_urls()) <= set(self._named):
            self._stop_timer()
            self._transport.abort()

    def _give_up(self) -> None:
        """The peer did not answer our introduction."""
        self._timer = None
        self._say(f"peer {self._member_id:x} does not answer")
        self._take_way_back()
        if self._transport is not None:
            self._transport.abort()

    def data_received(self, data: bytes) -> None:
        """The answer to our introduction, and messages if the peer cannot dial us."""
        if not self._is_accepted:
            self._answer += data
            line, newline, data = self._answer.partition(b"\n")
            if newline and len(line) <= HELLO_BYTES_MAX:
                self._take_answer(read_json(line))
        if data and self._is_accepted and self._reads_messages and self._adopt and self._transport:
            self._reader = self._reader or self._adopt(self._transport, self._member_id)
            self._reader.data_received(data)

    def _take_answer(self, answer: dict[str, Any]) -> None:
        self._stop_timer()
        level = read_level(answer)
        if answer.get("ok") and level < self._host.membership.level:
            answer = {"error": describe_level(level, self._host)}
        if answer.get("ok"):
            self.level = level
            self._metrics.version = str(answer.get("version", ""))
            self.takes_pages = answer.get("pages") == FORM
            self.takes_history_notes = bool(answer.get("history_notes"))
            self._is_accepted = True
            self._way_back = None
            self._is_broken = False
            self._delay_s = RECONNECT_FIRST_S
            self._said = ""
            _LOG.info("established connection with peer %x", self._member_id)
            if self._probing is None:
                observe = self._metrics.probes.observe
                probing = keep_probing(self.url, lambda: self._context, observe)
                self._probing = self._loop.create_task(probing)
            self._host.peer_level(self._member_id, level)
            return
        reason = str(answer.get("error", "what answers is no peer port of raftkvd"))
        self._say(f"peer {self._member_id:x} refused us: {reason}")
        if reason == "removed":
            self._host.removed_by(self._member_id)
        if self._transport is not None:
            self._transport.close()

    def connection_lost(self, exc: Exception | None) -> None:
        """Tell the replica, and try again."""
        was_accepted = self._is_accepted
        reader, self._reader = self._reader, None
        if reader is not None:
            reader.connection_lost(exc)
        if self._transport is not None and self._timer is not None:  # an answer was due
            # In TLS 1.3 a caller hears only after its handshake that its certificate is refused.
            reason = exc if isinstance(exc, ssl.SSLError) else "it gave no answer"
            self._say(f"peer {self._member_id:x} ended the connection: {reason}")
        self._stop_timer()
        if self._probing is not None:
            self._probing.cancel()
        self._transport = self._probing = None
        self._is_accepted = False
        self._gathered.clear()
        self._held.take()
        if was_accepted and not self._is_closed:
            # The peer answered there: its other addresses may be dead.
            self._attempt = self.urls.index(self.url) if self.url in self.urls else 0
            self._is_broken = True
            self._metrics.timeouts += isinstance(exc, TimeoutError)
            self._host.peer_lost(self._member_id)
        self._retry()

    def send(self, message: Message, frame: bytes = b"") -> bytes:
        """Gather one message for this turn; dropped when the peer cannot take it.

        Args:
            message: what to send.
            frame: the same, encoded for another peer; empty when there is none.

        Returns:
            the frame, if there is one now.
        """
        if not self._is_accepted and self._way_back is None:
            self._metrics.send_failures += 1
            return frame
        if type(message) is Append:
            self._note_append(message)
        elif type(message) is Heartbeat:
            self._metrics.begin_trip(message.round_id, time.monotonic())
        elif type(message) is LeaderTime:
            self._time_frame = frame = frame or encode_frame(message)
        elif type(message) is Commit and self._held.hold(message, self._loop.time()):
            if self._held_timer is None:
                self._held_timer = self._loop.call_later(HELD_S, self._send_held)
            return frame
        if self._side is not None and type(message) in URGENT:
            frame = frame or encode_frame(message)
            if self._side.write(frame):
                self._metrics.sent_bytes += len(frame)
                return frame
        held = self._held.take_before(message)
        if held is not None:
            self._gathered.append(encode_frame(held))
        frame = frame or encode_frame(message)
        self._gathered.append(frame)
        return frame

    def _note_append(self, message: Append) -> None:
        now, metrics = time.monotonic(), self._metrics
        self._host.metrics.appends_sent.note(now, message.size_bytes)
        if message.entries and not metrics.append_sent_at:
            metrics.append_sent_at = now
            metrics.append_last = message.entries[-1].index

    def be_prompt(self) -> None:
        """The peer asked for something: its clients wait for what is committed."""
        self._held.be_prompt(self._loop.time())

    def _send_held(self) -> None:
        self._held_timer = None
        left_s = self._held.due_in_s(self._loop.time())
        if left_s:
            self._held_timer = self._loop.call_later(left_s, self._send_held)
            return
        held = self._held.take()
        if held is not None:
            self._gathered.append(encode_frame(held))
            self.flush()

    def flush(self) -> None:
        """Write what gathered."""
        gathered = self._gathered
        if not gathered:
            return
        transport = self._transport if self._way_back is None else self._way_back.transport
        if (
            transport
            and not transport.is_closing()
            and transport.get_write_buffer_size() < UNSENT_BYTES_MAX
        ):
            data = gathered[0] if len(gathered) == 1 else b"".join(gathered)
            self._metrics.sent_bytes += len(data)
            self._clogging.written_bytes += len(data)
            transport.write(data)
        gathered.clear()

    @property
    def trouble(self) -> str:
        """Why this member cannot be reached; empty when it can."""
        if self._is_accepted:
            return ""
        return self._said or ("the connection broke" if self._is_broken else "")

    def use_context(self, context: ssl.SSLContext | None) -> None:
        """Connect with this from the next attempt on."""
        self._context = context

    def close(self) -> None:
        """No more."""
        self._is_closed = True
        self._stop_timer()
        if self._held_timer is not None:
            self._held_timer.cancel()
        for task in (self._task, self._probing):
            if task is not None:
                task.cancel()
        if self._side is not None:
            self._side.close()
        if self._transport is not None:
            self._transport.close()


def send_all(
    links: Mapping[MemberId, PeerLink], sends: Sequence[tuple[MemberId, Message]]
) -> None:
    """Send one step's messages.

    Each member's leave as soon as they are there: the first to have an entry syncs it while the
    others' are written. A message to several is encoded once.
    """
    current: PeerLink | None = None
    shared: Message | None = None
    frame = b""
    for to, message in sends:
        link = links.get(to)
        if link is None:
            continue
        if link is not current:
            if current is not None:
                current.flush()
            current = link
        if message is not shared:
            shared, frame = message, b""
        frame = link.send(message, frame)
    if current is not None:
        current.flush()


def is_refusal(error: BaseException) -> bool:
    """Whether every address that was tried refused, so that the process has certainly ended.

    For a name with several addresses ``dial`` puts all errors into the text of one.
    """
    if isinstance(error, ConnectionRefusedError):
        return True
    numbers = re.findall(r"\[Errno (\d+)\]", str(error))
    return bool(numbers) and all(int(number) == errno.ECONNREFUSED for number in numbers)


def describe_level(level: int, host: PeerHost) -> str:
    return (
        f"the version of this member is too old: it understands level {level}, the cluster is at "
        f"{host.membership.level}"
    )
