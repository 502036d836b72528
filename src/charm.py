#!/usr/bin/env python3
"""The charm `etcd`: which events lead where, and nothing else.

Most events mean the same thing, "something may have changed", and run one reconciliation. What
cannot be deferred or repeated has a handler of its own: actions, teardown, and the status.
"""

import gc
import logging
from pathlib import Path

if __name__ == "__main__":
    gc.disable()  # until all is loaded: to look through it again and again takes a sixth of a hook

import ops

from etcd_charm.cluster.backups.jobs import Job
from etcd_charm.cluster.conditions import Level
from etcd_charm.cluster.facts import UnitName
from etcd_charm.reconcile.actions.context import ActionContext
from etcd_charm.reconcile.goal_state import GoalState, JujuGoalState
from etcd_charm.reconcile.lifecycle import Teardown
from etcd_charm.reconcile.own_events import discarding_writes_on_error
from etcd_charm.reconcile.reconciler import Reconciler
from etcd_charm.reconcile.relations.bags import ISSUED
from etcd_charm.reconcile.relations.credentials import remove_revision
from etcd_charm.workload.interfaces import Workload
from etcd_charm.workload.local import open_workload
from etcd_charm.workload.machine.paths import Paths

STATUSES = {
    Level.ACTIVE: ops.ActiveStatus,
    Level.WAITING: ops.WaitingStatus,
    Level.BLOCKED: ops.BlockedStatus,
    Level.MAINTENANCE: ops.MaintenanceStatus,
}


RELATION_EVENTS = {
    "cluster": ("created", "changed", "departed"),
    "certificates": ("created", "changed", "broken"),
    "db": ("created", "joined", "changed", "broken"),
    "proxy": ("created", "joined", "changed", "broken"),
    "etcd-client": ("joined", "changed", "broken"),
    "s3-parameters": ("created", "changed", "broken"),
    "cos-agent": ("created", "broken"),
}
"""By endpoint. The charm that upgrades the first applications lacks the last three."""


class ClusterWakeEvent(ops.EventBase):
    """A timer of this unit has run out. See `workload.engines.service.schedule_wake`."""


class BackupJobEvent(ops.EventBase):
    """A backup job is due. See `workload.backups.schedule`."""


class EtcdCharmEvents(ops.CharmEvents):
    """Juju's events and our own."""

    cluster_wake = ops.EventSource(ClusterWakeEvent)
    scheduled_snapshot = ops.EventSource(BackupJobEvent)
    triggered_snapshot = ops.EventSource(BackupJobEvent)
    weekly_drill = ops.EventSource(BackupJobEvent)


class EtcdCharm(ops.CharmBase):
    """Operates one unit of an etcd-compatible cluster."""

    on = EtcdCharmEvents()

    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        self._workload = self.make_workload()
        self._reconciler = Reconciler(self, self._workload, self.make_goal_state())
        self._teardown = Teardown(self.model, self._reconciler, self._workload)
        self._action_context = ActionContext(self, self._reconciler, self._workload)
        self._observe_changes()
        self._observe_teardown()
        self.framework.observe(self.on.secret_remove, self._on_secret_remove)
        for action in self.meta.actions:
            name = action.replace("-", "_")
            framework.observe(self.on[name].action, self._on_action)
        for job in Job:
            framework.observe(getattr(self.on, job.value), self._on_backup_job)
        framework.observe(self.on.collect_unit_status, self._on_collect_status)
        framework.observe(self.on.collect_app_status, self._on_collect_app_status)

    def make_workload(self) -> Workload:
        """Return this machine's workload. Tests return fakes."""
        return open_workload(Paths(charm=Path(self.charm_dir)))

    def make_goal_state(self) -> GoalState:
        """Return what names the units. Tests return a fake."""
        return JujuGoalState()

    def _observe_changes(self) -> None:
        """Say what means "something may have changed".

        Juju sends a relation-changed after each relation-joined, so that one is left out. Hooks
        that are left out stand in `unobserved-hooks`: `dispatch` starts no Python for them.
        """
        on = self.on
        events: list[ops.BoundEvent] = [
            on.install,
            on.start,
            on.upgrade_charm,
            on.config_changed,
            on.leader_elected,
            on.update_status,
            on.cluster_wake,
            on.secret_changed,
            on["data"].storage_attached,
        ]
        for endpoint, kinds in RELATION_EVENTS.items():
            if endpoint in self.meta.relations:
                events += [getattr(on[endpoint], f"relation_{kind}") for kind in kinds]
        for event in events:
            self.framework.observe(event, self._on_change)

    def _observe_teardown(self) -> None:
        self.framework.observe(self.on["data"].storage_detaching, self._on_leaving)
        self.framework.observe(self.on["cluster"].relation_broken, self._on_peers_broken)
        self.framework.observe(self.on.stop, self._on_leaving)
        self.framework.observe(self.on.remove, self._on_remove)

    def _on_change(self, event: ops.EventBase) -> None:
        if isinstance(event, ops.RelationDepartedEvent):
            # Juju skips a departing peer's last changes for a busy unit.
            goal_state = self._reconciler.observer.goal_state
            bag = goal_state.read_leaver(event.relation.id, UnitName(event.unit.name))
            self._reconciler.publisher.recover_issued(bag.get(ISSUED, ""))
        if not self._reconciler.find_neighbour():
            if isinstance(event, ops.InstallEvent | ops.StartEvent | ops.UpgradeCharmEvent):
                self._workload.store.model.note(missing_resources={})  # one may be attached
            self._workload.host.drop_leftovers()
        self._reconciler.run(is_wake=isinstance(event, ClusterWakeEvent))

    def _on_secret_remove(self, event: ops.SecretRemoveEvent) -> None:
        if self.unit.is_leader():
            remove_revision(event.secret, event.revision)

    def _on_backup_job(self, event: ops.EventBase) -> None:
        from etcd_charm.reconcile.actions import dispatch  # noqa: PLC0415 - hooks need none of it

        dispatch.run_job(self._action_context, Job(event.handle.kind))

    def _on_leaving(self, _event: ops.EventBase) -> None:
        self._teardown.leave()

    def _on_peers_broken(self, _event: ops.EventBase) -> None:
        self._teardown.leave_peers()

    def _on_remove(self, _event: ops.RemoveEvent) -> None:
        self._teardown.remove()

    def _on_action(self, event: ops.ActionEvent) -> None:
        """See `reconcile/actions/table.py` for the handlers."""
        from etcd_charm.reconcile.actions import dispatch  # noqa: PLC0415 - hooks need none of it

        name = ops.JujuContext.from_environ().action_name
        assert name is not None
        dispatch.run_action(self._action_context, name, event)

    def _on_collect_status(self, event: ops.CollectStatusEvent) -> None:
        report = self._reconciler.describe().unit
        event.add_status(STATUSES[report.level](report.message))

    def _on_collect_app_status(self, event: ops.CollectStatusEvent) -> None:
        report = self._reconciler.describe().app
        if report is not None:
            event.add_status(STATUSES[report.level](report.message))


if __name__ == "__main__":
    # Each line is a process; what ops says of the hook, Juju says as well.
    logging.getLogger().addFilter(lambda line: line.levelno > logging.DEBUG)
    gc.freeze()  # nothing that is loaded is looked through again
    gc.enable()
    with discarding_writes_on_error():
        ops.main(EtcdCharm)
