"""Running an action or a backup job.

No action ends its hook with an error, and none waits for other units. Work that takes several hooks is
recorded in the peer relation, and `juju status` shows its progress.
"""

import logging
from dataclasses import replace

import ops

from etcd_charm.cluster.backups.jobs import Job
from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.reconcile.actions import drills, snapshots
from etcd_charm.reconcile.actions.context import ActionContext, ActionRefused
from etcd_charm.reconcile.actions.table import ACTIONS, Needs
from etcd_charm.reconcile.own_events import limiting_time
from kvclient import KvClientError
from kvclient.archive import ArchiveError

logger = logging.getLogger(__name__)

JOB_S = 1800
JOB_S_PER_GIB = 900
"""A job's time limit grows with the quota. With the default quota it is an hour."""


def run_action(context: ActionContext, name: str, event: ops.ActionEvent) -> None:
    """Apply an action's policy, run its handler, and report a known error as its failure."""
    action = ACTIONS[name]
    if neighbour := context.reconciler.find_neighbour():
        event.fail(f"the etcd on this machine is {neighbour}'s: run the action there")
        return
    try:
        context.reconciler.hook.recover()
        if event.params.get("cancel") is not True:
            _check_options(context, action.needs)
        if action.schedules_hook:
            context.reconciler.wake(f"after the action {name}")
        action.handler(replace(context, needs_goal_state=action.needs is not Needs.NOTHING), event)
    except (ActionRefused, Retry, NeedsOperator, ArchiveError, KvClientError) as problem:
        event.fail(str(problem))
    except OSError as error:
        place = f"{error.filename}: " if error.filename else ""
        event.fail(f"{place}{error.strerror or error}")


def _check_options(context: ActionContext, needs: Needs) -> None:
    if needs not in (Needs.USABLE_OPTIONS, Needs.VALID_OPTIONS):
        return
    juju = context.reconciler.observer.read_juju()
    if juju.problems and (needs is Needs.VALID_OPTIONS or not juju.has_settings):
        named = "; ".join(map(str, juju.problems))
        raise ActionRefused(f"nothing was done: wrong option {named}. Correct it first")


def run_job(context: ActionContext, job: Job) -> None:
    """Run a backup job that a timer or an earlier hook has started."""
    context = replace(context, needs_goal_state=False)
    try:
        context.reconciler.hook.recover()
        settings = context.reconciler.observer.read_juju(needs_goal_state=False).settings
        with limiting_time(JOB_S + JOB_S_PER_GIB * settings.quota_bytes // 2**30):
            if job is Job.RESTORE_DRILL:
                drills.run_if_due(context)
            else:
                snapshots.take_scheduled(context, job)
    except (Retry, NeedsOperator) as obstacle:
        logger.warning("no %s: %s", job.value.replace("_", " "), obstacle)
