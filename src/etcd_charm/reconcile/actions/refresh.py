"""Actions around an upgrade, named as in Canonical's data charms."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

import ops

from etcd_charm.cluster import status
from etcd_charm.cluster.conditions import Level
from etcd_charm.cluster.facts import Facts, name_member
from etcd_charm.cluster.members import refresh
from etcd_charm.cluster.plan import decide
from etcd_charm.reconcile.actions.context import ActionContext, ActionRefused
from etcd_charm.reconcile.actions.params import Params
from etcd_charm.reconcile.relations import bags

CHECK = "check-health-of-refreshed-units"


@dataclass
class ResumeParams(Params):
    check_health_of_refreshed_units: bool = True


def check_before_refresh(context: ActionContext, event: ops.ActionEvent) -> None:
    juju, facts = context.probe()
    context.lead(juju)
    if obstacles := [*_list_ailments(facts), *_list_changes(facts)]:
        raise ActionRefused(f"not ready for a refresh: {'; '.join(obstacles)}")
    rollback = refresh.describe_rollback(context.charm.app.name, facts.engine.upgrade)
    event.set_results({"result": "ready for a refresh", "rollback": rollback})


def resume_refresh(context: ActionContext, event: ops.ActionEvent) -> None:
    juju, facts = context.probe()
    bag = context.lead(juju)
    record = refresh.find_refresh(facts)
    is_checked = event.load_params(ResumeParams).check_health_of_refreshed_units
    failures = refresh.list_failures(facts)
    if not failures and not refresh.list_pending(facts):
        raise ActionRefused("no upgrade is under way")
    if is_checked and not failures and not refresh.is_paused(facts):
        raise ActionRefused("the upgrade has neither paused nor failed: see juju status")
    if is_checked and (ailments := list(_list_ailments(facts))):
        raise ActionRefused(f"not resumed: {'; '.join(ailments)}. {CHECK}=false goes on anyway")
    if failures:
        record = replace(record, attempt=max(one.attempt for one in failures.values()) + 1)
    elif refresh.is_paused(facts):
        record = replace(record, resumed=record.begun)
    bag[bags.REFRESH] = bags.encode_refresh(replace(record, skips_checks=not is_checked))
    context.reconciler.wake("the upgrade was resumed")
    event.set_results({"result": "the upgrade goes on: see juju status"})


def _list_ailments(facts: Facts) -> Iterator[str]:
    report = status.describe_service(facts, decide(facts))
    if report.level is not Level.ACTIVE:
        yield report.message


def _list_changes(facts: Facts) -> Iterator[str]:
    """Yield what is under way, and would be mixed up with an upgrade."""
    voters = {voter.name for voter in facts.view.voters} if facts.view else set()
    for unit in sorted(facts.units_known):
        if unit not in facts.units_alive:
            yield f"{unit} is leaving"
        elif voters and name_member(unit) not in voters:
            yield f"{unit} is joining"
    yield from (f"{peer.unit} is about to restart" for peer in facts.peers if peer.restart_wanted)
    if refresh.list_pending(facts):
        yield "an upgrade is under way"
    if facts.record.rotation is not None:
        yield "a certificate authority is being replaced"
    yield from (f"wrong option {problem}" for problem in facts.problems)
