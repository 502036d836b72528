"""Teardown of storage and units.

The only hooks of this charm that may fail on purpose: Juju repeats a removal that would cost the
cluster its quorum or its data until it is safe, or until the operator forces it.
"""

import logging
from contextlib import suppress
from dataclasses import replace

import ops

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import NO_MEMBER, ClusterView, Facts
from etcd_charm.cluster.members.leaving import (
    LEAVE_PAUSE_S,
    LEAVE_TRIES,
    NO_QUORUM,
    Farewell,
    LeaveDecision,
    decide_leave,
    is_removal_known,
)
from etcd_charm.cluster.members.membership import decide_ghosts
from etcd_charm.reconcile.reconciler import Reconciler
from etcd_charm.reconcile.relations.credentials import now
from etcd_charm.workload.interfaces import Workload

logger = logging.getLogger(__name__)


class CannotLeave(Exception):  # noqa: N818 - what `juju debug-log` shows
    """The cluster does not let this unit go: the hook fails, and Juju repeats it."""


class Teardown:
    """Takes this unit out of the cluster, if it is really going, and stops the engine."""

    def __init__(self, model: ops.Model, reconciler: Reconciler, workload: Workload) -> None:
        self._model = model
        self._reconciler = reconciler
        self._service = workload.service
        self._api = workload.api
        self._certificates = workload.certificates
        self._host = workload.host
        self._store = workload.store

    def leave(self) -> None:
        """Leave and stop, as far as this hook is about leaving at all.

        Raises:
            CannotLeave: if the removal stays refused.
        """
        if self._reconciler.find_neighbour():
            return  # the etcd here is another unit's
        tries, last = 0, LeaveDecision(Farewell.RETRY)
        while True:
            decision = self._decide()
            if decision.farewell is Farewell.SERVE:
                self._reconciler.wake(decision.reason)  # Juju sends no hook once it is gone
                return
            if decision.farewell is Farewell.STOP or self._try_leaving(decision):
                logger.info("stopping the engine: %s", decision.reason or "it has left")
                self._service.stop()
                self._reconciler.conclude()
                return
            tries = tries + 1 if decision.farewell is last.farewell else 1
            if tries == 1:
                self._begin_waiting(decision)
            if decision.farewell is Farewell.RETRY and decision.reason != last.reason:
                self._show_hold(decision.reason)
            last = decision
            if tries >= decision.tries:
                break
            self._host.sleep(LEAVE_PAUSE_S)
        if decision.farewell is Farewell.ABANDON:
            logger.warning("leaving without removal from the member list: %s", decision.reason)
            self._service.stop()
            self._store.member.note(has_left=True)
            return
        raise CannotLeave(decision.reason or "the cluster refuses the removal")

    def leave_peers(self) -> None:
        """Leave now, because no later hook can read the peer relation.

        Once its agent has restarted, Juju forgets which relation is between peers. It then breaks
        that one too before `stop`.

        Raises:
            CannotLeave: if the removal stays refused. The relation then stays as well.
        """
        if self._reconciler.find_neighbour():
            return
        with suppress(Retry):
            if not self._reconciler.observer.read_juju().is_dying:
                return  # the application is being removed, and this unit's turn is still to come
        self.leave()
        self._store.member.note(has_left=True)

    def _begin_waiting(self, decision: LeaveDecision) -> None:
        """Do what a wait needs at its start.

        Raises:
            CannotLeave: if the wait can only end between two tries of this hook.
        """
        match decision.farewell:
            case Farewell.TAKE_PART:
                self._reconciler.wake(decision.reason)
                raise CannotLeave(decision.reason)
            case Farewell.START:
                self._service.start()
            case Farewell.STAY:
                logger.info("not stopping the engine: %s", decision.reason)
                self._model.unit.status = ops.MaintenanceStatus(decision.reason)

    def _show_hold(self, reason: str) -> None:
        """Say it now: a hook that fails collects no status, and a leaver stays the Juju leader."""
        self._model.unit.status = ops.MaintenanceStatus(f"not leaving yet: {reason}")
        if reason == NO_QUORUM and self._model.unit.is_leader():
            message = f"{self._reconciler.unit} cannot leave: no quorum answers"
            self._model.app.status = ops.BlockedStatus(message)

    def _decide(self) -> LeaveDecision:
        try:
            self._reconciler.hook.recover()
            juju = self._reconciler.observer.read_juju()
            if wanted := juju.describe_wanted():
                with suppress(OSError):  # a full disk keeps nobody from leaving
                    self._certificates.replace_lapsed(wanted, now())
            facts = self._reconciler.hook.observe(juju)
        except Retry as obstacle:
            return LeaveDecision(Farewell.RETRY, reason=str(obstacle))
        if facts.is_dying and facts.units_alive and facts.view is not None:
            # Members are asked themselves: Juju shows a dying unit old databags, or none.
            full = self._api.list_full(facts.view)
            facts = replace(facts, view=facts.view.mark_full(full))
        decision = decide_leave(facts)
        if facts.view is not None and decision.farewell not in (Farewell.SERVE, Farewell.STOP):
            self._apply_ghost_rule(facts, facts.view, decision)
        return decision

    def _apply_ghost_rule(self, facts: Facts, view: ClusterView, decision: LeaveDecision) -> None:
        """Record absent members, also when the hook fails, and remove those absent for too long."""
        step, absent = decide_ghosts(facts, view)
        self._store.absence.note(absences=absent)
        if step is None or not decision.helpers:
            return
        try:
            self._api.remove_member(decision.helpers[:1], step.member_id)
        except Retry as obstacle:
            logger.info("a member without a unit stays for now: %s", obstacle)

    def _try_leaving(self, decision: LeaveDecision) -> bool:
        """Ask the survivors once; return whether all of them know."""
        if decision.farewell is not Farewell.LEAVE or not decision.helpers:
            return False
        try:
            if decision.hand_over_to != NO_MEMBER:
                self._api.transfer_leadership(decision.own_url, decision.hand_over_to)
            self._api.remove_member(decision.helpers[:1], decision.member_id)
        except Retry as obstacle:
            logger.info("not removed yet: %s", obstacle)
            return False
        for _ in range(LEAVE_TRIES):
            if is_removal_known(self._api.read_member_lists(decision.helpers), decision.member_id):
                self._store.member.note(has_left=True)
                return True
            self._host.sleep(LEAVE_PAUSE_S)
        return False

    def remove(self) -> None:
        """Remove keys and the service from the machine. The data stays on its storage."""
        if not self._reconciler.find_neighbour():
            self._host.remove_unit(self._reconciler.unit)
