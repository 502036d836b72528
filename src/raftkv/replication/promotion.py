"""A planned promotion: the primary stops, the standby catches up, then it takes over.

Should this member end on the way, the primary takes writes again as soon as the next leader's poller
finds it stopped; a raftkvd also by itself. Or it has retired in our favour: then that poller promotes.
"""

from __future__ import annotations

import contextlib
import logging
import time
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from typing import Final

from etcdwire.errors import ApiError, Code, RequestError
from etcdwire.own_services.standby import PROMOTED_ALREADY, is_stop_mark
from kvclient import KvClientError
from kvclient import RequestError as Refused
from kvclient.archive.phases import read_status
from kvclient.methods.versions import read_versions
from raftkv.api.admission import Mode
from raftkv.api.v3.standby import NOT_HERE, STOP_LEFT
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.replica.state.standby import (
    Phase,
    StandbyCommand,
    StandbyOp,
    StandbyState,
    describe,
    read_description,
)
from raftkv.replication.disk_space import DiskSpace
from raftkv.replication.etcd_stop import (
    KIND,
    StoppedEtcd,
    demand_one_release,
    is_mark_of,
    make_mark,
)
from raftkv.replication.poller import MetadataPoller
from raftkv.replication.proposals import (
    NOT_LEADING,
    NotAppliedError,
    Target,
    ask_loop,
    confirm_leadership,
    is_successor,
    list_client_urls,
    list_names,
    propose,
)
from raftkv.replication.raftkvd_stop import StoppedRaftkvd, UnconfirmedError, demand_prepared
from raftkv.replication.state import Stage, State
from raftkv.replication.verification import Comparison

CATCH_UP_S: Final = 15.0
"""Less than a primary waits before it goes on by itself."""
COMPARISON_S: Final = 10.0
OWN_COMPARISON_S: Final = 3.0
"""Each attempt compares for so long, and waits as long for an answer: a large store would take minutes."""
OWN_COMPARISONS_MAX: Final = 3
"""If they fail before that time is over: a primary may compact more often than it can be compared."""
READY_S: Final = 0.5
"""The primary is stopped once a revision that it has named is here so soon after its answer."""
CHECK_EVERY_S: Final = 0.005
CHAINED: Final = (
    "the cluster that this one follows is itself a standby, of {}: promote that one first, or follow "
    "its primary"
)
MUTUAL: Final = (
    "the cluster that this one follows is a standby of this one, so neither takes writes: take over with "
    "`standby promote --force` at the one that has more revisions, or at either if they have as many"
)
FULL: Final = (
    "this standby would take no writes, as its own quota or disk is full (NOSPACE): raise its "
    "--quota-backend-bytes, or delete and compact at the primary, and defragment here"
)
DISKS_FULL: Final = "members of this standby would refuse writes: free space on the disk of {}"
DAMAGED: Final = (
    "this standby would take no writes, as the data of a member was found damaged (alarm CORRUPT): "
    "replace that member, then end the alarm"
)
MIXED: Final = (
    "an earlier release stops an etcd in another way, so a change of leaders could leave both clusters "
    "taking writes, or neither: upgrade {} first"
)
COMPARING: Final = (
    "after a break this standby is still comparing its data with the primary's: try again in a while. "
    "If the primary compacts more often than it can be compared, pause its compactions"
)
CHANGED: Final = "meanwhile this standby began a new copy, or was promoted by force"
RAFTKVD_LEFT: Final = "it goes on by itself within 30 seconds, if it has a quorum"
ETCD_LEFT: Final = (
    "it goes on once this standby reaches it again; until then, unless a standby took over, run "
    "`etcdctl alarm disarm` there"
)
RAFTKVD_UNFINISHED: Final = (
    "the primary has stopped, but this member could not finish the promotion"
)
ETCD_UNFINISHED: Final = "the primary may take writes again at any moment, as this member could not finish the promotion"
"""Whoever leads next ends the alarm, unless the command is in its log."""
PENDING: Final = (
    "This standby may still take over, also after a restart or once it has a quorum again, so do not let "
    "the primary go on yourself"
)
"""The command may be in a member's log, and nobody asks the primary again when it is committed."""
_FAILURES: Final = UnconfirmedError, KvClientError, NotAppliedError, DamagedDatabaseError, OSError
_LOG: Final = logging.getLogger("raftkv.following")


class _ReplacedError(Exception):
    """This member leads no more, and has not begun: who asked goes to the next leader."""


def _has_passed(deadline_s: float) -> bool:
    return time.monotonic() >= deadline_s


class Promotion:
    """One attempt. Each check raises ``NotAppliedError`` with the reason to refuse."""

    def __init__(
        self,
        target: Target,
        poller: MetadataPoller,
        done: Callable[[ApiError | float], None],
        *,
        ask_disks: Callable[[], DiskSpace],
        outdated: Sequence[str] = (),
        is_rehearsal: bool = False,
    ) -> None:
        """``done`` is called on the loop; see ``api.interfaces.StandbyControl.switch_over``.

        ``outdated``: the names of the members whose release knows no marks of alarms.
        """
        self._target = target
        self._poller, self._source = poller, poller.source
        self._replication = poller.replication
        self._done = done
        self._ask_disks = ask_disks
        self._outdated = outdated
        self._is_rehearsal = is_rehearsal
        self._way_out = ""
        """How the primary takes writes again; empty unless this attempt may have stopped it."""
        self._term = target.consensus.term
        """A later leader, which may be this member again, lets the primary go on."""
        self._number = target.replicated.standby.number

    def run(self) -> None:
        """Try, and tell what came of it."""
        result: ApiError | float
        if not self._is_rehearsal:
            self._replication.send(State.promotion_reached, Stage.PREPARING)
        try:
            result = self._rehearse() if self._is_rehearsal else self._switch()
        except _ReplacedError:
            result = NOT_HERE.copy()
        except _FAILURES as problem:
            result = self._judge(problem)
        except Exception as problem:  # noqa: BLE001 - our bug: who asked hears of it
            _LOG.exception("a promotion failed")
            result = RequestError(Code.INTERNAL, f"raftkv: {type(problem).__name__}: {problem}")
        finally:
            if self._way_out:
                self._replication.send(State.stop_seen, time.monotonic())
            self._replication.send(State.promotion_reached, Stage.IDLE)
            self._source.client.close()
        with contextlib.suppress(RuntimeError):  # the member stops
            self._target.loop.call_soon_threadsafe(self._done, result)

    def _judge(self, problem: Exception) -> ApiError | float:
        """What to say of an attempt that did not get through. Another one may have, at any step."""
        if isinstance(problem, UnconfirmedError) and not self._has_taken_over():
            text = f"raftkv: {problem}. {PENDING}. See `standby status` in a moment"
            return RequestError(Code.UNAVAILABLE, text)
        primary = self._describe_primary()  # first: that may take long
        if not self._has_taken_over():
            text = f"raftkv: not promoted{primary}: {problem}"
            return RequestError(Code.FAILED_PRECONDITION, text)
        revision = self._target.replicated.standby.promoted_at
        text = f"raftkv: {PROMOTED_ALREADY.format(revision)}"
        if not 0 < self._replication.state.retired_revision <= revision:
            return RequestError(Code.FAILED_PRECONDITION, f"{text}, perhaps by force{primary}")
        return RequestError(Code.FAILED_PRECONDITION, text) if self._is_rehearsal else 0.0

    def _describe_primary(self) -> str:
        """What became of the primary. The call that ends its stop may have failed, too."""
        if not self._way_out:
            is_plain = self._replication.state.retirement or self._is_rehearsal
            return "" if is_plain else ", this attempt did not stop the primary"
        with contextlib.suppress(KvClientError):
            part, stops = self._read_stops()
            if part.phase == Phase.RETIRED:
                return f", and the primary is {describe(part)}"
            if not any(stops):
                return "" if stops else ", the primary goes on"
        if self._way_out == ETCD_LEFT and self._has_taken_over():  # no poll ends its alarm now
            return ", and the primary may take writes unless its alarm CORRUPT is on"
        return f", and the primary may still refuse writes ({self._way_out})"

    def _read_stops(self) -> tuple[StandbyState, list[bool]]:
        """The primary's part, and for each stop whether it is this standby's. A quorum confirms both."""
        target, source = self._target, self._source
        part = read_description(source.list_errors(source.read_header()))
        stops = [
            is_mark_of(alarm.member_id, target.consensus.cluster_id, list_names(target))
            for alarm in source.client.alarm_list()
            if alarm.kind == KIND or is_stop_mark(alarm.member_id)
        ]
        if part.phase != Phase.PRIMARY:
            is_for_us = is_successor(list_client_urls(target), part.other)
            stops.append(is_for_us and part.phase == Phase.HANDING_OVER)
        return part, stops

    def _rehearse(self) -> float:
        """Everything but the commands that stop and begin; returns how long it took."""
        self._prepare()
        if read_status(self._source.client) is not None:
            demand_prepared(self._source.client)
        began_s = time.monotonic()
        self._fetch_rest()
        return time.monotonic() - began_s

    def _fetch_rest(self) -> int:
        """Bring over what is missing; returns the primary's revision."""
        source = self._source
        self._catch_up(source.read_header().revision)
        self._poller.poll(is_whole=True)
        revision = source.read_header().revision
        self._catch_up(revision)
        self._demand_room()
        self._demand_copy()
        self._demand_verified()
        return revision

    def _switch(self) -> float:
        self._prepare()
        confirm_leadership(self._target)  # a former leader's token is here then
        self._note(token=self._target.replicated.standby.token or self._target.new_id())
        self._replication.send(State.promotion_reached, Stage.SWITCHING)
        began_s = time.monotonic()
        primary = self._stop_primary()
        try:
            if isinstance(primary, StoppedRaftkvd):
                self._note(hand_over=primary.number)
            else:
                self._demand_primary()  # a standby that stops it later sees our alarm
            revision = self._fetch_rest()
            primary.retire()
        except BaseException:
            primary.go_on()
            raise
        command = StandbyCommand(StandbyOp.PROMOTE, self._number, after=revision)
        try:
            propose(self._target, command, self._term)
        except NotAppliedError as error:
            # Even if its alarm is still on: a later leader's call that ends it may be on its way.
            if isinstance(primary, StoppedEtcd):
                raise UnconfirmedError(f"{ETCD_UNFINISHED}: {error}") from None
            if not self._has_taken_over():  # by the poller, or by force
                raise UnconfirmedError(f"{RAFTKVD_UNFINISHED}: {error}") from None
        return time.monotonic() - began_s

    def _note(self, *, token: int = 0, hand_over: int = 0) -> None:
        """Replicate how the next leader can tell this attempt from another standby's."""
        self._demand_copy()
        command = StandbyCommand(StandbyOp.ROWS, self._number, token=token, hand_over=hand_over)
        propose(self._target, command, self._term)

    def _prepare(self) -> None:
        """Do all that can be done while the primary takes writes."""
        self._await_verification()
        self._demand_disks()
        self._demand_room()
        self._poller.poll(is_whole=True)
        self._demand_standby()
        status = read_status(self._source.client)
        if status is None:
            self._demand_primary()
            if self._outdated:
                raise NotAppliedError(MIXED.format(", ".join(self._outdated)))
            demand_one_release(chain.from_iterable(read_versions(self._source.client)))
            self._poller.copy_passwords()
        elif status.phase in ("copying", "following"):
            is_mutual = is_successor(list_client_urls(self._target), status.other)
            raise NotAppliedError(MUTUAL if is_mutual else CHAINED.format(status.other))
        self._compare_histories()  # without a result, the unbroken session vouches for it
        self._draw_level()
        self._await_verification()  # the calls above outlast a break
        self._demand_disks()  # what has arrived meanwhile may have filled them
        self._demand_standby()

    def _compare_histories(self) -> bool:
        """Compare with the cluster that will be stopped, as far as that is quickly done.

        No break reveals a primary that was replaced while the session hangs, or while a load balancer
        keeps the session with the former one. If the primary has compacted the standby's revision, the
        next attempt catches up first. Returns whether the history was verified.

        Raises:
            NotAppliedError: it has another history, and a new copy follows; or see ``_draw_level``.
        """
        for count in range(OWN_COMPARISONS_MAX):
            if count:
                self._draw_level()
                self._poller.poll(is_whole=True)  # brings the compaction
            is_over = partial(_has_passed, time.monotonic() + OWN_COMPARISON_S)
            try:
                verdict = Comparison(self._target, self._source, is_over, OWN_COMPARISON_S).run()
            except (KvClientError, NotAppliedError) as error:
                _LOG.debug("comparing with the primary: %s", error)
                if is_over() or self._has_taken_over():
                    return False
                continue
            if verdict.is_forked:
                self._replication.report_fork(self._number, f"the primary {verdict.reason}")
                raise NotAppliedError(f"the primary {verdict.reason}: see `standby status`")
            return verdict.is_verified
        return False

    def _demand_primary(self) -> None:
        """Check the role of an apparent etcd: it may be a raftkvd behind etcd's proxy."""
        source = self._source
        part = read_description(source.list_errors(source.read_header()))
        if part.phase == Phase.FOLLOWING:
            raise NotAppliedError(CHAINED.format(part.other))
        if part.phase != Phase.PRIMARY:
            raise NotAppliedError(f"the primary is {describe(part)}")

    def _demand_disks(self) -> None:
        """Ask all voters for free space before the pause, which a silent one would prolong."""
        if full := self._ask_disks().full:
            raise NotAppliedError(DISKS_FULL.format(", ".join(full)))

    def _draw_level(self) -> None:
        """Wait until this standby is close behind its primary."""
        deadline = time.monotonic() + CATCH_UP_S
        while True:
            revision = self._source.read_header().revision
            began = time.monotonic()  # a distant primary alone takes longer than ``READY_S``
            try:
                self._catch_up(revision, deadline)
            except NotAppliedError:
                behind = revision - self._target.replicated.kv.revision
                raise NotAppliedError(
                    f"this standby is {behind} revisions behind and does not catch up"
                ) from None
            if time.monotonic() - began <= READY_S:
                return

    def _await_verification(self) -> None:
        """Wait until the primary is known to have this standby's history."""
        deadline = time.monotonic() + COMPARISON_S
        while not (state := self._replication.state).error:
            if state.is_verified or self._has_taken_over():
                return
            if self._is_replaced():
                raise _ReplacedError  # its verification has ended with that
            if state.retirement:
                raise NotAppliedError(state.retirement)
            if time.monotonic() > deadline:  # the verification may be backing off for minutes
                if not (state.is_open and self._compare_histories()):
                    raise NotAppliedError(COMPARING)
                self._replication.send(State.verified, state.epoch)
                self._demand_verified()
            time.sleep(CHECK_EVERY_S)
        raise NotAppliedError(state.error)

    def _demand_verified(self) -> None:
        """Refuse after a break in the pause: another cluster may have been stopped."""
        state = self._replication.state
        if state.error or not state.is_verified:
            raise NotAppliedError(state.error or COMPARING)

    def _is_replaced(self) -> bool:
        return (self._target.consensus.leader_id, self._target.consensus.term) != (
            self._target.consensus.member_id,
            self._term,
        )

    def _has_taken_over(self) -> bool:
        """Whether a poll has completed what a leader before had begun, or somebody used force."""
        return self._target.replicated.standby.phase == Phase.PRIMARY

    def _demand_standby(self) -> None:
        """End an attempt that another one has overtaken: no more changes arrive."""
        if self._has_taken_over():
            raise NotAppliedError(CHANGED)

    def _demand_room(self) -> None:
        """Refuse while an alarm, or this member's disk, would stop writes here."""
        alarms = self._target.replicated.alarms
        if alarms.is_stopped:  # first: NOSPACE may be on as its guard
            raise NotAppliedError(f"this standby would take no writes, as {STOP_LEFT}")
        if ask_loop(self._target, self._target.backend.probe_full_disk):
            raise NotAppliedError(DISKS_FULL.format(self._target.name))
        if alarms.is_full or self._target.admission.mode is not Mode.NORMAL:
            raise NotAppliedError(FULL)
        if alarms.is_corrupt:
            raise NotAppliedError(DAMAGED)

    def _demand_copy(self) -> None:
        """Refuse if the standby has begun a new copy, or was promoted by force."""
        state = self._target.replicated.standby
        if (state.phase, state.number) != (Phase.FOLLOWING, self._number):
            raise NotAppliedError(CHANGED)

    def _stop_primary(self) -> StoppedRaftkvd | StoppedEtcd:
        """Let the primary take no more writes."""
        target, client = self._target, self._source.client
        self._way_out = RAFTKVD_LEFT  # a call may arrive and get no answer
        try:
            return StoppedRaftkvd(client, list_client_urls(target), target.consensus.cluster_id)
        except Refused as error:
            if error.code != Code.UNIMPLEMENTED:
                raise
        self._way_out = ETCD_LEFT
        mark = make_mark(target.consensus.cluster_id, list_names(target), target.new_id())
        return StoppedEtcd(client, mark)

    def _catch_up(self, revision: int, deadline: float | None = None) -> None:
        deadline = deadline or time.monotonic() + CATCH_UP_S
        while self._target.replicated.kv.revision < revision:
            self._demand_standby()
            state = self._replication.state
            if state.stage is Stage.SWITCHING and (state.error or self._is_replaced()):
                raise NotAppliedError(state.error or NOT_LEADING)  # as writers wait
            if time.monotonic() > deadline:
                raise NotAppliedError(f"revision {revision} did not arrive in {CATCH_UP_S:.0f} s")
            time.sleep(CHECK_EVERY_S)
