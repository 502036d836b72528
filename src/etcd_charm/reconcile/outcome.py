"""The statuses and the timer with which a hook ends."""

import errno
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

import ops

from etcd_charm.cluster import crashes, status
from etcd_charm.cluster.conditions import Code, Condition, Report, render
from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import Facts
from etcd_charm.cluster.operations.tables import Work
from etcd_charm.cluster.schedule import RETRY_S, choose_wake
from etcd_charm.cluster.steps import Plan, Waiting, WokenBy
from etcd_charm.reconcile.gather import JujuFacts
from etcd_charm.reconcile.goal_state import DYING, GoalState
from etcd_charm.reconcile.relations.client_answers import list_refusals
from etcdwire.data_classes import frozen


@frozen
class Outcome:
    """The result of a hook: the statuses to show, and when to run the next hook."""

    unit: Report
    app: Report | None
    timer: Waiting | None
    obstacle: Condition | None = None
    """The error that kept the hook from its work."""


def report(
    charm: ops.CharmBase,
    facts: Facts,
    plan: Plan,
    errors: Sequence[Condition] = (),
    waits: Sequence[Waiting | None] = (),
) -> Outcome:
    """Describe the unit and the cluster. An obstacle comes first."""
    if facts.obstacle and (facts.forbids(Work.SERVICE_REPORT) or not facts.record.cluster_id):
        return report_obstacle(facts.obstacle)  # no cluster serves
    facts = replace(facts, clients=replace(facts.clients, refusals=list_refusals(charm)))
    unit, app = status.describe(facts, plan, errors), status.describe_app(facts, plan, errors)
    timers = [*waits, plan.waiting]
    if facts.obstacle:
        unit, timers = render([facts.obstacle, *unit.conditions]), []
    elif crashes.is_recent(facts.engine.process.crashes_s, facts.now_s):
        timers.append(Waiting("the member has crashed", WokenBy.TIMER, crashes.POLL_S))
    shown = (*unit.conditions, *(app.conditions if app and charm.unit.is_leader() else ()))
    return Outcome(unit, app, choose_wake(filter(None, timers), shown), facts.obstacle)


def report_obstacle(obstacle: Condition | Retry) -> Outcome:
    """Show only an error, because there are no facts to add."""
    if isinstance(obstacle, Retry):
        obstacle = Code.RETRYING.report(str(obstacle), retry_after_s=RETRY_S)
    return Outcome(render([obstacle]), None, choose_wake((), [obstacle]), obstacle)


def report_neighbour(name: str, neighbour: str, goal_state: GoalState) -> Outcome:
    """Another unit owns this machine. If this one leads, that blocks the application too."""
    unit = app = render([status.describe_neighbour(name, neighbour)])
    with suppress(Retry):
        if all(state == DYING for state in goal_state.read_units().values()):
            app = render([status.NO_UNITS])
    return Outcome(unit, app, choose_wake((), unit.conditions))


def report_wrong_options(juju: JujuFacts) -> Outcome:
    """An option is invalid, and there are no earlier options to fall back on."""
    effect = status.UNATTENDED if juju.record.cluster_id else ""
    shown = render([status.describe_problems(juju.problems, effect)])
    return Outcome(shown, shown, choose_wake((), shown.conditions))


def describe_full_disk(error: OSError) -> Condition:
    """Return what an error of `FULL_DISK` means to an operator."""
    state = "read-only" if error.errno == errno.EROFS else "full"
    place = f" ({error.filename})" if error.filename else ""
    return Code.WRITE_FAILED.report(f"disk {state}: {error.strerror}{place}")
