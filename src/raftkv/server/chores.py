"""Periodic tasks of a member."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from functools import partial
from statistics import median
from typing import Any, Final, Protocol

from etcdwire.errors import NO_LEADER
from etcdwire.messages import AlarmType
from raftkv.api.admission import Mode
from raftkv.api.audit.calls import audit_expired
from raftkv.api.calls import has_confirmed_history, when_current
from raftkv.api.host import Host, list_reached
from raftkv.api.v3.watch import WatchStream
from raftkv.api.waiters import OwnWaiter
from raftkv.replica.codecs.commands import CommandKind, encode_alarm, encode_compact, encode_expire
from raftkv.replica.inputs import Input, ProposeMembership
from raftkv.replica.state.standby import Phase
from raftkv.server.consensus.notifications import notify_listener
from raftkv.server.periodic.slow_disk import SlowDisk
from raftkv.server.process.notify import describe_serving, notify_systemd
from raftkv.server.process.steady_clock import TELL_TIME_MS
from raftkv.server.settings.config import Config
from raftkv.store.upkeep.auto_compaction import AutoCompaction
from raftkv.values import NO_MEMBER, Member, MembershipChange, MembershipChangeKind

PUBLISH_RETRY_S: Final = 1.0
TOKEN_SWEEP_MS: Final = 5000
COMPARE_DISKS_MS: Final = 1000
CLEAR_PERCENT: Final = 90
"""Of the quota: below it a member takes its NOSPACE alarm back."""
_LOG: Final = logging.getLogger("raftkv.chores")


def monotonic_ms() -> int:
    """Milliseconds of a clock that never jumps."""
    return time.monotonic_ns() // 1_000_000


class ChoresHost(Host, Protocol):
    """What chores need of the member besides."""

    config: Config

    def tell_time(self) -> None:
        """As leader, tell all members what time it is."""

    def feed(self, happened: Input) -> None:
        """Tell the replica in the next turn."""


class Chores:
    """Publishing, expiry, auth's followers, alarms, compaction."""

    def __init__(self, host: ChoresHost) -> None:
        self._host = host
        config = host.config
        self._publish_at = 0.0
        self._busy: set[str] = set()
        """Chores whose proposal is under way."""
        machine = host.machine
        self._checked_auth = (machine.auth, machine.auth.revision, machine.v2_auth.revision)
        self._sweep_tokens_at_ms = 0
        self._led_at_ms = monotonic_ms()
        self._progress_at_ms = self._led_at_ms + config.progress_ms
        self._serving = describe_serving(machine.standby)
        self._slow_disk = SlowDisk(config.election_ms)
        self._compare_disks_at_ms = 0
        self._tell_time_at_ms = 0
        self._compaction = AutoCompaction(config.compaction_mode, config.compaction_retention)

    def tick(self) -> None:
        """See what is due."""
        self._publish()
        self._tell_time()
        self._expire_v2()
        self._sweep_tokens()
        self._watch_quota()
        self._end_alarms_of_removed()
        self._compact()
        self._tell_watches()
        self._confirm_history()
        self._leave_slow_disk()
        self._tell_systemd()

    def _propose(
        self, name: str, command: bytes, note: Callable[[Any], None] = lambda _: None
    ) -> None:
        """Propose, at most once at a time for each chore; ``note`` gets the result."""
        self._busy.add(name)
        self._host.propose(command, OwnWaiter(lambda: self._busy.discard(name), note))

    @property
    def _leads(self) -> bool:
        return self._host.leader_id == self._host.member_id

    def _publish(self) -> None:
        """Tell the cluster this member's name and client URLs, until it knows them."""
        host = self._host
        me = host.membership.members.get(host.member_id)
        now = time.monotonic()
        if me is None or host.leader_id == NO_MEMBER or now < self._publish_at:
            return
        wanted = tuple(host.config.advertise_client)
        if me.name == host.name and me.client_urls == wanted:
            return
        self._publish_at = now + PUBLISH_RETRY_S
        member = Member(host.member_id, host.name, me.peer_urls, wanted)
        change = MembershipChange(MembershipChangeKind.PUBLISH, member)
        host.feed(ProposeMembership(change, OwnWaiter()))

    def _tell_time(self) -> None:
        now = monotonic_ms()
        if now >= self._tell_time_at_ms:
            self._tell_time_at_ms = now + TELL_TIME_MS
            self._host.tell_time()

    def _expire_v2(self) -> None:
        """As leader, say what time it is whenever a v2 TTL has run out.

        A read shows first that it still led at that time. One that has hung may have been replaced:
        it would pass its own time on to the next leader, and end keys that began by that one's.

        Very many keys end in slices, one right behind the other. All members apply an entry at the same
        time: if that took seconds they would lose their leader, and nobody could refresh a lock.
        """
        host = self._host
        if not self._leads or "v2" in self._busy:
            return
        due, now_ms, term = host.machine.tree.next_expiry_ms, host.now_ms, host.term
        if not due or due > now_ms:
            return

        def expire() -> None:
            self._busy.discard("v2")
            if self._leads and host.term == term:
                end_ms = host.machine.tree.find_slice_end_ms(now_ms)
                self._propose("v2", encode_expire(end_ms), partial(go_on, end_ms))

        def go_on(end_ms: int, result: object) -> None:
            audit_expired(host.audit, result)
            if end_ms < now_ms and isinstance(result, list):  # else it was all, or refused
                host.call_later(0, self._expire_v2)

        self._busy.add("v2")
        when_current(host, expire, lambda _: self._busy.discard("v2"))

    def follow_auth(self) -> None:
        """End calls whose permission is gone: before they are told what was written since.

        Users that replace those of a standby may differ at the same revision: etcd switches auth on
        without a new one, and a primary that was restored counts again.
        """
        machine = self._host.machine
        auth = (machine.auth, machine.auth.revision, machine.v2_auth.revision)
        if auth != self._checked_auth:
            self._checked_auth = auth
            for stream in list(self._host.watch_streams):
                notify_listener(stream, lambda one: one.recheck())

    def _sweep_tokens(self) -> None:
        """End unused tokens."""
        machine = self._host.machine
        if machine.auth.enabled:
            now = monotonic_ms()
            if now >= self._sweep_tokens_at_ms:
                self._sweep_tokens_at_ms = now + TOKEN_SWEEP_MS
                machine.tokens.sweep(now)

    def _watch_quota(self) -> None:
        """Raise this member's NOSPACE alarm when it is full, and end it when it no longer is.

        Both are entries, so that all members refuse and take the same commands.
        """
        host = self._host
        if host.leader_id == NO_MEMBER or "quota" in self._busy:
            return
        mine = (host.member_id, AlarmType.NOSPACE) in host.machine.alarms.active
        used, quota = host.used_bytes(), host.limits.quota_bytes
        if self._has_room() if mine else Mode.OVER_QUOTA in host.mode:
            _LOG.warning(
                "%s alarm NOSPACE: %d of %d bytes are in use", "ending" if mine else "raising",
                used, quota,
            )  # fmt: skip
            command = encode_alarm(
                CommandKind.MEMBER_ALARM, host.member_id, AlarmType.NOSPACE, is_raised=not mine
            )
            self._propose("quota", command)

    def _has_room(self) -> bool:
        """A standby needs no margin: only its primary could make one, and that may have no alarm."""
        host = self._host
        quota = host.limits.quota_bytes
        if host.machine.standby.phase == Phase.FOLLOWING:
            return Mode.OVER_QUOTA not in host.mode and host.live_bytes() < quota
        return host.used_bytes() * 100 < quota * CLEAR_PERCENT

    def _end_alarms_of_removed(self) -> None:
        """As leader, end the alarms of members that were removed: they no longer can."""
        host = self._host
        active = host.machine.alarms.active
        if not active or not self._leads or "alarms" in self._busy:
            return
        removed = host.membership.removed
        alarm = next((alarm for alarm in active if alarm[0] in removed), None)
        if alarm is not None:
            member, kind = alarm
            _LOG.warning("ending an alarm of member %x, which was removed", member)
            self._propose(
                "alarms", encode_alarm(CommandKind.MEMBER_ALARM, member, kind, is_raised=False)
            )

    def _tell_watches(self) -> None:
        """Progress to quiet watches; and to those that need a leader, that there is none."""
        host = self._host
        now = monotonic_ms()
        if host.leader_id != NO_MEMBER:
            self._led_at_ms = now
        elif now - self._led_at_ms > host.config.election_ms:
            self._led_at_ms = now
            for stream in list(host.streams_needing_leader):
                stream.finish(NO_LEADER)
        if now >= self._progress_at_ms:
            self._progress_at_ms = now + host.config.progress_ms
            for stream in list(host.watch_streams):
                if isinstance(stream, WatchStream):
                    stream.notify_progress()

    def _confirm_history(self) -> None:
        """Spare new watches a read round: they would miss what their client writes right behind them."""
        if self._host.leader_id != NO_MEMBER:
            has_confirmed_history(self._host)

    def _tell_systemd(self) -> None:
        """Tell when the cluster begins or ends to take writes."""
        serving = describe_serving(self._host.machine.standby)
        if serving != self._serving:
            self._serving = serving
            notify_systemd(serving)

    def _compact(self) -> None:
        """As leader, compact history beyond the retention."""
        host = self._host
        # A standby compacts as its primary does, and a copy gives its revisions another meaning.
        decides = self._leads and host.machine.standby.phase == Phase.PRIMARY
        if decides and "compaction" in self._busy:
            return
        kv = host.machine.kv
        revision = self._compaction.step(monotonic_ms(), kv.revision, leads=decides)
        if revision > kv.compact_revision:
            _LOG.info("compacting up to revision %d", revision)
            self._propose("compaction", encode_compact(revision, CommandKind.MEMBER_COMPACT))

    def _leave_slow_disk(self) -> None:
        """As leader, hand over to a voter whose disk is much faster, when that lasts."""
        host = self._host
        now = monotonic_ms()
        if not self._leads or now < self._compare_disks_at_ms:
            return
        self._compare_disks_at_ms = now + COMPARE_DISKS_MS
        metrics = host.metrics
        well = list_reached(host).intersection(host.membership.voters)
        own_s = list(metrics.log_syncs)
        to = self._slow_disk.step(now, own_s, {i: metrics.peer(i).appends for i in well})
        if to != NO_MEMBER:
            _LOG.warning(
                "syncs of the log take %.0f ms here, %s acknowledges in %.0f ms: it shall lead",
                median(own_s) * 1000, host.membership.members[to].name or f"{to:x}",
                median(metrics.peer(to).appends) * 1000,
            )  # fmt: skip
            host.transfer_leadership(to, OwnWaiter())
