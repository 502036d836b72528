"""A leader drops only those new voters that never answered it, however long the state travels."""

from __future__ import annotations

from collections.abc import Sequence

from raftkv.raft.messages import HeartbeatReply
from raftkv.replica.codecs.batch import decode_commands, decode_header
from raftkv.replica.effects import Effects
from raftkv.replica.inputs import Input, PeerMessage
from raftkv.replica.members.membership import decode_change
from raftkv.values import Entry, EntryKind, MembershipChangeKind
from tests.simulation.clusters.world import Violation


class NewcomerChecker:
    """Remembers who answered the leader of each term."""

    def __init__(self) -> None:
        self._answered: set[tuple[int, int]] = set()

    def on_leaders_step(self, term: int, inputs: Sequence[Input], effects: Effects) -> None:
        """An answer in the same step may have come behind the tick: it counts from the next one."""
        for persist in effects.persist:
            for entry in persist.entries:
                if entry.kind is EntryKind.MEMBERSHIP and entry.term == term:
                    self._check(entry)
        for one in inputs:
            if isinstance(one, PeerMessage) and isinstance(one.message, HeartbeatReply):
                self._answered.add((one.message.term, one.sender))

    def _check(self, entry: Entry) -> None:
        change = decode_change(decode_commands(entry.data, decode_header(entry.data)[3])[0])
        member = change.member
        # The operator names an ID alone.
        is_dropped = change.kind is MembershipChangeKind.REMOVE and member.wants_vote
        if is_dropped and (entry.term, member.member_id) in self._answered:
            raise Violation(f"new voter {member.member_id} is dropped although it answers")
