"""``Replica.step``: one input in, the wanted effects out. The heart of the daemon.

A step has three parts. First every input is taken: messages go to the Raft core, proposals are
encoded and appended or forwarded, reads are gathered. Then everything committed is applied, in
order. Then, once for all inputs of the step, comes what costs a message or a write: appends to
followers, the read round, the write to the log. So whatever arrives in one loop turn shares one
entry, one message per follower and one sync.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from etcdwire.errors import RequestError
from etcdwire.messages import AlarmType
from raftkv.raft.messages import (
    Diverged,
    Forward,
    ForwardRefused,
    LeaseAsk,
    LeaseReply,
    Mark,
    Message,
    ReadIndex,
    ReadIndexReply,
    RowsMark,
    TransferRequest,
)
from raftkv.raft.random_numbers import RandomNumbers
from raftkv.raft.roles.leader import Leader
from raftkv.raft.roles.read_index import ReadRequest
from raftkv.raft.settings import RaftSettings
from raftkv.replica.appending import read_unapplied
from raftkv.replica.applying import Applier
from raftkv.replica.booting import boot_core
from raftkv.replica.codecs.batch import cut_batches
from raftkv.replica.codecs.commands import CommandKind, encode_alarm
from raftkv.replica.effects import (
    Effects,
    InstallSnapshot,
    ReadKept,
    Rejected,
    Rejection,
    SendSnapshot,
)
from raftkv.replica.forwarding import Forwarding
from raftkv.replica.inputs import (
    AskLeases,
    Boot,
    Gone,
    Input,
    KeptRead,
    PeerDistance,
    PeerLevel,
    PeerMessage,
    Persisted,
    Propose,
    ProposeMembership,
    Read,
    Receiving,
    Scrubbed,
    SnapshotInstalled,
    SnapshotSent,
    Synced,
    Tick,
    TransferLeadership,
    Unreachable,
)
from raftkv.replica.leases import LeaseAnswer, LeaseRound, Leases
from raftkv.replica.members.levels import LEVEL, USUAL_LEVEL, find_level
from raftkv.replica.members.membership import ChangeRefusal, encode_change
from raftkv.replica.members.newcomers import Newcomers
from raftkv.replica.members.transfers import Transfers
from raftkv.replica.patience import Patience
from raftkv.replica.proposals import PendingBatch, Proposals
from raftkv.replica.reads import Reads
from raftkv.replica.state.divergence import PATIENCE_ELECTIONS, SCRUBS_KEPT, Divergence
from raftkv.replica.state.interface import StateMachine
from raftkv.replica.trimming import find_trim_index
from raftkv.replica.views import ReplicaViews
from raftkv.values import (
    NO_MEMBER,
    EntryKind,
    Index,
    MemberId,
    MembershipChange,
    MembershipChangeKind,
)


class Replica:
    """One member: Raft core, state machine, and pending requests. Read it through ``views``."""

    __slots__ = (
        "_applier",
        "_ask_level_at",
        "_core",
        "_effects",
        "_forwarding",
        "_handlers",
        "_is_tick",
        "_leadership",
        "_leases",
        "_level",
        "_levels",
        "_newcomers",
        "_patience",
        "_proposals",
        "_reads",
        "_scrubs",
        "_settings",
        "_synced",
        "_tick",
        "_transfers",
        "has_deferred",
        "member_id",
        "needed_level",
        "views",
    )

    def __init__(
        self,
        settings: RaftSettings,
        boot: Boot,
        machine: StateMachine,
        seed: int,
        lease_extra_ms: int = 1000,
        level: int = LEVEL,
    ) -> None:
        """``lease_extra_ms``: one election timeout; see ``lease.clock``. ``level``: what this
        member understands.
        """
        self.member_id = boot.member_id
        self._settings = settings
        self._effects = Effects()
        self._proposals = Proposals(self._lose, self._may_repeat)
        self._reads = Reads(boot.incarnation)
        self._leases = Leases(lambda: machine.lessor, lease_extra_ms, boot.incarnation)
        self._transfers = Transfers(2 * settings.election_ticks)
        self._newcomers = Newcomers(settings.newcomer_ticks)
        self._scrubs = Divergence(SCRUBS_KEPT)
        self._level = level
        self.needed_level = USUAL_LEVEL
        """The cluster is raised to it as soon as all members understand it."""
        self._ask_level_at = 0
        self._levels: dict[MemberId, int] = {}
        """What the others said they understand."""
        self._tick = 0
        self._is_tick = False
        self.has_deferred = False
        """Whether the last step left something to be applied by one without inputs."""
        self._synced: int = boot.applied
        self._handlers: dict[type, Callable[[Any], None]] = {
            Tick: self._take_tick,
            PeerMessage: self._take_peer_message,
            Propose: self._take_propose,
            ProposeMembership: self._take_propose_membership,
            Read: self._take_read,
            AskLeases: self._take_ask_leases,
            Persisted: self._take_persisted,
            Synced: self._take_synced,
            SnapshotInstalled: self._take_snapshot_installed,
            SnapshotSent: self._take_snapshot_sent,
            KeptRead: self._take_kept_read,
            TransferLeadership: self._take_transfer,
            Unreachable: self._take_unreachable,
            Gone: self._take_gone,
            Receiving: self._take_receiving,
            PeerLevel: self._take_peer_level,
            PeerDistance: self._take_peer_distance,
            Scrubbed: self._take_scrubbed,
        }
        self._core = boot_core(settings, boot, RandomNumbers(seed))
        self._patience = Patience(self._core.state)
        self._leadership = (NO_MEMBER, self._core.state.term)
        self._applier = Applier(
            self._core, machine, self._proposals, boot.incarnation, boot.applied_term, level
        )
        self.views = ReplicaViews(self._core, self._applier, self._proposals)
        self._forwarding = Forwarding(
            self._core, self._applier, self._proposals, settings, self._reject
        )
        self._applier.load_state(boot.state, self._effects)
        # A member must not campaign before it has applied what it knows to be committed:
        # the configuration of an election is the applied one.
        self._applier.apply_committed(self._effects)

    # ---- the step --------------------------------------------------------------------

    def step(self, happened: Input) -> Effects:
        """Take one input."""
        self._handlers[type(happened)](happened)
        return self._finish()

    def step_many(
        self, inputs: Sequence[Input], *, may_defer: bool = False, now_ms: int | None = None
    ) -> Effects:
        """Take several inputs as one step: they share messages and the write to the log.

        Args:
            inputs: in the order in which they came.
            may_defer: a follower need not apply what is committed in this step; another one
                without inputs follows, when its answer to the leader is on its way (ADR 18).
            now_ms: a clock that goes on while the process is paused; None if no time has passed.
        """
        if now_ms is not None:
            self._forwarding.now_ms = now_ms
        handlers = self._handlers
        for happened in inputs:
            handlers[type(happened)](happened)
        return self._finish(may_defer=may_defer)

    def _finish(self, *, may_defer: bool = False) -> Effects:
        core = self._core
        state = core.state
        log = state.log
        outputs = state.outputs
        defers = may_defer and type(core.role) is not Leader
        self.has_deferred = defers and log.applied < log.commit
        if log.applied < log.commit and not defers:
            self._applier.apply_committed(self._effects)
        self._forwarding.follow_leader()
        has_reads = not self._reads.is_idle
        if has_reads:
            self._confirm_reads()
            self._ask_reads()
        role = core.role
        if type(role) is Leader:
            role.broadcast()
            role.start_read_round()
        write = core.take_write(is_tick=self._is_tick)
        if log.applied < log.commit and not defers:
            self._applier.apply_committed(self._effects)
        effects = self._effects
        if write is not None:
            effects.persist.append(write)
        if outputs.messages:
            effects.send, outputs.messages = outputs.messages, []
        if outputs.snapshots or outputs.install is not None or outputs.kept_reads:
            self._take_snapshot_outputs()
        if has_reads:
            self._confirm_reads()
            ready = self._reads.take_ready(log.applied)
            if self._leases.rounds_count:
                ready = self._answer_rounds(ready)
            effects.reads_ready.extend(ready)
            if outputs.messages:  # answers to other members' questions about leases
                effects.send += outputs.messages
                outputs.messages = []
        if state.term != self._leadership[1] or state.leader_id != self._leadership[0]:
            self._note_leadership()
        if effects.removed:
            self._reject_pending()
        self._effects = Effects()
        self._is_tick = False
        return effects

    def _take_snapshot_outputs(self) -> None:
        outputs = self._core.state.outputs
        for to, at_least in outputs.snapshots:
            self._effects.send_snapshot.append(SendSnapshot(to, at_least, self.views.term))
        outputs.snapshots.clear()
        if outputs.kept_reads:
            until, enough = Index(self._core.state.log.start), self._settings.max_append_bytes
            self._effects.read_kept = [
                ReadKept(to, after, until, enough, self.views.term)
                for to, after in outputs.kept_reads
            ]
            outputs.kept_reads = []
        if outputs.install is not None:
            self._effects.install_snapshot = InstallSnapshot(*outputs.install)
            outputs.install = None

    def signal_life(self) -> list[tuple[MemberId, Message]]:
        """Return messages that prevent an election. It may be called while an entry is applied."""
        self._core.signal_life()
        outputs = self._core.state.outputs
        messages, outputs.messages = outputs.messages, []
        return messages

    def abandon_proposals(self) -> Rejected:
        """Who still waits for a command when this member stops: the others may yet apply it."""
        return Rejected(self._proposals.drain(), Rejection.LEADER_CHANGED)

    def withdraw(self) -> Rejected:
        """Forget the leader, and return the waiters of all but proposals. No step may follow."""
        self._core.forget_leader()
        reads = self._drop_rounds(self._reads.drain())
        transfers = self._transfers.expire(self._tick + 2 * self._settings.election_ticks + 1)
        waiters = [*reads, *self._leases.drain(), *transfers]
        return Rejected(waiters, Rejection.NO_LEADER, is_proposal=False)

    def _reject_pending(self) -> None:
        reads = self._drop_rounds(self._reads.drain())
        self._reject(self._proposals.drain(), Rejection.REMOVED)
        self._turn_away([*reads, *self._leases.drain()], Rejection.REMOVED)

    def _note_leadership(self) -> None:
        state = self._core.state
        self._leadership = (state.leader_id, state.term)
        self._applier.divergence.forget_others()
        self._scrubs.forget_others()
        self._newcomers.forget()
        self._effects.leadership_changed = True
        self._effects.membership_done.extend(self._transfers.take_reached(state.leader_id))
        for sequence in list(self._leases.asked):
            self._ask_leader(sequence)
        self._effects.send += state.outputs.messages
        state.outputs.messages = []

    # ---- inputs ----------------------------------------------------------------------

    def _take_tick(self, tick: Tick) -> None:
        self._is_tick = True
        self._tick += 1
        self._core.tick()
        patience = self._patience
        patience.tick()
        self._proposals.expire(self._tick - patience.for_proposals)
        self._forwarding.tick()
        oldest_tick = self._tick - patience.for_questions
        expired = self._reads.expire(oldest_tick, self._tick - patience.for_entries)
        if self._leases.rounds_count:
            expired = self._drop_rounds(expired)
        expired += self._leases.expire(oldest_tick)
        self._follow_leadership()
        self._compare_states()
        self._tend_membership()
        self._effects.propose += self._leases.tick(tick.clock_ms)
        if expired:
            known = self._core.state.leader_id != NO_MEMBER
            reason = Rejection.LEADER_CHANGED if known else Rejection.NO_LEADER
            self._turn_away(expired, reason)
        failed = self._transfers.expire(self._tick)
        if failed:
            self._turn_away(failed, Rejection.TRANSFER_FAILED)

    def _take_peer_message(self, received: PeerMessage) -> None:
        message = received.message
        if message.term:
            self._core.receive(received.sender, message)
            if self._core.state.outputs.forgotten_at:
                self._effects.diverged_at = self._core.state.outputs.forgotten_at
                self._effects.is_outdated = True
        elif isinstance(message, Forward):
            self._forwarding.receive_forward(received.sender, message)
        elif isinstance(message, ReadIndex):
            self._core.receive(received.sender, message)
        elif isinstance(message, ReadIndexReply):
            self._reads.confirm(message.context, message.index)
        elif isinstance(message, ForwardRefused):
            self._forwarding.receive_refusal(received.sender, message)
        elif isinstance(message, TransferRequest):
            self._start_transfer(message.target)
        elif isinstance(message, LeaseAsk):
            self._receive_lease_ask(received.sender, message)
        elif isinstance(message, LeaseReply):
            self._receive_lease_reply(message)
        elif isinstance(message, Mark):
            if isinstance(self._core.role, Leader):
                self._applier.divergence.receive(received.sender, message)
        elif isinstance(message, RowsMark):
            if isinstance(self._core.role, Leader):
                self._scrubs.receive(received.sender, message)
        elif isinstance(message, Diverged) and received.sender == self.views.leader_id:
            self._effects.diverged_at = message.index

    def _take_persisted(self, done: Persisted) -> None:
        self._core.finish_writes(done.sequence)

    def _take_unreachable(self, lost: Unreachable) -> None:
        role = self._core.role
        if isinstance(role, Leader):
            role.note_unreachable(lost.member_id)

    def _take_gone(self, gone: Gone) -> None:
        self._core.note_gone(gone.member_id)

    def _take_receiving(self, receiving: Receiving) -> None:
        self._core.note_receiving(receiving.member_id)

    def _take_peer_level(self, report: PeerLevel) -> None:
        self._levels[report.member_id] = report.level
        self._forwarding.note_connection(report.member_id)

    def _take_peer_distance(self, measured: PeerDistance) -> None:
        far = self._core.state.far
        (far.add if measured.is_far else far.discard)(measured.member_id)

    def _tend_membership(self) -> None:
        """As leader, make the changes that need no request."""
        role, state = self._core.role, self._core.state
        if not isinstance(role, Leader) or state.log.applied < role.first_index:
            return
        view = self._applier.membership.view
        change = self._newcomers.next_change(self._tick, role, view)
        if change is not None:
            self._propose(EntryKind.MEMBERSHIP, (encode_change(change),), ())
        level = find_level(view.level, self._level, role.progress, self._levels)
        level = min(level, self.needed_level)
        if level > view.level and self._tick >= self._ask_level_at:
            self._ask_level_at = self._tick + self._settings.election_ticks
            change = MembershipChange(MembershipChangeKind.RAISE_LEVEL, level=level)
            self._propose(EntryKind.MEMBERSHIP, (encode_change(change),), ())

    # ---- proposals -------------------------------------------------------------------

    def _take_propose(self, proposed: Propose) -> None:
        """One batch, however large, would be one entry: requests may have waited for a leader."""
        commands, waiters = proposed.commands, proposed.waiters
        if self._leases.decided:
            commands = self._leases.review(commands, read_unapplied(self._core.state.log))
        bytes_max = self._settings.max_uncommitted_bytes
        if sum(map(len, commands)) <= bytes_max:  # nearly always
            self._propose(EntryKind.COMMANDS, commands, waiters)
            return
        for some, waiting in cut_batches(commands, waiters, bytes_max):
            self._propose(EntryKind.COMMANDS, some, waiting)

    def _take_propose_membership(self, proposed: ProposeMembership) -> None:
        try:
            command = encode_change(proposed.change)
        except RequestError:
            detail = ChangeRefusal.TOO_LONG.value
            self._reject((proposed.waiter,), Rejection.INVALID_CHANGE, detail)
            return
        self._propose(EntryKind.MEMBERSHIP, (command,), (proposed.waiter,))

    def _propose(
        self, kind: EntryKind, commands: Sequence[bytes], waiters: Sequence[object]
    ) -> None:
        if self._applier.is_removed:
            self._reject(waiters, Rejection.REMOVED)
        else:
            self._forwarding.propose(kind, commands, waiters, self._tick)

    def _may_repeat(self, batch: PendingBatch) -> bool:
        return self._forwarding.may_repeat(batch)

    def _lose(self, batch: PendingBatch) -> None:
        has_left = batch.copies_count > 0
        self._reject(batch.waiters, Rejection.LEADER_CHANGED if has_left else Rejection.NO_LEADER)

    def _reject(self, waiters: Sequence[object], reason: Rejection, detail: str = "") -> None:
        if waiters:  # no client waits for this member's own changes
            self._effects.rejected.append(Rejected(waiters, reason, detail))

    def _turn_away(self, waiters: Sequence[object], reason: Rejection) -> None:
        if waiters:
            self._effects.rejected.append(Rejected(waiters, reason, is_proposal=False))

    # ---- reads and transfers ---------------------------------------------------------

    def _take_read(self, read: Read) -> None:
        if self._applier.is_removed:
            self._turn_away(read.waiters, Rejection.REMOVED)
            return
        tick = self._tick
        self._reads.gather([(tick, waiter) for waiter in read.waiters])

    # ---- leases ----------------------------------------------------------------------

    def _take_ask_leases(self, asked: AskLeases) -> None:
        questions = asked.questions
        waiters = [question.waiter for question in questions]
        rows = tuple((int(question.kind), question.lease_id) for question in questions)
        if self._applier.is_removed:
            self._turn_away(waiters, Rejection.REMOVED)
        else:
            self._ask_leader(self._leases.remember(self._tick, rows, waiters))

    def _ask_leader(self, sequence: int) -> None:
        """Pass questions about leases to the leader; without one they wait for the next."""
        state = self._core.state
        tick, rows, waiters = self._leases.asked[sequence]
        if state.leader_id == self.member_id:
            del self._leases.asked[sequence]
            self._gather_round(LeaseRound(NO_MEMBER, 0, state.term, tick, rows, waiters))
        elif state.leader_id != NO_MEMBER:
            state.outputs.send(state.leader_id, LeaseAsk(sequence, rows))

    def _gather_round(self, wanted: LeaseRound) -> None:
        self._leases.rounds_count += 1
        self._reads.gather([(wanted.tick, wanted)])

    def _receive_lease_ask(self, sender: MemberId, message: LeaseAsk) -> None:
        if isinstance(self._core.role, Leader):
            self._gather_round(
                LeaseRound(sender, message.sequence, self.views.term, self._tick, message.rows, ())
            )
        else:
            self._core.state.outputs.send(sender, LeaseReply(message.sequence, ()))

    def _receive_lease_reply(self, message: LeaseReply) -> None:
        if not message.rows or message.sequence not in self._leases.asked:
            return  # without rows its sender does not lead any more: the next leader is asked
        _, _, waiters = self._leases.asked.pop(message.sequence)
        answers = [LeaseAnswer(*row) for row in message.rows]
        self._effects.lease_answers.extend(zip(waiters, answers, strict=True))

    def _follow_leadership(self) -> None:
        """Start the clock once everything of earlier terms is applied, stop it with leadership."""
        role, log = self._core.role, self._core.state.log
        leads = isinstance(role, Leader) and role.has_committed_in_term
        if not leads:
            self._leases.lead(0)
        elif log.applied >= log.commit:
            self._leases.lead(self._core.state.term)

    def _answer_rounds(self, ready: list[object]) -> list[object]:
        """Answer the questions about leases among confirmed reads; return the other waiters."""
        self._follow_leadership()
        others: list[object] = []
        for waiter in ready:
            if not isinstance(waiter, LeaseRound):
                others.append(waiter)
                continue
            self._leases.rounds_count -= 1
            leads = isinstance(self._core.role, Leader)
            if leads and waiter.term == self._core.state.term:
                self._answer_round(waiter)
            elif waiter.origin == NO_MEMBER:
                self._ask_leader(self._leases.remember(waiter.tick, waiter.rows, waiter.waiters))
            else:
                origin = MemberId(waiter.origin)
                self._core.state.outputs.send(origin, LeaseReply(waiter.sequence, ()))
        return others

    def _answer_round(self, asked: LeaseRound) -> None:
        answers, commands = self._leases.answer(asked.rows, read_unapplied(self._core.state.log))
        self._effects.propose += commands
        if answers is None:
            self._gather_round(asked)
            return
        if asked.origin == NO_MEMBER:
            self._effects.lease_answers.extend(zip(asked.waiters, answers, strict=True))
        else:
            reply = LeaseReply(asked.sequence, tuple((a.left_s, a.granted_s) for a in answers))
            self._core.state.outputs.send(MemberId(asked.origin), reply)

    def _drop_rounds(self, waiters: list[object]) -> list[object]:
        """Replace rounds that will not be answered by the waiters of this member's questions."""
        out: list[object] = []
        for waiter in waiters:
            if isinstance(waiter, LeaseRound):
                self._leases.rounds_count -= 1
                out.extend(waiter.waiters)
            else:
                out.append(waiter)
        return out

    def _confirm_reads(self) -> None:
        outputs = self._core.state.outputs
        for context, index in outputs.reads:
            self._reads.confirm(context, index)
        outputs.reads.clear()

    def _ask_reads(self) -> None:
        state = self._core.state
        context = self._reads.next_question(
            state.leader_id, state.term, self.member_id, self._tick
        )
        if context is None:
            return
        role = self._core.role
        if isinstance(role, Leader):
            role.request_read(ReadRequest(self.member_id, context))
        else:
            state.outputs.send(state.leader_id, ReadIndex(context))

    def _take_transfer(self, wanted: TransferLeadership) -> None:
        state = self._core.state
        if state.leader_id == NO_MEMBER or wanted.to not in state.voters:
            self._turn_away((wanted.waiter,), Rejection.TRANSFER_FAILED)
        elif state.leader_id == wanted.to:
            self._effects.membership_done.append(wanted.waiter)
        else:
            self._transfers.add(wanted.to, wanted.waiter, self._tick)
            if state.leader_id == self.member_id:
                self._start_transfer(wanted.to)
            else:
                state.outputs.send(state.leader_id, TransferRequest(wanted.to))

    def _start_transfer(self, to: MemberId) -> None:
        role = self._core.role
        if not isinstance(role, Leader) or to not in self._core.state.voters:
            return
        if to not in {self.member_id, role.transferee}:
            role.start_transfer(to)

    # ---- states that differ ------------------------------------------------------------

    def _compare_states(self) -> None:
        """Tell the leader what this member has, or compare the reports of others (see ``divergence``)."""
        state = self._core.state
        leader = state.leader_id
        if isinstance(self._core.role, Leader):
            self._judge(self._applier.divergence)
            self._judge(self._scrubs)
        elif leader != NO_MEMBER:
            mark = self._applier.divergence.next_mark(leader)
            if mark is not None:
                state.outputs.send(leader, mark)
            rows = self._scrubs.next_mark(leader)
            if rows is not None and rows.index:
                state.outputs.send(leader, RowsMark(rows.index, rows.origin, rows.chain))

    def _take_scrubbed(self, scrubbed: Scrubbed) -> None:
        self._scrubs.note(scrubbed.index, scrubbed.compacted, scrubbed.digest)

    def _judge(self, divergence: Divergence) -> None:
        state = self._core.state
        verdict = divergence.judge(
            self.member_id, state.voters, PATIENCE_ELECTIONS * self._settings.election_ticks
        )
        if verdict is None:
            return
        for member, index in verdict.wrong.items():
            if member == self.member_id:
                self._effects.diverged_at = index
            else:
                state.outputs.send(member, Diverged(index))
        self._effects.propose += [
            encode_alarm(CommandKind.MEMBER_ALARM, member, AlarmType.CORRUPT, is_raised=True)
            for member in verdict.undecided
        ]

    # ---- snapshots and trimming ------------------------------------------------------

    def _take_synced(self, synced: Synced) -> None:
        self._synced = max(self._synced, synced.index)
        core = self._core
        index = find_trim_index(core.state.log, core.role, self._settings, self._synced)
        if index is not None:
            needed = core.role.find_needed(index) if isinstance(core.role, Leader) else None
            core.state.log.trim_to(index, keeps=needed is not None)
            self._effects.trim_log_to = Index(index)
            self._effects.keep_log_after = None if needed is None else Index(needed)

    def _take_snapshot_installed(self, installed: SnapshotInstalled) -> None:
        self._core.end_install(installed.index, installed.term)
        self._synced = installed.index
        self._applier.install_state(
            installed.index, installed.term, installed.state, self._effects
        )

    def _take_snapshot_sent(self, sent: SnapshotSent) -> None:
        role = self._core.role
        if isinstance(role, Leader):
            role.end_snapshot(sent.to, sent.index, is_accepted=sent.ok)

    def _take_kept_read(self, read: KeptRead) -> None:
        role = self._core.role
        if isinstance(role, Leader) and read.term == self.views.term:
            role.send_kept(read.to, read.after, read.entries)
