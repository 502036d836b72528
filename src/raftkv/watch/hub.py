"""Registry of v3 watchers, and their pending changes.

Watchers that want the same of the same range are an *audience*, whatever streams they belong to: an
event is encoded and noted once for all of them. Changes that are applied together come in one
answer, whatever their revisions, as clients know it from watches that catch up.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from etcdwire.hot import encode_field
from raftkv.store.mvcc import Change
from raftkv.watch import limits
from raftkv.watch.watched_ranges import WatchedRanges


class Interest(NamedTuple):
    """What watchers that get the same events have in common."""

    key: bytes
    range_end: bytes
    wants_previous: bool
    no_put: bool
    no_delete: bool
    fragment: bool
    progress_notify: bool


@dataclass(slots=True, eq=False)
class Watcher:
    """One watch of one stream."""

    stream: object
    """Opaque here: where the events go."""
    watch_id: int
    key: bytes
    range_end: bytes
    next_revision: int
    """The first revision not delivered yet; kept by the audience while there is one."""
    wants_previous: bool = False
    no_put: bool = False
    no_delete: bool = False
    fragment: bool = False
    progress_notify: bool = False
    start_revision: int = 0
    """The revision that its client asked for; 0 for the next one."""
    user: str = ""
    audience: Audience | None = None

    @property
    def interest(self) -> Interest:
        """Which events it wants."""
        return Interest(
            self.key,
            self.range_end,
            self.wants_previous,
            self.no_put,
            self.no_delete,
            self.fragment,
            self.progress_notify,
        )


Receivers = list[tuple[object, list[int]]]
"""Streams, each with the ids of its watches."""


@dataclass(slots=True, eq=False)
class Delivery:
    """Events for some watches: encoded ``Event`` fields (number 11)."""

    interest: Interest
    receivers: Receivers
    revision: int
    """The last one."""
    first_revision: int
    events: list[bytes] = field(default_factory=list)
    size_bytes: int = 0
    is_taken: bool = False
    answers: Any = None
    """What the first stream has made of the events, for the others."""


@dataclass(slots=True, eq=False)
class Audience:
    """Watchers with one interest."""

    interest: Interest
    streams: dict[object, dict[int, Watcher]] = field(default_factory=dict)
    """Watchers by stream and id."""
    receivers: Receivers | None = None
    """The same for deliveries; None when somebody came or went."""
    next_revision: int = 0
    """The first revision that was not delivered."""
    owed: Delivery | None = None
    """The last one: changes join it until it is taken."""


class WatchHub:
    """All watchers of one member that are up to date."""

    def __init__(self, row_of: Callable[[int], bytes]) -> None:
        self._row_of = row_of
        self._audiences: dict[tuple[bytes, bytes], dict[Interest, Audience]] = {}
        """By range; keys have an empty end."""
        self._ranges = WatchedRanges()
        """Those that have an end."""
        self._coming: dict[Watcher, None] = {}
        """Watchers that got no events yet; some begin at a later revision."""
        self._coming_from = 0
        """None of them begins before this revision: a member that lags may have thousands."""
        self._deliveries: list[Delivery] = []
        self.watchers_count = 0

    def add(self, watcher: Watcher) -> None:
        """Watch from now on."""
        self._coming[watcher] = None
        self._coming_from = min(self._coming_from, watcher.next_revision)
        self.watchers_count += 1

    def remove(self, watcher: Watcher) -> None:
        """Stop watching; unknown watchers are ignored."""
        audience = watcher.audience
        if audience is not None:
            watcher.next_revision = max(watcher.next_revision, audience.next_revision)
            watcher.audience = None
            watchers = audience.streams[watcher.stream]
            del watchers[watcher.watch_id]
            audience.receivers = None
            if not watchers:
                del audience.streams[watcher.stream]
                if not audience.streams:
                    self._dissolve(audience)
        elif watcher in self._coming:
            del self._coming[watcher]
        else:
            return
        self.watchers_count -= 1

    def _dissolve(self, audience: Audience) -> None:
        place = (audience.interest.key, audience.interest.range_end)
        audiences = self._audiences[place]
        del audiences[audience.interest]
        if not audiences:
            del self._audiences[place]
            if audience.interest.range_end:
                self._ranges.remove(place)

    def take_all(self, revision: int) -> list[Watcher]:
        """Give up all watchers: the state jumped, each has to catch up.

        They have seen all that there was up to this revision, the quiet ones too: what they have
        not seen begins behind it, however far the history before it is compacted.
        """
        watchers = [*self._coming]
        for audiences in self._audiences.values():
            for audience in audiences.values():
                for ours in audience.streams.values():
                    watchers += ours.values()
        for watcher in watchers:
            watcher.next_revision = max(watcher.next_revision, revision + 1)
            watcher.audience = None
        self._coming.clear()
        self._audiences.clear()
        self._ranges = WatchedRanges()
        self.watchers_count = 0
        return watchers

    def notify(self, changes: Iterable[Change], revision: int) -> None:
        """Take the changes of one revision, in order."""
        if not self.watchers_count:
            return
        if self._coming and revision >= self._coming_from:
            self._place(revision)
        for change in changes:
            encoded: dict[bool, bytes] = {}
            for audience in self._listeners(change.key):
                interest = audience.interest
                if not wants(interest, change.row_id):
                    continue
                event = encoded.get(interest.wants_previous)
                if event is None:
                    event = self.encode_event(change, with_previous=interest.wants_previous)
                    encoded[interest.wants_previous] = event
                delivery = audience.owed
                if (
                    delivery is None
                    or delivery.is_taken
                    or (
                        delivery.size_bytes > limits.ANSWER_BYTES and delivery.revision != revision
                    )
                ):
                    if audience.receivers is None:
                        audience.receivers = [
                            (stream, list(ids)) for stream, ids in audience.streams.items()
                        ]
                    delivery = Delivery(interest, audience.receivers, revision, revision)
                    self._deliveries.append(delivery)
                    audience.owed = delivery
                delivery.revision = revision
                delivery.events.append(event)
                delivery.size_bytes += len(event)
                audience.next_revision = revision + 1

    def _place(self, revision: int) -> None:
        """Find the audience of each watcher that begins at this revision or before."""
        begun = [watcher for watcher in self._coming if watcher.next_revision <= revision]
        for watcher in begun:
            del self._coming[watcher]
            interest = watcher.interest
            place = (watcher.key, watcher.range_end)
            if watcher.range_end:
                self._ranges.add(place)
            audience = self._audiences.setdefault(place, {}).setdefault(
                interest, Audience(interest)
            )
            audience.streams.setdefault(watcher.stream, {})[watcher.watch_id] = watcher
            audience.receivers = None
            audience.owed = None  # that was before
            watcher.audience = audience
        self._coming_from = min((watcher.next_revision for watcher in self._coming), default=0)

    def _listeners(self, key: bytes) -> Iterator[Audience]:
        found = self._audiences.get((key, b""))
        if found is not None:
            yield from found.values()
        for length, stems in self._ranges.by_length.items():
            for place in stems.get(key[:length], ()):
                start, end = place
                if start <= key and (key < end or end == b"\0"):  # ``in_range``, without its call
                    yield from self._audiences[place].values()

    @property
    def has_deliveries(self) -> bool:
        """Whether somebody is owed something."""
        return bool(self._deliveries)

    def take_deliveries(self) -> list[Delivery]:
        """Return what is owed since the last call, in order."""
        deliveries, self._deliveries = self._deliveries, []
        for delivery in deliveries:
            delivery.is_taken = True
        return deliveries

    def encode_event(self, change: Change, *, with_previous: bool) -> bytes:
        """One ``Event`` as field 11 of a WatchResponse."""
        body = encode_field(b"\x12", change.row)
        if change.row_id & 1:
            body = b"\x08\x01" + body
        if with_previous and change.previous_id:
            body += encode_field(b"\x1a", self._row_of(change.previous_id))
        return encode_field(b"\x5a", body)


def wants(interest: Interest | Watcher, row_id: int) -> bool:
    """Whether the filters let this change through."""
    return not (interest.no_delete if row_id & 1 else interest.no_put)
