"""What the leader believes about one follower.

Three states (etcd's tracker, thesis 10.2.1):

========= ============================================ ===============================
state     what the leader sends                        left when
========= ============================================ ===============================
PROBE     one message, then waits for an answer        acknowledged → REPLICATE
          or a heartbeat reply: the match is unknown   trimmed entries needed → SNAPSHOT
REPLICATE all it has, up to the window: optimistic     rejected, unreachable → PROBE
SNAPSHOT  nothing: the state is on its way             done, failed, or caught up → PROBE
========= ============================================ ===============================

Probes move on without an answer while a follower's disk stalls: see ``note_unanswered_probe``.

Invariant: 0 <= match < next. All changes of these fields happen in this file.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping

from raftkv.raft.messages import Append
from raftkv.raft.roles.inflights import Inflights
from raftkv.raft.settings import RaftSettings
from raftkv.values import NO_MEMBER, Index, MemberId


class ProgressState(enum.Enum):
    """See the table above."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class Progress:
    """One follower, as the leader sees it."""

    __slots__ = (
        "has_answered",
        "hold_index",
        "inflights",
        "is_active",
        "is_probe_sent",
        "is_stalled",
        "match",
        "next",
        "probe_end",
        "reading_after",
        "sent_commit",
        "snapshot_index",
        "state",
        "unanswered_count",
        "was_active",
    )

    def __init__(self, settings: RaftSettings, next_index: int) -> None:
        self.match = 0
        """Highest index known to be on the follower's disk and equal to ours."""
        self.next = next_index
        """The next entry to send; in REPLICATE it runs ahead of what is acknowledged."""
        self.state = ProgressState.PROBE
        self.is_active = False
        """Heard from since the last quorum check."""
        self.was_active = False
        """Heard from between the last two quorum checks."""
        self.has_answered = False
        """Answered a heartbeat of this leader; its match may be 0 for as long as the state travels."""
        self.is_probe_sent = False
        """PROBE only: wait for an answer before sending again."""
        self.probe_end = 0
        """PROBE only: the last entry that was sent."""
        self.unanswered_count = 0
        """PROBE only: heartbeat replies since the last answer to a probe."""
        self.is_stalled = False
        """PROBE only: it seems to take entries, but its disk does not sync them."""
        self.snapshot_index = 0
        """SNAPSHOT only: leave when the follower's match reaches this."""
        self.hold_index = 0
        """SNAPSHOT only: entries after this should not be trimmed meanwhile."""
        self.reading_after = -1
        """Entries after this one are being read from files, to be sent next; -1 for none."""
        self.sent_commit = 0
        """The highest commit index that the messages sent let the follower use: each advance is
        sent once. The next heartbeat makes up for a lost message."""
        self.inflights = Inflights(settings.max_inflight_messages, settings.max_inflight_bytes)

    @property
    def lacks_after(self) -> int:
        """The index after which entries are still to be sent, as far as is known.

        On a snapshot: what follows on it. Probed: what the next probe starts from.
        """
        if self.state is ProgressState.SNAPSHOT:
            return self.hold_index
        return self.match if self.state is ProgressState.REPLICATE else self.next - 1

    @property
    def needed_after(self) -> int | None:
        """The same, None for a follower that memory holds nothing for: it answered neither since the
        last quorum check nor before it.
        """
        is_heard = self.is_active or self.was_active or self.state is ProgressState.SNAPSHOT
        return self.lacks_after if is_heard else None

    @property
    def is_paused(self) -> bool:
        """Nothing may be sent now."""
        if self.reading_after >= 0:
            return True
        if self.state is ProgressState.REPLICATE:
            return self.inflights.is_full
        return self.state is ProgressState.SNAPSHOT or self.is_probe_sent

    def become_probe(self) -> None:
        """Go back to asking where the logs agree."""
        self.state = ProgressState.PROBE
        self.next = self.match + 1
        self._reset_flow()

    def become_replicate(self) -> None:
        """The match is known: stream."""
        self.state = ProgressState.REPLICATE
        self.next = max(self.match, self.probe_end if self.is_stalled else 0) + 1
        self._reset_flow()

    def note_unanswered_probe(self, patience: int) -> None:
        """Probe with the next entries once this many heartbeats were answered, but no probe.

        A rejection comes at once, and an acknowledgement after a sync. So its disk is stalling, and
        its clients need the next entries. If that guess is wrong, it rejects them.
        """
        self.unanswered_count += 1
        if self.unanswered_count > patience and not self.inflights.is_full:
            self.next = max(self.next, self.probe_end + 1)
            self.is_stalled, self.is_probe_sent = True, False

    def become_snapshot(self, snapshot_index: Index) -> None:
        """The follower needs entries that are gone; wait until the state has arrived."""
        self.state = ProgressState.SNAPSHOT
        self._reset_flow()
        self.snapshot_index = snapshot_index
        self.hold_index = snapshot_index

    def end_snapshot(self, index: Index, *, is_accepted: bool) -> None:
        """Streaming ended. Probe after it, but only once the follower shows life again."""
        if self.state is not ProgressState.SNAPSHOT:
            return
        self.become_probe()
        if is_accepted:
            self.next = max(self.next, index + 1)
        self.is_probe_sent = True

    def acknowledge(self, match: Index) -> bool:
        """Take an acknowledgement; True when it had news."""
        if match >= self.next:
            self.next = match + 1
        if match <= self.match:
            return False
        self.match = match
        self.is_probe_sent = False
        return True

    def forget_match(self, rejected: Index) -> None:
        """It may have lost what it acknowledged: as if that entry had just been probed."""
        self.match = self.sent_commit = 0
        self.become_probe()
        self.next = rejected + 1

    def reject(self, rejected: Index, hint: Index) -> bool:
        """Take a rejection of the entry before ``next``; False when it is an old one."""
        if self.state is ProgressState.REPLICATE:
            if rejected <= self.match:
                return False
            self.become_probe()
            return True
        self.unanswered_count = 0
        if self.next - 1 != rejected:
            return False
        self.next = max(min(rejected, hint + 1), self.match + 1)
        self._reset_probe()
        return True

    def note_sent(self, message: Append) -> None:
        """Account for an append message that was sent."""
        entries = message.entries
        last = message.prev_index + len(entries)
        self.sent_commit = max(self.sent_commit, min(message.commit, last))
        if self.state is not ProgressState.REPLICATE:
            self.is_probe_sent, self.probe_end = True, max(self.probe_end, last)
        elif entries:
            self.next = last + 1
        if entries:
            self.inflights.add(last, message.size_bytes)

    def _reset_probe(self) -> None:
        self.is_probe_sent = self.is_stalled = False
        self.probe_end = self.unanswered_count = 0
        self.inflights.clear()

    def _reset_flow(self) -> None:
        self._reset_probe()
        self.snapshot_index = 0
        self.hold_index = 0
        self.reading_after = -1


def find_successor(voters: Iterable[MemberId], progress: Mapping[MemberId, Progress]) -> MemberId:
    """Return the voter that holds most of the log, one heard lately before one that was not."""
    best, best_rank = NO_MEMBER, (False, False, 0)
    for voter in voters:
        known = progress.get(voter)
        if known is None:
            continue
        # Nobody is active for a round trip after each quorum check.
        rank = (known.is_active, known.is_active or known.was_active, known.match)
        if rank > best_rank:
            best, best_rank = voter, rank
    return best
