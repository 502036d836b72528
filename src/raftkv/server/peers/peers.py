"""Connections to the other members."""

from __future__ import annotations

import asyncio
import logging
import ssl
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Any, Final, Protocol

from raftkv.api.measures.counters import Metrics, PeerMetrics
from raftkv.raft.messages import (
    Append,
    AppendReply,
    Forward,
    HeartbeatReply,
    HistoryNote,
    LeaderTime,
    LeaseAsk,
    Message,
    PreVote,
    ReadIndex,
    TransferRequest,
)
from raftkv.replica.inputs import (
    Gone,
    Input,
    PeerDistance,
    PeerLevel,
    PeerMessage,
    Receiving,
    Unreachable,
)
from raftkv.replica.members.levels import LEADER_TIMES
from raftkv.replica.views import ReplicaViews
from raftkv.server.disks.member_store import MemberStore
from raftkv.server.peers.cluster_clock import ClusterClock
from raftkv.server.peers.kept_log import KeptLog
from raftkv.server.peers.links import Adopt, Close, Incoming, PeerLink, WayBack, send_all
from raftkv.server.peers.snapshot_traffic import SnapshotTraffic
from raftkv.server.peers.url_file import PeerUrlsFile, add_urls
from raftkv.server.settings.config import Config
from raftkv.values import NO_MEMBER, ClusterId, Index, Member, MemberId, Membership, Term

STRANGERS_MAX: Final = 8
"""Members that this one has not heard of yet, and answers all the same."""
FAR_S: Final = 0.01
"""A round trip that takes longer is counted as a long way: a disk syncs in less."""
DISTANCE_SAMPLES: Final = 8
UNANSWERED_MAX_S: Final = 20
_QUESTIONS: Final = frozenset({Forward, ReadIndex, LeaseAsk, TransferRequest})
"""What a member sends because one of its clients waits."""
_REMOVED: Final = "this member was removed from the cluster"
_LOG: Final = logging.getLogger("raftkv.peers")


class PeersOwner(Protocol):
    """What the peers need of ``consensus.driver.Driver``."""

    config: Config
    loop: asyncio.AbstractEventLoop
    cluster_id: ClusterId
    member_id: MemberId
    metrics: Metrics
    stop_process: Callable[[str, int], None]

    def feed(self, happened: Input) -> None:
        """Take one input in the next turn."""

    def feed_messages(self, received: list[Input]) -> None:
        """Take the messages that one peer sent together."""

    def step_down(self, done: Callable[[], None]) -> None:
        """Let another member lead, if there is one."""


def describe_removal(
    membership: Membership, own_id: MemberId, caller_id: MemberId, *, is_durable: bool
) -> str:
    """Return what a removed caller is refused with; empty for any other.

    The word "removed" ends it. Where one voter is left, only that one says so, once its disk has the
    membership: until then it may need the caller's vote.
    """
    if caller_id not in membership.removed:
        return ""
    if len(membership.voters) > 1 or (own_id in membership.voters and is_durable):
        return "removed"
    return "the last voter has yet to confirm your removal"


class Peers:
    """Links to all other members, and what they report (``links.PeerHost``)."""

    def __init__(
        self,
        owner: PeersOwner,
        replica: ReplicaViews,
        store: MemberStore,
        clock: ClusterClock,
        known: Sequence[Member],
        context: ssl.SSLContext | None,
        url_file: PeerUrlsFile,
    ) -> None:
        """``known``: the members at a join; the beginning of the log may lack some."""
        self.cluster_id = owner.cluster_id
        self.member_id = owner.member_id
        self.metrics = owner.metrics
        self.peer_context = context
        self.feed = owner.feed
        self.url_file = url_file
        self.adopt: Adopt | None = None
        self._is_closed = False
        self._owner = owner
        self._replica = replica
        self._store = store
        self._clock = clock
        self.on_history_note: Callable[[MemberId, HistoryNote], None] = lambda *_: None
        self._known = {member.member_id: member for member in known}
        self._told: dict[MemberId, tuple[str, ...]] = {}
        """Where callers say that they can be reached."""
        self._unanswered_s: dict[MemberId, int] = {}
        self._far: set[MemberId] = set()
        self._changed_at = replica.applied_index
        """The membership has not changed since this index."""
        self._links: dict[MemberId, PeerLink] = {}
        self._incoming: defaultdict[MemberId, dict[Close, str]] = defaultdict(dict)
        """Open connections by which peers send their messages, with the URL that each has dialled."""
        self.snapshots = SnapshotTraffic(self, store, owner.config.snapshot_bytes_per_s)
        self.kept_log = KeptLog(owner.config.wal_dir, self.feed)

    @property
    def membership(self) -> Membership:
        """The applied membership."""
        return self._replica.membership

    @property
    def term(self) -> Term:
        """The current Raft term."""
        return self._replica.term

    @property
    def applied_index(self) -> Index:
        """The applied index."""
        return self._replica.applied_index

    # --- to peers ---------------------------------------------------------------------------

    def follow_membership(self) -> None:
        """Open and close links as the membership says, and to those who called.

        A member that was away may not know its leader, or only a former address of it. It learns of
        both from the log, but it has to answer the leader first.
        """
        if self._is_closed:
            return
        self._changed_at = self.applied_index
        members = {i: m for i, m in self._known.items() if not self.is_removed(i)}
        members.update(self.membership.members)
        self._told = {i: urls for i, urls in self._told.items() if not self.is_removed(i)}
        wanted = {i: add_urls(m, self.url_file.urls).peer_urls for i, m in members.items()}
        for member_id, told in self._told.items():
            known = wanted.get(member_id, ())
            wanted[member_id] = known + tuple(url for url in told if url not in known)
        wanted.pop(self.member_id, None)
        owner = self._owner
        farewell_s = 2 * owner.config.election_ms / 1000
        for member_id in [i for i in self._links if i not in wanted]:
            link = self._links.pop(member_id)
            # A removed member learns of its removal from the last messages first.
            owner.loop.call_later(farewell_s, link.close)
        for member_id in filter(self.is_removed, self._incoming):
            # One that lags never applies its removal: it is told when it connects again.
            for close in self._incoming[member_id]:
                owner.loop.call_later(farewell_s, close)
        for member_id, urls in wanted.items():
            link_now = self._links.get(member_id)
            if link_now is not None:
                link_now.use_urls(urls)
                link_now.follow_own_urls()
            elif urls:
                self._links[member_id] = PeerLink(
                    self, member_id, urls, self.peer_context, owner.loop, self.adopt
                )

    def use_context(self, context: ssl.SSLContext | None) -> None:
        """Dial other members with this from now on; open connections stay."""
        self.peer_context = context
        for link in self._links.values():
            link.use_context(context)

    def send(self, messages: Sequence[tuple[MemberId, Message]]) -> None:
        """Send one step's messages."""
        send_all(self._links, messages)

    def replace_silent_links(self) -> None:
        """Call this each second. TCP does not notice a hung tunnel or proxy, but heartbeats do."""
        limit_s = max(UNANSWERED_MAX_S, self._owner.config.election_ms // 1000)
        followers = self._replica.progress().keys() & self._links.keys()
        self._unanswered_s = {one: self._unanswered_s.get(one, 0) + 1 for one in followers}
        for member_id, seconds in self._unanswered_s.items():
            if seconds % limit_s == 0:
                self._links[member_id].replace_silent(asks_peer=True)

    def check_clogging(self) -> None:
        """Call this each tick."""
        for link in self._links.values():
            link.check_clogging()

    def step_down(self) -> None:
        """See ``SnapshotTraffic``."""
        self._owner.step_down(lambda: None)

    def note_leader(self) -> None:
        """The term or the leader has changed."""
        for peer in self.metrics.peers.values():
            peer.forget_unanswered()
        if self._replica.leader_id != NO_MEMBER:
            self.share_time()

    def share_time(self) -> None:
        self._clock.share(self.tell_time)

    def tell_time(self, now_ms: int) -> bool:
        """Tell every member, unless one of an earlier version goes by its own clock: then all do.

        Else a leader whose clock is wrong would make others wrong, and that member would end at once what
        is written through them. Returns whether they are told.
        """
        levels = {i: link.level for i, link in self._links.items() if link.level}
        if min(levels.values(), default=LEADER_TIMES) < LEADER_TIMES:
            return False
        time_now = LeaderTime(self.term, now_ms)
        self.send([(i, time_now) for i in levels])
        return True

    def tell_history(self, note: HistoryNote) -> None:
        """Tell the members that understand it."""
        links = self._links.items()
        self.send(
            [(i, note) for i, link in links if link.takes_history_notes and not link.trouble]
        )

    def leave(self) -> None:
        """This member has applied its removal: it ends, unless its vote may be needed once more.

        A voter that is left alone may crash before its disk has the commit, or never hear of it. Then it
        counts two voters, and without this one it would never lead again.
        """
        if len(self.membership.voters) > 1:
            self._owner.stop_process(_REMOVED, 0)
            return
        _LOG.warning("%s: it ends when the last voter confirms that", _REMOVED)
        self._ask_about_removal()

    def _ask_about_removal(self) -> None:
        """Only a new connection is refused. A voter of an earlier version does not wait for its sync."""
        self._owner.loop.call_later(self._owner.config.election_ms / 1000, self._reconnect_and_ask)

    def _reconnect_and_ask(self) -> None:
        for link in self._links.values():
            link.connect_anew()
        self._ask_about_removal()

    def close(self) -> None:
        """Close every link, and stop snapshots on their way."""
        self._is_closed = True
        self.snapshots.close()
        self.kept_log.close()
        for link in self._links.values():
            link.close()

    def trouble(self, member_id: MemberId) -> str:
        """Why a member cannot be reached; empty when it can."""
        link = self._links.get(member_id)
        return link.trouble if link is not None else ""

    def peer_url(self, member_id: MemberId) -> str:
        """Where a member answered last, or is looked for now; empty if it is none."""
        link = self._links.get(member_id)
        return link.url if link is not None else ""

    def is_reached_at(self, url: str) -> bool:
        """Whether a peer is connected to this member through a URL. Releases up to 0.5.0 do not say."""
        return any(url in dialled.values() for dialled in self._incoming.values())

    def list_below(self, level: int) -> tuple[str, ...]:
        """The names of the members that reported a lower level when they were reached last."""
        members = self.membership.members
        return tuple(
            members[member_id].name or f"{member_id:x}"
            for member_id, link in self._links.items()
            if member_id in members and 0 < link.level < level
        )

    def takes_pages(self, member_id: MemberId) -> bool:
        """Whether this member can open our store's files."""
        link = self._links.get(member_id)
        return link is not None and link.takes_pages

    # --- from peers (links.PeerHost) --------------------------------------------------------

    def peer_member(self, member_id: MemberId) -> Member | None:
        """A member, as far as it is known, with its URLs from ``--peer-urls-file`` too."""
        member = self.membership.members.get(member_id) or self._known.get(member_id)
        return None if member is None else add_urls(member, self.url_file.urls)

    def is_removed(self, member_id: MemberId) -> bool:
        """Whether this id may never come back."""
        return member_id in self.membership.removed

    def find_removal(self, member_id: MemberId) -> str:
        """What a removed member is refused with; empty for any other. See ``leave``."""
        is_durable = self._store.flushing.durable_index >= self._changed_at
        return describe_removal(self.membership, self.member_id, member_id, is_durable=is_durable)

    def is_known_name(self, names: frozenset[str]) -> bool:
        """Whether one of these is a member's name."""
        return any(m.name and m.name in names for m in self.membership.members.values())

    def receive_messages(self, sender: MemberId, messages: list[Message]) -> None:
        """Note what the messages say about the peer, and pass them on."""
        received: list[Input] = [] if messages else [Receiving(sender)]
        if not messages or type(messages[0]) is not PreVote:  # a campaigner does not hear us
            self._unanswered_s[sender] = 0
        for message in messages:
            if type(message) is HeartbeatReply:
                self._note_round_trip(sender, message.round_id)
            elif type(message) is AppendReply:
                self._note_append(sender, message.match)
            elif type(message) is Append:
                if not self._store.takes(message):
                    continue  # as if lost; a rejection would have the leader send it again at once
                self.metrics.appends_received.note(time.monotonic(), message.size_bytes)
            elif type(message) in _QUESTIONS and sender in self._links:
                self._links[sender].be_prompt()
            elif type(message) is LeaderTime:
                if message.leader_term >= self.term:
                    self._clock.time.hear(message.leader_term, message.now_ms)
                continue
            elif type(message) is HistoryNote:
                self.on_history_note(sender, message)
                continue
            received.append(PeerMessage(sender, message))
        self._owner.feed_messages(received)

    def _note_round_trip(self, sender: MemberId, round_id: int) -> None:
        peer = self.metrics.peer(sender)
        elapsed = peer.end_trip(round_id, time.monotonic())
        if elapsed is not None:
            peer.round_trip.observe(elapsed)
            peer.samples.append((time.time(), elapsed))
            self._note_distance(sender, peer)

    def _note_distance(self, member_id: MemberId, peer: PeerMetrics) -> None:
        """The quickest of the last round trips counts: a busy machine is not far away."""
        latest = list(islice(reversed(peer.samples), DISTANCE_SAMPLES))
        is_far = len(latest) == DISTANCE_SAMPLES and min(took_s for _, took_s in latest) > FAR_S
        if is_far != (member_id in self._far):
            (self._far.add if is_far else self._far.discard)(member_id)
            self.feed(PeerDistance(member_id, is_far))

    def _note_append(self, sender: MemberId, match: Index) -> None:
        peer = self.metrics.peer(sender)
        if peer.append_sent_at and match >= peer.append_last:
            peer.appends.append(time.monotonic() - peer.append_sent_at)
            peer.append_sent_at = 0.0

    def peer_lost(self, member_id: MemberId) -> None:
        """The connection to a peer broke. What was sent by it is not waited for."""
        self.metrics.peer(member_id).forget_unanswered()
        self.feed(Unreachable(member_id))

    def peer_level(self, member_id: MemberId, level: int) -> None:
        """A peer reported the level that it supports: it takes messages from now on."""
        self.feed(PeerLevel(member_id, level))
        self.share_time()

    def peer_refuses(self, member_id: MemberId) -> None:
        """A peer's address refuses connections: its process ended, unless it still talks
        to us (its advertised address may be wrong).
        """
        if not self._incoming[member_id]:
            self.feed(Gone(member_id))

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
        """A peer connected for its messages. Its answers were dropped while it had no connection."""
        self.metrics.peer(member_id).forget_unanswered()
        self._incoming[member_id][close] = dialled
        strangers = self._told.keys() - self.membership.members.keys()
        is_welcome = member_id in self.membership.members or len(strangers) < STRANGERS_MAX
        if urls and is_welcome and self._told.get(member_id) != urls:
            self._told[member_id] = urls
            self.follow_membership()
        link = self._links.get(member_id)
        if link is not None:
            if way_back is not None:
                link.offer(way_back)
            link.connect_now()
            if must_redial:
                link.replace_silent(asks_peer=False)

    def incoming_closed(self, member_id: MemberId, close: Close) -> None:
        """Such a connection ended."""
        del self._incoming[member_id][close]
        if member_id in self._links:
            self._links[member_id].end_offer(close)

    def removed_by(self, member_id: MemberId) -> None:
        """A peer answered that this member was removed."""
        self._owner.stop_process(f"peer {member_id:x} says that this member was removed", 0)

    def open_incoming(self, sender: MemberId, named: dict[str, Any]) -> Incoming:
        """A peer sends a snapshot."""
        return self.snapshots.open_incoming(sender, named)
