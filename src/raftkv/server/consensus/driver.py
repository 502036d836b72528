"""The loop around the replica: inputs in, effects out, once per turn.

Everything that arrives in one turn of the event loop (proposals, reads, peers' messages, finished
syncs) becomes one call of ``Replica.step_many``; its effects are carried out at once, and every
connection that was touched is written to once. No task and no future per request.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import repeat
from typing import Final

from raftkv.api.admission import NORMAL, Verdict, Write, judge
from raftkv.api.audit.calls import Auditor
from raftkv.api.interfaces import Consensus
from raftkv.api.measures.counters import Metrics
from raftkv.api.waiters import OnReady, OwnWaiter, ReadyWaiter, ResultWaiter
from raftkv.log.errors import StorageError as LogError
from raftkv.replica.effects import Effects, InstallSnapshot, Persist, Rejected, Rejection
from raftkv.replica.inputs import (
    AskLeases,
    Input,
    Persisted,
    Propose,
    ProposeMembership,
    Read,
    SnapshotInstalled,
    Tick,
    TransferLeadership,
)
from raftkv.replica.leases import LeaseAsks, LeaseQuestion
from raftkv.replica.members.levels import STANDBYS
from raftkv.replica.state.standby import Phase
from raftkv.replica.step import Replica
from raftkv.replication.standby import Standby
from raftkv.server.consensus.fresh_quorum import GuardedChange, changes_quorum
from raftkv.server.consensus.notifications import (
    notify_answered,
    notify_applied,
    notify_failed,
    notify_ready,
    notify_rejected,
    notify_replaced,
)
from raftkv.server.consensus.subscribers import Subscribers
from raftkv.server.consensus.transferee import choose_transferee
from raftkv.server.disks.directory import data_dir
from raftkv.server.disks.directory.data_dir import Opened
from raftkv.server.disks.directory.needs_repair import Reason, record_reason
from raftkv.server.disks.member_store import MemberStore
from raftkv.server.disks.pressure.held_writes import HeldWrites
from raftkv.server.peers.peers import Peers
from raftkv.server.process.steady_clock import boot_ns, monotonic_ms
from raftkv.server.settings.config import Config
from raftkv.server.sockets.outbox import Outbox
from raftkv.values import NO_MEMBER, Index, MemberId, Membership, MembershipChange, Term

_LOG: Final = logging.getLogger("raftkv")


class Driver(Consensus):
    """Queues the replica's inputs, steps it, and carries out its effects."""

    def __init__(
        self,
        config: Config,
        opened: Opened,
        replica: Replica,
        loop: asyncio.AbstractEventLoop,
        metrics: Metrics,
        stop_process: Callable[[str, int], None],
    ) -> None:
        self.config, self.loop, self.metrics = config, loop, metrics
        self.stop_process = stop_process
        self.cluster_id, self.member_id = opened.cluster_id, opened.member_id
        self.status = replica.views
        self.withdrawal = ""
        self.outbox = Outbox(loop)
        self._replica, self._machine = replica, opened.machine
        self._tick_due_s, self._leaderless_at_s = math.inf, 0.0
        self._level = replica.views.membership.level
        self._commands: list[bytes] = []
        self._waiters: list[object] = []
        self._reads: list[object] = []
        self._questions: list[LeaseQuestion] = []
        self._inputs: list[Input] = []
        self._held = HeldWrites()
        self._parked: deque[tuple[float, bytes, ResultWaiter]] = deque()
        """Proposals that wait for a leader, with their deadlines."""
        self._last_persisted = 0
        self._signal_due_s = 0.0
        self._is_scheduled = False
        self._is_stopping = False
        if config.follow.endpoints:
            self.expect_standby()

    def connect(
        self,
        store: MemberStore,
        peers: Peers,
        standby: Standby,
        subscribers: Subscribers,
        auditor: Auditor,
        on_first_leader: Callable[[], None],
    ) -> None:
        """Set the targets of the effects. They are built later, because they also feed the driver."""
        self._store, self._peers, self._standby = store, peers, standby
        self._subscribers, self._auditor = subscribers, auditor
        self._on_first_leader = on_first_leader
        self._machine.local.store_host.on_progress = self._signal_life

    @property
    def term(self) -> Term:
        return self.status.term

    @property
    def leader_id(self) -> MemberId:
        return self.status.leader_id

    @property
    def membership(self) -> Membership:
        return self.status.membership

    @property
    def was_recently_leaderless(self) -> bool:
        now = self.loop.time()
        is_recent = now < self._leaderless_at_s + self.config.election_ms / 1000
        return is_recent or self._is_leaderless(now)

    def _is_leaderless(self, now: float) -> bool:
        has_stalled = now - self._tick_due_s > self.config.heartbeat_ms / 1000
        return has_stalled or self.leader_id == NO_MEMBER

    # --- inputs -----------------------------------------------------------------------------

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        self.propose_all((command,), (waiter,))

    def propose_all(self, commands: Sequence[bytes], waiters: Sequence[ResultWaiter]) -> None:
        if self.status.leader_id == NO_MEMBER:
            deadline = self.loop.time() + 2 * self.config.election_ms / 1000
            self._parked += zip(repeat(deadline), commands, waiters)
            return
        self._commands += commands
        self._waiters += waiters
        self._schedule()

    def read(self, waiter: ReadyWaiter) -> None:
        self._reads.append(waiter)
        if not self._is_scheduled:
            self._is_scheduled = True
            self.loop.call_soon(self._turn)

    def ask_lease(self, kind: LeaseAsks, lease_id: int, waiter: ResultWaiter) -> None:
        self._questions.append(LeaseQuestion(kind, lease_id, waiter))
        self._schedule()

    def change_membership(self, change: MembershipChange, waiter: ReadyWaiter) -> None:
        own = self.membership.members.get(self.member_id)
        if own and self.config.strict_reconfig and changes_quorum(change, self.membership):
            GuardedChange(change, waiter, self.feed, self.loop.call_later).start(own)
        else:
            self.feed(ProposeMembership(change, waiter))

    def transfer_leadership(self, to: MemberId, waiter: ReadyWaiter) -> None:
        self.feed(TransferLeadership(to, waiter))

    def expect_standby(self) -> None:
        self._replica.needed_level = STANDBYS

    def step_down(self, done: Callable[[], None]) -> None:
        """Transfer leadership if a voter can take it. ``done`` runs within an election timeout.

        It waits for this member's first acknowledgement. Without that, the next leader could not
        tell an older copy of this disk from the right one.
        """
        transferee = choose_transferee(self, self._peers)
        if transferee == NO_MEMBER:
            done()
            return
        waiter = OwnWaiter(done)
        deadline_s = self.loop.time() + self.config.election_ms / 1000
        acknowledge = partial(self._await_acknowledgement, waiter, deadline_s)
        self.transfer_leadership(transferee, OnReady(acknowledge, waiter.rejected))
        self.loop.call_at(deadline_s, waiter.finish)

    def _await_acknowledgement(self, waiter: OwnWaiter, deadline_s: float, index: int = 0) -> None:
        status = self.status
        if not index and status.last_term == status.term:
            index = status.last_index
        if 0 < index <= status.stable_index or self.loop.time() >= deadline_s:
            waiter.finish()
        else:
            self.loop.call_later(0.002, self._await_acknowledgement, waiter, deadline_s, index)

    def check_disk_space(self) -> None:
        """Retry the writes that wait for space. A leader with a full disk steps down."""
        is_newly_full, leads = self._store.watch_space(), self.leader_id == self.member_id
        if leads and (self._store.begins_hand_over(self.loop.time()) or is_newly_full):
            self.step_down(lambda: None)

    def feed(self, happened: Input) -> None:
        """Take one input in the next turn."""
        self._inputs.append(happened)
        self._schedule()

    def feed_messages(self, received: list[Input]) -> None:
        """Take the messages that one peer sent together."""
        self._inputs += received
        if self._is_scheduled:
            return
        if len(received) == 1:  # somebody waits for what follows from it: now, not after others
            self._turn()
        else:
            self._schedule()

    def note_persisted(self, persisted: int) -> None:
        """The log's thread has synced so many writes. What waits for that gets a turn at once."""
        if persisted != self._last_persisted:
            self._last_persisted = persisted
            self._inputs.append(Persisted(persisted))
            self._turn()

    def tick(self) -> None:
        """Advance the replica's clock, and refuse the proposals that have waited too long."""
        now = self.loop.time()
        self.metrics.longest_lag_s = max(self.metrics.longest_lag_s, now - self._tick_due_s)
        if self._is_leaderless(now):
            self._leaderless_at_s = now
        self._tick_due_s = now + self.config.heartbeat_ms / 1000
        self.feed(Tick(monotonic_ms()))
        if self.withdrawal:
            self._refuse_queued()
        self._refuse_overdue(now)

    def _refuse_overdue(self, now: float) -> None:
        """Also due before waiting proposals are released: after a pause, that may precede the tick."""
        expired: list[object] = []
        while self._parked and self._parked[0][0] <= now:
            expired.append(self._parked.popleft()[2])
        if expired:
            notify_failed(Rejected(expired, Rejection.NO_LEADER), self.metrics)
        if refused := self._held.take_refused(now):
            notify_failed(Rejected(refused, Rejection.OVERLOADED), self.metrics)

    def stop(self) -> None:
        """Take no more turns. Pending writes are rejected, so that they reach the audit log."""
        self._is_stopping = True
        notify_rejected(self._replica.abandon_proposals())

    def withdraw(self, reason: str) -> None:
        """Take no more part in Raft. Each tick refuses the requests that have arrived."""
        self.withdrawal = reason
        notify_failed(self._replica.withdraw(), self.metrics)
        self.stop()

    def _refuse_queued(self) -> None:
        _, writes = self._held.release(self._commands, self._waiters)
        writes += [waiter for _, _, waiter in self._parked]
        others = [*self._reads, *(question.waiter for question in self._questions)]
        others += [
            one.waiter
            for one in self._inputs
            if isinstance(one, (ProposeMembership, TransferLeadership))
        ]
        for queue in (self._commands, self._waiters, self._reads, self._questions, self._inputs):
            queue.clear()
        self._parked.clear()
        notify_failed(Rejected(writes, Rejection.NO_LEADER), self.metrics)
        notify_failed(Rejected(others, Rejection.NO_LEADER, is_proposal=False), self.metrics)

    def fail(self, error: Exception) -> None:
        """End the process, because a step is half done."""
        if not self._store.watch.is_in_place() and self._store.files.is_overwritten():
            return  # that is the cause, and nothing is committed any more
        _LOG.error("a step failed", exc_info=error)
        self.stop_process(f"{type(error).__name__}: {error}: files are kept as they are", 1)

    # --- the turn ---------------------------------------------------------------------------

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self.loop.call_soon(self._turn)

    def _turn(self) -> None:
        """Step the replica with all queued inputs, and carry out the effects."""
        self._is_scheduled = False
        if self._is_stopping or self._store.watch.change:
            return
        inputs = self._take_inputs()
        began = time.monotonic()
        replica, outbox = self._replica, self.outbox
        outbox.hold()
        try:
            while inputs or replica.has_deferred:
                now_ms = boot_ns() // 1_000_000
                effects = replica.step_many(inputs, may_defer=bool(inputs), now_ms=now_ms)
                inputs = self._carry_out(effects)
        except Exception as error:  # noqa: BLE001 - whatever it is, half a step is done
            self.fail(error)
        finally:
            outbox.flush()
        self.metrics.note_turn(time.monotonic() - began)

    def _signal_life(self) -> None:
        """A large change blocks the loop and its ticks. Every member has the same work to do."""
        now_s = time.monotonic()
        if now_s >= self._signal_due_s and not (self._is_stopping or self._store.watch.change):
            self._signal_due_s = now_s + self.config.heartbeat_ms / 1000
            self._peers.send(self._replica.signal_life())

    def _take_inputs(self) -> list[Input]:
        inputs, self._inputs = self._inputs, []
        stall = self._store.stall
        if stall is not NORMAL and judge(stall, Write.OTHER) is Verdict.HOLD:
            now = self.loop.time()  # they are released at a later tick
            self._commands, self._waiters = self._held.hold(self._commands, self._waiters, now)
        elif self._held:
            self._refuse_overdue(self.loop.time())
            self._commands, self._waiters = self._held.release(self._commands, self._waiters)
        if self._commands:
            # A standby's must not be passed on to a leader of whom these inputs bring the news.
            at = len(inputs) if self._standby.state.phase == Phase.PRIMARY else 0
            inputs.insert(at, Propose(self._commands, self._waiters))
            self._commands, self._waiters = [], []
        if self._reads:
            inputs.append(Read(self._reads))
            self._reads = []
        if self._questions:
            inputs.append(AskLeases(self._questions))
            self._questions = []
        return inputs

    def _carry_out(self, effects: Effects) -> list[Input]:
        """Do what the replica wants; returns what follows from it at once.

        The order is decided, not chance:

        1. What followers have to write leaves first: they sync while this member does.
        2. This member's own write begins; the only voter syncs a small one here.
        3. Clients have their answers before peers get messages that no client waits for.
        4. Reads, refusals and events follow: they rest on what has been applied in this step.
        5. The log is cut after all writes, which may begin where it is cut.
        6. A snapshot takes the state's place once all answers that depend on it were sent.
        7. Peers and leader are followed last, and then this member ends if it must: who asked for
           its removal has heard of it.
        """
        self._standby.await_copy()
        follow: list[Input] = []
        answers_first = effects.replies and not effects.persist
        if effects.send and not answers_first:
            self._peers.send(effects.send)  # followers sync while this member does
        if effects.persist and not self._persist_inline(effects.persist, follow):
            self._store.log.submit(effects.persist)
        if effects.late_results:
            self._auditor.log_expired(*effects.late_results)
        for waiters, results in effects.replies:
            notify_applied(waiters, results)
        if effects.send and answers_first:  # clients wait for these, not for what is sent
            self.outbox.flush()
            self._peers.send(effects.send)
        if effects.reads_ready:
            notify_ready(effects.reads_ready)
        if effects.membership_done:
            notify_ready(effects.membership_done)
        if effects.lease_answers:
            notify_answered(effects.lease_answers)
        for command in effects.propose:
            self.propose(command, OwnWaiter(note=self._auditor.log_expired))
        for rejection in effects.rejected:
            notify_failed(rejection, self.metrics)
        self._subscribers.deliver()
        if effects.trim_log_to is not None:
            self._trim(effects.trim_log_to, effects.keep_log_after)
        for read in effects.read_kept:
            self._peers.kept_log.read(read)
        for wanted in effects.send_snapshot:
            self._peers.snapshots.send(wanted)
        if effects.install_snapshot is not None and self._store.watch.is_in_place():
            self._install(effects.install_snapshot)
        if effects.membership_changed:
            self._peers.follow_membership()
            self._note_level()
        if effects.leadership_changed:
            self._note_leader()
        if effects.diverged_at and self._store.watch.is_in_place():
            self._stop_diverged(effects)
        if effects.removed:
            self._peers.leave()
        return follow

    def _stop_diverged(self, effects: Effects) -> None:
        detail = (
            f"at index {effects.diverged_at} a majority has another state than this member: "
            "its files are kept; remove it, add it again with an empty directory"
        )
        reason = Reason.OUTDATED if effects.is_outdated else Reason.DIVERGED
        data_dir.mark_diverged(self.config, effects.diverged_at)
        record_reason(self._store.files.member, reason, detail)
        self.stop_process(detail, 1)

    def _trim(self, index: Index, needed_after: Index | None) -> None:
        """Trim the log. Entries that a follower needs are kept aside, up to the store's size."""
        keep_bytes = 0
        if needed_after is not None:
            keep_bytes = self._store.files.size_bytes()
        else:
            self._peers.kept_log.forget()
        self._store.log.trim(index, self.status.log_start_term, needed_after, keep_bytes)

    def _persist_inline(self, writes: Sequence[Persist], follow: list[Input]) -> bool:
        """Other voters can commit while this disk stalls, if the loop stays free (ADR 10)."""
        if not self.status.is_only_voter:
            return False
        log = self._store.log
        try:
            done = log.write_inline(writes)
        except LogError as error:
            self._store.disk_failed(error)
            return True
        if done:
            self._last_persisted = log.persisted
            follow.append(Persisted(self._last_persisted))
        return done

    def _note_level(self) -> None:
        level = self.status.membership.level
        if level != self._level:
            self._level = level
            _LOG.info("all members understand level %d: it is in use from now on", level)

    def _note_leader(self) -> None:
        notify_failed(Rejected(self._held.end_term(), Rejection.LEADER_CHANGED), self.metrics)
        _LOG.info("raft term %d, leader %x", self.term, self.leader_id)
        self._peers.note_leader()
        if self.leader_id != NO_MEMBER:
            self.metrics.leader_changes += 1
            self.metrics.leader_since_s = time.time()
            if self.metrics.leader_changes == 1:
                self._on_first_leader()
            self._refuse_overdue(self.loop.time())
            parked, self._parked = self._parked, deque()
            for _, command, waiter in parked:
                self.propose(command, waiter)

    def _install(self, wanted: InstallSnapshot) -> None:
        """Go on from a verified snapshot of the leader.

        The replica hears of it at once, not in the next turn: a flush in between would store its
        old applied index with the new rows.
        """
        machine = self._machine
        installed, applied, term, state = self._store.install(self._peers.snapshots.unpacked)
        seen_by_watchers = machine.state.kv.revision
        machine.replace(installed)
        notify_replaced(machine.local.hub.take_all(seen_by_watchers))
        for follow in self._carry_out(self._replica.step(SnapshotInstalled(applied, term, state))):
            self.feed(follow)
        _LOG.info("installed snapshot at index %d (wanted %d)", applied, wanted.index)
        self._peers.snapshots.installed()
