"""Commands of a thread on their way through the log: some at a time, in order."""

from __future__ import annotations

import asyncio
import queue
import threading
from collections.abc import Callable
from typing import Final, TypeVar

from etcdwire.data_classes import frozen
from raftkv.api.admission import Mode
from raftkv.api.interfaces import Admission, Backend, Consensus
from raftkv.api.waiters import OwnWaiter
from raftkv.replica.effects import Rejected
from raftkv.replica.state.local import LocalState
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import StandbyCommand, StandbyOp, encode_standby

WINDOW: Final = 4
"""Enough that the next ones are read while these are replicated."""
ALONE_BYTES: Final = 16 << 20
"""The next one waits for one that is larger: a leader takes only so much at once."""
ANSWER_TIMEOUT_S: Final = 30.0
NOT_LEADING: Final = "another member leads now"
STOPPED: Final = "this member follows no more"
DISK_FULL: Final = "the standby's disk is full: free space there, and it catches up by itself"
T = TypeVar("T")


@frozen
class Target:
    """The local cluster, into which a standby's threads replicate their ``Source``."""

    loop: asyncio.AbstractEventLoop
    consensus: Consensus
    replicated: ReplicatedState
    local: LocalState
    backend: Backend
    admission: Admission
    name: str
    new_id: Callable[[], int]


class NotAppliedError(Exception):
    """A command was refused or lost; says why."""


def ask_loop(target: Target, question: Callable[[], T]) -> T:
    """Run a function on the loop. Raises ``NotAppliedError`` if the member is stopping."""
    answer: queue.SimpleQueue[T] = queue.SimpleQueue()
    try:
        target.loop.call_soon_threadsafe(lambda: answer.put(question()))
        return answer.get(timeout=ANSWER_TIMEOUT_S)
    except (RuntimeError, queue.Empty):
        raise NotAppliedError("the member is stopping") from None


def list_client_urls(target: Target) -> list[str]:
    """Where clients reach this cluster. This tells standbys apart that have the same ID."""
    return [
        url
        for member in target.consensus.membership.members.values()
        for url in member.client_urls
    ]


def list_names(target: Target) -> list[str]:
    """The same with its token, which also tells those apart that have the same URLs."""
    return [*list_client_urls(target), str(target.replicated.standby.token)]


def is_successor(urls: list[str], successor: str) -> bool:
    """Whether the successor that a primary names is the cluster with these client URLs."""
    return not set(urls).isdisjoint(successor.split(","))


def confirm_leadership(target: Target) -> None:
    """Wait until whatever was proposed before, here or by a former leader, is applied or lost.

    An entry that does nothing shows it: it comes behind them, and commits only for a leader.

    Raises:
        NotAppliedError: this member does not lead, or not any more.
    """
    answer: queue.SimpleQueue[bool] = queue.SimpleQueue()
    nothing = encode_standby(StandbyCommand(StandbyOp.ROWS))  # void: each copy has a number

    def ask() -> None:
        term = target.consensus.term

        def applied(result: object) -> None:  # perhaps by way of another leader
            is_leader = (
                target.consensus.leader_id == target.consensus.member_id
                and target.consensus.term == term
            )
            answer.put(is_leader and not isinstance(result, str))

        if target.consensus.leader_id == target.consensus.member_id:
            target.consensus.propose(nothing, _Waiter(note=applied))
        else:
            answer.put(False)

    try:
        target.loop.call_soon_threadsafe(ask)
        is_leader = answer.get(timeout=ANSWER_TIMEOUT_S)
    except (RuntimeError, queue.Empty):
        is_leader = False
    if not is_leader:
        raise NotAppliedError(NOT_LEADING)


class Proposals:
    """Commands that no later one may overtake: once one fails, no other is taken.

    Only a leader proposes: what it had under way when it was replaced comes before anything that its
    successor does, or never.
    """

    def __init__(
        self, target: Target, failed: Callable[[], None] = lambda: None, term: int | None = None
    ) -> None:
        """Begin nothing yet.

        Args:
            target: where to propose.
            failed: is called on the loop: perhaps the thread waits for something else.
            term: the only one in which to propose; None for any that this member leads.
        """
        self._target = target
        self._term = term
        self._failed = failed
        self._room = threading.Semaphore(WINDOW)
        self._error = ""
        self._result: tuple[int, bytes] = (0, b"")

    def submit(self, command: bytes) -> None:
        """Propose once the window has room. Raises ``NotAppliedError`` if an earlier one failed."""
        self._wait()
        waiter = _Waiter(note=self._settle)
        try:
            self._target.loop.call_soon_threadsafe(self._propose, command, waiter)
        except RuntimeError:
            raise NotAppliedError("the member is stopping") from None
        if len(command) > ALONE_BYTES:
            self.finish()

    def _propose(self, command: bytes, waiter: _Waiter) -> None:
        target = self._target
        if self._error or Mode.STALLED in target.admission.mode:
            self._settle(self._error or DISK_FULL)
        elif target.consensus.leader_id == target.consensus.member_id and self._term in (
            None,
            target.consensus.term,
        ):
            target.consensus.propose(command, waiter)
        else:
            self._settle(NOT_LEADING)

    def finish(self) -> tuple[int, bytes]:
        """Wait for all, and return the last result. Raises ``NotAppliedError`` if one failed."""
        for _ in range(WINDOW):
            self._wait()
        for _ in range(WINDOW):
            self._room.release()
        return self._result

    def _wait(self) -> None:
        if not self._room.acquire(timeout=ANSWER_TIMEOUT_S):
            raise self._explain("the cluster does not take what it should follow")
        if self._error:
            raise self._explain(self._error)

    def _explain(self, reason: str) -> NotAppliedError:
        """A command that waits for space in the log is given up as if its leader were gone."""
        return NotAppliedError(
            DISK_FULL if Mode.DISK_FULL in self._target.admission.mode else reason
        )

    def _settle(self, result: object) -> None:
        if isinstance(result, tuple):
            self._result = result
        elif not self._error:
            self._error = str(result)
            self._failed()
        self._room.release()


def propose(target: Target, command: StandbyCommand, term: int | None) -> bytes:
    """Replicate one command, and return the encoded state after it. See ``Proposals``."""
    proposals = Proposals(target, term=term)
    proposals.submit(encode_standby(command))
    return proposals.finish()[1]


class _Waiter(OwnWaiter):
    """Passes on the result of a command, or the reason why it may never be applied."""

    def rejected(self, rejection: Rejected) -> None:
        self.applied(rejection.reason.value)
