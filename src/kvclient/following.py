"""Iterators over changes: what ``watch_key`` and ``watch_prefix`` return."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import AsyncGenerator, Iterator
from inspect import GEN_RUNNING, getgeneratorstate
from operator import length_hint
from types import TracebackType
from typing import TYPE_CHECKING, Final

from etcdwire import messages as m
from kvclient.base_client import BaseClient
from kvclient.coordination import forks
from kvclient.coordination.shared_tasks import look_at
from kvclient.entries import Change, changes_of
from kvclient.methods.limited import AsyncLimitedCalls, LimitedCalls
from kvclient.watches import Watch

if TYPE_CHECKING:
    from kvclient.async_base_client import AsyncBaseClient

_RANGE: Final = b"/etcdserverpb.KV/Range"
_TWICE_BYTES_MAX: Final = 200_000
"""Such a key fits twice into the 512 KiB that a server takes beyond any ``--max-request-bytes``."""


def where_now(key: bytes) -> m.RangeRequest:
    """Asks for the revision that the cluster has reached, as who may watch a key may do."""
    # A range: etcd's proxy with a leasing prefix caches single keys, and their headers.
    end = key + b"\0" if len(key) <= _TWICE_BYTES_MAX else b""
    return m.RangeRequest(key, end, count_only=True)


def revision_after(answer: m.RangeResponse) -> int:
    """The first one that is yet to come."""
    return answer.header.revision + 1 if answer.header is not None else 0


def _limit_s(timeout_s: float | None) -> float:
    """How long to follow; without an end for None.

    Raises:
        ValueError: it is "not a number", which is never over.
    """
    if timeout_s is None:
        return math.inf
    if math.isnan(timeout_s):
        raise ValueError("`timeout_s` takes a number of seconds, not nan")
    return timeout_s


class Place:
    """How far somebody has read: what is left of the last answer, and what comes after it.

    The cluster also says now and then (every ten minutes) that nothing has changed. Else a watch of
    a key that rarely does would lose its place to a compaction.
    """

    def __init__(self, next_revision: int) -> None:
        self._left: tuple[int, Iterator[Change]] = next_revision, iter(())
        """Set at once: an interrupt between two steps would lose an answer, or repeat it."""

    @property
    def next_revision(self) -> int:
        """Of the next answer."""
        return self._left[0]

    @property
    def changes(self) -> Iterator[Change]:
        """What can be had without a new answer.

        Take one with ``for change in place.changes: return change``. Python looks for signals after
        each call, ``next`` and the end of a ``with`` block, too: an exception there would lose it.
        """
        return self._left[1]

    @property
    def has_changes(self) -> bool:
        """Whether there are some."""
        return length_hint(self._left[1]) > 0

    def take(self, answer: m.WatchResponse) -> None:
        """Whole revisions have come, or the news that there was nothing up to one."""
        changes = list(changes_of(answer))
        if changes:
            self._left = changes[-1].revision + 1, iter(changes)
        elif answer.header is not None:
            self._left = max(self.next_revision, answer.header.revision + 1), iter(())


class Changes:
    """Changes from the moment on at which this was made, each once and in order.

    It resumes after a lost connection, and after an interrupt (Ctrl-C) when it is asked again. It ends
    after ``close``, from any thread, or with its time. Threads that iterate over it together get each
    change once.
    """

    def __init__(
        self,
        client: BaseClient,
        key: bytes,
        range_end: bytes,
        start_revision: int,
        timeout_s: float | None,
    ) -> None:
        self._is_closed = False
        self._until_s = time.monotonic() + _limit_s(timeout_s)
        if not start_revision:
            now = LimitedCalls(client, self._until_s).call(_RANGE, where_now(key), m.RangeResponse)
            start_revision = revision_after(now)
        self._client = client
        self._range = key, range_end
        self._place = Place(start_revision)
        self._turn = forks.ProcessLock()
        forks.own(self)
        self._begin()

    def _begin(self) -> None:
        self._watch = Watch(
            self._client, *self._range, self._place.next_revision, progress_notify=True
        )
        self._watch.until_s = self._until_s
        self._answers = self._watch.answers()
        if self._is_closed:  # by another thread, which may have seen the former one
            self._watch.close()

    def __iter__(self) -> Changes:
        return self

    def __next__(self) -> Change:
        """Wait for the next change.

        Whoever asks again after an error asks the cluster again: other threads hear of it, too.

        Raises:
            CompactedError: it is gone: read the keys, and watch from their revision on.
        """
        while True:
            for change in self._place.changes:
                return change
            with self._turn.own:
                try:
                    while not self._place.has_changes:
                        self._place.take(next(self._answers))
                except StopIteration:
                    raise
                except BaseException:  # it ends a generator, and an interrupt may lose its answer
                    self._begin()
                    raise

    def disown(self) -> None:
        """In a forked process: a thread that waits for a change does not exist here."""
        if getgeneratorstate(self._answers) == GEN_RUNNING:
            self._begin()

    def close(self) -> None:
        """End it."""
        self._is_closed = True
        self._watch.close()

    def __enter__(self) -> Changes:  # noqa: PYI034 - Self needs Python 3.11
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()
        with self._turn.own:  # another thread may be about to end it
            self._answers.close()


class _Reader:
    """Reads answers for ``AsyncChanges``, of which it knows nothing: that one may be dropped."""

    def __init__(
        self,
        client: AsyncBaseClient,
        key: bytes,
        range_end: bytes,
        start_revision: int,
        limit_s: float,
    ) -> None:
        self._client = client
        self._range = key, range_end
        self._limit_s = limit_s
        self._answers: AsyncGenerator[m.WatchResponse, None] | None = None
        self.place = Place(start_revision)

    def again(self) -> _Reader:
        """Another one that goes on at the same place."""
        return _Reader(self._client, *self._range, self.place.next_revision, self._limit_s)

    async def begin(self) -> None:
        """Find out where now is, unless it is known where to begin."""
        if not self.place.next_revision:
            until_s = asyncio.get_running_loop().time() + self._limit_s
            calls = AsyncLimitedCalls(self._client, until_s)
            now = await calls.call(_RANGE, where_now(self._range[0]), m.RangeResponse)
            self.place = Place(revision_after(now))

    async def read(self) -> None:
        """Wait for one more answer."""
        await self.begin()
        if self._answers is None:
            self._answers = self._client.watch(
                *self._range, self.place.next_revision, progress_notify=True
            )
        try:
            self.place.take(await anext(self._answers))
        except Exception:  # also one of the caller's function for the password
            self._answers = None  # whoever asks again asks the cluster again
            raise

    async def close(self) -> None:
        if self._answers is not None:
            await self._answers.aclose()


class AsyncChanges:
    """The same for asyncio; begins with ``async with`` or the first change asked for.

    Who gives up waiting for a change (``asyncio.wait_for``) may ask again, and misses none: the task
    that waits for the cluster goes on.
    """

    def __init__(
        self,
        client: AsyncBaseClient,
        key: bytes,
        range_end: bytes,
        start_revision: int,
        timeout_s: float | None,
    ) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._reading: asyncio.Task[None] | None = None
        self._limit_s = _limit_s(timeout_s)
        self._until_s: float | None = None
        self._reader = _Reader(client, key, range_end, start_revision, self._limit_s)
        self._is_closed = False

    def _enter_loop(self) -> None:
        """Begin to read anew in another event loop: the former one may have ended."""
        loop = asyncio.get_running_loop()
        if self._loop is not loop:
            self._loop, self._reading, self._reader = loop, None, self._reader.again()

    def _left_s(self) -> float | None:
        """Of its time, which begins with the first question; None without a limit."""
        now_s = asyncio.get_running_loop().time()
        if self._until_s is None:
            self._until_s = now_s + self._limit_s
        return None if self._until_s == math.inf else max(self._until_s - now_s, 0)

    def __aiter__(self) -> AsyncChanges:
        return self

    async def __anext__(self) -> Change:
        """Wait for the next change; see ``Changes``."""
        while not self._is_closed:
            for change in self._reader.place.changes:
                return change
            self._enter_loop()
            if self._reading is None:
                self._reading = asyncio.get_running_loop().create_task(self._reader.read())
                self._reading.add_done_callback(look_at)
            reading = self._reading
            done, _ = await asyncio.wait((reading,), timeout=self._left_s())
            if not done:
                await self.close()
            elif reading.cancelled():
                break
            else:
                if self._reading is reading:  # else another task goes on already
                    self._reading = None
                reading.result()
        raise StopAsyncIteration

    async def close(self) -> None:
        """End it, from any task."""
        self._is_closed = True
        self._enter_loop()
        if self._reading is not None:
            self._reading.cancel()
            await asyncio.wait((self._reading,))
        await self._reader.close()

    def __del__(self) -> None:
        """Nobody waits for more."""
        if self._reading is not None and not self._reading.done():
            with contextlib.suppress(RuntimeError):  # its loop is closed
                self._reading.get_loop().call_soon_threadsafe(self._reading.cancel)

    async def __aenter__(self) -> AsyncChanges:  # noqa: PYI034 - Self needs Python 3.11
        self._left_s()
        await self._reader.begin()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()
