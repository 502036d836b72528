"""Proposing a client's write, and turning its result into the response."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from etcdwire.data_classes import changeable
from etcdwire.errors import AUTH_OLD_REVISION, ApiError
from raftkv.api.admission import NORMAL, Verdict, Write, judge
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import Call, Identity, mark_applied
from raftkv.api.headers import ResponseHeaders
from raftkv.api.interfaces import Admission, Consensus
from raftkv.api.waiters import OnReady, ResultWaiter, error_of
from raftkv.replica.codecs.commands import encode_as_user
from raftkv.replica.effects import Rejected
from raftkv.replica.state.replicated import CurrentAuth


class WriteWaiter:
    """Responds to a v3 write once it is applied."""

    __slots__ = ("_headers", "call")

    def __init__(self, headers: ResponseHeaders, call: Call) -> None:
        self._headers = headers
        self.call = call

    def applied(self, result: object) -> None:
        if isinstance(result, tuple):
            mark_applied(self.call)
            self.call.ok(self._headers.encode(result[0]) + result[1])
        elif isinstance(result, ApiError):
            self.call.fail(result)
        else:
            raise TypeError(f"result {result!r} of a v3 write")

    def rejected(self, rejection: Rejected) -> None:
        self.call.fail(error_of(rejection))


@changeable
class Proposer:
    """Proposes commands on behalf of their callers."""

    consensus: Consensus
    auth: CurrentAuth
    admission: Admission
    barrier: ReadBarrier
    headers: ResponseHeaders

    def check_write(self, write: Write) -> None:
        """Raise ``ApiError`` if this member's mode refuses such a write."""
        mode = self.admission.mode
        if mode is not NORMAL and judge(mode, write) is Verdict.REFUSE:
            raise self.admission.explain_mode()

    def propose(self, call: Call, command: bytes) -> None:
        """Replicate a v3 write and respond with its result."""
        self.propose_as(call.identity, [command], [WriteWaiter(self.headers, call)])

    def propose_as(
        self, user: Identity | None, commands: list[bytes], waiters: Sequence[ResultWaiter]
    ) -> None:
        """Replicate commands that are void if the user's permissions change first.

        The state machine compares auth revisions, which mean nothing across two histories. A member
        that may have missed a standby's copy therefore catches up first.
        """
        if user is not None:
            prefix = encode_as_user(user.name, user.revision, b"")
            commands = [prefix + command for command in commands]
            if not self.barrier.has_confirmed_history():
                for command, waiter in zip(commands, waiters, strict=True):
                    propose = partial(self._propose_if_current, user, command, waiter)
                    self.consensus.read(OnReady(propose, waiter.rejected))
                return
        self.consensus.propose_all(commands, waiters)

    def _propose_if_current(self, user: Identity, command: bytes, waiter: ResultWaiter) -> None:
        if user.is_outdated(self.auth()):
            waiter.applied(AUTH_OLD_REVISION)
        else:
            self.consensus.propose(command, waiter)
