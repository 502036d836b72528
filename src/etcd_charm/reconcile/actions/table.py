"""Every action of `actions.yaml`, with its handler and its policy."""

import enum
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

import ops

from etcd_charm.reconcile.actions import (
    credentials,
    drills,
    health,
    maintenance,
    members,
    refresh,
    restoring,
    reverting,
    snapshots,
)
from etcd_charm.reconcile.actions.context import ActionContext


class Needs(enum.Enum):
    """What has to be in order before an action runs. Each level includes those above it."""

    NOTHING = enum.auto()
    """It asks the running members, so it works with invalid options and without goal-state."""
    GOAL_STATE = enum.auto()
    """It depends on which units are joining or leaving."""
    USABLE_OPTIONS = enum.auto()
    """It writes the member's files, from the current options or else the last valid ones."""
    VALID_OPTIONS = enum.auto()
    """It starts a new cluster, which all units have to follow at once.

    Units of an older charm do nothing while an option is invalid. They would follow hours later, and
    discard what was written meanwhile.
    """


class Action(NamedTuple):
    """A row of the table."""

    handler: Callable[[ActionContext, ops.ActionEvent], None]
    needs: Needs = Needs.USABLE_OPTIONS
    schedules_hook: bool = False
    """If the action is interrupted, a hook completes its steps or deletes its temporary files."""


ACTIONS: Final[Mapping[str, Action]] = {
    "adopt-data": Action(members.adopt_data, Needs.VALID_OPTIONS, schedules_hook=True),
    "alarm-disarm": Action(maintenance.disarm_alarms, Needs.NOTHING),
    "alarm-list": Action(maintenance.list_alarms, Needs.NOTHING),
    "bootstrap-again": Action(members.bootstrap_again, Needs.VALID_OPTIONS),
    "check-consistency": Action(maintenance.check_consistency, Needs.NOTHING),
    "compact": Action(maintenance.compact, Needs.NOTHING),
    "debug": Action(maintenance.pack_debug_bundle, Needs.NOTHING),
    "defrag": Action(maintenance.defragment, Needs.NOTHING),
    "diagnose": Action(maintenance.diagnose, Needs.NOTHING),
    "generate-client-certificates": Action(credentials.issue_client_certificate),
    "health": Action(health.check_health, Needs.NOTHING),
    "list-certificates": Action(credentials.list_certificates, Needs.NOTHING),
    "list-snapshots": Action(snapshots.list_snapshots, Needs.NOTHING),
    "members": Action(members.list_members, Needs.NOTHING),
    "package-client-credentials": Action(credentials.package_credentials),
    "pause": Action(members.pause),
    "pre-refresh-check": Action(refresh.check_before_refresh),
    "promote": Action(members.promote_standby),
    "rebuild-cluster": Action(members.rebuild_cluster, Needs.VALID_OPTIONS),
    "remove-member": Action(members.remove_member, Needs.GOAL_STATE),
    "restore": Action(restoring.restore, Needs.VALID_OPTIONS, schedules_hook=True),
    "restore-drill": Action(drills.run_drill, schedules_hook=True),
    "resume": Action(members.resume, schedules_hook=True),
    "resume-refresh": Action(refresh.resume_refresh),
    "revert": Action(reverting.revert_prefix, schedules_hook=True),
    "revoke-client-certificate": Action(credentials.revoke_certificate, schedules_hook=True),
    "rotate-ca": Action(credentials.rotate_ca, schedules_hook=True),
    "rotate-certificates": Action(credentials.rotate_certificates, schedules_hook=True),
    "snapshot": Action(snapshots.take_snapshot, Needs.NOTHING),
    "status-detail": Action(health.list_conditions, Needs.NOTHING),
    "transfer-leadership": Action(members.transfer_leadership, Needs.NOTHING),
    "verify-snapshot": Action(restoring.verify_snapshot, schedules_hook=True),
}
