"""Leases that are kept alive, locks with fencing tokens, and elections, for asyncio.

The recipes are those of ``kvclient.locks``, and understand those of other clients.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import math
import os
import sys
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable
from functools import partial
from types import TracebackType
from typing import Any, Final, TypeVar
from weakref import WeakKeyDictionary

from etcdwire import messages as m
from kvclient.async_base_client import AsyncBaseClient
from kvclient.connections.failover import ROUND_PAUSE_S
from kvclient.connections.time_limits import finish, within
from kvclient.coordination.candidacy import Candidacy, Step
from kvclient.coordination.clocks import lease_time_s
from kvclient.coordination.kept_lease import ABANDON_S
from kvclient.coordination.recipes import (
    Leader,
    LockLostError,  # noqa: F401 - programs import it from here
    Predecessor,
    Succession,
    find_leader,
    name_leader,
    warn_release_ignored,
    warn_still_held,
    write_guarded,
)
from kvclient.coordination.renewal import Renewal
from kvclient.coordination.task_turns import TaskTurn
from kvclient.errors import KvClientError, RequestError, Unavailable
from kvclient.methods.calls import ask_awaited, drive_awaited, take_steps_awaited
from kvclient.methods.leases import begin_kept, choose_lease_id, end_kept, renew_kept
from kvclient.methods.limited import AsyncLimitedCalls
from kvclient.text import Text, as_bytes
from kvclient.watches import CompactedError

F = TypeVar("F", bound=Callable[..., Coroutine[Any, Any, Any]])

WATCH_S: Final = 30.0
"""So long a wait goes without a look at the queue. Its watch misses a deletion after a restore to an
earlier revision, and etcd's gRPC proxy may lose it. Long, as thousands of tasks may wait."""


def _coroutine_function(function: F) -> F:
    """Make ``unittest.mock`` and asyncio treat a function that returns a coroutine as ``async def``."""
    if sys.version_info >= (3, 12):
        return inspect.markcoroutinefunction(function)
    vars(function)["_is_coroutine"] = vars(asyncio.coroutines)["_is_coroutine"]
    return function


def _find_caller() -> asyncio.Task[Any] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:  # the coroutine is made before there is an event loop
        return None


class AsyncKeptLease:
    """A lease with a task that keeps it alive; ``start`` makes it.

    ``lost`` is set before the server can give the lease up: the time is counted from when the last
    renewal was sent, on this process's own clock.
    """

    def __init__(self, client: AsyncBaseClient, lease_id: int, ttl_s: int, until_s: float) -> None:
        self.lease_id = lease_id
        self.ttl_s = ttl_s
        self.lost = asyncio.Event()
        self._client = client
        left_s = until_s - asyncio.get_running_loop().time()
        self._renewal = Renewal(lease_time_s() + left_s - ttl_s, ttl_s)
        self._process_id = os.getpid()
        self._is_revoked = False
        self._task = asyncio.get_running_loop().create_task(self._run())

    @classmethod
    async def start(cls, client: AsyncBaseClient, ttl_s: int) -> AsyncKeptLease:
        """Grant a lease and keep it."""
        lease_id = choose_lease_id()
        steps = begin_kept(ttl_s, lease_id, asyncio.get_running_loop().time)
        try:
            lease, sent_s = await take_steps_awaited(client, steps)
        except asyncio.CancelledError:  # a member may have granted it
            with contextlib.suppress(KvClientError, asyncio.TimeoutError):
                await finish(lambda: take_steps_awaited(client, end_kept(lease_id)), ABANDON_S)
            raise
        return cls(client, lease_id, lease.ttl_s, sent_s + lease.ttl_s)

    @property
    def is_lost(self) -> bool:
        """Whether it has, or may have, ended."""
        return (
            self._is_revoked
            or self.lost.is_set()
            or not self._renewal.left_s(lease_time_s())
            or self._process_id != os.getpid()  # a parent keeps it
        )

    def kept_on(self) -> AsyncKeptLease:
        """This one, or another for the same lease if its task belongs to a former event loop."""
        loop = asyncio.get_running_loop()
        if self._task.get_loop() is loop:
            return self
        until_s = loop.time() + self._renewal.left_s(lease_time_s())
        return AsyncKeptLease(self._client, self.lease_id, self.ttl_s, until_s)

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(self._renewal.pause_s(lease_time_s()))
            sent_s = lease_time_s()
            if not self._renewal.left_s(sent_s):
                self.lost.set()
                return
            count = len(self._client.endpoints)
            attempt_s = self._renewal.attempt_s(sent_s, count)
            calls = AsyncLimitedCalls(self._client, loop.time() + attempt_s)
            steps = renew_kept(self.lease_id, count, self._client.next_endpoint)
            try:
                answer = await take_steps_awaited(calls, steps)
            except Exception:  # noqa: BLE001, S112 - the caller's functions raise what they like
                continue  # no member serves, or no password is to be had
            if answer is None:
                self.lost.set()
                return
            self._renewal.renewed(sent_s, answer.TTL)

    def let_go(self) -> None:
        """Stop renewing it; from any thread, also when its loop is closed."""
        if self._process_id == os.getpid():
            with contextlib.suppress(RuntimeError):
                self._task.get_loop().call_soon_threadsafe(self._task.cancel)

    async def close(self, *, revoke: bool = True) -> None:
        """Stop renewing it. With ``revoke`` it ends now, otherwise when it expires.

        A cancellation meanwhile waits for that, but not for long.
        """
        if self._process_id == os.getpid():
            await finish(partial(self._end, revoke=revoke), None)

    async def abandon(self) -> None:
        """End it for a caller that has failed or was cancelled.

        Waits only briefly, and raises no error of the cluster's, which would hide the caller's: if no
        member answers, its time runs out.
        """
        if self._process_id == os.getpid():
            with contextlib.suppress(KvClientError, asyncio.TimeoutError):
                await finish(partial(self._end, revoke=True), ABANDON_S)

    async def _end(self, *, revoke: bool) -> None:
        if self._task.get_loop() is asyncio.get_running_loop():
            self._task.cancel()
            await asyncio.wait((self._task,))
        if revoke and not self.lost.is_set():
            self._is_revoked = True
            await take_steps_awaited(self._client, end_kept(self.lease_id))


class _Candidate(Candidacy[AsyncKeptLease]):
    """Carries out a candidacy on the caller's event loop."""

    def __init__(self, client: AsyncBaseClient, name: Text, ttl_s: int) -> None:
        super().__init__(name, ttl_s)
        self._client = client
        self._given_up: asyncio.Event | None = None
        """Of the present wait, if there is one: ``resign`` ends it."""
        self._turn = TaskTurn()

    async def wait_lost(self) -> None:
        """Return when its lease has, or may have, expired.

        Cancel it when you release or resign: that is no loss.
        """
        if self._lease is not None:
            await self._lease.lost.wait()

    def __del__(self) -> None:
        """A lock stays held without its object: ``await AsyncLock(client, "job").acquire()``."""
        if hasattr(self, "fencing_token") and not self.is_lost:  # the constructor may have failed
            warn_still_held(self.key)

    async def _win(self, value: bytes | None, asker: asyncio.Task[Any] | None = None) -> None:
        """Wait for the first place; whatever ends the wait early also ends the candidacy.

        Tasks that share this object come here one after the other.
        """
        await self._turn.take(asker)
        if self.is_lost:
            self.fencing_token = 0
        given_up = self._given_up = asyncio.Event()
        try:
            revision = await self._queue_up(value, given_up)
        except BaseException:
            if not self.fencing_token:  # an error does not cost what is held
                await self._leave(has_failed=True)
            raise
        finally:
            self._given_up = None
        self.fencing_token = revision  # another one if somebody deleted the key

    async def _queue_up(self, value: bytes | None, given_up: asyncio.Event) -> int:
        """The revision of this candidate's key, once it is the first."""
        lease, left_count = self._lease, self._left_count
        if lease is None or lease.is_lost:
            if lease is not None:
                # A late answer would keep it, and this candidate waits for its key.
                await lease.abandon()
            lease = self._lease = await AsyncKeptLease.start(self._client, self._ttl_s)
        lease = self._lease = lease.kept_on()
        self.key = self._key_of(lease)
        revision = await take_steps_awaited(self._client, self._enter(lease, value))
        turn = asyncio.ensure_future(self._become_first(lease, revision, left_count))
        ends = [asyncio.ensure_future(event.wait()) for event in (lease.lost, given_up)]
        try:
            await asyncio.wait({turn, *ends}, return_when=asyncio.FIRST_COMPLETED)
            self._check(left_count, lease)
            await turn
        finally:
            for task in (turn, *ends):
                task.cancel()
            await asyncio.gather(turn, *ends, return_exceptions=True)
        self._check(left_count)
        return revision

    async def _become_first(self, lease: AsyncKeptLease, revision: int, left_count: int) -> None:
        closed_count = self._client.closed_count

        def left_s() -> float:
            return math.inf if self._client.closed_count == closed_count else 0

        steps = self._wait(lease, revision, left_count, asyncio.get_running_loop().time, left_s)
        if not await drive_awaited(steps, self._take_step, KvClientError):
            raise Unavailable("closed")

    async def _take_step(self, step: Step) -> object:
        if step is None:
            await asyncio.sleep(ROUND_PAUSE_S)
        elif isinstance(step, Predecessor):
            with contextlib.suppress(asyncio.TimeoutError):
                await within(WATCH_S, self._wait_for_deletion(step.key, step.next_revision))
        else:
            return await ask_awaited(self._client, step)
        return None

    async def _wait_for_deletion(self, key: bytes, start_revision: int) -> None:
        async with contextlib.aclosing(
            self._client.watch(key, start_revision=start_revision)
        ) as answers:
            try:
                async for answer in answers:
                    if any(event.type == m.EventType.DELETE for event in answer.events):
                        return
            except RequestError:
                return  # compacted, or no right: look again

    async def _leave(self, *, has_failed: bool = False) -> None:
        """``has_failed``: of the task that waits for the first place, which has the turn."""
        is_held = bool(self.fencing_token) and self._given_up is None
        ends_turn = has_failed or (is_held and self._keeps_turn)
        lease, self._lease = self._lease, None
        self.fencing_token = 0
        self._left_count += 1
        if self._given_up is not None:
            self._given_up.set()
        if ends_turn:
            self._blocks.release()
            self._turn.hand_to(None)  # who had it waits like the others
        try:
            if lease is not None:
                await (lease.abandon() if has_failed else lease.close())
        finally:
            if ends_turn:
                self._turn.end()  # only now may another task use this object

    async def guarded_txn(
        self, operations: Iterable[m.RequestOp], guards: Iterable[m.Compare] = ()
    ) -> m.TxnResponse:
        """Write, but only while this lock is held: checked by the server in the same step.

        If one of the ``guards`` fails, nothing is written and the result is false.

        Raises:
            LockLostError: it is not held any more; nothing was written.
        """
        question = write_guarded(self.key, self.fencing_token, operations, guards)
        return await ask_awaited(self._client, question)


class AsyncLock(_Candidate):
    """``async with AsyncLock(client, b"name") as lock: await lock.guarded_txn([...])``."""

    _keeps_turn = True

    def __init__(self, client: AsyncBaseClient, name: Text, ttl_s: int = 10) -> None:
        """``ttl_s``: the lock expires when its holder has not renewed it for so long."""
        super().__init__(client, name, ttl_s)
        self._attempts: WeakKeyDictionary[asyncio.Task[Any], Coroutine[Any, Any, bool]]
        self._attempts = WeakKeyDictionary()
        """Each task's last ``acquire``, until it succeeds. One that is cancelled before it starts runs
        no code, so only its coroutine shows that it has ended."""

    @_coroutine_function
    def acquire(self) -> Coroutine[Any, Any, bool]:
        """Wait for the lock and return True; cancel it, or wrap it in ``wait_for``, to give up.

        The task that calls this holds the lock then, and may acquire it again. (Up to Python 3.11
        ``wait_for`` waits in a task of its own.)

        Raises:
            LockLostError: the lease ended, the key was deleted, or another task called ``release``.
            KvClientError: the cluster does not answer; once it is in the queue, for up to ``ttl_s``.
        """
        asker = _find_caller()
        attempt = self._acquire(asker)
        if asker is not None:
            self._attempts[asker] = attempt
        return attempt

    async def _acquire(self, asker: asyncio.Task[Any] | None) -> bool:
        await self._win(None, asker)
        if asker is not None:
            self._turn.hand_to(asker)
            self._attempts.pop(asker, None)
        return True

    @_coroutine_function
    def release(self) -> Coroutine[Any, Any, None]:
        """Release the lock, or end another task's wait for it with ``LockLostError``.

        The first call after this task's failed ``acquire`` does nothing, so it is safe in ``finally``.
        """
        return self._release(_find_caller())

    async def _release(self, caller: asyncio.Task[Any] | None) -> None:
        if caller is not None and caller in self._attempts:
            has_failed = inspect.getcoroutinestate(self._attempts[caller]) == inspect.CORO_CLOSED
            if has_failed and not self._turn.is_held_by(caller):
                del self._attempts[caller]
                if self.fencing_token:
                    warn_release_ignored(self.key)
                return
        await self._leave()

    async def __aenter__(self) -> AsyncLock:  # noqa: PYI034 - Self needs Python 3.11
        await self.acquire()
        self._blocks.enter(is_holder=self._turn.is_own)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._blocks.leave(is_holder=self._turn.is_own):
            await self.release()


class AsyncElection(_Candidate):
    """Campaign for leadership below a name, or watch who leads."""

    def __init__(self, client: AsyncBaseClient, name: Text, ttl_s: int = 10) -> None:
        """``ttl_s``: leadership expires when the leader has not renewed it for so long."""
        super().__init__(client, name, ttl_s)

    async def campaign(self, value: Text) -> bool:
        """Wait until elected, and return True.

        Raises:
            LockLostError: the lease ended while waiting, or another task resigned.
        """
        try:
            await self._win(as_bytes(value))
        finally:
            self._turn.end_own()
        return True

    async def proclaim(self, value: Text) -> None:
        """Publish another value as leader.

        Raises:
            LockLostError: this candidate does not lead any more.
        """
        await self.guarded_txn(self._proclamation(value))

    async def resign(self) -> None:
        """Give up leadership, or the candidacy."""
        await self._leave()

    async def leader(self) -> Leader | None:
        """The current leader; None if there is none."""
        return (await ask_awaited(self._client, find_leader(self._prefix)))[0]

    async def observe(self) -> AsyncGenerator[Leader, None]:
        """Yield every leader and every new value, without end; survives lost connections."""
        succession = Succession(self._prefix)
        while True:
            for news in await ask_awaited(self._client, succession.look()):
                yield name_leader(news)
            watch = self._client.watch(*succession.watched)
            with contextlib.suppress(CompactedError):  # it was cut off for long: look again
                async with contextlib.aclosing(watch) as answers:
                    async for answer in answers:
                        for news in succession.follow(answer):
                            yield name_leader(news)
