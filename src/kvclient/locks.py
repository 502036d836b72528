"""Locks with fencing tokens, and elections: etcd's recipes, made of transactions, leases and watches.

They work with etcd too, and with locks that ``etcdctl lock`` or its Go library take: a candidate's
key is ``name/lease id``, and the one that was created first holds the lock.

A lock alone protects nothing: its holder may be stopped for a minute and wake up after somebody
else has got it. What it protects is written with ``guarded_txn``, or elsewhere together with
``fencing_token``, which only grows from holder to holder.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable, Generator, Iterable, Iterator
from functools import partial
from types import TracebackType
from typing import Final

from etcdwire import messages as m
from kvclient.base_client import BaseClient
from kvclient.connections.failover import ROUND_PAUSE_S
from kvclient.coordination.candidacy import Candidacy, Step
from kvclient.coordination.exits import at_end, sure
from kvclient.coordination.forks import ProcessRLock
from kvclient.coordination.kept_lease import KeptLease
from kvclient.coordination.recipes import (
    Leader,
    LockLostError,
    Predecessor,
    Succession,
    ask_who_is_before,
    find_leader,
    name_leader,
    warn_release_ignored,
    warn_still_held,
    write_guarded,
)
from kvclient.coordination.thread_turns import FailedAttempts, ThreadTurn
from kvclient.errors import KvClientError, Unavailable
from kvclient.methods.calls import ask, drive, take_steps
from kvclient.methods.limited import LimitedCalls
from kvclient.text import Text, as_bytes
from kvclient.watches import CompactedError, Watch

__all__ = [
    "Election",
    "Leader",
    "Lock",
    "LockLostError",
    "ask_who_is_before",
    "wait_for_deletion",
]

LOOK_S: Final = 1.0
"""The cluster has at least so long for each answer, however little of the caller's time is left."""
WATCH_S: Final = 5.0
"""So long a wait goes without a look at whether it is still worth waiting."""


class _Candidate(Candidacy[KeptLease]):
    """Carries out a candidacy on the caller's thread."""

    def __init__(self, client: BaseClient, name: Text, ttl_s: int) -> None:
        self._client = client.clone()
        super().__init__(name, ttl_s)
        self._turn = ThreadTurn()
        self._step = ProcessRLock()
        """Taken to change several of these together: other threads may release it, or resign."""

    def __del__(self) -> None:
        """A lock stays held without its object: ``if Lock(client, "job").acquire(): work()``."""
        if hasattr(self, "fencing_token"):  # the constructor may have failed
            self._client.close()
            if not self.is_lost:
                warn_still_held(self.key)

    def disown(self) -> None:
        """In a forked process: the parent keeps its place, and this process may take another."""
        self._turn.reset()

    def _win(self, value: bytes | None, timeout_s: float | None) -> bool:
        """Wait for the first place; whatever ends the wait early also ends the candidacy.

        Threads that share this object come here one after the other.
        """
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        left_count = self._left_count
        was_held = is_kept = False
        try:
            if not self._turn.is_own:
                if not self._turn.take(timeout_s):
                    return False
                left_count = self._left_count
            with self._step.own:
                self._check(left_count)
                if self.is_lost:
                    self.fencing_token = 0
                was_held = self.fencing_token > 0
            revision = self._queue_up(value, deadline, left_count)
            with self._step.own:
                self._check(left_count)
                self.fencing_token = revision
                is_kept = revision > 0
        except BaseException:
            is_kept = was_held and self._left_count == left_count  # an error does not cost it
            raise
        finally:
            if not is_kept:
                self._abandon(left_count)
        return is_kept

    def _queue_up(self, value: bytes | None, deadline: float | None, left_count: int) -> int:
        """The revision of this candidate's key once it is the first; 0 when it is not in time.

        Raises:
            LockLostError: its lease ended meanwhile, or the place was given up.
        """
        lease = self._take_lease(_answer_due_s(deadline), left_count)
        calls = LimitedCalls(self._client, _answer_due_s(deadline))
        revision = take_steps(calls, self._enter(lease, value))
        steps = self._wait(lease, revision, left_count, time.monotonic, partial(_left_s, deadline))
        is_first = drive(steps, partial(self._take_step, deadline), KvClientError)
        return revision if is_first else 0

    def _take_step(self, deadline: float | None, step: Step) -> object:
        if step is None:
            time.sleep(ROUND_PAUSE_S)
        elif isinstance(step, Predecessor):
            limit_s = max(min(WATCH_S, _left_s(deadline)), 0.001)
            wait_for_deletion(self._client, step.key, step.next_revision, limit_s)
        else:
            return ask(LimitedCalls(self._client, _answer_due_s(deadline)), step)
        return None

    def _take_lease(self, until_s: float | None, left_count: int) -> KeptLease:
        """That of this place; another one if it has ended, or there was none."""
        lease = self._lease
        if lease is not None and not lease.is_lost:
            return lease
        if lease is not None:
            lease.let_go()  # a late answer would keep it, and this candidate waits for its key

        def take(made: KeptLease) -> None:
            with self._step.own:
                self._check(left_count)
                self._lease, self.key = made, self._key_of(made)

        return KeptLease(self._client, self._ttl_s, until_s=until_s, take=take)

    def _leave(self, may_leave: Callable[[], bool] = lambda: True) -> bool:
        """Give the place up, if ``may_leave`` says so in the same step; return its answer."""
        lease, token = None, 0
        try:
            with self._step.own:
                if not may_leave():
                    return False
                # One statement without a call: no signal comes between.
                lease, token, self._lease, self.fencing_token = (
                    self._lease, self.fencing_token, None, 0,
                )  # fmt: skip
                self._left_count += 1
                if self._keeps_turn and token:
                    self._blocks.release()
                    self._turn.withdraw()
            if lease is not None:
                lease.close()
        except BaseException:
            if lease is not None:
                lease.let_go()  # an interrupt may have come before it was closed
            raise
        finally:
            if self._keeps_turn and token:
                self._turn.end()  # only now may another thread use this object
        return True

    def _abandon(self, left_count: int) -> None:
        """Leave the queue, whatever ended the wait, without an error of its own."""
        if not self._turn.is_own:
            return  # it was never taken, or another thread has ended it
        try:
            lease = self._lease
            if lease is not None and self._left_count == left_count:
                lease.abandon()
            self._client.close()
        finally:
            with self._step.own:
                if self._turn.is_own:
                    if self._left_count == left_count:
                        self._let_go()
                    self._blocks.release()
                    self._turn.end()

    def _let_go(self) -> None:
        """Give the place up without waiting for that."""
        lease, self._lease, self.fencing_token = self._lease, None, 0
        if lease is not None:
            lease.let_go()

    def guarded_txn(
        self, operations: Iterable[m.RequestOp], guards: Iterable[m.Compare] = ()
    ) -> m.TxnResponse:
        """Write, but only while this lock is held: checked by the server in the same step.

        If one of the ``guards`` fails, nothing is written and the result is false.

        Raises:
            LockLostError: it is not held any more; nothing was written.
        """
        question = write_guarded(self.key, self.fencing_token, operations, guards)
        return ask(self._client, question)

    def close(self) -> None:
        """Release it, or leave the queue."""
        try:
            self._leave()
        finally:
            self._client.close()


def _answer_due_s(deadline: float | None) -> float | None:
    """Until when a call that begins now may take."""
    return None if deadline is None else max(deadline, time.monotonic() + LOOK_S)


def _left_s(deadline: float | None) -> float:
    return math.inf if deadline is None else deadline - time.monotonic()


def wait_for_deletion(
    client: BaseClient, key: bytes, start_revision: int, timeout_s: float
) -> None:
    """Return when a key is deleted, at the latest after the time limit, or when asking fails."""
    deadline = time.monotonic() + timeout_s
    # Closed here: an interrupt while a forgotten iterator is closed would be ignored.
    answers = client.watch(key, start_revision=start_revision, timeout_s=timeout_s)
    try:
        with contextlib.closing(answers):
            for answer in answers:
                is_gone = any(event.type == m.EventType.DELETE for event in answer.events)
                if is_gone or answer.canceled or time.monotonic() >= deadline:
                    return
    except Unavailable:  # whoever looks again at once would do nothing else
        time.sleep(max(min(ROUND_PAUSE_S, deadline - time.monotonic()), 0))


class Lock(_Candidate):
    """``with Lock(client, b"name") as lock: lock.guarded_txn([...])``."""

    _keeps_turn = True

    def __init__(self, client: BaseClient, name: Text, ttl_s: int = 10) -> None:
        """``ttl_s``: the lock expires when its holder has not renewed it for so long."""
        super().__init__(client, name, ttl_s)
        self._failed = FailedAttempts()

    def acquire(self, timeout_s: float | None = None) -> bool:
        """Wait for the lock; False if somebody else still holds it when the time is over.

        With 0 it only looks whether the lock is free.

        Threads that share this object exclude each other like any other holders. The thread that
        holds the lock may acquire it again; one ``release`` is enough.

        Raises:
            LockLostError: the lease ended, the key was deleted, or another thread called ``release``.
            Unavailable: no member answered in time; once it is in the queue, for up to ``ttl_s``.
        """
        self._failed.pop()
        is_held = False
        try:
            is_held = self._win(None, timeout_s)
        finally:
            if not is_held:
                self._failed.add()
        return is_held

    def release(self) -> None:
        """Release the lock, or end another thread's wait for it with ``LockLostError``.

        The first call after this thread's failed ``acquire`` does nothing, so it is safe in ``finally``.
        """
        if not self._failed.pop() or self._turn.is_own:
            self._leave()
        elif self.fencing_token:
            warn_release_ignored(self.key)

    def __enter__(self) -> Lock:  # noqa: PYI034 - Self needs Python 3.11
        was_held = self._turn.is_own
        try:
            self.acquire()
            with self._step.own:
                is_holder, outer_count = self._turn.is_own, self._blocks.open_count
                if is_holder:
                    at_end(self, partial(self._end_block, self._turn.taken, outer_count))
                self._blocks.enter(is_holder=is_holder)
        except BaseException:
            if not was_held:  # an interrupt may have come when it had just been taken
                self._leave(lambda: self._turn.is_own)
            raise
        return self

    def _end_block(self, taken: object, outer_count: int) -> None:
        """End a block whose ``__exit__`` was interrupted; ``taken``: whose turn it was."""
        with self._step.own:
            if self._turn.taken is taken and self._blocks.cut(outer_count):
                self._let_go()
                self._turn.end()

    @sure
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._leave(lambda: self._blocks.leave(is_holder=self._turn.is_own)):
            self._client.close()


class Election(_Candidate):
    """Campaign for leadership below a name, or watch who leads."""

    def __init__(self, client: BaseClient, name: Text, ttl_s: int = 10) -> None:
        """``ttl_s``: leadership expires when the leader has not renewed it for so long."""
        super().__init__(client, name, ttl_s)

    def campaign(self, value: Text, timeout_s: float | None = None) -> bool:
        """Wait until elected; False when the time is over.

        Raises:
            LockLostError: the lease ended while waiting, or another thread resigned.
        """
        try:
            return self._win(as_bytes(value), timeout_s)
        finally:
            self._turn.end_own()

    def proclaim(self, value: Text) -> None:
        """Publish another value as leader.

        Raises:
            LockLostError: this candidate does not lead any more.
        """
        self.guarded_txn(self._proclamation(value))

    def resign(self) -> None:
        """Give up leadership, or the candidacy."""
        self._leave()

    def leader(self) -> Leader | None:
        """The current leader; None if there is none."""
        return ask(self._client, find_leader(self._prefix))[0]

    def observe(self) -> Iterator[Leader]:
        """Yield every leader and every new value, without end; survives lost connections."""
        with contextlib.closing(follow_leaders(self._client, self._prefix)) as answers:
            yield from map(name_leader, answers)


def follow_leaders(client: BaseClient, prefix: bytes) -> Generator[m.RangeResponse, None, None]:
    """What ``Election.observe`` yields, as answers with the leader's whole row."""
    succession = Succession(prefix)
    while True:
        yield from ask(client, succession.look())
        answers = Watch(client, *succession.watched).answers()
        # Look again if it was cut off for long.
        with contextlib.suppress(CompactedError), contextlib.closing(answers):
            for answer in answers:
                yield from succession.follow(answer)
