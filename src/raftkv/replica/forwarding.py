"""Getting this member's batches into the leader's log, also when the leader changes (ADR 6).

A batch stays pending until it is applied or lost (``proposals``). Each new leader gets all pending batches
again: with the same bytes, in order, and before any newer one. The session table skips second copies.

A leader that hands over refuses batches. They wait then, and newer ones wait behind them, until there is
another leader or this one does not refuse a probe.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import compress
from typing import Final

from raftkv.raft.core import RaftCore
from raftkv.raft.messages import Forward, ForwardRefused
from raftkv.raft.settings import RaftSettings
from raftkv.replica.appending import Refusal, append_batch, takes_batches
from raftkv.replica.applying import Applier
from raftkv.replica.codecs.batch import ENTRY_BYTES_MAX, decode_header, encode_batch
from raftkv.replica.codecs.commands import CommandKind, decode_as_user
from raftkv.replica.effects import Rejection
from raftkv.replica.proposals import PendingBatch, Proposals
from raftkv.values import NO_MEMBER, EntryKind, MemberId

_OF_ONE_MOMENT: Final = frozenset(
    {
        CommandKind.LEASE_CHECKPOINT,
        CommandKind.LEASE_EXPIRE,
        CommandKind.STANDBY,
        CommandKind.V2_EXPIRE,
    }
)
"""These rest on one leader's clock or log, and their proposers decide anew when they fail."""
Reject = Callable[[Sequence[object], Rejection, str], None]


def may_wait(kind: EntryKind, command: bytes) -> bool:
    """Whether a command may be appended later, or by another leader.

    A change of members may not: a leader judges it by the voters that it hears at that moment.
    """
    if kind is not EntryKind.COMMANDS:
        return False
    if command[0] == CommandKind.AS_USER:
        command = decode_as_user(command)[2]
    return command[0] not in _OF_ONE_MOMENT


def explain_refusal(batch: PendingBatch, reason: Rejection) -> Rejection:
    """What a refusal means for the waiters: an earlier copy of the batch may still be applied."""
    is_certain = batch.copies_count <= 1 and reason is not Rejection.NO_LEADER
    return reason if is_certain else Rejection.LEADER_CHANGED


class Forwarding:
    """Sends this member's batches, and appends those of others while it leads."""

    __slots__ = (
        "_applier",
        "_core",
        "_is_refused",
        "_proposals",
        "_reject",
        "_settings",
        "_term",
        "_to",
        "_waiting_from",
        "now_ms",
    )

    def __init__(
        self,
        core: RaftCore,
        applier: Applier,
        proposals: Proposals,
        settings: RaftSettings,
        reject: Reject,
    ) -> None:
        self._core = core
        self._applier = applier
        self._proposals = proposals
        self._settings = settings
        self._reject = reject
        self._to, self._term = NO_MEMBER, 0
        """The leader that pending batches went to."""
        self._waiting_from = 0
        """The sequence of the first batch that it refused or has not got; 0 if there is none."""
        self._is_refused = False
        """Whether it has refused a batch since the last attempt."""
        self.now_ms = 0
        """The time of the present step."""

    def may_repeat(self, batch: PendingBatch) -> bool:
        """Whether a batch may be sent again. The clients of an old one may have made newer writes."""
        is_fresh = self.now_ms - batch.made_ms <= self._settings.resend_ms
        return is_fresh and all(may_wait(batch.kind, command) for command in batch.commands)

    def propose(
        self, kind: EntryKind, commands: Sequence[bytes], waiters: Sequence[object], tick: int
    ) -> None:
        """Make a batch, and send it unless it has to wait."""
        self.follow_leader()
        if len(self._proposals) >= self._settings.max_pending_batches:
            self._reject(waiters, Rejection.OVERLOADED, "")
            return
        must_wait = self._waiting_from > 0 or not self._is_leader_open()
        if must_wait:
            commands, waiters = self._refuse_what_cannot_wait(kind, commands, waiters)
            if not commands:
                return
        sequence = self._proposals.begin()
        member_id = self._core.state.member_id
        data = encode_batch(member_id, self._applier.incarnation, sequence, commands)
        if len(data) > ENTRY_BYTES_MAX:
            self._reject(waiters, Rejection.TOO_LARGE, "")
            return
        batch = PendingBatch(kind, commands, data, waiters, self._term, tick, self.now_ms)
        self._proposals.add(sequence, batch)
        if must_wait:
            self._waiting_from = self._waiting_from or sequence
        else:
            self._send(sequence, batch)

    def _is_leader_open(self) -> bool:
        """Whether there is a leader that takes batches, as far as this member knows."""
        if self._to != self._core.state.member_id:
            return self._to != NO_MEMBER
        return takes_batches(self._core.role)

    def _refuse_what_cannot_wait(
        self, kind: EntryKind, commands: Sequence[bytes], waiters: Sequence[object]
    ) -> tuple[Sequence[bytes], Sequence[object]]:
        stays = [may_wait(kind, command) for command in commands]
        refused = [waiter for waiter, is_kept in zip(waiters, stays, strict=False) if not is_kept]
        self._reject(refused, Rejection.NO_LEADER, "")
        return list(compress(commands, stays)), list(compress(waiters, stays))

    def _send(self, sequence: int, batch: PendingBatch) -> None:
        state = self._core.state
        batch.copies_count += 1
        if self._to != state.member_id:
            state.outputs.send(self._to, Forward(batch.kind, batch.data))
        elif (refusal := self._append(batch.kind, batch.data)) is not None:
            self._fail(sequence, batch, *refusal)

    def _fail(self, sequence: int, batch: PendingBatch, reason: Rejection, detail: str) -> None:
        self._proposals.remove(sequence)
        self._reject(batch.waiters, explain_refusal(batch, reason), detail)

    def follow_leader(self) -> None:
        """Send the pending batches to a new leader, if there is one."""
        state = self._core.state
        if state.term != self._term or state.leader_id != self._to:
            self._to, self._term = state.leader_id, state.term
            self._send_from(1)

    def note_connection(self, member_id: MemberId) -> None:
        """A peer takes messages from now on; what was sent to it before may be lost."""
        if member_id == self._to == self._core.state.leader_id:
            self._send_from(1)

    def tick(self) -> None:
        """Try again what waits: the leader may have given up its transfer."""
        self.follow_leader()
        if self._is_refused:
            self._probe()
        elif self._waiting_from:
            self._send_from(self._waiting_from)

    def _probe(self) -> None:
        """Send only the oldest batch. It would be lost if the leader refused it and took the next."""
        self._is_refused = False
        for sequence, batch in self._proposals.list_from(self._waiting_from):
            if self.may_repeat(batch):
                self._waiting_from = sequence + 1
                self._send(sequence, batch)
                return

    def _send_from(self, first: int) -> None:
        self._is_refused = False
        if not self._is_leader_open():
            self._waiting_from = first
            return
        self._waiting_from = 0
        for sequence, batch in self._proposals.list_from(first):
            if self.may_repeat(batch):
                self._send(sequence, batch)

    def receive_refusal(self, sender: MemberId, message: ForwardRefused) -> None:
        """A leader, or a member that is none any more, has not appended a batch."""
        batch = self._proposals.find(message.sequence)
        if batch is None or message.incarnation != self._applier.incarnation:
            return
        reason = Rejection[message.reason]
        if reason is not Rejection.NO_LEADER or not self.may_repeat(batch):
            self._fail(message.sequence, batch, reason, message.detail)
        elif sender == self._to:
            self._is_refused = True
            self._waiting_from = min(self._waiting_from or message.sequence, message.sequence)

    def receive_forward(self, sender: MemberId, message: Forward) -> None:
        """Append another member's batch, or say why not."""
        refusal = self._append(message.kind, message.data)
        if refusal is not None:
            _, incarnation, sequence, _ = decode_header(message.data)
            reason, detail = refusal
            answer = ForwardRefused(incarnation, sequence, reason.name, detail)
            self._core.state.outputs.send(sender, answer)

    def _append(self, kind: EntryKind, data: bytes) -> Refusal | None:
        return append_batch(self._core.role, self._applier.membership, kind, data, self._settings)
