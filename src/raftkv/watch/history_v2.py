"""v2 waiters and the last thousand events, so that a client may ask for one it missed."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import groupby, islice
from typing import Final

from etcdwire.texts.json_v2 import NodeView, quote
from raftkv.store.v2.errors import EVENT_INDEX_CLEARED, V2Error
from raftkv.store.v2.tree import FIRST_INDEX, EventV2
from raftkv.watch import limits

EVENTS_MAX: Final = 1000
"""etcd's window; older events are answered with error 401."""
EVENTS_PER_ROW: Final = 50
ROWS_MAX: Final = EVENTS_MAX // EVENTS_PER_ROW + 1
"""The window may begin in the middle of a row."""
PARTS_MAX: Final = 8
"""Of a row whose events have large values: one row of a hundred megabytes is slow to write, and
earlier versions take none above 64 MiB from another member.
"""
PART_EVENTS: Final = -(-EVENTS_PER_ROW // PARTS_MAX)


@dataclass(slots=True, eq=False)
class EventWaiter:
    """One ``wait=true`` request."""

    call: object
    path: str
    recursive: bool
    stream: bool
    """Goes on after the first event."""
    since_index: int
    """Events before it are not for this client; 0 for the next one."""


class HistoryV2:
    """Events and waiters of one member."""

    def __init__(self, first_index: int = 0) -> None:
        """``first_index``: of the tree now; what led to it is not known here."""
        self._events: deque[EventV2] = deque(maxlen=EVENTS_MAX)
        self._lost_index = _last_event(first_index)
        """Of the newest event that is not held any more; 0 while all are."""
        self._waiters: dict[str, dict[EventWaiter, None]] = {}
        self.deliveries: list[tuple[EventWaiter, EventV2 | None]] = []
        """What is owed since the owner last took it; None where a wait has to be broken off."""
        self._unsaved_count = 0

    @property
    def waiters_count(self) -> int:
        """Requests waiting now."""
        return sum(len(found) for found in self._waiters.values())

    @property
    def known_ms(self) -> int:
        """When the last event with a TTL happened, or up to a second before; 0 if there is none."""
        for event in reversed(self._events):
            for node in (event.node, event.previous):
                if node is not None and node.expires_ms:
                    return node.expires_ms - node.ttl_s * 1000
        return 0

    def find(
        self, path: str, since_index: int, current_index: int, *, recursive: bool
    ) -> EventV2 | None:
        """The first matching event at or after an index, None when it is yet to come.

        Raises:
            V2Error: the window no longer holds that index.
        """
        if since_index <= self._lost_index:
            first = self._lost_index + 1
            cause = f"the requested history has been cleared [{first}/{since_index}]"
            raise V2Error(EVENT_INDEX_CLEARED, cause, current_index)
        if since_index > current_index or not self._events:
            return None
        start = max(since_index - self._events[0].store_index, 0)
        for event in islice(self._events, start, None):
            if _matches(event, path, recursive=recursive):
                return event
        return None

    def add(self, waiter: EventWaiter) -> None:
        """Wait for the next event from the waiter's index on."""
        self._waiters.setdefault(waiter.path, {})[waiter] = None

    def remove(self, waiter: EventWaiter) -> None:
        """Stop waiting; unknown waiters are ignored."""
        found = self._waiters.get(waiter.path)
        if found is not None:
            found.pop(waiter, None)
            if not found:
                del self._waiters[waiter.path]

    def load(self, events: Iterable[EventV2], current_index: int) -> None:
        """Start with saved events: those without a gap up to the tree's index.

        A version that saved none may have gone on in between; what is older is of no use then.
        """
        first = current_index + 1
        for event in sorted(events, key=lambda event: event.store_index, reverse=True):
            if event.store_index == first - 1 and len(self._events) < EVENTS_MAX:
                self._events.appendleft(event)
                first -= 1
        self._lost_index = _last_event(first - 1)

    def take_unsaved(self) -> list[EventV2]:
        """Hand over the events since the last call, and those that share a row with the first."""
        events = self._events
        start = len(events) - min(self._unsaved_count, len(events))
        if start == len(events):
            return []
        self._unsaved_count = 0
        first = _row_of(events[start])
        while start and _row_of(events[start - 1]) == first:
            start -= 1
        return list(islice(events, start, None))

    def go_on(self, other: HistoryV2, former_index: int) -> None:
        """The tree was replaced by a newer one: take its events, tell waiters what they missed.

        A wait for events that left the window meanwhile is broken off: its client asks again, and hears
        that they are cleared. Else it would miss them without knowing.
        """
        self._events.clear()
        self._unsaved_count = 0
        self._lost_index = other._lost_index
        for waiter in [waiter for found in self._waiters.values() for waiter in found]:
            if max(waiter.since_index, former_index + 1) <= self._lost_index:
                self.deliveries.append((waiter, None))
                self.remove(waiter)
        for event in other._events:
            self._events.append(event)
            if event.store_index > former_index:
                self._tell(event)

    def notify(self, event: EventV2) -> None:
        """Take one event of the tree."""
        if len(self._events) == EVENTS_MAX:
            self._lost_index = self._events[0].store_index
        self._events.append(event)
        self._unsaved_count += 1
        if self._waiters:
            self._tell(event)

    def _tell(self, event: EventV2) -> None:
        if event.refresh:
            return
        key = event.node.key
        candidates = [key]
        while candidates[-1] != "/":
            candidates.append(candidates[-1].rpartition("/")[0] or "/")
        candidates.extend(event.deleted_paths)
        for path in candidates:
            for waiter in list(self._waiters.get(path, ())):
                is_deleted = len(path) > len(key)  # known without a search through all those
                if event.store_index < waiter.since_index or not (
                    is_deleted or _is_above(path, key, recursive=waiter.recursive)
                ):
                    continue
                self.deliveries.append((waiter, event))
                if not waiter.stream:
                    self.remove(waiter)


def _last_event(index: int) -> int:
    """The last event up to an index of the tree: a new one has an index before any event."""
    return index if index > FIRST_INDEX else 0


def _row_of(event: EventV2) -> int:
    return event.store_index // EVENTS_PER_ROW


def encode_rows(events: Iterable[EventV2]) -> list[tuple[int, bytes]]:
    """Encode what ``take_unsaved`` gave as rows of a ring: (place, row).

    A row has the events of fifty indices: one row an event would cost a busy member as much as its
    keys. The last one is rewritten until it is full. Behind the places of the ring are those of the
    second parts, then of the third ones, and so on.
    """
    rows: list[tuple[int, bytes]] = []
    for number, found in groupby(events, _row_of):
        texts = list(map(_event_text, found))
        is_whole = sum(map(len, texts)) <= limits.WHOLE_ROW_BYTES
        size = EVENTS_PER_ROW if is_whole else PART_EVENTS
        rows += [
            (number % ROWS_MAX + start // size * ROWS_MAX, _join(texts[start : start + size]))
            for start in range(0, len(texts), size)
        ]
    return rows


def list_unused(places: Iterable[int]) -> set[int]:
    """The places of parts that former events of the same rows may have had, and these have not."""
    used = set(places)
    rings = {place % ROWS_MAX for place in used}
    return {ring + part * ROWS_MAX for ring in rings for part in range(1, PARTS_MAX)} - used


def _join(texts: Iterable[str]) -> bytes:
    return f"[{','.join(texts)}]".encode(errors="surrogatepass")


def _event_text(event: EventV2) -> str:
    action, node, previous, index, refresh, deleted_paths = event
    if refresh or deleted_paths:
        return json.dumps(event)
    before = "null" if previous is None else _node_text(previous)
    return f'["{action}",{_node_text(node)},{before},{index},false,[]]'


def _node_text(node: NodeView) -> str:
    key, value, _, expires_ms, _, modified, created, _ = node
    if value is None or expires_ms:
        return json.dumps(node)
    return f"[{quote(key)},{quote(value)},false,0,0,{modified},{created},null]"


def decode_row(row: bytes) -> list[EventV2]:
    """Decode some events; they are JSON, because they are read once at most."""
    return [
        EventV2(
            action,
            NodeView(*node),
            NodeView(*previous) if previous is not None else None,
            store_index,
            refresh,
            tuple(deleted_paths),
        )
        for action, node, previous, store_index, refresh, deleted_paths in json.loads(row)
    ]


def _matches(event: EventV2, path: str, *, recursive: bool) -> bool:
    key = event.node.key
    if event.refresh:
        return False
    return _is_above(path, key, recursive=recursive) or path in event.deleted_paths


def _is_above(path: str, key: str, *, recursive: bool) -> bool:
    """Whether a path is a key, or a directory whose waiters see it."""
    if key == path:
        return True
    prefix = path if path == "/" else path + "/"
    if not recursive or not key.startswith(prefix):
        return False
    return not any(name.startswith("_") for name in key[len(prefix) :].split("/"))
