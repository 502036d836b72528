"""Dispatch of actions.

No action ends the hook in an error, and none waits for other units: what takes several hooks is
recorded for all units, and `juju status` says how far it is.
"""

import json
import logging
from collections.abc import Callable
from dataclasses import replace

import ops

from etcd_charm.cluster import status
from etcd_charm.cluster.backups.jobs import Job
from etcd_charm.cluster.conditions import Condition, Level
from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.cluster.facts import name_member
from etcd_charm.cluster.plan import decide
from etcd_charm.reconcile.actions.context import ActionContext, ActionRefused
from etcd_charm.reconcile.actions.credentials import CredentialActions
from etcd_charm.reconcile.actions.drills import DrillActions
from etcd_charm.reconcile.actions.maintenance import MaintenanceActions
from etcd_charm.reconcile.actions.members import MemberActions
from etcd_charm.reconcile.actions.refresh import RefreshActions
from etcd_charm.reconcile.actions.reverting import RevertActions
from etcd_charm.reconcile.actions.snapshots import SnapshotActions
from etcd_charm.reconcile.loop import Reconciler
from etcd_charm.workload.engines.interface import Workload
from kvclient.archive import ArchiveError

logger = logging.getLogger(__name__)

Work = Callable[[ops.ActionEvent], None]

INDEPENDENT = frozenset(
    {
        "alarm-disarm",
        "alarm-list",
        "check-consistency",
        "compact",
        "debug",
        "defrag",
        "diagnose",
        "health",
        "list-certificates",
        "list-snapshots",
        "members",
        "remove-member",
        "snapshot",
        "status-detail",
        "transfer-leadership",
    }
)
"""They ask the running members, and need no option."""
WITHOUT_GOAL_STATE = INDEPENDENT - {"remove-member"}
"""They do not depend on which units are joining or leaving."""
FOUNDING = frozenset({"adopt-data", "bootstrap-again", "rebuild-cluster", "restore"})
"""They begin a cluster anew, which all units have to follow at once.

Units of an earlier charm do nothing beside a wrong option. They would follow when it is corrected,
hours later, and what was written meanwhile would be lost.
"""
FOLLOWED = frozenset(
    {"adopt-data", "resume", "revoke-client-certificate", "rotate-ca", "rotate-certificates"}
)
"""They change this machine in several steps. A hook follows, in case they are cut short."""


class Actions:
    """The actions of `actions.yaml`."""

    def __init__(self, charm: ops.CharmBase, reconciler: Reconciler, workload: Workload) -> None:
        self.context = ActionContext(charm, reconciler, workload)

    def _list_work(self) -> dict[str, Work]:
        members = MemberActions(self.context)
        snapshots = SnapshotActions(self.context)
        maintenance = MaintenanceActions(self.context)
        credentials = CredentialActions(self.context)
        return {
            "health": self._check_health,
            "status-detail": self._list_conditions,
            **members.list_work(),
            **snapshots.list_work(),
            **maintenance.list_work(),
            **credentials.list_work(),
            **RefreshActions(self.context).list_work(),
            **DrillActions(self.context).list_work(),
            **RevertActions(self.context).list_work(),
        }

    def run_job(self, job: Job) -> None:
        """Run a backup job that a timer or an earlier hook has started."""
        self.context = replace(self.context, needs_goal_state=False)
        try:
            if job is Job.RESTORE_DRILL:
                DrillActions(self.context).run_if_due()
            else:
                SnapshotActions(self.context).take_scheduled(job)
        except Retry as obstacle:
            logger.warning("no %s: %s", job.value.replace("_", " "), obstacle)

    def run(self, event: ops.ActionEvent) -> None:
        """Run the action that an event names."""
        name = event.handle.kind.removesuffix("_action").replace("_", "-")
        neighbour = self.context.reconciler.find_neighbour()
        if neighbour:
            event.fail(f"the etcd on this machine is {neighbour}'s: run the action there")
            return
        self.context = replace(self.context, needs_goal_state=name not in WITHOUT_GOAL_STATE)
        try:
            self._demand_options(name, event)
            if name in FOLLOWED:
                self.context.reconciler.wake(f"after the action {name}")
            self._list_work()[name](event)
        except (ActionRefused, Retry, NeedsOperator, ArchiveError) as problem:
            event.fail(str(problem))
        except OSError as error:
            place = f"{error.filename}: " if error.filename else ""
            event.fail(f"{place}{error.strerror or error}")

    def _demand_options(self, name: str, event: ops.ActionEvent) -> None:
        """Refuse what a wrong option would keep from being done, before anything is done.

        Raises:
            ActionRefused: names the option.
        """
        if name in INDEPENDENT or event.params.get("cancel") is True:
            return
        juju = self.context.reconciler.read_juju()
        if juju.problems and (name in FOUNDING or not juju.has_settings):
            named = "; ".join(map(str, juju.problems))
            raise ActionRefused(f"nothing was done: wrong option {named}. Correct it first")

    def _check_health(self, event: ops.ActionEvent) -> None:
        juju, facts = self.context.probe()
        self.context.reconciler.keep_look(juju, facts)
        report = status.describe_service(facts, decide(facts))
        lines, failing = [], set(map(name_member, facts.internal_errors))
        for member in facts.view.members if facts.view else ():
            word = "without room to write" if member.is_full else "healthy"
            word = "answering with internal errors" if member.name in failing else word
            word = word if member.takes_part else status.CUT_OFF
            word = word if member.is_reachable else "unreachable"
            role = " (learner)" if member.is_learner else ""
            urls = ",".join(member.client_urls) or "no client address yet"
            lines.append(f"member {member.member_id:x} {member.name} is {word}{role}: {urls}")
        is_healthy = report.level is Level.ACTIVE
        message = report.message.removeprefix("(leader) ")
        lines.append(message)
        event.set_results({"output": "\n".join(lines), "healthy": str(is_healthy).lower()})
        if not is_healthy:
            raise ActionRefused(message)

    def _list_conditions(self, event: ops.ActionEvent) -> None:
        reconciler = self.context.reconciler
        reports = {"unit": reconciler.describe()}
        if self.context.charm.unit.is_leader() and (whole := reconciler.describe_app()):
            reports["app"] = whole
        rows = {
            scope: [_describe_condition(condition) for condition in report.conditions]
            for scope, report in reports.items()
        }
        texts = {scope: "\n".join(map(_format_condition, rows[scope])) for scope in rows}
        event.set_results({**texts, "json": json.dumps(rows)})


def _describe_condition(condition: Condition) -> dict[str, str]:
    return {
        "code": str(condition.code),
        "level": condition.level.value,
        "message": condition.message,
        "remedy": condition.remedy or condition.code.advice,
    }


def _format_condition(row: dict[str, str]) -> str:
    line = f"{row['level']} [{row['code']}] {row['message']}"
    return f"{line}\n  {row['remedy']}" if row["remedy"] else line
