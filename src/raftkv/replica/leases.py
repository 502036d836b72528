"""Lease requests that only the leader's clock can answer.

::

    client ─► any member ─► leader: a read round ─► answer        LeaseAsk, LeaseReply between members

The leader answers after a read round that began when the question was there: a quorum has said
since that no other member leads. So a keep-alive is answered by the one member that could end the lease,
and every later leader restarts all leases, after this request was sent.

A keep-alive of a lease whose remaining time was noted as less (a checkpoint), or is about to be, first
needs that note undone, by an entry: otherwise the next leader would give it less than was promised here.

Those entries and expiries name leases by their IDs, which a client may grant again. So just before one is
appended, the leases are left out whose ID may belong to another lease by the time it is applied.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from typing import NamedTuple

from raftkv.lease.clock import LeaseClock
from raftkv.lease.lessor import Lease, Lessor
from raftkv.replica.codecs.commands import (
    CommandKind,
    decode_as_user,
    decode_checkpoint,
    decode_grant,
    decode_lease_expire,
    decode_revoke,
    encode_checkpoint,
    encode_lease_expire,
)


class LeaseAsks(enum.IntEnum):
    """What is asked about a lease; part of the peer protocol."""

    KEEP_ALIVE = 1
    TIME_TO_LIVE = 2


class LeaseQuestion(NamedTuple):
    """One question and who waits for the answer."""

    kind: LeaseAsks
    lease_id: int
    waiter: object


class LeaseAnswer(NamedTuple):
    """Seconds left and seconds granted; ``granted_s`` 0: there is no such lease (any more)."""

    left_s: int
    granted_s: int


GONE = LeaseAnswer(0, 0)
Rows = tuple[tuple[int, int], ...]
"""(kind, lease id) of each question."""


class LeaseRound:
    """Questions of one member that wait for a read round; one of the waiters in ``reads.Reads``."""

    __slots__ = ("origin", "rows", "sequence", "term", "tick", "waiters")

    def __init__(
        self,
        origin: int,
        sequence: int,
        term: int,
        tick: int,
        rows: Rows,
        waiters: Sequence[object],
    ) -> None:
        self.origin = origin
        """0 for this member itself."""
        self.sequence = sequence
        self.term = term
        self.tick = tick
        """When it was asked: a round that is repeated does not get younger."""
        self.rows = rows
        self.waiters = waiters


class _Grants:
    """Which IDs the commands that are not applied yet may grant."""

    def __init__(self, lessor: Lessor) -> None:
        self._leases = lessor.leases
        self._ended: set[int] = set()
        self._granted: set[int] = set()

    def note(self, command: bytes) -> None:
        """The next one in the log."""
        if command[0] == CommandKind.AS_USER:
            command = decode_as_user(command)[2]
        if command[0] == CommandKind.LEASE_REVOKE:
            self._ended.add(decode_revoke(command))
        elif command[0] == CommandKind.LEASE_EXPIRE:
            self._ended.update(decode_lease_expire(command)[1])
        elif command[0] == CommandKind.LEASE_GRANT:
            lease_id, _ = decode_grant(command)
            if lease_id in self._ended or lease_id not in self._leases:  # else it is refused
                self._granted.add(lease_id)

    def has_successor(self, lease: Lease) -> bool:
        """Whether another lease may have its ID behind these commands."""
        lease_id = lease.lease_id
        return lease_id in self._granted or self._leases.get(lease_id, lease) is not lease


def _leave_out(command: bytes, lease_ids: set[int]) -> bytes:
    """An expiry or a checkpoint without these leases."""
    if command[0] == CommandKind.LEASE_EXPIRE:
        term, expired = decode_lease_expire(command)
        return encode_lease_expire(term, [one for one in expired if one not in lease_ids])
    term, left = decode_checkpoint(command)
    return encode_checkpoint(term, [one for one in left if one[0] not in lease_ids])


class Leases:
    """The clock while this member leads, and questions on their way to another leader."""

    __slots__ = (
        "_clock",
        "_extra_ms",
        "_lessor",
        "_sequence",
        "_term",
        "_undoing",
        "asked",
        "decided",
        "rounds_count",
    )

    def __init__(self, lessor: Callable[[], Lessor], election_ms: int, incarnation: int) -> None:
        self._lessor = lessor
        self._clock = LeaseClock(election_ms)
        self._extra_ms = election_ms
        self._term = 0
        """The term that this member leads in, as the clock knows it; 0 when it does not lead."""
        self.asked: dict[int, tuple[int, Rows, Sequence[object]]] = {}
        """Questions without an answer, by number: their tick, rows and waiters. Each new leader is asked."""
        self._sequence = (incarnation & 0xFFFFFFFF) << 32
        """Numbers of an earlier life are not used again: its answers may still be under way."""
        self._undoing: dict[int, int] = {}
        """Leases whose checkpoint is being undone, and when to propose that again: it may get lost."""
        self.decided: dict[bytes, list[list[Lease]]] = {}
        """This leader's commands that ``review`` has yet to see, and the leases that they mean. After a
        long turn the same one may be decided again before that.
        """
        self.rounds_count = 0
        """Rounds among the pending reads."""

    # --- leading ----------------------------------------------------------------------------

    def lead(self, term: int) -> None:
        """This member leads in this term, and has applied everything of before; 0: it does not.

        On a standby no time passes: the clock starts with the promotion, with all of each lease.
        """
        if self._lessor().is_frozen:
            term = 0
        if term != self._term:
            self._term = term
            self._undoing.clear()
            self.decided.clear()
            if term:
                self._clock.start(self._lessor(), self._extra_ms)

    def tick(self, clock_ms: int) -> list[bytes]:
        """Time passed; commands to propose."""
        clock = self._clock
        clock.advance(clock_ms)
        lessor = self._lessor()
        if not self._term:
            lessor.changed.clear()  # who begins to lead takes all leases
            return []
        clock.follow(lessor)
        commands: list[bytes] = []
        expired = [] if lessor.is_held else clock.take_expired(lessor)
        if expired:
            commands.append(self._decide(encode_lease_expire(self._term, expired), expired))
        left = clock.take_checkpoints(lessor)
        if left:
            commands.append(self._decide_checkpoint(left))
        return commands

    def _decide(self, command: bytes, lease_ids: Iterable[int]) -> bytes:
        meant = list(map(self._lessor().leases.__getitem__, lease_ids))
        self.decided.setdefault(command, []).append(meant)
        return command

    def _take_meant(self, command: bytes) -> Sequence[Lease]:
        """The leases of the oldest decision for a command; none if it is a client's."""
        decisions = self.decided.get(command)
        if decisions is None:
            return ()
        if len(decisions) == 1:
            del self.decided[command]
        return decisions.pop(0)

    def _decide_checkpoint(self, left: list[tuple[int, int]]) -> bytes:
        return self._decide(encode_checkpoint(self._term, left), dict(left))

    def review(self, commands: Sequence[bytes], unapplied: Iterable[bytes]) -> list[bytes]:
        """Return commands as they are to be appended behind those of the log that are not applied.

        A lease that is left out and lives on after all is proposed again, as after a loss.
        """
        grants = _Grants(self._lessor())
        for command in unapplied:
            grants.note(command)
        reviewed: list[bytes] = []
        for command in commands:
            meant = self._take_meant(command)
            others = {lease.lease_id for lease in meant if grants.has_successor(lease)}
            reviewed.append(_leave_out(command, others) if others else command)
            grants.note(command)
        return reviewed

    def _find_noting(self, unapplied: Iterable[bytes]) -> set[int]:
        """The leases of which a checkpoint that is under way notes less than their whole time."""
        leases = self._lessor().leases
        return {
            lease_id
            for command in chain(unapplied, self.decided)
            if command[0] == CommandKind.LEASE_CHECKPOINT
            for lease_id, left_s in decode_checkpoint(command)[1]
            if lease_id in leases and left_s < leases[lease_id].granted_s
        }

    def answer(
        self, rows: Rows, unapplied: Iterable[bytes] = ()
    ) -> tuple[list[LeaseAnswer] | None, list[bytes]]:
        """Answers of a leader whose leadership is confirmed; ``unapplied`` as for ``review``.

        None when something has to be applied first: propose the commands and ask once more.
        """
        lessor, clock = self._lessor(), self._clock
        clock.follow(lessor)
        if clock.has_noted:
            clock.noting, clock.has_noted = self._find_noting(unapplied), False
        answers: list[LeaseAnswer] = []
        undo: list[tuple[int, int]] = []
        must_wait = False
        for kind, lease_id in rows:
            lease = lessor.leases.get(lease_id)
            if lease is None:
                answers.append(GONE)
            elif lessor.is_frozen:
                left_s = 0 if kind == LeaseAsks.KEEP_ALIVE else lease.remaining_s
                answers.append(LeaseAnswer(left_s, lease.granted_s))
            elif kind == LeaseAsks.KEEP_ALIVE:
                if not clock.renew(lease_id, lease.granted_s):
                    answers.append(GONE)
                    continue
                answers.append(LeaseAnswer(lease.granted_s, lease.granted_s))
                if clock.is_noted(lease):
                    must_wait = True
                    if self._undoing.get(lease_id, 0) <= clock.now_ms:
                        undo.append((lease_id, lease.granted_s))
                        self._undoing[lease_id] = clock.now_ms + self._extra_ms
                else:
                    self._undoing.pop(lease_id, None)
            else:
                left_ms = clock.remaining_ms(lease_id)
                left_s = left_ms // 1000 if left_ms is not None else 0
                # a new leader gives more than is left, but no client was promised that
                answers.append(LeaseAnswer(min(left_s, lease.granted_s), lease.granted_s))
        commands = [self._decide_checkpoint(undo)] if undo else []
        return None if must_wait else answers, commands

    # --- asking another leader --------------------------------------------------------------

    def remember(self, tick: int, rows: Rows, waiters: Sequence[object]) -> int:
        """Keep questions until they are answered; return the number that their answer will carry."""
        self._sequence += 1
        self.asked[self._sequence] = tick, rows, waiters
        return self._sequence

    def expire(self, oldest_tick: int) -> list[object]:
        """Return and forget who has asked before this tick."""
        late = [sequence for sequence, (tick, _, _) in self.asked.items() if tick < oldest_tick]
        return [waiter for sequence in late for waiter in self.asked.pop(sequence)[2]]

    def drain(self) -> list[object]:
        """Return and forget all that wait for another member."""
        waiters = [waiter for _, _, waiting in self.asked.values() for waiter in waiting]
        self.asked.clear()
        return waiters
